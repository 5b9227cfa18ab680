/* node/data/cdc/intervals.h: reads this node's WAL as intervals between ticks, the markers that serve
 * as positions in a group's stream (engines/cdc/group.h). It runs on the reader thread. */
#ifndef MOON_NODE_DATA_CDC_INTERVALS_H
#define MOON_NODE_DATA_CDC_INTERVALS_H

#include "engines/cdc/group.h"
#include "node/data/cdc/feed.h"

struct interval { /* The changes between two ticks (position markers). */
    struct cdc_tick end;
    uint64_t owned[SLOT_COUNT / 64]; /* The group's hash slots at the end of the interval. */
    uint32_t generation;             /* The generation of this node's WAL. */
    /* The interval's transactions, each preceded by its length as a size_t. */
    struct buf transactions;
};
/* Finds the interval after tick `from`, valid until the next call. RC_AGAIN: it is not complete
 * in the WAL yet. RC_CLOSED: the search used up its slice, so call again. RC_NOTFOUND: this
 * member's WAL lacks it. */
MUST_CHECK enum rc intervals_find(const struct cdc_log *log, uint64_t from, struct interval **out);
/* Frees an interval that could not be used. It may have been folded, and is then read anew next time. */
void intervals_forget(struct interval *v);
/* Returns true and decodes the tick if these changes hold one. `owned_out` may be NULL. */
bool intervals_tick_of(const struct buf *changes, struct cdc_tick *out, uint64_t *owned_out);

/* Advances the position from which the WAL is retained toward the oldest tick that a CDC slot
 * needs. Returns true if it should be called again at once. *stands_out is true once it has reached
 * that tick, and *lag_bytes_out is the amount of WAL retained. */
bool intervals_hold(const struct cdc_log *log, bool *stands_out, uint64_t *lag_bytes_out);
/* Closes the scans that were last used before idle_since_ms. */
void intervals_close(uint64_t idle_since_ms);

#endif
