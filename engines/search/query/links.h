/* engines/search/query/links.h: how a search follows the edges of graphs. The graph engine supplies the function. */
#ifndef MOON_SEARCH_QUERY_LINKS_H
#define MOON_SEARCH_QUERY_LINKS_H

#include "shard/engine.h"

/* A request to all shards for the documents within `hops` edges of some keys. Each shard answers in
 * the encoding of hits.h: '+', the number of graphs traversed, and then the hop count and key of
 * each document found. An error is '-' and its text. */
struct graph_links {
    uint8_t db;
    struct bytes graph; /* The graph to follow. If its data is NULL, all graphs are used. */
    const struct bytes *keys;
    uint32_t key_count, hops;
    /* A workspace prefix that limits which graphs are used. Empty means no limit. */
    struct bytes scope;
};
typedef void links_ask(struct call *c, const struct graph_links *links, engine_join *join,
                       void *arg);
extern links_ask *search_ask_graphs;

#endif
