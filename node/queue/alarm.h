/* node/queue/alarm.h: what happens to a queue by time alone. */
#ifndef MOON_NODE_QUEUE_ALARM_H
#define MOON_NODE_QUEUE_ALARM_H

#include "node/queue/queue.h"

/* At each commit: notes the queue's key, and sees to it that its next deadline is met. */
void queue_alarm_set(struct queue *q, const struct exec *x, const struct db_key *key);
void queue_alarm_free(struct queue *q);

#endif
