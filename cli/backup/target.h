/* cli/backup/target.h: the node or cluster that a restore writes into, through its failovers, slot moves and restarts. Its members
 * carry a mark while the restore is unfinished. The mark holds back their agent, and lets the same restore go on after a kill. */
#ifndef MOON_CLI_BACKUP_TARGET_H
#define MOON_CLI_BACKUP_TARGET_H

#include "cli/copy/sink.h"

/* This bit of the mark says that the restore set the target's retention rules. */
#define MARK_HAS_RULES 1u

struct restore_target {
    struct sink *sink; /* restore_target_reopen() replaces it. */
    const struct peer *given;
    struct buf seeds;
    uint64_t mark;
    double marked_s;             /* 0 until a mark is set */
    uint32_t reopened, failures; /* The caller resets the latter after progress. */
    double failing_s;            /* when the first of those was */
};
/* `mark` tells this restore from others. Returns true if the target has it already; its bits are then taken over. */
bool restore_target_open(struct restore_target *t, const struct peer *given, uint64_t mark);
void restore_target_close(struct restore_target *t);
void restore_target_mark(struct restore_target *t);
void restore_target_renew(void *target); /* Renews the mark if that is due. */
void restore_target_unmark(struct restore_target *t);
/* Returns true if the sink's failure was a passing one, and the target can be written again. */
bool restore_target_reopen(struct restore_target *t);

#endif
