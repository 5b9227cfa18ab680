/* A worker's thread: startup of its I/O and shard, the event loop, reactions to WAL events, and
 * upkeep of its connections once a second. Shutdown is in stop.c. */
#include "node/core/worker.h"

#include <stdlib.h>
#include <unistd.h>

#include "engines/engines.h"
#include "node/core/commands.h"
#include "node/core/conn_memory.h"
#include "node/core/push.h"
#include "node/core/worker_priv.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/commit_wait.h"
#include "shard/base/log.h"
#include "shard/base/memory/huge.h"
#include "shard/base/num.h"
#include "shard/exec/engines.h"
#include "shard/journal/checkpoint.h"
#include "shard/script/script.h"

static _Thread_local struct worker *self;

struct worker *worker_self(void)
{
    return self;
}

uint64_t node_txid(struct worker *w)
{
    static_assert(SHARDS_MAX <= 64, "the shard is the low 6 bits");
    return ++w->txids << 6 | w->index;
}

void worker_adopt(struct worker *w, int fd, uint32_t kind)
{
    if (likely(w->stage == WORKER_RUNS)) {
        (void)conn__open(w, fd, kind);
        return;
    }
    (void)close(fd); /* The socket was accepted just before shutdown began. */
    atomic_fetch_sub_explicit(&node.clients, 1, memory_order_relaxed);
}

#define HELD_UP_NS (100 * UINT64_C(1000000))

bool worker_is_held_up(const struct worker *w)
{
    uint64_t at_ns = atomic_load(&w->script.held_up_ns);
    return at_ns != 0 && clock_mono_ns(&clock_real) - at_ns < HELD_UP_NS;
}

void worker_each_conn(struct worker *w, void (*fn)(struct conn *c, void *ctx), void *ctx)
{
    for (uint32_t i = 0; i < w->conns_cap; i++)
        if (w->conns[i] != NULL) fn(w->conns[i], ctx);
}

/* ---- one iteration of the event loop (docs/internals/life-of-a-command.md) */

/* The connections that need conn__settle() at the end of this iteration, in the order in which
 * they were served. Those not reached in this iteration go first in the next. */
struct touched {
    struct conn *head, **tail;
};

static void touch(struct touched *t, struct conn *c)
{
    c->touched_next = NULL;
    *t->tail = c;
    t->tail = &c->touched_next;
}

/* The arguments of a batch can take fifteen times its input, with the prefixes of workspaces. */
#define BATCH_BYTES (128u << 10)

/* Parses a fair share of requests from each ready connection until the batch is full.
 * Connections that have had their share move to the touched list. */
static void fill_batch(struct worker *w, struct touched *touched)
{
    for (size_t bytes = 0; w->ready_head != NULL && bytes < BATCH_BYTES;) {
        struct conn *c = w->ready_head;
        if (!conn__fill(w, c)) return;
        w->ready_head = c->ready_next;
        if (w->ready_head == NULL) w->ready_tail = &w->ready_head;
        touch(touched, c);
        bytes += c->iteration_bytes;
    }
}

/* Ends the iteration for each connection: saves its leftover input, requeues it if it has more,
 * and finishes closing it if it was closed. */
static void settle(struct conn *touched)
{
    while (touched != NULL) {
        struct conn *c = touched;
        touched = c->touched_next;
        c->flags &= ~(uint32_t)CONN_READY;
        if (c->flags & CONN_CLOSING) {
            io_stream_close(c->io, &c->stream);
            continue;
        }
        bool stalled = c->parsed != c->consumed;
        if (stalled) c->parser = (struct resp_parser){.resume_at = 0};
        bool more = !c->drained || stalled;
        conn__settle(c);
        if (more && c->in.len > 0) conn__ready(c);
        if (c->in.len > 0 || (c->flags & CONN_RECV_PAUSED)) conn__throttle(c);
        if (unlikely(c->flags & CONN_EOF)) conn__close_if_drained(c);
    }
}

/* Returns true if another worker has sent this one a message, or awaits one. */
static bool is_in_touch(const struct worker *w)
{
    return (w->in_touch | atomic_load(&w->mail)) != 0;
}

static void run_batches(struct worker *w, struct touched *touched)
{
    uint64_t start_ns = clock_mono_ns(w->shard.reactor.clock);
    bool is_cut;
    do {
        w->batch_count = 0;
        w->batch_id++;
        struct arena_mark mark = arena_mark(&w->args);
        if (is_in_touch(w)) dispatch_take_requests(w);
        fill_batch(w, touched);
        is_cut = w->ready_head != NULL;
        if (block_noted(w)) block_take(w);
        if (w->batch_count > 0) dispatch_run(w);
        arena_rewind(&w->args, mark);
    } while ((w->batch_count == BATCH_MAX || is_cut) &&
             clock_mono_ns(w->shard.reactor.clock) - start_ns <
                 (uint64_t)ITERATION_BUDGET_US * 1000);
}

