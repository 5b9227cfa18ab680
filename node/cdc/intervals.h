/* node/cdc/intervals.h: this node's log, read from tick to tick (engines/cdc/group.h). On the reader's thread. */
#ifndef MOON_NODE_CDC_INTERVALS_H
#define MOON_NODE_CDC_INTERVALS_H

#include "engines/cdc/group.h"
#include "node/cdc/feed.h"

struct interval { /* the changes between two ticks */
    struct cdc_tick end;
    uint64_t owned[SLOT_COUNT / 64]; /* the group's hash slots at its end */
    uint32_t generation;             /* of this node's log */
    struct buf transactions;         /* each behind its length, a size_t */
};
/* Finds what follows the tick `from`; it stays valid until the next call. RC_AGAIN: the log does not have all of it yet. RC_CLOSED: it
 * takes long, so ask again. RC_NOTFOUND: this member's log lacks it. */
MUST_CHECK enum rc intervals_find(const struct cdc_log *log, uint64_t from, struct interval **out);
/* The tick among these changes, if they are one. `owned_out` may be NULL. */
bool intervals_tick_of(const struct buf *changes, struct cdc_tick *out, uint64_t *owned_out);

/* Keeps the log from the oldest tick that a slot needs. Returns whether there is more to do at once. *stands_out: it has come up
 * to that tick, and holds so many bytes. */
bool intervals_hold(const struct cdc_log *log, bool *stands_out, uint64_t *lag_bytes_out);
void intervals_close(uint64_t idle_since_ms); /* the scans that were last used before then */

#endif
