/* engines/vset/similar.h: the elements of a set that are nearest to a vector. */
#ifndef MOON_VSET_SIMILAR_H
#define MOON_VSET_SIMILAR_H

#include "engines/search/vector/nearest.h"
#include "engines/search/vector/team.h"
#include "engines/vset/narrow.h"

struct vset_query {
    struct embedding vector;
    struct vset_filter *filter; /* NULL if the query has no filter. */
    int64_t count;
    int64_t ef, filter_ef; /* Each is 0 if it is not given. */
    bool exact;
};

struct vset_search {
    struct vset *set;
    const struct vset_query *query;
    /* After the last step: the results as near_key(distance, element number), nearest first. */
    struct nearest best;
    enum { SEARCH_NARROWS, SEARCH_ASKS, SEARCH_RANKS, SEARCH_SCANS, SEARCH_IS_DONE } stage;
    uint32_t indexed; /* The elements below this number were indexed when the search began. */
    uint32_t at, passed;
    bool has_lost; /* A hit of the index was changed before it was ranked. */
    uint64_t candidates;
    /* If its bitmap is set, only those elements can pass the filter. */
    struct vset_narrowing allowed;
    struct buf room;
    struct vector_plan *plan;
    struct vector_search *search;
};

/* The set may change between the calls, but must not be freed before vset_search_end(). */
void vset_search_begin(struct vset_search *s, struct vset *set, const struct vset_query *q);
/* Returns true to be called again. */
bool vset_search_step(struct vset_search *s, uint32_t budget_us);
/* Tries to move the graph search off the shard; call it before the first step. If it returns true,
 * any thread may call vector_plan_step_detached() with s->plan until that is done. */
bool vset_search_detach(struct vset_search *s);
/* Call it after the last step. Returns false if one of the results has been changed or removed
 * since it was found. */
bool vset_search_is_current(const struct vset_search *s);
void vset_search_end(struct vset_search *s); /* Safe to call more than once. */

#endif
