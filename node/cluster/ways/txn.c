/* node/cluster/ways/txn.c: forwards the requests of a TXN to other nodes, from the client's worker. A
 * transaction goes to the primary of its first key, whatever kind of client has begun it. At the one
 * address, each later key goes to its own primary too, and node/cluster/across commits those shares together.
 *
 * The connection stays inside a transaction on this node, which checks each request as usual before
 * it is forwarded. Nothing is retried: a share exists only on the client's channel to its node, and
 * the transaction ends in a conflict if the channel is lost. */
#include "node/requests/txn/txn.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/ways/ways_priv.h"
#include "node/requests/dispatch/ask_held.h"

#define NOT_IN_TXN                                                                                 \
    "ERR This command involves all primaries, which a TXN cannot validate. Send it outside of "    \
    "the transaction"

static bool has_several_shares(const struct conn *c)
{
    return away__count(proxy__of(c)) + !txn_is_empty(c) > 1 ||
           away__places(proxy__of(c))->has_joined;
}

static void add_message(void *fragment, const struct request *rq)
{
    fragment__add_command(fragment, rq->argv, rq->argc);
}

/* Sends the request to the primary of `slot`, or with NO_SLOT to the first share. */
static enum proxy_verdict forward(struct conn *c, const struct request *rq, uint16_t slot)
{
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    struct proxy_client *p = proxy__of(c);
    struct topo_id to =
        slot != NO_SLOT ? route__primary_of(c->worker->map, slot) : away__places(p)->node;
    bool commits = txn_is_commit(rq->spec), begins = away__find(p, to) == NULL;
    uint32_t step = begins ? JOB_BEGINS_TXN : commits ? JOB_COMMITS_TXN : 0;
    if (step == JOB_COMMITS_TXN && c->worker->map->level >= LEVEL_0_4) step |= JOB_HAS_RECEIPT;
    struct proxy_job *j = job__new(c, JOB_IN_TXN | step, replies__first);
    struct fragment *f = job__add(j, NOWHERE);
    if (begins) {
        const struct bytes begin[] = {BYTES_LIT("@TXN"), BYTES_LIT("READCOMMITTED")};
        const struct txn_place place = {.node = to, .slot = slot};
        fragment__add_command(f, begin, 1 + txn_reads_committed(c));
        if (away__count(p) == 0 && txn_is_empty(c)) txn_send_away(c, add_message, f);
        buf_add(&p->txn_places, &place, sizeof place);
    }
    away__find(p, to)->may_write |= route__may_change(rq->spec);
    f->node = to;
    fragment__add_request(f, rq);
    job__submit(j);
    if (commits && away__places(p)->tag != 0) p->txn_places.len = 0;
    return PROXY_TAKEN;
}

/* Returns true if this node cannot begin a transaction on that slot, and another can. */
static bool is_elsewhere(const struct conn *c, const struct request *rq, uint16_t slot)
{
    const struct worker *w = c->worker;
    const struct slotmap_group *owner = slot != NO_SLOT ? slotmap_owner(w->map, slot) : NULL;
    return owner != NULL && owner->primary != w->map_me && !w->map->unconfirmed &&
           !route__is_local(c, (struct whereabouts){.slot = slot}, route__writes(rq));
}

static bool may_spread(const struct conn *c, uint16_t slot)
{
    return slot != NO_SLOT && slotmap_owner(c->worker->map, slot) != NULL && across_may_span(c);
}

/* Returns true if the client's TXN is already on the node that owns `slot`, or can still be started
 * there. */
static bool may_list(const struct conn *c, const struct request *rq, uint16_t slot)
{
    const struct slotmap *m = c->worker->map;
    if (slot == NO_SLOT || slotmap_owner(m, slot) == NULL) return false;
    if (may_spread(c, slot)) return true;
    if (away__count(proxy__of(c)) == 0) return txn_is_empty(c) || !is_elsewhere(c, rq, slot);
    return away__find(proxy__of(c), route__primary_of(m, slot)) != NULL;
}

static enum proxy_verdict commit(struct conn *c, const struct request *rq)
{
    if (away__count(proxy__of(c)) == 0) return PROXY_LOCAL;
    if (!has_several_shares(c)) return forward(c, rq, NO_SLOT);
    if (route__may_start(c, rq, false)) across_commit_txn(c, rq);
    return PROXY_TAKEN;
}

static enum proxy_verdict by_slot(struct conn *c, const struct request *rq, uint16_t slot)
{
    const struct worker *w = c->worker;
    bool is_away = away__count(proxy__of(c)) > 0;
    if (may_spread(c, slot) && (is_away || !txn_is_empty(c)))
        return slotmap_owner(w->map, slot)->primary == w->map_me ? PROXY_LOCAL
                                                                 : forward(c, rq, slot);
    if (is_away) return txn_is_empty(c) ? forward(c, rq, NO_SLOT) : PROXY_LOCAL;
    return txn_is_empty(c) && is_elsewhere(c, rq, slot) ? forward(c, rq, slot) : PROXY_LOCAL;
}

enum proxy_verdict ways__in_txn(struct conn *c, const struct request *rq)
{
    struct worker *w = c->worker;
    struct whereabouts keys = NOWHERE;
    across_note_query(c, rq);
    if (!txn_is_empty(c)) c->flags |= CONN_WROTE;
    if (txn_is_commit(rq->spec)) return commit(c, rq);
    if (rq->spec->txn == IN_TXN_PLAIN) return PROXY_LOCAL;
    if (!txn_fix_access(c)) return PROXY_LOCAL; /* Where it is refused. */
    if (!(rq->spec->flags & CMD_PUBSUB)) route__add_keys(w, &keys, rq);
    if (away__query(c).len > 0) return PROXY_LOCAL;
    bool lists_all = !(rq->spec->flags & CMD_WRITE) && across_covers(c, rq) &&
                     route__slot_of_listing(workspace_scope(c), rq) == NO_SLOT;
    if ((keys.apart || lists_all) && across_may_span(c)) {
        if (route__may_start(c, rq, false)) across_run_in_txn(c, rq);
        return PROXY_TAKEN;
    }
    if (proxy_is_one_address(c) && route__covers_all_keys(rq->spec) &&
        !route__is_one_group(w->map)) {
        keys.slot = route__slot_of_listing(workspace_scope(c), rq);
        if (!may_list(c, rq, keys.slot)) return route__refuse(c, rq, NOT_IN_TXN);
    } else if (keys.slot == NO_SLOT && proxy_is_one_address(c) && route__is_one_group(w->map) &&
               rq->spec->txn != IN_TXN_MESSAGE) {
        keys = route__home(c->worker, workspace_scope(c));
    }
    return by_slot(c, rq, keys.slot);
}
