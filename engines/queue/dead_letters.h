/* engines/queue/dead_letters.h: messages whose last lease has ended move to an ordinary stream in the slot of their queue. */
#ifndef MOON_QUEUE_DEAD_LETTERS_H
#define MOON_QUEUE_DEAD_LETTERS_H

#include "engines/queue/edit.h"

/* The stream's key, its name in scratch. False: there is no name for it in the slot of this queue. */
MUST_CHECK bool queue_dead_key(struct exec *x, struct bytes key, struct db_key *out);
/* NULL, or why a queue of this name could not move its dead letters. */
const char *queue_dead_refusal(struct exec *x, struct bytes key);
/* False, with TRYAGAIN replied: the slot is moving key by key, and the stream may be on the other node. */
MUST_CHECK bool queue_dead_are_here(struct exec *x, struct bytes key);
uint64_t queue_dead_count(struct exec *x, struct bytes key);
/* Moves up to `max` and replies nothing; no key is open. What cannot move now stays in the queue. True: some moved. */
bool queue_move_dead(struct exec *x, struct bytes key, const struct queue *q, uint32_t max);
void queue_delete_dead(struct exec *x, struct bytes key);

cmd_run queue_run_dlq;

#endif
