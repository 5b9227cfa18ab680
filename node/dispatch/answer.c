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
 * A shard whose WAL falls behind within a batch sends writes back in the same way. */
#include "node/config/config.h"
#include "node/dispatch/block.h"
#include "node/dispatch/multishard_priv.h"
#include "node/push.h"
#include "shard/base/planted.h"

/* Smaller answers are not counted, because the limit on unanswered messages already bounds them. */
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
    w->owes_publish = true;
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
    p->over -= f->over; /* The index now belongs to a new connection. */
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

void answer__took_block(struct worker *w, const struct queued *q)
{
    struct peer *theirs = &node.workers[q->from]->peers[w->index];
    assert(atomic_load(&theirs->block_bytes) >= q->block_bytes);
    atomic_fetch_sub_explicit(&theirs->block_bytes, q->block_bytes, memory_order_seq_cst);
    w->peers[q->from].owes_wake = true;
    w->in_touch |= shard_bit(q->from);
}

static void give_back(struct worker *w, const struct queued *q)
{
    assert(q->conn == NULL && q->known.hashes == NULL && q->rq.argc > 0);
    if (q->block != NULL) answer__took_block(w, q);
    size_t bytes = q->block != NULL ? 0 : message__args_bytes(q->rq.argv, q->rq.argc);
    struct returned *r = mem_alloc(MEM_REPLY, sizeof *r + bytes);
    *r = (struct returned){.shard = w->index,
                           .inline_bytes = (uint32_t)bytes,
                           .m = {.kind = q->block != NULL ? MSG_BLOCK : MSG_REQUEST,
                                 .db = q->rq.key.db,
                                 .proto = q->proto,
                                 .access = q->rq.access,
                                 .argc = q->rq.argc,
                                 .conn_index = q->conn_index,
                                 .pend = q->pend,
                                 .part = q->part,
                                 .wire_bytes = q->rq.wire_bytes,
                                 .conn_id = q->conn_id,
                                 .hash = q->rq.key.hash,
                                 .spec = q->rq.spec,
                                 .block = q->block,
                                 .block_bytes = q->block_bytes,
                                 .slot = q->rq.key.slot,
                                 .user = q->user}};
    if (q->block == NULL) message__write_args((uint8_t *)(r + 1), q->rq.argv, q->rq.argc);
    struct msg_answer a = {.conn_id = q->conn_id,
                           .conn_index = q->conn_index,
                           .pend = q->pend,
                           .part = q->part,
                           .kind = ANSWER_RETURNED,
                           .block = (uint8_t *)r,
                           .block_bytes = sizeof *r + bytes};
    answer__push(w, q->from, &a, bytes_view(NULL, 0));
}

bool answer__gave_back(struct worker *w, const struct queued *q)
{
    struct peer *p = &w->peers[q->from];
    if (q->conn_index >= p->flows_cap) return false;
    struct flow *f = &p->flows[q->conn_index];
    if (f->conn_id != q->conn_id || !f->over) return false;
    assert(p->over > 0);
    if (f->gives_back ? f->round == q->round : f->sent > q->taken + AHEAD_BYTES) {
        f->gives_back = true;
        f->round = q->round;
        give_back(w, q);
        return true;
    }
    f->over = f->gives_back = false;
    p->over--;
    return false;
}

void answer__give_back_round(struct worker *w, const struct queued *q)
{
    struct peer *p = &w->peers[q->from];
    struct flow *f = flow_of(p, q);
    p->over += !f->over;
    f->over = f->gives_back = true;
    f->round = q->round;
    give_back(w, q);
}

bool answer__gives_back(const struct worker *w, uint32_t from, uint32_t conn_index,
                        uint64_t conn_id, uint32_t round)
{
    const struct peer *p = &w->peers[from];
    if (conn_index >= p->flows_cap) return false;
    const struct flow *f = &p->flows[conn_index];
    return f->conn_id == conn_id && f->over && f->gives_back && f->round == round;
}

static void hold_answer(struct worker *w, uint32_t to, const struct msg_answer *a, uint64_t lsn)
{
    assert_slow(w->shard.waits && lsn > 0 && *w->held_tail == NULL);
    struct held_answer *h = mem_alloc(MEM_REPLY, sizeof *h);
    *h = (struct held_answer){.lsn = lsn, .to = to, .answer = *a};
    *w->held_tail = h;
    w->held_tail = &h->next;
}

