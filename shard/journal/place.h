/* shard/journal/place.h: recovery up to one particular change. The change is named by the LSN
 * that change capture reports: the LSN of its frame plus the number of earlier changes in that
 * frame. The other logs end at that frame's timestamp. Both functions block, and work on the
 * directory of a node that is not running. */
#ifndef MOON_JOURNAL_PLACE_H
#define MOON_JOURNAL_PLACE_H

#include "shard/journal/journal.h"

#define JOURNAL_ANY UINT32_MAX
struct journal_place {
    /* The generation and log to search. JOURNAL_ANY searches all of them; the match must then be
     * unique. */
    uint32_t generation, log;
    uint64_t lsn;
    uint32_t (*changes_of)(const struct journal_record *u);
    /* journal_place_find() sets the fields below, and also `generation` and `log`. */
    int64_t until_us;
    /* Where the log must be truncated if later changes have the same timestamp, otherwise
     * UINT64_MAX. */
    uint64_t end;
};
/* Finds the change. Returns RC_NOTFOUND if no change has this LSN and RC_INVALID if several do;
 * *why explains it. */
MUST_CHECK enum rc journal_place_find(const struct journal_opts *opts, struct io *io,
                                      struct journal_place *place, struct buf *why);
/* Ends the log at the change. `dir` is a copy that journal_copy_run() made up to
 * place->until_us. */
MUST_CHECK enum rc journal_place_cut(const char *dir, struct io *io,
                                     const struct journal_place *place, struct buf *why);

#endif
