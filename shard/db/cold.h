/* shard/db/cold.h: a keyspace some of whose values are on disk (types/cold.h). shard/offload plugs in here.
 *
 * db_find(), db_open() and walks never show a cold record. db_peek(), db_open_key(), scans, samples and active expiry do. A
 * value comes back into the record that it left, so loading invalidates no pointer and no open entry. */
#ifndef MOON_DB_COLD_H
#define MOON_DB_COLD_H

#include "shard/db/db.h"

struct db_tier {
    /* Both block on the disk. The first makes r resident; the second returns a resident copy. */
    void (*load)(struct db_tier *t, const struct db_key *key, struct record *r);
    struct record *(*copy)(struct db_tier *t, const struct record *r);
    /* These two implement db_prefetch_value() and db_is_behind(). */
    bool (*fetch)(struct db_tier *t, const struct db_key *key);
    bool (*is_behind)(struct db_tier *t);
    /* True if the tier is reading that record, which must not move then. */
    bool (*reads)(struct db_tier *t, const struct record *r);
    /* The key may be about to change. */
    void (*opened)(struct db_tier *t, const struct db_key *key);
    /* A walk has reached a cold record, which a later save_step() passes to db_walk_save().
     * save_step() returns true if there is more to do. */
    void (*save_later)(struct db_tier *t, uint8_t db, uint16_t slot, const struct record *r);
    bool (*save_step)(struct db_tier *t);
    uint64_t unsaved; /* The number of such records. */
    /* Bytes above maxmemory that neither offloading nor time will free. Only for these does the policy evict or refuse. */
    int64_t (*excess)(struct db_tier *t);
    /* Between two records of a WAL or a snapshot, which no admission holds back. built_bytes: of a value that was made
     * before its key was opened, which db_grown_bytes() does not show. */
    void (*keep_up)(struct db_tier *t, size_t built_bytes);
};
/* A walk pauses at so many. The more there are, the more of them are neighbours on disk. */
#define DB_UNSAVED_MAX 32768u

void db_set_tier(struct keyspace *ks, struct db_tier *t);
struct db_tier *db_tier(const struct keyspace *ks); /* Returns NULL if the keyspace has none. */
void db_keep_up(const struct keyspace *ks, size_t built_bytes);

/* Returns false if the key's value is on disk, and starts reading it. The value then stays in
 * memory for as long as the caller asks again every few milliseconds, so one that waits for many
 * keys gets all of them in the end. */
bool db_prefetch_value(const struct keyspace *ks, const struct db_key *key);
/* True if the node is over maxmemory and offloading will mend that, so writes should wait. */
bool db_is_behind(const struct keyspace *ks);
/* Call this before changing a value without opening its key. A copy on disk is outdated by it. */
void db_will_change(const struct keyspace *ks, const struct db_key *key);

/* Makes the value of an open key resident. Blocks. */
void db_load(struct keyspace *ks, const struct db_key *key, struct db_entry *entry);
/* For a scan that needs values: calls `each` with r, or with a resident copy that lasts for the call. */
void db_with_value(const struct keyspace *ks, struct record *r,
                   void (*each)(void *ctx, struct record *r), void *ctx);
/* Puts the same key and value in another record. Nothing is notified, and the caller frees the old
 * one. */
void db_replace(struct keyspace *ks, const struct db_key *key, struct record *r);

/* A clock hand over all keys, in the order of a walk. Zeroed, it stands at the start. */
struct db_hand {
    uint32_t db, slot, bucket;
};
/* Visits the keys of the next few buckets, all of database hand->db. Returns false when the lap is
 * over, with the hand back at the start. */
bool db_sweep(const struct keyspace *ks, struct db_hand *hand, db_sampled *each, void *ctx);

/* After db_walk_begin(), skips the cold values outside these slots without reading them. `slots` is
 * a bit set, or NULL for all. */
void db_walk_only(struct keyspace *ks, const uint64_t *slots);
bool db_walk_is_wanted(const struct keyspace *ks); /* Returns false if the walk was given up. */
bool db_walk_has_buckets(const struct keyspace *ks);
void db_walk_save(struct keyspace *ks, uint8_t db, uint16_t slot, const struct record *r);
bool db_walk_holds(const struct keyspace *ks, const struct record *r);

#endif
