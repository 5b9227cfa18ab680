/* shard/journal/place.h: recovery up to one change of one log, named by its LSN as change capture shows it: the LSN of its frame
 * plus the number of changes before it in that frame. The other logs end at the time of that frame. Both functions block, and
 * work on the directory of a node that does not run. */
#ifndef MOON_JOURNAL_PLACE_H
#define MOON_JOURNAL_PLACE_H

#include "shard/journal/journal.h"

#define JOURNAL_ANY UINT32_MAX
struct journal_place {
    uint32_t generation, log; /* JOURNAL_ANY if there is only one choice */
    uint64_t lsn;
    uint32_t (*changes_of)(const struct journal_unit *u);
    /* Set by journal_place_find(), which also fills in the first two. */
    int64_t until_us;
    uint64_t
        end; /* of what counts in that log, if later changes have the same time; else UINT64_MAX */
};
/* RC_NOTFOUND, RC_INVALID: *why says that no place, or more than one, has this LSN. */
MUST_CHECK enum rc journal_place_find(const struct journal_opts *opts, struct io *io,
                                      struct journal_place *place, struct buf *why);
/* Ends the log at the place, in a copy that journal_copy_run() has made up to its time. */
MUST_CHECK enum rc journal_place_cut(const char *dir, struct io *io,
                                     const struct journal_place *place, struct buf *why);

#endif
