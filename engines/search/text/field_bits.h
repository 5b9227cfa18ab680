/* A set of the TEXT fields of an index, with one bit for each. */
#ifndef MOON_SEARCH_TEXT_FIELD_BITS_H
#define MOON_SEARCH_TEXT_FIELD_BITS_H

#include <stdint.h>

#define TEXT_FIELDS_MAX 128u /* The limit is that of RediSearch. */

/* Arenas align to 8 bytes, not to the 16 that the type would ask for. */
typedef unsigned __int128 field_bits __attribute__((aligned(8)));
#define ALL_FIELDS (~(field_bits)0)

static inline field_bits field_bit(uint32_t field)
{
    return (field_bits)1 << field;
}

#endif
