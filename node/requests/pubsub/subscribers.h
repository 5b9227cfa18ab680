/* node/requests/pubsub/subscribers.h: the subscriptions on all workers: to channels, channel patterns,
 * shard channels, and key prefixes (CLIENT TRACKING … BCAST). Each section below says which
 * threads may call it. */
#ifndef MOON_NODE_REQUESTS_PUBSUB_SUBSCRIBERS_H
#define MOON_NODE_REQUESTS_PUBSUB_SUBSCRIBERS_H

#include "node/core/worker.h"
#include "node/requests/pubsub/book.h"
#include "node/requests/pubsub/matcher.h"

enum channel_kind { CHANNEL_PLAIN, CHANNEL_PATTERN, CHANNEL_SHARD, CHANNEL_KEYS, CHANNEL_KINDS };

/* ---- One connection's subscriptions. Call these functions on c's own thread. */
enum channel_outcome { CHANNEL_NEW, CHANNEL_HAD, CHANNEL_NOMEM };
enum channel_outcome channel_subscribe(struct conn *c, enum channel_kind kind, struct bytes name);
bool channel_unsubscribe(struct conn *c, enum channel_kind kind, struct bytes name);
/* Returns c's number of subscriptions of that kind. */
uint32_t channel_count(const struct conn *c, enum channel_kind kind);
void channel_each_of(const struct conn *c, enum channel_kind kind,
                     void (*each)(void *ctx, struct bytes name), void *ctx);
/* Ends all of c's subscriptions of that kind. `left`, unless it is NULL, is called for each name
 * once channel_count() no longer counts it. */
void channel_leave_kind(struct conn *c, enum channel_kind kind,
                        void (*left)(void *ctx, struct bytes name), void *ctx);
/* True if c subscribes to a channel or pattern. Key prefixes do not count. */
bool channel_any(const struct conn *c);
/* If c has subscriptions, returns true at the first call for each of its requests. */
bool channel_waits_once(struct conn *c);

/* ---- Totals over all workers. Any thread may call these functions. */
uint64_t channels_total(enum channel_kind kind);
uint64_t channel_subscribers(enum channel_kind kind, struct bytes name);
void channels_each(enum channel_kind kind, void (*each)(void *ctx, struct bytes name), void *ctx);

/* ---- Delivery. Any thread may collect a message's audience: the workers that have subscribers.
 * Each of those workers then finds its own subscribers. */
struct audience {
    uint64_t subscribers, workers; /* The number of subscribers, and the mask of their workers. */
    bool is_too_costly; /* Some patterns took too many steps, and are counted as matches. */
    /* If it is set, it is called under a lock for each name that is added. */
    matcher_found *each;
    void *ctx;
};
void audience_add(struct audience *a, enum channel_kind kind, uint64_t hash, struct bytes name);
/* Adds the subscribers of the patterns or prefixes that match `text`. */
void audience_add_matching(struct audience *a, enum channel_kind kind, struct bytes text);
/* These two functions find the entries (struct page, book.h) that map each subscriber's
 * connection id to its index. Call them on w's thread. The first returns NULL if the name has no
 * subscriber on w. */
const struct page *subscribers_find(const struct worker *w, enum channel_kind kind, uint64_t hash,
                                    struct bytes name);
void subscribers_matching(const struct worker *w, enum channel_kind kind, struct bytes text,
                          matcher_found *each, matcher_found *undecided, void *ctx);

#endif
