/* engines/graph/plan/cache.h: caches statements by their text, each with its plans for the graphs
 * that it last ran on. Statements and plans are reference-counted, so a suspended query keeps them
 * after eviction. */
#ifndef MOON_GRAPH_CACHE_H
#define MOON_GRAPH_CACHE_H

#include "engines/graph/plan/plan.h"
#include "engines/graph/plan/query.h"

#define CACHE_SETS 64
#define CACHE_WAYS 4
#define CACHE_PLANS 4 /* The most plans of one statement. */

struct cached_plan {
    struct plan plan;
    struct gpool pool;
    uint32_t references;
    size_t bytes;
    uint64_t schema_stamp;
    uint64_t entities; /* The size of the graph when the plan was made. */
};
struct cached_statement {
    struct statement statement;
    struct gpool pool;
    uint32_t references, plans_made;
    size_t bytes;                  /* With its plans. */
    struct statement_cache *cache; /* NULL if it is not cached. */
    uint64_t hash;
    struct bytes text;
    struct cached_plan *plans[CACHE_PLANS];
};
/* A zeroed cache is empty. In each set, the most recently used statement comes first. */
struct statement_cache {
    struct cached_statement *sets[CACHE_SETS][CACHE_WAYS];
    size_t bytes, trims;
};

void cache_clear(struct statement_cache *cache);
/* These find a statement or a plan in the cache, or compile it. They return NULL after an error.
 * The caller releases the plan, then the statement. */
struct cached_statement *cache_statement(struct gctx *c, struct statement_cache *cache,
                                         struct bytes text, bool *found_out);
struct cached_plan *cache_plan(struct gctx *c, struct cached_statement *s,
                               const struct gquery_options *options);
void cache_release_plan(struct cached_plan *p);
void cache_release_statement(struct cached_statement *s);

#endif
