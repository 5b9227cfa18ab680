/* Shutdown of a worker. All workers take the same steps on their own threads, and counters in
 * `node` show when the last one has finished a step:
 *
 *   1 stop input        Close the listeners, let the requests on other nodes end, and stop parsing.
 *   2 finish requests   Answer the requests in flight between shards, and send replies.
 *   3 close the WALs    Flush and close each WAL. The last worker releases the directory.
 *   4 disconnect        Send the remaining output and a FIN, and drain input for a moment.
 *
 * So every request that ran gets its reply, every acknowledged write is on disk, and a client
 * that sees its connection end may start a new node on the same directory.
 *
 * Step 4 has a time limit, so a client that does not read cannot delay the exit. The server log
 * reports how many replies it missed. Without the FIN and the wait, close() would answer unread
 * input with a TCP reset, which discards replies still in transit. */
#include <time.h>
#include <unistd.h>

#include "node/core/worker_priv.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/commit_wait.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"
#include "shard/resp/value.h"
#include "shard/rt/sock.h"

#define TICK_MS 5
#define FORWARDED_MS_MAX 2000u /* Enough for a failover on the other side. */
#define LAST_TURNS 10          /* Final I/O polls, so that the closes reach the kernel. */

struct ending { /* Shutdown state of one worker, on its stack. */
    struct worker *worker;
    /* Keeps sleeps short, because a change of the shared counters wakes no thread. */
    struct timer tick;
};

static void on_tick(struct timer *t)
{
    struct ending *e = container_of(t, struct ending, tick);
    reactor_arm(&e->worker->shard.reactor, t, TICK_MS);
}

/* ---- Giving up on clients that are slow to read */

struct patience {
    uint64_t since_ms;
    /* The output that clients had not yet received at since_ms. */
    size_t unsent_bytes;
};

/* Returns how much of c->sending the kernel has taken. With TLS that is unknown, so it is 0. */
static size_t sent_bytes(const struct conn *c)
{
    bool known = (c->flags & (CONN_SENDING | CONN_TLS)) == CONN_SENDING;
    return known ? c->sending.len - c->stream.send_left : 0;
}

static void add_unsent(struct conn *c, void *ctx)
{
    size_t *bytes = ctx;
    size_t unsent = conn_output_bytes(c) - sent_bytes(c);
    if (unsent > 0 || (c->flags & CONN_FIN)) *bytes += unsent + sock_unreceived_bytes(c->stream.fd);
}

/* True once no client of this worker has received anything for STOP_SEND_MS. */
static bool has_run_out(struct worker *w, struct patience *p)
{
    uint64_t now_ms = reactor_mono_ms(&w->shard.reactor);
    size_t unsent_bytes = 0;
    worker_each_conn(w, add_unsent, &unsent_bytes);
    if (unsent_bytes != p->unsent_bytes) *p = (struct patience){now_ms, unsent_bytes};
    return now_ms - p->since_ms >= STOP_SEND_MS;
}

struct unanswered {
    uint32_t clients;
    uint64_t replies, kernel_bytes;
};

/* Counts the replies that end after the first `sent` bytes. */
static uint64_t count_replies(const uint8_t *data, size_t len, size_t sent)
{
    uint64_t count = 0;
    for (size_t at = 0; at < len;) {
        int64_t one = resp_value_skip(data + at, len - at);
        if (one <= 0) return count + 1; /* The reply is nested too deeply to parse. */
        count += data[at] != '>' && at + (size_t)one > sent;
        at += (size_t)one;
    }
    return count;
}

/* Counts c's unsent replies. Requests that another shard sent back have not run, so they are not
 * counted. */
static uint64_t unsent_replies(struct conn *c)
{
    uint64_t count = count_replies(c->sending.data, c->sending.len, sent_bytes(c)) +
                     count_replies(c->out.data, c->out.len, 0);
    for (const struct out_piece *p = c->pieces; p != NULL; p = p->next)
        count += p->bytes.len > 0 ? count_replies(p->bytes.data, p->bytes.len, 0) : 1;
    for (uint32_t i = 0; i < c->pends_count; i++) {
        const struct pend *p = conn_pend_at(c, c->pends_head + i);
        if (!p->is_ready)
            count += p->returned == NULL;
        else if (p->len > 0)
            count += count_replies(c->held.data + p->off, p->len, 0);
    }
    return count;
}

static void give_up_on(struct conn *c, void *ctx)
{
    struct unanswered *u = ctx;
    struct conn_traits traits = conn_traits(c);
    if (!traits.replica && !traits.monitor) {
        uint64_t replies = unsent_replies(c), bytes = sock_unreceived_bytes(c->stream.fd);
        u->clients += replies > 0 || bytes > 0;
        u->replies += replies;
        u->kernel_bytes += bytes;
    }
    conn_close_now(c);
}

