/* node/dispatch/commit_wait.h: commit waits over several WALs. A commit wait lists the WAL positions that a
 * reply depends on, and the reply leaves once they are all inside the cut. It is needed when one
 * thread has run a command on other shards' data. An answer that another shard sends has already
 * waited there (answer.c). This runs on the connection's worker.
 *
 *   struct commit_wait h = {.shards = 0};
 *   commit_wait_add(&h, shard);                      // for each held shard, after shard_tx_end()
 *   uint32_t place = conn_pend(c, 1, NULL);   // before any later reply of c
 *   hold_answer(c, place, &h, wire);          // copies wire if it has to wait
 *
 * A waiting reply becomes OUTCOME_UNKNOWN if a WAL cannot be written. */
#ifndef MOON_NODE_DISPATCH_COMMIT_WAIT_H
#define MOON_NODE_DISPATCH_COMMIT_WAIT_H

#include "node/dispatch/dispatch.h"

struct commit_wait {
    uint64_t shards; /* Mask of the shards whose `lsn` is set. */
    uint64_t lsn[SHARDS_MAX];
};
/* Makes the commit wait wait until the current state of s is inside the cut. It costs one branch if
 * nothing has to wait. */
static inline void commit_wait_add(struct commit_wait *h, const struct shard *s)
{
    assert_slow(worker_is_held(node.workers[s->index]));
    if (likely(!s->waits)) return;
    uint64_t lsn = shard_commit_lsn(s);
    if (lsn <= shard_released(s)) return;
    h->shards |= UINT64_C(1) << s->index;
    h->lsn[s->index] = lsn;
}
/* Fills c's placeholder with `wire` once all of the commit wait's positions are inside the cut. */
void hold_answer(struct conn *c, uint32_t place, const struct commit_wait *h, struct bytes wire);
/* Like hold_answer(), for a reply begun with conn__reply_begin(). If nothing has to wait, this
 * is conn_reply_end(). */
void commit_wait_reply(struct conn *c, const struct commit_wait *h, struct reply *reply,
                       size_t start);

/* Puts a reply in a commit wait. The reply is in c->out from `start` on, and the caller finishes
 * it. c's later requests can run meanwhile. */
void commit_wait_output(struct conn *c, const struct commit_wait *h, size_t start);

/* commit_wait_look() releases the replies that may leave. It runs in each loop iteration and at
 * shutdown. */
bool commit_wait_holds(const struct worker *w); /* True if any reply is waiting. */
void commit_wait_look(struct worker *w);
bool commit_wait_pending(
    const struct worker *w); /* True if commit_wait_look() would release a reply. */
void commit_wait_fail_all(struct worker *w);

#endif
