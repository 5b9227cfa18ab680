/* shard/db/cold.h: the keyspace's support for cold values, which are on disk (types/cold.h).
 * shard/offload implements struct db_tier.
 *
 * db_find(), db_open() and walks never return a cold record. db_peek(), db_open_key(), scans,
 * samples and active expiry may. A value is loaded back into its original record, so loading
 * invalidates no pointer and no open entry. */
#ifndef MOON_DB_COLD_H
#define MOON_DB_COLD_H

#include "shard/db/db.h"

struct db_tier {
    /* `load` brings r's value into memory, and `copy` returns an in-memory copy of it. Both block
     * on the disk. */
    void (*load)(struct db_tier *t, const struct db_key *key, struct record *r);
    struct record *(*copy)(struct db_tier *t, const struct record *r);
    /* These two implement db_prefetch_value() and db_is_behind(). */
    bool (*fetch)(struct db_tier *t, const struct db_key *key, bool is_needed);
    bool (*is_behind)(struct db_tier *t);
    /* Returns true if that record's value is being read from disk. The record must not move
     * meanwhile. */
    bool (*reads)(struct db_tier *t, const struct record *r);
    /* Called when a key is opened, since it may be about to change. */
    void (*opened)(struct db_tier *t, const struct db_key *key);
    /* Queues a cold record that the snapshot walk has reached. A later save_step() passes it to
     * db_walk_save(), and returns true if there is more to do. */
    void (*save_later)(struct db_tier *t, uint8_t db, uint16_t slot, const struct record *r);
    bool (*save_step)(struct db_tier *t);
    /* The number of records that save_later() has queued and that are not saved yet. */
    uint64_t unsaved;
    /* Returns the bytes above maxmemory that neither offloading nor waiting will free. The eviction
     * policy evicts keys or refuses writes only for these. */
    int64_t (*excess)(struct db_tier *t);
    /* Lets offloading keep up while a WAL or a snapshot is applied, which admission does not
     * throttle. It is called between two records. `built_bytes` is the size of a value that was
     * built before its key was opened, which db_grown_bytes() misses. */
    void (*keep_up)(struct db_tier *t, size_t built_bytes);
    /* The same between two commands, if one has loaded a value with a blocking read. */
    void (*keep_up_with_loads)(struct db_tier *t);
    /* Blocks while all shards offload values, until the process has room for a block that it cannot refuse. The key
     * that was opened last stays in memory. */
    void (*make_room)(struct db_tier *t, size_t bytes);
};
/* The snapshot walk pauses when this many cold records are queued. The longer the queue, the more
 * of them are adjacent on disk. */
#define DB_UNSAVED_MAX 32768u

void db_set_tier(struct keyspace *ks, struct db_tier *t);
struct db_tier *db_tier(const struct keyspace *ks); /* Returns NULL if the keyspace has none. */
/* A loop that applies records calls db_keep_up() each time that the data have grown by this much. */
#define DB_KEEP_UP_BYTES (512 << 10)
void db_keep_up(const struct keyspace *ks, size_t built_bytes);
void db_keep_up_with_loads(const struct keyspace *ks);
/* These enclose a replayed change that touches only `key`. Other values go to disk before it takes a large block that
 * does not fit. Call the second if the first has returned true. */
bool db_begin_making_room(const struct keyspace *ks, const struct db_key *key);
void db_end_making_room(void);
/* Offloads values other than this key's until the process has room for `bytes`, or that gains nothing. It blocks.
 * `key` may be NULL. */
void db_make_room(const struct keyspace *ks, const struct db_key *key, size_t bytes);

/* Returns false if the key's value is on disk, and reads it once memory allows. It then stays in
 * memory as long as the caller asks again every few milliseconds, so a caller that waits for many
 * keys eventually has all of them at once. If the process cannot hold so many, it returns true for the
 * rest, and each is loaded when it is used, which blocks. */
bool db_prefetch_value(const struct keyspace *ks, const struct db_key *key);
/* The same for a value that the caller can go on without. It never takes more than a share of the free memory. */
bool db_read_ahead(const struct keyspace *ks, const struct db_key *key);
/* Like db_prefetch_value(), for each key of one request in turn. `wave_bytes` begins at 0 and adds up
 * their values. Once those may be too much for the key's workspace or the process, no further one is read. */
bool db_prefetch_in_wave(const struct keyspace *ks, const struct db_key *key, size_t *wave_bytes);
/* Returns true if the node is over maxmemory and offloading will fix that, so writes should
 * wait. */
bool db_is_behind(const struct keyspace *ks);
/* Call this before changing a value without opening its key. It marks any copy on disk as
 * outdated. */
void db_will_change(const struct keyspace *ks, const struct db_key *key);

/* Loads the value of an open key into memory. It blocks on the disk. */
void db_load(struct keyspace *ks, const struct db_key *key, struct db_entry *entry);
/* For a scan that needs values: calls `each` with r, or with a resident copy that lasts for the call. */
void db_with_value(const struct keyspace *ks, struct record *r,
                   void (*each)(void *ctx, struct record *r), void *ctx);
/* Replaces the key's record by `r`, which has the same key and value. Nothing is notified, and the
 * caller frees the old record. */
void db_replace(struct keyspace *ks, const struct db_key *key, struct record *r);

/* The position of a clock sweep over all keys, in the order of the snapshot walk. A zeroed one is
 * at the start. */
struct db_hand {
    uint32_t db, slot, bucket;
};
/* Visits the keys of the next few buckets, all in database hand->db. Returns false when the sweep
 * has covered all keys, and resets the hand to the start. */
bool db_sweep(const struct keyspace *ks, struct db_hand *hand, db_sampled *each, void *ctx);

/* After db_walk_begin(), skips the cold values outside these slots without reading them. `slots` is
 * a bit set, or NULL for all. */
void db_walk_only(struct keyspace *ks, const uint64_t *slots);
/* Returns false if the snapshot walk was abandoned. */
bool db_walk_is_wanted(const struct keyspace *ks);
bool db_walk_has_buckets(const struct keyspace *ks);
void db_walk_save(struct keyspace *ks, uint8_t db, uint16_t slot, const struct record *r);
bool db_walk_holds(const struct keyspace *ks, const struct record *r);

#endif
