/* node/cluster/proxy/away.c: the nodes on which a client's TXN has shares, on the client's worker. A share
 * exists only on the client's channel to its node. */
#include "node/cluster/proxy/proxy_priv.h"
#include "node/requests/txn/txn.h"

struct txn_place *away__find(const struct proxy_client *p, struct topo_id id)
{
    for (size_t i = 0; i < away__count(p); i++)
        if (topo_id_equal(away__places(p)[i].node, id)) return &away__places(p)[i];
    return NULL;
}

struct txn_place *away__join(struct conn *c, struct topo_id id, uint16_t slot)
{
    struct proxy_client *p = proxy__client(c);
    if (topo_id_equal(id, c->worker->map->nodes[c->worker->map_me].info.id)) return NULL;
    if (away__find(p, id) != NULL) return away__find(p, id);
    struct upstream *u = upstream__keep_reported(p, id);
    const struct txn_place place = {.node = id, .tag = u->tag, .slot = slot, .has_joined = true};
    upstream__tell(u, (struct bytes[]){BYTES_LIT("@JOIN"), BYTES_LIT("READCOMMITTED")},
                   1 + txn_reads_committed(c));
    buf_add(&p->txn_places, &place, sizeof place);
    return away__find(p, id);
}

void proxy_abort_txn(struct conn *c)
{
    struct proxy_client *p = proxy__of(c);
    for (size_t i = 0; i < away__count(p); i++)
        upstream__tell(upstream__find(p, away__places(p)[i].node), &BYTES_LIT("@ABORT"), 1);
    if (p != NULL) p->txn_places.len = 0;
}
