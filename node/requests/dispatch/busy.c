/* While a script exceeds busy-reply-threshold, every client of the node gets BUSY, except for
 * commands with CMD_ALLOW_BUSY such as SCRIPT KILL, AUTH and MULTI. Workers that are still
 * running reply so at admission.
 *
 * The script's thread answers for itself and for the workers whose tokens it holds. Between two
 * steps of the script it accepts connections, reads the input and sockets of idle connections,
 * and replies at once. On those workers, connections with requests in flight or with TLS have to
 * wait. So do connections from other nodes: some of their commands have no reply, so a BUSY
 * would be taken for the reply to the next one. */
#include <unistd.h>

#include "node/core/commands.h"
#include "node/core/worker.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "shard/base/limits.h"
#include "shard/exec/running.h"
#include "shard/rt/sock.h"
#include "shard/script/script.h"

#define REQUEST_BYTES_MAX 4096u /* A longer request waits for the script to end. */

static const char *busy_text(void)
{
    return running_holds_a_thread() ? "BUSY A query that cannot pause holds the node. QUERY LIST "
                                      "shows it, and QUERY KILL ends it."
                                    : script_busy();
}

static bool is_quiet(const struct conn *c)
{
    uint32_t busy = CONN_TLS | CONN_CLOSING | CONN_SENDING | CONN_PEER | CONN_CLOSE_AFTER_REPLY |
                    CONN_EOF | CONN_RECV_PAUSED;
    return c->stream.fd >= 0 && c != c->worker->running && c != c->worker->in_turn &&
           !(c->flags & busy) && (c->waits & ~(uint32_t)WAIT_TURN) == 0 && c->pends_count == 0 &&
           c->session.reply_mode == REPLY_ON;
}

/* True if the WALs of all held shards are safe to their ends, so that no reply can show a write
 * that a crash would lose. */
static bool logs_are_written(void)
{
    EACH_SHARD (i, worker_holds(worker_self())) {
        const struct journal *j = node.workers[i]->shard.journal;
        if (j != NULL && journal_safe_lsn(j) < journal_lsn(j)) return false;
    }
    return true;
}

/* Sends the replies to requests that ran just before the script, which would normally leave at
 * the end of the loop iteration. Returns true if none is left. */
static bool send_earlier_replies(struct conn *c)
{
    if (conn_output_bytes(c) == 0) return true;
    bool awaits_commit = c->marks != NULL || (c->flags & CONN_COMMITS);
    if (awaits_commit || c->pieces != NULL || !logs_are_written()) return false;
    assert(c->sending.len == 0 && c->held_bytes == 0);
    int64_t sent = sock_try_send(c->stream.fd, c->out.data, c->out.len);
    if (sent <= 0) return false;
    buf_consume(&c->out, (size_t)sent);
    c->out_begin += (uint64_t)sent;
    c->out_bytes += (uint64_t)sent;
    return conn_output_bytes(c) == 0;
}

static bool is_shutdown(const struct request *rq)
{
    return (rq->spec->traits & TRAIT_STOPS_NODE) && rq->argc == 2 &&
           bytes_is(rq->argv[1], "nosave");
}

/* True if the thread that runs the long script can run this request itself. It cannot run WATCH,
 * which may need shards that are waiting for this one. */
static bool is_heard(const struct request *rq)
{
    return spec_fits_arity(rq->spec, rq->argc) && (rq->spec->flags & CMD_ALLOW_BUSY) &&
           !(rq->spec->traits & (TRAIT_ASKS_SHARDS | TRAIT_STOPS_NODE));
}

static void run(struct conn *c, const struct request *rq, struct reply *reply)
{
    assert(rq->spec->flags & CMD_ALLOW_BUSY);
    if (rq->spec->run_conn != NULL) {
        struct call call = {
            .spec = rq->spec, .argv = rq->argv, .argc = rq->argc, .reply = reply, .conn = c};
        rq->spec->run_conn(&call);
    } else { /* SCRIPT and FUNCTION subcommands need no shard. */
        struct exec x = {.spec = rq->spec, .argv = rq->argv, .argc = rq->argc, .reply = reply};
        rq->spec->run(&x);
    }
}

/* Replies BUSY. Inside MULTI the command is not queued, so the transaction is aborted, and an
 * EXEC discards it. */
static void refuse(struct conn *c, const struct cmd_spec *spec, struct reply *reply)
{
    bool ends = (c->flags & CONN_MULTI) && spec != NULL && (spec->traits & TRAIT_RUNS_MULTI);
    FOR_MODULES(p, conn_refused)
    p->conn_refused(c, spec);
    if (ends) {
        reply_errorf(reply, "EXECABORT Transaction discarded because of: %s", busy_text());
        multi_reset(c);
    } else {
        reply_error(reply, busy_text());
    }
}

bool busy_admits(struct conn *c, const struct request *rq)
{
    bool allowed =
        rq->spec->traits & TRAIT_STOPS_NODE ? is_shutdown(rq) : rq->spec->flags & CMD_ALLOW_BUSY;
    if (allowed || (c->flags & CONN_PEER) || c->session.user == ACL_NODE) return true;
    stat_bump(&c->worker->shard.cmd_stats[rq->spec->id].rejected, 1);
    dispatch_refuse(c, rq, busy_text());
    return false;
}

