/* node/dispatch/borrow.h: work on a shard that sleeps, in place, instead of waking it. */
#ifndef MOON_NODE_DISPATCH_BORROW_H
#define MOON_NODE_DISPATCH_BORROW_H

#include "node/worker.h"

/* True: we hold that shard's token, until borrow__give_back(). False: it works, or is not to be borrowed now: send it
 * a message. */
MUST_CHECK bool borrow__take_token(struct worker *w, uint32_t shard);
MUST_CHECK static inline bool borrow__take(struct worker *w, uint32_t shard)
{
    const struct peer *p = &w->peers[shard];
    if (p->outstanding > 0) return false; /* those come first */
    /* What ran there may have made a key that is kept for who waits. */
    if ((w->borrowed >> shard & 1) != 0) return sched_is_empty(&p->worker->shard.sched);
    return borrow__take_token(w, shard);
}
static inline struct shard *borrow__core(const struct worker *w, uint32_t shard)
{
    assert_slow(worker_is_held(w->peers[shard].worker));
    return &w->peers[shard].worker->shard;
}
/* Around any work on a borrowed shard, which is done for the client whose request runs. */
struct slab *borrow__enter(const struct worker *w, struct worker *owner);
void borrow__leave(struct worker *w, struct worker *owner, struct slab *own);
void borrow__run(struct worker *w, uint32_t shard, const struct request *rq, struct reply *reply);
/* Ends the reply of a command that ran on a borrowed shard. */
void borrow__reply_gated(struct worker *w, struct conn *c, const struct shard *owner,
                         struct reply *reply, size_t start);
static inline void borrow__reply_end(struct worker *w, struct conn *c, const struct shard *owner,
                                     struct reply *reply, size_t start)
{
    if (unlikely(owner->waits))
        borrow__reply_gated(w, c, owner, reply, start);
    else
        conn_reply_end(c, reply, start);
}
struct block_run;
void borrow__run_waiter(struct worker *w, uint32_t shard, const struct request *rq,
                        struct block_run *run, struct reply *reply);
/* True: all of these shards are borrowed, or our own, and none of them nor our own has key locks. */
MUST_CHECK bool borrow__take_all(struct worker *w, uint64_t shards);
/* After a hold, or a command that may have logged much. False: the borrowed shards must be given back now. */
MUST_CHECK bool borrow__keep(struct worker *w);

/* What was done there is written, and its thread woken if something is left for it. */
void borrow__give_back_all(struct worker *w);
static inline void borrow__give_back(struct worker *w)
{
    if (unlikely(w->borrowed != 0)) borrow__give_back_all(w);
}
/* Now and then: a shard whose clients are back waits no longer than its own wake takes. */
void borrow_give_back_in_time(struct worker *w);

#endif
