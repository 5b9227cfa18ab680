/* node/replication/group/backlog.h: encoded units in memory, addressed by byte offset: the recent end of a flow, or the part of a
 * snapshot that is not sent yet. One thread at a time. It does not count for maxmemory. */
#ifndef MOON_NODE_REPLICATION_GROUP_BACKLOG_H
#define MOON_NODE_REPLICATION_GROUP_BACKLOG_H

#include "shard/journal/journal.h"

struct flow_chunk;
struct flow_backlog {
    struct flow_chunk *oldest, *newest; /* each holds whole groups */
    struct flow_chunk *last_read;
    uint64_t begin, end;
};
/* Frees everything; the next unit is at `offset`. A zeroed backlog is an empty one. */
void flow_backlog_reset(struct flow_backlog *b, uint64_t offset);
void flow_backlog_add(struct flow_backlog *b, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc);
/* At most `max` bytes from begin ≤ offset < end on, until the next change. *more_out: they may end inside a group. */
struct bytes flow_backlog_read(struct flow_backlog *b, uint64_t offset, size_t max, bool *more_out);
/* Frees the chunks that end at or before `offset`. Not inside a group. */
void flow_backlog_trim(struct flow_backlog *b, uint64_t offset);

#endif
