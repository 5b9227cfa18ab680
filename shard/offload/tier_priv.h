/* shard/offload/tier_priv.h: internal declarations of shard/offload. */
#ifndef MOON_OFFLOAD_TIER_PRIV_H
#define MOON_OFFLOAD_TIER_PRIV_H

#include "shard/db/cold.h"
#include "shard/offload/stub.h"
#include "shard/offload/tier.h"

#define SAVING_READS 8u
#define TIER_HINTS (1u << 17)

struct fetch_queue {
    struct tier_fetch *first, *last;
};

struct fetches {
    struct tier_fetch **chains; /* A hash table of the fetches, indexed by the key's hash. */
    uint32_t chains_count, count, reading, large_chunks;
    /* `small` and `large` queue the fetches that have not started; `steppable` those with a chunk
     * ready to decode. */
    struct fetch_queue small, large, steppable;
    /* The pins from fetch__in_background() whose values have been loaded. */
    struct tier_pin *lingering;
    struct timer sweep;
    /* What the values of background work take or may take, and how far that may exceed its share. */
    int64_t background_bytes, extra_bytes;
    uint32_t background_reads;
    /* Since the last sweep, a background read has been put off, work has waited for such a one, and one has ended. */
    bool has_put_off, has_stalled, has_loaded;
    bool is_spent;    /* Work waits for more values than the process can hold at once. */
    bool has_changed; /* A pinned value has been opened for a change. */
};

struct spill {
    struct db_hand hand;
    struct buf pool; /* An array of struct candidate. */
    /* The number of candidates at the end of `pool` that were chosen for offloading. */
    uint32_t victims;
    struct lap {
        uint64_t keys, candidates;
        int64_t missed_before;
        uint64_t rises; /* surpluses.rises when the lap began. */
        bool met_busy, met_surplus, is_open, is_swept;
        bool is_partial; /* For a while it took only surpluses, because the disk was full. */
    } lap;
    uint32_t laps_over; /* Sweeps over all keys begun since the node was last under maxmemory. */
    /* Another sweep may find values to offload: something has changed since the last empty sweep
     * began. */
    bool may_find;
    uint64_t rest_until_ms, surplus_rest_until_ms;
    /* lap.rises of the last lap that found no value of a workspace with a surplus. */
    uint64_t settled_rises;
    /* The following fields describe the value that is being written to disk. */
    struct record *record; /* NULL if no value is being written. */
    struct db_key key;
    int64_t record_bytes;
    bool is_surplus;
    struct encoder encoder;
    struct buf chunk, extents;
};

struct compaction {
    /* The read of the block being compacted. at.block is NULL if there is none. */
    struct store_read read;
    uint32_t offset;
    uint32_t databases; /* Databases from this number on have no keys. */
};

struct room_wait { /* See tier__awaits_room(). It starts zeroed. */
    int64_t bytes;
    uint64_t left, until_ns;
};

struct saving {
    struct room_wait room;
    /* The list of blocks with single-chunk values that the snapshot has yet to save. */
    struct block *first, *last;
    struct saving_read {
        struct store_read read;
        struct unsaved *values; /* The values that this read is for. NULL while it is not in use. */
    } reads[SAVING_READS];
    /* Multi-chunk values, which are loaded one at a time. */
    struct unsaved *large, *loading;
    struct loader loader;
    int64_t transient_bytes; /* Memory allocated for the value being loaded. */
    /* The value last passed to the snapshot, which may still be reading it. */
    struct record *shown;
};

struct glances {
    struct glance *first; /* The oldest comes first. */
    struct timer timer;
    size_t waiting_bytes;
};

