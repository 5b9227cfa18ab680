/* cli/backup/credentials.h: the S3 credentials and endpoint, from the options, the environment and
 * the files of AWS's tools. */
#ifndef MOON_CLI_BACKUP_CREDENTIALS_H
#define MOON_CLI_BACKUP_CREDENTIALS_H

#include "cli/cli.h"

/* A text that was not given is empty. */
struct credentials {
    char key_id[256], secret[256], token[8192];
    char region[128], endpoint[1024], ca_file[1024], process[4096];
    /* The credentials come from a file or a process, so reading them again may give new ones. */
    bool may_change;
    int64_t expires_us; /* When the credentials expire, or 0 if that is unknown. */
};
/* Returns NULL, or the reason why no credentials were found. */
const char *credentials_read(struct credentials *out);

#endif
