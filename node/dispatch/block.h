/* node/dispatch/block.h: connections that wait for a key (BLPOP, BZPOPMIN …): block.c. */
#ifndef MOON_NODE_DISPATCH_BLOCK_H
#define MOON_NODE_DISPATCH_BLOCK_H

#include "node/worker.h"

struct blocked;
struct block_note;
/* Of a worker. Asked for each batch and each publication: inlined below. */
struct block_work {
    struct inbox notes;                            /* by any worker */
    struct block_note *served_head, **served_tail; /* answers, until the pass ends */
    uint64_t visits;                               /* bits: shards that have notes from this one */
    uint32_t count;                                /* connections that wait */
};
static inline struct block_work *block_work(const struct worker *w)
{
    return part_state(w, block);
}

/* A command of SPREAD_WAIT, SPREAD_WAIT_MOVE, SPREAD_JOB, or SPREAD_WAIT_READ with BLOCK: runs it, or makes c wait. */
void block__place(struct worker *w, struct conn *c, struct request *rq);
/* Ends a wait with this reply (empty: none). False: c does not wait, or its answer is on the way. */
bool block_let_go(struct conn *c, struct bytes wire);
/* The client sends no more. True: it waits for a job, and is closed if that takes another second. */
bool block_outlasts_eof(struct conn *c);
bool block_shown(const struct conn *c); /* "b" in CLIENT LIST */
bool block_waits(const struct conn *c); /* and nobody is about to answer it */
const struct request *
block_request(const struct conn *c); /* what c waits with; NULL: it does not */

/* Once per batch, after requests were taken in and before they run: who was seen to wait by whoever sent one of
 * them is then registered. */
void block_take(struct worker *w);
static inline bool block_noted(const struct worker *w)
{
    return unlikely(inbox_pending(&block_work(w)->notes));
}
void block__end_batches(struct worker *w);
/* After the requests of a pass. */
static inline void block_end_batches(struct worker *w)
{
    if (unlikely(block_work(w)->visits != 0) || block_noted(w)) block__end_batches(w);
}
static inline bool block_served(const struct worker *w)
{
    return unlikely(block_work(w)->served_head != NULL);
}
/* The end of the pass, after the log's frame: answers leave for other workers. */
void block__publish(struct worker *w);
/* An answer that was held for the log may leave; or the log failed. */
void block__answer(struct worker *w, struct blocked *b);
void block__fail(struct blocked *b, struct bytes error);
void block_on_apart(struct shard *shard, struct waiter_part *p);
void block_on_served(struct shard *shard, struct waiter_part *p, struct buf *reply);

#endif
