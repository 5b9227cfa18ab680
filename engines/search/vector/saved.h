/* engines/search/vector/saved.h: the links of a graph as bytes, so that a restart need not search for them again. Codes are not
 * saved: they are quickly made. Nodes are named by their documents, and each has a hash of its vector, so that whatever has
 * changed since is left out and linked anew. */
#ifndef MOON_SEARCH_VECTOR_SAVED_H
#define MOON_SEARCH_VECTOR_SAVED_H

#include "engines/search/vector/vector.h"
#include "shard/base/buf.h"

/* Both get vector_opts.ctx of the member that calls them. */
typedef struct bytes vector_name_of(void *ctx, uint32_t doc);
/* Returns UINT32_MAX if there is no such document. */
typedef uint32_t vector_doc_of(void *ctx, struct bytes name);

bool vectors_have_graph(const struct vectors *v);
uint32_t vectors_linked(const struct vectors *v); /* The nodes of all members. */
/* Appends the records of up to `most` of this member's nodes, and returns true if there are more.
 * *cursor starts at 0. Vectors may be added and removed between two calls. */
bool vectors_save(const struct vectors *v, uint32_t *cursor, uint32_t most, vector_name_of *name_of,
                  struct buf *out);
/* While it is on, this member links nothing: saved links are expected. */
void vectors_hold(struct vectors *v, bool on);
/* Takes the records of all members, which may be any bytes, of a graph that had so many linked nodes. The members' vectors_work()
 * makes a graph of them, unless there is one already, or they are damaged, or too few of their vectors are still there. */
void vectors_restore(struct vectors *v, struct buf *records, uint32_t linked,
                     vector_doc_of *doc_of);
/* Returns how many nodes got their links that way. */
uint64_t vectors_restored(const struct vectors *v);

#endif
