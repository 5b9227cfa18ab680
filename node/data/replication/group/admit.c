/* node/data/replication/group/admit.c: decides, on the client's worker, which data requests a group
 * member accepts. A primary follows the control thread's instructions ("orders")
 * (cluster/failover/orders.h). A replica accepts what the client has allowed with READONLY. */
#include "node/cluster/member/cluster.h"
#include "node/cluster/member/group.h"
#include "node/core/cluster_hooks.h"
#include "node/data/replication/group/client.h"
#include "node/data/replication/group/primary.h"
#include "node/data/replication/group/replica.h"
#include "node/data/replication/role.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/planted.h"
#include "shard/cmd/scan_args.h"
#include "shard/script/script.h"

/* How long a read waits for its AFTER token before it is redirected to the primary. */
#define AFTER_WAIT_MS 1000u
#define NOT_SERVING "CLUSTERDOWN The cluster is down"

struct access { /* Describes what a request accesses. For EXEC, this covers all queued commands. */
    bool data, writes, any_slot;
    uint16_t slot; /* JOURNAL_SLOT_ALL if the request names no key. */
};

/* Returns the slot of the first key. Sets *several if the keys are in more than one slot. */
static uint16_t slot_of(struct worker *w, const struct request *rq, bool *several)
{
    if (rq->spec->keys.first == 0 && rq->spec->key_specs_count == 0) return JOURNAL_SLOT_ALL;
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t keys = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    uint16_t slot = keys > 0 ? slot_of_key(rq->argv[at[0]]) : JOURNAL_SLOT_ALL;
    for (uint32_t i = 1; i < keys && !*several; i++)
        *several = slot_of_key(rq->argv[at[i]]) != slot;
    arena_rewind(&w->args, mark);
    return slot;
}

static void add_access(struct conn *c, const struct request *rq, void *ctx)
{
    struct access *a = ctx;
    const struct cmd_spec *spec = rq->spec;
    if (spec->flags & CMD_PUBSUB) return;
    bool script = spec->spread == SPREAD_SCRIPT;
    bool one_key = spec->keys.first > 0 && spec->keys.last == spec->keys.first &&
                   !(spec->flags & CMD_MOVABLE_KEYS);
    uint16_t slot = one_key ? rq->key.slot : slot_of(c->worker, rq, &a->any_slot);
    if (slot == JOURNAL_SLOT_ALL && !script && !(spec->flags & (CMD_WRITE | CMD_READONLY))) return;
    a->data = true;
    a->writes |= (spec->flags & CMD_WRITE) ||
                 (script && (spec->flags & CMD_MAY_REPLICATE) && !script_says_no_writes(rq));
    a->any_slot |= script || slot == JOURNAL_SLOT_ALL || spec->any_key != NULL ||
                   (a->slot != JOURNAL_SLOT_ALL && a->slot != slot);
    if (slot != JOURNAL_SLOT_ALL) a->slot = slot;
}

void flow_postpone(struct conn *c)
{
    flow__hold_request(c);
    flow__retry(flow__worker(c->worker->index));
}

/* ---- Admitting requests on a primary. */

const char *flow__write_refusal(enum topo_mode level)
{
    if (flows.orders.too_few) return "NOREPLICAS Not enough in-sync replicas.";
    if (likely(level != TOPO_SYNC_FSYNC)) return NULL;
    if (!flows.leads)
        return "NOREPLICAS CLIENT DURABILITY sync-fsync needs a group with a replica; without one "
               "set appendfsync always.";
    bool logs = worker_self()->shard.journal != NULL;
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++)
        logs &= !(flow_primary.feeds[i]->awaited && flow_primary.feeds[i]->lanes[0].lacks_log);
    return logs ? NULL : "NOREPLICAS sync-fsync needs appendonly yes on every in-sync member.";
}

void flow_count_question(const struct worker *w, int change)
{
    flow__worker(w->index)->questions += change;
}

/* A handover holds clients back and waits for this node's questions to all nodes. Each of those waits
 * for its shares: the one on this node, and those on nodes that may be handing over too. So shares are
 * read until the last such question has ended. */
static bool passes_hold(const struct request *rq, const struct access *a)
{
    if (!flows.has_served || a->writes) return false;
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct flow_worker *fw = flow__worker(i);
        if (fw->questions > 0 && fw->obeyed != flows.orders.serial)
            return one_address.is_share(rq->spec);
    }
    return false;
}

