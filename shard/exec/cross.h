/* shard/exec/cross.h: commands whose keys are on several shards. One thread holds the run tokens
 * of those shards (node/requests/dispatch/hold.h) and runs the command directly on their keyspaces and
 * WALs. The command's code is the same as on one shard, because exec.c finds each key's shard by
 * its slot. */
#ifndef MOON_EXEC_CROSS_H
#define MOON_EXEC_CROSS_H

#include "shard/exec/shard.h"

struct cross {
    /* The shard that the command runs from. It supplies scratch memory, random numbers and
     * statistics. */
    struct shard *home;
    struct shard *shard[SHARDS_MAX]; /* All shards of the node, by index. */
    uint32_t count;
    /* The shards of the command's keys. Each logs its share of the transaction in its own WAL. */
    uint64_t mask;
    /* The shards that the command may access: `mask`, the home shard, and any that were in
     * `mask` earlier. */
    uint64_t held;
    /* The shards that a script has acquired since it began. Each keeps, as its clock, the time at
     * which it was acquired. */
    uint64_t added;
    bool in_tx;
    /* The other shards were acquired in the middle of a script on the home shard. cross_end()
     * clears this flag. */
    bool inside;
    /* A reply or message that leaves through the home shard must wait for the whole transaction. */
    bool binds_home;
    /* The id of a transaction whose shards are known only at its end, or 0. */
    uint64_t open_txid;
    int64_t home_ms, others_ms;
};

/* Begins a cross-shard run. The caller has set home, shard, count, mask and inside. All
 * shards get one common current time. The exception is the home shard of a running script, which
 * keeps the time at which the script began; no other command has seen that shard since. */
void cross_begin(struct cross *s);
void cross_end(struct cross *s);
/* Makes each shard in the mask evict as it would before a write of its own. Call it before a
 * write. */
void cross_make_room(struct cross *s);
/* Like shard_admit(), but reserves space in the WALs of all shards in the mask. Returns false
 * after replying an error. */
MUST_CHECK bool cross_admit(struct cross *s, uint32_t flags, size_t log_bytes, struct reply *reply);
/* Everything logged between these two calls is replayed atomically. */
void cross_tx_begin(struct cross *s, uint64_t txid);
void cross_tx_end(struct cross *s);
/* Like cross_tx_begin(), for scripts, whose shards are not known in advance. At the end, a shard
 * counts as a participant only if it logged something, or if its data may have been read before it
 * was durable. An atomic group that is open on the home shard joins the transaction. */
void cross_tx_begin_open(struct cross *s, uint64_t txid);
/* Adds shards to a running script. The thread must already hold them. */
void cross_add(struct cross *s, uint64_t shards);
/* Runs a command once and counts it in the statistics, without splitting it by shard, whatever its
 * spec's `spread`. */
void cross_run(struct cross *s, const struct request *rq, struct reply *reply);
/* Like cross_run(), but on one shard's data, for commands about all keys. If `part` is set, the
 * call is not counted in the statistics, because another shard counts it. */
void cross_run_on(struct cross *s, uint32_t shard, const struct request *rq, struct reply *reply,
                  bool part);

/* Serves the waiters of keys that became ready on held shards. Call it before releasing them. */
void cross_serve(struct cross *s);
/* Serves the blocking moves on shard `sh` that were postponed until their destinations' shards
 * were held. */
void cross_serve_kept(struct cross *s, struct shard *sh);

#endif