static void flush_dirty(struct worker *w)
{
    while (w->dirty != NULL) {
        struct conn *c = w->dirty;
        w->dirty = c->dirty_next;
        c->flags &= ~(uint32_t)CONN_DIRTY;
        conn_flush(c);
    }
}

/* ---- Following the cut over all WALs */

static void wake_shards(uint64_t shards)
{
    for (; shards != 0; shards &= shards - 1)
        reactor_wake(&node.workers[__builtin_ctzll(shards)]->shard.reactor);
}

static void release(struct worker *w)
{
    if (unlikely(w->refuses || w->shard.wal_failed)) commit_wait_watch_wal(w);
    if (commit_wait_holds(w)) commit_wait_look(w);
}

void worker_look_at_cut(struct worker *w)
{
    if (shard_look_at_cut(&w->shard)) release(w);
}

void worker_settle_cut(void)
{
    wake_shards(journal_track_settle(node.track) & ~worker_holds(self));
}

void worker__log_moved(struct worker *w)
{
    struct shard *s = &w->shard;
    /* Do not wake the shards whose run tokens this thread holds. Their cut is checked when they are
     * given back. */
    wake_shards(shard_log_moved(s) & ~worker_holds(self));
    if (unlikely(s->awaits_commit) && !journal_makes_wait(s->journal))
        shard_set_awaits_commit(s, false);
    release(w);
}

void worker__set_policy(struct worker *w, enum journal_fsync fsync)
{
    struct shard *s = &w->shard;
    bool always = fsync == JOURNAL_ALWAYS;
    journal_set_fsync(s->journal, fsync);
    shard_set_awaits_commit(s, (always || s->awaits_commit) && journal_makes_wait(s->journal));
    worker__log_moved(w);
}

void worker_policy_changed(struct worker *w)
{
    worker__set_policy(w, config.appendfsync);
}

/* At the start of an iteration, checks whether the cut has advanced or some WAL has failed. On a
 * failure, the replies that wait for the cut fail once, and no new reply waits for it until the
 * WAL recovers (shard_commit_lsn()). */
static void look_at_cut(struct worker *w)
{
    struct shard *s = &w->shard;
    bool lifts = s->wal_failed && !w->wal_had_failed;
    w->wal_had_failed = s->wal_failed;
    if (unlikely(lifts) && s->tail.unfinished) worker__fail_commit_waits(w);
    worker_look_at_cut(w);
}

/* The clocks are reread after this many ticks of clock_ticks(), so that a TTL set after a slow
 * command does not count from a stale time. A tick is a nanosecond or less. */
#define CLOCK_TICKS_MAX (UINT64_C(1) << 20)

static void clocks_are_read(struct worker *w)
{
    w->read_ticks = w->shard.ticks;
    w->due_ticks = w->read_ticks + CLOCK_TICKS_MAX;
}

void worker_read_clocks(struct worker *w)
{
    struct shard *s = &w->shard;
    reactor_read_clocks(&s->reactor);
    if (reactor_now_ms(&s->reactor) > s->run.now_ms) s->run.now_ms = reactor_now_ms(&s->reactor);
    s->ticks = clock_ticks();
    clocks_are_read(w);
}

__attribute__((noinline)) void worker_see_to_due(struct worker *w)
{
    if (w->shard.ticks > w->read_ticks + CLOCK_TICKS_MAX) worker_read_clocks(w);
    w->due_ticks = w->read_ticks + CLOCK_TICKS_MAX;
    if (block_has_kept(w)) block_serve_kept(w);
    if (w->borrowed != 0) borrow_give_back_in_time(w);
}

void worker_later(struct worker *w, module_step *work)
{
    assert(worker_is_held(w));
    buf_add(&w->later, &work, sizeof work);
}

COLD static void run_later(struct worker *w)
{
    struct buf due = w->later;
    buf_init(&w->later, MEM_NODE);
    for (size_t i = 0; i < due.len / sizeof(module_step *); i++)
        ((module_step **)(void *)due.data)[i](w);
    buf_free(&due);
}

static void begin_iteration(struct worker *w)
{
    if (unlikely(atomic_load(&w->hold.callers) != 0))
        wake_shards(atomic_exchange(&w->hold.callers, 0));
    if (hold_is_wanted(w)) {
        hold_yield(w);
        reactor_read_clocks(&w->shard.reactor);
    }
    shard_begin_iteration(&w->shard);
    clocks_are_read(w);
}

