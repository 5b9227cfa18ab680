/* engines/vset/narrow.h: uses the index of attributes to find the elements that may pass a filter.
 * It runs on the set's shard, in steps between which the set may change. The resulting bitmap
 * includes every element that passes at the time of the last step, and possibly others. */
#ifndef MOON_VSET_NARROW_H
#define MOON_VSET_NARROW_H

#include "engines/vset/filter.h"
#include "engines/vset/set.h"

struct vset_narrowing {
    struct vset_narrowing *next, **link; /* Links the set's list of narrowings in progress. */
    const struct vset_term *term;        /* The term being read. The remaining terms follow it. */
    const struct vset_span *span;
    double after;           /* The last entry read from the current span, or 0. */
    uint64_t *bits, *found; /* Bitmaps of the result so far, and of the current term's elements. */
    uint32_t size;          /* The bitmaps cover the element numbers below this. */
    uint64_t count;         /* About how many elements may pass. */
};

/* Analyses the filter and sets `count`. Returns false if the index does not help. It allocates only
 * in the filter's arena. */
bool vset_narrow_plan(struct vset_narrowing *n, const struct vset *s, struct vset_filter *f);
/* Works on the `bits` bitmap for a few microseconds, and returns true to be called again. If memory
 * runs out, `bits` stays NULL. */
bool vset_narrow_step(struct vset_narrowing *n, struct vset *s);
void vset_narrow_end(struct vset_narrowing *n);
/* Call when an element's attributes change. Its index entries may have moved to where a running
 * narrowing has already read. */
void vset_narrow_note_change(struct vset *s, uint32_t number);

#endif
