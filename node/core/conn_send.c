/* Sends a connection's output, on its worker. There is one send per connection and loop iteration, for
 * which the buffers are swapped rather than copied. */
#include "node/core/conn_priv.h"

#include "node/core/secure.h"
#include "node/core/worker.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"

/* A larger `held` buffer is compacted once most of it has been sent. */
#define HELD_TIDY_BYTES (64u << 10)
/* Output of this size is sent without waiting for further answers. */
#define LINGER_BYTES_MAX (16u << 10)
/* Longest wait for further answers before a send: a few iterations of a busy shard. */
#define LINGER_NS_MAX 200000u

void conn__dirty(struct conn *c)
{
    if (c->flags & (CONN_DIRTY | CONN_CLOSING)) return;
    c->flags |= CONN_DIRTY;
    c->dirty_next = c->worker->dirty;
    c->worker->dirty = c;
}

/* Closes c once the kernel has all of its output. */
static void end(struct conn *c)
{
    if ((c->flags & CONN_TLS) && c->worker->stage != WORKER_STOPS && secure_say_goodbye(c)) return;
    if (unlikely(c->worker->stage != WORKER_RUNS))
        stop__farewell(c);
    else if (c->flags & CONN_DISMISSED)
        conn_dismiss(c);
    else
        conn_close_now(c);
}

static bool is_over(const struct conn *c, enum client_class class, size_t bytes, int64_t *since_ms)
{
    uint64_t hard = config.output_limit[class].hard, soft = config.output_limit[class].soft;
    if (hard != 0 && bytes > hard) return true;
    if (soft == 0 || bytes <= soft) {
        *since_ms = 0;
        return false;
    }
    int64_t now = reactor_now_ms(&c->worker->shard.reactor);
    if (*since_ms == 0) *since_ms = now;
    return now - *since_ms > (int64_t)config.output_limit[class].soft_seconds * 1000;
}

/* Push messages and replies have separate limits. Replicas are exempt from the limit on replies,
 * because replication applies its own, and so are peers, whose client's node does. */
static bool over_output_limit(struct conn *c)
{
    size_t bytes = conn_output_bytes(c);
    /* Any pushes beyond the unsent output have already been sent. */
    if (c->pushed > bytes) c->pushed = bytes;
    if (unlikely(c->pushed > 0) && is_over(c, CLIENT_PUBSUB, c->pushed, &c->pushed_since_ms))
        return true;
    return is_over(c, CLIENT_NORMAL, bytes - c->pushed, &c->soft_since_ms) && !conn_is_peer(c) &&
           !conn_traits(c).replica;
}

static void send(struct conn *c, size_t bytes)
{
    assert(!(c->flags & CONN_SENDING));
    c->out_bytes += bytes;
    stat_bump(&c->worker->shard.stats.net_out_bytes, bytes);
    c->flags |= CONN_SENDING;
    c->lingers_ns = 0;
    if (unlikely(c->deal != c->worker->deal)) conn__offer(c);
    if (unlikely(c->flags & CONN_TLS)) {
        secure_send(c);
        return;
    }
    io_stream_send(c->io, &c->stream, c->sending.data, c->sending.len);
}

static void swap_output(struct conn *c)
{
    struct buf swap = c->sending;
    c->sending = c->out;
    c->out = swap;
}

static void send_prefix(struct conn *c, size_t len)
{
    c->sending.len = 0;
    if (len == c->out.len) {
        swap_output(c);
    } else {
        conn__add(c, &c->sending, c->out.data, len);
        buf_consume(&c->out, len);
    }
    c->out_begin += len;
    send(c, len);
}

/* A large `out` buffer is split off here too, because a fast reader's sends finish within the loop iteration. */
static void send_piece(struct conn *c)
{
    conn__set_aside(c);
    conn__take_piece(c);
    send(c, c->sending.len);
}

/* Compacts `held`, the buffer of replies that wait for an earlier one. Under a pipeline that always
 * has an answer in flight, the buffer would otherwise never empty. */
static void tidy_held(struct conn *c)
{
    struct buf held;
    buf_init(&held, MEM_CONN);
    for (uint32_t i = 0; i < c->pends_count; i++) {
        struct pend *p = conn_pend_at(c, c->pends_head + i);
        if (!p->is_ready) continue;
        size_t off = held.len;
        conn__add(c, &held, c->held.data + p->off, p->len);
        p->off = off;
    }
    buf_free(&c->held);
    c->held = held;
}

