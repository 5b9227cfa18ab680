/* cli/backup/archive.h: the archive of one backup, which a round continues by one piece. What fails says why. */
#ifndef MOON_CLI_BACKUP_ARCHIVE_H
#define MOON_CLI_BACKUP_ARCHIVE_H

#include "cli/backup/repository.h"
#include "cli/backup/source.h"

struct archive {
    struct repository *repository;
    char name[256]; /* the name of the backup, or empty if there is none */
    int64_t backup_us;
    uint64_t pieces;
    struct manifest tips;    /* Each part has one segment for each log: the last one. */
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
    ROUND_WHOLE, /* The archive has the whole cluster up to now. */
    ROUND_WAITS, /* A primary cannot be read. The other groups were archived. */
    ROUND_ENDS, /* A primary is another one, or its WAL does not go on: only a new backup can continue. */
    ROUND_FAILED, /* The store has failed, so archive_resume() must follow. */
};
/* `states` has a part for each member that answers, as source_ask() has just given it. An idle round may write nothing, unless it
 * `must_write`. */
enum round archive_round(struct archive *a, struct sources *sources, const struct manifest *states,
                         bool must_write);
/* For an archive that a new backup has succeeded: adds what former primaries still have. ROUND_WAITS: one cannot be read yet. */
enum round archive_tails(struct archive *a, struct sources *sources,
                         const struct manifest *successor);
/* Returns the first moment after the end of `before` that neither it nor the backup `after` can
 * restore, or 0. */
int64_t archive_find_gap(const struct manifest *before, const struct manifest *after);

#endif
