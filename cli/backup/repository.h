/* cli/backup/repository.h: the backups in a store: finding, reading, checking and removing them. What fails says why. */
#ifndef MOON_CLI_BACKUP_REPOSITORY_H
#define MOON_CLI_BACKUP_REPOSITORY_H

#include "cli/backup/manifest.h"

#define MANIFEST_FILE "BACKUP"
#define DISPROVEN_FILE "DISPROVEN" /* A trial restore of this backup has failed. */

struct backup {
    char name[256];
    enum {
        BACKUP_WHOLE,
        BACKUP_DIRECTORY,
        BACKUP_DAMAGED
    } kind;                   /* the second: a data directory, as older versions made */
    struct manifest manifest; /* of the first kind */
    int64_t until_us;
    uint64_t bytes, sequence;
    struct buf pieces;   /* struct store_name: its archive, in order */
    int64_t archived_us; /* how far that reaches; without one, until_us */
};
struct repository {
    const char *verb;
    struct store store;
    struct buf backups; /* struct backup, in the order in which they were made */
    bool named;         /* The URL was that of the one backup. */
};
/* The URL is that of a backup, or of a folder of backups, which may be empty. */
enum cli_exit repository_open(struct repository *r, const char *verb, const char *url);
enum cli_exit repository_read(struct repository *r); /* the folder once more */
void repository_close(struct repository *r);
struct backup *
repository_newest(const struct repository *r); /* that has a manifest and is not partial; or NULL */

/* Refuses a backup of another installation than that of the newest one, unless `adopted` names that. `m` has the origin, the members
 * and the WALs of the new backup. */
enum cli_exit repository_admit(struct repository *r, const struct manifest *m, const char *adopted);

/* Beside whole backups the directory of one node is partial, too. */
static inline bool backup_is_partial(const struct repository *r, const struct backup *b)
{
    return b->manifest.is_partial || (b->kind == BACKUP_DIRECTORY && repository_newest(r) != NULL);
}

/* Reads the names of the pieces of its archive. */
enum cli_exit backup_list_archive(struct repository *r, struct backup *b);
struct store_name piece_name(uint64_t number, int64_t until_us);
bool piece_parse_name(const struct store_name *name, uint64_t *number_out, int64_t *until_us_out);
/* CLI_UNHEALTHY: the file is missing or damaged, which the store's `why` says. Neither function prints anything. */
enum cli_exit backup_get_segment(struct store *s, const char *part_folder,
                                 const struct segment *segment, struct buf *out);
/* Checks a segment as far as that is free: a folder's by its checksum, a bucket's by its size. */
struct file_check {
    struct store_path listed; /* the folder that `names` is of */
    struct buf names, file;
};
#define FILE_CHECK ((struct file_check){.names.tag = MEM_CONN, .file.tag = MEM_CONN})
enum cli_exit backup_check_segment(struct store *s, struct file_check *k, const char *part_folder,
                                   const struct segment *segment);
void file_check_free(struct file_check *k);
enum cli_exit backup_check_files(struct store *s, const char *name, const struct manifest *m);
/* *frames_out gets the frames of all segments, one behind the other; they lie in `file`. */
enum cli_exit backup_get_piece(struct store *s, const struct backup *b, size_t index,
                               struct buf *file, struct manifest *out, struct bytes *frames_out);
enum cli_exit backup_damaged(struct store *s, const char *path, const char *how);

struct retention {
    double seconds; /* 0: by count alone */
    uint32_t count; /* 0: by age alone */
    bool dry_run;
};
enum cli_exit repository_none(const struct repository *r); /* Says that it is empty. */
enum cli_exit repository_prune(struct repository *r, const struct retention *keep);
enum cli_exit repository_list(struct repository *r);
enum cli_exit repository_verify(struct repository *r);

#endif
