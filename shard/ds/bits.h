/* shard/ds/bits.h: operations on the bits of a byte string, numbered as in Redis: bit 0 is the
 * highest bit of byte 0. Nothing is allocated. Ranges are [from, to), and must be within the string
 * unless a function says otherwise. */
#ifndef MOON_DS_BITS_H
#define MOON_DS_BITS_H

#include "shard/base/bytes.h"

#define BITS_NONE UINT64_MAX

uint64_t bits_count(struct bytes s, uint64_t from, uint64_t to); /* Counts the bits that are set. */
/* Returns the position of the first bit that equals `bit`, or BITS_NONE. */
uint64_t bits_find(struct bytes s, bool bit, uint64_t from, uint64_t to);
/* Returns `width` bits (1 to 64) as a number, with the first as the highest. Bits past the end read
 * as 0. */
uint64_t bits_get(struct bytes s, uint64_t at, uint32_t width);
void bits_put(uint8_t *s, uint64_t at, uint32_t width, uint64_t value);

/* The ways to combine strings bit by bit. Shorter strings count as padded with zeros. */
enum bits_op {
    BITS_AND,
    BITS_OR,
    BITS_XOR,
    BITS_NOT,   /* This takes a single source. */
    BITS_DIFF,  /* The bits that are set in the first source and in no other. */
    BITS_DIFF1, /* The bits that are set in another source but not in the first. */
    BITS_ANDOR, /* The bits that are set in the first source and in at least one other. */
    BITS_ONE,   /* The bits that are set in exactly one source. */
};
/* `out` must have space for `len` bytes, the length of the longest source, and must not overlap any
 * of them. The time grows with the sum of the sources' lengths. The array `from` is overwritten. */
void bits_combine(enum bits_op op, struct bytes *from, uint32_t count, uint8_t *out, size_t len);

#endif
