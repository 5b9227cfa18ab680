/* node/pubsub/subscribers.h: who has subscribed to what, on any worker: channels, patterns of channels, shard channels, and
 * prefixes of keys (CLIENT TRACKING … BCAST). */
#ifndef MOON_NODE_PUBSUB_SUBSCRIBERS_H
#define MOON_NODE_PUBSUB_SUBSCRIBERS_H

#include "node/pubsub/book.h"
#include "node/worker.h"

enum channel_kind { CHANNEL_PLAIN, CHANNEL_PATTERN, CHANNEL_SHARD, CHANNEL_KEYS, CHANNEL_KINDS };

/* ---- on c's own thread */
enum channel_outcome { CHANNEL_NEW, CHANNEL_HAD, CHANNEL_NOMEM };
enum channel_outcome channel_subscribe(struct conn *c, enum channel_kind kind, struct bytes name);
bool channel_unsubscribe(struct conn *c, enum channel_kind kind, struct bytes name);
uint32_t channel_count(const struct conn *c, enum channel_kind kind); /* its subscriptions */
void channel_each_of(const struct conn *c, enum channel_kind kind,
                     void (*each)(void *ctx, struct bytes name), void *ctx);
/* `left`, unless it is NULL, is called for each name once channel_count() no longer counts it. */
void channel_leave_kind(struct conn *c, enum channel_kind kind,
                        void (*left)(void *ctx, struct bytes name), void *ctx);
bool channel_any(const struct conn *c); /* it gets messages: prefixes do not count */
bool channel_waits_once(
    struct conn *c); /* true once for each request of c, if it has subscriptions */

/* ---- of all workers, on any thread */
uint64_t channels_total(enum channel_kind kind);
uint64_t channel_subscribers(enum channel_kind kind, struct bytes name);
void channels_each(enum channel_kind kind, void (*each)(void *ctx, struct bytes name), void *ctx);

/* ---- telling them: first who is to hear of it, then on each of these workers its own */
struct audience {
    uint64_t subscribers, workers; /* the latter as bits */
};
void audience_add(struct audience *a, enum channel_kind kind, uint64_t hash, struct bytes name);
/* Patterns, or prefixes, that match the text. */
void audience_add_matching(struct audience *a, enum channel_kind kind, struct bytes text);
/* On w's thread: the pages of these names, which hold connection's id → its index. NULL: it has no subscriber here. */
const struct page *subscribers_find(const struct worker *w, enum channel_kind kind, uint64_t hash,
                                    struct bytes name);
void subscribers_matching(const struct worker *w, enum channel_kind kind, struct bytes text,
                          void (*each)(void *ctx, const struct page *p), void *ctx);

#endif
