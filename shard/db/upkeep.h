/* shard/db/upkeep.h: the keyspace functions that only expiry, eviction, compaction and quotas need, in
 * addition to db.h. */
#ifndef MOON_DB_UPKEEP_H
#define MOON_DB_UPKEEP_H

#include "shard/base/buf.h"
#include "shard/db/db.h"
#include "shard/types/compact.h"

/* As db_sample(), from one slot. */
void db_sample_slot(const struct keyspace *ks, uint8_t db, uint16_t slot, bool expiring,
                    uint32_t want, struct rng *rng, db_sampled *each, void *ctx);

/* Returns true if no key or field expires before until_ms. db_may_expire() then shows false until
 * an earlier expiry is set, or db_count_deadlines() is called. */
bool db_postpone_expiry(struct keyspace *ks, int64_t until_ms);

/* Returns what a database takes for having keys in its slots at all: its blocks of table heads and
 * the first bucket of each slot. It includes their deadlines, which any key can add later. */
uint64_t db_tables_bytes(const struct keyspace *ks, uint8_t db);
#define DB_KEY_TABLES_BYTES 1608 /* The most that one key adds to that. */
/* Frees the table heads of each 64 slots that have no keys, except in database 0. No key may be open. */
void db_release_tables(struct keyspace *ks);
/* True if that may free the table head of this key, which is being removed. */
bool db_can_release_tables(const struct keyspace *ks, const struct db_key *key);

/* The state of one compaction pass (a lap) over all keys. A zeroed one is at the start. */
struct db_lap {
    uint32_t db, slot, bucket;
    /* The names of the current database's large values that are still to be compacted, each
     * followed by its length. */
    struct buf later;
    struct value_cursor cursor; /* The position in the last value of `later`. */
    /* Returns true if a pointer to that record is in use, so it must not move. May be NULL. */
    bool (*is_held)(void *ctx, const struct record *r);
    void *ctx;
};
/* Moves the records of one bucket, or a few parts of a large value. Returns false when the lap is
 * over. */
bool db_compact_step(struct keyspace *ks, struct db_lap *lap);
/* Moves a slab block if it is the record of a key. It is safe to pass any other block, including a
 * free one. */
void db_compact_block(struct keyspace *ks, struct db_lap *lap, void *block, size_t bytes);
/* Moves a record and the first few parts of its value, unless it is in use. `r` is read only if some database holds it. */
void db_compact_record(struct keyspace *ks, const struct db_lap *lap, uint16_t slot, uint64_t hash,
                       struct record *r);
/* Returns false if a slab block cannot be a key's record. After true, its head and key are safe to
 * read, but only a table lookup proves that it is a record. */
bool db_may_be_record(const void *block, size_t bytes);
void db_lap_free(struct db_lap *lap);

#endif
