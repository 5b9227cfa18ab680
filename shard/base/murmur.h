/* shard/base/murmur.h: MurmurHash2, designed by Austin Appleby. Redis uses it in structures that are stored (HyperLogLog, filters,
 * sketches), so Moon has to compute the same values. Nothing else should use it: xxh3.h is faster. */
#ifndef MOON_BASE_MURMUR_H
#define MOON_BASE_MURMUR_H

#include <endian.h>

#include "shard/base/bytes.h"

/* The variant that is known as MurmurHash64A. */
static inline uint64_t murmur64(struct bytes s, uint64_t seed)
{
    const uint64_t m = 0xc6a4a7935bd1e995u;
    uint64_t h = seed ^ (s.len * m), word;
    for (; s.len >= sizeof word; s.data += sizeof word, s.len -= sizeof word) {
        memcpy(&word, s.data, sizeof word);
        word = le64toh(word) * m;
        h = (h ^ (word ^ word >> 47) * m) * m;
    }
    if (s.len > 0) {
        word = 0;
        memcpy(&word, s.data, s.len);
        h = (h ^ le64toh(word)) * m;
    }
    h = (h ^ h >> 47) * m;
    return h ^ h >> 47;
}

static inline uint32_t murmur32(struct bytes s, uint32_t seed)
{
    const uint32_t m = 0x5bd1e995u;
    uint32_t h = seed ^ (uint32_t)s.len, word;
    for (; s.len >= sizeof word; s.data += sizeof word, s.len -= sizeof word) {
        memcpy(&word, s.data, sizeof word);
        word = le32toh(word) * m;
        h = h * m ^ (word ^ word >> 24) * m;
    }
    if (s.len > 0) {
        word = 0;
        memcpy(&word, s.data, s.len);
        h = (h ^ le32toh(word)) * m;
    }
    h = (h ^ h >> 13) * m;
    return h ^ h >> 15;
}

#endif