static void pass(void *ctx)
{
    struct worker *w = ctx;
    struct touched touched = {.tail = &touched.head}, unreached = {.tail = &unreached.head};
    begin_iteration(w);
    look_at_cut(w);
    if (shard_has_ready(&w->shard))
        /* Serve blocked clients whose keys another thread has made ready, or that could not be
         * served earlier because the WAL was full. */
        shard_serve_waiters(&w->shard);
    if (unlikely(w->shard.has_woken_engine)) engines_run_remote_wakes(&w->shard);
    MODULES_RUN(iteration_begin, w);
    if (is_in_touch(w)) dispatch_take_answers(w);
    if (unlikely(w->queue.first != NULL)) dispatch_resume_queue(w);
    MODULES_RUN(go_on, w);
    if (unlikely(inbox_pending(&w->sockets))) listen_take_assigned(w);
    run_batches(w, &touched);
    block_end_batches(w);
    if (unlikely(w->later.len > 0)) run_later(w);
    MODULES_RUN(iteration_end, w);
    borrow__give_back(w);
    /* Connections still on the ready list ran out of time. Their leftover input must be saved
     * too. */
    for (struct conn *c = w->ready_head; c != NULL; c = c->ready_next)
        /* A connection that already ran some commands in this iteration goes to the back of the
         * queue. */
        touch(c->iteration_commands > 0 ? &touched : &unreached, c);
    w->ready_head = NULL;
    w->ready_tail = &w->ready_head;
    settle(unreached.head);
    settle(touched.head);
    shard_end_iteration(&w->shard);
    release(w);
    if (w->in_touch != 0 || w->publish_due || block_served(w) || push_waits(w)) dispatch_publish(w);
    flush_dirty(w);
    MODULES_RUN(replies_sent, w);
    w->shard.reactor.is_patient = w->conns_count == 0 && !w->shard.awaits_commit;
}

static bool pending(void *ctx)
{
    struct worker *w = ctx;
    return w->ready_head != NULL || block_noted(w) ||
           ((is_in_touch(w) || w->queue.first != NULL) && dispatch_pending(w)) ||
           hold_is_wanted(w) || inbox_pending(&w->sockets) || shard_cut_moved(&w->shard) ||
           w->later.len > 0 || w->shard.has_woken_engine ||
           (commit_wait_holds(w) && commit_wait_pending(w)) || atomic_load(&w->hold.callers) != 0 ||
           modules_pending(w);
}

static bool expecting(void *ctx)
{
    const struct worker *w = ctx;
    return w->outstanding > 0 || w->shard.tail.unfinished;
}

/* ---- Reacting to events of the WAL */

static void on_durable(void *ctx, uint64_t lsn)
{
    (void)lsn;
    worker__log_moved(ctx);
}

static void on_written(void *ctx)
{
    struct worker *w = ctx;
    struct shard *s = &w->shard;
    if (unlikely(!s->awaits_commit && w->stage == WORKER_RUNS && journal_makes_wait(s->journal)))
        /* The WAL may have no space for the next iteration, so replies start to wait for it. */
        shard_set_awaits_commit(s, true);
    worker__log_moved(w);
}

/* Called in the middle of a command whose WAL records exceed the prepared space. Its reply and
 * all later ones wait until the kernel has their effects. */
static void on_overflow(void *ctx)
{
    struct worker *w = ctx;
    if (journal_makes_wait(w->shard.journal)) shard_set_awaits_commit(&w->shard, true);
}

void worker__fail_commit_waits(struct worker *w)
{
    commit_wait_fail(w, shard_bit(w->index));
    /* The errors are sent in the next iteration, so make sure that one comes soon. */
    io_wake(w->shard.io);
}

void worker__give_up_commit_waits(struct worker *w)
{
    struct shard *s = &w->shard;
    shard_set_awaits_commit(s, s->awaits_commit && journal_makes_wait(s->journal));
    worker__fail_commit_waits(w);
}

/* Tells all workers that w's WAL has failed or recovered. Transactions with records in a failed
 * WAL may never complete, so other shards must not wait for them. */
static void break_log(struct worker *w, bool broken)
{
    if (node.track == NULL) return;
    journal_track_break(node.track, w->index, broken);
    for (uint32_t i = 0; i < node.shards; i++)
        if (i != w->index) reactor_wake(&node.workers[i]->shard.reactor);
}

/* Called when the WAL starts or stops refusing writes. A WAL that is out of space may later fail
 * permanently, but it counts only once in `refusing`. */
