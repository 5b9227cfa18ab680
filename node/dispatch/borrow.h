/* node/dispatch/borrow.h: borrowing: a worker takes the run token of a sleeping shard and runs
 * requests there itself, which is much cheaper than waking the shard's thread. */
#ifndef MOON_NODE_DISPATCH_BORROW_H
#define MOON_NODE_DISPATCH_BORROW_H

#include "node/worker.h"

/* Returns true if we now have that shard's token, until borrow__give_back(). Returns false if
 * the shard is busy or cannot be borrowed now; send it a message instead. */
MUST_CHECK bool borrow__take_token(struct worker *w, uint32_t shard);
MUST_CHECK static inline bool borrow__take(struct worker *w, uint32_t shard)
{
    const struct peer *p = &w->peers[shard];
    if (p->outstanding > 0) return false; /* Our earlier messages to that shard must run first. */
    /* An earlier command there may have left a key locked for blocked clients. */
    if ((w->borrowed >> shard & 1) != 0) return sched_is_empty(&p->worker->shard.sched);
    return borrow__take_token(w, shard);
}
static inline struct shard *borrow__core(const struct worker *w, uint32_t shard)
{
    assert_slow(worker_is_held(w->peers[shard].worker));
    return &w->peers[shard].worker->shard;
}
/* Call these two functions before and after any work on a borrowed shard. The work is attributed
 * to the client whose request is running. */
struct slab *borrow__enter(const struct worker *w, struct worker *owner);
void borrow__leave(struct worker *w, struct worker *owner, struct slab *own);
void borrow__run(struct worker *w, uint32_t shard, const struct request *rq, struct reply *reply);
/* Finishes the reply of a command that ran on a borrowed shard, and makes it wait for that
 * shard's WAL. */
void borrow__reply_on_commit(struct worker *w, struct conn *c, const struct shard *owner,
                             struct reply *reply, size_t start);
static inline void borrow__reply_end(struct worker *w, struct conn *c, const struct shard *owner,
                                     struct reply *reply, size_t start)
{
    if (unlikely(owner->waits))
        borrow__reply_on_commit(w, c, owner, reply, start);
    else
        conn_reply_end(c, reply, start);
}
struct block_run;
void borrow__run_waiter(struct worker *w, uint32_t shard, const struct request *rq,
                        struct block_run *run, struct reply *reply);
/* Tries to borrow all these shards, other than our own. Returns true if that succeeded and
 * neither they nor our own shard have key locks. */
MUST_CHECK bool borrow__take_all(struct worker *w, uint64_t shards);
/* Returns false if the borrowed shards must be given back now. Call it after a hold, or after a
 * command that may have written much to the WAL. */
MUST_CHECK bool borrow__keep(struct worker *w);

/* Gives back all borrowed shards. It writes their WALs first, and wakes a shard's thread if work
 * is left for it. */
void borrow__give_back_all(struct worker *w);
static inline void borrow__give_back(struct worker *w)
{
    if (unlikely(w->borrowed != 0)) borrow__give_back_all(w);
}
/* Gives the borrowed shards back once they have been held for as long as a wakeup takes. That
 * bounds the delay for their own clients. */
void borrow_give_back_in_time(struct worker *w);

#endif
