/* cli/backup/credentials.h: who moonctl is for S3, and where S3 is: from the options, the environment, and the files of AWS's tools. */
#ifndef MOON_CLI_BACKUP_CREDENTIALS_H
#define MOON_CLI_BACKUP_CREDENTIALS_H

#include "cli/cli.h"

/* A text that was not given is empty. */
struct credentials {
    char key_id[256], secret[256], token[8192];
    char region[128], endpoint[1024], ca_file[1024], process[4096];
    bool may_change;    /* They come from a file or a process, so reading them again may help. */
    int64_t expires_us; /* 0: not known */
};
/* Returns NULL, or why there are none. */
const char *credentials_read(struct credentials *out);

#endif
