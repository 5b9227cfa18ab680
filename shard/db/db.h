/* shard/db/db.h: the keyspace of one shard: a struct table of records for each slot and database,
 * with counters and expiry times. It is the only way to find a key, and to store a changed one. One
 * thread uses it at a time. It knows no command, WAL or client; the exec layer notifies others of a
 * change. */
#ifndef MOON_DB_DB_H
#define MOON_DB_DB_H

#include "shard/base/hash.h"
#include "shard/base/slot.h"
#include "shard/ds/table.h"
#include "shard/types/value.h"

struct keyspace;

struct keyspace *keyspace_new(uint32_t databases);
/* Frees everything at once, for tests and at the end of the process. */
void keyspace_free(struct keyspace *ks);

/* A key's name with its database, slot and hash, which are computed once per command. */
struct db_key {
    struct bytes name;
    uint64_t hash;
    uint16_t slot;
    uint8_t db;
};
static inline struct db_key db_key(uint8_t db, struct bytes name)
{
    return (struct db_key){
        .name = name, .hash = hash_bytes(name), .slot = slot_of_key(name), .db = db};
}
/* Returns a flag that lasts as long as the keyspace. It is false if no key or field can expire:
 * db_count_deadlines() found no TTL, and none has been set since. */
const bool *db_may_expire(const struct keyspace *ks);
void db_count_deadlines(struct keyspace *ks);

/* A batch of keys is prefetched in four sweeps, each of which reads what the previous one fetched:
 * the slot's table head, the bucket, the record, and for a few keys the overflow bucket. */
void db_prefetch_slot(const struct keyspace *ks, const struct db_key *key);
/* Returns the key's bucket, which is valid until the keyspace changes, or NULL in an empty slot. */
struct table_bucket;
const struct table_bucket *db_prefetch_bucket(const struct keyspace *ks, const struct db_key *key);
/* Prefetches the slot's counters, which a commit changes. For a write, call it along with
 * db_prefetch_bucket(). */
void db_prefetch_counters(const struct keyspace *ks, const struct db_key *key);
/* Runs the last two prefetch sweeps (records and overflow buckets) for `count` keys, given their
 * buckets and hashes. It overwrites both arrays. */
void db_prefetch_records(const struct table_bucket **buckets, uint64_t *hashes, uint32_t count);

/* A key that is open for a change, whether it exists or not. It is valid until the next change in
 * the same slot and database. */
struct db_entry {
    /* NULL if the key is missing. A change may move the record, and db_commit() stores the new
     * address. */
    struct record *record;
    struct record *was; /* The record as it was found. */
    struct table_pos pos;
    /* mem_thread_data_bytes() when the key was opened, for the slot's counters. */
    int64_t bytes_before;
    /* The next fields describe `was`, which may already be freed at the commit. */
    /* The old record's flags RECORD_EXPIRES, RECORD_TIMED and RECORD_BLESSED. If this is 0, the next two
     * fields are not set. */
    uint8_t marks_before;
    int64_t expire_before; /* The old expiry time, or -1 for none. */
    int64_t due_before;    /* The old record's record_due_ms(). */
    /* The key as db_open() found it. It is filled only while db_on_open() has a listener. */
    struct db_before {
        enum value_type type;
        int64_t expire_ms;
        size_t bytes; /* The old value's size (value_stored_bytes()). */
    } before;
};
/* Sets or clears RECORD_BLESSED of an open key, whatever its earlier record had. */
static inline void db_bless(struct db_entry *entry, bool is_blessed)
{
    entry->marks_before &= (uint8_t)~RECORD_BLESSED;
    entry->record->flags =
        (uint8_t)((entry->record->flags & ~RECORD_BLESSED) | (is_blessed ? RECORD_BLESSED : 0));
}
/* Returns the key's record for reading, or NULL. An expired record is returned too, so the caller
 * must check the expiry. */
struct record *db_find(const struct keyspace *ks, const struct db_key *key);
void db_open(struct keyspace *ks, const struct db_key *key, struct db_entry *entry_out);
/* Unlike db_find() and db_open(), these two leave a cold value on disk (cold.h) and never block.
 * Use them to read only the key, type and expiry, or to replace the value. */
struct record *db_peek(const struct keyspace *ks, const struct db_key *key);
void db_open_key(struct keyspace *ks, const struct db_key *key, struct db_entry *entry_out);
/* Refreshes an open entry after other keys of its slot have changed. It keeps entry->before, and
 * notifies no listener. */
void db_reopen(struct keyspace *ks, const struct db_key *key, struct db_entry *entry);
/* A listener for db_open(), which precedes every change. It runs before anything can move, so it
 * can read the old value, which is NULL for a missing key. A NULL function removes the listener. */
typedef void db_opened(void *ctx, const struct db_key *key, const struct record *was);
void db_on_open(struct keyspace *ks, db_opened *fn, void *ctx);

