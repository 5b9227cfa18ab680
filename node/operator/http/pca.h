/* node/operator/http/pca.h: the first principal components of a set of vectors. It keeps no state, so any
 * thread may use it. */
#ifndef MOON_NODE_OPERATOR_HTTP_PCA_H
#define MOON_NODE_OPERATOR_HTTP_PCA_H

#include "shard/base/arena.h"

#define PCA_AXES 3

struct pca {
    size_t dim;
    double *mean, *axis[PCA_AXES]; /* An axis is all zeros if the data has no further dimension. */
    double share[PCA_AXES];        /* The share of the variance that each axis explains. */
};

/* Fits the axes to `rows`, which has count × dim numbers and is overwritten. The result lives in
 * the arena, and equal rows give equal results. */
struct pca pca_fit(struct arena *arena, double *rows, size_t count, size_t dim);
void pca_project(const struct pca *p, const double *vector, double point_out[PCA_AXES]);

#endif
