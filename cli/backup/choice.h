/* cli/backup/choice.h: which backups a restore of one moment reads. */
#ifndef MOON_CLI_BACKUP_CHOICE_H
#define MOON_CLI_BACKUP_CHOICE_H

#include "cli/backup/repository.h"

#define NEXT_LIST "`moonctl backup list` shows the moments that can be restored."

struct choice {
    int64_t at_us; /* 0 is the backup's own moment, and AT_THE_END is the end of its archive. */
    /* This backup has the users and settings. Its archive is read if at_us is later than the
     * backup. */
    struct backup *backup;
    /* Where one backup ends and the next begins, each group comes from the one that has it. These are all that may give a part, as
     * struct backup *. If the archive of one is needed, it is the first. */
    struct buf all;
};
/* Chooses what to restore. An at_us of 0 means the newest moment, or that of a named backup. If no
 * backup fits, it prints why. */
enum cli_exit choice_make(struct repository *r, int64_t at_us, struct choice *out);

#endif
