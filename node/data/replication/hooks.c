/* node/data/replication/hooks.c: connects replication to the workers' event loops. Each worker has one
 * atomic word of wake-up reasons (hooks.h), which it handles at the end of an iteration. */
#include "node/data/replication/hooks.h"

#include <ctype.h>

#include "node/core/conn_memory.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/backlog.h"
#include "node/data/replication/psync/control.h"
#include "node/data/replication/psync/failover_cmd.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/psync/follow.h"
#include "node/data/replication/psync/replicas.h"
#include "node/data/replication/psync/staging.h"
#include "node/data/replication/role.h"
#include "node/data/replication/wait.h"
#include "node/operator/admin/memory.h"
#include "node/operator/admin/pause.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/block.h"

static _Atomic uint32_t *due_of(const struct worker *w)
{
    return module_state(w, replication);
}

void replication_wake(uint64_t workers, enum replication_wake why)
{
    for (workers &= UINT64_MAX >> (64 - node.shards); workers != 0; workers &= workers - 1) {
        struct worker *w = node.workers[__builtin_ctzll(workers)];
        module_use(MODULE_replication);
        if (atomic_fetch_or(due_of(w), why) == 0) reactor_wake(&w->shard.reactor);
    }
}

/* Disconnects a client blocked in a write command such as BLPOP, because serving it would make
 * the replica write on its own. */
static void release_writer(struct conn *c, void *error)
{
    const struct request *rq = block_request(c);
    if (rq != NULL && (rq->spec->flags & CMD_WRITE) && block_let_go(c, *(struct bytes *)error))
        conn_close_after_reply(c);
}

void role_release_writers(struct worker *w, const char *error)
{
    assert(worker_is_self(w));
    struct bytes text = bytes_of(error);
    worker_each_conn(w, release_writer, &text);
}

static void on_demoted(struct worker *w)
{
    assert(worker_is_self(w));
    role_release_writers(w, WAIT_DEMOTED);
    if (w->index != 0 || !config.cluster_enabled) return;
    /* Start a new PSYNC stream: changes that arrive by cluster replication are not added to the
     * old one. */
    backlog_lock();
    backlog_restart(NULL, backlog.ring.end);
    backlog_unlock();
}

static bool pending(const struct worker *w)
{
    return atomic_load(due_of(w)) != 0;
}

/* Handles the pending wake-up reasons. It is not inlined, so that an iteration without any costs
 * only one test. */
__attribute__((noinline)) static void see_to_due(struct worker *w)
{
    assert(worker_is_self(w));
    /* Flush first, so that this worker's replicas get the effects in this iteration. */
    dispatch_flush_feed();
    uint32_t due = atomic_exchange(due_of(w), 0);
    if (due & WAKE_DEMOTED) on_demoted(w);
    if (due & (WAKE_DEMOTED | WAKE_WAITERS)) wait_check(w);
    if ((due & WAKE_SYNC) && w->shard.journal != NULL) journal_sync_now(w->shard.journal);
    if (due & WAKE_STAGING) staging_wake(w);
    if (due & WAKE_CONTROL) control_step(w);
    if (due & WAKE_REPLICAS) replicas_send(w);
}

static void end_iteration(struct worker *w)
{
    if (unlikely(pending(w))) see_to_due(w);
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    replicas_cron(w);
    if (w->index == 0) control_cron();
}

static bool open_module(struct worker *w)
{
    staging_open(w);
    return w->index != 0 || control_open();
}

static bool has_pending_work(const struct worker *w)
{
    follow_notify();
    return follow_has_threads() || replicas_have_unsent(w);
}

static void close_module(struct worker *w)
{
    (void)w;
    feed_close();
}

static struct replication_memory memory_of_stream(void)
{
    uint64_t kept = role_kept_bytes(), most = replication_opts.backlog_bytes;
    return (struct replication_memory){.backlog = kept < most ? kept : most,
                                       .replicas = kept < most ? 0 : kept - most};
}

static bool init(void)
{
    memory_of_replication = memory_of_stream;
    script_host.refuse_script = role_script_refusal;
    return true;
}

/* During FAILOVER, writes are paused rather than refused, because the failover may still be
 * aborted. */
static enum admission admit(struct conn *c, struct request *rq)
{
    if (failover_runs() && pause_admits(c, rq) == ADMISSION_WAIT) return ADMISSION_WAIT;
    return role_admits(c, rq) ? ADMISSION_RUN : ADMISSION_REFUSED;
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    t->replica = replicas_has(c);
}

const struct worker_module replication_module = {.on_demand = true,
                                                 .state_bytes = sizeof(uint32_t),
                                                 .open = open_module,
                                                 .iteration_end = end_iteration,
                                                 .pending = pending,
                                                 .cron = cron,
                                                 .conn_closed = replicas_forget,
                                                 .has_pending_work = has_pending_work,
                                                 .close = close_module,
                                                 .init = init,
                                                 .admit[ADMIT_ROLE] = admit,
                                                 .admit_call[CALL_ROLE] = role_refuses_call,
                                                 .conn_describe = describe,
                                                 .kill_primary_link = follow_reconnect};

/* ---- shared helpers */

bool replication_read_host(struct bytes text, char out[static ROLE_HOST_BYTES])
{
    if (text.len == 0 || text.len >= ROLE_HOST_BYTES) return false;
    for (size_t i = 0; i < text.len; i++)
        if (!isalnum(text.data[i]) && memchr(".-_:%", text.data[i], 5) == NULL) return false;
    memcpy(out, text.data, text.len);
    out[text.len] = 0;
    return true;
}

bool replication_read_port(struct bytes text, uint32_t *out)
{
    uint64_t port;
    if (!num_parse_u64(text, &port) || port > UINT16_MAX) return false;
    *out = (uint32_t)port;
    return true;
}

bool replication_memory_fits(uint64_t more_bytes)
{
    uint64_t most = process_memory_bytes(clock_wall_us(&clock_real) / 1000);
    return mem_live_bytes_all() + more_bytes < most - most / 10;
}
