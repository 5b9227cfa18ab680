#include "tests/unit/engines/search/vector/vfix.h"

#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

static struct bytes row(void *ctx, uint32_t doc);

void vfix_open(struct vfix *f, const struct vector_opts *opts, uint32_t docs_max)
{
    *f = (struct vfix){.opts = *opts, .docs_max = docs_max};
    f->opts.blob_of = row;
    f->opts.ctx = f;
    f->v = vectors_new(&f->opts);
    f->rows = calloc((size_t)docs_max * opts->dim, sizeof *f->rows);
    f->has = calloc(docs_max, sizeof *f->has);
}

void vfix_close(struct vfix *f)
{
    vectors_free(f->v);
    free(f->rows);
    free(f->has);
}

static struct bytes row(void *ctx, uint32_t doc)
{
    const struct vfix *f = ctx;
    assert_true(f->has[doc]); /* The index must never ask for a removed document. */
    return bytes_view(f->rows + (size_t)doc * f->opts.dim, sizeof(float) * f->opts.dim);
}

void vfix_put(struct vfix *f, uint32_t doc)
{
    f->has[doc] = true;
    assert_int_equal(vectors_put(f->v, doc, row(f, doc)), RC_OK);
}

void vfix_remove(struct vfix *f, uint32_t doc)
{
    f->has[doc] = false;
    vectors_remove(f->v, doc);
}

void vfix_settle(struct vfix *f)
{
    while (vectors_work(f->v, 1000)) {
    }
}

float normal(struct rng *r)
{
    double a = (double)(rng_next(r) >> 11) * 0x1p-53, b = (double)(rng_next(r) >> 11) * 0x1p-53;
    return (float)(sqrt(-2 * log(1 - a)) * cos(2 * M_PI * b));
}

void vfix_draw(struct vfix *f, uint32_t doc, struct rng *r, const float *center, float noise)
{
    float *to = f->rows + (size_t)doc * f->opts.dim;
    for (uint32_t i = 0; i < f->opts.dim; i++)
        to[i] = (center == NULL ? 0 : center[i]) + noise * normal(r);
}

/* ---- searches */

static float distance(const struct vfix *f, const float *a, const float *b)
{
    double product = 0, apart = 0, aa = 0, bb = 0;
    for (uint32_t i = 0; i < f->opts.dim; i++) {
        double x = (double)a[i], y = (double)b[i];
        product += x * y;
        apart += (x - y) * (x - y);
        aa += x * x;
        bb += y * y;
    }
    if (f->opts.metric == VECTOR_L2) return (float)apart;
    if (f->opts.metric == VECTOR_IP) return (float)(1 - product);
    return aa * bb > 0 ? (float)(1 - product / sqrt(aa * bb)) : 1;
}

static int compare(const void *a, const void *b)
{
    const struct vector_hit *x = a, *y = b;
    if (x->distance != y->distance) return x->distance < y->distance ? -1 : 1;
    return x->doc < y->doc ? -1 : x->doc > y->doc;
}

uint32_t vfix_exact(const struct vfix *f, const float *query, const uint64_t *only,
                    struct vector_hit *out, uint32_t k)
{
    struct vector_hit *all = calloc(f->docs_max + 1, sizeof *all);
    uint32_t count = 0;
    for (uint32_t doc = 0; doc < f->docs_max; doc++) {
        if (!f->has[doc] || (only != NULL && (only[doc / 64] >> doc % 64 & 1) == 0)) continue;
        float d = distance(f, query, f->rows + (size_t)doc * f->opts.dim);
        all[count++] = (struct vector_hit){.doc = doc, .distance = d};
    }
    qsort(all, count, sizeof *all, compare);
    count = count < k ? count : k;
    for (uint32_t i = 0; i < count; i++)
        out[i] = all[i];
    free(all);
    return count;
}

struct vector_query vfix_query(struct vfix *f, const float *query, uint32_t k)
{
    return (struct vector_query){
        .blob = bytes_view(query, sizeof *query * f->opts.dim), .k = k, .blob_of = row, .ctx = f};
}

uint32_t vfix_search(struct vfix *f, const struct vector_query *q, uint32_t slice_us,
                     struct vector_hit *out, uint32_t most)
{
    struct vector_search *s;
    uint32_t count;
    assert_int_equal(vector_search_new(f->v, q, &s), RC_OK);
    while (vector_search_step(s, slice_us)) {
    }
    const struct vector_hit *hits = vector_search_hits(s, &count);
    assert_in_range(count, 0, most);
    for (uint32_t i = 0; i < count; i++) {
        assert_true(f->has[hits[i].doc]);
        if (i > 0) assert_true(compare(&hits[i - 1], &hits[i]) < 0);
        out[i] = hits[i];
    }
    vector_search_free(s);
    return count;
}

uint32_t vfix_right(const struct vfix *f, const float *query, const uint64_t *only, uint32_t k,
                    const struct vector_hit *hits, uint32_t count)
{
    struct vector_hit *exact = calloc(k, sizeof *exact);
    uint32_t expected = vfix_exact(f, query, only, exact, k), right = 0;
    float last = expected == 0 ? 0 : exact[expected - 1].distance;
    assert_int_equal(count, expected);
    for (uint32_t i = 0; i < count; i++)
        right += hits[i].distance - last <= 1e-5f * fabsf(last) + 1e-12f;
    free(exact);
    return right;
}
