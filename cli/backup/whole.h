/* cli/backup/whole.h: chooses where a restore cuts the WAL of each group, so that every transaction
 * across nodes is restored whole or not at all, whatever the groups' clocks say. Functions print the
 * reason for a failure. */
#ifndef MOON_CLI_BACKUP_WHOLE_H
#define MOON_CLI_BACKUP_WHOLE_H

#include "cli/backup/repository.h"
#include "cli/slot_set.h"

struct staged { /* A downloaded part of a backup, and what is restored from it. */
    size_t folder;
    const struct backup *backup;
    const struct group_copy *part; /* NULL if the backup is a plain data directory. */
    int64_t from_us;               /* The earliest WAL timestamp that can be restored. */
    int64_t until_us;              /* The last WAL timestamp to restore, or 0 for all. */
    uint64_t bytes;
    struct slot_set slots;
    bool must_finish; /* The WAL ends before it applies a transaction that is restored. */
};

/* Lowers until_us of the `parts`, an array of struct staged, as far as whole transactions require,
 * and sets must_finish. Appends the ids of the transactions to finish to `committed`. If there is no
 * such cut near the wanted one, it refuses, or with `approximates` warns and keeps the wanted one. */
enum cli_exit whole_cut(struct store *work, struct buf *parts, bool approximates,
                        struct buf *committed);

#endif
