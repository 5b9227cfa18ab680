/* engines/search/vector/inspect.h: for an owner that shows the graph, or cannot wait for all of it to be freed. */
#ifndef MOON_SEARCH_VECTOR_INSPECT_H
#define MOON_SEARCH_VECTOR_INSPECT_H

#include "engines/search/vector/vector.h"

/* These three are for a graph with one member. */
uint32_t vectors_top_level(const struct vectors *v);
/* Returns on how many levels the document has links, or 0 if it is not in the graph. */
uint32_t vectors_levels(const struct vectors *v, uint32_t doc);
/* The documents that it links to on one of these; docs_out has room for 2 m. Returns their number. */
uint32_t vectors_links(const struct vectors *v, uint32_t doc, uint32_t level, uint32_t *docs_out);
/* Is like vectors_free(), for `max` nodes at a time. *cursor starts at 0. Returns true when it is
 * gone. */
bool vectors_free_slice(struct vectors *v, uint32_t *cursor, uint32_t max);

#define TRACE_STEPS_MAX 512u
/* A node that a search has compared with its query. */
struct vector_step {
    uint32_t doc, seat, layer;
    int32_t
        from; /* The step whose link led here, or that the search came down from; -1 for an entry point. */
    float distance; /* Estimated from the node's code. */
    bool followed;  /* The search went on to its neighbours. */
    bool removed;   /* Its document is gone. */
};
struct vector_trace {
    uint64_t vectors, linked;
    uint32_t m, count; /* No steps: a search would compare all vectors, and use no graph. */
    struct vector_step steps[TRACE_STEPS_MAX];
};
/* Records the way of a search without a filter. Returns RC_INVALID for a blob that vectors_put() would refuse. */
MUST_CHECK enum rc vectors_trace(struct vectors *v, struct bytes blob, uint32_t ef,
                                 struct vector_trace *out);

#endif
