/* node/replication/psync/staging.h: where the keys of a full sync are built: in databases that no client can select, db + 128, each
 * shard its own keys, logged like any write. One transaction then swaps them in. So clients, and a start after a crash, find
 * the old data or the new, never a part. With more than 128 databases keys are built in place. */
#ifndef MOON_NODE_REPLICATION_PSYNC_STAGING_H
#define MOON_NODE_REPLICATION_PSYNC_STAGING_H

#include "node/worker.h"

struct staged_key {
    struct db_key key; /* name.data is not set */
    size_t value_len;
    int64_t expire_ms, idle_s;
    int16_t frequency;
    uint8_t type;
};
struct staging_load { /* lives until `batches` is 0 */
    const atomic_bool *cancelled;
    _Atomic uint32_t batches; /* with the shards */
    _Atomic uint32_t rc;      /* enum rc of a key that could not be built */
};
struct staged_batch {
    struct inbox_link link; /* first */
    struct staging_load *load;
    struct buf keys;  /* of struct staged_key */
    struct buf bytes; /* name and RDB value of each */
    size_t keys_done, bytes_done;
};

/* ---- the link's thread */
MUST_CHECK bool staging_claim(void); /* before the first load; false: errno */
uint8_t staging_db(uint8_t db);
struct staged_batch *staging_batch_new(struct staging_load *load);
void staging_send(uint32_t shard, struct staged_batch *b); /* takes it */

/* ---- worker 0, with all shards taken; RC_OK or as apply.h */
enum rc staging_begin(struct worker *w);
enum rc staging_drop_old(struct worker *w); /* keys, indexes and functions */
enum rc staging_swap_in(struct worker *w);
/* A load will not be finished: under the barrier. Later worker 0 sweeps its keys away. */
void staging_abandon(void);
bool staging_needs_sweep(void);
void staging_sweep(struct worker *w);

/* ---- any worker */
void staging_open(struct worker *w);
void staging_wake(struct worker *w); /* batches have come */
bool staging_owns(uint8_t db);       /* its keys are no part of the data */

#endif
