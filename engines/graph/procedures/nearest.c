/* engines/graph/procedures/nearest.c: db.idx.vector.queryNodes and queryRelationships. */
#include "engines/graph/procedures/derived_priv.h"
#include "engines/graph/store/valid.h"
#include "shard/base/memory/veto.h"

#define STEP_US 20
#define STEP_WORK 1000
#define HIT_BYTES 32u /* A search has each hit in three heaps, and in its list of results. */

struct nearest_query {
    const struct gidset *indexes; /* A set that contains only `d`. */
    const struct gderived *d;
    struct gvalue vector;
    struct gdrift drift;
    struct gqueue ranked;
    struct work_memory search_memory; /* The search allocates outside the query's pools. */
};

/* Ranks one hit, recomputing its distance from the vector in the query's snapshot. */
static bool rank(struct gctx *c, struct nearest_query *q, uint32_t id)
{
    struct gpool mark = c->scratch;
    struct gvalue stored = gderived__value(c, q->d, id), distance;
    if (stored.type == GV_NULL || !graph_shows(c, gderived__entity(q->d, id)) ||
        !gv_vector_distance(c, stored, q->vector, q->d->cosine, &distance))
        return !c->failed;
    gpool_rewind(c, &c->scratch, mark);
    return gqueue_push(c, &q->ranked, (struct gqueued){.first = distance.f, .third = id});
}

/* Ranks the hits whose index entries agree with the query's snapshot. */
static bool rank_hits(struct gctx *c, struct nearest_query *q, struct vector_search *search)
{
    for (bool more = true; more;) {
        more = vector_search_step(search, STEP_US);
        if (!gctx_work(c, STEP_WORK)) return false;
    }
    if (!gderived__end_drift(c, q->indexes, &q->drift)) return false;
    uint32_t count = 0;
    const struct vector_hit *hits = vector_search_hits(search, &count);
    for (uint32_t i = 0; i < count; i++)
        if (gidset_find(&q->drift.ids, hits[i].doc) == NULL && !rank(c, q, hits[i].doc))
            return false;
    return true;
}

/* VALID_AT and outdated index entries remove hits, so the search is repeated with a larger k until
 * k remain. */
static bool find_shown(struct gctx *c, struct nearest_query *q, uint64_t k)
{
    for (uint64_t wanted = k;; wanted *= 4) {
        /* Allow for vectors that are added during the search, so that they displace no other
         * hits. */
        uint64_t all = vectors_count(q->d->vectors), most = all + q->drift.ids.count;
        struct vector_query query = {
            .blob = bytes_view(q->vector.floats, q->vector.len * sizeof(float)),
            .k = (uint32_t)(wanted < most ? wanted : most),
            .ef = q->d->ef_runtime};
        struct vector_search *search = NULL;
        q->ranked = (struct gqueue){0};
        if (all == 0) return gderived__end_drift(c, q->indexes, &q->drift);
        if (!work_memory_resize(&q->search_memory, (size_t)query.k * HIT_BYTES) &&
            !c->is_unlimited && !veto_is_exempt())
            return gctx_fail(c, "%s", ERR_BUDGET);
        if (vector_search_new(q->d->vectors, &query, &search) != RC_OK)
            return gctx_fail(
                c, "ArgumentError: the numbers of this vector are too large to search with");
        bool ok = rank_hits(c, q, search);
        vector_search_free(search);
        bool drifts = q->drift.ids.count > 0;
        if (!ok || !(c->valid.on || drifts) || q->ranked.count >= k ||
            wanted >= all + q->drift.ids.count)
            return ok;
    }
}

static bool nearest(struct gctx *c, struct gprocedure_call *call, bool edges)
{
    struct gvalue k = call->args[2], vector;
    struct gidset indexes = {0};
    if (!gproc__expect(c, "the property", call->args[1], GV_STRING) ||
        !gproc__expect_range(c, "k", k, 1, INT64_MAX) || !gv_to_vector(c, call->args[3], &vector) ||
        !gderived__find(c, GRAPH_INDEX_VECTOR, edges, call->args[0], call->args[1], &indexes))
        return gctx_lead_error(c, "Invalid arguments for procedure");
    const struct gderived *d = indexes.items[0].item;
    if (vector.len != d->dimension)
        return gctx_fail(c, "ArgumentError: Vector dimension mismatch, expected %u but got %u",
                         d->dimension, vector.len);
    struct nearest_query q = {
        .indexes = &indexes, .d = d, .vector = vector, .search_memory.tenant = c->memory.tenant};
    bool ok = gderived__open(c, &indexes) && gderived__begin_drift(c, &indexes, &q.drift) &&
              find_shown(c, &q, (uint64_t)k.i);
    work_memory_release(&q.search_memory);
    for (uint32_t i = 0; ok && i < q.drift.ids.count; i++)
        ok = gctx_work(c, 20 + vector.len) && rank(c, &q, q.drift.ids.items[i].id);
    gderived__close(c, &indexes);
    for (struct gqueued hit; ok && k.i-- > 0 && gqueue_pop(c, &q.ranked, &hit);)
        ok = call->yield(call,
                         (struct gvalue[]){gderived__entity(d, hit.third), gv_float(hit.first)});
    return ok && !c->failed;
}

bool gproc__nearest_nodes(struct gctx *c, struct gprocedure_call *call)
{
    return nearest(c, call, false);
}

bool gproc__nearest_edges(struct gctx *c, struct gprocedure_call *call)
{
    return nearest(c, call, true);
}
