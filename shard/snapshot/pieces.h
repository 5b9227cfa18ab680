/* shard/snapshot/pieces.h: writes a snapshot of a shard's keys through a struct snap_out, as pieces
 * of a file that all shards share. It is a task that runs in slices on the thread that works on the
 * shard. */
#ifndef MOON_SNAPSHOT_PIECES_H
#define MOON_SNAPSHOT_PIECES_H

#include "shard/snapshot/walk.h"

struct snap_piece {
    struct buf bytes;
    /* NULL, or the ID of a large value, all of whose pieces must be adjacent in the file */
    const void *key;
    bool more; /* More pieces of that value follow. */
};
struct snap_pieces { /* The caller owns this struct, and keeps it for as long as the shard lives. */
    struct shard *shard;
    /* Receives a piece and takes ownership of its bytes. It may be called at any time, even in the
     * middle of a command. */
    void (*piece)(struct snap_pieces *p, const struct snap_piece *piece);
    /* The task calls this after the last piece. The next snapshot may then begin. */
    void (*over)(struct snap_pieces *p);
    /* The bytes that the file writer has not written yet. The snapshot pauses while there are too
     * many. */
    const _Atomic uint64_t *waiting;
    const atomic_bool *stops; /* Setting this ends the snapshot soon. */
    /* Returns true if the snapshot may pause for the shard's clients (pace.h). */
    bool (*has_time)(void);

    struct snap_out *out; /* NULL unless a snapshot is running */
    struct buf bytes;     /* the bytes of the next piece */
    int32_t db;
    struct snap_walk walk;
    /* the unwritten bytes of large values, which the receiver of the pieces updates */
    _Atomic uint64_t held_waiting;
    int64_t now_ms; /* Keys that had expired by this time are left out. */
    /* The shard has timed out waiting for the file writer, and does not wait for it again. */
    bool writer_hangs;
    struct snap_pace pace;
    uint64_t given_bytes;
    /* A claim (claim.h) lasts for one slice only, because the writer may be waiting for another shard. */
    uint64_t claim_bytes;
    bool lacks_claim;
    struct task task;
    struct timer tick; /* armed while the snapshot pauses or waits for the writer */
    /* the keys seen so far and the keys at the start, which other threads read with stat_get() */
    uint64_t keys, keys_total;
};
/* The caller must have set the fields before `out`. */
void snap_pieces_init(struct snap_pieces *p);
/* Starts a snapshot. Call it while all shards are paused. `out` is borrowed until the snapshot
 * ends. */
void snap_pieces_begin(struct snap_pieces *p, struct snap_out *out, int64_t now_ms);

#endif
