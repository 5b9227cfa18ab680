/* node/cdc/event.h: changes as a client gets them. */
#ifndef MOON_NODE_CDC_EVENT_H
#define MOON_NODE_CDC_EVENT_H

#include "node/cdc/change.h"
#include "node/cdc/cursor.h"

#define CDC_PREFIX_MAX 1024u

struct cdc_view {
    int64_t shard, db; /* -1: all */
    bool as_resp;
    uint8_t proto;
    /* For the stream of a group or a cluster. `owned` is NULL, or has a bit for each hash slot that the group speaks for. */
    const uint64_t *owned;
    bool only_owned_keys, hides_moves;
    uint32_t group;
    uint64_t tick;
    size_t prefix_len;
    uint8_t prefix[CDC_PREFIX_MAX];
};

/* True if a key that the view leaves out was renamed to one that it shows, and the WAL has only the names. */
bool cdc_view_lacks_value(const struct cdc_view *view, const struct buf *changes);
/* Appends a reply for each change of this transaction that the view lets pass, and returns their number. */
uint64_t cdc_add_events(struct buf *out, const struct cdc_view *view, const struct cdc_cursor *at,
                        struct buf *changes);

#endif
