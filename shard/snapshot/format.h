/* shard/snapshot/format.h: a shard's keys as they were at one moment, while it goes on serving. Nothing is forked: each
 * pass saves some buckets, and a bucket that is about to change is saved before. Memory and threads: one walk at a time,
 * on the thread that works on the shard.
 *
 *     struct snap_out  who takes the keys: a format appends their bytes; who brings them: pieces.h
 *
 * A format is a function, what it must remember between two keys, and where it is in a large value:
 *
 *     struct rdb_out { struct snap_out out; … };
 *     static bool save_piece(struct snap_out *to, struct buf *out, int32_t *db, struct snap_key *k)
 *     {
 *         if (!k->at.rdb.begun) … the database, if it is not *db, expiry, key …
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
    const struct record *record; /* does not change before all of it is taken */
    uint8_t db;
    uint16_t slot;
    union {
        struct rdb_pieces rdb; /* not begun at first */
    } at;
};
struct snap_out {
    bool (*wants)(uint8_t db, const struct record *r); /* NULL: every key */
    /* Appends the key, its expiry and its value, or as much of them as may be done at once. True: there is more. Called in
     * slices, and in the midst of a command that is about to change the key: so it never waits, changes nothing and cannot
     * fail. Keys come in no order, each once; those past their time at the cut are left out. Pieces of other keys may come
     * between those of one, into other bytes. *db: the format's: the database named last in these bytes; -1 at their begin. */
    bool (*piece)(struct snap_out *to, struct buf *out, int32_t *db, struct snap_key *k);
    /* The same for a value that may change before all of it is taken: what stands before its elements, then some of them. */
    void (*begin)(struct snap_out *to, struct buf *out, const struct record *r, uint8_t db);
    void (*elements)(struct buf *out, const struct value_walk *w, void *const *nodes,
                     uint32_t count);
    /* Appends to the struct buf what engines keep beside the keys. NULL: that is left out. */
    void (*engine_record)(void *out, uint8_t engine, const struct engine_record *u);
};

#endif
