/* node/data/cdc/cursor.h: the cursors of change capture and their text form. A node cursor is a position
 * in all WALs of one node, never inside a transaction. A stream cursor is a position in the stream
 * of a group or cluster. These are pure functions for any thread. */
#ifndef MOON_NODE_DATA_CDC_CURSOR_H
#define MOON_NODE_DATA_CDC_CURSOR_H

#include "engines/cdc/group.h"
#include "shard/base/buf.h"
#include "shard/base/limits.h"

struct cdc_place {
    uint64_t lsn;   /* LSN of a frame. */
    uint32_t chain; /* Checksum of the preceding frame. */
    uint32_t skip;  /* Number of changes in that frame that were already read. */
    /* The last frame read from, unless seen_crc is 0. It detects that a power loss or restore
     * has put different frames at these LSNs. At the start of a generation, the first log's
     * seen_lsn has an era of the WAL's ancestry instead, without its lowest bit. */
    uint64_t seen_lsn;
    uint32_t seen_crc;
};
struct cdc_cursor {
    uint32_t identity, generation, logs;
    uint32_t checkpoint; /* The checkpoint that is being read as the initial snapshot, or 0. */
    struct cdc_place log[SHARDS_MAX];
    /* Positions in the checkpoint's logs, one for each shard. Their end positions are stored too,
     * because the manifest forgets a checkpoint once the next one commits. */
    uint32_t snapshot_logs;
    struct cdc_place snapshot[SHARDS_MAX];
    uint64_t snapshot_end[SHARDS_MAX];
};

void cdc_cursor_format(const struct cdc_cursor *c, struct buf *out);
MUST_CHECK bool cdc_cursor_parse(struct bytes text, struct cdc_cursor *out);
bool cdc_cursor_equal(const struct cdc_cursor *a, const struct cdc_cursor *b);
/* Returns true if cursor `a` is before cursor `b` in any shard's WAL. */
bool cdc_cursor_lags(const struct cdc_cursor *a, const struct cdc_cursor *b);
/* ---- Stream cursors. They have one tick (a position marker; see ticker.h) per group, so they
 * are valid on every member. */

#define CDC_NAME_MAX 64u
#define STREAM_GROUPS_MAX 256u
struct stream_place {
    uint32_t group;
    /* If not 0, the number of the member that holds the group's initial snapshot, which is still to
     * be read. */
    uint32_t node;
    uint64_t tick;
};
struct stream_cursor {
    bool of_cluster;
    uint32_t count;
    struct stream_place places[STREAM_GROUPS_MAX];
};
/* Formats a stream cursor, including the name of its CDC slot. `local` is the progress in the
 * first unread snapshot; it is NULL or has generation 0 if that has not begun. */
void stream_cursor_format(const char *name, const struct stream_cursor *c,
                          const struct cdc_cursor *local, struct buf *out);
/* Parses the text of a stream cursor. name_out may be NULL. */
MUST_CHECK bool stream_cursor_parse(struct bytes text, char *name_out, struct stream_cursor *out,
                                    struct cdc_cursor *local_out);
struct stream_place *stream_cursor_find(struct stream_cursor *c, uint32_t group);
/* Returns the group's position, adding it if needed, or NULL if the cursor is full. */
struct stream_place *stream_cursor_add(struct stream_cursor *c, uint32_t group);
/* Returns the first position whose snapshot is unread, or NULL. */
struct stream_place *stream_cursor_in_snapshot(struct stream_cursor *c);

#endif