static enum admission admit_on_primary(struct conn *c, const struct request *rq,
                                       const struct access *a)
{
    assert_slow(!flows.leads || !flow_alone[c->worker->index]);
    const struct group_orders *o = &flows.orders;
    bool alone = flow_alone[c->worker->index];
    const char *error = o->service == GROUP_REFUSE ? NOT_SERVING : NULL;
    bool is_held = o->role != GROUP_PRIMARY || (o->service == GROUP_HOLD && !passes_hold(rq, a));
    if (error == NULL && !alone && is_held) {
        flow__hold_request(c);
        return ADMISSION_WAIT;
    }
    if (error == NULL && a->writes) error = flow__write_refusal(flow__level(flow__client(c)));
    if (error != NULL)
        dispatch_refuse(c, rq, error);
    else if (flows.leads)
        flow__commit_wait_reply(c, a->any_slot ? JOURNAL_SLOT_ALL : a->slot);
    if (unlikely(a->any_slot) && a->slot == JOURNAL_SLOT_ALL) flow__client(c)->names_no_key = true;
    return error == NULL ? ADMISSION_RUN : ADMISSION_REFUSED;
}

bool flow__redirect_blocked(struct conn *c)
{
    assert(worker_is_self(c->worker));
    struct worker *w = c->worker;
    if (!block_waits(c)) return false;
    uint16_t slot = slot_of(w, block_request(c), &(bool){false});
    const struct slotmap_group *owner = slot < SLOT_COUNT ? slotmap_owner(w->map, slot) : NULL;
    if (owner != NULL && owner->primary != w->map_me && cluster_proxy.takes_blocked(c)) return true;
    struct buf wire = {.tag = MEM_REPLY};
    struct reply reply = {.out = &wire, .proto = c->session.proto};
    if (owner != NULL && owner->primary != w->map_me)
        route_reply(ROUTE_MOVED, c->worker->map, slot, cluster_client_of(c), &reply);
    else
        reply_error(&reply, NOT_SERVING);
    bool done = block_let_go(c, buf_bytes(&wire));
    buf_free(&wire);
    return done;
}

/* ---- Admitting requests on a replica. */

static enum admission redirect(struct conn *c, const struct request *rq, uint16_t slot)
{
    size_t start;
    /* Wait while this node's promotion is due. The old primary may learn of it first and would
     * redirect the client straight back. */
    if (cluster_group_promotion_due) {
        flow_postpone(c);
        return ADMISSION_WAIT;
    }
    if (slot == JOURNAL_SLOT_ALL || slotmap_owner(c->worker->map, slot) == NULL) {
        dispatch_refuse(c, rq, "TRYAGAIN This replica is further behind than READONLY allows");
        return ADMISSION_REFUSED;
    }
    if (cluster_proxy.takes_request(c, rq))
        return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_TAKEN;
    if ((c->flags & CONN_MULTI) && (rq->spec->traits & TRAIT_RUNS_MULTI)) multi_reset(c);
    struct reply reply = conn__reply_begin(c, &start);
    cluster_reply_route(c, ROUTE_MOVED, slot, &reply);
    shard_count_error(&c->worker->shard, reply.out->data + start, reply.out->len - start);
    stat_bump(&c->worker->shard.cmd_stats[rq->spec->id].rejected, 1);
    conn_reply_end(c, &reply, start);
    return ADMISSION_REFUSED;
}

static bool is_fresh(uint64_t max_lag_ms, uint64_t now_ms)
{
    bool fresh = flows.count > 0;
    for (uint32_t i = 0; i < flows.count; i++) {
        uint64_t fresh_ms = flow_replica.inlets[i].fresh_ms;
        fresh &= fresh_ms != 0 && fresh_ms + max_lag_ms >= now_ms;
    }
    return fresh;
}

/* In the sync modes, a primary acknowledges writes without a replica once that replica has been
 * silent for 0.6 of a lease. The replica's last heartbeat may precede its stall, so it trusts its
 * data for only 0.4 of a lease, which leaves a margin. */
bool flow_is_current(uint64_t now_ms, uint64_t lease_ms)
{
    if (flows.orders.role == GROUP_PRIMARY) return flow_has_lease();
    bool is_async = flows.orders.mode == TOPO_ASYNC;
    return is_fresh(is_async ? UINT64_C(3) * FLOW_TICK_MS : lease_ms * 4 / 10, now_ms);
}

