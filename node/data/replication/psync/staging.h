/* node/data/replication/psync/staging.h: builds the keys of a full sync in staging databases (db +
 * 128), which no client can select. Each shard's thread builds its own keys and logs them like
 * any write. One transaction then swaps them in, so clients and crash recovery see either the
 * old data or the new, never a mix. With more than 128 databases, keys are built in place. */
#ifndef MOON_NODE_DATA_REPLICATION_PSYNC_STAGING_H
#define MOON_NODE_DATA_REPLICATION_PSYNC_STAGING_H

#include "node/core/worker.h"

#define STAGING_BLOCK_BYTES (256u << 10)

struct staged_key {
    struct db_key key; /* key.name.data is not set until the key is built. */
    size_t value_len;
    int64_t expire_ms, idle_s;
    int16_t frequency;
    uint8_t type;
    bool is_blessed;
};
struct staging_load { /* The state of one load. It must live until `batches` is 0. */
    const atomic_bool *cancelled;
    _Atomic uint32_t batches; /* Batches that the shards have not finished. */
    _Atomic uint32_t rc;      /* The enum rc of a key that could not be built. */
};
struct staged_batch {
    struct inbox_link link; /* Must be the first member. */
    struct staging_load *load;
    struct buf keys;  /* Array of struct staged_key. */
    struct buf bytes; /* The name and RDB value of each key. */
    size_t keys_done, bytes_done;
    /* A long value is the last of its batch, and lies in these blocks instead of `bytes`. The shard
     * frees each as soon as it has read it. */
    struct buf blocks; /* Array of struct buf. */
    size_t blocks_done, block_bytes;
    bool is_tight; /* Memory is short, so freed blocks go back to the kernel at once. */
};

/* ---- These functions run on the thread that talks to the primary (upstream.h). */
/* Records in the data directory that the staging databases are in use. Call it before a load.
 * Returns false with errno set. */
MUST_CHECK bool staging_claim(void);
uint8_t staging_db(uint8_t db);
struct staged_batch *staging_batch_new(struct staging_load *load);
/* Adds a copy of the next part of a long value. Returns false if memory is short. */
MUST_CHECK bool staging_add_block(struct staged_batch *b, struct bytes part);
/* Makes the next load drop the old data first, if that has taken much of the memory. */
void staging_note_no_memory(void);
/* Hands the batch to a shard, which frees it. */
void staging_send(uint32_t shard, struct staged_batch *b);

/* ---- Functions for worker 0, with all shards paused. Errors are as in apply.h. */
enum rc staging_begin(struct worker *w);
void staging_stop_serving(void);            /* Clients get LOADING until the load ends. */
enum rc staging_drop_old(struct worker *w); /* Drops the old keys, indexes and functions. */
enum rc staging_swap_in(struct worker *w);
/* Abandons the current load; worker 0 deletes its keys later. Call it under the barrier. */
void staging_abandon(void);
bool staging_needs_sweep(void);
void staging_sweep(struct worker *w);

/* ---- Any worker may call these functions. */
void staging_open(struct worker *w);
void staging_wake(struct worker *w); /* Schedules the batches that have arrived. */
bool staging_owns(uint8_t db); /* Returns true if `db` is a staging database, not user data. */

#endif
