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

/* A key, addressed: computed once per command. */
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
/* Returns false if db_count_deadlines() has found no key or field with a TTL, and none has got one
 * since. */
bool db_may_expire(const struct keyspace *ks);
void db_count_deadlines(struct keyspace *ks);

/* Four sweeps over a batch, each touching what the one before has fetched: slot head, bucket, record,
 * and for a few the overflow bucket. */
void db_prefetch_slot(const struct keyspace *ks, const struct db_key *key);
/* Returns the key's bucket, which is valid until the keyspace changes, or NULL in an empty slot. */
struct table_bucket;
const struct table_bucket *db_prefetch_bucket(const struct keyspace *ks, const struct db_key *key);
/* Beside the bucket's, for a write: the slot's counters, which a commit changes. */
void db_prefetch_counters(const struct keyspace *ks, const struct db_key *key);
/* Runs the last two sweeps for `count` keys, given their buckets and hashes. It overwrites both arrays. */
void db_prefetch_records(const struct table_bucket **buckets, uint64_t *hashes, uint32_t count);

/* A found or missing key, to be changed: valid until the next change of the same slot and database. */
struct db_entry {
    /* It is NULL if the key is missing. A type may move it, and db_commit() stores the new
     * address. */
    struct record *record;
    struct record *was; /* The record as it was found. */
    struct table_pos pos;
    /* mem_thread_data_bytes() when the key was opened, for the slot's counters. */
    int64_t bytes_before;
    /* These describe `was`, which may be gone at the commit. */
    /* Its RECORD_EXPIRES and RECORD_TIMED. If it is 0, the next two are not set. */
    uint8_t times_before;
    int64_t expire_before; /* It is -1 for no expiry. */
    int64_t due_before;    /* Its record_due_ms(). */
    /* The key as db_open() found it. It is filled only while db_on_open() has a listener. */
    struct db_before {
        enum value_type type;
        int64_t expire_ms;
        size_t bytes; /* Its value_bytes(). */
    } before;
};
/* Read: the record or NULL. Expired ones are returned: the caller knows the time. */
struct record *db_find(const struct keyspace *ks, const struct db_key *key);
void db_open(struct keyspace *ks, const struct db_key *key, struct db_entry *entry_out);
/* Those two block on the disk if the value is cold (cold.h). These leave it there: for key, type and expiry, or to replace it. */
struct record *db_peek(const struct keyspace *ks, const struct db_key *key);
void db_open_key(struct keyspace *ks, const struct db_key *key, struct db_entry *entry_out);
/* The same of an entry that was opened, after other changes of its slot: what was before stays what it was. */
void db_reopen(struct keyspace *ks, const struct db_key *key, struct db_entry *entry);
/* A listener for db_open(), which precedes every change. It runs before anything can move, so it
 * can read the old value, which is NULL for a missing key. A NULL function removes the listener. */
typedef void db_opened(void *ctx, const struct db_key *key, const struct record *was);
void db_on_open(struct keyspace *ks, db_opened *fn, void *ctx);

/* A walk over all keys as they are now, while they go on changing (walk.c). `save` gets each key
 * once, in no order: from db_walk_step(), or from inside the db_open(), flush or swap that is about
 * to change it. So it must change nothing here. A new walk may begin only after db_walk_step() has
 * returned false. */
typedef void db_saved(void *ctx, uint8_t db, uint16_t slot, const struct record *r);
void db_walk_begin(struct keyspace *ks, db_saved *save, void *ctx);
bool db_walk_step(struct keyspace *ks, uint32_t buckets); /* Returns true if there is more to do. */
/* Stops calling `save`. The remaining steps must still be taken, and are short. */
void db_walk_give_up(struct keyspace *ks);
/* `save` need not read a big value at once: the record stays as it is until db_walk_let_go(), or until `changes` is called,
 * which reads the rest there and then and is the end of it. The next walk begins when nothing is held. */
struct db_held {
    struct db_held *next;
    const struct record *record;
    void (*changes)(struct db_held *h);
};
void db_walk_hold(struct keyspace *ks, struct db_held *h);
void db_walk_let_go(struct keyspace *ks, struct db_held *h);
/* Bytes that enter or (negative) leave the slot's counter without being allocated or freed between an
 * open and its commit: an old record that is taken to be freed in slices leaves (value_bytes()), a
 * record renamed into another slot leaves one (before its commit) and enters the other (after it). */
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
    uint64_t keys, bytes;   /* `bytes` counts records, values and the slot's share of tables. */
    uint64_t reads, writes; /* db_note_read() and commits count these. */
};
/* The statistics cover all databases. */
void db_slot_stats(const struct keyspace *ks, uint16_t slot, struct db_slot_stats *out);
uint64_t db_data_bytes(const struct keyspace *ks); /* Returns the total of all slots. */
/* So many bytes of data are nobody's value, or (negative) are no more: what is being saved may need a copy. */
void db_grew_beside(struct keyspace *ks, int64_t bytes);
/* Rises by what changes allocate; what is deleted leaves it alone. For differences. */
int64_t db_grown_bytes(const struct keyspace *ks);
/* Counts a read for the slot's statistics. db_find() itself touches no counter. */
void db_note_read(struct keyspace *ks, const struct db_key *key);

