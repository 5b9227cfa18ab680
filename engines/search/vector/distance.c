/* engines/search/vector/distance.c: distances estimated from quantized codes, and their error
 * bounds. Any member of the graph can compute them for all members' nodes.
 *
 * Codes give the cosine between two vectors after the centre is subtracted. Together with the two
 * lengths that gives their squared distance, from which every metric follows. Only an inner-product
 * query is not centred, so that its length does not matter.
 *
 * For very close vectors, the quantization error is as large as their difference: they are
 * *blurred*. A node with many blurred neighbours also stores its floats (insert.c), and so does
 * each node that is found to be blurred with such a node. Whenever both sides have floats, those
 * are compared. */
#include <math.h>

#include "engines/search/vector/blob.h"
#include "engines/search/vector/graph.h"

#define FLOAT_STEP 1.2e-7f
#define BATCH_AHEAD 4u
#define ALIKE_FACTOR 64.0f /* Applied to squared distances, so it means eight times as close. */

static bool is_product(const struct vectors *v, const struct probe *p)
{
    return v->opts.metric == VECTOR_IP && p->node == NULL;
}

void graph_query(const struct vectors *v, double *x, double norm, float *room, struct probe *out)
{
    double length = norm = blob_prepare(v->opts.metric, v->opts.dim, x, norm), shift = 0;
    floats_make(v, x, room);
    if (v->centre != NULL && v->opts.metric != VECTOR_IP)
        norm = blob_subtract(v->opts.dim, x, v->centre);
    for (uint32_t i = 0; v->centre != NULL && v->opts.metric == VECTOR_IP && i < v->opts.dim; i++)
        shift += x[i] * (double)v->centre[i];
    *out = (struct probe){.norm = (float)norm};
    if (v->codec.bits > 0) codec_probe(&v->codec, x, norm, room + v->floats_width, out);
    out->length = (float)length;
    out->floats = room;
    out->shift = shift;
}

/* ---- Dot products and squared distances */

static void by_codes(const struct vectors *v, const struct probe *p,
                     const struct node *const *nodes, uint32_t count, float *out)
{
    /* Use doubles, since the square of a float may overflow a float. */
    double norm = (double)p->norm;
    v->codec.kernels->cosines[v->codec.bits](&v->codec, p, nodes, count, out);
    for (uint32_t i = 0; i < count; i++) {
        double other = (double)nodes[i]->norm, product = norm * other * (double)out[i];
        out[i] = (float)(is_product(v, p) ? product + p->shift
                                          : (norm * norm + other * other) - 2 * product);
    }
}

static bool is_blurred(const struct vectors *v, const struct probe *p, const struct node *n,
                       float square)
{
    return square < v->blur * p->norm * n->norm;
}

bool graph_is_blurred(struct vectors *v, const struct probe *p, const struct node *n)
{
    float square;
    if (v->codec.bits == 0) return false;
    by_codes(v, p, &n, 1, &square);
    return is_blurred(v, p, n, square);
}

/* Gets the floats of `n`, which is blurred with a node that has floats. If another member owns `n`,
 * it is asked to load them and relink `n`. Until then the pair gets the distance `edge`, the blur
 * threshold, because too small an estimate would make `n` displace true neighbours. */
static float sharpen_node(struct vectors *v, const struct node *n, float square, float edge)
{
    uint32_t id = store_rest(&v->store, n)->id;
    if (store_seat(&v->store, id) == v->store.seat) {
        (void)floats_fetch(v, n);
        return square;
    }
    floats_request(v, id);
    return edge;
}

/* Replaces estimated distances by exact ones where both sides have floats. */
static void sharpen(struct vectors *v, const struct probe *p, const struct node *const *nodes,
                    uint32_t count, float *out)
{
    for (uint32_t i = 0; i < count; i++) {
        const struct node *n = nodes[i];
        bool has = node_has_floats(n);
        if (p->node != NULL && node_has_floats(p->node) != has && is_blurred(v, p, n, out[i]))
            out[i] = sharpen_node(v, has ? p->node : n, out[i], v->blur * p->norm * n->norm);
        if (!node_has_floats(n)) continue;
        const float *own = p->node != NULL ? floats_of(v, p->node) : p->floats;
        if (own == NULL) continue;
        out[i] = v->codec.kernels->floats(own, floats_of(v, n), v->floats_width, !is_product(v, p));
        v->compared += 4;
    }
}

static void by_floats(const struct vectors *v, const struct probe *p,
                      const struct node *const *nodes, uint32_t count, float *out)
{
    const float *own = p->node != NULL ? floats_of(v, p->node) : p->floats;
    for (uint32_t i = 0; i < count; i++) {
        if (i + BATCH_AHEAD < count) prefetch_node(nodes[i + BATCH_AHEAD], v->codec.bytes);
        out[i] = v->codec.kernels->floats(own, floats_of(v, nodes[i]), v->floats_width,
                                          !is_product(v, p));
    }
}

/* ---- The distance metrics. */

