/* cli/backup/proof.h: trial restores. Each primary computes a digest of all its keys as of one stamp. A child process then restores
 * each part from the store up to that stamp and compares, while the archive goes on. */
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
    bool
        has_failed; /* Its last trial has. If the next one does too, another backup does not help. */
    bool has_asked; /* It has looked when the last proof was. */
};
void proof_init(struct proof *p, double every_s, const char *work_dir);
void proof_free(struct proof *p);
/* Starts or polls the digests of a proof that is due. Returns true once all are there. proof_start() follows when the archive has
 * passed them. */
bool proof_sample(struct proof *p, struct sources *sources, const struct archive *a);
void proof_start(struct proof *p, const char *url);
/* Reports a proof that has ended to the members. Returns true if it has failed; the backup is then marked. */
bool proof_collect(struct proof *p, struct sources *sources, struct store *store);
void proof_stop(struct proof *p); /* The proof is then due again. */

#endif
