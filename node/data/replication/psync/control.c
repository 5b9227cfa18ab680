/* node/data/replication/psync/control.c: worker 0's node-wide PSYNC work (see control.h). When there
 * is any, it pauses all shards, does one slice and releases them. */
#include "node/data/replication/psync/control.h"

#include "node/data/persistence/saving.h"
#include "node/data/replication/hooks.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/backlog.h"
#include "node/data/replication/psync/failover_cmd.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/psync/follow.h"
#include "node/data/replication/psync/replicas.h"
#include "node/data/replication/psync/snapshot.h"
#include "node/data/replication/psync/staging.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/ask.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"

#define AGAIN_MS 5u

static void on_timer(struct timer *t)
{
    (void)t;
    replication_wake(1, WAKE_CONTROL);
}

static void step_after(struct worker *w, uint32_t ms)
{
    assert(worker_is_self(w) && w->index == 0);
    static struct timer timer = {.fire = on_timer};
    if (!timer_armed(&timer)) reactor_arm(&w->shard.reactor, &timer, ms);
}

static bool is_backlog_unused(void)
{
    int64_t ttl_s = replication_opts.backlog_ttl_s;
    if (dispatch_feed == NULL || role_is_replica() || ttl_s == 0 || saving_now() != NULL)
        return false;
    backlog_lock();
    bool unused =
        backlog.replicas == NULL && (replication_now_ms() - backlog.used_ms) / 1000 >= ttl_s;
    backlog_unlock();
    return unused;
}

static void free_backlog(void)
{
    assert(!role_is_replica() && saving_now() == NULL);
    feed_switch(false);
    backlog_lock();
    backlog_restart(NULL, backlog.ring.end);
    backlog_unlock();
}

/* Runs a slice of the job that the link to the primary has submitted. The memory and string size
 * limits are lifted meanwhile, because a replica must hold whatever its primary holds. */
static enum job_result run_job(struct worker *w)
{
    enum shard_pressure pressure[SHARDS_MAX];
    uint32_t count = node.shards;
    uint64_t string_max = atomic_exchange(&node.shared.string_bytes_max, STRING_BYTES_MAX);
    struct arena_mark mark = arena_mark(&w->args);
    for (uint32_t i = 0; i < count; i++) {
        pressure[i] = w->cross.shard[i]->pressure;
        w->cross.shard[i]->pressure = PRESSURE_NONE;
    }
    feed_mute(true);
    if (staging_needs_sweep()) staging_sweep(w);
    enum job_result result = follow_run_job(w);
    assert(!w->cross.in_tx);
    feed_mute(false);
    for (uint32_t i = 0; i < count; i++)
        w->cross.shard[i]->pressure = pressure[i];
    arena_rewind(&w->args, mark);
    atomic_store(&node.shared.string_bytes_max, string_max);
    return result;
}

/* Does the pending work while all shards are paused, then releases them. */
static void work_on_all(struct worker *w)
{
    assert(w->index == 0 && workers_are_paused());
    if (is_backlog_unused()) free_backlog();
    failover_step();
    enum job_result result = follow_has_job() && ask_holds_replay(false) ? JOB_SOON : run_job(w);
    cross_serve(&w->cross);
    cross_leave_all(w);
    if (result == JOB_DONE) follow_notify();
    if (result == JOB_MORE) replication_wake(1, WAKE_CONTROL);
    if (result == JOB_SOON) step_after(w, 1);
    if (result == JOB_LATER || failover_runs()) step_after(w, AGAIN_MS);
}

void control_step(struct worker *w)
{
    assert(worker_is_self(w) && w->index == 0);
    if (node_loading() || atomic_load(&node.stopping)) return;
    if (!snapshot_begin(w)) step_after(w, AGAIN_MS);
    bool wanted =
        follow_has_job() || failover_runs() || staging_needs_sweep() || is_backlog_unused();
    if (wanted && cross_take_all(w)) work_on_all(w);
}

void control_cron(void)
{
    assert(worker_is_self(node.workers[0]));
    static uint32_t seconds;
    role_count_replicas();
    if (++seconds % replication_opts.ping_s == 0 && !failover_runs()) feed_ping();
    if (staging_needs_sweep() || is_backlog_unused()) replication_wake(1, WAKE_CONTROL);
}

static uint64_t kept_bytes(void)
{
    backlog_lock();
    uint64_t bytes = backlog.ring.end - backlog.ring.begin;
    backlog_unlock();
    return bytes;
}

bool control_open(void)
{
    assert(worker_is_self(node.workers[0]) && node_loading());
    static const struct role_source source = {.primary = follow_primary,
                                              .each_replica = replicas_each,
                                              .offset = replicas_offset,
                                              .kept_bytes = kept_bytes,
                                              .mark = feed_mark,
                                              .count = replicas_count};
    backlog_lock();
    backlog_restart(NULL, 0);
    backlog_unlock();
    role_add_source(&source);
    if (replication_opts.host[0] == 0) return true;
    if (config.cluster_enabled) {
        log_warning("start", "replicaof is not allowed in cluster mode: use CLUSTER REPLICATE");
        return false;
    }
    follow_start(replication_opts.host, replication_opts.port, false);
    return true;
}