/* True if the last command read or wrote data that is not yet safe in the WAL. */
static bool must_hold(const struct worker *w)
{
    return unlikely(w->shard.waits) && w->shard.commit_lsn > shard_released(&w->shard);
}

bool answer__hold_served(struct worker *w, uint32_t to, struct blocked *b)
{
    assert(worker_is_held(w));
    if (!must_hold(w)) return false;
    struct msg_answer a = {.kind = ANSWER_SERVED, .served = b};
    hold_answer(w, to, &a, w->shard.commit_lsn);
    return true;
}

/* The pushes were made in this loop iteration, so the WAL's current end covers their causes. */
bool dispatch_hold_pushes(struct worker *w, struct push *list)
{
    assert_slow(worker_is_held(w));
    uint64_t lsn = shard_commit_lsn(&w->shard);
    if (likely(!w->shard.waits) || lsn <= shard_released(&w->shard)) return false;
    struct msg_answer a = {.kind = ANSWER_PUSHES, .pushes = list};
    hold_answer(w, w->index, &a, lsn);
    return true;
}

static void let_go(struct worker *w, const struct held_answer *h)
{
    assert_slow(h->answer.kind != ANSWER_RETURNED && h->answer.kind != ANSWER_RAN);
    if (unlikely(h->answer.kind == ANSWER_SERVED))
        block__answer(w, h->answer.served);
    else if (unlikely(h->answer.kind == ANSWER_PUSHES))
        push_let_go(w, h->answer.pushes);
    else if (h->answer.kind == ANSWER_EVERYWHERE)
        worker_answer(w, h->answer.everywhere);
    else
        answer__push(w, h->to, &h->answer, bytes_view(NULL, 0));
}

static bool fits_ring(const struct worker *w, uint32_t to, const struct msg_answer *a)
{
    if (likely(a->len <= ANSWER_INLINE_MAX)) return true;
    return a->len <= ANSWER_SPARE_MAX &&
           mailbox_has_spare(w->peers[to].answers_out, sizeof *a + a->len);
}

/* Tells the connection that its request has run. Under `appendfsync always` the answer waits for
 * the disk, but the connection's next request only has to wait for the run. If the ring has no
 * spare space for this message, the next request waits for the answer instead. */
static void tell_ran(struct worker *w, const struct queued *q)
{
    struct msg_answer a = {
        .conn_id = q->conn_id, .conn_index = q->conn_index, .pend = q->pend, .kind = ANSWER_RAN};
    if (config.strict_order && mailbox_has_spare(w->peers[q->from].answers_out, sizeof a))
        answer__push(w, q->from, &a, bytes_view(NULL, 0));
}

void answer__send(struct worker *w, const struct queued *q, struct buf *out)
{
    assert_slow(q->conn == NULL && q->from != w->index);
    struct msg_answer a = {.conn_id = q->conn_id,
                           .conn_index = q->conn_index,
                           .pend = q->pend,
                           .part = q->part,
                           .kind = q->known.hashes != NULL ? ANSWER_GATHER : ANSWER_REPLY,
                           .len = out->len};
    if (unlikely(out->len >= COUNTED_BYTES_MIN) && a.kind == ANSWER_REPLY) {
        a.counted = out->len;
        count_answer(&w->peers[q->from], q, out->len);
    }
    bool held = must_hold(w);
    if (held || !fits_ring(w, q->from, &a)) {
        a.block = out->data != NULL ? out->data : mem_alloc(MEM_REPLY, 1);
        a.block_bytes = out->data != NULL ? out->cap : 1;
        buf_init(out, MEM_REPLY);
    }
    if (held && a.kind == ANSWER_REPLY) tell_ran(w, q);
    if (held)
        hold_answer(w, q->from, &a, w->shard.commit_lsn);
    else
        answer__push(w, q->from, &a, buf_bytes(out));
    out->len = 0;
}

void answer__part(struct worker *w, uint32_t to, struct multishard *t, uint64_t lsn)
{
    assert_slow(to != w->index && to < node.shards);
    struct msg_answer a = {.kind = ANSWER_TXN, .part = w->index, .txn = t};
    if (unlikely(w->shard.waits) && lsn > shard_released(&w->shard))
        hold_answer(w, to, &a, lsn);
    else
        answer__push(w, to, &a, bytes_view(NULL, 0));
}

