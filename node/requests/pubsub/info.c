/* The INFO fields about pub/sub and client tracking. They come from atomic counters, so any
 * worker may write them. */
#include "node/operator/admin/info.h"
#include "node/requests/pubsub/subscribers.h"
#include "node/requests/pubsub/tracked.h"
#include "node/requests/pubsub/tracking.h"

void tracking_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_u64(w, "tracking_clients", atomic_load_explicit(&tracking_clients, memory_order_relaxed));
}

void channels_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_u64(w, "pubsub_channels", channels_total(CHANNEL_PLAIN));
    info_u64(w, "pubsub_patterns", channels_total(CHANNEL_PATTERN));
    info_u64(w, "pubsubshard_channels", channels_total(CHANNEL_SHARD));
    info_u64(w, "tracking_total_keys", tracked_keys());
    info_u64(w, "tracking_total_items", tracked_items());
    info_u64(w, "tracking_total_prefixes", channels_total(CHANNEL_KEYS));
}
