/* engines/vset/narrow.h: finds, by the index of attributes, the elements that may pass a filter. It runs on the set's shard, in
 * steps between which the set may change. The result is a bitmap that has at least all elements that pass at its end. */
#ifndef MOON_VSET_NARROW_H
#define MOON_VSET_NARROW_H

#include "engines/vset/filter.h"
#include "engines/vset/set.h"

struct vset_narrowing {
    struct vset_narrowing *next, **link; /* The set lists those that are gathering. */
    const struct vset_term *term;        /* The one being read; the others follow it. */
    const struct vset_span *span;
    double after;           /* The last entry read of that span, or 0. */
    uint64_t *bits, *found; /* The result so far, and what the current term has. */
    uint32_t size;          /* The bitmaps have the numbers below this. */
    uint64_t count;         /* About how many elements may pass. */
};

/* Analyses the filter and sets `count`. Returns false if the index does not help. It allocates only
 * in the filter's arena. */
bool vset_narrow_plan(struct vset_narrowing *n, const struct vset *s, struct vset_filter *f);
/* Gathers `bits` for some microseconds, and returns true to be called again. Without memory it
 * leaves `bits` NULL. */
bool vset_narrow_step(struct vset_narrowing *n, struct vset *s);
void vset_narrow_end(struct vset_narrowing *n);
/* The element's attributes have changed, so its entries may have moved behind a reader. */
void vset_narrow_note_change(struct vset *s, uint32_t number);

#endif
