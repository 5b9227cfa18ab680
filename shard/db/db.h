/* shard/db/db.h: the keyspace of one shard: per slot and database one struct table of records,
 * counters, deadlines. The only door to find a key and to put a changed one back. One owner thread.
 * Knows no command, no journal, no client: what a change means to others is told by exec. */
#ifndef MOON_DB_DB_H
#define MOON_DB_DB_H

#include "shard/base/hash.h"
#include "shard/base/slot.h"
#include "shard/ds/table.h"
#include "shard/types/value.h"

struct keyspace;

struct keyspace *keyspace_new(uint32_t databases);
void keyspace_free(struct keyspace *ks); /* at once: tests and process end */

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
/* False: db_count_deadlines() has found no key or field with a time, and none was given one since. */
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
    struct record *record; /* NULL: absent. Types may move it; db_commit() stores the new place */
    struct record *was;    /* as found */
    struct table_pos pos;
    int64_t bytes_before; /* mem_thread_data_bytes() at open, for the slot's counters */
    /* Of `was`, which may be gone at commit: */
    uint8_t times_before;  /* RECORD_EXPIRES, RECORD_TIMED; 0: the next two say nothing */
    int64_t expire_before; /* -1: none */
    int64_t due_before;    /* record_due_ms() */
    struct
        db_before { /* of the key as db_open() found it; only while db_on_open() tells somebody */
        enum value_type type;
        int64_t expire_ms;
        size_t bytes; /* value_bytes() */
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
/* Told of each db_open(), the one door to a change, before anything can move: whoever needs the old value reads it now
 * (NULL: the key is absent). fn NULL: nobody. */
typedef void db_opened(void *ctx, const struct db_key *key, const struct record *was);
void db_on_open(struct keyspace *ks, db_opened *fn, void *ctx);

/* A walk over all keys as they are now, while they go on changing (walk.c). `save` is told of each key once, in no order:
 * by db_walk_step(), or from inside of the db_open(), flush or swap that is about to change it, so it must change nothing
 * here. One at a time: not before db_walk_step() has said false. */
typedef void db_saved(void *ctx, uint8_t db, uint16_t slot, const struct record *r);
void db_walk_begin(struct keyspace *ks, db_saved *save, void *ctx);
bool db_walk_step(struct keyspace *ks, uint32_t buckets); /* true: more to do */
/* Nobody is told any more; the steps still have to be taken, and are short. */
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
/* Makes the table say what entry->record says: inserts, replaces the pointer, or removes (NULL; the
 * old record must have been freed or taken by the caller). Keeps counts, bytes and deadlines. False:
 * an insert found no memory; entry->record is still the caller's. Afterwards the entry is as freshly
 * opened: it may be changed and committed again. */
MUST_CHECK bool db_commit(struct keyspace *ks, const struct db_key *key, struct db_entry *entry);

uint64_t db_count(const struct keyspace *ks, uint8_t db);         /* keys, expired ones included */
uint64_t db_count_expires(const struct keyspace *ks, uint8_t db); /* keys with an expiry */
uint64_t db_count_timed(const struct keyspace *ks, uint8_t db);   /* hashes with times of fields */
int64_t db_average_ttl_ms(const struct keyspace *ks, uint8_t db,
                          int64_t now_ms); /* estimate, as INFO */
uint64_t db_slot_count(const struct keyspace *ks, uint8_t db, uint16_t slot);
struct db_slot_stats {
    uint64_t keys, bytes;   /* bytes: records, values and the slot's share of tables */
    uint64_t reads, writes; /* as counted by db_note_read() and by commits */
};
/* Of all databases. */
void db_slot_stats(const struct keyspace *ks, uint16_t slot, struct db_slot_stats *out);
uint64_t db_data_bytes(const struct keyspace *ks); /* all slots */
/* So many bytes of data are nobody's value, or (negative) are no more: what is being saved may need a copy. */
void db_grew_beside(struct keyspace *ks, int64_t bytes);
/* Rises by what changes allocate; what is deleted leaves it alone. For differences. */
int64_t db_grown_bytes(const struct keyspace *ks);
/* For whoever keeps statistics per slot; db_find() itself touches no counter. */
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
/* Is this record, seen under that hash a while ago, there still? It may have been freed since: it is not looked at. (Another
 * one of nearly the same hash may lie in its place: that is there, too.) */
bool db_holds(const struct keyspace *ks, uint8_t db, uint16_t slot, uint64_t hash,
              const struct record *r);

/* Empties a database in O(1): the tables are handed over for freeing in slices. */
struct db_garbage;
struct db_garbage *db_detach(struct keyspace *ks, uint8_t db);        /* NULL if it was empty */
bool db_garbage_free_slice(struct db_garbage *g, uint32_t max_items); /* true: all gone */
int64_t db_garbage_bytes(const struct db_garbage *g);                 /* when it was handed over */
uint64_t db_garbage_keys(const struct db_garbage *g);                 /* likewise */
void db_swap(struct keyspace *ks, uint8_t a, uint8_t b);
/* The same for the slots that `chosen` says: O(slots), and O(keys) of them if keys expire. */
typedef bool db_slot_chosen(const void *ctx, uint16_t slot);
struct db_garbage *db_detach_slots(struct keyspace *ks, uint8_t db, db_slot_chosen *chosen,
                                   const void *ctx);
void db_swap_slots(struct keyspace *ks, uint8_t a, uint8_t b, db_slot_chosen *chosen,
                   const void *ctx);

/* Active expiry: calls `each` for records due at now_ms (record_due_ms()), at most max_buckets buckets looked at;
 * found by the earliest deadlines kept per bucket, segment and slot, so nothing is sampled and idle
 * cost is a few µs. `each` may delete that very record through db_open/db_commit (or leave it: then
 * it is offered again by a later call). True: more may be due, the next call goes on from there;
 * false: the whole keyspace has been looked at since the last false. */
bool db_expire_due(struct keyspace *ks, int64_t now_ms, uint32_t max_buckets,
                   void (*each)(void *ctx, uint8_t db, uint16_t slot, struct record *r), void *ctx);

/* LRU / LFU stamp of a record on access, if the policy keeps one; cheap no-op otherwise. One setting
 * per process, changed between passes only. */
enum db_stamp {
    DB_STAMP_NONE,
    DB_STAMP_LRM, /* when it was last changed; those behind: or read */
    DB_STAMP_LRU,
    DB_STAMP_LFU
};
struct db_stamps {
    enum db_stamp mode;
    uint32_t lfu_log_factor;    /* lfu-log-factor */
    uint32_t lfu_decay_minutes; /* lfu-decay-time; 0: never */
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

bool keyspace_check(const struct keyspace *ks); /* tests, DEBUG */

#endif
