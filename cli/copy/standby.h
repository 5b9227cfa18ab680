/* cli/copy/standby.h: follows a Moon that has a WAL, through a CDC slot at that source. The target
 * is always at a place in the source's changes (place.h), or known to be incomplete, so this process
 * has nothing that a restart or a promotion would miss. Only the main thread uses it. */
#ifndef MOON_CLI_COPY_STANDBY_H
#define MOON_CLI_COPY_STANDBY_H

#include "cli/copy/import.h"

/* Returns the name of that standby's CDC slot and of its user, at its source. */
const char *standby_name(const struct site *standby);

struct standby *standby_new(struct import *im);
void standby_free(struct standby *s);
/* Copies or follows for a moment, and prints new errors. Returns a failure that no retry can mend. */
enum cli_exit standby_step(struct standby *s);
/* Returns the keys of the last copy, and whether the target is whole and follows without an error. */
bool standby_follows(const struct standby *s, uint64_t *keys_out);
void standby_describe(const struct standby *s, struct buf *out); /* As feeds_describe(). */
/* Has the next step connect to the target anew, as after a change of its tag rules. */
void standby_reconnect(struct standby *s);
/* Before a promotion, takes the last batch out of the place, which stays behind in the target. */
void standby_forget_batch(struct standby *s);
void standby_drop_slot(struct standby *s);

/* Tries the source's other nodes, as the target last knew them. Returns true if `source` is connected. */
bool standby_find_source(struct peer *source, const struct peer *target, const char *name);
/* Shuts out any import, and finishes the last batch. Returns false, with the reason in `said`, if that
 * must be tried again. */
bool standby_finish(struct import *im, struct buf *said);

#endif
