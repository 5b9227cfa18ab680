/* Requests between workers: sending them, taking them into the batch, and publishing them at the
 * end of a loop iteration. A message carries a copy of its arguments, so the receiving thread
 * never reads the sender's buffers. */
#include "node/dispatch/block.h"
#include "node/dispatch/multishard_priv.h"
#include "node/push.h"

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

void message__push(struct worker *w, struct peer *p, size_t bytes)
{
    mailbox_push(p->requests_out, bytes);
    w->in_touch |= shard_bit((uint32_t)(p - w->peers));
}

void message__send_part(struct conn *c, uint32_t to, struct msg_request *m)
{
    assert(worker_is_held(c->worker) && to != c->worker->index);
    struct worker *w = c->worker;
    struct peer *p = &w->peers[to];
    m->conn_index = c->index;
    m->conn_id = c->id;
    m->user = c->session.user;
    m->round = c->round;
    m->taken = c->far_bytes != NULL ? c->far_bytes[to] : 0;
    struct msg_request *sent = mailbox_reserve(p->requests_out, sizeof *m);
    assert(sent != NULL); /* The caller has checked for space. */
    *sent = *m;
    message__push(w, p, sizeof *m);
    p->outstanding++;
    w->outstanding++;
    c->due++;
}

void message__send(struct conn *c, uint32_t to, struct msg_request *m)
{
    m->pend = conn_pend(c, 1, NULL);
    message__send_part(c, to, m);
}

void message__send_request(struct worker *w, uint32_t to, const struct request *rq, struct conn *c,
                           uint32_t pend, uint32_t part)
{
    assert_slow(c->worker == w && backpressure__has(w, to));
    struct peer *p = &w->peers[to];
    size_t bytes = message__args_bytes(rq->argv, rq->argc);
    bool inline_args = bytes <= REQUEST_INLINE_MAX;
    struct msg_request *m = mailbox_reserve(p->requests_out, sizeof *m + (inline_args ? bytes : 0));
    assert(m != NULL);
    *m = (struct msg_request){
        .kind = inline_args ? MSG_REQUEST : MSG_BLOCK,
        .db = rq->key.db,
        .proto = c->session.proto,
        .access = rq->access,
        .argc = rq->argc,
        .conn_index = c->index,
        .conn_id = c->id,
        .pend = pend,
        .part = part,
        .wire_bytes = rq->wire_bytes,
        .hash = rq->key.hash,
        .slot = rq->key.slot,
        .user = c->session.user,
        .spec = rq->spec,
        .round = c->round,
        .taken = c->far_bytes != NULL ? c->far_bytes[to] : 0,
    };
    uint8_t *args = (uint8_t *)(m + 1);
    if (!inline_args) {
        args = m->block = mem_alloc(MEM_REPLY, bytes);
        m->block_bytes = bytes;
        atomic_fetch_add_explicit(&p->block_bytes, bytes, memory_order_relaxed);
    }
    message__write_args(args, rq->argv, rq->argc);
    message__push(w, p, sizeof *m + (inline_args ? bytes : 0));
    p->outstanding++;
    w->outstanding++;
    c->due++;
}

/* ---- Taking other workers' requests into the batch */

static void take_request(struct worker *w, uint32_t from, const struct msg_request *m)
{
    assert_slow(w->batch_count < BATCH_MAX && m->argc > 0);
    assert_slow((m->kind == MSG_BLOCK) == (m->block != NULL));
    struct queued *q = &w->batch[w->batch_count++];
    *q = (struct queued){
        .conn_id = m->conn_id,
        .conn_index = m->conn_index,
        .pend = m->pend,
        .part = m->part,
        .from = from,
        .user = m->user,
        .taken = m->taken,
        .round = m->round,
        .proto = m->proto,
        .block = m->block,
        .block_bytes = m->block_bytes,
        .rq = {.spec = m->spec, .argc = m->argc, .wire_bytes = m->wire_bytes, .access = m->access},
    };
    const uint8_t *lengths = m->kind == MSG_BLOCK ? m->block : (const uint8_t *)(m + 1);
    struct bytes *argv = arena_alloc(&w->args, m->argc * sizeof *argv);
    message__read_args(lengths, argv, m->argc);
    q->rq.argv = argv;
    q->rq.key = (struct db_key){.hash = m->hash, .slot = m->slot, .db = m->db};
    if (m->spec->keys.first > 0 && (uint32_t)m->spec->keys.first < m->argc) {
        q->rq.key.name = argv[m->spec->keys.first];
        db_prefetch_slot(w->shard.ks, &q->rq.key);
    }
}

/* Puts this shard's share of a transaction into the batch, so that its connection's earlier
 * commands run first. */
static void take_txn(struct worker *w, uint32_t from, struct tx_part *p)
{
    assert_slow(w->batch_count < BATCH_MAX && p->shard == w->index);
    struct queued *q = &w->batch[w->batch_count++];
    *q = (struct queued){.from = from, .part_here = p};
    __builtin_prefetch(p, 1);
    __builtin_prefetch((uint8_t *)p + 64, 1);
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
    if (unlikely(backpressure__behind(w)))
        return; /* Requests stay in the mailboxes until the backlog has cleared. */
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
            case MSG_BLOCK:
                take_request(w, s, m);
                block_bytes += m->block_bytes;
                break;
            case MSG_GATHER:
                gather__take(w, s, m);
                break;
            case MSG_TXN:
                take_txn(w, s, m->tx_part);
                break;
            case MSG_EVERYWHERE:
                everywhere__here(w, s, m->everywhere);
                break;
            case MSG_EXEC:
                block_bytes += m->block_bytes;
                multi__take_exec(w, s, m);
                if (unlikely(backpressure__behind(w))) return;
                break;
            case MSG_WATCH:
                block_bytes += m->block_bytes;
                multi__take_watch(w, s, m);
                break;
            case MSG_UNWATCH:
                shard_unwatch(&w->shard, m->hash);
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

HOT_INLINE void publish(struct worker *w)
{
    if (block_served(w)) block__publish(w);
    w->owes_publish = false;
    if (w->txn.posted != 0) multishard__publish(w);
    EACH_SHARD (s, w->in_touch) {
        struct peer *p = &w->peers[s];
        bool room = mailbox_release(p->requests_in) || p->owes_wake;
        p->owes_wake = false;
        bool mail = mailbox_publish(p->requests_out);
        mail |= mailbox_publish(p->answers_out);
        if (mail) atomic_fetch_or(&p->worker->mail, shard_bit(w->index));
        if (mail || room) reactor_wake(&p->worker->shard.reactor);
    }
    if (push_waits(w)) push_publish(w); /* Pushes must follow the answers. */
}

void dispatch_publish(struct worker *w)
{
    assert_slow(worker_is_self(w) && w->borrowed == 0 && !w->hold.on);
    publish(w);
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
    publish(owner);
}

bool dispatch_pending(struct worker *w)
{
    EACH_SHARD (s, w->in_touch | atomic_load(&w->mail)) {
        if (mailbox_pending(w->peers[s].answers_in)) return true;
        if (mailbox_pending(w->peers[s].requests_in) && !backpressure__behind(w)) return true;
    }
    return block_noted(w) || (unlikely(w->room != NULL) && backpressure__came(w));
}
