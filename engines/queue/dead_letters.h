/* engines/queue/dead_letters.h: dead letters. When a message's last allowed lease ends, the message
 * moves to an ordinary stream in the same slot as its queue. */
#ifndef MOON_QUEUE_DEAD_LETTERS_H
#define MOON_QUEUE_DEAD_LETTERS_H

#include "engines/queue/edit.h"

/* Builds the key of the queue's dead-letter stream, in scratch memory. Returns false if no such
 * name hashes to the queue's slot. */
MUST_CHECK bool queue_dead_key(struct exec *x, struct bytes key, struct db_key *out);
/* Returns NULL, or why a queue of this name could not move its dead letters. */
const char *queue_dead_refusal(struct exec *x, struct bytes key);
/* Replies with an error and returns false if the stream may be on another node, or have another
 * name. */
MUST_CHECK bool queue_dead_are_here(struct exec *x, struct bytes key);
/* Returns false after an error reply if history has no room for a copy of the dead letters. */
MUST_CHECK bool queue_dead_may_change(struct exec *x, struct bytes key);
/* Returns true, and has the stream read, if it is on disk and could take the message. Ask again every few milliseconds. */
bool queue_dead_awaits_read(const struct shard *s, const struct db_key *dead,
                            const struct message *m);
uint64_t queue_dead_count(struct exec *x, struct bytes key);
/* Moves up to `max` messages without a reply, and returns true if any moved. No key may be open.
 * Messages that cannot move now stay in the queue. */
bool queue_move_dead(struct exec *x, struct bytes key, const struct queue *q, uint32_t max);
void queue_delete_dead(struct exec *x, struct bytes key);

cmd_run queue_run_dlq;

#endif
