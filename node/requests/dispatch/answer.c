/* Answers between workers. The shard that ran a request sends the answer, and the connection's
 * worker receives it. An answer finds its connection by index and id, and is dropped if that has
 * closed.
 *
 * Flow control. An answer's size is unknown in advance, so requests go out freely. The answering
 * shard counts the bytes in flight to each connection (struct flow): its large answers, minus
 * those that the connection had received when it sent the current request. Above AHEAD_BYTES the
 * shard sends that connection's requests back unrun, until one of a new round arrives.
 *
 * The connection stores returned requests in their reply placeholders and stops parsing. When
 * nothing is in flight and there is memory for the answers, it starts a new round and resends,
 * oldest first, as many as should fit. So a connection's requests stay in order on each shard,
 * and the data between shards is bounded even if the client does not read. With small answers
 * this costs two numbers per message.
 *
 * A shard sends a request back in the same way if its key is locked, if its workspace is in a recess
 * or its account is full, or if it is a write and the WAL has fallen behind within the batch. */
#include "node/core/memory_wait.h"
#include "node/requests/dispatch/claims.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "node/requests/dispatch/recess.h"

/* Flow control ignores answers smaller than this, because the limit on unanswered messages already
 * bounds their total. */
#define COUNTED_BYTES_MIN 4096u
#define AHEAD_BYTES (2u << 20)

struct flow { /* Flow control for one connection of another worker. */
    uint64_t conn_id;
    uint64_t sent;  /* Bytes of large answers sent to the connection. */
    uint32_t round; /* The msg_request.round of the requests that are being sent back. */
    bool over;
    bool gives_back; /* Requests of `round` are being sent back. */
};

/* ---- Sending answers, on the shard that ran the request */

void answer__push(struct worker *w, uint32_t to, const struct msg_answer *a, struct bytes wire)
{
    assert_slow(worker_is_held(w) && to != w->index);
    assert_slow(a->block != NULL || a->len == wire.len);
    struct mailbox *box = w->peers[to].answers_out;
    size_t bytes = sizeof *a + (a->block == NULL ? wire.len : 0);
    struct msg_answer *m = mailbox_reserve(box, bytes);
    assert(m != NULL); /* Flow control reserved space for the answer when the request was sent. */
    *m = *a;
    if (a->block == NULL && wire.len > 0) memcpy(m + 1, wire.data, wire.len);
    mailbox_push(box, bytes);
    w->in_touch |= shard_bit(to);
    w->publish_due = true;
}

static struct flow *flow_of(struct peer *p, const struct queued *q)
{
    if (q->conn_index >= p->flows_cap) {
        uint32_t old = p->flows_cap, cap = old == 0 ? 64 : old;
        while (cap <= q->conn_index)
            cap *= 2;
        p->flows = mem_resize(MEM_CONN, p->flows, old * sizeof *p->flows, cap * sizeof *p->flows);
        memset(p->flows + old, 0, (cap - old) * sizeof *p->flows);
        p->flows_cap = cap;
    }
    struct flow *f = &p->flows[q->conn_index];
    if (f->conn_id == q->conn_id) return f;
    assert(p->over >= f->over);
    p->over -= f->over; /* A new connection has reused this index, so reset its state. */
    *f = (struct flow){.conn_id = q->conn_id};
    return f;
}

static void count_answer(struct peer *p, const struct queued *q, size_t len)
{
    struct flow *f = flow_of(p, q);
    if (f->sent < q->taken) f->sent = q->taken; /* The connection has moved from another worker. */
    f->sent += len;
    if (f->over || f->sent - q->taken <= AHEAD_BYTES) return;
    f->over = true;
    p->over++;
}

/* Frees the sender's allowance for a large request that this shard has run, so that the sender may
 * send the next one. */
static void took_block(struct worker *w, const struct queued *q)
{
    assert_slow(q->block != NULL);
    struct peer *theirs = &node.workers[q->from]->peers[w->index];
    assert(atomic_load(&theirs->block_bytes) >= q->block_bytes);
    atomic_fetch_sub_explicit(&theirs->block_bytes, q->block_bytes, memory_order_seq_cst);
    w->peers[q->from].wake_due = true;
    w->in_touch |= shard_bit(q->from);
}

/* Sends the request back without running it. The connection's later requests with the same round
 * number are sent back too. */