void worker_answer_on_commit(struct worker *w, struct everywhere *e, uint64_t lsn)
{
    assert(worker_is_held(w));
    struct msg_answer a = {.kind = ANSWER_EVERYWHERE, .everywhere = e};
    if (unlikely(w->shard.waits) && lsn > shard_released(&w->shard))
        hold_answer(w, e->asker, &a, lsn);
    else
        worker_answer(w, e);
}

/* Unlinks a held answer before it is sent. Sending it may repeat a search, which appends to this
 * list. */
static struct held_answer take_held(struct worker *w, struct held_answer **link)
{
    struct held_answer h = **link;
    mem_free(MEM_REPLY, *link, sizeof h);
    *link = h.next;
    if (h.next == NULL) w->held_tail = link;
    return h;
}

void dispatch_durable(struct worker *w, uint64_t lsn)
{
    assert_slow(worker_is_held(w));
    for (struct held_answer **link = &w->held_head; *link != NULL;) {
        if ((*link)->lsn > lsn) {
            link = &(*link)->next;
            continue;
        }
        struct held_answer h = take_held(w, link), **end = w->held_tail;
        let_go(w, &h);
        if (planted(REPEAT_DROPPED)) *(w->held_tail = end) = NULL;
    }
}

static void fail_answer(struct worker *w, const struct held_answer *h, struct bytes error)
{
    struct msg_answer a = h->answer;
    if (a.kind == ANSWER_SERVED) {
        block__fail(a.served, error);
        block__answer(w, a.served);
        return;
    }
    if (a.kind == ANSWER_PUSHES) {
        push_let_go(w, a.pushes);
        return;
    }
    if (a.kind == ANSWER_EVERYWHERE) {
        atomic_store_explicit(&a.everywhere->unknown, true, memory_order_relaxed);
        worker_answer(w, a.everywhere);
        return;
    }
    if (a.kind == ANSWER_TXN) {
        multishard__outcome_unknown(a.txn, w->index);
        answer__push(w, h->to, &a, bytes_view(NULL, 0));
        return;
    }
    mem_free(MEM_REPLY, a.block, a.block_bytes);
    a.block = NULL;
    if (a.kind == ANSWER_GATHER) error = gather__failed(error);
    a.len = error.len;
    answer__push(w, h->to, &a, error);
}

void dispatch_fail_commit_waits(struct worker *w)
{
    assert(worker_is_held(w));
    static const char text[] = OUTCOME_UNKNOWN;
    while (w->held_head != NULL) {
        struct held_answer h = take_held(w, &w->held_head);
        fail_answer(w, &h, bytes_view(text, sizeof text - 1));
    }
}

/* ---- Receiving answers, on the connection's worker */

void dispatch_drop_returned(struct returned *list)
{
    while (list != NULL) {
        struct returned *r = list;
        list = r->next;
        if (r->m.block != NULL) mem_free(MEM_REPLY, r->m.block, r->m.block_bytes);
        mem_free(MEM_REPLY, r, sizeof *r + r->inline_bytes);
    }
}

static void send_returned(struct worker *w, struct conn *c, struct returned *r)
{
    assert(c->returned_count > 0 && w->returned >= c->returned_count);
    struct peer *p = &w->peers[r->shard];
    struct msg_request *m = mailbox_reserve(p->requests_out, sizeof *m + r->inline_bytes);
    assert(m != NULL); /* The caller has checked for space. */
    memcpy(m, &r->m, sizeof *m + r->inline_bytes);
    m->round = c->round;
    m->taken = c->far_bytes != NULL ? c->far_bytes[r->shard] : 0;
    message__push(w, p, sizeof *m + r->inline_bytes);
    mem_free(MEM_REPLY, r, sizeof *r + r->inline_bytes);
    if (m->block != NULL)
        atomic_fetch_add_explicit(&p->block_bytes, m->block_bytes, memory_order_relaxed);
    p->outstanding++;
    w->outstanding++;
    c->due++;
    c->returned_count--;
    w->returned--;
}

/* Resends returned requests, oldest first. It sends as many as fit if their answers are the size
 * of the last large one. That number doubles in each round without a large answer. */
