/* cli/backup/credentials.h: the settings of S3, from where AWS's tools take them: flags, the environment, and a profile in
 * ~/.aws/credentials and ~/.aws/config. No metadata service is asked. */
#ifndef MOON_CLI_BACKUP_CREDENTIALS_H
#define MOON_CLI_BACKUP_CREDENTIALS_H

#include "cli/cli.h"

struct credentials { /* Texts are NULL unless given, and live as long as the process. */
    const char *key_id, *secret, *token, *region, *endpoint, *ca_file;
};
enum cli_exit credentials_read(struct credentials *out); /* says what is wrong */

#endif
