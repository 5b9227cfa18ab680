/* engines/graph/plan/query.h: a Cypher statement as commands run it. All of it, parsing too, runs on a stack of its own
 * and is suspended when its slice is used up.
 *
 *     q = gquery_new(…);
 *     gquery_step(q) until GQUERY_PARSED;  begin a transaction as gquery_writes(q) says;  gquery_context(q)->txn = it;
 *     gquery_step(q) until GQUERY_DONE;    commit (roll back after GQUERY_FAILED);        gquery_free(q);
 */
#ifndef MOON_GRAPH_QUERY_H
#define MOON_GRAPH_QUERY_H

#include "engines/graph/value/value.h"

/* Cached plans and spare stacks: one for each shard, for all of its graphs. It outlives its queries. */
struct gquery_cache;
struct gquery_cache *gquery_cache_new(void);
void gquery_cache_free(struct gquery_cache *cache);

enum gquery_mode { GQUERY_RUN, GQUERY_EXPLAIN, GQUERY_PROFILE };
struct gquery_options {
    enum gquery_mode mode;
    /* Disable indexes or the optimizer. The rows are the same, only slower. */
    bool no_indexes, no_optimizer;
    bool strict;             /* Reject extensions that openCypher forbids. */
    uint64_t timeout_ms;     /* Measured from gquery_new(); 0 means no limit. */
    size_t memory_bytes_max; /* 0 means no limit. */
    /* An empty account of work memory, which only identifies the workspace. */
    struct work_memory memory;
    bool may_read_files; /* LOAD CSV is allowed. */
    int64_t now_us;
    uint64_t seed;
    /* Receives each row, which is valid only during the call. For EXPLAIN and PROFILE it receives
     * each line as one string. It runs on the query's stack. Returning false stops the query, with
     * an error if gctx_fail() was called. */
    bool (*row)(void *arg, struct gctx *c, const struct gvalue *values, uint32_t count);
    /* If set, runs on the query's stack after the last row. */
    bool (*finish)(void *arg, struct gctx *c);
    /* If set, it is polled on the query's stack. */
    bool (*is_killed)(void *arg);
    /* There is no Cypher text: only `finish` runs, in slices and under the limits. */
    bool no_statement;
    void *arg;
};
enum gquery_state { GQUERY_SUSPENDED, GQUERY_PARSED, GQUERY_DONE, GQUERY_FAILED };

struct gquery;
/* Copies the text, which may begin with `CYPHER a=1 …`. */
struct gquery *gquery_new(struct gquery_cache *cache, struct bytes text,
                          const struct gquery_options *options);
/* Works for about budget_us, or without a pause if that is 0. */
enum gquery_state gquery_step(struct gquery *q, uint32_t budget_us);
/* Checks the timeout of a query that is waiting and not being stepped. If it has expired, sets that
 * error and returns false. */
bool gquery_check_timeout(struct gquery *q, uint64_t now_ticks);
/* Frees a query in any state. A suspended one is unwound first, so its transaction must still be
 * open. */
void gquery_free(struct gquery *q);
/* After GQUERY_FAILED, the context has the `error`. */
struct gctx *gquery_context(struct gquery *q);

/* These are valid from GQUERY_PARSED on. A query without RETURN has no columns. */
bool gquery_writes(const struct gquery *q);
/* True if the rest of the query reads only its transaction's snapshot, so that any thread may run
 * it. That excludes procedures, which may read the unversioned full-text and vector indexes. */
bool gquery_needs_only_version(const struct gquery *q);
bool gquery_was_cached(const struct gquery *q);
uint32_t gquery_column_count(const struct gquery *q);
struct bytes gquery_column(const struct gquery *q, uint32_t index);

#endif
