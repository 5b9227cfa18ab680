/* Two optimizations of query evaluation on a shard. Block-max pruning finds the documents of a
 * window that can still enter the top hits, before their postings are read. And an AND evaluates
 * its rarest child first.
 *
 * Pruning yields a mask, which works for every tree of AND, OR and NOT. WAND would need a second
 * evaluator that moves cursors. The remaining scores are added in the usual order, so the hits are
 * bit-identical to those without pruning. */
#ifndef MOON_SEARCH_QUERY_PRUNE_H
#define MOON_SEARCH_QUERY_PRUNE_H

#include "engines/search/query/query.h"

struct pruning { /* Zero-initialize this. */
    /* Backoff: the number of windows to evaluate without pruning, because the last attempt saved
     * little. */
    uint32_t pause, pause_left;
};

/* Sets the bits of the documents that may score more than `bar`. Returns false, with `wanted`
 * undefined, if there are no bounds or most documents would pass. */
bool prune_by_score(struct pruning *p, const struct node *root, uint32_t base, double bar,
                    uint64_t *wanted);

/* Sorts the prepared children of an AND, the one with the fewest matches first. `all` is the
 * index's number of documents. */
void prune_order_kids(struct node *n, uint64_t all);

#endif
