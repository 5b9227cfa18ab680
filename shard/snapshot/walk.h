/* shard/snapshot/walk.h: the walk over a shard's keys that effects.c and pieces.c share. It runs on the thread that works on the shard.
 *
 * A value that is too large for one step is held (db_walk_hold) and continued in later steps. When a command is about to change a
 * held value, a list is copied and the rest of a string or a stream is written at once. A set, a hash, a sorted set or an engine's
 * value is walked (types/value_walk.h), so only the part that changes is written early. */
#ifndef MOON_SNAPSHOT_WALK_H
#define MOON_SNAPSHOT_WALK_H

#include "shard/exec/log_value.h"
#include "shard/exec/shard.h"
#include "shard/snapshot/format.h"
#include "shard/snapshot/pace.h"

struct snap_held {
    struct db_held held; /* This must be the first member. */
    struct snap_held *next, **link;
    struct snap_walk *owner;
    /* The value is saved through `walk`, so its record is not needed. */
    bool walks;
    /* A command has changed or deleted the record. A list continues to be saved from `copy`. */
    bool detached;
    bool is_written; /* The first piece was also the last. */
    size_t value_bytes;
    struct record *copy;
    struct list_iter *list_at;

    /* The remaining fields belong to the code that writes the value. The buffers are freed with
     * the struct. */
    uint16_t slot;
    uint8_t db;
    bool is_blessed;
    int64_t expire_ms;
    struct buf bytes, joined;
    union {
        struct value_pieces pieces;
        struct snap_key key;
        struct value_walk walk;
    };
};

struct snap_walk {
    struct shard *shard;
    /* Writes the next piece of a held value. Returns whether there is more. */
    bool (*piece)(struct snap_held *h);
    /* If it returns false, the step ends before that piece. */
    bool (*has_room)(struct snap_held *h);
    /* Receives the state that engines keep apart from the keys. If it is NULL, that state is left
     * out. */
    void (*engine_record)(void *to, uint8_t engine, const struct engine_record *u);
    void *engine_to;

    /* The held values, oldest first. */
    struct snap_held *held, **held_end;
    uint32_t held_count;
};
/* Starts the walk and returns the number of keys. Call it while all shards are paused, after
 * setting the fields above `held`. */
uint64_t snap_walk_begin(struct snap_walk *w,
                         void (*key)(void *ctx, uint8_t db, uint16_t slot, const struct record *r),
                         void *ctx);
/* Returns whether there is more. */
MUST_CHECK bool snap_walk_step(struct snap_walk *w, uint32_t budget_us);
struct snap_progress snap_progress_of(const struct shard *s, uint64_t saved_bytes);
/* Abandons the walk. Nothing more is written, but snap_walk_step() must still be called until it
 * returns false. */
void snap_walk_give_up(struct snap_walk *w);
/* Holds a large value, to be saved in later steps. The caller then sets list_at, or calls
 * snap_hold_elements(). */
struct snap_held *snap_hold(struct snap_walk *w, const struct record *r);
/* Saves a held value through a value_walk. value_walk_fits() must be true for it. */
void snap_hold_elements(struct snap_held *h,
                        void (*see)(struct value_walk *w, void *const *nodes, uint32_t count));

#endif
