/* shard/offload/tier_priv.h: what the files of this room share. */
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
    struct tier_fetch **chains; /* They are indexed by the key's hash. */
    uint32_t chains_count, count, reading, large_chunks;
    /* The fetches in the first two queues have not started yet. */
    struct fetch_queue small, large, steppable;
    /* The pins of fetch__in_background(), once they are ready. */
    struct tier_pin *lingering;
    struct timer sweep;
};

struct spill {
    struct db_hand hand;
    struct buf pool;  /* An array of struct candidate. */
    uint32_t victims; /* This many at its end are chosen. */
    struct lap {
        uint64_t keys, candidates;
        int64_t missed_before;
        bool met_busy, is_open, is_swept;
    } lap;
    uint32_t laps_over; /* The laps begun since the node was last under maxmemory. */
    bool may_find;      /* Something has changed since the start of a lap that found nothing. */
    uint64_t rest_until_ms;
    /* The value that is being written. */
    struct record *record; /* It is NULL if there is none. */
    struct db_key key;
    int64_t record_bytes;
    struct encoder encoder;
    struct buf chunk, extents;
};

struct compaction {
    struct store_read read; /* The read of the whole block. at.block is NULL if there is none. */
    uint32_t offset;
    uint32_t databases; /* Later databases have no keys. */
};

struct saving {
    struct block *first, *last; /* The blocks with unsaved values of one chunk. */
    struct saving_read {
        struct store_read read;
        struct unsaved *values; /* It is NULL while this is not in use. */
    } reads[SAVING_READS];
    /* The values of several chunks, which are loaded one at a time. */
    struct unsaved *large, *loading;
    struct loader loader;
    int64_t transient_bytes; /* The memory of that value. */
    struct record *shown;    /* The value that was given to the walk, which may still hold it. */
};

struct tier {
    struct db_tier plug; /* It must be the first field. */
    struct shard *shard;
    _Atomic uint32_t *hints; /* For tier_seems_resident(). It is NULL in a node of one shard. */
    struct store store;
    struct task task;
    struct timer tick;
    uint32_t ticks;
    /* Bytes of the node, as last weighed: all memory over the threshold, and lasting memory over maxmemory. */
    int64_t over_threshold, over_limit;
    bool is_tight;            /* The total memory is over maxmemory. */
    int64_t missed_bytes;     /* See tier__add_missed(). */
    int64_t kept_up_to;       /* The last value of db_grown_bytes(). */
    uint64_t last_opened;     /* The hash of the key that was opened last. */
    uint64_t min_value_bytes; /* The setting, as it was last seen. */
    bool loaded_now;          /* tier__load_now() has run since the last poll. */
    bool keeps_up;            /* keep_up() is running. */
    struct fetches fetches;
    struct spill spill;
    struct compaction compaction;
    struct saving saving;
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

/* ---- tier.c */
void tier__set_drained(
    struct tier *t); /* It has offloaded all that it can, and that was not enough. */
/* Bytes of values that are in memory only for a request or a snapshot. */
void tier__add_transient(int64_t bytes);
/* Bytes of values that could go to disk, though a lap may have passed them: they were in use, or came back behind the hand. */
void tier__add_missed(struct tier *t, int64_t bytes);
/* loader_step(); what it allocates is transient, and is added to *bytes. */
struct record *tier__load_step(struct loader *l, int64_t *bytes);
void tier__may_find(struct tier *t);

/* ---- resident.c. r is the key's record; `stub` and `value` are taken. */
void tier__make_cold(struct tier *t, const struct db_key *key, struct record *r,
                     struct record *stub);
void tier__make_resident(struct tier *t, const struct db_key *key, struct record *r,
                         struct record *value);
void tier__free_value(struct tier *t, struct record *r);
void tier__load_now(struct db_tier *plug, const struct db_key *key, struct record *r);
struct record *tier__copy_now(struct db_tier *plug, const struct record *r);

/* ---- fetch.c */
void fetch__poll(struct tier *t);
bool fetch__in_background(struct db_tier *plug, const struct db_key *key);
void fetch__sweep(struct timer *timer);
bool fetch__is_pinned(const struct tier *t, uint64_t hash);
void fetch__opened(struct tier *t, uint64_t hash);

/* ---- spill.c. A step appends one entry at most, for which the caller has seen room. */
void spill__init(struct spill *s);
void spill__step(struct tier *t);
void spill__abandon(struct spill *s); /* The value that is being written stays in memory. */

/* ---- compact.c */
/* Returns true if it can make room, now or when its read is done. */
bool compact__is_due(struct tier *t);
bool compact__can_step(struct tier *t);
void compact__step(struct tier *t);

/* ---- saving.c */
void saving__add(struct db_tier *plug, uint8_t db, uint16_t slot, const struct record *r);
bool saving__step(struct db_tier *plug);

#endif
