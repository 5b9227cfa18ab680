/* node/cdc/cdc.h: change capture, as the rest of the node sees it. */
#ifndef MOON_NODE_CDC_CDC_H
#define MOON_NODE_CDC_CDC_H

#include "shard/base/bytes.h"

struct conn;

struct cdc_opts {
    bool before_images;
    uint64_t max_lag_bytes;
};
extern struct cdc_opts cdc_opts;
void cdc_settings_changed(void); /* all shards are paused, or there are none yet */

bool cdc_is_subscribed(const struct conn *c);
void cdc_unsubscribe(struct conn *c);
/* Before the logs' directory is closed. Waits for the reader. */
void cdc_release_log(void);
/* A migration's source, while its hash slots are frozen; it blocks. If the cluster has a change stream, this ends the source's part
 * in it, and adds commands to the link that begin the target's. Returns how many, or -1. */
struct link;
struct topo_id;
int32_t cdc_hand_over(struct link *to_target, const struct topo_id *own_group_id);

#endif
