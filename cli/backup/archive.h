/* cli/backup/archive.h: the WAL archive that follows one backup. Each round of archiving adds one
 * file, called a piece. Functions print the reason for a failure. */
#ifndef MOON_CLI_BACKUP_ARCHIVE_H
#define MOON_CLI_BACKUP_ARCHIVE_H

#include "cli/backup/repository.h"
#include "cli/backup/source.h"

struct wanted {
    char node[48], address[300];
};
struct archive {
    struct repository *repository;
    char name[256]; /* the name of the backup, or empty if there is none */
    int64_t backup_us;
    uint64_t pieces;
    struct store_path last; /* The last piece, or the manifest while there is none. */
    int64_t named_us;       /* The end in the name of the last piece that this process wrote. */
    /* The archive's current end. For each group it lists only the last segment of each log. */
    struct manifest tips;
    struct manifest defined; /* the users and settings that this run archived last */
    uint64_t idle_rounds;
    bool was_whole, has_joined; /* has_joined: a part has joined since the last piece. */
    /* The last round sets these: whether all primaries could be read, whether a former one is down
     * that may have more, and the primaries that need a base, as an array of struct wanted. */
    bool has_all_primaries, awaits_former;
    struct buf wanted;
    struct buf frames, file;
};
void archive_init(struct archive *a, struct repository *r);
void archive_free(struct archive *a);
/* Resumes the archive of the newest backup, after its last piece. */
enum cli_exit archive_resume(struct archive *a);

enum round {
    ROUND_WHOLE, /* The archive covers the whole cluster up to now. */
    ROUND_WAITS, /* A primary cannot be read. The other groups were archived. */
    /* A primary is new or its WAL has a gap, so it must join. The other groups were archived. */
    ROUND_LACKS,
    ROUND_ENDS, /* The same for a single node or another cluster: only a new backup can continue. */
    ROUND_FAILED, /* Writing to the backup store failed, so archive_resume() must follow. */
};
/* Runs one round of archiving. `states` has an entry for each member that answers, fresh from
 * source_ask(). An idle round may write nothing, unless `must_write` is set. */
enum round archive_round(struct archive *a, struct sources *sources, const struct manifest *states,
                         bool must_write);
/* Adds a part that continues `base`, a manifest from backup_get_base(), which it empties. */
void archive_join(struct archive *a, struct manifest *base);
/* Returns the first moment after the end of `before` that neither it nor the backup `after` can
 * restore, or 0. */
int64_t archive_find_gap(const struct manifest *before, const struct manifest *after);

#endif
