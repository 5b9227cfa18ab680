/* shard/exec/rename.h: RENAME of a large value within one shard is logged as the two names,
 * without the value. It runs on the thread that holds the shard.
 *
 * The old name's slot gets OP_RENAME. If the new name has another slot, that slot gets
 * OP_RENAMED in the same atomic group. After a restart with a different number of shards, the
 * two slots may be on two shards. The first then hands the value over when it replays OP_RENAME,
 * and the second waits for it at OP_RENAMED. All shards read such WALs in the same order, and
 * only the later record waits, so there is no deadlock. */
#ifndef MOON_EXEC_RENAME_H
#define MOON_EXEC_RENAME_H

#include "shard/exec/exec.h"
#include "shard/journal/journal.h"

struct rename_host {
    /* True if every reader of this shard's effects can handle a RENAME that is logged without its
     * value. If this hook is NULL, the value is always logged. */
    bool (*may_log_names)(const struct shard *s, const struct db_key *from,
                          const struct db_key *to);
    /* Waits briefly while other shards replay. Returns false if they have stopped. */
    bool (*wait)(struct shard *s);
};
extern struct rename_host rename_host;
/* Set while a draft renames a partial copy, which has no value to log. Its effects are a DEL of the
 * new name, by which a prepared part claims that name, and OP_RENAME. */
extern _Thread_local bool rename_is_drafted;

bool rename_logs_names(const struct exec *x, const struct record *r, const struct db_key *from,
                       const struct db_key *to);
void rename_log_names(struct exec *x, const struct change *from, const struct change *to);

/* Handles OP_RENAME and OP_RENAMED during recovery. Returns false if the record should be replayed
 * like any other. Otherwise it has been applied, or *bad_out says why it failed. */
bool rename__replay(struct shard *s, const struct journal_record *u, const char **bad_out);
/* True if this process has replayed a RENAME whose keys are now on two shards. */
bool rename_was_handed_over(void);

#endif
