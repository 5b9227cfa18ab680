/* Block-max pruning: finds the documents of a window that can still enter the best hits, before
 * their postings are read. It runs on the shard (ADR 151). */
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

#endif
