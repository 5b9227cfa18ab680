/* node/data/persistence/log_commits.h: lists the steps of the transactions across nodes in a WAL, so that
 * `moonctl restore` can cut the WALs of all groups without halving one. It runs on the main thread,
 * as `moon --check-log DIR --list-commits-since STAMP --log-discard-after STAMP`. */
#ifndef MOON_NODE_DATA_PERSISTENCE_LOG_COMMITS_H
#define MOON_NODE_DATA_PERSISTENCE_LOG_COMMITS_H

#include "shard/journal/journal.h"

/* The hidden setting `list-commits-since`, or 0. Records that were deleted before this WAL timestamp
 * are left out. */
extern int64_t log_commits_since_us;

/* Writes the steps that a replay of the WAL would apply into PART_STEPS_FILE
 * (shard/journal/part_record.h), in the working directory. */
MUST_CHECK enum rc log_commits_list(struct journal_set *set, struct io *io, struct buf *why);

#endif
