/* cli/backup/target.h: the node or cluster that a restore writes into, across its failovers, slot
 * moves and restarts. Its members carry a mark while the restore is unfinished. The mark pauses
 * their agent, and lets the same restore continue after a kill. */
#ifndef MOON_CLI_BACKUP_TARGET_H
#define MOON_CLI_BACKUP_TARGET_H

#include "cli/copy/sink.h"

/* This bit of the mark says that the restore set the target's retention rules. */
#define MARK_HAS_RULES 1u

struct restore_target {
    struct sink *sink; /* restore_target_reopen() replaces this sink. */
    const struct peer *given;
    struct buf seeds;
    uint64_t mark;
    double marked_s; /* When the restore mark was last set, or 0. */
    /* The counts of reconnections and of consecutive failures. The caller resets `failures` after
     * progress. */
    uint32_t reopened, failures;
    double failing_s; /* When the first of the consecutive failures happened. */
};
/* `mark` identifies this restore. Returns true if the target already has that mark; its flag bits
 * are then adopted. */
bool restore_target_open(struct restore_target *t, const struct peer *given, uint64_t mark);
void restore_target_close(struct restore_target *t);
void restore_target_mark(struct restore_target *t);
/* Renews the restore mark on the target, if that is due. */
void restore_target_renew(void *target);
void restore_target_unmark(struct restore_target *t);
/* Returns true if the sink's failure was transient, and the target can be written again. */
bool restore_target_reopen(struct restore_target *t);

#endif
