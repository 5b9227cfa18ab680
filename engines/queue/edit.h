/* engines/queue/edit.h: code that the queue commands share. A command opens its queue, applies
 * effects one by one, and closes the queue, which logs the effects as one WAL record. */
#ifndef MOON_QUEUE_EDIT_H
#define MOON_QUEUE_EDIT_H

#include "engines/queue/effects.h"
#include "shard/exec/engine_key.h"

#define ERR_NOQUEUE "NOQUEUE this key is not a durable queue: make one with MQ CREATE"
#define ERR_QUEUEFULL                                                                              \
    "QUEUEFULL the queue holds MAXLEN messages: retry when some are acknowledged, or raise it "    \
    "with MQ CREATE"
#define QUEUE_BATCH_MAX 10000 /* The most messages in one reply. */

struct queue_edit {
    struct exec *x;
    struct engine_key key;
    struct queue *q; /* NULL if the key does not exist. */
    struct buf effects;
};
/* Returns false after an error reply, and then there is nothing to close. */
MUST_CHECK bool queue_open(struct queue_edit *e, struct exec *x, struct bytes key);
MUST_CHECK bool queue_open_existing(struct queue_edit *e, struct exec *x, struct bytes key);
/* Returns false if memory runs out. Only MOVE and REMEMBER allocate. */
bool queue_change(struct queue_edit *e, enum queue_effect kind, const void *fixed);
/* Applies a PUT or TRIGGER effect, which carries a list of strings. Returns RC_CORRUPT if they are
 * too long. */
MUST_CHECK enum rc queue_change_words(struct queue_edit *e, enum queue_effect kind,
                                      const void *fixed, const struct bytes *words, uint32_t count);
/* Adds a message, whose id is then q->last_id. Returns NULL, or an error. */
const char *queue_push(struct queue_edit *e, const struct bytes *pairs, uint32_t count,
                       int64_t delay_ms);
/* Returns false after an error reply if there was no memory for a new key. */
bool queue_close(struct queue_edit *e, const char *event);

/* An option of a command. Its parser returns false after an error reply. */
struct queue_option {
    const char *name;
    int64_t *value;   /* Left unchanged if the option is not given. */
    int64_t min, max; /* If max is 0, the option is a flag without a value, and sets *value to 1. */
};
MUST_CHECK bool queue_option_value(struct exec *x, struct bytes text, const struct queue_option *o);
MUST_CHECK bool queue_options(struct exec *x, uint32_t from, const struct queue_option *options,
                              size_t count);

/* For TXN: returns true if x->argv would succeed as MQ PUSH after `ahead` other messages (fewer
 * than 0 if the TXN has removed more than it has added), or else replies with the error. */
MUST_CHECK bool queue_may_push(struct exec *x, int64_t ahead);

/* For a TXN's partial copy. The first takes a message's id or a receipt. The second takes the bytes
 * of such an id, and copies that message without its body: it returns 1, or 0 if there is none, or
 * -1 if memory runs out. */
bool queue_parse_id(struct bytes text, uint64_t *id_out);
int queue_copy_message(struct engine_value *to, const struct engine_value *from, struct bytes id);

/* Defined in deliver.c. */
cmd_run queue_run_pop, queue_run_peek, queue_run_ack, queue_run_nack, queue_run_extend;

#endif
