/* node/dispatch/multishard_priv.h: the internal interfaces for requests that involve key locks
 * or several shards: multishard.c, split.c, gather.c, write_batch.c and wait.c. They run on the
 * thread that holds the worker's run token. */
#ifndef MOON_NODE_DISPATCH_MULTISHARD_PRIV_H
#define MOON_NODE_DISPATCH_MULTISHARD_PRIV_H

#include "node/dispatch/dispatch_priv.h"

struct multishard_call { /* One command of a write batch (write_batch.c). */
    const struct cmd_spec *spec;
    uint32_t argc, wire_bytes;
};
/* Describes a command that is split over several shards. The arrays are indexed by shard, and
 * keys are in argument order. multishard__start() copies the arguments and keys. */
struct multishard_plan {
    const struct request *rq;
    struct bytes *const *argv; /* A shard whose argc is 0 is not involved. */
    const uint32_t *argc;
    uint64_t *const *hashes; /* NULL for a command about all keys. */
    uint16_t *const *slots;
    const uint32_t *keys;
    struct merge *merge;  /* The transaction takes ownership of the merge. */
    const uint32_t *pend; /* An existing reply placeholder, or NULL to create one. */
    /* Mask of the shards that have already counted this read's hits and misses. */
    uint64_t counted;
    /* The commands of a write batch, one key each, grouped by shard. NULL for a single command. */
    const struct multishard_call *call;
    uint32_t calls;
};
void multishard__start(struct worker *w, struct conn *c, const struct multishard_plan *plan);
/* Prefetches this shard's share of a transaction, which has arrived in a SCHED message.
 * multishard__arrive() then queues the share, in order with the sender's other requests. */
void multishard__prefetch(const struct tx_part *p);
void multishard__arrive(struct worker *w, const struct queued *q);
void multishard__answered(struct worker *w, struct multishard *t);
/* Replaces one shard's answer with OUTCOME_UNKNOWN, because the WAL that it waited for has
 * failed. */
void multishard__outcome_unknown(struct multishard *t, uint32_t shard);
/* Wakes the workers to which w has sent a transaction's RUN or CANCEL. */
void multishard__publish(struct worker *w);
/* True if one of c's transactions in flight uses this key. A transaction may be refused and
 * retried, so a later request that shares a key must wait for its answer. */
bool multishard__has_key(const struct worker *w, const struct conn *c, uint64_t hash);
COLD bool multishard__holds_back(struct worker *w, struct conn *c, const struct request *rq);
/* True if c, or the worker, has as many transactions in flight as allowed. */
bool multishard__is_full(const struct worker *w, const struct conn *c);
/* Returns how many more transactions c may start. */
uint32_t multishard__room(const struct conn *c);
/* Adapts c's limit on transactions in flight to the size of its last reply. */
void multishard__adapt_window(struct conn *c, size_t reply_bytes);

/* True if c has all keys locked, for a request that runs on held shards (cross.c). */
bool multishard__is_alone(const struct worker *w, const struct conn *c);
/* Asks for the locks on all keys. c is stalled, and its request runs again once it has them.
 * They last until the end of that loop iteration. */
void multishard__make_alone(struct worker *w, struct conn *c);

/* ---- split.c: splitting a command by the shards of its keys */
/* Returns true if the request was started on several shards, or c was stalled. Returns false if
 * the whole request belongs to *shard_out. */
__attribute__((noinline)) bool split__keys(struct worker *w, struct conn *c, struct request *rq,
                                           uint32_t *shard_out);
__attribute__((noinline)) bool split__everywhere(struct worker *w, struct conn *c,
                                                 struct request *rq);

/* A command's elements, distributed over the shards. An element is a key with the arguments that
 * belong to it. The arrays are allocated in w->args. */
