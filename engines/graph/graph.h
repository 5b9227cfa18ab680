/* engines/graph/graph.h: the graph engine's interface, for the node and for other code that reads
 * graph keys. */
#ifndef MOON_GRAPH_H
#define MOON_GRAPH_H

#include "engines/search/query/links.h"

extern const struct engine graph_engine;
extern const struct engine_type graph_type;
struct graph *graph_of(const struct engine_value *v); /* See store/graph.h. */
/* Makes the empty graph `to` a copy-on-write fork of `from` (see graph_fork()). */
void graph_value_fork(struct engine_value *to, const struct engine_value *from);

struct graph_txn;
/* The transaction engine sets this hook, which tells a new writer of the graph `key` about the ids
 * that open TXNs have given out (store/ids.h). */
extern void (*graph_offer_ids)(const struct exec *x, struct bytes key, struct graph_txn *t);
/* A Cypher reply ends with statistics that differ from run to run. Returns their length in this
 * thread's latest such reply since the previous call, or 0 if there was none. */
size_t graph_take_timing_bytes(void);

#define GRAPH_LINKED_MAX 4096u /* The most documents that a search reaches through one graph. */
links_ask graph_ask_linked;

struct graph_settings {
    _Atomic int64_t timeout_ms, timeout_max_ms, query_bytes; /* 0 means no limit. */
    _Atomic int64_t result_rows;                             /* -1 means no limit. */
    _Atomic int64_t udf_timeout_ms, udf_bytes;
    /* The folder for LOAD CSV, set at startup. If empty, LOAD CSV is disabled. */
    char import_folder[1024];
};
extern struct graph_settings graph_settings;

#endif