/* The snapshot walk visits all keys as they are when it begins, while they go on changing (walk.c).
 * `save` gets each key once, in no particular order. It is called from db_walk_step(), or from
 * inside the db_open(), flush or swap that is about to change the key, so it must not change the
 * keyspace. A new walk may begin only after db_walk_step() has returned false. */
typedef void db_saved(void *ctx, uint8_t db, uint16_t slot, const struct record *r);
void db_walk_begin(struct keyspace *ks, db_saved *save, void *ctx);
bool db_walk_step(struct keyspace *ks, uint32_t buckets); /* Returns true if there is more to do. */
/* Stops calling `save`. The remaining steps must still be taken, and are short. */
void db_walk_give_up(struct keyspace *ks);
/* Lets `save` read a large value in pieces. The held record stays unchanged until db_walk_let_go().
 * If it is about to change before that, `changes` is called, which must read the rest at once and
 * ends the hold. The next walk may begin only when nothing is held. */
struct db_held {
    struct db_held *next;
    const struct record *record;
    void (*changes)(struct db_held *h);
};
void db_walk_hold(struct keyspace *ks, struct db_held *h);
void db_walk_let_go(struct keyspace *ks, struct db_held *h);
/* Adjusts the slot's byte counter for memory that was not allocated or freed between an open and
 * its commit. Subtract the value_bytes() of an old record that is taken away to be freed in slices.
 * For a record that is renamed into another slot, subtract them from the source before its commit,
 * and add them to the target after its commit. */
void db_move_bytes(struct keyspace *ks, const struct db_key *key, int64_t bytes);
/* Stores entry->record in the table: it inserts it, replaces the pointer, or for NULL removes the
 * key, whose old record the caller must have freed or taken. It updates counts, bytes and expiry
 * times. Returns false if an insert runs out of memory, and the record is then still the caller's.
 * Afterwards the entry may be changed and committed again. */
MUST_CHECK bool db_commit(struct keyspace *ks, const struct db_key *key, struct db_entry *entry);

/* Counts the keys, including expired ones. */
uint64_t db_count(const struct keyspace *ks, uint8_t db);
/* Counts the keys with an expiry. */
uint64_t db_count_expires(const struct keyspace *ks, uint8_t db);
/* Counts the hashes with field TTLs. */
uint64_t db_count_timed(const struct keyspace *ks, uint8_t db);
int64_t db_average_ttl_ms(const struct keyspace *ks, uint8_t db,
                          int64_t now_ms); /* The result is an estimate, as in INFO. */
uint64_t db_slot_count(const struct keyspace *ks, uint8_t db, uint16_t slot);
struct db_slot_stats {
    uint64_t keys, bytes; /* `bytes` counts records, values and the slot's share of tables. */
};
/* The statistics cover all databases. */
void db_slot_stats(const struct keyspace *ks, uint16_t slot, struct db_slot_stats *out);
/* For many slots, list the few databases in use first. The list is valid until the next change. */
struct db_list {
    uint32_t count;
    uint8_t db[DATABASES_MAX];
};
void db_list_used(const struct keyspace *ks, struct db_list *out);
void db_slot_stats_in(const struct keyspace *ks, const struct db_list *used, uint16_t slot,
                      struct db_slot_stats *out);
uint64_t db_data_bytes(const struct keyspace *ks); /* Returns the total of all slots. */
/* Reports data memory that was allocated (negative: freed) but belongs to no key's value, such as a
 * copy for a snapshot. Open entries then do not count it. */
void db_grew_beside(struct keyspace *ks, int64_t bytes);
/* Returns a counter that rises by the bytes that changes allocate, and does not fall when keys are
 * deleted. Only differences between two readings are meaningful. */
int64_t db_grown_bytes(const struct keyspace *ks);
/* The same, but it does not fall when elements are deleted either. */
int64_t db_written_bytes(const struct keyspace *ks);

/* Runs one step of SCAN over this shard's slots and returns the next cursor. It visits one bucket,
 * or skips a bounded number of empty slots. A cursor holds the slot and the reversed bucket bits,
 * and 0 is both the start and the end. Scans and samples may return cold records (cold.h). */
uint64_t db_scan(const struct keyspace *ks, uint8_t db, uint64_t cursor,
                 void (*each)(void *ctx, struct record *r), void *ctx);
/* Returns the slot of a SCAN cursor, so that the node can route it to the owning shard. */
uint16_t db_scan_slot(uint64_t cursor);
/* Returns the first slot from `slot` on that has keys, or SLOT_COUNT if there is none. */
uint32_t db_next_slot(const struct keyspace *ks, uint8_t db, uint32_t slot);
/* First cursor at or after `slot`. */
uint64_t db_scan_from_slot(uint16_t slot);
void db_slot_each(const struct keyspace *ks, uint8_t db, uint16_t slot,
                  void (*each)(void *ctx, struct record *r), void *ctx);
