/* engines/vset/filter.h: expressions of VSIM FILTER, such as `.year >= 1980 and .genre in ["drama", "crime"]`. */
#ifndef MOON_VSET_FILTER_H
#define MOON_VSET_FILTER_H

#include "shard/base/arena.h"
#include "shard/base/bytes.h"

#define VSET_FILTER_BYTES_MAX 65536u

struct vset_filter;
/* Compiles a filter into the arena. The filter points into `text`, which must be within the length
 * limit. On a syntax error it returns NULL, and *rest_out is the text from the error on. */
MUST_CHECK struct vset_filter *vset_filter_compile(struct bytes text, struct arena *arena,
                                                   struct bytes *rest_out);
/* An element fails if it has no attributes, or lacks a field that is named anywhere in the
 * expression. */
bool vset_filter_passes(struct vset_filter *f, struct bytes attributes);

#endif
