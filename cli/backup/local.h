/* cli/backup/local.h: copies of one node's directory, made on its machine by `moon --copy-log`.
 * They serve `pitr`, and nodes that are stopped or too old to send their WAL. This file also names
 * backups. */
#ifndef MOON_CLI_BACKUP_LOCAL_H
#define MOON_CLI_BACKUP_LOCAL_H

#include "cli/backup/repository.h"
#include "cli/peer.h"

#define BACKUP_UNFINISHED ".part"

/* Builds a backup's name from its time, with a random suffix that makes it unique. */
void backup_name_of(int64_t us, char out[static BACKUP_NAME_BYTES]);
/* Returns the time in a backup's name, or 0 if moonctl did not generate that name. */
int64_t backup_name_time(const char *name);

/* Where to find a WAL: in `dir`, or else in the node's data directory. */
struct log_source {
    struct peer node;
    const char *dir; /* The value of --dir. */
    char path[4096]; /* The data directory that was found. */
    char key_file[4096];
};
enum cli_exit log_source_find(struct log_source *s);
/* Prints a summary and then the backup's path. */
enum cli_exit local_create(struct repository *r, struct log_source *s, const char *adopted);

#endif