/* Returns a uniformly random key, or NULL if the database is empty. */
struct record *db_random(const struct keyspace *ks, uint8_t db, struct rng *rng);

/* Samples keys for eviction, starting at a random position. It visits at least `want` keys if it
 * finds them quickly. With `expiring` it visits only keys with a TTL. `each` must not change the
 * keyspace. */
typedef void db_sampled(void *ctx, uint16_t slot, struct record *r);
void db_sample(const struct keyspace *ks, uint8_t db, bool expiring, uint32_t want, struct rng *rng,
               db_sampled *each, void *ctx);
/* Returns true if the record `r`, seen earlier under that hash, is still stored. `r` is not read,
 * so it may have been freed. The result is also true if another record with nearly the same hash
 * has taken its address. */
bool db_holds(const struct keyspace *ks, uint8_t db, uint16_t slot, uint64_t hash,
              const struct record *r);

/* Empties a database in O(1): the tables are handed over for freeing in slices. */
struct db_garbage;
/* Returns NULL if the database was empty. */
struct db_garbage *db_detach(struct keyspace *ks, uint8_t db);
/* Returns true when everything is freed. */
bool db_garbage_free_slice(struct db_garbage *g, uint32_t max_items);
/* Returns the database's size in bytes when it was detached. */
int64_t db_garbage_bytes(const struct db_garbage *g);
/* Returns the database's number of keys when it was detached. */
uint64_t db_garbage_keys(const struct db_garbage *g);
void db_swap(struct keyspace *ks, uint8_t a, uint8_t b);
/* Detach or swap only the slots for which `chosen` returns true. This takes O(slots), plus O(keys
 * in those slots) if keys have TTLs. */
typedef bool db_slot_chosen(const void *ctx, uint16_t slot);
struct db_garbage *db_detach_slots(struct keyspace *ks, uint8_t db, db_slot_chosen *chosen,
                                   const void *ctx);
void db_swap_slots(struct keyspace *ks, uint8_t a, uint8_t b, db_slot_chosen *chosen,
                   const void *ctx);

/* Active expiry: calls `each` for the records that are due at now_ms (record_due_ms()), and
 * examines at most max_buckets buckets. The earliest expiry is kept for each bucket, segment and
 * slot, so nothing is sampled and an idle call costs a few µs. `each` may delete that record
 * through db_open() and db_commit(); otherwise a later call offers it again. Returns true if more
 * may be due, and the next call continues from there. False means that the whole keyspace was
 * covered since the last false. */
bool db_expire_due(struct keyspace *ks, int64_t now_ms, uint32_t max_buckets,
                   void (*each)(void *ctx, uint8_t db, uint16_t slot, struct record *r), void *ctx);

/* The LRU or LFU stamp that a record gets on access, if the policy keeps one. There is one setting
 * for the process, which changes only between event-loop iterations. */
enum db_stamp {
    DB_STAMP_NONE,
    /* The stamp records the last change. The modes after this one also record reads. */
    DB_STAMP_LRM,
    DB_STAMP_LRU,
    DB_STAMP_LFU
};
struct db_stamps {
    enum db_stamp mode;
    uint32_t lfu_log_factor;    /* The setting lfu-log-factor. */
    uint32_t lfu_decay_minutes; /* The setting lfu-decay-time, where 0 means never. */
};
extern struct db_stamps db_stamps;
void db__touch(struct record *r, int64_t now_ms, struct rng *rng);
/* Updates the record's LRU or LFU stamp. Call it on every change, and after an insert, which gives
 * a new key a fresh stamp. */
static inline void db_touch(struct record *r, int64_t now_ms, struct rng *rng)
{
    if (unlikely(db_stamps.mode != DB_STAMP_NONE)) db__touch(r, now_ms, rng);
}
/* Updates the record's LRU or LFU stamp. Call it on every read. */
static inline void db_touch_read(struct record *r, int64_t now_ms, struct rng *rng)
{
    if (unlikely(db_stamps.mode > DB_STAMP_LRM)) db__touch(r, now_ms, rng);
}
/* These set a record's idle time and its access frequency. Each has an effect only if the eviction
 * policy tracks that value. */
void db_set_idle(struct record *r, uint64_t idle_ms, int64_t now_ms);
void db_set_frequency(struct record *r, uint8_t frequency, int64_t now_ms);
/* Returns the record's idle time, or 0 if it has no stamp or was stamped in another mode. */
uint64_t db_idle_ms(const struct record *r, int64_t now_ms);
uint8_t db_frequency(const struct record *r, int64_t now_ms);
/* Returns an eviction score from the record's LRU or LFU stamp: the higher, the less it was used. A
 * record that was not used since startup scores highest. */
uint32_t db_disuse(const struct record *r, int64_t now_ms);

bool keyspace_check(const struct keyspace *ks); /* Checks all invariants, for tests and DEBUG. */

#endif
