/* Once a second, closes a connection that is dismissed, or idle or stuck for too long, and shrinks its buffers. */
#include "node/core/conn.h"

#include "node/core/worker.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/rt/io_pace.h"
#include "shard/rt/sock.h"

#define LAST_REPLY_MS 10000 /* A dismissed connection waits so long for a request to end. */
#define REPORT_MS 1000      /* So often a peer hears that its client reads (mux_keep_waiting()). */

static int64_t idle_ms_of(const struct conn *c)
{
    return reactor_now_ms(&c->worker->shard.reactor) - c->active_ms;
}

/* Output in a TCP socket counts, because input that meets a closed socket makes the kernel discard it. */
static bool is_delivering(const struct conn *c)
{
    return (c->flags & CONN_SENDING) ||
           (sock_unreceived_bytes(c->stream.fd) > 0 && sock_silent_ms(c->stream.fd) >= 0);
}

/* Returns for how long the client has read none of the output that is being delivered. */
static int64_t unread_ms(const struct conn *c)
{
    int fd = c->relay != NULL ? c->relay->client_fd : c->stream.fd;
    int64_t silent_ms = sock_silent_ms(fd);
    if (silent_ms < 0) return idle_ms_of(c) - (conn_is_peer(c) ? REPORT_MS : 0);
    return sock_unreceived_bytes(fd) > 0 ? silent_ms : 0;
}

bool conn_is_read(const struct conn *c)
{
    return !(c->flags & CONN_SENDING) || unread_ms(c) < STOPPED_READING_MS;
}

static bool has_replies(const struct conn *c)
{
    return c->pends_count > 0 || conn_output_bytes(c) > 0 || c->pieces != NULL;
}

static bool awaits_replies(const struct conn *c)
{
    if (is_delivering(c)) return unread_ms(c) < ACCOUNT_STALL_MS;
    return has_replies(c) && idle_ms_of(c) < LAST_REPLY_MS;
}

/* The first request that will not run gets the reason. */
static void refuse_waiting_request(struct conn *c)
{
    if (conn_input(c).len == 0 || has_replies(c) || conn_is_peer(c) || c->relay != NULL ||
        (c->waits & WAIT_BLOCKED) || (c->flags & CONN_CLOSE_AFTER_REPLY))
        return;
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    reply_error(&reply, "OOM the connection closes, because the node needs its memory");
    conn_reply_end(c, &reply, start);
}

void conn_dismiss(struct conn *c)
{
    if (!(c->flags & CONN_DISMISSED)) {
        refuse_waiting_request(c);
        c->flags |= CONN_DISMISSED;
        if (!is_delivering(c)) c->active_ms = reactor_now_ms(&c->worker->shard.reactor);
        conn_close_after_reply(c);
    }
    conn__recall(c);
    if (awaits_replies(c)) return;
    /* The client's node may then send the rest again. */
    if (conn_is_peer(c) && !has_replies(c) && !(c->flags & (CONN_SENDING | CONN_CLOSING)) &&
        !(c->waits & WAIT_BLOCKED))
        c->flags |= CONN_FIN;
    conn_close_now(c);
}

/* True if the client is silent because it waits for the node, so that `timeout` does not apply. */
static bool waits_for_node(const struct conn *c)
{
    struct conn_traits t = conn_traits(c);
    return c->pends_count > 0 ||
           (c->waits & (WAIT_PAUSE | WAIT_DISK | WAIT_MEMORY | WAITS_IN_QUEUE)) ||
           (c->flags & CONN_PEER) || t.subscriber || t.monitor || t.replica || t.change_feed;
}

/* A socket that is not read reports no end. Other waits end by themselves, and c's requests then run. */
static bool has_left_unseen(const struct conn *c)
{
    return (c->flags & CONN_RECV_PAUSED) &&
           ((c->waits & (WAIT_BLOCKED | WAIT_PAUSE)) || conn_traits(c).blocks_elsewhere) &&
           sock_is_broken(c->stream.fd);
}

static void shrink_buffers(struct conn *c)
{
    io_stream_renew(c->io, &c->stream);
    if (c->in.len == 0) buf_shrink(&c->in, IDLE_KEEP_BYTES);
    if (c->out.len == 0) buf_shrink(&c->out, IDLE_KEEP_BYTES);
    if (c->held.len == 0) buf_shrink(&c->held, IDLE_KEEP_BYTES);
    if (!(c->flags & CONN_SENDING)) buf_shrink(&c->sending, IDLE_KEEP_BYTES);
    if (c->pends_count > 0) return;
    mem_free(MEM_CONN, c->pends, c->pends_cap * sizeof *c->pends);
    c->pends = NULL;
    c->pends_cap = 0;
}

/* One send can take a slow reader longer than the timeout. That must not cost it the reply of a write. */
static bool is_stuck(const struct conn *c, int64_t idle_ms)
{
    int64_t most_ms = (int64_t)config.client_write_timeout_ms;
    if (!(c->flags & CONN_SENDING) || most_ms == 0 || idle_ms <= most_ms) return false;
    if ((c->flags & CONN_OWES_WRITE) && unread_ms(c) <= most_ms) return false;
    return (conn_output_bytes(c) > OUT_PAUSE_BYTES && conn__memory_is_short(c)) ||
           (conn_output_bytes(c) > SMALL_OUTPUT_BYTES && !account_has_room(c->unread.tenant, 0));
}

void conn__cron(struct conn *c, int64_t now_ms)
{
    int64_t idle_ms = now_ms - c->active_ms;
    if (config.timeout_s != 0 && idle_ms > (int64_t)config.timeout_s * 1000 && !waits_for_node(c)) {
        log_verbose("net", "closing idle client id=%llu{client_id}", (unsigned long long)c->id);
        conn_close_now(c);
        return;
    }
    if (has_left_unseen(c)) {
        conn_close_now(c);
        return;
    }
    if ((c->flags & CONN_OWES_WRITE) && !has_replies(c) && !is_delivering(c))
        c->flags &= ~(uint32_t)CONN_OWES_WRITE;
    if (c->flags & CONN_DISMISSED) conn_dismiss(c);
    if (c->flags & CONN_CLOSING) return;
    if (unlikely(c->waits & WAIT_OUTPUT) && c->due == 0) conn__try_again(c);
    if (unlikely(c->waits != 0)) conn__throttle(c);
    if (is_stuck(c, idle_ms)) {
        log_warning("net",
                    "closing client id=%llu{client_id} addr=%s{peer}: its replies made no progress "
                    "for %lld{ms} ms",
                    (unsigned long long)c->id, c->peer, (long long)idle_ms);
        conn_close_now(c);
        return;
    }
    if (conn_output_bytes(c) > 0) conn__dirty(c); /* The flush checks the soft output limits. */
    if (idle_ms >= 1000) shrink_buffers(c);
}
