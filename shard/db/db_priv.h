/* shard/db/db_priv.h: the keyspace's own structures, for this folder only.
 *
 *   keyspace ── database[0…] ── blocks     512 pointers, each to the table heads (16 B, all that a read needs) and the
 *                            │             byte counters (8 B, written by commits) of 32 slots
 *                            ├─ groups     keys per 64 slots: RANDOMKEY and SCAN skip by them
 *                            └─ deadlines  from the first expiry on (expire.c)
 *
 * A database's arrays are allocated with its first key, and a block with the first key of its
 * slots. FLUSHDB frees all of them, and db_release_tables() empty blocks. Slots are assigned to shards in whole blocks, so all shards
 * together need no more blocks than a single shard would. */
#ifndef MOON_DB_DB_PRIV_H
#define MOON_DB_DB_PRIV_H

#include "shard/base/assert.h"
#include "shard/base/stat.h"
#include "shard/db/cold.h"
#include "shard/db/db.h"

#define GROUP_SLOTS 64u
#define GROUPS (SLOT_COUNT / GROUP_SLOTS)

#define BLOCKS (SLOT_COUNT / SLOT_BLOCK)
struct slot_block {
    struct table tables[SLOT_BLOCK];
    int64_t bytes[SLOT_BLOCK];
};
/* An empty placeholder for every block that is not allocated, so that readers need no NULL
 * check. */
extern const struct slot_block db__no_block;

struct deadlines; /* expire.c */

struct walk_place { /* The snapshot walk's position in one database (walk.c). */
    /* The walk has not finished this database: later buckets may not be saved yet. */
    bool open;
    uint8_t db; /* The database's number when the walk began. */
    uint32_t slot, bucket;
};

struct database {
    /* NULL if the database has had no key since startup or its last flush. */
    struct slot_block **blocks;
    uint64_t *groups;
    struct deadlines *deadlines; /* NULL if no TTL was set since startup or the last flush. */
    int64_t bytes;               /* The sum of the byte counters of the database's slots. */
    /* Other threads read this and the following fields with stat_get(). */
    uint64_t keys;
    uint64_t expires;
    uint64_t timed; /* The number of hashes with field TTLs. */
    /* The base for expire_sum_ms: the first expiry time that was set after the database had
     * none. */
    uint64_t expire_base_ms;
    /* The sum of all expiries minus the base, modulo 2^64, for the average. */
    uint64_t expire_sum_ms;
    struct walk_place walk;
    uint32_t blocks_count; /* How many blocks are allocated. */
};

struct keyspace {
    uint32_t databases;
    uint64_t expire_at; /* Where active expiry continues; see expire.c. */
    int64_t epoch_ms;   /* The time from which deadlines count, or -1 until it is set. */
    /* A running total of the bytes already accounted for, so that entries that are open at the same
     * time do not count them twice. */
    int64_t attributed;
    int64_t shrunk; /* What changes that freed memory have taken off that total. */
    /* A new deadline at or after this time does not set has_deadlines. If it is 0, every deadline
     * does. */
    int64_t quiet_ms;
    bool has_deadlines; /* See db_may_expire(). */
    bool reports;       /* Each db_open() must notify on_open, the walk or the tier. */
    db_opened *on_open; /* NULL if there is no listener. */
    void *on_open_ctx;
    struct db_tier *tier; /* The offloading tier, or NULL if all values are in memory. */
    struct db_walk {
        db_saved *save; /* NULL if the walk was abandoned. */
        void *ctx;
        /* The number of databases that the walk has not finished, including flushed ones. It is 0
         * without a walk. */
        uint32_t open;
        /* The mark of the buckets that need no saving: those already saved, and new ones. */
        uint8_t mark;
        struct db_held *held;
        const uint64_t *slots; /* See db_walk_only(). */
    } walk;
    const bool *hidden; /* The hidden slots; see hidden.h. */
    struct database db[];
};

/* A slot's table and counters may be written only if the slot has or had keys. Otherwise they may
 * be in the shared db__no_block. */
