/* Requests between workers: sending them, taking them into the batch, and publishing them at the
 * end of a loop iteration. A message carries a copy of its arguments, so the receiving thread
 * never reads the sender's buffers. */
#include "node/core/oversized.h"
#include "node/core/push.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/dispatch_priv.h"

/* Limits the large requests taken from peers per batch. A request that is taken must run, so
 * this bounds what a batch adds to the WAL. */
#define TAKE_BLOCK_BYTES (1u << 20)

/* ---- Encoding and decoding a request's arguments */

size_t message__args_bytes(const struct bytes *argv, uint32_t argc)
{
    size_t n = (size_t)argc * sizeof(uint32_t);
    for (uint32_t i = 0; i < argc; i++)
        n += argv[i].len;
    return n;
}

void message__write_args(uint8_t *to, const struct bytes *argv, uint32_t argc)
{
    uint8_t *data = to + (size_t)argc * sizeof(uint32_t);
    for (uint32_t i = 0; i < argc; i++) {
        uint32_t len = (uint32_t)argv[i].len;
        memcpy(to + (size_t)i * sizeof len, &len, sizeof len);
        if (len > 0) memcpy(data, argv[i].data, len);
        data += len;
    }
}

void message__read_args(const uint8_t *from, struct bytes *argv, uint32_t argc)
{
    const uint8_t *data = from + (size_t)argc * sizeof(uint32_t);
    for (uint32_t i = 0; i < argc; i++) {
        uint32_t len;
        memcpy(&len, from + (size_t)i * sizeof len, sizeof len);
        argv[i] = bytes_view(data, len);
        data += len;
    }
}

/* ---- Sending requests to another worker */

/* The receiver sees the message only after publish(), so the caller can still fill in its bytes. */
uint8_t *message__put(struct worker *w, uint32_t to, const struct msg_request *m, size_t bytes)
{
    assert_slow(worker_is_held(w) && to != w->index);
    struct peer *p = &w->peers[to];
    struct msg_request *sent = mailbox_reserve(p->requests_out, sizeof *m + bytes);
    assert(sent != NULL);
    *sent = *m;
    mailbox_push(p->requests_out, sizeof *m + bytes);
    if (m->block != NULL)
        atomic_fetch_add_explicit(&p->block_bytes, m->block_bytes, memory_order_relaxed);
    w->in_touch |= shard_bit(to);
    p->outstanding++;
    return (uint8_t *)(sent + 1);
}

uint8_t *message__send(struct conn *c, uint32_t to, struct msg_request *m, size_t bytes)
{
    m->conn_index = c->index;
    m->conn_id = c->id;
    m->round = c->round;
    m->taken = c->far_bytes != NULL ? c->far_bytes[to] : 0;
    c->worker->outstanding++;
    c->due++;
    return message__put(c->worker, to, m, bytes);
}

void message__send_request(struct conn *c, const struct request *rq, uint32_t to)
{
    assert_slow(to != c->worker->index && rq->argc > 0);
    if (!backpressure__has(c->worker, to)) {
        backpressure__postpone(c, WAIT_MAILBOX, to);
        return;
    }
    size_t bytes = message__args_bytes(rq->argv, rq->argc);
    void *block = bytes > REQUEST_INLINE_MAX ? mem_try_alloc(MEM_REPLY, bytes) : NULL;
    if (unlikely(bytes > REQUEST_INLINE_MAX && block == NULL)) {
        (void)dispatch_refuse(c, rq, ERR_REQUEST_TOO_LARGE);
        return;
    }
    bool is_alone = c->pends_count == 0 || c->pends_shard == to;
    struct msg_request m = {.kind = MSG_REQUEST,
                            .db = rq->key.db,
                            .proto = c->session.proto,
                            .access = rq->access,
                            .argc = rq->argc,
                            .pend = conn_pend(c),
                            .wire_bytes = rq->wire_bytes,
                            .hash = rq->key.hash,
                            .slot = rq->key.slot,
                            .user = c->session.user,
                            .spec = rq->spec,
                            .block = block,
                            .block_bytes = block != NULL ? bytes : 0,
                            .ticket = receipt_ticket(c, rq->spec->flags)};
    if (is_alone) c->pends_shard = (uint8_t)to;
    uint8_t *args = message__send(c, to, &m, m.block == NULL ? bytes : 0);
    message__write_args(m.block == NULL ? args : m.block, rq->argv, rq->argc);
}

/* ---- Taking other workers' requests into the batch */

