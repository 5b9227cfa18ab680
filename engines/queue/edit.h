/* engines/queue/edit.h: what the commands share. A command opens its queue, applies effects one by one, and closes it, which
 * logs them as one WAL record. */
#ifndef MOON_QUEUE_EDIT_H
#define MOON_QUEUE_EDIT_H

#include "engines/queue/effects.h"
#include "shard/exec/engine_key.h"

#define ERR_NOQUEUE "NOQUEUE this key is not a durable queue: make one with MQ CREATE"
#define ERR_QUEUEFULL                                                                              \
    "QUEUEFULL the queue holds MAXLEN messages: retry when some are acknowledged, or raise it "    \
    "with MQ CREATE"
#define QUEUE_BATCH_MAX 10000 /* messages in one reply */

struct queue_edit {
    struct exec *x;
    struct engine_key key;
    struct queue *q; /* NULL: there is no such key */
    struct buf effects;
};
/* False: the error was replied, and nothing is to be closed. */
MUST_CHECK bool queue_open(struct queue_edit *e, struct exec *x, struct bytes key);
MUST_CHECK bool queue_open_existing(struct queue_edit *e, struct exec *x, struct bytes key);
/* False: no memory. Only MOVE and REMEMBER need any. */
bool queue_change(struct queue_edit *e, enum queue_effect kind, const void *fixed);
/* PUT and TRIGGER. RC_CORRUPT: the words are too long. */
MUST_CHECK enum rc queue_change_words(struct queue_edit *e, enum queue_effect kind,
                                      const void *fixed, const struct bytes *words, uint32_t count);
/* Adds a message, whose id is q->last_id then. NULL, or why not. */
const char *queue_push(struct queue_edit *e, const struct bytes *pairs, uint32_t count,
                       int64_t delay_ms);
/* False: a new key found no memory, which was replied. */
bool queue_close(struct queue_edit *e, const char *event);

/* Options. False: the error was replied. */
struct queue_option {
    const char *name;
    int64_t *value;   /* stays as it is if the option is not given */
    int64_t min, max; /* max 0: a word alone, which sets the value to 1 */
};
MUST_CHECK bool queue_option_value(struct exec *x, struct bytes text, const struct queue_option *o);
MUST_CHECK bool queue_options(struct exec *x, uint32_t from, const struct queue_option *options,
                              size_t count);

/* commands.c, for TXN: would x->argv succeed as MQ PUSH, behind so many other messages? False: the error was replied. */
MUST_CHECK bool queue_may_push(struct exec *x, uint32_t ahead);

/* deliver.c */
cmd_run queue_run_pop, queue_run_peek, queue_run_ack, queue_run_nack, queue_run_extend;

#endif
