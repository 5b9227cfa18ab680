/* Once a second, closes a connection that is idle or stuck for too long, and shrinks its buffers. */
#include "node/core/conn.h"

#include "node/core/worker.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"
#include "shard/rt/io_pace.h"
#include "shard/rt/sock.h"

/* True if the client is silent because it waits for the node, so that `timeout` does not apply. */
static bool waits_for_node(const struct conn *c)
{
    struct conn_traits t = conn_traits(c);
    return c->pends_count > 0 || (c->waits & (WAIT_PAUSE | WAIT_DISK | WAITS_IN_QUEUE)) ||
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
    conn__pay_for_socket(c);
    if (c->flags & CONN_CLOSING) return;
    if (unlikely(c->waits & WAIT_OUTPUT) && c->due == 0) conn__try_again(c);
    if (unlikely(c->waits & (WAIT_BLOCKED | WAIT_OUTPUT))) conn__throttle(c);
    if ((c->flags & CONN_SENDING) && config.client_write_timeout_ms != 0 &&
        idle_ms > (int64_t)config.client_write_timeout_ms &&
        ((conn_output_bytes(c) > OUT_PAUSE_BYTES && conn__memory_is_short(c)) ||
         conn__is_unaffordable(c, 0))) {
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
