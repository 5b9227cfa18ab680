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

#endif
