/* Backpressure, on the connection's worker. A connection that finds a mailbox full or the WAL
 * lagging is no longer parsed. Such connections queue in order and resume when there is space,
 * so a request is delayed but never refused. */
#include "node/dispatch/backpressure.h"

#include "node/dispatch/multishard_priv.h"

#define CREDIT_MAX (MAILBOX_BYTES / 2 / (sizeof(struct msg_answer) + ANSWER_INLINE_MAX))
/* CREDIT_MAX limits the unanswered messages to one shard, and transactions may use this many of
 * them. They may wait for key locks, so the rest is left for commands that need not. */
#define CREDIT_TXNS_MAX (CREDIT_MAX / 4 * 3)
/* Limit on the bytes of large requests in flight to one shard. The last one may exceed it. */
#define REQUEST_BLOCKS_MAX (8u << 20)

/* ---- Checking for mailbox space */

static bool peer_takes(const struct peer *p, uint32_t outstanding_max)
{
    return p->outstanding < outstanding_max &&
           atomic_load_explicit(&p->block_bytes, memory_order_seq_cst) < REQUEST_BLOCKS_MAX &&
           mailbox_room(p->requests_out) >= sizeof(struct msg_request) + REQUEST_INLINE_MAX;
}

bool backpressure__has(const struct worker *w, uint32_t to)
{
    assert_slow(to != w->index && to < w->shard.count);
    return peer_takes(&w->peers[to], CREDIT_MAX);
}

/* Any connection command may call worker_everywhere(), which relies on space for one message to
 * each worker. */
bool backpressure__has_all(const struct worker *w)
{
    EACH_SHARD (s, w->in_touch)
        if (!backpressure__has(w, s)) return false;
    return true;
}

/* Returns the first shard whose mailbox cannot take a transaction now, or the shard count if all
 * can. It checks the shards whose entry in `arguments` is not 0, or all if `arguments` is NULL. */
static uint32_t first_full(const struct worker *w, const uint32_t *arguments)
{
    uint32_t s = 0;
    for (; s < w->shard.count; s++)
        if (s != w->index && (arguments == NULL || arguments[s] > 0) &&
            unlikely(!peer_takes(&w->peers[s], CREDIT_TXNS_MAX)))
            break;
    return s;
}

bool backpressure__takes_parts(const struct worker *w)
{
    return first_full(w, NULL) == w->shard.count;
}

/* ---- Pausing a connection until there is space */

void backpressure__wait(struct worker *w, struct conn *c, uint32_t wanted)
{
    assert(worker_is_held(w) && c->worker == w && *w->room_tail == NULL);
    assert(wanted == ROOM_LOG || (wanted & ~ROOM_TXN) < w->shard.count);
    if (c->flags & CONN_WAIT_ROOM) return;
    c->flags |= CONN_WAIT_ROOM;
    c->room_for = (uint8_t)wanted;
    /* A connection that made progress in this iteration queues behind those that made none. */
    struct conn **link = c->consumed > 0 ? w->room_tail : w->room_front;
    c->room_next = *link;
    *link = c;
    if (c->room_next == NULL) w->room_tail = &c->room_next;
    if (c->consumed == 0) w->room_front = &c->room_next;
    if (wanted == ROOM_LOG)
        w->room_log = true;
    else if (wanted & ROOM_TXN)
        w->room_txns |= UINT64_C(1) << (wanted & ~ROOM_TXN);
    else
        w->room_shards |= UINT64_C(1) << wanted;
}

void backpressure__stall(struct worker *w, struct conn *c, uint32_t wanted)
{
    backpressure__wait(w, c, wanted);
    c->skip_batch = w->batch_id;
}

bool backpressure__must_wait(struct worker *w, struct conn *c)
{
    EACH_SHARD (s, w->in_touch) {
        if (likely(backpressure__has(w, s))) continue;
        backpressure__stall(w, c, s);
        return true;
    }
    return false;
}

bool dispatch_waits_for_pushes(struct worker *w, struct conn *c)
{
    if (likely(!w->pushes_behind)) return false;
    backpressure__stall(w, c, ROOM_LOG);
    return true;
}

