/* engines/graph/store/derived.h: full-text and vector indexes. The store keeps their definitions; their content is derived
 * from the properties, has no versions, and only the links of a vector index are saved, as a hint. The store calls these functions, ../procedures defines them. */
#ifndef MOON_GRAPH_DERIVED_H
#define MOON_GRAPH_DERIVED_H

#include "engines/graph/store/store.h"
#include "shard/base/buf.h"

/* Returns an empty index, or NULL if its options are refused. `index` is borrowed for the call. */
struct gderived *gderived_new(struct gctx *c, const struct graph_index *index);
/* The entity got, lost or changed the indexed property or the label, or was there when the index was made. Called at the
 * write, which may yet be rolled back: it only notes the id. Never suspends. */
void gderived_changed(struct gderived *d, uint32_t id);
/* Does background work on the noted ids, and returns true to be called again. c->txn reads the
 * newest version and no writer is running, but readers may be suspended. */
bool gderived_work(struct gderived *d, struct gctx *c, uint32_t budget_us);
/* These report that a transaction with that number begins, and that all with lower numbers have
 * ended. */
void gderived_txn_begins(struct gderived *d, uint64_t number);
void gderived_txns_ended(struct gderived *d, uint64_t below);
/* Appends the next piece of a vector index's links, for a saved graph with this many nodes and
 * edges. The cursor begins at 0. Returns false if there was none. */
bool gderived_save_links(struct gderived *d, uint64_t entities, uint64_t *cursor, struct buf *out);
/* Takes such a piece, which may be any bytes. The links are used once the graph has had that many entities. */
void gderived_take_links(struct gderived *d, struct bytes piece);
void gderived_graph_has(struct gderived *d, uint64_t entities);
size_t gderived_bytes(const struct gderived *d);
/* Call it when no transaction can see the index any more. */
void gderived_free(struct gderived *d);

/* The store defines this function, for the start of a search. If t reads a fork, it notifies `d`
 * again of the fork's changes, which background work on the origin forgets. */
void graph_repeat_changes(const struct graph_txn *t, struct gderived *d);
uint64_t graph_txn_number(const struct graph_txn *t);

#endif
