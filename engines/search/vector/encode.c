/* engines/search/vector/encode.c: how a graph node stores its vector. Runs on the thread of the
 * node's owner.
 *
 * The quantization error grows with the length of the encoded vector. So a centre is subtracted
 * first: the mean of the first vectors, if that is far from the origin. Where vectors are too close
 * together even then, their nodes also keep the floats. Those are read from the documents when
 * linking finds the need (distance.c). */
#include <math.h>

#include "engines/search/vector/blob.h"
#include "engines/search/vector/graph.h"
#include "shard/base/assert.h"
#include "shard/base/crc.h"
#include "shard/base/mem.h"

#define CENTRE_VECTORS 32u
/* A centre that removes less than this share of the mean squared length is not worth having. */
#define CENTRE_SHARE_MIN 0.25

/* ---- floats */

static size_t floats_bytes(const struct vectors *v)
{
    return sizeof(float) * v->floats_width;
}

void floats_make(const struct vectors *v, const double *x, float *out)
{
    const uint32_t dim = v->opts.dim;
    EACH_LANE (i, dim, out[i] = (float)x[i])
        ;
    memset(out + dim, 0, sizeof *out * (v->floats_width - dim));
}

static void floats_keep(struct vectors *v, const struct node *node, const double *x, float *floats)
{
    struct node_rest *rest = store_rest(&v->store, node);
    floats_make(v, x, rest->floats = floats);
    store_node(&v->store, rest->id)->marks |= MARK_FLOATS;
    v->with_floats++;
    if (v->is_centred && !v->graph->has_floats) v->graph->has_floats = true;
}

void floats_drop(struct vectors *v, struct node *n)
{
    if (!node_has_floats(n)) return;
    mem_free(MEM_ENGINE, store_rest(&v->store, n)->floats, floats_bytes(v));
    n->marks &= (uint8_t)~MARK_FLOATS;
    v->with_floats--;
}

bool floats_fetch(struct vectors *v, const struct node *n)
{
    const struct vector_opts *o = &v->opts;
    if (floats_of(v, n) != NULL) return true;
    if (o->blob_of == NULL || !node_has_doc(n)) return false;
    uint32_t doc = store_doc(&v->store, store_rest(&v->store, n)->id);
    bool is_put = v->putting.blob.len > 0 && v->putting.doc == doc;
    struct bytes blob = is_put ? v->putting.blob : o->blob_of(o->ctx, doc);
    double *x = mem_alloc(MEM_ENGINE, sizeof *x * o->dim), norm;
    float *floats = NULL;
    if (blob_read(o->type, o->dim, blob, x, &norm) == RC_OK)
        floats = mem_try_alloc(MEM_ENGINE, floats_bytes(v));
    if (floats != NULL) {
        (void)blob_prepare(o->metric, o->dim, x, norm);
        floats_keep(v, n, x, floats);
    }
    mem_free(MEM_ENGINE, x, sizeof *x * o->dim);
    v->compared += 16;
    return floats != NULL;
}

void floats_request(struct vectors *v, uint32_t id)
{
    struct node *n = store_node(&v->store, id);
    if (n->state != NODE_LINKED || (n->marks & (MARK_WANTS_FLOATS | MARK_HOLLOW)) != 0) return;
    pthread_mutex_lock(&v->graph->lock);
    if ((atomic_fetch_or(&n->marks, MARK_WANTS_FLOATS) & MARK_WANTS_FLOATS) == 0) chore_add(v, id);
    pthread_mutex_unlock(&v->graph->lock);
}

void node_give(struct vectors *v, uint32_t id)
{
    graph_strip(v, store_node(&v->store, id));
    store_give(&v->store, id);
}

/* ---- codes */

static void make_code(const struct vectors *v, struct node *n, double *x, double norm,
                      float *scratch)
{
    float error;
    uint32_t bits;
    if (v->centre != NULL) norm = blob_subtract(v->opts.dim, x, v->centre);
    n->norm = (float)norm;
    n->scale = codec_encode(&v->codec, x, norm, scratch, n->code, &error);
    memcpy(&bits, &error, sizeof bits);
    n->error = (uint16_t)((bits + 0xffff) >> 16);
}

void node_encode(struct vectors *v, struct node *n, double *x, double norm, float *scratch)
{
    norm = blob_prepare(v->opts.metric, v->opts.dim, x, norm);
    n->length = n->norm = (float)norm;
    float *floats = v->codec.bits == 0 ? (void *)n->code : scratch;
    floats_make(v, x, floats);
    store_rest(&v->store, n)->likeness = (uint32_t)crc64(0, floats, floats_bytes(v));
    if (v->codec.bits == 0) return;
    /* Until the centre is chosen, keep the floats, because the vector must then be encoded
     * again. */
    if (!v->is_centred) floats_keep(v, n, x, mem_alloc(MEM_ENGINE, floats_bytes(v)));
    make_code(v, n, x, norm, scratch);
}

/* ---- Choosing the centre of the codes. */

/* Computes the mean. Returns false if it is near the origin. */
static bool find_mean(const struct vectors *v, double *mean)
{
    double lengths = 0, square = 0;
    memset(mean, 0, sizeof *mean * v->opts.dim);
    for (uint32_t at = 0; at < store_own_count(&v->store); at++) {
        const struct node *n = store_node(&v->store, store_own(&v->store, at));
        const float *floats = floats_of(v, n);
        if (floats == NULL) continue;
        for (uint32_t i = 0; i < v->opts.dim; i++)
            mean[i] += (double)floats[i] / v->count;
        lengths += (double)n->length * (double)n->length / v->count;
    }
    for (uint32_t i = 0; i < v->opts.dim; i++)
        square += mean[i] * mean[i];
    return square > CENTRE_SHARE_MIN * lengths;
}

void centre_choose(struct vectors *v)
{
    struct graph *g = v->graph;
    if (v->is_centred || (v->count < CENTRE_VECTORS && !g->is_centred)) return;
    uint32_t dim = v->opts.dim;
    size_t bytes = sizeof(double) * dim + sizeof(float) * v->codec.width;
    double *x = mem_alloc(MEM_ENGINE, bytes);
    pthread_mutex_lock(&g->lock);
    if (!g->is_centred && find_mean(v, x))
        floats_make(v, x, g->centre = mem_alloc(MEM_ENGINE, floats_bytes(v)));
    g->is_centred = true;
    pthread_mutex_unlock(&g->lock);
    v->centre = g->centre;
    for (uint32_t at = 0; at < store_own_count(&v->store); at++) {
        struct node *n = store_node(&v->store, store_own(&v->store, at));
        const float *floats = floats_of(v, n);
        if (floats != NULL && v->centre != NULL) {
            for (uint32_t i = 0; i < dim; i++)
                x[i] = (double)floats[i];
            make_code(v, n, x, 0, (float *)(x + dim));
        }
        floats_drop(v, n);
    }
    mem_free(MEM_ENGINE, x, bytes);
    v->is_centred = true;
}
