/* cli/backup/stage.h: downloads a part of a backup into a local data directory, and runs a
 * temporary scratch node on it. The node replays the WAL up to the chosen moment, and so turns any
 * backup into a plain snapshot. Functions print the reason for a failure. */
#ifndef MOON_CLI_BACKUP_STAGE_H
#define MOON_CLI_BACKUP_STAGE_H

#include <sys/types.h>

#include "cli/backup/repository.h"
#include "cli/peer.h"

/* Makes a folder for staging below `parent`, which may be NULL. */
enum cli_exit stage_open(struct store *work, const char *parent, const char *verb);
/* Downloads and checks the archive up to at_us, into the folders `first`, `first` + 1 … of `to`,
 * one for each part. The backup's manifest is updated with what was added, including
 * the parts that have joined. */
enum cli_exit stage_archive(struct repository *r, struct backup *b, int64_t at_us, struct store *to,
                            size_t first);
/* Downloads and checks a part, which makes the folder a data directory. If the archive is needed,
 * call stage_archive() first. */
enum cli_exit stage_part(struct repository *r, const struct backup *b, size_t part,
                         struct store *to, const char *folder);
/* Sets *out if the staged part may lack changes that its primary made before the stamp: the part was an async replica then, and logged
 * something just afterwards. */
enum cli_exit stage_may_lack(struct store *work, const char *folder, const struct group_copy *part,
                             int64_t stamp_us, bool *out);
/* Returns the memory that a scratch node may take on this machine. */
uint64_t stage_free_bytes(void);

struct scratch {
    pid_t pid;
    struct peer peer;
    char log[STORE_PATH_BYTES + 32], socket[64];
    int folder_fd;
};
/* Starts a scratch node that replays the directory up to the WAL timestamp until_us; 0 means all of
 * it. Its data never expires. Commands see all keys of database 0 only with `is_scanned`; otherwise
 * some keys appear only in its first snapshot. */
enum cli_exit scratch_start(struct scratch *s, const char *folder, int64_t until_us,
                            bool is_scanned);
/* Waits until the scratch node has loaded its directory, calling `tick` meanwhile unless that is
 * NULL. */
enum cli_exit scratch_await(struct scratch *s, void (*tick)(void *ctx), void *ctx);
/* Stops the scratch node. Call it even after a failed start. */
void scratch_stop(struct scratch *s);

#endif
