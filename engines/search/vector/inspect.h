/* engines/search/vector/inspect.h: functions for callers that display the graph, or that must free
 * it in slices. */
#ifndef MOON_SEARCH_VECTOR_INSPECT_H
#define MOON_SEARCH_VECTOR_INSPECT_H

#include "engines/search/vector/vector.h"

/* The next three functions need a graph with a single member. */
uint32_t vectors_top_level(const struct vectors *v);
/* Returns on how many levels the document has links, or 0 if it is not in the graph. */
uint32_t vectors_levels(const struct vectors *v, uint32_t doc);
/* Lists the documents that `doc` links to on one level, and returns their number. docs_out must
 * hold 2 m entries. */
uint32_t vectors_links(const struct vectors *v, uint32_t doc, uint32_t level, uint32_t *docs_out);
/* Like vectors_free(), but frees `max` nodes per call. *cursor starts at 0. Returns true when
 * everything is freed. */
bool vectors_free_slice(struct vectors *v, uint32_t *cursor, uint32_t max);

#define TRACE_STEPS_MAX 512u
/* A node that a search has compared with its query. */
struct vector_step {
    uint32_t doc, seat, layer;
    /* The step whose link led here, or that the search descended from. -1 for an entry point. */
    int32_t from;
    float distance; /* Estimated from the node's code. */
    bool followed;  /* The search went on to its neighbours. */
    bool removed;   /* The node's document was deleted. */
};
struct vector_trace {
    uint64_t vectors, linked;
    /* `count` is 0 if a search would scan all vectors instead of using the graph. */
    uint32_t m, count;
    struct vector_step steps[TRACE_STEPS_MAX];
};
/* Records the path of a search without a filter. Returns RC_INVALID for a blob that vectors_put()
 * would refuse. */
MUST_CHECK enum rc vectors_trace(struct vectors *v, struct bytes blob, uint32_t ef,
                                 struct vector_trace *out);

#endif
