/* engines/search/query/cache.c: FT.CACHESEARCH, a semantic cache. It returns the nearest document
 * under a key prefix if that is close enough, and otherwise runs an ordinary KNN search. */
#include <math.h>
#include <stdatomic.h>

#include "engines/search/query/similar.h"

struct cache_search {
    struct asking *reply;
    struct bytes query;
    double threshold;
    uint32_t fallback; /* The k of the fallback search. 0 means the query's own k. */
};

static _Atomic uint64_t hits, misses;

void search_cache_info(struct info_writer *w)
{
    info_u64(w, "search_cache_hits", atomic_load_explicit(&hits, memory_order_relaxed));
    info_u64(w, "search_cache_misses", atomic_load_explicit(&misses, memory_order_relaxed));
}

static void show_found(struct call *c, void *arg, const struct asking *found)
{
    struct asking *reply = arg;
    if (found == NULL) {
        asking_free(reply);
        return;
    }
    for (uint32_t i = 0; i < found->hits.count; i++)
        hits_add(&reply->hits, &found->hits.v[i]);
    asking_show_page(c, reply);
}

static void check_nearest(struct call *c, void *arg, const struct asking *found)
{
    const struct cache_search *s = arg;
    if (found == NULL) {
        asking_free(s->reply);
        return;
    }
    bool hit = found->hits.count > 0 && found->hits.v[0].distance <= s->threshold;
    atomic_fetch_add_explicit(hit ? &hits : &misses, 1, memory_order_relaxed);
    s->reply->cache_hit = hit ? "true" : "false";
    if (hit) {
        show_found(c, s->reply, found);
        return;
    }
    struct asking *a =
        similar_search(c, s->reply, s->query, (struct args){0}, show_found, s->reply);
    if (a == NULL) return;
    if (s->fallback > 0) a->query.knn.k = s->fallback;
    asking_begin(c, a);
}

static bool read_option(void *ctx, struct args *a, struct buf *why)
{
    struct cache_search *s = ctx;
    if (args_word(a, "THRESHOLD")) {
        if (!args_double(a, &s->threshold)) buf_addf(why, "ERR THRESHOLD needs a number");
        return true;
    }
    if (!args_word(a, "FALLBACK")) return false;
    if (!args_word(a, "KNN") || !args_u32(a, FIND_RESULTS_MAX, &s->fallback) || s->fallback == 0)
        buf_addf(why, "ERR FALLBACK needs KNN and a number from 1 to %u", FIND_RESULTS_MAX);
    return true;
}

void search__run_cache(struct call *c)
{
    struct cache_search options = {.threshold = NAN};
    struct asking *reply = similar_new(c, 4, read_option, &options);
    if (reply == NULL) return;
    if (isnan(options.threshold)) {
        similar_refuse(c, reply, "ERR THRESHOLD is missing: the greatest distance that is a hit");
        return;
    }
    struct cache_search *s = arena_alloc(&reply->arena, sizeof *s);
    *s = options;
    s->reply = reply;
    s->query = copy_bytes(c->argv[3], &reply->arena);
    struct asking *a = similar_search(c, reply, s->query, (struct args){0}, check_nearest, s);
    if (a == NULL) return;
    a->query.knn.k = 1;
    a->query.key_prefix = copy_bytes(c->argv[2], &a->arena);
    asking_begin(c, a);
}
