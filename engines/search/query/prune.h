/* Spares a query work, on the shard. Block-max pruning finds the documents of a window that can still
 * enter the best hits, before their postings are read. An AND begins with its rarest part.
 *
 * Pruning yields a mask, which fits every tree of AND, OR and NOT. WAND would need a second
 * evaluator that moves cursors. The remaining scores are added in the usual order, so the hits are
 * the same to the bit. */
#ifndef MOON_SEARCH_QUERY_PRUNE_H
#define MOON_SEARCH_QUERY_PRUNE_H

#include "engines/search/query/query.h"

struct pruning {                /* It begins zeroed. */
    uint32_t pause, pause_left; /* Windows that are not tried, because the last try saved little. */
};

/* Sets the bits of the documents that may score more than `bar`. Returns false, with `wanted`
 * undefined, if it cannot tell or that is most of them. */
bool prune_by_score(struct pruning *p, const struct node *root, uint32_t base, double bar,
                    uint64_t *wanted);

/* Sorts the prepared parts of an AND, the one with the fewest matches first. The index has `all`. */
void prune_order_kids(struct node *n, uint64_t all);

#endif