bool flow_is_async_replica(void)
{
    return flows.orders.role == GROUP_REPLICA && flows.orders.mode == TOPO_ASYNC;
}

uint64_t flow_arrivals(void)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        sum += stat_get(&flow__worker(i)->groups);
    return sum;
}

bool flow_has_all_until(uint64_t mono_ms)
{
    return is_fresh(0, mono_ms);
}

/* Returns true for an HSCAN, SSCAN or ZSCAN that another member has begun. It goes to the primary, because
 * a scan that started again on each member would never end. */
static bool has_foreign_cursor(const struct request *rq)
{
    uint64_t cursor;
    return rq->argc > 2 && bytes_is(bytes_of(rq->spec->name + 1), "SCAN") &&
           num_parse_u64(rq->argv[2], &cursor) && scan_is_foreign(cursor);
}

static enum admission admit_on_replica(struct conn *c, const struct request *rq,
                                       const struct access *a)
{
    struct flow_client *fc = c->module[CONN_MODULE(flow)];
    uint64_t now_ms = reactor_mono_ms(&c->worker->shard.reactor);
    /* As in Redis, a script without flags may run after READONLY, and fails at its first write. */
    bool writes = a->writes && (rq->spec->spread != SPREAD_SCRIPT || script_says_writes(rq));
    bool loading = flows.loading || flow__copy_is_due();
    bool is_copy = flows.stream != 0 && !loading && !flows.leads;
    if (a->slot != JOURNAL_SLOT_ALL &&
        (!c->session.readonly || writes || !is_copy || has_foreign_cursor(rq)))
        return redirect(c, rq, a->slot);
    /* The slot map already shows the demotion, but the control thread has not applied it yet. */
    if (a->writes && !role_is_replica()) {
        dispatch_refuse(c, rq, "READONLY You can't write against a read only replica.");
        return ADMISSION_REFUSED;
    }
    /* During a load, a write gets READONLY instead of LOADING. An EXEC whose only possible writers
     * are scripts does not count as a write. */
    bool is_write = rq->spec->spread == SPREAD_SCRIPT ? writes : rq->spec->flags & CMD_WRITE;
    if (loading && !is_write && !(rq->spec->traits & TRAIT_SHOWS_PROGRESS)) {
        dispatch_refuse(c, rq, "LOADING Redis is loading the dataset in memory");
        return ADMISSION_REFUSED;
    }
    if (fc == NULL || !c->session.readonly) return ADMISSION_RUN;
    if (fc->max_lag_ms != 0 && !is_fresh(fc->max_lag_ms, now_ms)) return redirect(c, rq, a->slot);
    if (fc->after == NULL || flow__token_is_applied(fc->after) || planted(TOKEN_IGNORED))
        return ADMISSION_RUN;
    if (fc->after_ms == 0) fc->after_ms = now_ms;
    if (now_ms > fc->after_ms + AFTER_WAIT_MS) return redirect(c, rq, a->slot);
    flow_postpone(c);
    return ADMISSION_WAIT;
}

/* Admits a request while the node loads. It prefers MOVED to LOADING, because most client
 * libraries follow MOVED but pass LOADING on as an error. A restarted primary postpones the
 * request, since it is about to be replaced. */
static enum admission admit_while_loading(struct conn *c, const struct request *rq,
                                          const struct access *a, const struct slotmap_group *group)
{
    if (a->slot == JOURNAL_SLOT_ALL || group->members_count == 1) return ADMISSION_RUN;
    if (group->primary != c->worker->map_me) return redirect(c, rq, a->slot);
    if (cluster_group_refusing) return ADMISSION_RUN;
    flow_postpone(c);
    return ADMISSION_WAIT;
}

enum admission flow_admit_in_group(struct conn *c, const struct request *rq)
{
    assert_slow(worker_is_self(c->worker) && c->worker->map != NULL);
    const struct worker *w = c->worker;
    struct access a = {.slot = JOURNAL_SLOT_ALL};
    uint16_t group = w->map->nodes[w->map_me].group;
    add_access(c, rq, &a);
    if (unlikely(c->flags & CONN_MULTI)) multi_each_of_exec(c, rq, add_access, &a);
    if (!a.data || group == SLOTMAP_NONE) return ADMISSION_RUN;
    if (node_loading()) return admit_while_loading(c, rq, &a, &w->map->groups[group]);
    return w->map->groups[group].primary == w->map_me ? admit_on_primary(c, rq, &a)
                                                      : admit_on_replica(c, rq, &a);
}
