/* cli/moon.h: the program `moon` beside this one, which does the work on files: only it may know them. */
#ifndef MOON_CLI_MOON_H
#define MOON_CLI_MOON_H

#include <sys/types.h>

#include "cli/cli.h"

extern const char *moon_key_file; /* The file with the keys of what is encrypted, or NULL. */

/* Waits for it. `options`: up to NULL; its exit status is made of our numbers. */
enum cli_exit moon_run(const char *const *options);
/* The same, but what it prints goes to `out`, cut to fit, and what it complains about nowhere. */
enum cli_exit moon_ask(const char *const *options, char *out, size_t size);
/* Starts `moon` without waiting. It gets no setting from the environment, and ends with this
 * process. Returns -1 after printing why not. */
pid_t moon_start(const char *const *options);

#endif
