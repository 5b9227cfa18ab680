/* The proxy merges replies of other nodes only if they have the shape that their command
 * promises. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "node/cluster/proxy/proxy_priv.h"

/* ---- main.c defines these, and no test here uses them */

struct node node;

void node_stop(void)
{
    assert(false);
}

void node_ring(int signal_number)
{
    (void)signal_number;
    assert(false);
}

/* ---- the tests */

/* Merges two replies and expects `wanted`, or a malformed result if that is NULL. Each reply is in
 * a block of its exact size, so that ASan sees a read past its end. */
static void check(job_merge *merge, const char *first, const char *second, const char *wanted)
{
    const char *texts[] = {first, second};
    struct fragment fragments[2];
    uint32_t fragment_of[] = {0, 1, 0};
    struct proxy_job j = {.fragments = fragments,
                          .count = 2,
                          .fragment_of = fragment_of,
                          .keys = COUNT_OF(fragment_of)};
    struct buf out = {.tag = MEM_REPLY};
    for (uint32_t i = 0; i < 2; i++) {
        size_t len = strlen(texts[i]);
        fragments[i] = (struct fragment){
            .job = &j,
            .reply = {.data = memcpy(mem_alloc(MEM_REPLY, len), texts[i], len), .len = len}};
    }
    merge(&j, &(struct reply){.out = &out, .proto = 2});
    assert_int_equal(j.malformed, wanted == NULL);
    if (wanted != NULL) assert_true(bytes_equal(buf_bytes(&out), bytes_of(wanted)));
    for (uint32_t i = 0; i < 2; i++)
        mem_free(MEM_REPLY, fragments[i].reply.data, fragments[i].reply.len);
    buf_free(&out);
}

static void sums_take_only_integers(void **state)
{
    (void)state;
    check(replies__sum, ":2\r\n", ":40\r\n", ":42\r\n");
    check(replies__sum, ":2\r\n", "+OK\r\n", NULL);
    check(replies__sum, ":2\r\n", "$1\r\n7\r\n", NULL);
    check(replies__sum, ":2\r\n", ":9223372036854775807\r\n", NULL);
}

static void arrays_have_all_their_elements(void **state)
{
    (void)state;
    check(replies__by_key, "*2\r\n:1\r\n:3\r\n", "*1\r\n$-1\r\n", "*3\r\n:1\r\n$-1\r\n:3\r\n");
    check(replies__by_key, "*1\r\n:1\r\n", "*1\r\n:2\r\n", NULL);
    check(replies__by_key, "*2\r\n:1\r\n:3\r\n", ":1\r\n", NULL);
    check(replies__workspace, "*2\r\n:1000\r\n:1000\r\n", "*0\r\n", NULL);
    check(replies__scan, "*1\r\n:5\r\n", "*0\r\n", NULL);
}

static void echo_strings(struct proxy_job *j, struct reply *r)
{
    for (uint32_t i = 0; i < j->count; i++)
        reply_raw(r, fragment__next_string(&j->fragments[i]));
}

static void strings_stay_inside_their_reply(void **state)
{
    static const char *const bad[] = {"$-1\r\n",      ":1000\r\n", "$9\r\nab\r\n",
                                      "$3\r\nab\r\n", "_\r\n",     "*1\r\n$1\r\na\r\n"};
    (void)state;
    check(echo_strings, "$2\r\nab\r\n", "$0\r\n\r\n", "ab");
    for (uint32_t i = 0; i < COUNT_OF(bad); i++)
        check(echo_strings, "$2\r\nab\r\n", bad[i], NULL);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(sums_take_only_integers),
        cmocka_unit_test(arrays_have_all_their_elements),
        cmocka_unit_test(strings_stay_inside_their_reply),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