static void send_round(struct worker *w, struct conn *c)
{
    assert(worker_is_held(w) && c->due == 0 && c->returned_count > 0);
    size_t may = AHEAD_BYTES / (c->far_last > COUNTED_BYTES_MIN ? c->far_last : COUNTED_BYTES_MIN);
    c->far_last /= 2;
    c->round++;
    for (uint32_t i = 0; c->returned_count > 0; i++) {
        struct pend *p = conn_pend_at(c, c->pends_head + i);
        assert(p != NULL);
        while (p->returned != NULL) {
            struct returned *r = p->returned;
            if (c->due > 0 && c->due >= may) return;
            if (!backpressure__has(w, r->shard)) {
                backpressure__wait(w, c, r->shard);
                return;
            }
            p->returned = r->next;
            send_returned(w, c, r);
        }
    }
}

void dispatch_resend(struct conn *c)
{
    if (c->returned_count == 0 || c->due > 0) return;
    if (!conn_takes_output(c)) return;
    send_round(c->worker, c);
    if (c->returned_count == 0) conn_unblock(c, CONN_WAIT_OUTPUT);
}

static void count_taken(struct conn *c, uint32_t from, uint64_t bytes)
{
    if (c->far_bytes == NULL)
        c->far_bytes = mem_zalloc(MEM_CONN, node.shards * sizeof *c->far_bytes);
    c->far_bytes[from] += bytes;
    c->far_last = bytes;
}

static void keep_returned(struct conn *c, struct pend *p, struct returned *r)
{
    assert(r->m.conn_id == c->id && p == conn_pend_at(c, r->m.pend));
    r->next = p->returned;
    p->returned = r;
    c->returned_count++;
    c->worker->returned++;
    c->flags |= CONN_WAIT_OUTPUT;
}

/* Delivers an answer to its connection. Returns true if a->block was taken over. */
static bool answer_conn(struct worker *w, uint32_t from, const struct msg_answer *a,
                        struct bytes wire)
{
    struct conn *c = dispatch__conn(w, a->conn_index, a->conn_id);
    if (c == NULL) return false;
    struct pend *p = conn_pend_at(c, a->pend);
    assert(p != NULL); /* An open connection keeps a placeholder until it is answered. */
    bool kept = a->kind == ANSWER_RETURNED;
    assert_slow(c->due > 0);
    c->due--;
    if (unlikely(a->counted > 0)) count_taken(c, from, a->counted);
    if (unlikely(a->kind == ANSWER_RETURNED))
        keep_returned(c, p, (struct returned *)(void *)a->block);
    else if (a->kind == ANSWER_GATHER)
        kept = gather__part(w, c, p->gather, from, a);
    else if (p->merge != NULL)
        merge__part(c, a->pend, p->merge, a->part, wire);
    else if (unlikely(p->join != NULL))
        multi__join(c, a->pend, wire);
    else
        conn_answer(c, a->pend, wire);
    /* conn_flush() delayed the output for this answer. */
    if (c->due == 0 && c->out.len > 0) conn__dirty(c);
    if (unlikely(c->returned_count > 0)) dispatch_resend(c);
    return kept;
}

static void take_ran(struct worker *w, const struct msg_answer *a)
{
    struct conn *c = dispatch__conn(w, a->conn_index, a->conn_id);
    if (c != NULL) conn_ran(c, a->pend);
}

static void take_answer(struct worker *w, uint32_t from, const struct msg_answer *a)
{
    if (unlikely(a->kind == ANSWER_EVERYWHERE)) {
        everywhere__part_done(w, a->everywhere);
        return;
    }
    if (a->kind == ANSWER_TXN) {
        multishard__answered(w, a->txn);
        return;
    }
    const uint8_t *reply = a->block != NULL ? a->block : (const uint8_t *)(a + 1);
    if (answer_conn(w, from, a, bytes_view(reply, a->len))) return;
    if (unlikely(a->kind == ANSWER_RETURNED))
        dispatch_drop_returned((struct returned *)(void *)a->block);
    else if (a->block != NULL)
        mem_free(MEM_REPLY, a->block, a->block_bytes);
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
            any = true;
            if (unlikely(a->kind == ANSWER_RAN)) {
                take_ran(w, a);
                continue;
            }
            assert_slow(p->outstanding > 0 && w->outstanding >= p->outstanding);
            p->outstanding--;
            w->outstanding--;
            take_answer(w, s, a);
        }
        if (unlikely(w->txn.gathered != NULL)) gather__settle(w);
        if (any) mailbox_release(p->answers_in);
    }
    /* Continue the reads that an earlier iteration left unfinished. */
    if (unlikely(w->txn.gathered != NULL)) gather__settle(w);
}
