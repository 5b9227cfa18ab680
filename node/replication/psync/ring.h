/* node/replication/psync/ring.h: a window of a byte stream, in blocks: it grows at its end and is cut at its start. */
#ifndef MOON_NODE_REPLICATION_PSYNC_RING_H
#define MOON_NODE_REPLICATION_PSYNC_RING_H

#include "shard/base/buf.h"

struct ring {            /* zeroed: empty, at offset 0 */
    uint64_t first, end; /* offsets in the stream */
    uint8_t **blocks;
    uint64_t blocks_cap; /* a power of two */
};
void ring_add(struct ring *r, struct bytes b);
/* Appends at most `max` bytes from *at on, and moves *at. */
void ring_read(const struct ring *r, uint64_t *at, size_t max, struct buf *out);
void ring_drop_before(struct ring *r, uint64_t offset);
void ring_reset(struct ring *r, uint64_t offset); /* frees all; goes on at that offset */

#endif