static inline struct table *db__table(const struct database *db, uint32_t slot)
{
    return &db->blocks[slot / SLOT_BLOCK]->tables[slot % SLOT_BLOCK];
}
static inline int64_t *db__bytes(const struct database *db, uint32_t slot)
{
    return &db->blocks[slot / SLOT_BLOCK]->bytes[slot % SLOT_BLOCK];
}

static inline struct bytes db__key_of(const void *item)
{
    return record_key(item);
}
uint64_t db__hash_of(const void *item);

/* ---- walk.c */

/* Saves the key's bucket for the snapshot walk, before the bucket changes. */
COLD void db__walk_before(struct keyspace *ks, const struct db_key *key);
/* Ends the walk's hold on a record that is about to be changed or deleted. */
COLD void db__walk_release(struct keyspace *ks, const struct record *r);
/* Recomputes ks->reports, which decides whether db_open() must notify a listener, the walk or the
 * tier. */
void db__settle_telling(struct keyspace *ks);
/* Like db__walk_before(), for all buckets of a slot. */
COLD void db__walk_slot(struct keyspace *ks, struct database *db, uint16_t slot);
/* Walks at most this many buckets. Returns false when the walk is done with the database. */
bool db__walk_step(struct keyspace *ks, struct database *db, uint32_t *buckets);
/* Returns true if so many cold values are waiting to be saved that the walk must pause. */
static inline bool db__walk_is_ahead(const struct keyspace *ks)
{
    return ks->tier != NULL && ks->tier->unsaved >= DB_UNSAVED_MAX;
}
/* Marks the first bucket of a new table as saved, since it has no keys from before the walk. */
static inline void db__walk_new(const struct keyspace *ks, struct table *t)
{
    if (unlikely(ks->walk.mark != 0)) table_bucket_set_mark(t, 0, ks->walk.mark);
}
bool db__walk_check(const struct keyspace *ks, const struct table *t);

/* ---- scan.c */

/* Returns the first slot from `slot` on that has keys, or SLOT_COUNT. It reads at most 64 table
 * heads and 256 group counters. */
uint32_t db__slot_with_keys(const struct database *db, uint32_t slot);
/* Picks a slot of a database that has keys, weighted by its number of keys. */
uint32_t db__random_slot(const struct database *d, struct rng *rng);

/* ---- expire.c */

/* Notes that bucket `home` now has a record with this expiry. */
void db__deadline_add(struct keyspace *ks, struct database *db, uint16_t slot, uint32_t home,
                      int64_t expire_ms);
/* Adjusts the deadlines after a split or merge. The slot's table had `before` buckets, and may have
 * one more or one fewer. */
void db__deadlines_follow(struct database *db, uint16_t slot, uint32_t before);
/* Frees a slot's deadlines when the slot is empty or its database is flushed. `buckets` is the
 * table's size at the last update of the deadlines. */
void db__deadlines_drop_slot(struct deadlines *d, uint16_t slot, uint32_t buckets);
void db__deadlines_free(struct deadlines *d);
/* Frees the deadlines of a group of slots that has no keys. */
void db__deadlines_drop_group(struct deadlines *d, uint32_t group);
#define GROUP_DEADLINES_BYTES 768u
#define SLOT_DEADLINES_BYTES 8u /* Those of a slot with one bucket. */
/* These return the first slot from `from` on that may have a TTL (or SLOT_COUNT), and the first
 * such bucket of a slot (or UINT32_MAX). */
uint32_t db__deadlines_next_slot(const struct deadlines *d, uint32_t from);
uint32_t db__deadlines_next_bucket(const struct deadlines *d, uint32_t slot, uint32_t buckets,
                                   uint32_t from);
/* Swaps a slot's deadlines between two databases. The caller swaps the slot's tables. */
void db__deadlines_swap_slot(struct database *a, struct database *b, uint16_t slot);
bool db__deadlines_check(const struct keyspace *ks, const struct database *db);

#endif
