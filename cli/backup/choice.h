/* cli/backup/choice.h: which backups a restore of one moment reads. */
#ifndef MOON_CLI_BACKUP_CHOICE_H
#define MOON_CLI_BACKUP_CHOICE_H

#include "cli/backup/repository.h"

#define NEXT_LIST "`moonctl backup list` shows the moments that can be restored."

struct choice {
    int64_t at_us; /* 0: the backup's own moment; AT_THE_END: all of its archive */
    struct backup *
        backup; /* It has the users and settings, and its archive is read if at_us lies behind it. */
    /* Where one backup ends and the next begins, each group comes from the one that has it. These are all that may give a part, as
     * struct backup *. If the archive of one is needed, it is the first. */
    struct buf all;
};
/* at_us 0 asks for the newest moment, or for that of a named backup. Says why there is none. */
enum cli_exit choice_make(struct repository *r, int64_t at_us, struct choice *out);

#endif