static void on_refuse(void *ctx, bool on, enum rc rc)
{
    struct worker *w = ctx;
    bool first = on && !w->refuses;
    if (on && rc == RC_IO) worker__give_up_commit_waits(w);
    w->refuses = on;
    if (!on) {
        /* Restore the commit waits before admitting writes again. The failure path below uses
         * the opposite order, so that an admitted write always has its commit wait. */
        commit_wait_watch_wal(w);
        break_log(w, false);
        atomic_fetch_sub_explicit(&node.shared.refusing, 1, memory_order_release);
        log_notice("journal", "the WAL of shard %u{shard} is writable again", w->index);
        return;
    }
    /* Keep RC_IO: a temporary error must not replace a permanent one. */
    if (atomic_load_explicit(&node.shared.refuse_rc, memory_order_relaxed) != RC_IO)
        atomic_store_explicit(&node.shared.refuse_rc, (uint32_t)rc, memory_order_relaxed);
    if (first) atomic_fetch_add_explicit(&node.shared.refusing, 1, memory_order_release);
    break_log(w, true);
    log_warning("journal",
                "the WAL of shard %u{shard} cannot be written (%s{error}): all shards refuse "
                "writes and still "
                "serve reads. Check the disk of the data directory",
                w->index, rc_text(rc));
}

/* ---- Upkeep, once a second */

#define PART_REPLY_KEEP_BYTES (64u << 10)

static void sample_ops(struct worker *w, int64_t now_ms)
{
    struct ops_sample *o = &w->ops;
    const struct shard_stats *s = &w->shard.stats;
    uint64_t elapsed = now_ms > o->at_ms ? (uint64_t)(now_ms - o->at_ms) : 1;
    stat_set(&o->commands_per_s, (s->commands - o->commands) * 1000 / elapsed);
    stat_set(&o->in_per_s, (s->net_in_bytes - o->in_bytes) * 1000 / elapsed);
    stat_set(&o->out_per_s, (s->net_out_bytes - o->out_bytes) * 1000 / elapsed);
    o->commands = s->commands;
    o->in_bytes = s->net_in_bytes;
    o->out_bytes = s->net_out_bytes;
    o->at_ms = now_ms;
}

static void cron_conn(struct conn *c, void *ctx)
{
    const int64_t *now_ms = ctx;
    conn__cron(c, *now_ms);
}

static void rest_mailboxes(struct worker *w)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if (i != w->index) {
            mailbox_rest(w->peers[i].requests_out);
            mailbox_rest(w->peers[i].answers_out);
        }
}

static void cron(struct timer *t)
{
    struct worker *w = container_of(t, struct worker, cron);
    int64_t now_ms = reactor_now_ms(&w->shard.reactor);
    /* Fire on a whole second, so that a sleeping thread wakes only once for all its periodic
     * timers. */
    timer_arm(w->shard.reactor.timers, t,
              (reactor_mono_ms(&w->shard.reactor) + 1500) / 1000 * 1000);
    if (unlikely(atomic_load_explicit(&node.cron_paused, memory_order_relaxed))) return;
    sample_ops(w, now_ms);
    if (w->index == 0 && !node_loading()) huge_pages_start_if_useful();
    rest_mailboxes(w);
    worker_each_conn(w, cron_conn, &now_ms);
    buf_shrink(&w->part_reply, PART_REPLY_KEEP_BYTES);
    flush_dirty(w);
    FOR_MODULES(p, cron)
    p->cron(w, now_ms);
}

/* ---- Starting a worker */

struct worker *worker_new(uint32_t index)
{
    struct worker *w = mem_alloc_aligned(MEM_CONN, 64, sizeof *w);
    memset(w, 0, sizeof *w);
    w->index = index;
    w->ready_tail = &w->ready_head;
    w->queue.tail = w->queue.front = &w->queue.first;
    w->held_pushes_tail = &w->held_pushes;
    buf_init(&w->later, MEM_NODE);
    w->batch = mem_alloc(MEM_CONN, BATCH_MAX * sizeof *w->batch);
    arena_init(&w->args);
    buf_init(&w->part_reply, MEM_REPLY);
    w->cron = (struct timer){.fire = cron};
    modules_make(w);
    return w;
}

void worker_link(struct worker *a, struct worker *b)
{
    struct mailbox *requests = mailbox_new(MAILBOX_BYTES), *answers = mailbox_new(MAILBOX_BYTES);
    a->peers[b->index].worker = b;
    a->peers[b->index].requests_out = b->peers[a->index].requests_in = requests;
    a->peers[b->index].answers_in = b->peers[a->index].answers_out = answers;
}

