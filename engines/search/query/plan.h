/* engines/search/query/plan.h: what the shards of a node share while they answer one query with vectors.
 *
 * Before each round of answers, one shard walks the node's graph for the query's KNN and for each of its VECTOR_RANGEs. In the
 * round, every shard measures the candidates that are its own. A KNN with a filter cannot be walked in advance. If the filter is
 * narrow, the shards scan what passes it. If it is wide, they leave it here as bitmaps and ask for another round. That also
 * happens if too many candidates turn out to be deleted, expired or hidden. */
#ifndef MOON_SEARCH_QUERY_PLAN_H
#define MOON_SEARCH_QUERY_PLAN_H

#include "engines/search/query/find.h"
#include "engines/search/vector/team.h"

/* The documents of one shard that a KNN may find, by their first numbers. */
struct knn_filter {
    uint64_t *only; /* If it is NULL, all may be found. */
    uint32_t docs;
    uint64_t count;
    uint64_t changes; /* It differs if the index has changed since the filter was begun. */
};
void knn_filter_init(struct knn_filter *f, const struct index *ix);
void knn_filter_free(struct knn_filter *f);

struct plan {
    uint32_t shards, round, walks; /* The KNN was walked for in so many rounds. */
    _Atomic bool again;
    bool lacks_filters; /* The KNN was not walked, because its filter is not known yet. */
    struct vector_plan *knn;
    struct vector_plan **nears; /* By node.number. Any of them may be NULL. */
    uint32_t nears_count;
    struct tracing *tracing;
    /* A search without a filter is read only once. The shards copy it from here. */
    struct arena arena;
    bool is_read;
    struct asked asked;
    struct find find;
    struct query query;
    struct plan_filter {
        uint64_t graph_id; /* It is 0 if the shard has left no filter. */
        struct knn_filter filter;
    } left[];
};

/* The hooks of the engine, and the step before a round. */
void *plan_new(struct bytes question, uint32_t shards);
bool plan_again(void *plan);
void plan_free(void *plan);
bool plan_step(struct engine_state *e, struct engine_answer *a, uint32_t budget_us);

/* ---- for a shard's answer. All of these take NULL for the plan. */

static inline bool plan_repeats(const struct plan *p)
{
    return p != NULL && p->round > 0;
}
/* Numbers the VECTOR_RANGEs of a tree as it was read, from `next` on. Returns the next number. */
uint32_t plan_number_nears(struct node *n, uint32_t next);
struct vector_query plan_near_query(const struct plan *p, const struct node *near);
struct vector_query plan_knn_query(const struct plan *p, const struct index *ix, uint32_t field,
                                   const struct knn *knn);
/* Asks for another round, because this shard's hits have changed since they were shared. Returns
 * false if nothing is shared, so that the shard must search again by itself. */
bool plan_repeat_knn(struct plan *p);
/* True if there will be another round, so that this shard need not search now. */
bool plan_waits_for_filters(struct plan *p, const struct vectors *v, const struct vector_query *q);
/* Returns the first document number that came after the filter which this shard has left, or `end`. */
uint32_t plan_filter_end(const struct plan *p, const struct vectors *v, uint32_t end);
/* Both move the bitmap. Taking returns false if this shard has left none, or its index has changed since. */
void plan_give_filter(struct plan *p, const struct vectors *v, struct knn_filter *f);
bool plan_take_filter(struct plan *p, const union store *s, struct knn_filter *out);

/* ---- trace.c */

struct tracing *tracing_new(const struct engine_state *e,
                            struct asked *q); /* Returns NULL if the trace is refused. */
void tracing_free(struct tracing *t);

#endif
