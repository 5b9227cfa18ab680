/* node/cluster/ways/admit.c: the stage of admission at which a request takes its way, on its connection's
 * worker. One that stays on this node then meets slot moves, claims and the node's role. */
#include "node/requests/dispatch/admit.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/catalog/catalog.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/migration/migration.h"
#include "node/cluster/ways/ways_priv.h"
#include "node/data/replication/group/flow.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/claims.h"
#include "node/requests/txn/txn.h"

static bool reads_all_nodes(const struct conn *c, const struct request *rq)
{
    return !(c->flags & CONN_MULTI) &&
           (ask_is_query(rq->spec) ||
            ((rq->spec->flags & CMD_READONLY) && route__covers_all_keys(rq->spec) &&
             (c->session.access & ACCESS_ONE_ADDRESS)));
}

static bool is_foreign(const struct worker *w, uint16_t slot)
{
    return slot != NO_SLOT && w->map->group_of[slot] != w->map->nodes[w->map_me].group;
}

/* Returns the slot that has left, if a move has parted a forwarded command's keys on its way. */
static uint16_t parted_slot(struct conn *c, const struct request *rq)
{
    struct worker *w = c->worker;
    struct whereabouts keys = NOWHERE;
    if (!conn_is_peer(c) || !across_is_on(c) || (rq->spec->flags & CMD_PUBSUB)) return NO_SLOT;
    route__add_keys(w, &keys, rq);
    if (!keys.apart) return NO_SLOT;
    struct arena_mark mark = arena_mark(&w->args);
    for (uint32_t *at, n = route__keys(&w->args, rq, &at); n > 0 && !is_foreign(w, keys.slot); n--)
        keys.slot = slot_of_key(rq->argv[at[n - 1]]);
    arena_rewind(&w->args, mark);
    return keys.slot;
}

/* Refuses a TXN's request for a slot that has moved, where cluster_admit() would not see that: a listing of
 * one slot has no key, and parted keys look like the client's mistake. */
static bool refuses_in_txn(struct conn *c, const struct request *rq)
{
    if (!proxy_is_one_address(c)) return false;
    uint16_t slot = route__covers_all_keys(rq->spec)
                        ? route__slot_of_listing(workspace_scope(c), rq)
                        : parted_slot(c, rq);
    if (!is_foreign(c->worker, slot)) return false;
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    txn_reply_not_here(c, slot, &reply);
    dispatch__refusal_end(c, &reply, start);
    return true;
}

/* Admits a request that is to run on this node. A slot move waits for claims, so a request that has
 * one must not wait for the move. */
static enum admission admit_to_slots(struct conn *c, const struct request *rq)
{
    if (unlikely(c->flags & CONN_TXN) && refuses_in_txn(c, rq)) return ADMISSION_REFUSED;
    if (unlikely(rq->spec->keys.first == 0) && claims.parts > 0 && reads_all_nodes(c, rq) &&
        across_stops_read(c))
        return admit_stopped(c);
    if (unlikely(migration_moving[c->worker->index]) && !pipeline__has_claim(c, rq)) {
        enum migration_verdict verdict = migration_admit(c, rq);
        if (verdict != MIGRATION_ROUTE)
            return verdict == MIGRATION_ASKED ? flow_admit(c->worker, c, rq) : admit_stopped(c);
    }
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    enum admission outcome = cluster_admit(c, rq, &reply);
    if (outcome == ADMISSION_REFUSED) dispatch__refusal_end(c, &reply, start);
    return outcome == ADMISSION_RUN ? flow_admit(c->worker, c, rq) : outcome;
}

/* ---- Commands that change definitions, such as users and indexes. */

static enum admission admit_definition(struct conn *c, struct request *rq)
{
    if (conn_is_peer(c) ? !peer__admits(c, rq) : route__after_jobs(c, rq) == PROXY_TAKEN)
        return admit_stopped(c);
    enum catalog_followers followers = catalog_followers_of(rq);
    catalog_take(rq);
    enum admission outcome = admit_locally(c, rq);
    if (outcome != ADMISSION_RUN) return outcome;
    if ((c->flags & CONN_MULTI) && followers > proxy__client(c)->followers)
        proxy__of(c)->followers = (uint8_t)followers;
    return ADMISSION_RUN;
}

