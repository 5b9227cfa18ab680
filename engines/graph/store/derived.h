/* engines/graph/store/derived.h: full-text and vector ("derived") indexes. The store keeps their
 * definitions. Their content is derived from the properties and is not versioned. Only the links of
 * a vector index are saved, as a hint. The store calls these functions, and ../procedures defines
 * them. */
#ifndef MOON_GRAPH_DERIVED_H
#define MOON_GRAPH_DERIVED_H

#include "engines/graph/store/store.h"
#include "shard/base/buf.h"

/* Returns an empty index, or NULL if its options are refused. `index` is borrowed for the call. */
struct gderived *gderived_new(struct gctx *c, const struct graph_index *index);
/* Reports that an entity's indexed property or label was set, changed or removed, or that the
 * entity existed when the index was created. It is called at the write, which may yet be rolled
 * back, so it only records the id. Never suspends. Returns false if that took memory beyond the
 * workspace's limit. A statement must then fail with gderived_refuse(), which returns false. */
bool gderived_changed(struct gderived *d, uint32_t id);
bool gderived_refuse(struct gctx *c);
/* Indexes the recorded ids in the background, and returns true to be called again. c->txn reads the
 * newest version and no writer is running, but readers may be suspended. */
bool gderived_work(struct gderived *d, struct gctx *c, uint32_t budget_us);
/* gderived_txn_begins() reports that the transaction with that number begins.
 * gderived_txns_ended() reports that all transactions with lower numbers have ended. */
void gderived_txn_begins(struct gderived *d, uint64_t number);
void gderived_txns_ended(struct gderived *d, uint64_t below);
/* Appends the next piece of a vector index's links, for a saved graph with this many nodes and
 * edges. The cursor begins at 0. Returns false if there was none. */
bool gderived_save_links(struct gderived *d, uint64_t entities, uint64_t *cursor, struct buf *out);
/* Takes a piece written by gderived_save_links(), which is not trusted. The links are used once the
 * graph has as many entities as when it was saved. */
void gderived_take_links(struct gderived *d, struct bytes piece);
void gderived_graph_has(struct gderived *d, uint64_t entities);
/* These do one step of compacting a full-text index: its terms, or its copies of the texts. *at begins
 * at 0, and they return true to be called again. Queries may be suspended. */
bool gderived_compact_terms(struct gderived *d, uint64_t *at);
bool gderived_compact_entries(struct gderived *d, uint64_t *at);
/* Moves the index itself and returns its address. No transaction or fork may be using it. */
MUST_CHECK struct gderived *gderived_move(struct gderived *d);
size_t gderived_bytes(const struct gderived *d);
/* Counts the index's memory for that workspace (budget.h) from now on, or for none. */
void gderived_charge(struct gderived *d, uint64_t tenant);
/* A replay cannot be refused, so it calls this after each change. Returns true if the index is newly suspended. */
bool gderived_suspend_if_outgrown(struct gderived *d);
/* Frees a slice of a suspended index that no search is reading. Returns false if there was none. */
bool gderived_shed_some(struct gderived *d);
/* Call it when no transaction can see the index any more. */
void gderived_free(struct gderived *d);

/* Defined by the store, and called when a search begins. If `t` reads a fork, it reports the fork's
 * changes to `d` again, because background work on the original graph clears their pending
 * marks. */
void graph_repeat_changes(const struct graph_txn *t, struct gderived *d);
uint64_t graph_txn_number(const struct graph_txn *t);
/* Says that a search has left work for gderived_work() or gderived_shed_some(). */
void graph_request_upkeep(const struct graph_txn *t);
/* Calls gderived_charge() for each index of the graph. */
struct graph;
void graph_charge_derived(struct graph *g, uint64_t tenant);
/* Says whether upkeep should build the indexes. Returns false if the graph has none. */
bool graph_set_derived_due(struct graph *g, bool is_due);

#endif
