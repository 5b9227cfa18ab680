/* cli/backup/local.h: copies of one node's directory, made on its machine by `moon --copy-log`: for a node that is stopped or too
 * old to send its log, and for `pitr`. Also the names of backups. */
#ifndef MOON_CLI_BACKUP_LOCAL_H
#define MOON_CLI_BACKUP_LOCAL_H

#include "cli/backup/repository.h"
#include "cli/peer.h"

#define BACKUP_UNFINISHED ".part"

/* By time, and unlike any other of that moment. */
void backup_name_of(int64_t us, char out[static BACKUP_NAME_BYTES]);
int64_t backup_name_time(const char *name); /* 0: moonctl has not given that name */

/* Where a log is: `dir`, or that of the node. */
struct log_source {
    struct peer node;
    const char *dir; /* --dir */
    char path[4096]; /* found */
    char key_file[4096];
};
enum cli_exit log_source_find(struct log_source *s);
/* Prints a summary and then the backup's path. */
enum cli_exit local_create(struct repository *r, struct log_source *s, const char *adopted);

#endif
