/* engines/graph/commands.h: declarations that the files of the graph commands share. */
#ifndef MOON_GRAPH_COMMANDS_H
#define MOON_GRAPH_COMMANDS_H

#include "engines/graph/graph.h"
#include "engines/graph/store/graph.h"
#include "shard/exec/engine_key.h"

#define ERR_NO_GRAPH "ERR Invalid graph operation on empty key: graph not found"

#define ERR_COPY_EXISTS "ERR destination key already exists"

struct graph_value {
    struct engine_value value; /* Must be the first field. */
    struct graph *graph;
    struct graph_txn *frozen; /* The version that a checkpoint or dump is saving. */
    struct gslowlog *slowlog; /* NULL while there are no slow queries. */
    /* While a copy of a graph is written to the WAL: its content, which is already serialized. */
    const struct gsaving *saved;
    /* An id unique in the process, assigned when the graph is first copied or dumped in slices.
     * Otherwise 0. */
    uint64_t identity;
    uint64_t commits;
    bool is_large; /* The graph is counted in exec_job_large_values. */
};
/* Returns the graph of the command's first key, or NULL after replying an error. */
struct graph_value *graph__require(struct exec *x);

cmd_run graph__run_query, graph__run_explain, graph__run_profile;
cmd_run graph__run_addnode, graph__run_addedge, graph__run_get, graph__run_del, graph__run_setprop,
    graph__run_constraint, graph__run_invalidate, graph__run_bulk;
/* Adds the nodes or the edges of one blob of GRAPH.BULK to the transaction. */
bool graph__add_bulk_blob(struct gctx *c, struct bytes bytes, bool has_edges);
cmd_run graph__run_neighbors, graph__run_degree, graph__run_vsearch, graph__run_hybrid;
cmd_run graph__run_create, graph__run_delete, graph__run_copy, graph__run_info, graph__run_memory,
    graph__run_slowlog;
cmd_run_conn graph__run_list, graph__run_config;
bool graph__answer_linked(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);
/* The question of GRAPH.LIST begins with this. That of a search begins with a database's number. */
#define LIST_QUESTION "LIST"
bool graph__answer_list(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);

/* DUMP and COPY of large graphs (transfer.c). The next two functions are hooks of the key type. */
bool gtransfer_begin_dump(struct exec *x, const struct record *source);
bool gtransfer_begin_copy(struct exec *x, const struct record *source, bool replaces);
/* These work on the first entry in the shard's `savings` list. */
void gtransfer_save_some(struct engine_state *e, uint32_t budget_us);
void gtransfer_end_saving(struct engine_state *e);
/* Returns the next piece of a serialized graph. The cursor begins at 0, and is 0 again after the
 * last piece. */
struct bytes gtransfer_piece(const struct gsaving *s, uint64_t *cursor);
size_t gtransfer_bytes(const struct gsaving *s);

void gslowlog_note(struct graph_value *v, const struct exec *x, uint64_t took_ns);
void gslowlog_reset(struct graph_value *v);

#endif
