/* Checks that a query asks nothing that the definition of its index cannot answer. It runs on
 * the shard, before the query is opened. */
#ifndef MOON_SEARCH_QUERY_FIT_H
#define MOON_SEARCH_QUERY_FIT_H

#include "engines/search/index/define.h"
#include "engines/search/query/query.h"

/* Checks `n`, its siblings and all below them. False: `why`. */
MUST_CHECK bool query_fits(const struct definition *d, const struct node *n, struct buf *why);

#endif