/* Enables CPU sampling for tests/bench/growth.py. It is not meant for operators, so it has no
 * setting. */
static void measure_iterations(struct reactor *r)
{
    const char *text = getenv("MOON_PASS_CPU_EVERY");
    uint64_t every = 0;
    if (text != NULL && num_parse_u64(bytes_of(text), &every) && every <= UINT32_MAX)
        r->iteration_cpu_every = (uint32_t)every;
}

static bool start(struct worker *w)
{
    const char *why_not_uring = NULL;
    struct io *io;
    struct io_opts io_opts = {.kind = config.io,
                              .entries = 1024,
                              .buffers = receive_buffers_for_memory(),
                              .buffer_bytes = RECEIVE_BUFFER_BYTES};
    enum rc rc = io_open(&io_opts, &io, &why_not_uring);
    if (rc != RC_OK) {
        log_warning("start",
                    "shard %u{shard}: no way to do input and output: %s{error}%s%s{reason}",
                    w->index, rc_text(rc), why_not_uring != NULL ? ": " : "",
                    why_not_uring != NULL ? why_not_uring : "");
        return false;
    }
    if (why_not_uring != NULL) atomic_store(&node.why_epoll, why_not_uring);
    struct shard_opts opts = {.index = w->index,
                              .count = node.shards,
                              .databases = (uint16_t)config.databases,
                              .shared = &node.shared,
                              .by_opcode = commands_by_opcode(),
                              .opcodes = commands_opcodes(),
                              .cmd_count = commands_count(),
                              .engines = engines};
    /* Timers and tasks have effects too, such as the DEL of an expired key. The PSYNC stream must have
     * them before a borrower can write the same keys. */
    struct reactor_handler handler = {.ctx = w,
                                      .pass = pass,
                                      .pending = pending,
                                      .expecting = expecting,
                                      .before_lending = dispatch_flush_feed};
    for (uint32_t i = 0; i < COUNT_OF(w->shard_of_block); i++)
        w->shard_of_block[i] = (uint8_t)slot_shard((uint16_t)(i * SLOT_BLOCK), node.shards);
    shard_init(&w->shard, &opts, io, &clock_real, handler);
    w->shard.reactor.lendable = node.shards > 1;
    measure_iterations(&w->shard.reactor);
    w->shard.reactor.spin_us = config.io_busy_poll_us > 50 ? config.io_busy_poll_us : 50;
    return modules_open(w);
}

static struct journal_events events_for(struct worker *w)
{
    return (struct journal_events){.ctx = w,
                                   .on_durable = on_durable,
                                   .on_written = on_written,
                                   .on_overflow = on_overflow,
                                   .on_refuse = on_refuse};
}

static void take_log(struct worker *w, struct journal *j)
{
    uint64_t txids = journal_set_txid(node.journal_set) >> 6;
    /* The setting may have changed since the directory was opened. */
    journal_set_fsync(j, config.appendfsync);
    if (txids > w->txids) w->txids = txids;
    w->behind_lsn = 0;
    shard_set_journal(&w->shard, j, config.appendfsync == JOURNAL_ALWAYS);
    shard_set_track(&w->shard, node.track);
}

void worker__begin_log(struct worker *w, int dir_fd)
{
    struct journal_events events = events_for(w);
    take_log(w, journal_open_beside(node.journal_set, w->index, w->shard.io,
                                    w->shard.reactor.timers, &events, dir_fd));
}

bool worker__open_log(struct worker *w)
{
    if (node.journal_set == NULL) return true;
    struct journal_events events = events_for(w);
    struct journal *j;
    enum rc rc =
        journal_open(node.journal_set, w->index, w->shard.io, w->shard.reactor.timers, &events, &j);
    if (rc != RC_OK) {
        log_warning("journal", "cannot open the WAL of shard %u{shard}: %s{error}", w->index,
                    rc_text(rc));
        return false;
    }
    take_log(w, j);
    return true;
}

void *worker_main(void *arg)
{
    struct worker_start *s = arg;
    struct worker *w = s->worker;
    self = w;
    s->ok = start(w);
    (void)pthread_barrier_wait(s->made);
    (void)pthread_barrier_wait(s->checked);
    if (!*s->go) return NULL;
    reactor_arm(&w->shard.reactor, &w->cron, 1000);
    FOR_MODULES(p, load_shard)
    p->load_shard(w);
    reactor_run(&w->shard.reactor);
    worker__stop(w);
    listen_take_assigned(w);
    modules_close(w);
    script_close(&w->shard);
    return NULL;
}
