/* cli/moon.h: runs the `moon` program from moonctl's folder. It does all work on a node's files,
 * whose formats only it may know. */
#ifndef MOON_CLI_MOON_H
#define MOON_CLI_MOON_H

#include <sys/types.h>

#include "cli/cli.h"

extern const char *moon_key_file; /* The file with the encryption keys, or NULL. */

/* Runs `moon` with the NULL-terminated options and waits for it. Its exit status uses the values of
 * enum cli_exit. */
enum cli_exit moon_run(const char *const *options);
/* Like moon_run(), but captures stdout in `out`, truncated to fit, and discards stderr. */
enum cli_exit moon_ask(const char *const *options, char *out, size_t size);
/* Starts `moon` without waiting. It gets no settings from the environment, and ends with this
 * process. Returns -1 after printing an error. */
pid_t moon_start(const char *const *options);

#endif
