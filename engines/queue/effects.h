/* engines/queue/effects.h: changes of a queue as bytes (docs/internals/formats/queue.md). */
#ifndef MOON_QUEUE_EFFECTS_H
#define MOON_QUEUE_EFFECTS_H

#include "engines/queue/queue.h"

/* The kind of an effect is one byte, followed by what its comment says. These numbers are logged,
 * so they must never change. */
enum queue_effect {
    QUEUE_PUT = 1,     /* struct message_head, words */
    QUEUE_MOVE,        /* struct message_head */
    QUEUE_REMOVE,      /* id */
    QUEUE_REMEMBER,    /* struct dedup_head */
    QUEUE_FORGET,      /* id */
    QUEUE_SETTINGS,    /* struct queue_settings */
    QUEUE_LAST_ID,     /* id */
    QUEUE_TRIGGER,     /* debounce ms, words */
    QUEUE_TRIGGER_DUE, /* ms */
};
#define QUEUE_EFFECT_BYTES 32u /* The largest size of an effect on a message, without its words. */

/* Appends the kind and its fixed part. */
void queue_effect(struct buf *out, enum queue_effect kind, const void *fixed);
/* Appends words: consecutive strings, each after its length, and all after their total length.
 * Returns false if memory runs out. */
MUST_CHECK bool queue_effect_try_words(struct buf *out, const struct bytes *words, uint32_t count);
bool queue_words_next(struct bytes *words, struct bytes *word_out);
uint32_t queue_words_count(struct bytes words); /* Returns 0 if the words are malformed. */

/* These are hooks of queue_type. */
enum rc queue_apply(struct engine_value *v, struct bytes effects);
bool queue_as_json(struct bytes effects, struct buf *out);
bool queue_save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out);
void queue_freeze(struct engine_value *v, bool on);
uint64_t queue_digest(const struct engine_value *v);

#endif
