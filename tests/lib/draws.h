/* tests/lib/draws.h: how many random rounds a test runs, in the usual and in the long form. */
#ifndef MOON_TESTS_DRAWS_H
#define MOON_TESTS_DRAWS_H

#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>

static inline bool draws_are_full(void)
{
    return getenv("MOON_TEST_FULL") != NULL;
}

static inline uint32_t draws_usual_or_full(uint32_t usual, uint32_t full)
{
    return draws_are_full() ? full : usual;
}

/* Returns `all` in `test full`, and a quarter of it in the usual run, which must stay short. */
static inline uint32_t draws_of(uint32_t all)
{
    return draws_usual_or_full((all + 3) / 4, all);
}

/* Returns the step for a loop over similar cases: 1 in `test full`, and `usual` otherwise. */
static inline uint32_t draws_stride(uint32_t usual)
{
    return draws_usual_or_full(usual, 1);
}

#endif
