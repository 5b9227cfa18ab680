/* shard/db/upkeep.h: what expiry, eviction and compaction need of the keyspace beside db.h. */
#ifndef MOON_DB_UPKEEP_H
#define MOON_DB_UPKEEP_H

#include "shard/base/buf.h"
#include "shard/db/db.h"
#include "shard/types/compact.h"

/* As db_sample(), from one slot. */
void db_sample_slot(const struct keyspace *ks, uint8_t db, uint16_t slot, bool expiring,
                    uint32_t want, struct rng *rng, db_sampled *each, void *ctx);

/* Returns true if no key or field expires before until_ms. db_may_expire() is then false until one
 * gets an earlier time, or db_count_deadlines() is called. */
bool db_postpone_expiry(struct keyspace *ks, int64_t until_ms);

/* One lap of compaction over all keys. Zeroed, it stands at the start. */
struct db_lap {
    uint32_t db, slot, bucket;
    struct buf later; /* The names of that database's large values, each followed by its length. */
    struct value_cursor cursor; /* The position in the last of them. */
    /* Returns true if a pointer to that record is in use, so it must not move. May be NULL. */
    bool (*is_held)(void *ctx, const struct record *r);
    void *ctx;
};
/* Moves the records of one bucket, or a few parts of a large value. Returns false when the lap is
 * over. */
bool db_compact_step(struct keyspace *ks, struct db_lap *lap);
/* Moves a slab block if it is the record of a key. It may hold anything else, or nothing. */
void db_compact_block(struct keyspace *ks, struct db_lap *lap, void *block, size_t bytes);
/* Moves a record and the first few parts of its value, unless it is in use. `r` is read only if some database holds it. */
void db_compact_record(struct keyspace *ks, const struct db_lap *lap, uint16_t slot, uint64_t hash,
                       struct record *r);
/* Returns false if a slab block cannot be a record. If it returns true, the head and the key can be read, but only the table can tell
 * that it is one. */
bool db_may_be_record(const void *block, size_t bytes);
void db_lap_free(struct db_lap *lap);

#endif
