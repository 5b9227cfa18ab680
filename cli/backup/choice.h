/* cli/backup/choice.h: which backups a restore of one moment reads. */
#ifndef MOON_CLI_BACKUP_CHOICE_H
#define MOON_CLI_BACKUP_CHOICE_H

#include "cli/backup/repository.h"

#define NEXT_LIST "`moonctl backup list` shows the moments that can be restored."

struct choice {
    /* The time to restore. 0 means the backup's own moment, and AT_THE_END the end of its
     * archive. */
    int64_t at_us;
    /* The backup that supplies the users and settings. Its archive is read if at_us is later than
     * the backup. */
    struct backup *backup;
    /* All backups that may supply a group's data, as an array of struct backup *. Between the end
     * of one backup and the start of the next, each group comes from whichever covers it. A backup
     * whose archive is needed comes first. */
    struct buf all;
};
/* Chooses what to restore. An at_us of 0 means the newest moment, or that of a named backup. If no
 * backup fits, it prints why. */
enum cli_exit choice_make(struct repository *r, int64_t at_us, struct choice *out);
/* Chooses again after the chosen archive has turned out to lack the moment, which an earlier archive
 * or a later backup may have. Returns false if there is nothing else to try. */
bool choice_pass_gap(struct repository *r, struct choice *c);
/* Moves *newest to the backup before it, if that one's archive reaches further. It does for a while,
 * because an archive goes on while the next backup is made. */
enum cli_exit choice_find_furthest(struct repository *r, struct backup **newest);

#endif
