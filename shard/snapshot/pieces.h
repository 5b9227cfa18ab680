/* shard/snapshot/pieces.h: a shard's keys as they were at one moment, by whoever takes them (struct snap_out), as pieces of a
 * file that all shards share. A task in slices, on the thread that works on the shard. */
#ifndef MOON_SNAPSHOT_PIECES_H
#define MOON_SNAPSHOT_PIECES_H

#include "shard/snapshot/walk.h"

struct snap_piece {
    struct buf bytes;
    const void *
        key; /* NULL, or of one large value, whose pieces have the same: they follow each other in the file */
    bool more; /* of that value */
};
struct snap_pieces { /* the caller's memory, for as long as the shard lives */
    struct shard *shard;
    /* Takes the bytes, which it frees: any time, also in the midst of a command. */
    void (*piece)(struct snap_pieces *p, const struct snap_piece *piece);
    void (*over)(
        struct snap_pieces *p);      /* there are no more; from the task. The next walk may begin */
    const _Atomic uint64_t *waiting; /* bytes that are not written yet: it does not hurry */
    const atomic_bool *stops;        /* nothing more is wanted: it is over soon */

    struct snap_out *out; /* NULL: none is under way */
    struct buf bytes;     /* gathered */
    int32_t db;
    struct snap_walk walk;
    _Atomic uint64_t
        held_waiting; /* bytes of them that are not written yet; kept by whoever takes the pieces */
    int64_t now_ms;   /* what expired by then is left out */
    bool writer_hangs; /* The shard has waited for it in vain. */
    struct task task;
    struct timer tick;         /* while others are to write */
    uint64_t keys, keys_total; /* seen, and there at the begin; others read them with stat_get() */
};
void snap_pieces_init(struct snap_pieces *p); /* what stands above is set */
/* While no shard works. `out` is borrowed until it is over. */
void snap_pieces_begin(struct snap_pieces *p, struct snap_out *out, int64_t now_ms);

#endif
