/* engines/graph/store/graph.h: a graph and its transactions, for commands. Any number of
 * transactions may be open, writers too. A writer can commit only if no other has committed since
 * it began. */
#ifndef MOON_GRAPH_STORE_GRAPH_H
#define MOON_GRAPH_STORE_GRAPH_H

#include "engines/graph/store/store.h"
#include "shard/base/buf.h"
#include "shard/base/rc.h"

struct graph;
struct graph *graph_new(void); /* The caller gets one reference. */
/* Makes the new graph `g` a private copy of `origin` in O(1). It shares all blocks that it does not
 * change, and the full-text and vector indexes. A fork has one transaction at a time. Once `origin`
 * has changed or is freed, the fork may only be released. */
void graph_fork(struct graph *g, struct graph *origin);
/* Returns the graph's memory, without the blocks that a fork shares. */
size_t graph_own_bytes(const struct graph *g);
void graph_retain(struct graph *g);
/* Returns true if the graph has more than one reference. */
bool graph_is_shared(const struct graph *g);
/* Drops a reference. For the last one, each call frees about `max` blocks. Returns false if it must
 * be called again. */
bool graph_release(struct graph *g, uint32_t max);
/* Frees old versions and updates derived indexes. Returns true to be called again. */
bool graph_upkeep(struct graph *g, uint32_t budget_us);
bool graph_needs_upkeep(const struct graph *g);
void graph_collect(struct graph *g);      /* Frees all unreachable old blocks at once. */
bool graph_collect_some(struct graph *g); /* Frees a few, and returns true if there are more. */
/* Like the `compact` hook of a key type. Beside forks and the transactions of a workspace, it moves only
 * records, the roots of hops, and full-text indexes. Beside other transactions, only the last. */
bool graph_compact(struct graph **graph, uint64_t at[static 2]);
bool graph_has_writer(const struct graph *g);

struct graph_summary { /* A summary of the newest version. */
    uint64_t nodes, edges, labels, types, keys, indexes;
    size_t bytes, index_bytes; /* `bytes` includes index_bytes. */
    /* The version of the label, type and key ids, which clients cache. */
    uint32_t names_version;
};
struct graph_summary graph_summary(const struct graph *g);
size_t graph_derived_bytes(const struct graph *g);

/* The caller keeps a reference to the graph until graph_end(). */
struct graph_txn *graph_begin(struct graph *g, bool writes);
/* Charges a workspace for the replaced blocks that only this transaction still sees (pin.h). */
void graph_charge_txn(struct graph_txn *t, uint64_t tenant);
/* Charges it for a whole graph that has no key. With 0, a workspace that reads the graph pays, if any. */
void graph_charge_unkeyed(struct graph *g, uint64_t tenant);
struct pin;
/* The same with what the caller has charged for the graph already. `p` is empty afterwards. */
void graph_take_pin(struct graph *g, struct pin *p);
/* Call this after the last write. It may suspend the query. */
bool graph_check_constraints(struct gctx *c);
bool graph_can_commit(const struct graph_txn *t);
void graph_commit(struct graph_txn *t);
/* Rolls the transaction back unless it was committed. */
void graph_end(struct graph_txn *t);
/* The same for a transaction that never paused. It also frees as many blocks as it has written or
 * replaced, because a MULTI leaves no time for background cleanup. */
void graph_end_in_one_step(struct graph_txn *t);
/* Returns what its commit would add to the graph. It wraps around for a decrease. */
size_t graph_net_bytes(const struct graph_txn *t);
/* Returns the WAL effect of the transaction's writes, which is empty if it changed nothing. */
struct bytes graph_effect(const struct graph_txn *t);

enum graph_counter {
    GRAPH_LABELS_ADDED,
    GRAPH_LABELS_REMOVED,
    GRAPH_NODES_CREATED,
    GRAPH_PROPERTIES_SET,
    GRAPH_PROPERTIES_REMOVED,
    GRAPH_EDGES_CREATED,
    GRAPH_NODES_DELETED,
    GRAPH_EDGES_DELETED,
    GRAPH_INDEXES_CREATED,
    GRAPH_INDEXES_DELETED,
    GRAPH_COUNTER_COUNT
};
uint64_t graph_counter(const struct graph_txn *t, enum graph_counter counter);

/* Applies an effect completely or not at all. The bytes may come from a client. */
MUST_CHECK enum rc graph_apply(struct graph *g, struct bytes effect);
bool graph_effect_as_json(struct bytes effect, struct buf *out);
/* Appends the effect that recreates the graph's next name, index or entity. The cursor begins at 0.
 * Returns false at the end. */
bool graph_save(const struct graph_txn *t, uint64_t *cursor, struct buf *out);
/* Like graph_save(), but includes the links of vector indexes. They are not content, but save a
 * loader the work of computing them. */
bool graph_save_with_links(const struct graph_txn *t, uint64_t cursor[static 3], struct buf *out);
bool graph_check(struct graph *g);

#endif
