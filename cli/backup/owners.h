/* cli/backup/owners.h: which part of a backup (one group's data) has which slots at a given moment.
 * These are pure functions. */
#ifndef MOON_CLI_BACKUP_OWNERS_H
#define MOON_CLI_BACKUP_OWNERS_H

#include "cli/backup/manifest.h"
#include "cli/slot_set.h"

/* A special time that restores each group's data to the end of its WAL. */
#define AT_THE_END INT64_MAX

/* Returns the line of a slot history that is in force at that WAL timestamp, without the timestamp.
 * It is empty if there is none. */
struct bytes owners_line(const struct buf *slots, int64_t stamp_us);
/* True if two lines of a slot history name the same slots. */
bool owners_equal(struct bytes a, struct bytes b);
/* True if a line of a slot history belongs to a primary that owns or imports slots. */
bool owners_serve(struct bytes line);
/* Returns the slots that a line of a slot history owns. */
struct slot_set owners_owned(struct bytes line);
/* Repeats the part's last claim as a primary in a line after its end. With `are_leaving`, that line
 * lists its slots as leaving key by key. */
void owners_restate(struct group_copy *p, int64_t end_us, bool are_leaving);
/* Returns the slots that the part last owned as a primary. */
struct slot_set owners_last_owned(const struct group_copy *p);
/* True if the part owns some of the slots at its end. */
bool owners_has_some(const struct group_copy *p, const struct slot_set *slots);

/* One candidate part (a group's data), from one of the backups being restored. */
struct candidate {
    const struct group_copy *part;
    struct slot_set slots; /* The slots to restore from this part, set by owners_resolve(). */
};
void owners_add(struct buf *candidates, const struct manifest *m);
/* Assigns each slot to the part that owned it at that time. A slot that was migrating key by key
 * goes to both parts. Returns a slot that no part can supply, or -1. */
int32_t owners_resolve(struct buf *candidates, int64_t time_us);
/* Returns the number of slots that a backup's parts own together at their ends. */
uint32_t owners_count(const struct manifest *m);

#endif
