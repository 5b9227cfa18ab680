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
/* ---- a position in the stream of a group, or of a cluster: the same on every member */

#define CDC_NAME_MAX 64u
#define STREAM_GROUPS_MAX 256u
struct stream_place {
    uint32_t group;
    uint32_t node; /* not 0: its snapshot, which that member holds, is not read yet */
    uint64_t tick;
};
struct stream_cursor {
    bool of_cluster;
    uint32_t count;
    struct stream_place places[STREAM_GROUPS_MAX];
};
/* It names its slot. `local` is how far the first of its snapshots is read: NULL, or generation 0, if that has not begun. */
void stream_cursor_format(const char *name, const struct stream_cursor *c,
                          const struct cdc_cursor *local, struct buf *out);
/* name_out may be NULL. */
MUST_CHECK bool stream_cursor_parse(struct bytes text, char *name_out, struct stream_cursor *out,
                                    struct cdc_cursor *local_out);
struct stream_place *stream_cursor_find(struct stream_cursor *c, uint32_t group);
struct stream_place *stream_cursor_add(struct stream_cursor *c,
                                       uint32_t group); /* or finds it; NULL: it is full */
struct stream_place *
stream_cursor_in_snapshot(struct stream_cursor *c); /* the first such place, or NULL */
uint32_t
stream_number(const void *id); /* of a group or a node, from the start of its id; never 0 */

#endif
