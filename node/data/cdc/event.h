/* node/data/cdc/event.h: filters changes and formats them as JSON or RESP events, on the reader
 * thread. A cdc_view holds one consumer's filters and format. */
#ifndef MOON_NODE_DATA_CDC_EVENT_H
#define MOON_NODE_DATA_CDC_EVENT_H

#include "node/data/cdc/change.h"
#include "node/data/cdc/cursor.h"

struct cdc_view {
    int64_t shard, db; /* Filters by shard and by database; -1 means all. */
    bool as_resp;
    bool shows_parts; /* Each part of a transaction across nodes gets an event that names it. */
    bool for_standby; /* Events are as in shard/rdb/standby_event.h. */
    uint8_t proto;
    /* The fields below are for the stream of a group or cluster. `owned` is NULL, or a bitmap of
     * the hash slots for which this group reports. */
    const uint64_t *owned;
    bool only_owned_keys, hides_moves;
    uint32_t group;
    uint64_t tick;
    size_t prefix_len;
    uint8_t prefix[CDC_PREFIX_MAX];
};

/* Returns true if a key that the consumer's filters hide was renamed to one that they show, and the
 * WAL has only the two names, not the value. */
bool cdc_view_lacks_value(const struct cdc_view *view, const struct buf *changes);
/* Appends an event for each change of this transaction that passes the view's filters. Adds
 * their number to *events. Fails with RC_NOMEM, or with RC_TOOBIG for FOLD_LONG_NAMES, and `out` must then not be sent. */
MUST_CHECK enum rc cdc_add_events(struct buf *out, const struct cdc_view *view,
                                  const struct cdc_cursor *at, struct buf *changes,
                                  uint64_t *events);

#endif
