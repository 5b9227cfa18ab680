/* node/cluster/across/recover.c: finishes the parts whose coordinator is gone or held up, on worker 0. Each shard
 * watches its own. A sweep takes them, and each gets a round on a fiber. Such a round talks to all primaries, including this one,
 * as a client without a socket. */
#include "node/cluster/across/across_priv.h"
#include "node/cluster/member/group.h"
#include "node/cluster/migration/migration.h"
#include "node/core/push.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/claims.h"

#define SWEEP_MS 25u
#define RECOVERIES_MAX 32u /* The most rounds that run at a time. */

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
    assert(w->index == 0 && p->stage != COMMIT_OPEN && store.is_primary);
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

/* A part that is recovering already keeps its pace. */
static void make_due(const struct worker *w, struct commit_part *p)
{
    uint64_t soon_ms = reactor_mono_ms(&w->shard.reactor) + SWEEP_MS;
    if (p->due_ms + p->grace_ms > soon_ms + COMMIT_RECOVERY_PAUSE_MS) p->due_ms = 0;
}

/* Wide claims, flushes, definitions and slot moves wait for a part even after its claims have ended. */
static bool may_be_in_the_way(const struct worker *w, const struct part *p)
{
    if (p->gaps_asked != claims.gaps_asked) return true;
    if (!migration_moving[w->index]) return false;
    EACH_IN (const struct commit_claim, claim, &p->commit.claims)
        if (!migration_is_stable(w, claim->slot)) return true;
    return !migration_is_stable(w, p->commit.slot);
}

/* A client has its reply before COMMIT_END is sent, so its next request can be ahead of that message
 * on the channel, and wait for the part. A recovery has channels of its own. */
static void hurry_lingering(const struct worker *w, struct store_shard *s)
{
    EACH_PART_OF(commit, s)
    {
        struct part *p = container_of(commit, struct part, commit);
        if (p->lingers && may_be_in_the_way(w, p)) make_due(w, commit);
        p->lingers = commit->is_released;
    }
}

static bool is_any_due(struct store_shard *s, uint64_t now_ms)
{
    EACH_PART_OF(p, s) if (commit_is_due(&s->table, p, now_ms)) return true;
    return false;
}

/* A part that is due long before its time has lapsed, because others wait for its keys. */
static void note_silence(struct store_shard *s, uint64_t now_ms)
{
    EACH_PART_OF(p, s)
    {
        if (p->due_ms > now_ms + COMMIT_RECOVERY_PAUSE_MS && commit_is_due(&s->table, p, now_ms))
            order__note_silence(container_of(p, struct part, commit)->origin);
    }
}

static void sweep(struct worker *w)
{
    if (node.stopping || node_loading() || node_is_busy() || w->map == NULL || !barrier_begin(w))
        return;
    EACH_STORE(s) note_silence(s, reactor_mono_ms(&w->shard.reactor));
    EACH_STORE(s) commit_sweep(&s->table, reactor_mono_ms(&w->shard.reactor), recover, w);
    barrier_end();
}

static void hear_of_due(struct worker *w, struct bytes unused)
{
    (void)unused;
    worker_later(w, sweep);
}

static void on_sweep_timer(struct timer *t)
{
    struct store_shard *s = container_of(t, struct store_shard, sweep_timer);
    struct worker *w = node.workers[s - store.shard];
    s->table.lapse_ms = cluster_group_settings.lease_ms;
    hurry_lingering(w, s);
    if (!node.stopping && is_any_due(s, reactor_mono_ms(&w->shard.reactor)))
        worker_notify(w, 0, hear_of_due, BYTES_LIT(""));
    if (claims.parts > 0) reactor_arm(&w->shard.reactor, t, SWEEP_MS);
}

void recover__note_part(uint16_t slot)
{
    struct timer *t = &store__of(slot)->sweep_timer;
    if (timer_armed(t)) return;
    t->fire = on_sweep_timer;
    reactor_arm(&store__shard(slot)->reactor, t, SWEEP_MS);
    reactor_wake(&store__shard(slot)->reactor);
}

static void hear_of_leave(struct worker *w, struct bytes body)
{
    struct head left;
    memcpy(&left, body.data, sizeof left);
    struct commit_part *p = commit_find(&store__of(left.slot)->table, left.id);
    if (p != NULL && p->slot == left.slot) make_due(w, p);
}

void recover__leave(struct worker *w, const struct head *part)
{
    if (!node.stopping)
        worker_notify(w, store__shard(part->slot)->index, hear_of_leave,
                      bytes_view(part, sizeof *part));
}

void recover__close(struct worker *w)
{
    timer_cancel(w->shard.reactor.timers, &store.shard[w->index].sweep_timer);
    for (struct recovery *r = running; w->index == 0 && r < running + RECOVERIES_MAX; r++)
        if (r->attempt != NULL) attempt__forget(&r->conn);
}
