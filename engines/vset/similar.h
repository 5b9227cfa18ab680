/* engines/vset/similar.h: the elements of a set that are nearest to a vector. */
#ifndef MOON_VSET_SIMILAR_H
#define MOON_VSET_SIMILAR_H

#include "engines/search/vector/nearest.h"
#include "engines/vset/filter.h"
#include "engines/vset/set.h"

struct vset_query {
    struct embedding vector;
    struct vset_filter *filter; /* NULL: none */
    int64_t count;
    int64_t ef, filter_ef; /* 0: not given */
    bool exact;
};

/* *out: near_key(distance, element number), the nearest first; the caller calls nearest_free(). */
void vset_similar(struct vset *s, const struct vset_query *q, struct nearest *out);

#endif
