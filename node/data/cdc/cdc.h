/* node/data/cdc/cdc.h: the interface of change data capture (CDC). A background reader thread turns
 * the WAL files into change events, so writes do no CDC work; the workers only pass requests to
 * it and send its replies. README.md has the overview. */
#ifndef MOON_NODE_DATA_CDC_CDC_H
#define MOON_NODE_DATA_CDC_CDC_H

#include "shard/base/bytes.h"

struct conn;

struct cdc_opts {
    bool before_images;
    uint64_t max_lag_bytes;
};
extern struct cdc_opts cdc_opts;
/* Applies the CDC settings. The shards must be paused or not started yet. */
void cdc_settings_changed(void);

bool cdc_has_slots(void); /* Counts the group's slots too. Thread-safe. */
bool cdc_is_subscribed(const struct conn *c);
void cdc_unsubscribe(struct conn *c);
/* Makes the CDC reader thread close the WAL files, and waits until it has. Call it before the WAL
 * directory is closed. */
void cdc_release_log(void);
/* Hands the cluster's change stream over during a slot migration. The source calls it while the
 * hash slots are frozen; it blocks until the source's next tick (a position marker; see ticker.h)
 * is confirmed. It then queues commands on the link that order the target's changes after that
 * tick. Returns the number of commands (0 without a cluster stream), or -1 on failure. */
struct link;
struct topo_id;
int32_t cdc_hand_over(struct link *to_target, const struct topo_id *own_group_id);

#endif