/* True if the send should wait for answers that other shards will deliver soon, so that one send
 * carries them all. The wait is bounded, so an endless pipeline still gets replies. */
static bool is_answered_soon(struct conn *c)
{
    if ((c->due == 0 && !(c->flags & CONN_LINGERS)) || c->out.len >= LINGER_BYTES_MAX ||
        c->pushed > 0 || (c->waits & WAIT_BLOCKED) || (c->flags & CONN_CLOSE_AFTER_REPLY))
        return false;
    if (c->flags & CONN_LINGERS) return true;
    uint64_t now_ns = c->worker->shard.reactor.mono_ns;
    if (c->lingers_ns == 0) c->lingers_ns = now_ns;
    return now_ns - c->lingers_ns < LINGER_NS_MAX;
}

size_t conn_release_output(struct conn *c)
{
    size_t may = c->marks != NULL ? (size_t)(c->open_end - c->out_begin) : c->out.len;
    return unlikely(c->flags & CONN_COMMITS) ? c->may_send(c, may) : may;
}

void conn_flush(struct conn *c)
{
    if (c->flags & CONN_CLOSING) return;
    if (unlikely(over_output_limit(c))) {
        log_warning("net",
                    "closing client id=%llu{client_id} addr=%s{peer}: output buffer of %zu{bytes} "
                    "bytes over "
                    "client-output-buffer-limit",
                    (unsigned long long)c->id, c->peer, conn_output_bytes(c));
        conn_close_now(c);
        return;
    }
    if (unlikely(c->held.len > HELD_TIDY_BYTES) && c->held.len > 2 * c->held_bytes) tidy_held(c);
    if (c->flags & CONN_SENDING) {
        conn__set_aside(c);
        return;
    }
    if (is_answered_soon(c)) return;
    size_t may = conn_release_output(c);
    if (unlikely(c->pieces != NULL)) {
        send_piece(c);
    } else if (may > 0) {
        send_prefix(c, may);
    } else if ((c->flags & CONN_CLOSE_AFTER_REPLY) && c->out.len == 0 && c->pends_count == 0) {
        end(c);
    }
}

/* A connection keeps at most one large buffer, for its next replies. */
static void drop_sending(struct conn *c, size_t sent)
{
    if (c->out.len == 0 && conn__is_worth_keeping(c, &c->sending, sent)) swap_output(c);
    buf_free(&c->sending);
}

void conn__on_sent(struct io_stream *s, int32_t err)
{
    struct conn *c = container_of(s, struct conn, stream);
    c->flags &= ~(uint32_t)CONN_SENDING;
    if (unlikely(c->flags & CONN_TLS)) {
        if (err == 0 && secure_go_on(c)) return;
        secure_end_send(c);
    }
    size_t sent = c->sending.len;
    c->sending.len = 0;
    if (err != 0 && !conn__outlasts_socket(c)) return;
    c->active_ms = reactor_now_ms(&c->worker->shard.reactor);
    if (unlikely(c->on_sent != NULL)) c->on_sent(c);
    if (conn__is_too_large_to_keep(c, &c->sending, OUT_RESUME_BYTES)) drop_sending(c, sent);
    if (unlikely(c->unread.tenant != 0) && c->out.len == 0 &&
        conn__is_too_large_to_keep(c, &c->out, SIZE_MAX))
        buf_shrink(&c->out, 0);
    if (c->out.len > 0 || c->pieces != NULL || (c->flags & CONN_CLOSE_AFTER_REPLY)) conn__dirty(c);
    if (unlikely(c->returned_count > 0))
        conn__resend(c);
    else if ((c->waits & WAIT_OUTPUT) && conn_output_bytes(c) < OUT_RESUME_BYTES)
        conn_resume(c, WAIT_OUTPUT);
    /* Lower the output allowance as unsent output drains. Otherwise one loop iteration could use
     * the whole old allowance and put it all into a single buffer. */
    size_t left = conn_output_bytes(c),
           fits = OUT_PAUSE_BYTES + (left > OUT_PAUSE_BYTES ? left : 0);
    if (fits < c->output_fits) c->output_fits = fits;
    if (left < OUT_RESUME_BYTES) c->is_over_budget = false;
    if (unlikely(c->unread.held > 0) && left < OUT_RESUME_BYTES) work_memory_release(&c->unread);
}

void conn__try_again(struct conn *c)
{
    if (!conn_takes_output(c)) return;
    if (c->returned_count > 0)
        conn__resend(c);
    else
        conn_resume(c, WAIT_OUTPUT);
}
