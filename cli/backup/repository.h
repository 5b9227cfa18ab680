/* cli/backup/repository.h: the backups in a store: finding, reading, checking and removing them.
 * Functions print the reason for a failure. */
#ifndef MOON_CLI_BACKUP_REPOSITORY_H
#define MOON_CLI_BACKUP_REPOSITORY_H

#include "cli/backup/manifest.h"

#define MANIFEST_FILE "BACKUP"
#define DISPROVEN_FILE "DISPROVEN" /* This file marks a backup whose trial restore has failed. */
#define PRUNED_FILE "PRUNED"       /* A prune has removed the manifest, or is about to. */

struct backup {
    char name[256];
    /* BACKUP_DIRECTORY is a plain data directory, as older versions made. */
    enum { BACKUP_WHOLE, BACKUP_DIRECTORY, BACKUP_DAMAGED } kind;
    struct manifest manifest; /* Valid only for BACKUP_WHOLE. */
    int64_t until_us;
    uint64_t bytes, sequence;
    /* The files of the backup's archive, in order, as an array of struct store_name. */
    struct buf pieces;
    int64_t archived_us; /* The end time of the archive, or until_us if there is none. */
    int64_t unbroken_us; /* The same, but before the first piece that is missing. */
    bool lacks_piece;
    bool lacks_moment; /* A restore has read the archive, and found its moment in a gap. */
};
struct repository {
    const char *verb;
    struct store store;
    struct buf backups; /* Array of struct backup, in the order in which they were made. */
    bool named;         /* The URL named a single backup, not a folder of backups. */
    bool had_backup;    /* An earlier reading has found a whole backup. */
};
/* The URL is that of a backup, or of a folder of backups, which may be empty. */
enum cli_exit repository_open(struct repository *r, const char *verb, const char *url);
/* Reads the list of backups again. It fails if a folder that had some is empty, because that is how
 * a mount point looks while nothing is mounted on it. */
enum cli_exit repository_read(struct repository *r);
void repository_close(struct repository *r);
/* Returns the newest backup that has a manifest and is not partial, or NULL. */
struct backup *repository_newest(const struct repository *r);

/* Refuses a new backup if the repository's newest backup is of another installation, or has
 * writes that the source lacks, unless `adopted` names that backup. `m` has the origin, the members and the WALs of the new backup. */
enum cli_exit repository_admit(struct repository *r, const struct manifest *m, const char *adopted);

/* True if the backup lacks some groups. One node's directory also counts as partial if the
 * repository has full backups. */
static inline bool backup_is_partial(const struct repository *r, const struct backup *b)
{
    return b->manifest.is_partial || (b->kind == BACKUP_DIRECTORY && repository_newest(r) != NULL);
}

/* Reads the file names of the backup's archive. */
enum cli_exit backup_list_archive(struct repository *r, struct backup *b);
/* Adds the size of the archive's finished bases to b->bytes. Call it once. */
enum cli_exit backup_count_bases(struct repository *r, struct backup *b);
/* True if the archive's last piece goes beyond archived_us for some groups, but not for all. */
bool backup_ends_unevenly(const struct backup *b);
struct store_name piece_name(uint64_t number, int64_t until_us);
bool piece_parse_name(const struct store_name *name, uint64_t *number_out, int64_t *until_us_out);
/* Downloads a segment. CLI_UNHEALTHY means that the file is missing or damaged, with details in the
 * store's `why`. This function and the next print nothing. */
enum cli_exit backup_get_segment(struct store *s, const char *part_folder,
                                 const struct segment *segment, struct buf *out);
/* The state of a cheap check of segments: by checksum in a folder, and only by size in a bucket. */
struct file_check {
    bool by_size;             /* The size is enough in a folder too. */
    struct store_path listed; /* The folder whose listing is cached in `names`. */
    struct buf names, file;
};
#define FILE_CHECK ((struct file_check){.names.tag = MEM_CONN, .file.tag = MEM_CONN})
enum cli_exit backup_check_segment(struct store *s, struct file_check *k, const char *part_folder,
                                   const struct segment *segment);
void file_check_free(struct file_check *k);
enum cli_exit backup_check_files(struct store *s, const char *name, const struct manifest *m,
                                 bool by_size);
/* Downloads one archive piece into `file`. *frames_out points into `file`, at the frames of all its
 * segments in sequence. */
enum cli_exit backup_get_piece(struct store *s, const struct backup *b, size_t index,
                               struct buf *file, struct manifest *out, struct bytes *frames_out);
/* Reads the manifest of a base into *out, which then has one joined part. Prints nothing. */
enum cli_exit backup_get_base(struct store *s, const char *backup, const char *base,
                              struct manifest *out);
enum cli_exit backup_damaged(struct store *s, const char *path, const char *how);

struct retention {
    double seconds; /* Keep backups for this long. 0 means that only `count` applies. */
    uint32_t count; /* Keep this many backups. 0 means that only `seconds` applies. */
    bool dry_run;
};
/* Prints the error that the repository has no backups. */
enum cli_exit repository_none(const struct repository *r);
enum cli_exit repository_prune(struct repository *r, const struct retention *keep);
enum cli_exit repository_list(struct repository *r);
enum cli_exit repository_verify(struct repository *r);

#endif
