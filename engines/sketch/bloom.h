/* engines/sketch/bloom.h: a scalable Bloom filter. It is a chain of layers, one plane each. When the newest layer has its capacity,
 * a larger one with half the error rate follows. Hashes and bit positions are those of Redis, so its stored filters stay true. */
#ifndef MOON_SKETCH_BLOOM_H
#define MOON_SKETCH_BLOOM_H

#include "engines/sketch/sketch.h"

enum bloom_option { BLOOM_EXACT_BITS = 1, BLOOM_WIDE_HASH = 4, BLOOM_FIXED = 8 };

/* These two are the head, byte for byte as BF.SCANDUMP gives it. */
struct __attribute__((packed)) bloom_chain {
    uint64_t items;
    uint32_t layers, options, expansion;
};
struct __attribute__((packed)) bloom_layer {
    uint64_t bytes, bits, items;
    double error, bits_per_item;
    uint32_t hashes;
    uint64_t capacity;
    /* Old filters of Redis have a power of two of bits. If this is 0, `bits` counts. */
    uint8_t log2_bits;
};

struct bloom {
    struct sketch sketch;
    struct bloom_chain chain;
    struct bloom_layer *layers;
};

struct __attribute__((packed)) bloom_shape { /* This is the payload of SKETCH_CREATE. */
    double error;
    uint64_t capacity;
    uint32_t expansion; /* If it is 0, the filter does not grow. */
};

bool bloom_has(const struct bloom *b, struct bytes item);
/* Returns RC_EXISTS if the filter has the item already, and RC_NOSPACE if it is full and does not
 * grow. `x` is as for sketch_add_plane(). */
enum rc bloom_add(struct bloom *b, struct exec *x, struct bytes item);

#endif
