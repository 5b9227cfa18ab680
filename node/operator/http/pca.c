/* node/operator/http/pca.c: power iteration on the rows themselves, which needs no dim × dim matrix. Each
 * axis that is found is subtracted from the rows. */
#include "node/operator/http/pca.h"

#include <math.h>
#include <string.h>

#include "shard/base/rng.h"

#define ROUNDS_MAX 50
/* Power iteration has converged when 1 minus the cosine between successive axes is below this. */
#define SETTLED 1e-7
#define NEGLIGIBLE 1e-12 /* Below this share of the variance, only rounding errors are left. */

static double dot(const double *a, const double *b, size_t n)
{
    double sum = 0;
    for (size_t i = 0; i < n; i++)
        sum += a[i] * b[i];
    return sum;
}

static void add_scaled(double *to, const double *from, double factor, size_t n)
{
    for (size_t i = 0; i < n; i++)
        to[i] += factor * from[i];
}

static void normalize(double *v, size_t n)
{
    double length = sqrt(dot(v, v, n));
    for (size_t i = 0; i < n && length > 0; i++)
        v[i] /= length;
}

static double *zeros(struct arena *arena, size_t n)
{
    return memset(arena_alloc(arena, n * sizeof(double)), 0, n * sizeof(double));
}

static void find_axis(const double *rows, size_t count, size_t dim, double *axis, double *next)
{
    normalize(axis, dim);
    for (int round = 0; round < ROUNDS_MAX; round++) {
        memset(next, 0, dim * sizeof *next);
        for (size_t i = 0; i < count; i++)
            add_scaled(next, rows + i * dim, dot(rows + i * dim, axis, dim), dim);
        normalize(next, dim);
        double cosine = dot(next, axis, dim);
        memcpy(axis, next, dim * sizeof *axis);
        if (1 - cosine < SETTLED) return;
    }
}

struct pca pca_fit(struct arena *arena, double *rows, size_t count, size_t dim)
{
    struct pca p = {.dim = dim, .mean = zeros(arena, dim)};
    struct rng rng;
    rng_seed(&rng, 1);
    for (size_t i = 0; i < count; i++) /* A running mean is exact if all rows are equal. */
        for (size_t k = 0; k < dim; k++)
            p.mean[k] += (rows[i * dim + k] - p.mean[k]) / (double)(i + 1);
    for (size_t i = 0; i < count; i++)
        add_scaled(rows + i * dim, p.mean, -1, dim);
    double whole = dot(rows, rows, count * dim), *scratch = zeros(arena, dim);
    for (int a = 0; a < PCA_AXES; a++) {
        double *axis = p.axis[a] = zeros(arena, dim);
        if (dot(rows, rows, count * dim) <= whole * NEGLIGIBLE) continue;
        for (size_t k = 0; k < dim; k++)
            axis[k] = (double)(int64_t)rng_next(&rng);
        find_axis(rows, count, dim, axis, scratch);
        for (size_t i = 0; i < count; i++) {
            double along = dot(rows + i * dim, axis, dim);
            p.share[a] += along * along / whole;
            add_scaled(rows + i * dim, axis, -along, dim);
        }
    }
    return p;
}

void pca_project(const struct pca *p, const double *vector, double point_out[PCA_AXES])
{
    for (int a = 0; a < PCA_AXES; a++) {
        point_out[a] = 0;
        for (size_t k = 0; k < p->dim; k++)
            point_out[a] += (vector[k] - p->mean[k]) * p->axis[a][k];
    }
}
