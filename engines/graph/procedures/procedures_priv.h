/* engines/graph/procedures/procedures_priv.h: the procedures, and how they read their arguments. */
#ifndef MOON_GRAPH_PROCEDURES_PRIV_H
#define MOON_GRAPH_PROCEDURES_PRIV_H

#include "engines/graph/procedures/follow.h"
#include "engines/graph/procedures/procedures.h"

typedef bool gproc_run(struct gctx *c, struct gprocedure_call *call);
gproc_run gproc__labels, gproc__types, gproc__keys, gproc__indexes, gproc__constraints,
    gproc__stats;
gproc_run gproc__pagerank, gproc__components, gproc__betweenness, gproc__label_propagation;
gproc_run gproc__forest, gproc__bfs, gproc__pair_paths, gproc__source_paths;
gproc_run gproc__fulltext_create, gproc__fulltext_drop, gproc__fulltext_nodes,
    gproc__fulltext_edges;
gproc_run gproc__nearest_nodes, gproc__nearest_edges;

static inline struct gvalue gproc__arg(const struct gprocedure_call *call, uint32_t i)
{
    return i < call->count ? call->args[i] : gv_null();
}
/* Checks an argument's type. GV_FLOAT accepts integers too. */
bool gproc__expect(struct gctx *c, const char *what, struct gvalue v, enum gv_type type);
bool gproc__expect_range(struct gctx *c, const char *what, struct gvalue v, int64_t min,
                         int64_t max);

struct goption {
    const char *name; /* Matched case-insensitively. NULL ends a table of options. */
    enum gv_type type;
    /* The target, which keeps its default if the option is missing or null. */
    struct gvalue *value;
};
/* Reads options from a map, or none from null. An unknown key is an error. */
bool gproc__options(struct gctx *c, struct gvalue map, const struct goption *options);

#endif
