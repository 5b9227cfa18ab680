/* shard/snapshot/spill.h: a queue of records in a nameless file of the data directory. It holds
 * what a snapshot must take at once and has no memory for, or unread replies. The file is encrypted if the WAL is.
 * It runs on the shard's thread, and its calls block until the page cache has answered. */
#ifndef MOON_SNAPSHOT_SPILL_H
#define MOON_SNAPSHOT_SPILL_H

#include <sys/types.h>

#include "shard/base/memory/headroom.h"
#include "shard/exec/tap.h"

/* Returns true if a snapshot that has this many bytes waiting in memory should keep no more there. */
static inline bool spill_is_due(uint64_t waiting_bytes)
{
    return unlikely(waiting_bytes >= 1u << 20) && headroom_left() < 2 * headroom_reserve();
}

struct spill;
/* If this or spill_add() fails, spill_move() returns the error. */
struct spill *spill_new(void);
void spill_add(struct spill *s, const struct journal_head *head, const struct bytes *args,
               uint32_t argc);
size_t spill_next_bytes(const struct spill *s); /* What the next spill_move() moves. */
/* Moves the oldest records to `to`. Returns RC_AGAIN if more remain, and RC_OK if none does. Any
 * other result means that records are lost. */
MUST_CHECK enum rc spill_move(struct spill *s, struct shard_tap *to);
void spill_free(struct spill *s);

/* In place of the queue, the file can hold blocks that any thread reads in any order. */
struct spill_range {
    off_t begin, end;
};
MUST_CHECK enum rc spill_write(struct spill *s, struct bytes block, struct spill_range *out);
/* Reads the first block of `from` into an empty buffer, and removes it from that range. */
MUST_CHECK enum rc spill_read(const struct spill *s, struct spill_range *from, struct buf *out);

/* Bytes that are all written before any is read. Near the limit of the process, the later ones wait
 * in a file. Any one thread at a time may use it. */
struct spill_blocks {
    struct buf open; /* The writer appends here, and calls spill_blocks_cut() between its items. */
    struct buf kept; /* The oldest blocks, each a struct buf. */
    size_t taken;
    struct spill *file;
};
void spill_blocks_init(struct spill_blocks *b, enum mem_tag tag);
void spill_blocks_cut(struct spill_blocks *b);
/* Hands the oldest block to the caller, who frees it whatever the result. Returns RC_AGAIN if more
 * remain, and RC_OK if none does. Any other result means that bytes are lost. */
MUST_CHECK enum rc spill_blocks_take(struct spill_blocks *b, struct buf *out);
void spill_blocks_free(struct spill_blocks *b);

#endif
