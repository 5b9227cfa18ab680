/* engines/search/query/links.h: how a search follows the edges of graphs. The graph engine supplies the function. */
#ifndef MOON_SEARCH_QUERY_LINKS_H
#define MOON_SEARCH_QUERY_LINKS_H

#include "shard/engine.h"

/* Asks all shards which documents are within `hops` edges of some keys. A shard's part, as hits.h reads it:
 * '+', the number of graphs walked, then hops and key of each find; or '-' and an error. */
struct graph_links {
    uint8_t db;
    struct bytes graph; /* If its data is NULL, all graphs are used. */
    const struct bytes *keys;
    uint32_t key_count, hops;
    struct bytes scope; /* Only graphs of this workspace are used, or any if it is empty. */
};
typedef void links_ask(struct call *c, const struct graph_links *links, engine_join *join,
                       void *arg);
extern links_ask *search_ask_graphs;

#endif
