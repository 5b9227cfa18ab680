/* shard/base/codec.h: integers as bytes, at any alignment: little-endian of fixed width, and varints. */
#ifndef MOON_BASE_CODEC_H
#define MOON_BASE_CODEC_H

#include <stdint.h>
#include <string.h>

#include "shard/base/assert.h"

static_assert(__BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__, "integers are copied as they are");

/* Defines load16() and store16(), and likewise for 32 and 64 bits. */
#define CODEC_FIXED(bits)                                                                          \
    HOT_INLINE uint##bits##_t load##bits(const uint8_t *from)                                      \
    {                                                                                              \
        uint##bits##_t v;                                                                          \
        memcpy(&v, from, sizeof v);                                                                \
        return v;                                                                                  \
    }                                                                                              \
    HOT_INLINE void store##bits(uint8_t *to, uint##bits##_t v)                                     \
    {                                                                                              \
        memcpy(to, &v, sizeof v);                                                                  \
    }
CODEC_FIXED(16)
CODEC_FIXED(32)
CODEC_FIXED(64)

/* A varint has 7 bits a byte, lowest first; the high bit says that more follow. */
#define VARINT_BYTES_MAX 10u

static inline uint32_t varint_len(uint64_t v)
{
    if (likely(v < 128)) return 1;
    return ((uint32_t)(63 - __builtin_clzll(v)) * 9 + 73) / 64;
}

static inline uint8_t *varint_put(uint8_t *to, uint64_t v)
{
    for (; v >= 128; v >>= 7)
        *to++ = (uint8_t)(v | 128);
    *to++ = (uint8_t)v;
    return to;
}

/* Decodes a varint and returns a pointer past it, or NULL if it is truncated or has over 64
 * bits. */
static inline const uint8_t *varint_get(const uint8_t *from, const uint8_t *end, uint64_t *out)
{
    uint64_t v = 0;
    for (uint32_t shift = 0; from < end && shift < 64; shift += 7) {
        uint8_t c = *from++;
        if (shift == 63 && c > 1) return NULL;
        v |= (uint64_t)(c & 127) << shift;
        if (c < 128) {
            *out = v;
            return from;
        }
    }
    return NULL;
}

#endif
