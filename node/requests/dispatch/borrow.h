/* node/requests/dispatch/borrow.h: borrowing: a worker takes the run token of a sleeping shard and runs
 * requests there itself, which is much cheaper than waking the shard's thread. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_BORROW_H
#define MOON_NODE_REQUESTS_DISPATCH_BORROW_H

#include "node/core/worker.h"

/* Returns true if we now have that shard's token, until borrow__give_back(). Returns false if
 * the shard is busy or cannot be borrowed now; send it a message instead. */
MUST_CHECK bool borrow__take_token(struct worker *w, uint32_t shard);
MUST_CHECK static inline bool borrow__take(struct worker *w, uint32_t shard)
{
    /* Our earlier messages to that shard must run first. */
    return w->peers[shard].outstanding == 0 &&
           ((w->borrowed >> shard & 1) != 0 || borrow__take_token(w, shard));
}
static inline struct shard *borrow__core(const struct worker *w, uint32_t shard)
{
    assert_slow(worker_is_held(w->peers[shard].worker));
    return &w->peers[shard].worker->shard;
}
/* Call these two functions before and after any work on a borrowed shard, or on w's own. The work
 * is attributed to the client whose request is running. */
struct slab *borrow__enter(const struct worker *w, struct worker *owner);
void borrow__leave(struct worker *w, struct worker *owner, struct slab *own);
/* Gives the borrowed shards back if one of them needs its own thread. Call it after a hold, or after
 * a command that may have written much to the WAL. */
void borrow__keep(struct worker *w);
/* Updates a shard's clock and memory pressure, after its run token was taken. */
void borrow__prepare(struct worker *w, uint32_t shard);
/* Releases a shard's run token, without writing its WAL or waking its thread. */
static inline void borrow__give_token(struct worker *w, uint32_t shard)
{
    reactor_give(&node.workers[shard]->shard.reactor,
                 w->paused >> shard & 1 ? TOKEN_PAUSED : TOKEN_FREE);
    w->paused &= ~shard_bit(shard);
}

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