struct deal {
    struct bytes *argv[SHARDS_MAX];
    uint64_t *hashes[SHARDS_MAX];
    uint16_t *slots[SHARDS_MAX];
    uint32_t argc[SHARDS_MAX], keys[SHARDS_MAX];
    uint8_t *shard_of; /* The shard of each element. */
    uint16_t *slot_of;
    uint64_t *hash_of; /* The hash of each element's key, or NULL if not computed. */
    uint64_t shards;   /* Mask of the shards that have elements. */
    /* `used` counts the shards that have elements, and `only` is one of them. */
    uint32_t elements, used, only;
};
/* Finds each element's shard and counts them, without building the per-shard arguments. */
void split__count(struct worker *w, const struct request *rq, struct deal *d);
/* Retries an optimistic read as a transaction, for c's existing placeholder `pend`. `counted` is
 * as in struct multishard_plan. */
COLD void split__again(struct worker *w, struct conn *c, const struct request *rq, uint32_t pend,
                       uint64_t counted);

/* ---- gather.c: optimistic multi-shard reads, which take no locks */
/* True if the request can run as an optimistic read. */
bool gather__may(const struct request *rq);
/* Starts a single-key read as an optimistic read, batched with those after it or ordered behind
 * those in flight. rq must be in the batch. Returns false if there are no such others; the
 * caller then runs it normally. */
bool gather__glance(struct worker *w, struct conn *c, struct request *rq);
/* Starts an optimistic read. rq must be in the batch, and d comes from split__count(). With
 * `together`, the following requests of the same command join it. */
void gather__start(struct worker *w, struct conn *c, struct request *rq, const struct deal *d,
                   bool together);
COLD bool gather__has_key(const struct conn *c, uint64_t hash);
void gather__take(struct worker *w, uint32_t from, const struct msg_request *m);
void gather__serve(struct worker *w, struct queued *q);
struct gather;
/* Stores one shard's answer. Returns true if it has taken ownership of a->block. An answer in
 * the ring is used in place, so call gather__settle() before releasing the ring. */
bool gather__part(struct worker *w, struct conn *c, struct gather *k, uint32_t from,
                  const struct msg_answer *a);
void gather__settle(struct worker *w);
void gather__drop_all(struct conn *c); /* Frees the reads of a closing connection. */
/* Resumes c's reads after one that was retried has finished, at time now_ms. */
COLD void gather__go_on(struct worker *w, struct conn *c, int64_t now_ms);
/* Wraps an error as one shard's answer. The result is valid until the next call. */
struct bytes gather__failed(struct bytes error);

/* ---- write_batch.c: the writes of one pipeline as one transaction */
bool write_batch__may(const struct worker *w, const struct request *rq);
/* Returns true if rq was started together with the writes after it, or c was stalled. Returns
 * false if rq should be sent alone. rq must be in the worker's batch. */
bool write_batch__start(struct worker *w, struct conn *c, struct request *rq);
/* Notes that a write batch has ended, and whether it had to wait for key locks. */
void write_batch__ended(const struct worker *w, bool waited);
/* Suspends write batching for a while, for a request that needs shards without key locks. */
void write_batch__rest(const struct worker *w);

/* ---- wait.c: single-shard commands that meet a transaction's key locks */
/* Runs `job` once its locks are granted, and takes ownership of it. `refused` means that there
 * was no memory to queue it. */
typedef void wait_run(struct worker *w, void *job, bool refused);
struct wait {
    enum sched_mode mode;
    const uint64_t *hashes; /* Allocated in w->args. */
    uint32_t count;
    uint64_t conn_id; /* The connection whose order of requests must be kept. */
};
/* Returns the `order` value that identifies a connection in the scheduler. */
uint64_t wait__order(uint64_t conn_id);
void wait__add_keys(struct worker *w, struct wait *wait, const struct request *rq);
bool wait__must(const struct worker *w, const struct wait *wait);
void wait__queue(struct worker *w, const struct wait *wait, wait_run *run, void *job);
void wait__granted(struct worker *w, struct sched_entry *e);
/* These two functions return true if the request was queued for key locks, or c was stalled.
 * Call them only while the scheduler is not empty. */
COLD bool wait__here(struct worker *w, struct conn *c, const struct request *rq);
COLD bool wait__peer(struct worker *w, const struct queued *q);

#endif
