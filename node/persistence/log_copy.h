/* node/persistence/log_copy.h: `moon --copy-log SOURCE TARGET UNTIL BASE PREVIOUS` copies a WAL
 * (shard/journal/copy.h) for moonctl's backup and pitr commands (cli/backup/local.c). It runs on
 * the main thread and exits like --check-log.
 *
 * UNTIL is in µs since 1970, and 0 means the end of the WAL. An unused argument is an empty
 * string. Without a TARGET, it only prints the earliest time that can be restored. */
#ifndef MOON_NODE_PERSISTENCE_LOG_COPY_H
#define MOON_NODE_PERSISTENCE_LOG_COPY_H

#include "shard/journal/copy.h"

int log_copy_run(struct io *io);
/* Runs journal_copy_run(), but refuses a time before the node last copied its data from another
 * node. */
MUST_CHECK enum rc log_copy_checked(const struct journal_copy *c, struct io *io,
                                    struct journal_copied *out, struct buf *why);
/* Turns a time into the stamp that it has in the WAL of that data directory. */
MUST_CHECK enum rc log_copy_stamp_of(const char *dir, int64_t *us, struct buf *why);

#endif
