/* node/proxy/away.c: forwards a TXN to another node, from the client's worker. A transaction goes
 * to the primary of its first key, whatever kind of client has begun it. The connection stays
 * inside an empty transaction on this node, which checks each request as usual before it is
 * forwarded. Nothing is retried: the transaction exists only on the client's channel to that node,
 * and ends in a conflict if the channel is lost. */
#include "node/proxy/proxy_priv.h"
#include "node/txn/txn.h"
#include "node/workspace/workspace.h"

#define NOT_IN_TXN                                                                                 \
    "ERR This command involves all primaries, and a TXN runs on one. Send it outside of the "      \
    "transaction"

static void add_message(void *fragment, const struct request *rq)
{
    fragment__add_command(fragment, rq->argv, rq->argc);
}

static enum proxy_verdict forward(struct conn *c, const struct request *rq, uint16_t slot)
{
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    struct proxy_client *p = proxy__of(c);
    const struct slotmap *m = c->worker->map;
    bool commits = txn_is_commit(rq->spec), begins = topo_id_is_none(p->txn.node);
    uint32_t step = begins ? JOB_BEGINS_TXN : commits ? JOB_COMMITS_TXN : 0;
    struct proxy_job *j = job__new(c, JOB_IN_TXN | JOB_SCRIPT | step, replies__first);
    struct fragment *f = job__add(j, NO_SLOT);
    if (begins) {
        const struct bytes begin[] = {BYTES_LIT("@TXN"), BYTES_LIT("READCOMMITTED")};
        p->txn.node = m->nodes[slotmap_owner(m, slot)->primary].info.id;
        fragment__add_command(f, begin, 1 + txn_reads_committed(c));
        txn_send_away(c, add_message, f);
    }
    f->node = p->txn.node;
    fragment__add_request(f, rq);
    job__submit(j);
    if (commits && p->txn.tag != 0) p->txn.node = (struct topo_id){0};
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

static bool is_away(const struct conn *c)
{
    return proxy__of(c) != NULL && !topo_id_is_none(proxy__of(c)->txn.node);
}

/* Returns true if the client's TXN is already on the node that owns `slot`, or can still be started
 * there. */
static bool may_list(const struct conn *c, const struct request *rq, uint16_t slot)
{
    const struct slotmap *m = c->worker->map;
    if (slot == NO_SLOT || slotmap_owner(m, slot) == NULL) return false;
    if (!is_away(c)) return txn_is_empty(c) || !is_elsewhere(c, rq, slot);
    return topo_id_equal(proxy__of(c)->txn.node, m->nodes[slotmap_owner(m, slot)->primary].info.id);
}

enum proxy_verdict away__route(struct conn *c, const struct request *rq)
{
    struct worker *w = c->worker;
    struct whereabouts keys = NOWHERE;
    if (txn_is_commit(rq->spec)) return is_away(c) ? forward(c, rq, NO_SLOT) : PROXY_LOCAL;
    if (rq->spec->txn == IN_TXN_PLAIN) return PROXY_LOCAL;
    if (!(rq->spec->flags & CMD_PUBSUB)) route__add_keys(w, &keys, rq);
    if (proxy_is_one_address(c) && route__covers_all_keys(rq->spec) &&
        !route__is_one_group(w->map)) {
        keys.slot = route__slot_of_listing(workspace_scope(c), rq);
        if (!may_list(c, rq, keys.slot)) return route__refuse(c, rq, NOT_IN_TXN);
    } else if (keys.slot == NO_SLOT && proxy_is_one_address(c) && route__is_one_group(w->map) &&
               rq->spec->txn != IN_TXN_MESSAGE) {
        keys = route__home(w);
    }
    if (is_away(c) || (txn_is_empty(c) && is_elsewhere(c, rq, keys.slot)))
        return forward(c, rq, keys.slot);
    return PROXY_LOCAL;
}

void proxy_abort_txn(struct conn *c)
{
    struct proxy_client *p = proxy__of(c);
    if (p == NULL || topo_id_is_none(p->txn.node)) return;
    upstream__report(upstream__find(p, p->txn.node), BYTES_LIT("*1\r\n$6\r\n@ABORT\r\n"));
    p->txn.node = (struct topo_id){0};
    p->txn.tag = 0;
}
