/* cli/copy/replay.h: sends the commands of a replication stream to a target whose slots are
 * distributed differently. One thread uses a replay, and failures are stored in its sink. */
#ifndef MOON_CLI_COPY_REPLAY_H
#define MOON_CLI_COPY_REPLAY_H

#include "cli/copy/sink.h"
#include "cli/output.h"

struct replay {
    /* The caller sets the following fields. */
    struct sink *sink;
    /* The source's slots. Commands on other slots belong to a migration, and are dropped. */
    struct slot_set slots;
    bool from_cluster, from_moon;
    bool keeps_empty_json; /* The source has a RedisJSON before version 8. */
    uint32_t db;
    const struct tag_rules *rules; /* The source's. */

    struct buf shapes, indexes, keys, args;
};
void replay_init(struct replay *r);
void replay_free(struct replay *r);
void replay_command(struct replay *r, const struct bytes *argv, uint32_t argc);
void replay_record(struct replay *r, const struct wal_record *u);
/* The same for a record in a snapshot, over an earlier copy. */
void replay_definition_anew(struct replay *r, const struct wal_record *u);
/* True if the RDB value of a time series makes it the destination of a compaction rule from another
 * slot, which a cluster cannot follow. */
bool series_has_far_source(struct bytes key, struct bytes value, struct output_name *source_out);

#endif