static void report(const struct worker *w, const struct unanswered *u)
{
    if (u->clients == 0) return;
    log_warning(
        "stop",
        "shard %u{shard}: %u{clients} clients did not read their replies: closed with "
        "%llu{replies} replies unsent, "
        "and %llu{bytes} bytes of earlier ones sent but not received. The writes among them have "
        "run and are not undone",
        w->index, u->clients, (unsigned long long)u->replies, (unsigned long long)u->kernel_bytes);
}

/* ---- step 1: stop input */

static void recall(struct conn *c, void *any)
{
    conn__recall(c);
    *(bool *)any |= conn_traits(c).runs_elsewhere;
}

/* The proxy starts no further request. Those under way may need this node's peers, and so its input. */
static void finish_forwarded(struct worker *w)
{
    struct reactor *r = &w->shard.reactor;
    uint64_t until_ms = reactor_mono_ms(r) + FORWARDED_MS_MAX;
    while (w->map != NULL && reactor_mono_ms(r) < until_ms) {
        bool any = false;
        worker_each_conn(w, recall, &any);
        if (!any) return;
        reactor_turn(r, true);
    }
}

static void hush(struct conn *c, void *ctx)
{
    (void)ctx;
    /* An error would reach the application, while every library copes with a closed connection. */
    if (conn_traits(c).runs_elsewhere) {
        conn_close_now(c);
        return;
    }
    if (c->in.len > 0) c->flags |= CONN_UNHEARD;
    /* Ends a blocking command, unless its answer is already on the way. */
    (void)block_let_go(c, bytes_view(NULL, 0));
    c->waits &= ~(uint32_t)(WAIT_ORDER | WAIT_OUTPUT);
    conn_close_after_reply(c);
}

/* ---- step 2: finish requests */

static bool all_have(_Atomic uint32_t *counter)
{
    return atomic_load_explicit(counter, memory_order_acquire) >= node.shards;
}

static bool log_refuses(const struct worker *w)
{
    struct journal_stats s = {.refusing = false};
    if (w->shard.journal != NULL) journal_stats_read(w->shard.journal, &s);
    return s.refusing;
}

/* Makes all shards refuse writes, once shutdown-timeout has passed. Shards that are still waiting
 * would otherwise run later writes without a WAL. */
static void refuse_writes(void)
{
    atomic_store_explicit(&node.shared.refuse_rc, RC_CLOSED, memory_order_relaxed);
    atomic_fetch_add_explicit(&node.shared.refusing, 1, memory_order_relaxed);
}

/* Gives up on a client that has stopped reading while it has requests that another shard sent back
 * unrun. Those requests would run only after the client has read more replies. */
static void drop_if_returned(struct conn *c, void *ctx)
{
    if (c->returned_count > 0 && ((c->flags & CONN_SENDING) || (c->waits & WAIT_KEY_LOCK)))
        give_up_on(c, ctx);
}

static void drop_returned(struct worker *w)
{
    struct unanswered u = {0};
    worker_each_conn(w, drop_if_returned, &u);
    report(w, &u);
}

static void finish_answers(struct worker *w)
{
    struct reactor *r = &w->shard.reactor;
    uint64_t begin_ms = reactor_mono_ms(r);
    uint64_t until_ms = begin_ms + (uint64_t)config.shutdown_timeout_s * 1000;
    struct patience patience = {.since_ms = begin_ms};
    bool done = false;
    while (!all_have(&node.stop_quiet)) {
        /* A failing WAL may take long to recover, so do not wait for it. */
        if (log_refuses(w)) worker__fail_commit_waits(w);
        /* No more input is parsed, so the counts of unfinished requests below stay at 0 once they
         * reach it. */
        if (w->returned > 0 && has_run_out(w, &patience)) drop_returned(w);
        bool alone = w->outstanding == 0 && w->later.len == 0 && !modules_owe(w);
        if (!done && alone && w->returned == 0) {
            done = true;
            atomic_fetch_add_explicit(&node.stop_quiet, 1, memory_order_acq_rel);
            continue;
        }
        if (reactor_mono_ms(r) >= until_ms) {
            refuse_writes();
            log_warning("stop",
                        "shard %u{shard}: requests are still in flight after %u{seconds} s "
                        "(shutdown-timeout): "
                        "stopping without their replies",
                        w->index, config.shutdown_timeout_s);
            return;
        }
        reactor_turn(r, true);
    }
}

/* ---- step 3: close the WALs */

/* Releases or fails the replies that wait for other shards' WALs. All WALs are closed now, so
 * each transaction is either complete or has lost one shard's records to a disk error. */
static void finish_parts(struct worker *w)
{
    (void)shard_look_at_cut(&w->shard);
    worker__log_moved(w);
    if (w->shard.tail.unfinished) worker__fail_commit_waits(w);
    commit_wait_look(w);
    commit_wait_fail(w, shards_all());
}

