/* node/requests/queue/trigger.h: a queue's trigger publishes a message or runs a command some time after
 * a push. These functions run on the thread that holds the queue's shard. */
#ifndef MOON_NODE_REQUESTS_QUEUE_TRIGGER_H
#define MOON_NODE_REQUESTS_QUEUE_TRIGGER_H

#include "engines/queue/edit.h"

cmd_run queue_run_trigger;
/* Schedules the trigger for a pushed message that becomes ready at ready_ms. */
void queue_trigger_schedule(struct queue_edit *e, int64_t ready_ms);
/* Fires a trigger that is due, on the shard's own thread. The trigger stays due while its
 * previous command is still running. */
void queue_trigger_fire(struct queue_edit *e);
/* Removes a trigger that the client has no right to install. It is called at each commit of a
 * queue. A RESTORE payload may name any user, and COPY would copy the user of a queue that the
 * caller may only read. So the trigger stays only if the caller is unrestricted, or copies its
 * own trigger. */
void queue_trigger_check_copied(struct queue *q, const struct exec *x);
/* Records that the connection runs the command of a trigger that ends a chain of this length. Call it
 * on the connection's worker. */
struct conn;
void queue_trigger_set_depth(struct conn *c, uint32_t depth);
/* Call it when the effects of a draft are applied to the queue, because they do not carry the depth. */
void queue_trigger_take_depth(struct queue *q);
/* Disconnects the queue from its running trigger command, if it has one. */
void queue_trigger_detach(struct queue *q);

#endif
