/* node/cdc/cursor.h: a position in all logs of a node, never inside a transaction. */
#ifndef MOON_NODE_CDC_CURSOR_H
#define MOON_NODE_CDC_CURSOR_H

#include "shard/base/buf.h"
#include "shard/base/limits.h"

struct cdc_place {
    uint64_t lsn;   /* of a frame */
    uint32_t chain; /* the checksum before it */
    uint32_t skip;  /* changes of that frame which were read */
    /* The last frame that was read from; checksum 0: none. After a power loss or a restore other frames may lie at these LSNs. */
    uint64_t seen_lsn;
    uint32_t seen_crc;
};
struct cdc_cursor {
    uint32_t identity, generation, logs;
    uint32_t checkpoint; /* that is still being read, before the logs; 0: none */
    struct cdc_place log[SHARDS_MAX];
    /* The ends too: the manifest forgets a checkpoint when the next one is done. */
    uint32_t snapshot_logs;
    struct cdc_place snapshot[SHARDS_MAX];
    uint64_t snapshot_end[SHARDS_MAX];
};

void cdc_cursor_format(const struct cdc_cursor *c, struct buf *out);
MUST_CHECK bool cdc_cursor_parse(struct bytes text, struct cdc_cursor *out);
bool cdc_cursor_equal(const struct cdc_cursor *a, const struct cdc_cursor *b);
/* Is a before b in any log? */
bool cdc_cursor_lags(const struct cdc_cursor *a, const struct cdc_cursor *b);

#endif
