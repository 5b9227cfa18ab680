/* Backpressure, on the connection's worker. A connection that finds a mailbox full, the WAL
 * lagging, a key locked or a shard in a long command is no longer parsed. Such connections queue in
 * order and resume in order, so a request is delayed but never refused. */
#include "node/requests/dispatch/backpressure.h"

#include "node/requests/dispatch/dispatch_priv.h"

/* Limit on the unanswered messages to one shard. */
#define CREDIT_MAX (MAILBOX_BYTES / 2 / (sizeof(struct msg_answer) + ANSWER_INLINE_MAX))
/* Limit on the bytes of large requests in flight to one shard. The last one may exceed it. */
#define REQUEST_BLOCKS_MAX (8u << 20)

/* ---- Checking for mailbox space */

bool backpressure__has(const struct worker *w, uint32_t to)
{
    assert_slow(to != w->index && to < w->shard.count);
    const struct peer *p = &w->peers[to];
    return p->outstanding < CREDIT_MAX &&
           atomic_load_explicit(&p->block_bytes, memory_order_seq_cst) < REQUEST_BLOCKS_MAX &&
           mailbox_room(p->requests_out) >= sizeof(struct msg_request) + REQUEST_INLINE_MAX;
}

uint32_t backpressure__any_full(const struct worker *w)
{
    EACH_SHARD (s, w->in_touch)
        if (unlikely(!backpressure__has(w, s))) return s;
    return SHARDS_MAX;
}

/* ---- Queueing a connection */

void backpressure__wait(struct conn *c, enum wait_reason reason, uint64_t what)
{
    struct wait_queue *q = &c->worker->queue;
    assert(worker_is_held(c->worker) && *q->tail == NULL && (reason & WAITS_IN_QUEUE));
    if ((c->waits & WAITS_IN_QUEUE) || (c->flags & CONN_CLOSING)) return;
    conn_wait(c, reason);
    /* A connection that ran requests in this iteration is queued after those that ran none. */
    struct conn **link = c->consumed > 0 ? q->tail : q->front;
    c->queue_next = *link;
    *link = c;
    if (c->queue_next == NULL) q->tail = &c->queue_next;
    if (c->consumed == 0) q->front = &c->queue_next;
    if (reason == WAIT_MAILBOX) q->mailboxes |= shard_bit(c->awaited = (uint8_t)what);
    if (reason == WAIT_SHARD) q->shards |= shard_bit(c->awaited = (uint8_t)what);
    if (reason == WAIT_KEY_LOCK) unlock_wait_add(&q->locks, what);
    q->log |= reason == WAIT_LOG;
}

void backpressure__postpone(struct conn *c, enum wait_reason reason, uint64_t what)
{
    backpressure__wait(c, reason, what);
    conn_postpone(c, WAIT_TURN);
}

bool dispatch_waits_for_pushes(struct worker *w, struct conn *c)
{
    if (likely(!w->pushes_behind)) return false;
    backpressure__postpone(c, WAIT_LOG, 0);
    return true;
}

void backpressure__leave(struct conn *c)
{
    if (!(c->waits & WAITS_IN_QUEUE)) return;
    struct wait_queue *q = &c->worker->queue;
    struct conn **link = &q->first;
    while (*link != c)
        link = &(*link)->queue_next;
    *link = c->queue_next;
    if (q->tail == &c->queue_next) q->tail = link;
    if (q->front == &c->queue_next) q->front = link;
    c->waits &= ~(uint32_t)WAITS_IN_QUEUE;
}

/* ---- Resuming queued connections */

/* The resources that queued connections waited for and that have become available. */
struct relief {
    uint64_t mailboxes, shards;
    uint32_t reasons; /* Bits WAIT_LOG and WAIT_KEY_LOCK, if those waits are over. */
};

static bool is_any(struct relief r)
{
    return (r.mailboxes | r.shards | r.reasons) != 0;
}

static struct relief relief_of(const struct worker *w)
{
    struct relief r = {.mailboxes = 0};
    EACH_SHARD (s, w->queue.mailboxes)
        if (backpressure__has(w, s)) r.mailboxes |= shard_bit(s);
    EACH_SHARD (s, w->queue.shards)
        if (!hold_is_stalled(w, s) || node_is_busy()) r.shards |= shard_bit(s);
    if (w->queue.log && !backpressure__behind(w)) r.reasons |= WAIT_LOG;
    if (unlock_wait_is_over(&w->queue.locks, &node.shared)) r.reasons |= WAIT_KEY_LOCK;
    return r;
}

bool backpressure__came(const struct worker *w)
{
    return unlikely(w->queue.first != NULL) && is_any(relief_of(w));
}

/* Only as many connections resume as there is mailbox space for. Otherwise 1,000 waiting
 * connections would all be parsed again whenever space for one message is freed. */
static bool is_relieved(const struct conn *c, struct relief *r, uint32_t *promised)
{
    assert_slow(c->waits & WAITS_IN_QUEUE);
    if (c->waits & WAIT_SHARD) return r->shards >> c->awaited & 1;
    if (!(c->waits & WAIT_MAILBOX)) return c->waits & r->reasons;
    if (!(r->mailboxes >> c->awaited & 1)) return false;
    if (c->worker->peers[c->awaited].outstanding + ++promised[c->awaited] >= CREDIT_MAX)
        r->mailboxes &= ~shard_bit(c->awaited);
    return true;
}

void dispatch_resume_queue(struct worker *w)
{
    assert(worker_is_self(w) && *w->queue.tail == NULL);
    struct relief came = relief_of(w);
    if (!is_any(came)) return;
    struct wait_queue old = w->queue, *q = &w->queue;
    uint32_t promised[SHARDS_MAX] = {0};
    *q = (struct wait_queue){.tail = &q->first, .front = &q->first};
    while (old.first != NULL && is_any(came)) {
        struct conn *c = old.first;
        enum wait_reason reason = c->waits & WAITS_IN_QUEUE;
        bool resumes = is_relieved(c, &came, promised);
        old.first = c->queue_next;
        c->waits &= ~(uint32_t)reason;
        if (!resumes) {
            backpressure__wait(c, reason, reason == WAIT_KEY_LOCK ? old.locks.unlocks : c->awaited);
            continue;
        }
        conn_resume(c, reason);
        dispatch_resend(c);
    }
    if (old.first == NULL) return;
    /* No space is left, so the remaining connections are requeued without being examined. */
    *q->tail = old.first;
    q->tail = q->front = old.tail;
    q->mailboxes |= old.mailboxes;
    q->shards |= old.shards;
    q->log |= old.log;
    if (old.locks.on) unlock_wait_add(&q->locks, old.locks.unlocks);
}
