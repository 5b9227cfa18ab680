/* engines/search/vector/sample.c: how good the graph is. When a quarter of the vectors has changed and nothing waits to be linked,
 * some stored vectors are searched for twice, exactly and in the graph. Runs in the owner's background slices. */
#include "engines/search/vector/graph.h"
#include "shard/base/rng.h"

#define QUERIES 24u
#define NEAREST 10u
#define STEP_US 10u

bool sample_wanted(const struct vectors *v)
{
    if (!v->opts.samples_recall) return false;
    if (v->sample.search != NULL || v->sample.asked > 0) return true;
    return v->entry != NO_NODE && v->count > v->few &&
           v->changes - v->sample.changes > v->count / 4;
}

void sample_stop(struct vectors *v)
{
    vector_search_free(v->sample.search);
    v->sample.search = NULL;
}

double vectors_recall(const struct vectors *v)
{
    return v->sample.changes == 0 || v->count <= v->few ? 1 : v->sample.recall;
}

/* The document itself is among the hits, and does not count. */
static void begin_search(struct vectors *v, bool walks)
{
    struct sample *s = &v->sample;
    if (store_find(&v->store, s->doc) == NO_NODE) return;
    const struct vector_query q = {.blob = v->opts.blob_of(v->opts.ctx, s->doc),
                                   .k = NEAREST + 1,
                                   .ef = v->opts.ef,
                                   .exact = !walks,
                                   .blob_of = v->opts.blob_of,
                                   .ctx = v->opts.ctx};
    s->walks = walks;
    if (vector_search_new(v, &q, &s->search) != RC_OK) s->search = NULL;
}

static void next_query(struct vectors *v)
{
    struct sample *s = &v->sample;
    if (s->asked == QUERIES || v->count == 0) {
        double recall = s->wanted > 0 ? (double)s->found / s->wanted : vectors_recall(v);
        *s = (struct sample){.changes = v->changes, .recall = recall};
        return;
    }
    struct rng r;
    rng_seed(&r, v->changes + s->asked++);
    uint32_t chunk = (uint32_t)rng_below(&r, v->store.chunks_count);
    uint32_t used = chunk + 1 < v->store.chunks_count ? v->store.per_chunk : v->store.used;
    s->doc = store_doc(&v->store, (chunk << v->store.shift) + (uint32_t)rng_below(&r, used));
    begin_search(v, false);
}

void sample_step(struct vectors *v)
{
    struct sample *s = &v->sample;
    v->compared += 16;
    if (s->search == NULL) {
        next_query(v);
        return;
    }
    if (vector_search_step(s->search, STEP_US)) return;
    uint32_t count;
    const struct vector_hit *hits = vector_search_hits(s->search, &count);
    for (uint32_t i = 0; i < count; i++) {
        if (!s->walks) s->farthest = hits[i].distance;
        if (!s->walks || hits[i].doc == s->doc) continue;
        s->found += hits[i].distance <= s->farthest;
        s->wanted++;
    }
    sample_stop(v);
    if (!s->walks) begin_search(v, true);
}
