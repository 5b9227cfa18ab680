/* shard/db/db_priv.h: the keyspace's own structures, for this folder only.
 *
 *   keyspace ── database[0…] ── blocks     512 pointers, each to the table heads (16 B, all that a read needs) and the
 *                            │             counters (24 B, written by commits) of 32 slots
 *                            ├─ groups     keys per 64 slots: RANDOMKEY and SCAN skip by them
 *                            └─ deadlines  from the first expiry on (expire.c)
 *
 * The arrays of a database come with its first key, and a block with the first key of its slots; all go with FLUSHDB. Slots are
 * dealt to shards block by block, so the blocks of all shards together are no more than those of one. */
#ifndef MOON_DB_DB_PRIV_H
#define MOON_DB_DB_PRIV_H

#include "shard/base/assert.h"
#include "shard/base/stat.h"
#include "shard/db/cold.h"
#include "shard/db/db.h"

#define GROUP_SLOTS 64u
#define GROUPS (SLOT_COUNT / GROUP_SLOTS)

struct slot_counters {
    int64_t bytes;
    uint64_t reads, writes;
};

#define BLOCKS (SLOT_COUNT / SLOT_BLOCK)
struct slot_block {
    struct table tables[SLOT_BLOCK];
    struct slot_counters counters[SLOT_BLOCK];
};
/* It stands for all blocks that were not made, so that readers need no test. */
extern const struct slot_block db__no_block;

struct deadlines; /* expire.c */

struct walk_place { /* How far a walk over the keyspace has come in a database (walk.c). */
    bool open;      /* Later buckets may not be saved yet. */
    uint8_t db;     /* The database's number when the walk began. */
    uint32_t slot, bucket;
};

struct database {
    /* It is NULL if there was no key since the start or the last flush. */
    struct slot_block **blocks;
    uint64_t *groups;
    struct deadlines *deadlines; /* It is NULL if there was no expiry since then. */
    int64_t bytes;               /* The sum of its slots' counters. */
    /* Other threads read this and the following fields with stat_get(). */
    uint64_t keys;
    uint64_t expires;
    uint64_t timed;          /* The number of hashes with field TTLs. */
    uint64_t expire_base_ms; /* The expiry of the first of the current keys that got one. */
    /* The sum of all expiries minus the base, modulo 2^64, for the average. */
    uint64_t expire_sum_ms;
    struct walk_place walk;
};

struct keyspace {
    uint32_t databases;
    uint64_t expire_at; /* Where active expiry continues; see expire.c. */
    int64_t epoch_ms;   /* The time from which deadlines count, or -1 until it is set. */
    int64_t attributed; /* The bytes ever attributed to slots, since open entries may overlap. */
    int64_t quiet_ms;   /* Deadlines from this time on leave has_deadlines alone; 0: none do. */
    bool has_deadlines; /* See db_may_expire(). */
    bool reports;       /* Each db_open() must notify on_open, the walk or the tier. */
    db_opened *on_open; /* It is NULL if there is no listener. */
    void *on_open_ctx;
    struct db_tier *tier; /* It is NULL if all values are in memory. */
    struct db_walk {
        db_saved *save; /* It is NULL if the walk was given up. */
        void *ctx;
        /* The databases that are not done, including emptied ones. It is 0 without a walk. */
        uint32_t open;
        uint8_t mark; /* The mark that saved and new buckets carry. */
        struct db_held *held;
        const uint64_t *slots; /* See db_walk_only(). */
    } walk;
    const bool *hidden; /* hidden.h */
    struct database db[];
};

/* These two may be written to only if the slot has or had keys. */
static inline struct table *db__table(const struct database *db, uint32_t slot)
{
    return &db->blocks[slot / SLOT_BLOCK]->tables[slot % SLOT_BLOCK];
}
static inline struct slot_counters *db__counters(const struct database *db, uint32_t slot)
{
    return &db->blocks[slot / SLOT_BLOCK]->counters[slot % SLOT_BLOCK];
}

static inline struct bytes db__key_of(const void *item)
{
    return record_key(item);
}
uint64_t db__hash_of(const void *item);

/* ---- walk.c */

/* The key's bucket is about to change. */
COLD void db__walk_before(struct keyspace *ks, const struct db_key *key);
/* The record is about to change, or to go. */
COLD void db__walk_release(struct keyspace *ks, const struct record *r);
/* db_walk_begin() and db_on_open() decide whether db_open() tells. */
void db__settle_telling(struct keyspace *ks);
/* The same of a whole slot, at once. */
COLD void db__walk_slot(struct keyspace *ks, struct database *db, uint16_t slot);
/* Walks at most this many buckets. Returns false when the walk is done with the database. */
bool db__walk_step(struct keyspace *ks, struct database *db, uint32_t *buckets);
/* Enough cold values wait to be saved: the walk pauses. */
static inline bool db__walk_is_ahead(const struct keyspace *ks)
{
    return ks->tier != NULL && ks->tier->unsaved >= DB_UNSAVED_MAX;
}
/* The first bucket of a table: there is nothing of it to be saved. */
static inline void db__walk_new(const struct keyspace *ks, struct table *t)
{
    if (unlikely(ks->walk.mark != 0)) table_bucket_set_mark(t, 0, ks->walk.mark);
}
bool db__walk_check(const struct keyspace *ks, const struct table *t);

/* ---- scan.c */

/* First slot from `slot` on that has keys, SLOT_COUNT if none: at most 64 heads and 256 groups. */
uint32_t db__slot_with_keys(const struct database *db, uint32_t slot);
/* Picks a slot of a database that has keys, weighted by its number of keys. */
uint32_t db__random_slot(const struct database *d, struct rng *rng);

/* ---- expire.c */

/* Notes that bucket `home` now has a record with this expiry. */
void db__deadline_add(struct keyspace *ks, struct database *db, uint16_t slot, uint32_t home,
                      int64_t expire_ms);
/* The slot's table had `before` buckets and may have one more or one less now. */
void db__deadlines_follow(struct database *db, uint16_t slot, uint32_t before);
/* The slot is empty, or its database is being thrown away; `t` as it was when they were last told. */
void db__deadlines_drop_slot(struct deadlines *d, uint16_t slot, uint32_t buckets);
void db__deadlines_free(struct deadlines *d);
/* First slot from `from` on that may hold an expiry, SLOT_COUNT if none; first bucket of a slot, UINT32_MAX if none. */
uint32_t db__deadlines_next_slot(const struct deadlines *d, uint32_t from);
uint32_t db__deadlines_next_bucket(const struct deadlines *d, uint32_t slot, uint32_t buckets,
                                   uint32_t from);
/* Beside the slot's tables, which are swapped as they are. */
void db__deadlines_swap_slot(struct database *a, struct database *b, uint16_t slot);
bool db__deadlines_check(const struct keyspace *ks, const struct database *db);

#endif
