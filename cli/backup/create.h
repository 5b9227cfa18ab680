/* cli/backup/create.h: making backups of a running node or cluster, and archiving its WAL.
 * Functions print the reason for a failure. */
#ifndef MOON_CLI_BACKUP_CREATE_H
#define MOON_CLI_BACKUP_CREATE_H

#include "cli/backup/repository.h"
#include "cli/backup/source.h"

struct create_options {
    bool full; /* No file is shared with an earlier backup. */
    bool from_primaries;
    /* NULL, or the name of the repository's newest backup if that is of another installation, which
     * this one takes over from. */
    const char *adopted;
    uint64_t max_rate; /* bytes a second; 0: no limit */
    /* Only `backup run` sets the remaining fields. */
    bool may_stop;  /* An interrupt withdraws the backup, as the archive does not need it. */
    uint64_t token; /* The token of WAL leases that outlast the backup, or 0. */
    const struct manifest
        *held;        /* The WALs that those leases keep. The backup starts at their checkpoints. */
    int64_t epoch_us; /* The agreed time base (struct clocks), or 0. */
    /* If `member` is set, only that primary is copied, without a pause, into the folder `base` of
     * the newest backup, which must be `backup`. */
    struct {
        const char *member, *backup, *base;
    } only;
};
/* Prints a summary and then the backup's URL. */
enum cli_exit backup_create(struct repository *r, struct peer *node,
                            const struct create_options *o);
/* The same for a child process, which must not use the connections of its parent. */
enum cli_exit backup_create_apart(const struct repository *r, const struct peer *node,
                                  const struct create_options *o);

struct schedule {
    double every_s, interval_s, prove_every_s;
    const char *work_dir;
    struct retention keep;
    struct create_options create;
};
/* Runs scheduled backups and archiving. Returns when it is interrupted, or cannot start. */
enum cli_exit backup_run(struct repository *r, struct peer *node, const struct schedule *s);

#endif
