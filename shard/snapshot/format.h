/* shard/snapshot/format.h: the interface of a snapshot's format. A snapshot holds a shard's keys as
 * they were at one moment, and is taken while the shard keeps serving. There is no fork: each
 * event-loop iteration saves some buckets, and a bucket that is about to change is saved first. One
 * snapshot runs at a time, on the thread that works on the shard.
 *
 * A struct snap_out receives the keys and appends their bytes. pieces.h feeds it. A format consists
 * of a function, the state that it keeps between keys, and its position in a large value:
 *
 *     struct rdb_out { struct snap_out out; … };
 *     static bool save_piece(struct snap_out *to, struct buf *out, int32_t *db, struct snap_key *k)
 *     {
 *         if (!k->at.rdb.begun) … write the database if it is not *db, the expiry and the key …
 *         return rdb_save_piece(out, k->record, &k->at.rdb, PIECE_BYTES);
 *     } */
#ifndef MOON_SNAPSHOT_FORMAT_H
#define MOON_SNAPSHOT_FORMAT_H

#include "shard/base/buf.h"
#include "shard/db/db.h"
#include "shard/rdb/rdb.h"
#include "shard/types/value_walk.h"

struct engine_record;

struct snap_key {
    const struct record *record; /* The record does not change until all of it is saved. */
    uint8_t db;
    uint16_t slot;
    union {
        struct rdb_pieces rdb; /* `begun` is false at the first call. */
    } at;
};
struct snap_out {
    bool (*wants)(uint8_t db, const struct record *r); /* If this is NULL, every key is wanted. */
    bool keeps_expired; /* Keys that had expired at the cut are saved too. */
    /* Appends the key, its expiry and its value, or as much as one step allows, and returns true if
     * more remains. It is called in slices, and also inside a command that is about to change the
     * key, so it must not wait, change anything or fail. Each key comes once, in no particular
     * order. Pieces of other keys may be written
     * to other buffers between two pieces of one key. *db is the database that this buffer selected
     * last, and is -1 at its start. */
    bool (*piece)(struct snap_out *to, struct buf *out, int32_t *db, struct snap_key *k);
    /* Like `piece`, for a value that may change before all of it is saved. `begin` writes what
     * precedes the elements, and `elements` writes some of them. */
    void (*begin)(struct snap_out *to, struct buf *out, const struct record *r, uint8_t db);
    void (*elements)(struct buf *out, const struct value_walk *w, void *const *nodes,
                     uint32_t count);
    /* Appends to a struct buf the state that engines keep besides keys. If this is NULL, that state
     * is left out. */
    void (*engine_record)(void *out, uint8_t engine, const struct engine_record *u);
};

#endif
