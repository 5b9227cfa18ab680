/* cli/backup/stage.h: a part of a backup as a data directory on this machine, and a scratch node that runs on it. The node replays
 * the WAL up to the chosen moment, and so turns any backup into a plain snapshot. What fails says why. */
#ifndef MOON_CLI_BACKUP_STAGE_H
#define MOON_CLI_BACKUP_STAGE_H

#include <sys/types.h>

#include "cli/backup/repository.h"
#include "cli/peer.h"

/* Downloads and checks parts into the folders "0", "1" … of `to`; or, with only >= 0, that part into `to` itself. With at_us after
 * the backup's moment its archive is added, and its manifest is changed to say what was added. */
enum cli_exit stage_download(struct repository *r, struct backup *b, int64_t at_us,
                             struct store *to, int32_t only);

struct scratch {
    pid_t pid;
    struct peer peer;
    char log[STORE_PATH_BYTES + 32], socket[64];
    int folder_fd;
};
/* Returns when the node has loaded the directory; until_us 0 means all of it. Its data never expires.
 * Commands see all keys of database 0 only with `is_scanned`; otherwise some are only in its first snapshot. */
enum cli_exit scratch_start(struct scratch *s, const char *folder, int64_t until_us,
                            bool is_scanned);
void scratch_stop(struct scratch *s); /* also after a failed start */

#endif
