/* shard/journal/copy.h: copies a node's WAL, as of one moment, into a new directory. Backups and
 * point-in-time recovery are built on this. It blocks and never runs on a serving shard.
 *
 * The source node may be running. All its files are opened before any is copied, so a checkpoint
 * may delete them meanwhile. The copied files are then verified frame by frame and end at the
 * greatest cut (cut.h) before `until_us`.
 *
 * The copy is a data directory: a node started on it, with any number of shards, has the keys of
 * that moment. */
#ifndef MOON_JOURNAL_COPY_H
#define MOON_JOURNAL_COPY_H

#include "shard/journal/journal.h"

struct journal_copy {
    /* Data directories. The target must be new or empty; if it is NULL, nothing is copied. */
    const char *source, *target;
    /* An earlier copy of the same WAL, or NULL. It is rolled forward to `until_us` with the
     * source's WAL, which the source must have retained (journal_set_keep()). */
    const char *base;
    /* Another earlier copy, or NULL. Files that cannot have changed since it was made are
     * hard-linked from it. */
    const char *previous;
    /* Records logged after this time are left out. INT64_MAX copies everything. */
    int64_t until_us;
    /* Hard-link the source's finished files and verify nothing, which takes almost no time or
     * space. The copy is the WAL as a kill would leave it; `until_us` must be INT64_MAX. */
    bool links;
    /* Optional progress callback, in bytes copied. */
    void (*watch)(void *ctx, uint64_t done, uint64_t total);
    void *watch_ctx;
};
struct journal_copied {
    /* The earliest time that `until_us` may name, or 0 if there is no such limit. */
    int64_t from_us;
    /* Total size of the files, and how much of it was hard-linked to `previous`. */
    uint64_t bytes, shared_bytes;
};
/* Makes the copy. Returns RC_NOTFOUND if the source has no WAL, and RC_INVALID if the target is
 * not empty or the WAL does not cover `until_us`. A failure leaves a partial target behind. The
 * copy is opened with `opts`, except that the directory and the time come from `c`. */
MUST_CHECK enum rc journal_copy_run(const struct journal_copy *c, const struct journal_opts *opts,
                                    struct io *io, struct journal_copied *out, struct buf *why);

#endif
