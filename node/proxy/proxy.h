/* node/proxy/proxy.h: requests that this node sends on to other nodes of its cluster, and those that it gets from them. */
#ifndef MOON_NODE_PROXY_PROXY_H
#define MOON_NODE_PROXY_PROXY_H

#include "node/worker.h"

bool proxy_searches_other_nodes(const struct worker *w);

#endif