void answer__give_back(struct worker *w, const struct queued *q, struct shard *locked)
{
    assert_slow(q->conn == NULL && q->rq.argc > 0);
    struct peer *p = &w->peers[q->from];
    struct flow *f = flow_of(p, q);
    p->over += !f->over;
    f->over = f->gives_back = true;
    f->round = q->round;
    if (q->block != NULL) took_block(w, q);
    size_t bytes = q->block != NULL ? 0 : message__args_bytes(q->rq.argv, q->rq.argc);
    struct returned *r = mem_alloc(MEM_REPLY, sizeof *r + bytes);
    *r = (struct returned){.shard = w->index,
                           .inline_bytes = (uint32_t)bytes,
                           .m = {.kind = MSG_REQUEST,
                                 .db = q->rq.key.db,
                                 .proto = q->proto,
                                 .access = q->rq.access,
                                 .argc = q->rq.argc,
                                 .pend = q->pend,
                                 .wire_bytes = q->rq.wire_bytes,
                                 .hash = q->rq.key.hash,
                                 .spec = q->rq.spec,
                                 .block = q->block,
                                 .block_bytes = q->block_bytes,
                                 .slot = q->rq.key.slot,
                                 .user = q->user,
                                 .ticket = message__ticket(q)}};
    if (q->block == NULL) message__write_args((uint8_t *)(r + 1), q->rq.argv, q->rq.argc);
    struct msg_answer a = {.conn_id = q->conn_id,
                           .conn_index = q->conn_index,
                           .pend = q->pend,
                           .kind = locked != NULL ? ANSWER_LOCKED : ANSWER_RETURNED,
                           .unlocks = locked != NULL ? shard_await_unlock(locked, q->from) : 0,
                           .block = (uint8_t *)r};
    answer__push(w, q->from, &a, bytes_view(NULL, 0));
}

static bool is_over_limit(struct peer *p, const struct queued *q)
{
    if (likely(p->over == 0) || q->conn_index >= p->flows_cap) return false;
    struct flow *f = &p->flows[q->conn_index];
    if (f->conn_id != q->conn_id || !f->over) return false;
    if (f->gives_back ? f->round == q->round : f->sent > q->taken + AHEAD_BYTES) return true;
    f->over = f->gives_back = false;
    p->over--;
    return false;
}

/* True if the WAL has fallen behind within this batch. Short requests such as COPY or scripts may
 * write a lot to the WAL. Each connection's first request still runs, so that a pipeline of such
 * writes cannot starve other clients. */
static bool outruns_log(const struct worker *w, const struct queued *q)
{
    if (likely(!w->shard.awaits_commit) || !(q->rq.spec->flags & MAY_WRITE) || q == w->batch)
        return false;
    return q[-1].conn == NULL && q[-1].conn_id == q->conn_id && journal_behind(w->shard.journal);
}

bool answer__gave_back(struct worker *w, const struct queued *q)
{
    struct shard *locked = NULL;
    if (likely(!is_over_limit(&w->peers[q->from], q) && !outruns_log(w, q))) {
        if (!key_locks_any(&w->shard.locks) || (locked = locks__met(w, &q->rq)) == NULL)
            return false;
    }
    if (locked != NULL && locks__met_doubt()) {
        reply_error(&(struct reply){.out = &w->part_reply, .proto = 2}, CLAIM_IN_DOUBT_ERROR);
        w->shard.commit_lsn = 0;
        answer__send(w, q);
        return true;
    }
    answer__give_back(w, q, locked);
    return true;
}

static bool fits_ring(const struct worker *w, uint32_t to, const struct msg_answer *a)
{
    if (likely(a->len <= ANSWER_INLINE_MAX)) return true;
    return a->len <= ANSWER_SPARE_MAX &&
           mailbox_has_spare(w->peers[to].answers_out, sizeof *a + a->len);
}

void answer__send(struct worker *w, const struct queued *q)
{
    assert_slow(q->conn == NULL && q->from != w->index);
    struct buf *out = &w->part_reply;
    struct msg_answer a = {.conn_id = q->conn_id,
                           .conn_index = q->conn_index,
                           .pend = q->pend,
                           .len = out->len,
                           .lsn = commit_wait_of_reply(&w->shard, w->shard.commit_lsn, out, 0)};
    if (unlikely(out->len >= COUNTED_BYTES_MIN)) count_answer(&w->peers[q->from], q, out->len);
    if (!fits_ring(w, q->from, &a)) {
        a.block = out->data;
        a.block_bytes = out->cap;
        buf_init(out, MEM_REPLY);
    }
    answer__push(w, q->from, &a, buf_bytes(out));
    out->len = 0;
    if (likely(q->block == NULL)) return;
    mem_free(MEM_REPLY, q->block, q->block_bytes);
    took_block(w, q);
}

/* ---- Receiving answers, on the connection's worker */

void answer__drop_returned(struct returned *r)
{
    if (r->m.block != NULL) mem_free(MEM_REPLY, r->m.block, r->m.block_bytes);
    mem_free(MEM_REPLY, r, sizeof *r + r->inline_bytes);
}

static void send_returned(struct conn *c, struct returned *r)
{
    assert(c->returned_count > 0 && c->worker->returned >= c->returned_count);
    memcpy(message__send(c, r->shard, &r->m, r->inline_bytes), r + 1, r->inline_bytes);
    mem_free(MEM_REPLY, r, sizeof *r + r->inline_bytes);
    c->returned_count--;
    c->worker->returned--;
}

