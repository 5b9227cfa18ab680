/* engines/sketch/cuckoo.h: a cuckoo filter, from which items can be deleted. An item is a one-byte
 * fingerprint in one of two buckets. When both are full and displacing other fingerprints does not
 * help, the filter gets another table (a plane, see sketch.h). Hashes and bucket positions match
 * Redis's. */
#ifndef MOON_SKETCH_CUCKOO_H
#define MOON_SKETCH_CUCKOO_H

#include "engines/sketch/sketch.h"

/* The head, byte for byte as CF.SCANDUMP gives it. Table i has buckets * expansion^i buckets. */
struct __attribute__((packed)) cuckoo_head {
    uint64_t items, buckets, deletes, tables;
    uint16_t bucket_size, max_moves, expansion;
};

struct cuckoo {
    struct sketch sketch;
    struct cuckoo_head head;
};

struct __attribute__((packed)) cuckoo_shape { /* This is the payload of SKETCH_CREATE. */
    uint64_t capacity;
    uint16_t bucket_size, max_moves, expansion;
};

uint64_t cuckoo_count(const struct cuckoo *c, struct bytes item);
/* Returns RC_NOSPACE if the filter is full and cannot grow. `x` is as for sketch_add_plane(). */
enum rc cuckoo_add(struct cuckoo *c, struct exec *x, struct bytes item);
bool cuckoo_remove(struct cuckoo *c, struct bytes item);
/* Moves fingerprints into older tables, and drops the newest tables if that empties them. */
void cuckoo_compact(struct cuckoo *c);

#endif
