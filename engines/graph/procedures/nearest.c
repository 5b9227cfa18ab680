/* engines/graph/procedures/nearest.c: db.idx.vector.queryNodes and queryRelationships. */
#include "engines/graph/procedures/derived_priv.h"
#include "engines/graph/store/valid.h"

#define STEP_US 20
#define STEP_WORK 1000

/* Distances are measured again, on the vectors that the query's snapshot has. */
static bool rank_hits(struct gctx *c, const struct gderived *d, struct gvalue vector,
                      struct vector_search *search, struct gqueue *ranked)
{
    for (bool more = true; more;) {
        more = vector_search_step(search, STEP_US);
        if (!gctx_work(c, STEP_WORK)) return false;
    }
    uint32_t count = 0;
    const struct vector_hit *hits = vector_search_hits(search, &count);
    for (uint32_t i = 0; i < count && !c->failed; i++) {
        struct gpool mark = c->scratch;
        struct gvalue stored = gderived__value(c, d, hits[i].doc), distance;
        if (stored.type == GV_NULL || !graph_shows(c, gderived__entity(d, hits[i].doc)) ||
            !gv_vector_distance(c, stored, vector, d->cosine, &distance))
            continue;
        gpool_rewind(c, &c->scratch, mark);
        if (!gqueue_push(c, ranked, (struct gqueued){.first = distance.f, .third = hits[i].doc}))
            return false;
    }
    return !c->failed;
}

/* VALID_AT hides hits: the search is widened until k are left. */
static bool find_shown(struct gctx *c, const struct gderived *d, struct gvalue vector, uint64_t k,
                       struct gqueue *ranked)
{
    uint64_t all = vectors_count(d->vectors);
    if (all == 0) return true;
    for (uint64_t wanted = k;; wanted *= 4) {
        struct vector_query query = {.blob = bytes_view(vector.floats, vector.len * sizeof(float)),
                                     .k = (uint32_t)(wanted < all ? wanted : all),
                                     .ef = d->ef_runtime};
        struct vector_search *search = NULL;
        if (vector_search_new(d->vectors, &query, &search) != RC_OK)
            return gctx_fail(
                c, "ArgumentError: the numbers of this vector are too large to search with");
        *ranked = (struct gqueue){0};
        bool ok = rank_hits(c, d, vector, search, ranked);
        vector_search_free(search);
        if (!ok || !c->valid.on || ranked->count >= k || wanted >= all) return ok;
    }
}

static bool nearest(struct gctx *c, struct gprocedure_call *call, bool edges)
{
    struct gvalue k = call->args[2], vector;
    struct gidset indexes = {0};
    if (!gproc__expect(c, "the property", call->args[1], GV_STRING) ||
        !gproc__expect_range(c, "k", k, 1, INT64_MAX) || !gv_to_vector(c, call->args[3], &vector) ||
        !gderived__open(c, GRAPH_INDEX_VECTOR, edges, call->args[0], call->args[1], &indexes))
        return false;
    const struct gderived *d = indexes.items[0].item;
    if (vector.len != d->dimension)
        return gctx_fail(c, "ArgumentError: Vector dimension mismatch, expected %u but got %u",
                         d->dimension, vector.len);
    struct gqueue ranked = {0};
    bool ok = find_shown(c, d, vector, (uint64_t)k.i, &ranked);
    for (struct gqueued hit; ok && k.i-- > 0 && gqueue_pop(c, &ranked, &hit);)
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
