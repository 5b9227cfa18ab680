/* node/persistence/log_copy.h: `moon --copy-log SOURCE TARGET UNTIL BASE PREVIOUS`: a copy of a log (shard/journal/copy.h), made for moonctl
 * backup and pitr (cli/backup/local.c). UNTIL: µs since 1970, 0: to the end; what is not meant is an empty word. Without a TARGET it
 * only says from which moment on copies can be made. Exits as --check-log does. Main thread. */
#ifndef MOON_NODE_PERSISTENCE_LOG_COPY_H
#define MOON_NODE_PERSISTENCE_LOG_COPY_H

#include "shard/journal/copy.h"

int log_copy_run(struct io *io);
/* journal_copy_run(), which refuses a moment before the node's data last became a copy of another's. */
MUST_CHECK enum rc log_copy_checked(const struct journal_copy *c, struct io *io,
                                    struct journal_copied *out, struct buf *why);

#endif
