/* shard/exec/rename.h: RENAME of a large value inside one shard is logged by the two names, without the value.
 *
 * The slot of the old name gets OP_RENAME. If the new name has another slot, that gets OP_RENAMED in the same group. A start with
 * another number of shards may find the two slots on two shards. Then the first hands the value over when it replays
 * OP_RENAME, and the second waits for it at OP_RENAMED. All shards read such logs in the same order, and only the later of the
 * two records waits, so no two shards wait for each other. */
#ifndef MOON_EXEC_RENAME_H
#define MOON_EXEC_RENAME_H

#include "shard/exec/exec.h"
#include "shard/journal/journal.h"

struct rename_host {
    /* Can all readers of this shard's effects follow a RENAME by names? NULL: the value is always logged. */
    bool (*may_log_names)(const struct shard *s, const struct db_key *from,
                          const struct db_key *to);
    /* Lets a moment pass while other shards replay. False: they will not go on. */
    bool (*wait)(struct shard *s);
};
extern struct rename_host rename_host;

bool rename_logs_names(const struct exec *x, const struct record *r, const struct db_key *from,
                       const struct db_key *to);
void rename_log_names(struct exec *x, const struct change *from, const struct change *to);

/* At a start. False: the unit is run like any other. True: it is done, or *bad_out says why not. */
bool rename__replay(struct shard *s, const struct journal_unit *u, const char **bad_out);
/* Whether this process has replayed a RENAME whose keys are on two shards now. */
bool rename_was_handed_over(void);

#endif