static void take_request(struct worker *w, uint32_t from, const struct msg_request *m)
{
    assert_slow(w->batch_count < BATCH_MAX && m->argc > 0);
    struct queued *q = &w->batch[w->batch_count++];
    *q = (struct queued){
        .conn_id = m->conn_id,
        .conn_index = m->conn_index,
        .pend = m->pend,
        .from = from,
        .user = m->user,
        .taken = m->taken,
        .round = m->round,
        .proto = m->proto,
        .block = m->block,
        .block_bytes = m->block_bytes,
        .rq = {.spec = m->spec, .argc = m->argc, .wire_bytes = m->wire_bytes, .access = m->access},
    };
    const uint8_t *lengths = m->block != NULL ? m->block : (const uint8_t *)(m + 1);
    struct ticket *ticket = arena_alloc(&w->args, sizeof *ticket + m->argc * sizeof(struct bytes));
    struct bytes *argv = (struct bytes *)(void *)(ticket + 1);
    *ticket = m->ticket;
    message__read_args(lengths, argv, m->argc);
    q->rq.argv = argv;
    q->rq.key = (struct db_key){.hash = m->hash, .slot = m->slot, .db = m->db};
    if (m->spec->keys.first > 0 && (uint32_t)m->spec->keys.first < m->argc) {
        q->rq.key.name = argv[m->spec->keys.first];
        db_prefetch_slot(w->shard.ks, &q->rq.key);
    }
}

static void answer_probe(struct worker *w, uint32_t from, const struct msg_request *m)
{
    struct msg_answer a = {.conn_id = m->conn_id, .conn_index = m->conn_index, .pend = m->pend};
    answer__push(w, from, &a, bytes_view(NULL, 0));
}

uint64_t message__senders(struct worker *w)
{
    if (atomic_load(&w->mail) != 0) w->in_touch |= atomic_exchange(&w->mail, 0);
    assert_slow(!(w->in_touch >> w->index & 1));
    return w->in_touch;
}

void dispatch_take_requests(struct worker *w)
{
    assert_slow(worker_is_self(w));
    /* Peers may send without end, so half of the batch is reserved for local connections, and
     * each batch starts with a different peer. */
    uint32_t most = w->ready_head != NULL ? BATCH_MAX / 2 : BATCH_MAX;
    size_t block_bytes = 0;
    /* While this worker's WAL or push delivery lags, other workers' requests stay in the
     * mailboxes. */
    if (unlikely(backpressure__behind(w))) return;
    uint64_t senders = message__senders(w);
    if (senders == 0) return;
    uint32_t first = (uint32_t)(w->batch_id % w->shard.count);
    EACH_SHARD (k, senders >> first | senders << (-first & 63)) {
        uint32_t s = (first + k) & 63;
        void *message;
        size_t bytes;
        while (w->batch_count < most && block_bytes < TAKE_BLOCK_BYTES &&
               mailbox_next(w->peers[s].requests_in, &message, &bytes)) {
            struct msg_request *m = message;
            switch ((enum msg_kind)m->kind) {
            case MSG_REQUEST:
                take_request(w, s, m);
                block_bytes += m->block_bytes;
                break;
            case MSG_EVERYWHERE:
                everywhere__here(w, s, m->everywhere);
                break;
            case MSG_PROBE:
                answer_probe(w, s, m);
                break;
            }
        }
    }
}

/* ---- Making queued messages visible to their receivers, at the end of a loop iteration or of
 * borrowing */

/* Publishes w's queued messages. A paused worker's batch still points into its incoming request
 * rings, so only the worker's own thread frees ring space (`releases`). */
HOT_INLINE void publish(struct worker *w, bool releases)
{
    if (block_served(w)) block__publish(w);
    w->publish_due = false;
    EACH_SHARD (s, w->in_touch) {
        struct peer *p = &w->peers[s];
        bool room = (releases && mailbox_release(p->requests_in)) || p->wake_due;
        p->wake_due = false;
        bool mail = mailbox_publish(p->requests_out);
        mail |= mailbox_publish(p->answers_out);
        if (mail) atomic_fetch_or(&p->worker->mail, shard_bit(w->index));
        if (mail || room) reactor_wake(&p->worker->shard.reactor);
    }
    if (push_waits(w)) push_publish(w); /* Push messages must be sent after the answers. */
}

void dispatch_publish(struct worker *w)
{
    assert_slow(worker_is_self(w) && w->borrowed == 0 && !w->hold.on);
    publish(w, true);
    EACH_SHARD (s, w->in_touch) {
        const struct peer *p = &w->peers[s];
        if (p->outstanding == 0 && backpressure__has(w, s) && !mailbox_pending(p->requests_in) &&
            !mailbox_pending(p->answers_in))
            w->in_touch &= ~shard_bit(s);
    }
}

void dispatch__publish_for(struct worker *owner)
{
    assert_slow(worker_is_held(owner));
    publish(owner, false);
}

bool dispatch_pending(struct worker *w)
{
    EACH_SHARD (s, w->in_touch | atomic_load(&w->mail)) {
        if (mailbox_pending(w->peers[s].answers_in)) return true;
        if (mailbox_pending(w->peers[s].requests_in) && !backpressure__behind(w)) return true;
    }
    return backpressure__came(w);
}
