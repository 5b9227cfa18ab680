/* cli/backup/manifest.h: a backup's manifest, and its text format
 * (cli/backup/FORMAT.md). A backup has one part for each group: the checkpoint and WAL
 * of one member, in segments. A piece of the archive has the same form. A stamp is a time in a
 * member's WAL, which never goes back (shard/base/steady.h). All other times are wall-clock times,
 * as users give them. These are pure functions. */
#ifndef MOON_CLI_BACKUP_MANIFEST_H
#define MOON_CLI_BACKUP_MANIFEST_H

#include "cli/backup/store.h"
#include "shard/base/ancestry.h"
#include "shard/journal/ship.h"

#define BACKUP_NAME_BYTES 64u
#define BACKUP_PARTS_MAX 4096u
#define ASYNC_LAG_US 300000 /* A replica offers no moment at which it lagged more than this. */

struct segment {
    uint32_t generation, log;
    uint64_t from;
    struct log_frames frames;
    /* The size and checksum of the segment's file or, in an archive piece, of its frames. */
    uint64_t bytes, sum;
    char home[BACKUP_NAME_BYTES +
              32]; /* empty, or the folder of an earlier backup that has the file */
};
struct group_copy {
    char node[48], address[300];
    bool from_replica;
    bool has_lease; /* The node served as a primary when it was asked. This is not stored. */
    /* For a part that has joined an archive, the folder within the backup that has its base: the
     * node's checkpoint and WAL up to then. It is empty for the backup's own parts. */
    char base[BACKUP_NAME_BYTES];
    bool is_closed; /* The archive takes no more from this WAL. */
    /* A time at which the archive had the whole cluster without this part, or 0. */
    int64_t replaced_us;
    /* The node may have been a replica at the moment of a restore (doubts.h). This is not stored. */
    enum { DOUBT_NONE, DOUBT_UNLESS_IT_GOES_ON, DOUBT_RESTARTED } doubt;
    int64_t sure_us; /* The last time before that doubt. */
    uint64_t keys;
    int64_t from_us, until_us; /* WAL timestamps. Any moment between them can be restored. */
    int64_t own_until_us;      /* What until_us was before a restore added the archive, or 0. */
    /* Until this stamp the node was an async replica, which logs a change up to ASYNC_LAG_US after
     * its primary has acknowledged it. */
    int64_t async_until_us;
    /* Lines "stamp ahead": from WAL timestamp `stamp` on, timestamps are `ahead` µs ahead of real
     * time. */
    struct buf clock;
    struct buf log;   /* the text of the WAL's manifest */
    struct buf slots; /* The slot history, as lines "stamp version owned staged importing". */
    /* The text "WAL copied ancestry", which is not stored: the node's WAL, when the node last copied
     * from another, and its ancestry (shard/base/ancestry.h). A backup has those of the primaries. */
    struct buf ancestry;
    struct buf segments; /* Array of struct segment. */
};
struct manifest {
    bool of_cluster;
    bool is_partial;        /* A primary could not be reached. */
    bool is_of_old_moonctl; /* It was read from a text that moonctl 0.2.0 or earlier wrote. */
    int64_t until_us;
    /* Backups are ordered by `sequence`, which is 0 in format 1. The era is incremented when the
     * clock goes back. */
    uint64_t sequence, era;
    char origin[48]; /* the id of the cluster, or empty */
    /* When the clock was last stepped permanently, or 0, and by how much. */
    int64_t step_us, step_by_us;
    /* How far each WAL had come, as words " WAL=mark" for primaries and " ~WAL=mark" for replicas. */
    struct buf marks;
    /* A line "address WAL ancestry" for each member that has led a recovery. It is not stored. */
    struct buf recoverers;
    struct buf parts;                     /* Array of struct group_copy. */
    struct buf users, settings, topology; /* Each of these is text with one entry per line. */
};

void manifest_init(struct manifest *m);
void manifest_free(struct manifest *m);
/* Adds an empty part. Pointers to the earlier parts become invalid. */
struct group_copy *manifest_add_part(struct manifest *m);
static inline struct group_copy *manifest_part(const struct manifest *m, size_t i)
{
    return (struct group_copy *)(void *)m->parts.data + i;
}
/* Returns NULL if the node has no part. */
const struct group_copy *manifest_part_of(const struct manifest *m, const char *node);
/* Returns the number of parts before the first one that has joined. */
size_t manifest_own_parts(const struct manifest *m);
bool manifest_has_joined(const struct manifest *m);
/* Returns the index of the joined part with that base, or else the number of parts. */
size_t manifest_find_base(const struct manifest *m, const char *base);
/* Moves the only part of `base` to the end of `m`. Pointers to the earlier parts become invalid. */
void manifest_join(struct manifest *m, struct manifest *base);
void manifest_format(const struct manifest *m, struct buf *out);
/* Parses a manifest from the start of *text, and advances *text. Returns NULL, or what is wrong. */
const char *manifest_parse(struct bytes *text, struct manifest *out);

/* Moves the users and settings of `from`, if it has any, into `to`. */
void manifest_take_definitions(struct manifest *to, struct manifest *from);

int64_t part_stamp_of(const struct group_copy *p, int64_t time_us);
int64_t part_time_of(const struct group_copy *p, int64_t stamp_us);
/* Returns the WAL timestamp at which the part's backup paused the writes. */
static inline int64_t part_paused_us(const struct group_copy *p)
{
    return p->own_until_us != 0 ? p->own_until_us : p->until_us;
}
bool part_covers(const struct group_copy *p, int64_t time_us);
/* Returns the line of a WAL's manifest that names its node, or empty text. */
struct bytes wal_identity(struct bytes log);

/* Both functions replace any earlier mark of that WAL. The second takes a part's `ancestry`. */
void manifest_set_mark(struct manifest *m, struct bytes wal, struct bytes ancestry,
                       bool of_replica);
void manifest_mark_part(struct manifest *m, const struct group_copy *p, bool of_replica);
/* Returns true if the part's node lacks writes that it had as a primary when `earlier` was made. */
bool part_has_parted(const struct group_copy *p, const struct manifest *earlier);
/* Returns the address of a member in the new backup `m` that has led its group without writes that it
 * had at the earlier backup, or an empty text. */
struct bytes manifest_parted_from(const struct manifest *m, const struct manifest *earlier);

int64_t manifest_from_us(const struct manifest *m);
uint64_t manifest_keys(const struct manifest *m);
uint64_t manifest_bytes(const struct manifest *m);
bool manifest_is_encrypted(const struct manifest *m);

/* Returns a part's folder, relative to the store. The first part is in the backup's top folder, so
 * that the backup of a single node is a valid data directory. */
struct store_path part_folder(const char *backup, size_t part);
/* The same for any part of `m`, which may have joined. */
struct store_path manifest_folder(const struct manifest *m, const char *backup, size_t part);
struct store_path segment_path(const char *part_folder, const struct segment *s);

#endif
