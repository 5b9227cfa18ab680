/* engines/sketch/bloom.h: a scalable Bloom filter. It is a chain of layers, each with one bit array
 * (a plane, see sketch.h). When the newest layer reaches its capacity, a larger one with half the
 * error rate is added. Hashes and bit positions match Redis's, so filters saved by Redis stay
 * valid. */
#ifndef MOON_SKETCH_BLOOM_H
#define MOON_SKETCH_BLOOM_H

#include "engines/sketch/sketch.h"

enum bloom_option { BLOOM_EXACT_BITS = 1, BLOOM_WIDE_HASH = 4, BLOOM_FIXED = 8 };

/* bloom_chain and bloom_layer form the filter's header, byte for byte as BF.SCANDUMP returns it. */
struct __attribute__((packed)) bloom_chain {
    uint64_t items;
    uint32_t layers, options, expansion;
};
struct __attribute__((packed)) bloom_layer {
    uint64_t bytes, bits, items;
    double error, bits_per_item;
    uint32_t hashes;
    uint64_t capacity;
    /* Filters from old Redis versions have 2^log2_bits bits. If this is 0, the size is in
     * `bits`. */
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
    uint32_t expansion; /* 0 means that the filter does not grow. */
};

bool bloom_has(const struct bloom *b, struct bytes item);
/* Returns RC_EXISTS if the filter has the item already, and RC_NOSPACE if it is full and does not
 * grow. `x` is as for sketch_add_plane(). */
enum rc bloom_add(struct bloom *b, struct exec *x, struct bytes item);

#endif
