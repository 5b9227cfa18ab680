/* node/http/pca.h: the first principal components of a set of vectors. */
#ifndef MOON_NODE_HTTP_PCA_H
#define MOON_NODE_HTTP_PCA_H

#include "shard/base/arena.h"

#define PCA_AXES 3

struct pca {
    size_t dim;
    double *mean, *axis[PCA_AXES]; /* an axis is zero where the data has no more dimensions */
    double share[PCA_AXES];        /* of the variance */
};

/* `rows`: count × dim numbers, which it changes. The result lives in the arena, and is the same for the same rows. */
struct pca pca_fit(struct arena *arena, double *rows, size_t count, size_t dim);
void pca_project(const struct pca *p, const double *vector, double point_out[PCA_AXES]);

#endif