/* Resends the requests that other shards sent back, oldest first. It sends as many as fit if their
 * answers are the size of the last large one. That number doubles in each round without a large
 * answer. */
static void send_round(struct worker *w, struct conn *c)
{
    assert(worker_is_held(w) && c->due == 0 && c->returned_count > 0);
    size_t may = AHEAD_BYTES / (c->far_last > COUNTED_BYTES_MIN ? c->far_last : COUNTED_BYTES_MIN);
    c->far_last /= 2;
    c->round++;
    for (uint32_t i = 0; c->returned_count > 0; i++) {
        struct pend *p = conn_pend_at(c, c->pends_head + i);
        assert(p != NULL);
        if (p->returned == NULL) continue;
        if (c->due > 0 && c->due >= may) return;
        if (!backpressure__has(w, p->returned->shard)) {
            backpressure__wait(c, WAIT_MAILBOX, p->returned->shard);
            return;
        }
        send_returned(c, p->returned);
        p->returned = NULL;
    }
}

void dispatch_resend(struct conn *c)
{
    if (c->returned_count == 0 || c->due > 0 || (c->waits & (WAITS_IN_QUEUE | WAIT_FLUSH))) return;
    if (!conn_takes_output(c) || !memory_wait_admits_resend(c)) return;
    send_round(c->worker, c);
    if (c->returned_count == 0) conn_resume(c, WAIT_OUTPUT);
}

static void count_taken(struct conn *c, uint32_t from, uint64_t bytes)
{
    if (c->far_bytes == NULL)
        c->far_bytes = mem_zalloc(MEM_CONN, node.shards * sizeof *c->far_bytes);
    c->far_bytes[from] += bytes;
    c->far_last = bytes;
}

/* Without this wait, a request would go back and forth while a third worker is in a long command. */
static void await_recess(struct conn *c)
{
    uint64_t others = recess_awaited_workers() & ~shard_bit(c->worker->index);
    if (others != 0 && recess_is_on(c->unread.tenant))
        hold_await_iteration(c, (uint32_t)__builtin_ctzll(others));
}

static void keep_returned(struct conn *c, const struct msg_answer *a)
{
    assert_slow(conn_pend_at(c, a->pend)->returned == NULL);
    conn_pend_at(c, a->pend)->returned = (struct returned *)(void *)a->block;
    c->returned_count++;
    c->worker->returned++;
    conn_wait(c, WAIT_OUTPUT);
    if (a->kind != ANSWER_LOCKED) {
        await_recess(c);
        return;
    }
    backpressure__wait(c, WAIT_KEY_LOCK, a->unlocks);
    if (c->worker->map != NULL) claims.on_wait(c, conn_pend_at(c, a->pend)->returned->m.hash);
}

static void take_reply(struct conn *c, uint32_t from, const struct msg_answer *a)
{
    assert_slow(from != c->worker->index);
    if (unlikely(a->len >= COUNTED_BYTES_MIN)) count_taken(c, from, a->len);
    if (unlikely(a->lsn != 0)) commit_wait_begin(c, c->out.len, from, a->lsn);
    if (likely(a->block == NULL)) {
        conn_answer(c, a->pend, bytes_view(a + 1, a->len));
        return;
    }
    struct buf reply = {a->block, a->len, a->block_bytes, MEM_REPLY};
    conn_answer_from(c, a->pend, &reply);
    buf_free(&reply);
}

static void take_answer(struct worker *w, uint32_t from, const struct msg_answer *a)
{
    struct conn *c = dispatch__conn(w, a->conn_index, a->conn_id);
    if (c != NULL) {
        assert(c->due > 0 && conn_pend_at(c, a->pend) != NULL);
        c->due--;
        if (likely(a->kind == ANSWER_REPLY))
            take_reply(c, from, a);
        else
            keep_returned(c, a);
        /* conn_flush() held the output back to send it together with this answer, so flush it
         * now. */
        if (c->due == 0 && c->out.len > 0) conn__dirty(c);
        if (unlikely(c->returned_count > 0)) dispatch_resend(c);
    } else if (a->kind != ANSWER_REPLY) {
        answer__drop_returned((void *)a->block);
    } else if (a->block != NULL) {
        mem_free(MEM_REPLY, a->block, a->block_bytes);
    }
}

void dispatch_take_answers(struct worker *w)
{
    assert_slow(worker_is_self(w));
    EACH_SHARD (s, message__senders(w)) {
        struct peer *p = &w->peers[s];
        void *message;
        size_t bytes;
        bool any = false;
        while (mailbox_next(p->answers_in, &message, &bytes)) {
            const struct msg_answer *a = message;
            assert_slow(p->outstanding > 0 && w->outstanding >= p->outstanding);
            any = true;
            p->outstanding--;
            w->outstanding--;
            if (unlikely(a->kind == ANSWER_EVERYWHERE))
                everywhere__part_done(w, a->everywhere);
            else
                take_answer(w, s, a);
        }
        if (any) mailbox_release(p->answers_in);
    }
}
