/* engines/search/query/recommend.c: FT.RECOMMEND: the documents nearest to the mean of the positive examples minus half of each
 * negative one, without the examples themselves. */
#include <math.h>
#include <stdlib.h>

#include "engines/search/query/similar.h"
#include "engines/search/vector/blob.h"

#define EXAMPLES_MAX 1000u /* The most positive examples, and the most negative ones. */
#define NEGATIVE_WEIGHT (-0.5)

struct options {
    struct args positive, negative;
    struct bytes field;
    uint32_t k;
};

struct recommendation {
    struct asking *reply;
    struct bytes *keys; /* The examples' keys, the positive ones first. */
    uint32_t count, positives;
};

static void show_others(struct call *c, void *arg, const struct asking *found)
{
    struct recommendation *r = arg;
    if (found == NULL) {
        asking_free(r->reply);
        return;
    }
    qsort(r->keys, r->count, sizeof *r->keys, bytes_order);
    for (uint32_t i = 0; i < found->hits.count; i++)
        if (bsearch(&found->hits.v[i].key, r->keys, r->count, sizeof *r->keys, bytes_order) == NULL)
            hits_add(&r->reply->hits, &found->hits.v[i]);
    asking_show_page(c, r->reply);
}

/* Returns the blob to search for. It is empty if no positive example has a vector. */
static struct bytes target_of(const struct recommendation *r, const struct vector_opts *o,
                              const struct bytes *blobs)
{
    struct arena *arena = &r->reply->arena;
    double *sum = arena_alloc(arena, 2 * sizeof *sum * o->dim), *one = sum + o->dim;
    double norm, largest = 0;
    uint32_t positives = 0;
    for (uint32_t i = 0; i < r->positives; i++)
        positives += blobs[i].len > 0;
    if (positives == 0) return bytes_view(NULL, 0);
    memset(sum, 0, sizeof *sum * o->dim);
    for (uint32_t i = 0; i < r->count; i++) {
        if (blob_read(o->type, o->dim, blobs[i], one, &norm) != RC_OK) continue;
        double weight = i < r->positives ? 1.0 / positives : NEGATIVE_WEIGHT;
        if (o->metric == VECTOR_COSINE && norm > 0) weight /= norm;
        for (uint32_t d = 0; d < o->dim; d++)
            sum[d] += weight * one[d];
    }
    /* For COSINE only the direction matters. Scale the vector to the range of INT8, so that
     * rounding to an integer type preserves it. */
    for (uint32_t d = 0; d < o->dim && o->metric == VECTOR_COSINE; d++)
        largest = fmax(largest, fabs(sum[d]));
    for (uint32_t d = 0; d < o->dim && largest > 0; d++)
        sum[d] *= INT8_MAX / largest;
    size_t len = (size_t)o->dim * blob_item_bytes(o->type);
    uint8_t *blob = arena_alloc(arena, len);
    blob_write(o->type, o->dim, sum, blob);
    return bytes_view(blob, len);
}

static void join_examples(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct recommendation *r = arg;
    struct asking *reply = r->reply;
    struct field field = {0};
    struct bytes *blobs = arena_alloc(&reply->arena, r->count * sizeof *blobs);
    memset(blobs, 0, r->count * sizeof *blobs);
    if (!lookup_join(c, parts, count, &field, blobs)) {
        asking_free(reply);
        return;
    }
    struct bytes target = target_of(r, &field.vector, blobs);
    if (target.len == 0) {
        similar_refuse(c, reply,
                       "ERR no valid vectors: no POSITIVE key is a document with a vector");
        return;
    }
    struct buf query;
    buf_init(&query, MEM_EXEC);
    buf_addf(&query, "*=>[KNN %u @", reply->hits.keep + r->count);
    query_escape(field.name, &query);
    buf_addf(&query, " $" OWN_PARAM "]");
    struct args params = params_with(reply->find.params, target, &reply->arena);
    struct asking *a = similar_search(c, reply, buf_bytes(&query), params, show_others, r);
    buf_free(&query);
    if (a != NULL) asking_begin(c, a);
}

/* ---- arguments */

static bool ends_keys(const struct args *a)
{
    static const char *const words[] = {"POSITIVE", "NEGATIVE", "K",         "FIELD",
                                        "FILTER",   "RETURN",   "NOCONTENT", "LIMIT",
                                        "PARAMS",   "TIMEOUT",  "DIALECT"};
    for (uint32_t i = 0; i < COUNT_OF(words); i++)
        if (args_next_is(a, words[i])) return true;
    return !args_left(a);
}

static void read_keys(struct args *a, struct args *keys, struct buf *why)
{
    for (*keys = (struct args){.v = a->v + a->at}; !ends_keys(a); a->at++)
        keys->count++;
    if (keys->count > EXAMPLES_MAX)
        buf_addf(why, "ERR POSITIVE and NEGATIVE take up to %u keys each", EXAMPLES_MAX);
}

static bool read_option(void *ctx, struct args *a, struct buf *why)
{
    struct options *o = ctx;
    if (args_word(a, "POSITIVE")) {
        read_keys(a, &o->positive, why);
    } else if (args_word(a, "NEGATIVE")) {
        read_keys(a, &o->negative, why);
    } else if (args_word(a, "FIELD")) {
        if (!args_field(a, &o->field)) buf_addf(why, "ERR FIELD needs the name of a VECTOR field");
    } else if (args_word(a, "K")) {
        if (!args_u32(a, SIMILAR_K_MAX, &o->k) || o->k == 0)
            buf_addf(why, "ERR K needs a number from 1 to %u", SIMILAR_K_MAX);
    } else {
        return false;
    }
    return true;
}

void search__run_recommend(struct call *c)
{
    struct options o = {.k = 10};
    struct asking *reply = similar_new(c, 2, read_option, &o);
    if (reply == NULL) return;
    if (o.positive.count == 0) {
        similar_refuse(c, reply, "ERR POSITIVE needs at least one key");
        return;
    }
    struct recommendation *r = arena_alloc(&reply->arena, sizeof *r);
    *r = (struct recommendation){.reply = reply, .positives = o.positive.count};
    r->keys = arena_alloc(&reply->arena, (o.positive.count + o.negative.count) * sizeof *r->keys);
    for (struct bytes key; args_take(&o.positive, &key) || args_take(&o.negative, &key);)
        r->keys[r->count++] = copy_bytes(key, &reply->arena);
    reply->hits.keep = o.k;
    lookup_ask(c, reply, FIELD_VECTOR, o.field, (struct args){.v = r->keys, .count = r->count},
               join_examples, r);
}