/* Sets or clears the node's BUSY state. Several scripts and queries may be busy at once, so the
 * calls are counted. */
void busy_set(bool on)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static uint32_t reasons;
    (void)pthread_mutex_lock(&lock);
    reasons = on ? reasons + 1 : reasons - 1;
    if (reasons > 0)
        atomic_fetch_or(&node.role_limits, ROLE_BUSY);
    else
        atomic_fetch_and(&node.role_limits, ~(uint32_t)ROLE_BUSY);
    (void)pthread_mutex_unlock(&lock);
    /* Wake all workers, so that requests that wait for a shard get their BUSY reply now. */
    EACH_SHARD (i, on ? shards_all() : 0)
        reactor_wake(&node.workers[i]->shard.reactor);
}

static void answer(struct conn *c, const struct resp_request *in, struct reply *reply)
{
    struct request rq = {
        .spec = commands_find_call(in->argv, in->argc), .argv = in->argv, .argc = in->argc};
    bool known = c->session.authenticated || (rq.spec != NULL && (rq.spec->flags & CMD_NO_AUTH));
    if (!known)
        reply_error(reply, "NOAUTH Authentication required.");
    else if (rq.spec != NULL && is_shutdown(&rq) && authority->allows(c, &rq))
        node_stop();
    else if (rq.spec != NULL && is_heard(&rq) && authority->allows(c, &rq))
        run(c, &rq, reply);
    else
        refuse(c, rq.spec, reply);
}

/* Answers the request at the start of `text`. Returns its length, or 0 if it is incomplete. */
static size_t answer_first(struct conn *c, struct bytes text)
{
    struct worker *w = c->worker;
    struct arena_mark mark = arena_mark(&w->args);
    struct resp_parser parser = {.resume_at = 0};
    struct resp_limits limits = {.multibulk_max = MULTIBULK_UNAUTH_MAX,
                                 .bulk_max = BULK_UNAUTH_MAX,
                                 .authenticated = c->session.authenticated};
    struct resp_request rq;
    struct buf out;
    buf_init(&out, MEM_REPLY);
    struct reply reply = {.out = &out, .proto = c->session.proto};
    bool whole = resp_parse(&parser, &limits, &w->args, text.data, text.len, &rq) == RESP_DONE;
    if (whole && rq.argc > 0) answer(c, &rq, &reply);
    sock_try_send(c->stream.fd, out.data, out.len);
    buf_free(&out);
    arena_rewind(&w->args, mark);
    return whole ? rq.wire_bytes : 0;
}

/* Answers a request that c had already received when the long-running script began. The worker's
 * current batch then skips c's requests, and the later ones are parsed again. */
static void hear_input(struct conn *c, struct bytes left)
{
    size_t taken = c->flags & CONN_READY ? answer_first(c, left) : 0;
    if (taken == 0) return;
    assert(taken <= left.len && c != c->worker->in_turn);
    c->consumed += taken;
    conn_postpone(c, WAIT_TURN);
    if (c->parsed >= c->consumed) return;
    c->parsed = c->consumed;
    c->parser = (struct resp_parser){.resume_at = 0};
}

static void hear_socket(struct conn *c)
{
    struct io *io = c->worker->shard.io;
    uint8_t text[REQUEST_BYTES_MAX];
    int64_t n = io->ops->stream_peek(io, &c->stream, text, sizeof text);
    size_t taken = n > 0 ? answer_first(c, bytes_view(text, (size_t)n)) : 0;
    if (taken > 0) io->ops->stream_take(io, &c->stream, text, taken);
}

static void hear(struct conn *c, void *unused)
{
    assert(worker_is_held(c->worker));
    (void)unused;
    if (!is_quiet(c) || !send_earlier_replies(c)) return;
    struct bytes in = conn_input(c);
    if (c->consumed < in.len)
        hear_input(c, bytes_view(in.data + c->consumed, in.len - c->consumed));
    else
        hear_socket(c);
}

/* True if it is safe to read w's sockets. A thread asleep in the kernel may be receiving from
 * them, so it is woken first, and then waits for its token. */
static bool is_out_of_kernel(const struct worker *self, struct worker *w)
{
    if (w == self || (self->paused >> w->index & 1)) return true;
    if (atomic_load_explicit(&w->shard.reactor.reclaims, memory_order_acquire)) return true;
    reactor_wake(&w->shard.reactor);
    return false;
}

void busy_listen(void)
{
    struct worker *self = worker_self();
    EACH_SHARD (i, worker_holds(self)) {
        struct worker *w = node.workers[i];
        atomic_store(&w->script.held_up_ns, clock_mono_ns(&clock_real));
        listen_take_assigned(w);
        if (i == 0) listen_take_now();
        if (is_out_of_kernel(self, w)) worker_each_conn(w, hear, NULL);
    }
}

bool busy_stops(bool wrote)
{
    if (!atomic_load(&node.stopping)) return false;
    if (wrote) node_abandon("a script that has already written is still running");
    return true;
}
