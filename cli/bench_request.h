/* cli/bench_request.h: the requests that bench sends. A command with placeholders is encoded once,
 * with a fixed length. Before each send only the digits of its keys are overwritten in place, so a
 * request costs a few nanoseconds. These are pure functions.
 *
 *   __key__   "key:000000123456": key_bytes long, a number below `range`, padded with zeros;
 *             key_prefix instead of "key:" if given
 *   __rand__  the number alone, 12 digits
 *   __data__  value_bytes letters, the same in every request
 *
 * A placeholder may be part of an argument ("member:__rand__"). Each gets its own random number; in
 * sequential runs, all placeholders of a request use the request's index. */
#ifndef MOON_CLI_BENCH_REQUEST_H
#define MOON_CLI_BENCH_REQUEST_H

#include "shard/base/attr.h"
#include "shard/base/buf.h"
#include "shard/base/rng.h"

#define BENCH_SPOTS_MAX 64u
#define BENCH_KEY_BYTES_MAX 1024u
#define BENCH_RAND_DIGITS 12u
/* The count of distinct numbers that fit in BENCH_RAND_DIGITS digits. */
#define BENCH_RANGE_MAX 1000000000000u

struct bench_shape {
    uint64_t range;
    /* Not copied. NULL means "key:", which is left out if it does not fit in key_bytes. */
    const char *key_prefix;
    uint32_t key_bytes;
    uint32_t value_bytes;
    uint64_t seed; /* Seeds the letters of __data__. */
};
struct bench_request {
    struct buf wire;                 /* One request, with its numbers zeroed. */
    uint32_t spots[BENCH_SPOTS_MAX]; /* The offsets of the digits that change. */
    uint32_t spots_count;
    uint32_t digits; /* The number of digits at each of those offsets. */
    uint64_t range;
};

/* If it returns false, *why_out is a static text that says what does not fit. The caller frees
 * `out` in either case. */
MUST_CHECK bool bench_request_build(struct bench_request *out, const struct bench_shape *shape,
                                    const char *const *argv, uint32_t argc, const char **why_out);
void bench_request_free(struct bench_request *r);

/* Writes the numbers of one request into `wire`, a copy of r->wire. */
void bench_request_draw(const struct bench_request *r, uint8_t *wire, struct rng *rng);
void bench_request_number(const struct bench_request *r, uint8_t *wire, uint64_t index);

/* The tests that bench knows by name. */
#define BENCH_WORDS_MAX 24u
struct bench_test {
    const char *name;
    const char *words[BENCH_WORDS_MAX];
    /* The command that --fill runs sequentially before the test, if the test needs one. */
    const char *fill[5];
    /* --fill adds as many elements as the test will pop, instead of one for each number of the
     * range. */
    bool fill_requests;
    bool sequential; /* Use each number of the range once, in order, as "load" does. */
};
extern const struct bench_test bench_tests[];
extern const uint32_t bench_tests_count;
uint32_t bench_words_count(const char *const *words, uint32_t max);

#endif
