/* node/requests/pubsub/tracked.h: the tracking table of CLIENT TRACKING without BCAST. It records which
 * connections have read which keys, to notify them of the next change. As in Redis, it ignores
 * database numbers. Any thread may call these functions. */
#ifndef MOON_NODE_REQUESTS_PUBSUB_TRACKED_H
#define MOON_NODE_REQUESTS_PUBSUB_TRACKED_H

#include "node/core/worker.h"

extern struct tracked_opts {
    int64_t keys_max; /* The tracking-table-max-keys setting; 0 means no limit. */
} tracked_opts;

/* Records a read. Call it before the key is read, on the worker w that runs or forwards the
 * request. */
void tracked_read(struct worker *w, const struct for_conn *who, struct bytes key);
/* Sends an invalidation to all readers of the key, and forgets them. `by` is the id of the
 * connection that changed it on w's shard, or 0. */
void tracked_changed(struct worker *w, uint64_t hash, struct bytes key, uint64_t by);
void tracked_trim(struct worker *w); /* Shrinks the table toward its limit by invalidating keys. */

/* tracked_forget_all() empties the table without notifying any client, and moves its entries to
 * `old`. tracked_free_some() frees them in slices, and returns true while more remain. */
struct old_pages;
struct tracked_old {
    struct old_pages *first;
    uint32_t at;
};
void tracked_forget_all(struct tracked_old *old);
MUST_CHECK bool tracked_free_some(struct tracked_old *old);

uint64_t tracked_keys(void), tracked_items(void);

#endif
