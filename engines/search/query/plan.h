/* engines/search/query/plan.h: what the shards of a node share while they answer one query with
 * vectors.
 *
 * Before each round of shard answers, one shard traverses the node's graph for the query's KNN and
 * for each VECTOR_RANGE. In the round, every shard computes exact distances for its own candidates.
 * A KNN with a filter cannot be traversed in advance. If the filter is selective, the shards scan
 * the documents that pass it. Otherwise they store it here as bitmaps and ask for another round.
 * Another round also follows if too many candidates turn out to be deleted, expired or hidden. */
#ifndef MOON_SEARCH_QUERY_PLAN_H
#define MOON_SEARCH_QUERY_PLAN_H

#include "engines/search/query/find.h"
#include "engines/search/vector/team.h"

/* The documents of one shard that a KNN may find, by their first numbers. */
struct knn_filter {
    uint64_t *only; /* The bitmap, or NULL if all documents pass. */
    uint32_t docs;
    uint64_t count;
    /* The index's change count when the filter was begun, to detect a stale filter. */
    uint64_t changes;
};
void knn_filter_init(struct knn_filter *f, const struct index *ix);
void knn_filter_free(struct knn_filter *f);

struct plan {
    /* `walks` counts the rounds in which the graph was traversed for the KNN. */
    uint32_t shards, round, walks;
    _Atomic bool again;
    bool lacks_filters; /* The KNN traversal was put off, because its filter is not known yet. */
    struct vector_plan *knn;
    /* The VECTOR_RANGE results, by node.number. Any of them may be NULL. */
    struct vector_plan **nears;
    uint32_t nears_count;
    struct tracing *tracing;
    /* A search without a filter is parsed only once, here, and the shards copy the result. */
    struct arena arena;
    bool is_read;
    struct asked asked;
    struct find find;
    struct query query;
    struct plan_filter {
        uint64_t graph_id; /* 0 if the shard has stored no filter. */
        struct knn_filter filter;
    } left[];
};

/* The engine's planning callbacks. plan_step() runs before each round of shard answers. */
void *plan_new(struct bytes question, uint32_t shards);
bool plan_again(void *plan);
void plan_free(void *plan);
bool plan_step(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);

/* ---- Functions for a shard's answer. All accept a NULL plan. */

static inline bool plan_repeats(const struct plan *p)
{
    return p != NULL && p->round > 0;
}
/* Numbers the VECTOR_RANGE nodes of a freshly parsed tree, from `next` on. Returns the next free
 * number. */
uint32_t plan_number_nears(struct node *n, uint32_t next);
struct vector_query plan_near_query(const struct plan *p, const struct node *near);
struct vector_query plan_knn_query(const struct plan *p, const struct index *ix, uint32_t field,
                                   const struct knn *knn);
/* Asks for another round, because this shard's hits have changed since the shared traversal found
 * them. Returns false if the KNN is not shared; the shard must then repeat the search on its
 * own. */
bool plan_repeat_knn(struct plan *p);
/* True if there will be another round, so that this shard need not search now. */
bool plan_waits_for_filters(struct plan *p, const struct vectors *v, const struct vector_query *q);
/* Returns the first document number that is newer than the filter this shard has stored in the
 * plan, or `end`. */
uint32_t plan_filter_end(const struct plan *p, const struct vectors *v, uint32_t end);
/* These move a shard's filter bitmap into and out of the plan. plan_take_filter() returns false if
 * the shard has stored none, or if its index has changed since. */
void plan_give_filter(struct plan *p, const struct vectors *v, struct knn_filter *f);
bool plan_take_filter(struct plan *p, const union store *s, struct knn_filter *out);

/* ---- trace.c */

struct tracing *tracing_new(const struct engine_state *e,
                            struct asked *q); /* Returns NULL if the trace is refused. */
void tracing_free(struct tracing *t);

#endif
