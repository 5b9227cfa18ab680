/* cli/backup/create.h: making backups of a running node or cluster, and archiving its WAL. What fails says why. */
#ifndef MOON_CLI_BACKUP_CREATE_H
#define MOON_CLI_BACKUP_CREATE_H

#include "cli/backup/repository.h"
#include "cli/backup/source.h"

struct create_options {
    bool full; /* No file is shared with an earlier backup. */
    bool from_primaries;
    const char *
        adopted; /* NULL, or the newest backup of another installation, whose place is taken over */
    uint64_t max_rate; /* bytes a second; 0: no limit */
    /* The archiver sets the rest. */
    uint64_t token; /* 0, or of leases that outlast the backup */
    const struct manifest *
        held; /* The WALs as these leases keep them: the backup reaches back to their checkpoints. */
    int64_t epoch_us; /* as in struct clocks, or 0 */
};
/* Prints a summary and then the backup's URL. */
enum cli_exit backup_create(struct repository *r, struct peer *node,
                            const struct create_options *o);

struct schedule {
    double every_s, interval_s, prove_every_s;
    const char *work_dir;
    struct retention keep;
    struct create_options create;
};
/* Returns when it is interrupted, or cannot begin. */
enum cli_exit backup_run(struct repository *r, struct peer *node, const struct schedule *s);

#endif