/* The inner product is not a metric: long vectors would be neighbours of all nodes, and short ones
 * of none. So the graph is linked by the distances between the vectors inverted in the unit sphere,
 * x / |x|², which puts the long ones close together near the origin. */
static float inverted(float square, float length, float other)
{
    double both = (double)length * (double)other;
    return both > 0 ? (float)((double)square / (both * both)) : length == other ? 0 : INFINITY;
}

bool graph_are_alike(struct vectors *v, const struct probe *p, const struct node *a,
                     const struct node *b, float distance)
{
    if (!node_has_floats(a) || !node_has_floats(b) || is_product(v, p)) return false;
    float between =
        v->codec.kernels->floats(floats_of(v, a), floats_of(v, b), v->floats_width, true);
    v->compared += 4;
    if (v->opts.metric == VECTOR_COSINE) between /= 2;
    if (v->opts.metric == VECTOR_IP) between = inverted(between, a->length, b->length);
    return between * ALIKE_FACTOR < distance;
}

/* The fast path for the cosine metric. Returns false if one of the nodes has floats, or is a zero
 * vector. */
static bool by_cosines(const struct vectors *v, const struct probe *p,
                       const struct node *const *nodes, uint32_t count, float *out)
{
    bool is_usual = true;
    float half = p->norm * p->norm / 2;
    if (p->length == 0 || (p->node != NULL && node_has_floats(p->node))) return false;
    v->codec.kernels->cosines[v->codec.bits](&v->codec, p, nodes, count, out);
    for (uint32_t i = 0; i < count; i++) {
        const struct node *n = nodes[i];
        out[i] = half + n->norm * (n->norm / 2 - p->norm * out[i]);
        is_usual &= !node_has_floats(n) & (n->length > 0);
    }
    return is_usual;
}

static __attribute__((noinline)) void by_any_metric(struct vectors *v, const struct probe *p,
                                                    const struct node *const *nodes, uint32_t count,
                                                    float *out)
{
    if (v->codec.bits == 0) {
        by_floats(v, p, nodes, count, out);
    } else {
        by_codes(v, p, nodes, count, out);
        if (v->with_floats > 0 || v->graph->has_floats) sharpen(v, p, nodes, count, out);
    }
    if (v->opts.metric == VECTOR_COSINE) {
        /* A zero vector counts as orthogonal to all others. */
        for (uint32_t i = 0; i < count; i++)
            out[i] = p->length * nodes[i]->length > 0 ? out[i] / 2 : 1;
    } else if (v->opts.metric == VECTOR_IP) {
        for (uint32_t i = 0; i < count; i++)
            out[i] = p->node == NULL ? 1 - out[i] : inverted(out[i], p->length, nodes[i]->length);
    }
}

void graph_distances(struct vectors *v, const struct probe *p, const struct node *const *nodes,
                     uint32_t count, float *out)
{
    v->compared += count;
    if (v->opts.metric != VECTOR_COSINE || v->codec.bits == 0 ||
        !by_cosines(v, p, nodes, count, out))
        by_any_metric(v, p, nodes, count, out);
}

/* A comparison costs about 30 ns, plus 15 ns per cache line of the code. Counting comparisons
 * instead of reading a clock makes slices deterministic. */
uint64_t graph_us(const struct vectors *v, uint64_t before)
{
    uint32_t ns = 30 + 15 * (v->codec.bytes / 64 + 1);
    return (v->compared - before) * ns / 1000;
}

/* ---- Bounds on rounding errors. */

/* Bounds the floating-point error of a distance: from summing, and from rounding the inputs to
 * floats. */
static double rounding_slack(const struct vectors *v, const struct probe *p, const struct node *n,
                             double distance)
{
    double step = (double)FLOAT_STEP, sums = step * (8 + v->floats_width / 16.0);
    if (is_product(v, p)) return sums * (double)p->length * (double)n->length + step;
    bool was_rounded = v->opts.metric == VECTOR_COSINE || v->opts.type == VECTOR_FLOAT64;
    double moved = was_rounded ? step * ((double)p->length + (double)n->length) : 0;
    return sums * fabs(distance) + moved * (2 * sqrt(fabs(distance)) + moved);
}

float graph_slack(const struct vectors *v, const struct probe *p, const struct node *n,
                  float distance, float deviations)
{
    double slack = rounding_slack(v, p, n, (double)distance);
    if (floats_of(v, n) != NULL) return (float)slack;
    double a = (double)p->norm, b = (double)n->norm, times = v->opts.metric == VECTOR_L2 ? 2 : 1;
    double product = is_product(v, p) ? 1 - (double)distance - p->shift
                                      : (a * a + b * b) / 2 - (double)distance / times;
    /* The quantization error is proportional to the sine of the angle between the two vectors,
     * which is itself only an estimate. */
    double most = (double)(deviations * deviations * (node_error(n) + p->error));
    double across = a * b > fabs(product) ? a * a * b * b - product * product : 0;
    slack += times * (sqrt(most * across) + 2 * most * a * b);
    return (float)(slack + 4 * (double)FLOAT_STEP * (is_product(v, p) ? a * b : a * a + b * b));
}
