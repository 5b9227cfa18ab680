/* node/data/site/compare.h: the nodes' part in comparing a second site with its source. */
#ifndef MOON_NODE_DATA_SITE_COMPARE_H
#define MOON_NODE_DATA_SITE_COMPARE_H

#include "node/core/worker.h"

/* Goes on describing the worker's shard, if an import wants that. Call it once a second. */
void site_compare_cron(struct worker *w);
void site_run_check(struct exec *x); /* The handler of SITE CHECK, on every shard. */
uint64_t site_rules_digest(void);

#endif
