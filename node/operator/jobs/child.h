/* node/operator/jobs/child.h: one run of moonctl as a child process of the node. One thread builds and
 * runs the child; meanwhile any thread may describe or cancel it. */
#ifndef MOON_NODE_OPERATOR_JOBS_CHILD_H
#define MOON_NODE_OPERATOR_JOBS_CHILD_H

#include "shard/base/buf.h"

struct child;

/* `action` is a static text that names the run. */
struct child *child_new(const char *action);
void child_free(struct child *c);
/* Appends one argument. */
void child_add(struct child *c, const char *fmt, ...) PRINTF_LIKE(2, 3);
/* Sets a variable. Secrets travel in the environment, which other users of the machine cannot read. */
void child_set(struct child *c, const char *name, struct bytes value);
/* Adds the options with which moonctl connects to this node, or without its address to any member. */
void child_add_own_node(struct child *c, bool with_address);
/* Has each printed line passed to `hear`, on the thread that runs the child, instead of being kept. */
void child_listen(struct child *c, void (*hear)(void *ctx, struct bytes line), void *ctx);
const char *child_work_place(void); /* Returns where moonctl may unpack a backup. */

/* Runs the process and returns when it has ended. The process is told to stop at the deadline,
 * when the run is cancelled, and when the node stops. Returns its exit code, or 128 plus the signal. */
int child_run(struct child *c, int64_t deadline_ms);
void child_cancel(struct child *c);
bool child_has_ended(struct child *c);
/* Appends the JSON object that docs/reference/admin-port.md describes. */
void child_describe(struct child *c, struct buf *out);

#endif
