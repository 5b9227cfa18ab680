/* cli/backup/proof.h: trial restores, which the code calls proofs. Each primary computes a digest
 * of all its keys as of one WAL timestamp. A child process then restores each group from the store
 * up to that timestamp and compares, while archiving continues. */
#ifndef MOON_CLI_BACKUP_PROOF_H
#define MOON_CLI_BACKUP_PROOF_H

#include <sys/types.h>

#include "cli/backup/archive.h"

struct proof {
    double every_s, due_s;
    double owed_s; /* When the trial that has no result yet was first begun, or 0. */
    const char *work_dir;
    struct buf samples;
    pid_t child; /* 0 if no trial is running */
    char backup[256];
    size_t parts; /* The number of parts that the archive had when the samples were begun. */
    /* The last trial restore failed. If the next fails too, a new backup would not help. */
    bool has_failed;
    bool has_asked; /* The node has been asked when the last trial restore ran. */
};
void proof_init(struct proof *p, double every_s, const char *work_dir);
void proof_free(struct proof *p);
/* Starts or polls the primaries' digests if a trial restore is due. Returns true once all are
 * complete. Call proof_start() when the archive has passed their timestamps. */
bool proof_sample(struct proof *p, struct sources *sources, const struct archive *a);
void proof_start(struct proof *p, const char *url);
/* Reports the result of a finished trial restore to the members. Returns true if it failed; the
 * backup is then marked as DISPROVEN. */
bool proof_collect(struct proof *p, struct sources *sources, struct store *store);
void proof_stop(struct proof *p); /* Stops a running trial restore, which is then due again. */

#endif
