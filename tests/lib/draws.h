/* tests/lib/draws.h: how often a test repeats the same code on other draws. */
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

/* All of them in `test full`; in the ordinary run a fourth, for it must stay short. */
static inline uint32_t draws_of(uint32_t all)
{
    return draws_usual_or_full((all + 3) / 4, all);
}

/* For a walk over cases that are alike: every one in `test full`, else one in so many. */
static inline uint32_t draws_stride(uint32_t usual)
{
    return draws_usual_or_full(usual, 1);
}

#endif
