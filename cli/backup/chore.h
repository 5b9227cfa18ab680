/* cli/backup/chore.h: long work that `backup run` leaves to a child process, so that archiving goes
 * on meanwhile. The child opens its own connections, and ends with its parent. */
#ifndef MOON_CLI_BACKUP_CHORE_H
#define MOON_CLI_BACKUP_CHORE_H

#include <sys/types.h>

#include "cli/cli.h"

/* Returns the child's id, or 0 after printing why `what` cannot start. */
pid_t chore_start(const char *what, enum cli_exit (*work)(void *ctx), void *ctx);
bool chore_is_over(pid_t child); /* True if chore_has_ended() would be. */
/* If the child has ended, returns true with its exit code, and sets *child to 0. */
bool chore_has_ended(pid_t *child, enum cli_exit *code_out);
/* Interrupts the child, if there is one, waits for it, and sets *child to 0. */
void chore_stop(pid_t *child);
/* Asks a child to stop, without waiting. chore_has_ended() tells how it ends. */
void chore_interrupt(pid_t child);

#endif
