/* engines/queue/effects.h: the encoding of a queue's effects (engines/queue/FORMAT.md). */
#ifndef MOON_QUEUE_EFFECTS_H
#define MOON_QUEUE_EFFECTS_H

#include "engines/queue/queue.h"

/* An effect is one kind byte, followed by the payload that is listed beside each kind. These
 * numbers are stored in the WAL, so they must never change. */
enum queue_effect {
    QUEUE_PUT = 1,     /* struct message_head, then the fields and values as a string list */
    QUEUE_MOVE,        /* struct message_head */
    QUEUE_REMOVE,      /* the message id */
    QUEUE_REMEMBER,    /* struct dedup_head */
    QUEUE_FORGET,      /* the id of the message that the DEDUP entry names */
    QUEUE_SETTINGS,    /* struct queue_settings */
    QUEUE_LAST_ID,     /* the last id that the queue has assigned */
    QUEUE_TRIGGER,     /* the debounce time in ms, then the trigger as a string list */
    QUEUE_TRIGGER_DUE, /* the time in ms at which the trigger is due */
};
/* The largest size of an effect on a message, not counting the message's fields and values. */
#define QUEUE_EFFECT_BYTES 32u

/* Appends the kind and its fixed part. */
void queue_effect(struct buf *out, enum queue_effect kind, const void *fixed);
/* Appends a string list ("words"): the total length, then each string preceded by its own length.
 * Returns false if memory runs out. */
MUST_CHECK bool queue_effect_try_words(struct buf *out, const struct bytes *words, uint32_t count);
bool queue_words_next(struct bytes *words, struct bytes *word_out);
/* Returns the number of strings in a string list, or 0 if it is malformed. */
uint32_t queue_words_count(struct bytes words);

/* These are hooks of queue_type. */
enum rc queue_apply(struct engine_value *v, struct bytes effects);
bool queue_as_json(struct bytes effects, struct buf *out);
bool queue_save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out);
size_t queue_longest_save(const struct engine_value *v);
void queue_freeze(struct engine_value *v, bool on);
uint64_t queue_digest(const struct engine_value *v);

#endif
