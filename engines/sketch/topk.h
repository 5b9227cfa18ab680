/* engines/sketch/topk.h: the k most frequent items of a stream, by the HeavyKeeper algorithm (Gong
 * et al., 2018). One plane holds rows of buckets, each a fingerprint with a count. An item that
 * collides with another's bucket decrements that count, with a probability that falls as the count
 * rises. The names of the current top k (the *leaders*) are in a min-heap, which is part of the
 * head. Hashes match Redis's. */
#ifndef MOON_SKETCH_TOPK_H
#define MOON_SKETCH_TOPK_H

#include "engines/sketch/sketch.h"

#define TOPK_K_MAX 1000000
#define TOPK_DEPTH_MAX 10000
#define TOPK_NAME_BYTES_MAX (64u << 10)
#define TOPK_INCREMENT_MAX 100000

struct __attribute__((packed))
topk_shape { /* This is the payload of SKETCH_CREATE, and the start of the head. */
    uint32_t k, width, depth;
    double decay;
};

struct topk_leader {
    uint32_t print, count, len;
    /* In a fork, the position plus 1 of the origin's leader whose name this one shares, or else 0. */
    uint32_t borrowed;
    uint8_t *name; /* NULL if len is 0. */
};

struct topk {
    struct sketch sketch;
    struct topk_shape shape;
    struct topk_leader *heap;
    uint64_t names_bytes; /* The length of all leaders' names. */
};

/* The start of a SKETCH_ADD payload. The seed gives replicas the same random numbers as the
 * primary. */
struct topk_increment {
    uint32_t by, seed;
};

static inline bool topk_is_taken(const struct topk_leader *l)
{
    return l->count > 0 || l->len > 0;
}
static inline struct bytes topk_name(const struct topk_leader *l)
{
    return bytes_view(l->name, l->len);
}
/* Returns NULL if the item is not in the top k. */
const struct topk_leader *topk_find(const struct topk *t, struct bytes item);
/* Returns the most steps that one item can take. */
uint64_t topk_steps(const struct topk *t, uint32_t by);
uint32_t topk_estimate(const struct topk *t, struct bytes item);
/* If the item pushes another out of the list, *expelled_out is a copy of that name in `scratch`;
 * both may be NULL. After RC_NOMEM nothing has changed. */
enum rc topk_increase(struct topk *t, struct bytes item, struct topk_increment inc,
                      struct arena *scratch, struct bytes *expelled_out);

#endif
