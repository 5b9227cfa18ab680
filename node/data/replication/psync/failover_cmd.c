/* node/data/replication/psync/failover_cmd.c: the FAILOVER command and its phases (see
 * failover_cmd.h). The state changes only while all shards are paused. */
#include "node/data/replication/psync/failover_cmd.h"

#include <strings.h>

#include "node/data/replication/hooks.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/backlog.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/psync/follow.h"
#include "node/operator/admin/pause.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"

/* The longest that FAILOVER waits for in-flight requests to finish. Reads could otherwise keep the
 * shards busy forever. */
#define DRAIN_MS 1000

enum phase { NONE, WAITS, SWITCHES, REFUSED };
static _Atomic uint32_t phase;
static struct plan {
    char host[ROLE_HOST_BYTES]; /* The target, or empty for any replica. */
    uint32_t port;
    int64_t begin_ms, timeout_ms; /* timeout_ms is 0 without a timeout. */
    bool force;
} plan;

bool failover_runs(void)
{
    return atomic_load(&phase) != NONE;
}

const char *failover_state(void)
{
    if (!failover_runs()) return "no-failover";
    return atomic_load(&phase) == WAITS ? "waiting-for-sync" : "failover-in-progress";
}

/* Moves to the next phase, or to NONE from any phase. The phase and the plan change only under
 * the barrier. */
static void set_phase(enum phase next)
{
    assert(workers_are_paused() && (next == NONE ? phase != NONE : next == phase + 1));
    atomic_store(&phase, next);
}

static void set_running(bool on)
{
    pause_writes(on);
    set_phase(on ? WAITS : NONE);
    pause_look_everywhere();
    replication_wake(1, WAKE_CONTROL);
}

static void give_up(const char *why)
{
    log_warning("replication", "FAILOVER is aborted: %s{reason}", why);
    follow_stop();
    set_running(false);
}

struct search {
    const struct plan *plan;
    uint64_t offset;
    bool any, named, found;
    struct role_replica target;
};

static void consider(void *ctx, const struct role_replica *r)
{
    struct search *s = ctx;
    const struct plan *p = s->plan;
    s->any = true;
    if (p->host[0] != 0 && (r->port != p->port || strcasecmp(r->host, p->host) != 0)) return;
    s->named = true;
    if (s->found || r->state != ROLE_ONLINE || r->port == 0 || r->offset < s->offset) return;
    s->found = true;
    s->target = *r;
}

/* Returns true if no request is in flight. Writes admitted before the pause may still be on
 * their way to another shard. */
static bool are_shards_idle(void)
{
    assert(workers_are_paused());
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct worker *w = node.workers[i];
        if (w->outstanding > 0 || w->returned > 0) return false;
    }
    return true;
}

void failover_step(void)
{
    assert(workers_are_paused());
    struct role_mark mark;
    if (atomic_load(&phase) == REFUSED) give_up("the target cannot be reached, or refuses");
    if (atomic_load(&phase) != WAITS) return;
    assert(!role_is_replica());
    int64_t waited_ms = replication_now_ms() - plan.begin_ms;
    bool late = plan.timeout_ms > 0 && waited_ms >= plan.timeout_ms;
    feed_mark(&mark);
    /* The target replica must have the whole stream, including PINGs, or the partial resync after
     * the switch fails. */
    struct search s = {.plan = &plan, .offset = role_offset()};
    if (mark.ticket > s.offset) s.offset = mark.ticket;
    if (are_shards_idle() || waited_ms >= DRAIN_MS) role_each_replica(consider, &s);
    if (s.found || (late && plan.force)) {
        set_phase(SWITCHES);
        follow_start(s.found ? s.target.host : plan.host, s.found ? s.target.port : plan.port,
                     true);
    } else if (late) {
        give_up("no replica caught up in time");
    }
}

void failover_answered(bool accepted)
{
    assert(atomic_load(&phase) == SWITCHES && role_is_replica());
    if (accepted)
        set_running(false);
    else
        set_phase(REFUSED);
}

const char *failover_accept(struct bytes id)
{
    const char *error = NULL;
    if (config.cluster_enabled) return "ERR FAILOVER not allowed in cluster mode.";
    if (!barrier_begin(worker_self())) return STOPS_ERROR;
    if (!role_is_replica())
        error = "ERR PSYNC FAILOVER can't be sent to a master.";
    else if (!bytes_is(id, backlog.id))
        error = "ERR PSYNC FAILOVER replid must match my replid.";
    else
        follow_stop();
    barrier_end();
    return error;
}

/* ---- The command. Each helper returns the error, or NULL. */

static const char *read_plan(const struct call *c, struct plan *p)
{
    for (uint32_t i = 1; i < c->argc; i++) {
        if (bytes_is(c->argv[i], "timeout") && i + 1 < c->argc && p->timeout_ms == 0) {
            if (!num_parse_i64(c->argv[++i], &p->timeout_ms)) return ERR_NOT_INT;
            if (p->timeout_ms <= 0) return "ERR FAILOVER timeout must be greater than 0";
        } else if (bytes_is(c->argv[i], "to") && i + 2 < c->argc && p->host[0] == 0) {
            if (!replication_read_host(c->argv[++i], p->host)) return ERR_SYNTAX;
            if (!replication_read_port(c->argv[++i], &p->port)) return ERR_NOT_INT;
        } else if (bytes_is(c->argv[i], "force") && !p->force) {
            p->force = true;
        } else {
            return ERR_SYNTAX;
        }
    }
    return NULL;
}

static const char *begin(const struct call *c)
{
    assert(workers_are_paused());
    struct plan p = {.begin_ms = replication_now_ms()};
    struct search s = {.plan = &p};
    const char *error = read_plan(c, &p);
    if (error != NULL) return error;
    if (failover_runs()) return "ERR FAILOVER already in progress.";
    if (role_is_replica()) return "ERR FAILOVER is not valid when server is a replica.";
    role_each_replica(consider, &s);
    if (!s.any) return "ERR FAILOVER requires connected replicas.";
    if (p.force && (p.timeout_ms == 0 || p.host[0] == 0))
        return "ERR FAILOVER with force option requires both a timeout and target HOST and IP.";
    if (!s.named) return "ERR FAILOVER target HOST and PORT is not a replica.";
    if (p.host[0] != 0 && !s.found) return "ERR FAILOVER target replica is not online.";
    plan = p;
    set_running(true);
    return NULL;
}

static const char *run(const struct call *c)
{
    if (config.cluster_enabled)
        return "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.";
    if (c->argc != 2 || !bytes_is(c->argv[1], "abort")) return begin(c);
    if (!failover_runs()) return "ERR No failover in progress.";
    give_up("FAILOVER ABORT");
    return NULL;
}

void failover_run(struct call *c)
{
    const char *error = STOPS_ERROR;
    if (barrier_begin(call_conn(c)->worker)) {
        error = run(c);
        barrier_end();
    }
    if (error != NULL)
        reply_error(c->reply, error);
    else
        reply_ok(c->reply);
}
