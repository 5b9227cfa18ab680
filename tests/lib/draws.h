/* tests/lib/draws.h: how often a test repeats the same code on other draws. */
#ifndef MOON_TESTS_DRAWS_H
#define MOON_TESTS_DRAWS_H

#include <stdint.h>
#include <stdlib.h>

static inline uint32_t draws_usual_or_full(uint32_t usual, uint32_t full)
{
    return getenv("MOON_TEST_FULL") != NULL ? full : usual;
}

/* All of them in `test full`; in the ordinary run a fourth, for it must stay short. */
static inline uint32_t draws_of(uint32_t all)
{
    return draws_usual_or_full((all + 3) / 4, all);
}

#endif
