/* node/proxy/proxy.h: the interface of the proxy, which forwards requests to other nodes of the
 * cluster and serves those that they forward here. It runs on the client's worker, over one
 * connection per client and node. README.md has the overview. */
#ifndef MOON_NODE_PROXY_PROXY_H
#define MOON_NODE_PROXY_PROXY_H

#include "node/worker.h"

/* Returns true if a search on this node must also query other nodes. */
bool proxy_searches_other_nodes(const struct worker *w);

#endif
