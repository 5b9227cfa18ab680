/* node/requests/dispatch/commit_wait.h: the commit wait. A reply may show data that a crash could still
 * lose. It then stays in its connection's output, with everything after it, until the WALs are safe
 * up to the positions that it depends on. The connection's later requests run meanwhile. If such a
 * WAL fails, or stays stuck on a full disk, the waiting replies become OUTCOME_UNKNOWN.
 *
 * The wait is the same wherever the command ran: another shard's answer only names its position.
 * These functions run on the thread that holds the run token of the connection's worker. */
#ifndef MOON_NODE_REQUESTS_DISPATCH_COMMIT_WAIT_H
#define MOON_NODE_REQUESTS_DISPATCH_COMMIT_WAIT_H

#include "node/requests/dispatch/dispatch.h"

struct commit_wait {
    uint64_t shards; /* Mask of the shards whose `lsn` is set. */
    uint64_t lsn[SHARDS_MAX];
};
/* Marks a position that follows a multi-shard transaction, and so depends on other WALs too. */
#define COMMIT_WAIT_CUT (UINT64_C(1) << 63)
/* Returns the position for commit_wait_begin() if a reply has to wait for position lsn of a held
 * shard's WAL, and otherwise 0. */
static inline uint64_t commit_wait_needed(const struct shard *s, uint64_t lsn)
{
    if (likely(lsn == 0) || lsn <= shard_released(s)) return 0;
    return s->tail.unfinished ? lsn | COMMIT_WAIT_CUT : lsn;
}
/* True if the shard's WAL is stuck and the reply refuses a write, which needs no wait. */
bool commit_wait_spares_refusal(const struct shard *s, struct bytes reply);
/* Like commit_wait_needed(), for the reply that begins at offset `start` of `out`. */
static inline uint64_t commit_wait_of_reply(const struct shard *s, uint64_t lsn,
                                            const struct buf *out, size_t start)
{
    lsn = commit_wait_needed(s, lsn);
    if (likely(lsn == 0) || start >= out->len || out->data[start] != '-') return lsn;
    return commit_wait_spares_refusal(s, bytes_view(out->data + start, out->len - start)) ? 0 : lsn;
}
/* Adds a held shard's current WAL position to what a reply waits for. It costs one branch if
 * nothing has to wait. */
static inline void commit_wait_add(struct commit_wait *h, const struct shard *s)
{
    assert_slow(worker_is_held(node.workers[s->index]));
    if (likely(!s->waits)) return;
    uint64_t lsn = commit_wait_needed(s, shard_commit_lsn(s));
    if (lsn == 0) return;
    h->shards |= shard_bit(s->index);
    h->lsn[s->index] = lsn;
}

/* Makes c's output from offset `from` of c->out on wait for that position of that shard's WAL. A
 * reply that is not in c->out yet starts at c->out.len at the earliest. */
void commit_wait_begin(struct conn *c, size_t from, uint32_t shard, uint64_t lsn);
static inline void commit_wait_begin_all(struct conn *c, size_t from, const struct commit_wait *h)
{
    EACH_SHARD (i, h->shards)
        commit_wait_begin(c, from, i, h->lsn[i]);
}
/* Returns the `from` argument of commit_wait_begin() for a reply that conn__reply_begin() has begun
 * at `start`. */
static inline size_t commit_wait_from(const struct conn *c, const struct reply *r, size_t start)
{
    return r->out == &c->out ? start : c->out.len;
}
/* Holds this iteration's pushes if they must wait for w's WAL, and then returns true. They come
 * back through push_let_go(). */
MUST_CHECK bool commit_wait_hold_pushes(struct worker *w, struct push *list);

static inline bool commit_wait_holds(const struct worker *w)
{
    return unlikely(w->awaits_commit != NULL || w->held_pushes != NULL);
}
/* Gives up on w's WAL once it has been stuck for a while. Call it in each loop iteration while any
 * WAL refuses writes, and before writes are admitted again. */
void commit_wait_watch_wal(struct worker *w);
/* Releases the output whose WAL positions have been reached. */
void commit_wait_look(struct worker *w);
/* True if commit_wait_look() has work. Otherwise w's thread is woken when that may have changed. */
bool commit_wait_pending(const struct worker *w);
/* Fails the output that waits for the WAL of one of these shards. */
void commit_wait_fail(struct worker *w, uint64_t shards);
void commit_wait_forget(struct conn *c); /* Drops the waits of a closing connection. */

#endif
