/* shard/exec/block.h: commands that wait for a key (BLPOP, BZPOPMIN …), as a shard sees them.
 *
 * Such a command is run like any other. If there is nothing for it, it says so by exec_wait() and replies nothing:
 * its keys are then registered on this shard, and when one of them holds a value it is run again, with that key
 * alone. It may wait on several shards at once, and its client may be let go by time, by CLIENT UNBLOCK or by
 * closing: `taken` tells who answers it. Whoever sets it does, and nobody else changes anything for it. */
#ifndef MOON_EXEC_BLOCK_H
#define MOON_EXEC_BLOCK_H

#include <stdatomic.h>

#include "shard/exec/shard.h"

/* A blocking command, shared by the shards of its keys and the shard of its connection. */
struct waiter {
    atomic_bool taken;
    uint8_t proto;
    struct request rq;    /* its arguments live as long as it */
    struct bytes kept;    /* exec_keep(): likewise; block_kept_free() */
    struct exec_job *job; /* exec_defer(): released when it is registered no more */
};
/* Its place in the registry of one shard. */
struct waiter_part {
    struct waiting in;
    struct waiter *waiter;
};

static inline bool waiter_is_taken(const struct waiter *w)
{
    return atomic_load_explicit(&w->taken, memory_order_acquire);
}
/* True: the caller, and nobody else, answers it. */
static inline bool waiter_take(struct waiter *w)
{
    return !atomic_exchange_explicit(&w->taken, true, memory_order_acq_rel);
}

/* One run of a command that may wait. While exec.wait names it; else the command must not (EXEC). */
struct block_run {
    struct waiter *waiter; /* NULL: nobody else can know of it yet */
    uint32_t from, until;  /* in argv: only these keys are looked at; until 0: all */
    bool claimed;          /* the run answers */
    bool lost;             /* somebody else does: what was replied is void */
    bool waits;            /* nothing was there: for these keys, of this type */
    bool waits_any;        /* or for them to go */
    bool drained;          /* nothing is there for others who wait for this type, either */
    enum value_type type;
    uint32_t first, count;
    struct bytes kept;    /* if there is no waiter yet: to be its */
    struct exec_job *job; /* the waiter's from shard_wait() on */
};
void block_kept_free(struct bytes *kept);

/* Runs it as shard_run() does, here, with those keys; then run->waits, or run->lost, or reply holds the answer and
 * the caller is the one to give it. */
void shard_run_waiter(struct shard *s, const struct request *rq, struct block_run *run,
                      struct reply *reply);
/* The same while it may change keys of all shards (cross.h). */
struct cross;
void cross_run_waiter(struct cross *s, const struct request *rq, struct block_run *run,
                      struct reply *reply);
/* Registers what a run said it waits for. False: no memory; it is not registered at all. */
MUST_CHECK bool shard_wait(struct shard *s, struct waiter_part *p, const struct request *rq,
                           const struct block_run *run);
void shard_unwait(struct shard *s, struct waiter_part *p);
/* Serves those who wait for keys that became ready: after each command that was run on this shard, or after the
 * last one of EXEC. Each one is told by c->on_served. A key that cannot be served in this step is kept from everybody
 * else (serve.c) and seen to by shard_serve_kept(): when shard_serves_later(), on the thread of the shard, which also
 * holds the shards that shard_serves_apart() names (serves_cross). */
void shard_serve_waiters(struct shard *s);
void shard_serve_kept(struct shard *s);
uint64_t shard_serves_apart(const struct shard *s);
static inline bool shard_serves_later(const struct shard *s)
{
    return unlikely(s->serving.keys != NULL) &&
           atomic_load_explicit(&s->serving.due, memory_order_seq_cst);
}
/* tx_ops.serve: the shard that is to be woken, unless it is the caller's. */
struct shard *shard_kept(struct sched_entry *e);
/* Keys of this shard that another one kept and needs no more (c->serving.let_go). */
void shard_let_go(struct shard *s);
static inline bool shard_has_ready(const struct shard *s)
{
    return unlikely(s->waiters.ready_head != NULL);
}

/* The timeout of a blocking command in seconds: NULL and the milliseconds (0: none), or the error. */
const char *block_timeout(struct bytes text, int64_t now_ms, int64_t *ms_out);
/* Wherever it stands among the arguments of a request. */
const char *block_timeout_of(const struct request *rq, int64_t now_ms, int64_t *ms_out);
/* How many elements a move waits for. */
uint64_t block_move_needs(const struct request *rq);
/* Where the milliseconds of BLOCK stand in XREAD and XREADGROUP; 0: there is no such option. */
uint32_t block_read_place(const struct request *rq);

#endif
