/* engines/search/vector/saved.h: serializes the links of a graph, so that a restart need not
 * compute them again. Quantized codes are not saved, since they are quick to recompute. Nodes are
 * identified by their documents' names. Each has a hash of its vector, so that vectors that have
 * changed since are left out and linked normally. */
#ifndef MOON_SEARCH_VECTOR_SAVED_H
#define MOON_SEARCH_VECTOR_SAVED_H

#include "engines/search/vector/vector.h"
#include "shard/base/buf.h"

/* Both callbacks get the vector_opts.ctx of the member that calls them. */
typedef struct bytes vector_name_of(void *ctx, uint32_t doc);
/* Returns UINT32_MAX if there is no such document. */
typedef uint32_t vector_doc_of(void *ctx, struct bytes name);

bool vectors_have_graph(const struct vectors *v);
/* Returns the number of linked nodes of all members. */
uint32_t vectors_linked(const struct vectors *v);
/* Appends the records of up to `most` of this member's nodes, and returns true if there are more.
 * *cursor starts at 0. Vectors may be added and removed between two calls. */
bool vectors_save(const struct vectors *v, uint32_t *cursor, uint32_t most, vector_name_of *name_of,
                  struct buf *out);
/* While `on`, this member links no nodes, because saved links are expected. */
void vectors_hold(struct vectors *v, bool on);
/* Takes ownership of all members' saved records, which are not trusted. `linked` is the saved
 * graph's number of linked nodes. The members' vectors_work() rebuilds the graph from them, unless
 * a graph exists already, the records are damaged, or too few of their vectors are still
 * present. */
void vectors_restore(struct vectors *v, struct buf *records, uint32_t linked,
                     vector_doc_of *doc_of);
/* Returns how many nodes got their links from saved records. */
uint64_t vectors_restored(const struct vectors *v);

#endif
