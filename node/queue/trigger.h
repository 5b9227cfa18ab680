/* node/queue/trigger.h: a message that is published, or a command that runs, some time after a push. */
#ifndef MOON_NODE_QUEUE_TRIGGER_H
#define MOON_NODE_QUEUE_TRIGGER_H

#include "engines/queue/edit.h"

cmd_run queue_run_trigger;
/* A message was pushed that is ready at this time. */
void queue_trigger_schedule(struct queue_edit *e, int64_t ready_ms);
/* It is due; on the shard's own thread. It stays due while its last command still runs. */
void queue_trigger_fire(struct queue_edit *e);
/* At each commit. A payload of RESTORE may name any user, and COPY would lend the user of a queue that the caller may only read.
 * So the trigger stays only if the caller may do everything, or copies a trigger of its own. */
void queue_trigger_check_copied(struct queue *q, const struct exec *x);
void queue_trigger_detach(struct queue *q); /* the queue is being freed */

#endif
