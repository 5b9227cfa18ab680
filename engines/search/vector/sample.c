/* engines/search/vector/sample.c: measures the graph's recall. When a quarter of the vectors has
 * changed and none waits to be linked, the graph is searched for some stored vectors. The sample
 * counts how many of the nearest codes, as found by a full scan, the graph search has found too. If
 * that is too few and the user has set no ef, the sample is repeated with twice the ef, and the
 * first sufficient ef becomes the default. Any member may take the next step, as with repairs. */
#include "engines/search/vector/graph.h"
#include "shard/base/rng.h"

#define QUERIES 24u
#define NEAREST 10u
#define STEP_US 10u
#define BATCH 64u
/* The required recall. It allows for the sampling error of so few queries. */
#define RECALL_ENOUGH 0.93

bool sample_wanted(const struct vectors *v)
{
    const struct graph *g = v->graph;
    uint64_t then = g->sample.changes;
    return v->opts.samples_recall && v->tail_count == 0 && v->count > 0 && g->entry != NO_NODE &&
           g->count > v->few && g->changes - then > g->count / 4;
}

void sample_stop(struct vectors *v)
{
    struct sample *s = &v->graph->sample;
    if (s->plan == NULL) return;
    vector_plan_stop(v, s->plan);
    vector_plan_free(s->plan);
    nearest_free(&s->nearest);
    s->plan = NULL;
}

double vectors_recall(const struct vectors *v)
{
    const struct graph *g = v->graph;
    return g->sample.changes == 0 || g->count <= v->few ? 1 : g->sample.recall;
}

static uint32_t ef_to_try(const struct vectors *v)
{
    return v->opts.ef != 0 ? v->opts.ef : EF_MIN << v->graph->sample.doublings;
}

static void end_sample(struct vectors *v)
{
    struct sample *s = &v->graph->sample;
    bool has_result = s->wanted > 0;
    double recall = has_result ? (double)s->found / s->wanted : vectors_recall(v);
    s->asked = s->found = s->wanted = 0;
    if (has_result && recall < RECALL_ENOUGH && v->opts.ef == 0 && ef_to_try(v) <= EF_GRAPH_MAX) {
        s->doublings++;
        return;
    }
    if (has_result && v->opts.ef == 0) s->ef = ef_to_try(v);
    s->recall = recall;
    s->changes = v->graph->changes;
    s->doublings = 0;
}

/* The query is one of this member's vectors, since it can read no others. */
static void next_query(struct vectors *v)
{
    struct sample *s = &v->graph->sample;
    struct rng r;
    if (s->asked == QUERIES || v->count == 0) {
        end_sample(v);
        return;
    }
    rng_seed(&r, v->graph->changes + s->asked++);
    s->node = store_own(&v->store, (uint32_t)rng_below(&r, store_own_count(&v->store)));
    if (!node_has_doc(store_node(&v->store, s->node))) return;
    const struct vector_query q = {.blob =
                                       v->opts.blob_of(v->opts.ctx, store_doc(&v->store, s->node)),
                                   .k = NEAREST + 1,
                                   .ef = ef_to_try(v)};
    if (vector_plan_new(v, &q, &s->plan) != RC_OK) return;
    s->nearest = (struct nearest){.want = NEAREST};
    s->at = 0;
    vector_plan_walk(v, s->plan, &q, NULL);
}

/* Returns false when all linked nodes are compared. The query's own node does not count. */
static bool compare_some(struct vectors *v, struct sample *s)
{
    const struct node *nodes[BATCH];
    uint32_t ids[BATCH], count = 0;
    float distances[BATCH];
    for (uint32_t i = 0; i < BATCH && (s->at = store_next(&v->store, s->at)) != NO_NODE; i++) {
        nodes[count] = store_node(&v->store, ids[count] = s->at++);
        count += nodes[count]->state == NODE_LINKED && ids[count] != s->node;
    }
    if (count > 0) graph_distances(v, &s->plan->walk.probe, nodes, count, distances);
    for (uint32_t i = 0; i < count; i++)
        nearest_push(&s->nearest, near_key(distances[i], ids[i]));
    return s->at != NO_NODE;
}

/* Counts a sample query's correct results: any that are no farther than the farthest true
 * neighbour. A search that scans instead of using the graph counts as fully correct. */
static void count_found(struct sample *s)
{
    const struct beam *b = &s->plan->walk.beam;
    bool has_walked = s->plan->stage == PLAN_HAS_WALKED;
    uint32_t wanted = has_walked ? s->nearest.count : NEAREST, found = has_walked ? 0 : wanted;
    for (uint32_t i = 0; i < b->count && found < wanted; i++)
        found += (b->items[i] & BEAM_HIDDEN) == 0 && beam_node(b->items[i]) != s->node &&
                 near_distance(b->items[i]) <= near_distance(s->nearest.items[0]);
    s->found += found;
    s->wanted += wanted;
}

bool sample_step(struct vectors *v)
{
    struct sample *s = &v->graph->sample;
    v->compared += 16;
    if (s->plan == NULL) {
        next_query(v);
    } else if (!vector_plan_step(v, s->plan, STEP_US) &&
               (s->plan->stage != PLAN_HAS_WALKED || !compare_some(v, s))) {
        count_found(s);
        sample_stop(v);
    }
    return s->plan != NULL;
}
