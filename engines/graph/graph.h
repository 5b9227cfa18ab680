/* engines/graph/graph.h: the graph engine, for the node and for others who read graph keys. */
#ifndef MOON_GRAPH_H
#define MOON_GRAPH_H

#include "shard/engine.h"

extern const struct engine graph_engine;
extern const struct engine_type graph_type;
struct graph *graph_of(const struct engine_value *v); /* store/graph.h */

struct graph_settings {
    _Atomic int64_t timeout_ms, timeout_max_ms, query_bytes; /* 0: no limit */
    _Atomic int64_t result_rows;                             /* -1: no limit */
};
extern struct graph_settings graph_settings;

#endif