bool backpressure__must_wait_for_parts(struct worker *w, struct conn *c, const uint32_t *arguments)
{
    uint32_t s = first_full(w, arguments);
    if (likely(s == w->shard.count)) return false;
    backpressure__stall(w, c, s | ROOM_TXN);
    return true;
}

void dispatch_leave_room(struct worker *w, struct conn *c)
{
    assert((c->flags & CONN_WAIT_ROOM) && c->worker == w);
    struct conn **link = &w->room;
    while (*link != c)
        link = &(*link)->room_next;
    *link = c->room_next;
    if (w->room_tail == &c->room_next) w->room_tail = link;
    if (w->room_front == &c->room_next) w->room_front = link;
}

/* ---- Resuming paused connections */

/* Returns those shards of the mask whose mailboxes have space. */
static uint64_t have_room(const struct worker *w, uint64_t mask, size_t outstanding_max)
{
    assert(!(mask >> w->index & 1));
    uint64_t have = 0;
    for (uint64_t left = mask; left != 0; left &= left - 1) {
        uint32_t s = (uint32_t)__builtin_ctzll(left);
        if (peer_takes(&w->peers[s], (uint32_t)outstanding_max)) have |= UINT64_C(1) << s;
    }
    return have;
}

/* The space that connections wait for and that is available now. */
struct room {
    uint64_t shards, txns;
    bool log;
};

static struct room room_that_came(const struct worker *w)
{
    return (struct room){.shards = have_room(w, w->room_shards, CREDIT_MAX),
                         .txns = have_room(w, w->room_txns, CREDIT_TXNS_MAX),
                         .log = w->room_log && !backpressure__behind(w)};
}

static bool is_any(const struct room *r)
{
    return r->shards != 0 || r->txns != 0 || r->log;
}

bool backpressure__came(const struct worker *w)
{
    struct room r = room_that_came(w);
    return is_any(&r);
}

/* Claims the space that c waits for, if any is left. Only as many connections resume as there is
 * space for. Otherwise 1,000 waiting connections would all be parsed again for each free place. */
static bool takes_room(const struct worker *w, struct room *r, const struct conn *c,
                       uint32_t *promised)
{
    if (c->room_for == ROOM_LOG) return r->log;
    bool txn = c->room_for & ROOM_TXN;
    uint32_t s = c->room_for & ~ROOM_TXN;
    uint64_t *have = txn ? &r->txns : &r->shards;
    if (!(*have >> s & 1)) return false;
    promised[s]++;
    if (w->peers[s].outstanding + promised[s] >= (txn ? CREDIT_TXNS_MAX : CREDIT_MAX))
        *have &= ~(UINT64_C(1) << s);
    return true;
}

void dispatch_retry_room(struct worker *w)
{
    if (likely(w->room == NULL)) return;
    assert(worker_is_self(w) && *w->room_tail == NULL);
    struct room came = room_that_came(w);
    if (!is_any(&came)) return;
    struct room asked = {.shards = w->room_shards, .txns = w->room_txns, .log = w->room_log};
    uint32_t promised[SHARDS_MAX] = {0};
    struct conn *list = w->room, **tail = w->room_tail;
    w->room = NULL;
    w->room_tail = w->room_front = &w->room;
    w->room_shards = w->room_txns = 0;
    w->room_log = false;
    while (list != NULL && is_any(&came)) {
        struct conn *c = list;
        assert(c->flags & CONN_WAIT_ROOM);
        list = c->room_next;
        c->flags &= ~(uint32_t)CONN_WAIT_ROOM;
        if (!takes_room(w, &came, c, promised)) {
            backpressure__wait(w, c, c->room_for);
            continue;
        }
        conn_unblock(c, CONN_WAIT_ROOM);
        if (unlikely(c->returned_count > 0)) dispatch_resend(c);
    }
    if (list == NULL) return;
    /* No space is left, so the remaining connections are requeued without being examined. */
    *w->room_tail = list;
    w->room_tail = w->room_front = tail;
    w->room_shards |= asked.shards;
    w->room_txns |= asked.txns;
    w->room_log |= asked.log;
}
