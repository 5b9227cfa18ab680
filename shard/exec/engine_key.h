/* shard/exec/engine_key.h: how commands read and change keys of an engine's type (types/engine_value.h).
 *
 *     struct engine_key k;
 *     if (!engine_key_open(x, x->argv[1], &my_type, &k)) return;   // WRONGTYPE was replied
 *     … check the request against k.value (NULL: no such key), build the effect …
 *     if (engine_key_apply(x, &k, effect, "myevent")) reply_ok(x->reply);
 *
 * A command that learns its effect only by making the change uses the parts: engine_key_create(), the change itself,
 * exec_reserve(), then engine_key_commit(); or it undoes the change and calls engine_key_put_back(). */
#ifndef MOON_EXEC_ENGINE_KEY_H
#define MOON_EXEC_ENGINE_KEY_H

#include "shard/exec/exec.h"
#include "shard/types/engine_value.h"

struct engine_key {
    struct engine_value *value; /* NULL: there is no such key */
    const struct engine_type *type;
    struct change change;
    int64_t data_before;
};

/* False, of all these: the error was replied. */

/* *out is NULL if there is no such key; else borrowed for the command. */
MUST_CHECK bool engine_key_read(struct exec *x, struct bytes key, const struct engine_type *type,
                                struct engine_value **out);
MUST_CHECK bool engine_key_open(struct exec *x, struct bytes key, const struct engine_type *type,
                                struct engine_key *k);
/* Makes the key if there is none, applies the effect, and commits. The effect must be one that fails whole or not at all. */
MUST_CHECK bool engine_key_apply(struct exec *x, struct engine_key *k, struct bytes effect,
                                 const char *event);
/* Gives it an empty value if it has none. */
MUST_CHECK bool engine_key_create(struct exec *x, struct engine_key *k);
/* Logs the effect of the change that was made, and tells watchers and subscribers (event NULL: not these). */
MUST_CHECK bool engine_key_commit(struct exec *x, struct engine_key *k, struct bytes effect,
                                  const char *event);
/* The content is as it was: a key that was just created goes again. */
void engine_key_put_back(struct exec *x, struct engine_key *k);
/* Deletes the key, and logs that; "del" is told after the event. */
void engine_key_delete(struct exec *x, struct engine_key *k, const char *event);

/* From a task: runs `change` as a command that no client sent, with x->key set and replies dropped. Nothing is admitted or
 * reserved for it. */
void engine_key_upkeep(struct shard *s, const struct db_key *key, cmd_run *change);

/* ---- for this room */

extern const struct cmd_spec engine__effect_spec; /* runs OP_EFFECT, which no client can send */
void engine__log_value(struct exec *x, const struct change *c);
/* Calls the type's `committed` and schedules its `work`. Defined in engine.c. */
COLD void engine__committed(const struct exec *x, const struct change *c);

#endif