/* Records that scans and samples show may be cold (cold.h).
 * SCAN over the slots of this shard: cursor = (slot, reversed bucket bits), 0 starts and ends.
 * Visits one bucket (or skips empty slots, boundedly many per call) and returns the next cursor. */
uint64_t db_scan(const struct keyspace *ks, uint8_t db, uint64_t cursor,
                 void (*each)(void *ctx, struct record *r), void *ctx);
/* The slot a SCAN cursor stands in, so that a node can route it to the owning shard. */
uint16_t db_scan_slot(uint64_t cursor);
/* The first slot from `slot` on that has keys; SLOT_COUNT: none. */
uint32_t db_next_slot(const struct keyspace *ks, uint8_t db, uint32_t slot);
/* First cursor at or after `slot`. */
uint64_t db_scan_from_slot(uint16_t slot);
void db_slot_each(const struct keyspace *ks, uint8_t db, uint16_t slot,
                  void (*each)(void *ctx, struct record *r), void *ctx);
/* Any key, evenly over keys; NULL if the database is empty. */
struct record *db_random(const struct keyspace *ks, uint8_t db, struct rng *rng);

/* Some keys from one random place and what follows it, for who looks for the least useful one: at least `want` of them if so
 * many are soon found. expiring: only keys with an expiry. `each` must change nothing here. */
typedef void db_sampled(void *ctx, uint16_t slot, struct record *r);
void db_sample(const struct keyspace *ks, uint8_t db, bool expiring, uint32_t want, struct rng *rng,
               db_sampled *each, void *ctx);
/* Returns true if a record that was seen earlier under that hash is still there. It is not read, so
 * it may have been freed. Another record with nearly the same hash may have its address, and then
 * counts as there. */
bool db_holds(const struct keyspace *ks, uint8_t db, uint16_t slot, uint64_t hash,
              const struct record *r);

/* Empties a database in O(1): the tables are handed over for freeing in slices. */
struct db_garbage;
/* Returns NULL if the database was empty. */
struct db_garbage *db_detach(struct keyspace *ks, uint8_t db);
/* Returns true when everything is freed. */
bool db_garbage_free_slice(struct db_garbage *g, uint32_t max_items);
/* Returns its size when it was detached. */
int64_t db_garbage_bytes(const struct db_garbage *g);
/* Returns its keys when it was detached. */
uint64_t db_garbage_keys(const struct db_garbage *g);
void db_swap(struct keyspace *ks, uint8_t a, uint8_t b);
/* The same for the slots that `chosen` says: O(slots), and O(keys) of them if keys expire. */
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
    DB_STAMP_LRM, /* It records the last change. The later kinds also record reads. */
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
/* On every change, and after an insert (a new key starts with a fresh stamp). */
static inline void db_touch(struct record *r, int64_t now_ms, struct rng *rng)
{
    if (unlikely(db_stamps.mode != DB_STAMP_NONE)) db__touch(r, now_ms, rng);
}
/* On every read. */
static inline void db_touch_read(struct record *r, int64_t now_ms, struct rng *rng)
{
    if (unlikely(db_stamps.mode > DB_STAMP_LRM)) db__touch(r, now_ms, rng);
}
/* As if it had been used so long ago, or so often; each only where the policy keeps that. */
void db_set_idle(struct record *r, uint64_t idle_ms, int64_t now_ms);
void db_set_frequency(struct record *r, uint8_t frequency, int64_t now_ms);
/* 0 for a record never stamped, or stamped by the other mode. */
uint64_t db_idle_ms(const struct record *r, int64_t now_ms);
uint8_t db_frequency(const struct record *r, int64_t now_ms);
/* How little the record was used, by the stamp that is kept: more is less useful. What was not used since the start is least. */
uint32_t db_disuse(const struct record *r, int64_t now_ms);

bool keyspace_check(const struct keyspace *ks); /* It is for tests and DEBUG. */

#endif