static void close_log(struct worker *w)
{
    if (w->shard.journal != NULL) {
        shard_end_iteration(&w->shard);
        journal_close(w->shard.journal, true);
        w->shard.journal = NULL;
        shard_set_awaits_commit(&w->shard, false);
        /* Without an unfinished transaction, a reply can still be in a commit wait only after a
         * disk error. */
        if (!w->shard.tail.unfinished) worker__fail_commit_waits(w);
    }
    modules_close_files(w);
    bool last =
        atomic_fetch_add_explicit(&node.stop_logs, 1, memory_order_acq_rel) + 1 == node.shards;
    if (last && node.journal_set != NULL) {
        FOR_MODULES(p, release_log)
        p->release_log();
        journal_set_close(node.journal_set);
        node.journal_set = NULL;
    }
    if (last) atomic_fetch_add_explicit(&node.stop_logs, 1, memory_order_release);
    while (atomic_load_explicit(&node.stop_logs, memory_order_acquire) <= node.shards)
        reactor_turn(&w->shard.reactor, true);
    finish_parts(w);
}

/* ---- step 4: disconnect */

void stop__farewell(struct conn *c)
{
    if (c->worker->stage != WORKER_LEAVES || (c->flags & CONN_FIN)) return;
    c->flags |= CONN_FIN;
    sock_end_output(c->stream.fd);
    if (!(c->flags & CONN_RECV_PAUSED)) return;
    c->flags &= ~(uint32_t)CONN_RECV_PAUSED; /* Further input is read and discarded. */
    io_stream_resume(c->io, &c->stream);
}

static void leave(struct conn *c, void *ctx)
{
    (void)ctx;
    conn__dirty(c);
}

/* Closes c when that is safe. Closing while the client still sends would cause a TCP reset,
 * which discards the replies it has not received. */
static void close_if_over(struct conn *c, void *ctx)
{
    const bool *lingers = ctx;
    if (!(c->flags & CONN_FIN)) return;
    bool heard_out = !(c->flags & CONN_UNHEARD) || !*lingers;
    if ((c->flags & CONN_EOF) || (heard_out && sock_unreceived_bytes(c->stream.fd) == 0))
        conn_close_now(c);
}

static void say_farewell(struct worker *w)
{
    struct reactor *r = &w->shard.reactor;
    reactor_read_clocks(r);
    uint64_t begin_ms = reactor_mono_ms(r), most_ms = (uint64_t)config.shutdown_timeout_s * 1000;
    struct patience patience = {.since_ms = begin_ms};
    if (most_ms < STOP_SEND_MS) most_ms = STOP_SEND_MS;
    w->stage = WORKER_LEAVES;
    worker_each_conn(w, leave, NULL);
    while (w->conns_count > 0 && reactor_mono_ms(r) - begin_ms < most_ms &&
           !has_run_out(w, &patience)) {
        bool lingers = reactor_mono_ms(r) - begin_ms < STOP_LINGER_MS;
        reactor_turn(r, true);
        worker_each_conn(w, close_if_over, &lingers);
    }
    struct unanswered u = {0};
    worker_each_conn(w, give_up_on, &u);
    report(w, &u);
    MODULES_RUN(replies_sent, w); /* Other nodes learn how their channels have ended. */
    for (uint32_t i = 0; i < LAST_TURNS; i++)
        (void)io_turn(w->shard.io, 0);
}

void worker__stop(struct worker *w)
{
    struct ending e = {.worker = w, .tick = {.fire = on_tick}};
    reactor_arm(&w->shard.reactor, &e.tick, TICK_MS);
    if (w->index == 0) listen__close(w);
    finish_forwarded(w);
    w->stage = WORKER_STOPS;
    worker_each_conn(w, hush, NULL);
    finish_answers(w);
    close_log(w);
    say_farewell(w);
    timer_cancel(w->shard.reactor.timers, &e.tick);
}

/* ---- exit without a clean shutdown */

#define OTHERS_MS 1000 /* Time that the other shards get to flush their WALs. */

void node_abandon(const char *why)
{
    uint64_t begin_ns = clock_mono_ns(&clock_real);
    const struct timespec moment = {.tv_nsec = 5000000};
    while (atomic_load(&node.stop_logs) + 1 < node.shards &&
           clock_mono_ns(&clock_real) - begin_ns < OTHERS_MS * UINT64_C(1000000))
        (void)nanosleep(&moment, NULL);
    log_warning("stop", "%s{reason}: exiting without waiting for it, so its changes are lost", why);
    if (config.pidfile[0] != 0) (void)unlink(config.pidfile);
    sync(); /* The WALs are only in the page cache, and the machine may be shutting down too. */
    _exit(0);
}
