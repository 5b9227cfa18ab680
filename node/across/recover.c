/* node/across/recover.c: finishes the parts whose coordinator is gone, on worker 0. A sweep finds
 * them, and each gets a round on a fiber. Such a round talks to all primaries, including this one,
 * as a client without a socket. */
#include "node/across/across_priv.h"
#include "node/cluster/group.h"
#include "node/dispatch/barrier.h"
#include "node/dispatch/claims.h"
#include "node/push.h"

#define SWEEP_MS 25u
#define RECOVERIES_MAX 32u /* The most rounds that run at a time. */

static struct timer sweep_timer;
static struct recovery {
    uint16_t slot;
    int64_t time_ms; /* The part's time in history. */
    struct attempt *attempt;
    struct conn conn; /* It is on none of the worker's lists, and only gives jobs their session. */
} running[RECOVERIES_MAX];

/* ---- One recovery */

static void run(struct attempt *a)
{
    struct recovery *own = running;
    struct commit_round *r = &a->round;
    struct topo_id me = a->worker->map->nodes[a->worker->map_me].info.id;
    while (own->attempt != a)
        own++;
    steps__begin(a);
    a->id = r->id;
    a->time_ms = own->time_ms;
    /* Two parts may be on one node by now, so each has a member of its own. */
    struct member *members = arena_alloc(&a->arena, r->count * sizeof *members);
    struct member **of = arena_alloc(&a->arena, r->count * sizeof(struct member *));
    for (uint32_t i = 0; i < r->count; i++) {
        uint16_t slot = r->members[i].slot;
        members[i] = (struct member){.slot = slot, .reply.tag = MEM_REPLY};
        members[i].node = slot == own->slot ? me : steps__member(a, slot)->node;
        of[i] = &members[i];
    }
    if (a->conn != NULL) (void)upstream__keep_reported(proxy__of(a->conn), me);
    steps__run_round(a, r, of);
    if (r->outcome != COMMIT_UNKNOWN) across_stats.recoveries++;
    for (uint32_t i = 0; i < r->count; i++)
        buf_free(&members[i].reply);
    commit_round_free(r);
    steps__end(a);
    own->attempt = NULL;
    attempt__forget(&own->conn);
    proxy__forget(&own->conn);
}

static void recover(void *worker, struct commit_part *p)
{
    struct worker *w = worker;
    struct recovery *vacant = NULL;
    struct part *part = container_of(p, struct part, commit);
    if (reactor_mono_ms(&w->shard.reactor) > part->since_ms + ACROSS_PATIENCE_MS)
        store__note_doubt(part);
    for (struct recovery *r = running; r < running + RECOVERIES_MAX; r++) {
        if (r->attempt == NULL) vacant = r;
        if (r->attempt != NULL && memcmp(&r->attempt->round.id, &p->id, sizeof p->id) == 0) return;
    }
    if (vacant == NULL) {
        p->due_ms = 0; /* It goes before the parts that have just had a turn. */
        return;
    }
    *vacant = (struct recovery){.slot = p->slot,
                                .time_ms = part->time_ms,
                                .conn = {.worker = w, .session = {.proto = 2, .user = ACL_NODE}}};
    vacant->attempt = attempt__new(&vacant->conn, run);
    if (vacant->attempt != NULL) commit_round_recover(&vacant->attempt->round, p);
}

/* ---- The sweep */

static bool is_any_due(uint64_t now_ms)
{
    EACH_PART(p) if (commit_is_due(&store.table, p, now_ms)) return true;
    return false;
}

static void sweep(struct worker *w)
{
    if (node.stopping || node_loading() || node_is_busy() || w->map == NULL || !barrier_begin(w))
        return;
    commit_sweep(&store.table, reactor_mono_ms(&w->shard.reactor), recover, w);
    barrier_end();
}

static void on_sweep_timer(struct timer *t)
{
    struct worker *w = node.workers[0];
    store.table.lapse_ms = cluster_group_settings.lease_ms;
    if (is_any_due(reactor_mono_ms(&w->shard.reactor))) worker_later(w, sweep);
    if (claims.parts > 0) reactor_arm(&w->shard.reactor, t, SWEEP_MS);
}

void recover__note_part(void)
{
    struct reactor *r = &node.workers[0]->shard.reactor;
    if (timer_armed(&sweep_timer)) return;
    sweep_timer.fire = on_sweep_timer;
    reactor_arm(r, &sweep_timer, SWEEP_MS);
    reactor_wake(r);
}

static void hear_of_leave(struct worker *w, struct bytes body)
{
    struct head left;
    memcpy(&left, body.data, sizeof left);
    struct commit_part *p = commit_find(&store.table, left.id);
    uint64_t soon_ms = reactor_mono_ms(&w->shard.reactor) + SWEEP_MS;
    if (p != NULL && p->slot == left.slot &&
        p->due_ms + p->grace_ms > soon_ms + COMMIT_RECOVERY_PAUSE_MS)
        p->due_ms = 0;
}

void recover__leave(struct worker *w, const struct head *part)
{
    if (!node.stopping) worker_notify(w, 0, hear_of_leave, bytes_view(part, sizeof *part));
}

void recover__close(void)
{
    timer_cancel(node.workers[0]->shard.reactor.timers, &sweep_timer);
    for (struct recovery *r = running; r < running + RECOVERIES_MAX; r++)
        if (r->attempt != NULL) attempt__forget(&r->conn);
}
