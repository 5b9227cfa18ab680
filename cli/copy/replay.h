/* cli/copy/replay.h: sends the commands of a replication stream to a target whose slots are
 * distributed differently. One thread uses a replay, and its sink remembers failures. */
#ifndef MOON_CLI_COPY_REPLAY_H
#define MOON_CLI_COPY_REPLAY_H

#include "cli/copy/sink.h"
#include "cli/copy/tracker.h"

struct replay {
    /* Set by the caller. */
    struct sink *sink;
    struct slot_set
        slots; /* The source's slots. Commands about others belong to a move, and are dropped. */
    bool from_cluster, from_moon;
    bool keeps_empty_json; /* The source has a RedisJSON before version 8. */
    uint32_t db;
    struct tracker *tracker; /* If set, its live slots count instead of `slots`. */

    struct buf shapes, indexes, keys, args;
};
void replay_init(struct replay *r);
void replay_free(struct replay *r);
void replay_command(struct replay *r, const struct bytes *argv, uint32_t argc);
void replay_record(struct replay *r, const struct wal_record *u);
/* When all replays have ended: gives the workspaces the quotas that they have on the source. */
MUST_CHECK bool replay_set_quotas(const struct peer *target);

#endif
