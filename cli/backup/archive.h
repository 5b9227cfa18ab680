/* cli/backup/archive.h: the WAL archive that follows one backup. Each round of archiving adds one
 * file, called a piece. Functions print the reason for a failure. */
#ifndef MOON_CLI_BACKUP_ARCHIVE_H
#define MOON_CLI_BACKUP_ARCHIVE_H

#include "cli/backup/repository.h"
#include "cli/backup/source.h"

struct archive {
    struct repository *repository;
    char name[256]; /* the name of the backup, or empty if there is none */
    int64_t backup_us;
    uint64_t pieces;
    /* The archive's current end. For each group it lists only the last segment of each log. */
    struct manifest tips;
    struct manifest defined; /* the users and settings that this run archived last */
    uint64_t idle_rounds;
    bool was_whole;
    struct buf frames, file;
};
void archive_init(struct archive *a, struct repository *r);
void archive_free(struct archive *a);
/* Resumes the archive of the newest backup, after its last piece. */
enum cli_exit archive_resume(struct archive *a);

enum round {
    ROUND_WHOLE, /* The archive covers the whole cluster up to now. */
    ROUND_WAITS, /* A primary cannot be read. The other groups were archived. */
    /* A group has another primary, or its WAL has a gap, so only a new backup can continue. */
    ROUND_ENDS,
    ROUND_FAILED, /* Writing to the backup store failed, so archive_resume() must follow. */
};
/* Runs one round of archiving. `states` has an entry for each member that answers, fresh from
 * source_ask(). An idle round may write nothing, unless `must_write` is set. */
enum round archive_round(struct archive *a, struct sources *sources, const struct manifest *states,
                         bool must_write);
/* Completes an archive that a newer backup has replaced, by adding the WAL that former primaries
 * still have. ROUND_WAITS means that one of them cannot be read yet. */
enum round archive_tails(struct archive *a, struct sources *sources,
                         const struct manifest *successor);
/* Returns the first moment after the end of `before` that neither it nor the backup `after` can
 * restore, or 0. */
int64_t archive_find_gap(const struct manifest *before, const struct manifest *after);

#endif
