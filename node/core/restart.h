/* node/core/restart.h: ends a shutdown by executing the installed program with the arguments of this
 * start. The process keeps its id, so a service manager or a container sees no exit. */
#ifndef MOON_NODE_CORE_RESTART_H
#define MOON_NODE_CORE_RESTART_H

#include <stdatomic.h>
#include <sys/types.h>

#include "shard/base/buf.h"

/* Call it first: before secrets in the arguments are overwritten, and the directory changes. */
void restart_remember(int argc, char **argv);
/* Returns why this start cannot be repeated, or NULL. */
const char *restart_obstacle(void);
/* Returns true if another file than the running one is installed at the program's path. */
bool restart_has_new_program(void);

/* A child process in which the installed program checks the configuration. With this variable,
 * --check-config also reads the files that the configuration names. It has the running node's value
 * of appendonly. An option would not do, because 0.3.0 must pass the check too. */
#define RESTART_CHECK_VARIABLE "MOONRESTART_APPENDONLY"
struct restart_check {
    pid_t pid;
    int output;
};
/* Both append a failure to *why. restart_check_is_over() never waits for a check that still runs. */
void restart_check_begin(struct restart_check *check, bool has_wal, struct buf *why);
bool restart_check_is_over(struct restart_check *check, bool gives_up, struct buf *why);

extern atomic_bool restart_is_wanted; /* Any thread may set it before node_stop(). */
void restart_now(void);               /* It returns only if it has failed. */

#endif
