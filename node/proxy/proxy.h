/* node/proxy/proxy.h: requests that this node sends on to other nodes of its cluster, and those that it gets from them. */
#ifndef MOON_NODE_PROXY_PROXY_H
#define MOON_NODE_PROXY_PROXY_H

#include "node/cluster/cluster.h"
#include "node/worker.h"
#include "shard/engine.h"

struct bus_bulk;

/* ---- route.c, in cluster mode, for a request that the client's user may run */
enum proxy_verdict {
    PROXY_LOCAL, /* this node runs or refuses it as usual */
    PROXY_QUEUE, /* MULTI queues it, wherever its keys are */
    PROXY_TAKEN, /* it was forwarded or refused, or it waits for its turn */
};
enum proxy_verdict proxy__route(struct conn *c, const struct request *rq);
static inline enum proxy_verdict proxy_route(struct conn *c, const struct request *rq)
{
    bool direct = cluster_opts.mode == CLUSTER_MODE_REDIRECT && c->part[CONN_PART(proxy)] == NULL;
    return direct && rq->spec->keys.first > 0 ? PROXY_LOCAL : proxy__route(c, rq);
}
void proxy_attach(struct conn *c); /* from now on proxy__route() sees every command of c */
void proxy_accepted(struct conn *c, int fd); /* a listener has a new client */
void proxy_keep_local(struct conn *c);       /* from now on no command of c is forwarded */

/* ---- job.c */
bool proxy_blocks(const struct conn *c); /* c waits in a blocking command that was forwarded */

/* ---- scatter.c: engine_ask() over all primaries. False: the shards of this node are all there is to ask. */
bool proxy_scatter(struct call *c, const struct engine *engine, struct bytes question,
                   engine_join *join, void *arg);
bool proxy_searches_other_nodes(const struct worker *w);

/* ---- peer.c: connections on which another node speaks for a client */
bool proxy_is_peer(const struct conn *c);
/* The commands that only peers have; NULL: rq is none of them, or c is no peer. */
const struct cmd_spec *proxy_peer_command(const struct conn *c, const struct request *rq);
/* A request of c was not served here. If c is a peer, what it has sent behind that request is refused too. */
void proxy_fence(struct conn *c);

/* ---- foreign.c */
/* By slot: does another group answer for it? The caller frees SLOT_COUNT bytes of MEM_REPLY. */
bool *proxy_foreign_slots(const struct worker *w);
uint64_t proxy_foreign_keys(const struct worker *w, const bool *foreign); /* on w's shard */

/* ---- dial.c, on the ctl thread */
void proxy_take_bulk(const struct bus_bulk *bulk);

#endif
