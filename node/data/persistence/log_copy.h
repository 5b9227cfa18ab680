/* node/data/persistence/log_copy.h: `moon --copy-log SOURCE TARGET UNTIL BASE PREVIOUS` copies a WAL
 * (shard/journal/copy.h) for moonctl's backup and pitr commands (cli/backup/local.c). It runs on
 * the main thread and exits like --check-log.
 *
 * UNTIL is in µs since 1970, and 0 means the end of the WAL. An unused argument is an empty
 * string. Without a TARGET, it only prints the earliest time that can be restored. */
#ifndef MOON_NODE_DATA_PERSISTENCE_LOG_COPY_H
#define MOON_NODE_DATA_PERSISTENCE_LOG_COPY_H

#include "shard/journal/copy.h"

int log_copy_run(struct io *io);
/* Runs journal_copy_run(), but refuses a target time that is earlier than the node's last full copy
 * from another node. */
MUST_CHECK enum rc log_copy_checked(const struct journal_copy *c, struct io *io,
                                    struct journal_copied *out, struct buf *why);
/* Converts a wall-clock time into the timestamp that the WAL in that data directory uses for it. */
MUST_CHECK enum rc log_copy_stamp_of(const char *dir, int64_t *us, struct buf *why);

#endif
