/* engines/graph/graph.h: the graph engine, for the node and for others who read graph keys. */
#ifndef MOON_GRAPH_H
#define MOON_GRAPH_H

#include "shard/engine.h"

extern const struct engine graph_engine;
extern const struct engine_type graph_type;
struct graph *graph_of(const struct engine_value *v); /* store/graph.h */
/* Makes an empty graph a fork of `from`: graph_fork(). */
void graph_value_fork(struct engine_value *to, const struct engine_value *from);

/* Asks all shards which documents are within `hops` edges of some keys. A shard's part, as engines/search/query/hits.h reads it:
 * '+', the number of graphs walked, then hops and key of each find; or '-' and an error. */
#define GRAPH_LINKED_MAX 4096u /* finds in one graph */
struct graph_links {
    uint8_t db;
    struct bytes graph; /* data NULL: every graph */
    const struct bytes *keys;
    uint32_t key_count, hops;
    struct bytes scope; /* only graphs of this workspace; empty: any */
};
void graph_ask_linked(struct call *c, const struct graph_links *links, engine_join *join,
                      void *arg);

struct graph_settings {
    _Atomic int64_t timeout_ms, timeout_max_ms, query_bytes; /* 0: no limit */
    _Atomic int64_t result_rows;                             /* -1: no limit */
};
extern struct graph_settings graph_settings;

#endif
