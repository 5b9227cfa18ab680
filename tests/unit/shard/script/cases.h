/* Test cases that pair a script with the reply of redis-server 7.0.15. */
#ifndef MOON_TESTS_SCRIPT_CASES_H
#define MOON_TESTS_SCRIPT_CASES_H

#include <stddef.h>

struct case_of_redis {
    const char *script, *reply;
    size_t len;
};

/* The sign of a computed NaN depends on the processor, in Redis too. */
#ifdef __x86_64__
#define NAN_REPLY "$4\r\n-nan\r\n"
#define NAN_FIRST_BYTE "\377"
#else
#define NAN_REPLY "$3\r\nnan\r\n"
#define NAN_FIRST_BYTE "\177"
#endif

/* An expected error is written only up to the point where Redis appends the script's name. */
#define CASE(script, reply) {script, reply, sizeof(reply) - 1}

int cases_set_up(void **state);
int cases_tear_down(void **state);
void cases_check(const struct case_of_redis *cases, size_t count);

#endif