static bool may_follow_definitions(struct conn *c, const struct request *rq)
{
    struct proxy_client *p = proxy__of(c);
    if (likely(p == NULL || p->followers == FOLLOWERS_ANY)) return true;
    if (!(c->flags & CONN_MULTI)) p->followers = FOLLOWERS_ANY;
    const char *error = catalog_refuses_follower(p->followers, rq);
    if (error != NULL) dispatch_refuse(c, rq, error);
    return error == NULL;
}

static enum admission meet_fence(struct conn *c, const struct request *rq)
{
    if (fence_is_new(c->worker))
        flow_postpone(c);
    else
        dispatch_refuse(c, rq, FENCE_ERROR);
    return admit_stopped(c);
}

/* Beside a member of 0.2 or earlier, the level never rises, so a request would wait for ever or reach a
 * node that cannot read it. */
static COLD bool refuses_beside_old(struct conn *c, const struct request *rq)
{
    const struct slotmap *m = c->worker->map;
    bool has_old = false;
    for (uint32_t i = 0; i < m->nodes_count; i++)
        has_old |= i != c->worker->map_me && m->nodes[i].info.level < LEVEL_0_3;
    bool may_leave = rq->spec->run != NULL && route__is_proxied(c, rq);
    if (!has_old || !(may_leave || rq->spec->keys.first > 0 || (rq->spec->flags & CMD_WRITE)))
        return false;
    if (conn_is_peer(c)) proxy__of(c)->peer.fenced = true;
    dispatch_refuse(c, rq, ROUTE_TOO_OLD);
    return true;
}

static enum admission admit(struct conn *c, struct request *rq)
{
    if (unlikely(c->worker->map->level < LEVEL_0_3) && refuses_beside_old(c, rq))
        return ADMISSION_REFUSED;
    bool direct = cluster_opts.mode == CLUSTER_MODE_REDIRECT && proxy__of(c) == NULL &&
                  !workspace_is_bound(c) && rq->spec->keys.first > 0 &&
                  !(c->flags & (CONN_ADMIN_PORT | CONN_TXN | CONN_SENTINEL_PORT)) &&
                  !c->session.wants_proxy && !route__has_ruled_key(c->worker, rq);
    if (fence_is_up() && !pipeline__has_claim(c, rq) && fence_stops(c, rq))
        return meet_fence(c, rq);
    if (direct) {
        c->session.access &= (uint8_t)~ACCESS_ONE_ADDRESS;
        c->flags |= CONN_WROTE;
    } else {
        route__note_address(c);
        if (unlikely(c->flags & CONN_SENTINEL_PORT) && !sentinel_port.admits(c, rq))
            return ADMISSION_REFUSED;
        if (catalog_takes(c, rq)) return admit_definition(c, rq);
        if (!may_follow_definitions(c, rq)) return admit_stopped(c);
        enum proxy_verdict verdict = conn_is_peer(c) ? ways__for_peer(c, rq) : ways__request(c, rq);
        if (verdict == PROXY_QUEUE)
            return c->flags & CONN_INSPECTED ? admit_inspect(c, rq) : ADMISSION_RUN;
        if (verdict != PROXY_LOCAL) return conn_is_postponed(c) ? ADMISSION_WAIT : ADMISSION_TAKEN;
        if ((rq->spec->flags & MAY_WRITE) || rq->spec->proxy == VIA_EXEC) c->flags |= CONN_WROTE;
    }
    if (unlikely(rq->spec->traits & TRAIT_CALLS_FUNCTION) && catalog_lags(c->worker)) {
        flow_postpone(c);
        return admit_stopped(c);
    }
    enum admission outcome = admit_to_slots(c, rq);
    if (outcome == ADMISSION_RUN) {
        outcome = admit_locally(c, rq);
        return outcome == ADMISSION_RUN && conn_is_peer(c) ? pipeline__admit(c, rq) : outcome;
    }
    /* If another node forwarded the refused request, refuse the requests that it sent after it
     * too. */
    if (conn_is_peer(c) && outcome != ADMISSION_WAIT) proxy__of(c)->peer.fenced = true;
    return outcome;
}

static bool init(void)
{
    cluster_proxy = (struct cluster_proxy){ways__takes_request, ways__takes_blocked,
                                           txn_reply_not_here, txn_fence};
    return true;
}

const struct worker_module ways_module = {.cluster_only = true,
                                          .init = init,
                                          .admit[ADMIT_UNKNOWN] = ways__peer_command,
                                          .admit[ADMIT_ROUTE] = admit};
