/* shard/journal/scrub.h: finding damage or missing keys in the WAL, and leaving damage behind. */
#ifndef MOON_JOURNAL_SCRUB_H
#define MOON_JOURNAL_SCRUB_H

#include "shard/base/limits.h"
#include "shard/journal/journal.h"

struct journal_scrub {
    uint32_t generation; /* The open generation, and how far its logs are written and synced. */
    uint64_t written[SHARDS_MAX], synced[SHARDS_MAX];
    /* Called with the number of bytes after each read. Returning false ends the scrub. */
    bool (*pace)(uint64_t bytes);
};
/* Reads all that a restart would read, past the page cache, and blocks meanwhile. On RC_CORRUPT,
 * `why` names the file. RC_CLOSED: `pace` has ended it. */
MUST_CHECK enum rc journal_scrub(struct journal_set *set, struct io *io,
                                 const struct journal_scrub *scrub, struct buf *why);
/* Reads the first encrypted frame of each log of a data directory, and changes nothing. RC_INVALID:
 * its key is missing, and `why` names the file. RC_NOTFOUND: there is no WAL. Any other fault is
 * left for recovery to report. */
MUST_CHECK enum rc journal_check_keys(struct io *io, const char *dir, struct buf *why);
/* Makes the log go on in new files, so that a checkpoint that begins here depends on no old one.
 * Call it after journal_end_iteration(). Returns false if it must be called again later. */
MUST_CHECK bool journal_begin_new_files(struct journal *j);

#endif