struct tier {
    struct db_tier plug; /* It must be the first field. */
    struct shard *shard;
    /* The table behind tier_seems_resident(). NULL if the node has only one shard. */
    _Atomic uint32_t *hints;
    struct store store;
    struct task task;
    struct timer tick;
    uint32_t ticks;
    /* As last measured for the node: the bytes by which all memory exceeds the offload threshold,
     * and by which lasting memory exceeds maxmemory. */
    int64_t over_threshold, over_limit;
    bool is_tight;        /* The total memory is over maxmemory. */
    int64_t missed_bytes; /* See tier__add_missed(). */
    int64_t kept_up_to;   /* The last value of db_grown_bytes(). */
    int64_t surplus_left; /* The part of surpluses.bytes that keep_up() has given up on. */
    uint64_t last_opened; /* The hash of the key that was opened last. */
    /* The value of tier_settings.min_value_bytes at the last timer tick. */
    uint64_t min_value_bytes;
    bool loaded_now;         /* tier__load_now() has run since the last poll. */
    bool keeps_up;           /* keep_up() is running. */
    bool is_short;           /* It has found the process near its limit. */
    bool takes_only_surplus; /* The disk is full for all other values. */
    uint8_t vain_waits;      /* So many waits for room in a row have gained nothing. */
    struct fetches fetches;
    struct spill spill;
    struct compaction compaction;
    struct saving saving;
    struct glances glances;
    struct tier_stats stats;
};

static inline struct tier *tier__of(struct db_tier *plug)
{
    return container_of(plug, struct tier, plug);
}

static inline bool tier__takes_all(void)
{
    return tier_settings.enabled && tier_settings.threshold == 0;
}

static inline bool tier__is_over_threshold(const struct tier *t)
{
    return t->over_threshold > 0 || tier_settings.threshold == 0;
}

/* The reactor's time stands still while a command offloads, so a rest would last as long as the command. */
static inline uint64_t tier__now_ms(const struct tier *t)
{
    const struct reactor *r = &t->shard->reactor;
    return t->keeps_up ? clock_mono_ns(r->clock) / 1000000 : reactor_mono_ms(r);
}

/* ---- Memory accounting (tier.c) */
/* Set for good once a load has more data than fit unless values of any size are offloaded. */
extern _Atomic bool tier__takes_large;
/* Makes all shards offload values until the process has room for `bytes`. Call it until it returns false, which it
 * also does when they gain no more, and for 0 bytes. */
bool tier__awaits_room(struct tier *t, struct room_wait *w, size_t bytes);
/* Marks that this shard has offloaded all that it can, and the node is still over maxmemory. */
void tier__set_drained(struct tier *t);
/* Adds to the count of bytes of values that are in memory only for a request or a snapshot. */
void tier__add_transient(int64_t bytes);
/* Adds to the count of bytes that could be offloaded but that the current sweep may have missed,
 * because the values were in use, or were loaded after the sweep passed them. */
void tier__add_missed(struct tier *t, int64_t bytes);
/* Calls loader_step(), counts the memory that it allocates as transient, and adds that amount to
 * *bytes. */
struct record *tier__load_step(struct loader *l, int64_t *bytes);
void tier__may_find(struct tier *t);

/* ---- Making values cold or resident (resident.c). r is the key's record. The functions take
 * ownership of `stub` and `value`. */
void tier__make_cold(struct tier *t, const struct db_key *key, struct record *r,
                     struct record *stub);
void tier__make_resident(struct tier *t, const struct db_key *key, struct record *r,
                         struct record *value);
void tier__free_value(struct tier *t, struct record *r);
void tier__load_now(struct db_tier *plug, const struct db_key *key, struct record *r);
struct record *tier__copy_now(struct db_tier *plug, const struct record *r);

/* ---- Loading values for requests (fetch.c) */
void fetch__poll(struct tier *t);
bool fetch__in_background(struct db_tier *plug, const struct db_key *key, bool is_needed);
void fetch__sweep(struct timer *timer);
bool fetch__is_pinned(const struct tier *t, uint64_t hash);
void fetch__opened(struct tier *t, uint64_t hash);

/* ---- Offloading values (spill.c). A step appends at most one entry; the caller must have checked
 * that there is space. */
void spill__init(struct spill *s);
bool spill__may_find_surplus(const struct tier *t);
/* Returns true if the value is part of a surplus, and would not be offloaded again. */
bool spill__strands(const struct tier *t, const struct record *r);
void spill__step(struct tier *t);
/* Stops offloading the current value, which stays in memory. */
void spill__abandon(struct spill *s);

/* ---- Compaction of the file (compact.c) */
/* Returns true if compaction can free a block, now or once its read completes. */
bool compact__is_due(struct tier *t);
bool compact__can_step(struct tier *t);
void compact__step(struct tier *t);

/* ---- Reading cold values for snapshots (saving.c) */
void saving__add(struct db_tier *plug, uint8_t db, uint16_t slot, const struct record *r);
bool saving__step(struct db_tier *plug);

#endif
