/* node/cluster/ways/peer.c: the way of a request that has been forwarded here, on its peer's worker. It runs
 * on this node, unless it turns out to need others: a script that was undone, or a request whose keys a slot
 * move has parted.
 *
 * Only the client's node commits such a request, so that no loss of another node leaves it in doubt. That
 * node *takes it back*, and forwards it to itself, where it keeps its place among the client's jobs. */
#include "node/cluster/catalog/catalog.h"
#include "node/cluster/member/fence.h"
#include "node/cluster/ways/ways_priv.h"
#include "node/requests/dispatch/ask_held.h"

static enum proxy_verdict refuse(struct conn *c, const struct request *rq, const char *error)
{
    proxy__of(c)->peer.fenced = true;
    return route__refuse(c, rq, error);
}

/* A member of 0.3 takes nothing back, so this node coordinates for it. */
static enum proxy_verdict go_across(struct conn *c, const struct request *rq)
{
    if (proxy__of(c)->peer.gives_back && !proxy__of(c)->peer.coordinates) {
        across__conn(c)->left_ticks = 0;
        return refuse(c, rq, RESEND_ACROSS_ERROR);
    }
    if (route__may_start(c, rq, false)) across_start(c, rq);
    return PROXY_TAKEN;
}

/* Queues a command whose keys have left this group, and lets EXEC decide where it runs. */
static enum proxy_verdict in_multi(struct conn *c, const struct request *rq)
{
    const struct worker *w = c->worker;
    struct proxy_client *p = proxy__of(c);
    struct whereabouts keys = NOWHERE;
    if (rq->spec->proxy == VIA_EXEC) {
        if (likely(!p->peer.has_foreign_keys) && !fence_was_up(w)) return PROXY_LOCAL;
        enum proxy_verdict verdict =
            across_is_on(c) && ways__exec_is_parted(c, rq) ? go_across(c, rq) : PROXY_LOCAL;
        p->peer.has_foreign_keys = conn_is_postponed(c);
        return verdict;
    }
    if (rq->spec->run == NULL) return PROXY_LOCAL;
    if (w->map->marks_count == 0) route__add_keys(c->worker, &keys, rq);
    bool is_foreign = keys.slot != NO_SLOT &&
                      (keys.apart || w->map->group_of[keys.slot] != w->map->nodes[w->map_me].group);
    if (!(is_foreign || p->peer.coordinates) || !across_is_on(c)) return PROXY_LOCAL;
    p->peer.has_foreign_keys = true;
    return PROXY_QUEUE;
}

enum proxy_verdict ways__for_peer(struct conn *c, const struct request *rq)
{
    const struct proxy_client *p = proxy__of(c);
    struct whereabouts keys = NOWHERE;
    if (!peer__admits(c, rq)) return PROXY_TAKEN;
    if (c->flags & CONN_TXN) return PROXY_LOCAL;
    /* These may name no key, so no redirect would tell their sender that this node has handed over. */
    if (unlikely(rq->spec->spread == SPREAD_SCRIPT || rq->spec->proxy == VIA_EXEC) &&
        !cluster_is_primary(c->worker) && !(p->peer.coordinates && across_is_on(c)))
        return refuse(c, rq, RESEND_ERROR);
    if (c->flags & CONN_MULTI) return in_multi(c, rq);
    if (unlikely(rq->spec->proxy == VIA_WAIT)) {
        /* A member of 0.3 does not know where this node has written for it. */
        if (!p->peer.gives_back && p->written.len > 0) return written__wait(c, rq);
        return cluster_is_primary(c->worker) ? PROXY_LOCAL : refuse(c, rq, RESEND_ERROR);
    }
    if (likely(spec_is_simple(rq->spec, rq->argc)) || rq->spec->run == NULL) return PROXY_LOCAL;
    /* A blocking request is refused with CROSSSLOT, also if it has already begun to wait. */
    if (c->worker->map->marks_count == 0 && !route__may_block(rq))
        route__add_keys(c->worker, &keys, rq);
    bool leaves = p->peer.coordinates || keys.apart || across_wants_script(c, rq);
    return leaves && across_is_on(c) ? go_across(c, rq) : PROXY_LOCAL;
}

enum admission ways__peer_command(struct conn *c, struct request *rq)
{
    if (bytes_is(rq->argv[0], "@SCOPE")) {
        if ((c->flags & (CONN_ADMIN_PORT | CONN_MULTI)) == CONN_ADMIN_PORT &&
            c->worker->map != NULL)
            rq->spec = peer__command(BYTES_LIT("@SCOPE"));
        return ADMISSION_RUN;
    }
    if (!conn_is_peer(c) || (c->flags & CONN_MULTI)) {
        (void)catalog_own_command(c, rq);
        return ADMISSION_RUN;
    }
    if (bytes_equal(rq->argv[0], BYTES_LIT("@PART")) ||
        (rq->spec = peer__command(rq->argv[0])) == NULL)
        return across_peer_command(c, rq);
    if (rq->argc != 3 || !ask_is_query(rq->spec)) return ADMISSION_RUN;
    if (proxy__of(c)->peer.lacks_user && !peer__admits(c, rq)) return ADMISSION_TAKEN;
    return across_ask_in_txn(c, rq);
}
