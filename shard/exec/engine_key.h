/* shard/exec/engine_key.h: how commands read and change keys of an engine's type
 * (shard/types/engine_value.h). It runs on the thread that holds the shard. A change is
 * described by an effect, which is both applied and written to the WAL:
 *
 *     struct engine_key k;
 *     if (!engine_key_open(x, x->argv[1], &my_type, &k)) return;   // WRONGTYPE was replied
 *     … check the request against k.value (NULL: no such key), build the effect …
 *     if (engine_key_apply(x, &k, effect, "myevent")) reply_ok(x->reply);
 *
 * Some commands learn their effect only by making the change. They call engine_key_create(),
 * make the change, and call exec_reserve() and engine_key_commit(). To back out, they undo the
 * change and call engine_key_put_back(). */
#ifndef MOON_EXEC_ENGINE_KEY_H
#define MOON_EXEC_ENGINE_KEY_H

#include "shard/exec/exec.h"
#include "shard/types/engine_value.h"

struct engine_key {
    struct engine_value *value; /* NULL if the key does not exist. */
    const struct engine_type *type;
    struct change change;
    int64_t data_before;
};

/* Each function below that returns false has already replied an error. */

/* Sets *out to the key's value, valid until the command ends, or to NULL if the key does not
 * exist. */
MUST_CHECK bool engine_key_read(struct exec *x, struct bytes key, const struct engine_type *type,
                                struct engine_value **out);
MUST_CHECK bool engine_key_open(struct exec *x, struct bytes key, const struct engine_type *type,
                                struct engine_key *k);
/* Creates the key if needed, applies the effect, and commits. If the effect fails, it must leave
 * the value unchanged. */
MUST_CHECK bool engine_key_apply(struct exec *x, struct engine_key *k, struct bytes effect,
                                 const char *event);
/* Gives the key an empty value if it has none. */
MUST_CHECK bool engine_key_create(struct exec *x, struct engine_key *k);
/* Logs the effect of a change that the caller has already made, and notifies watchers. Keyspace
 * subscribers get `event`, unless it is NULL. */
MUST_CHECK bool engine_key_commit(struct exec *x, struct engine_key *k, struct bytes effect,
                                  const char *event);
/* Closes the key with its content unchanged. A key that was just created is dropped. */
void engine_key_put_back(struct exec *x, struct engine_key *k);
/* Deletes the key and logs that. Subscribers get `event` and then "del". */
void engine_key_delete(struct exec *x, struct engine_key *k, const char *event);

/* For background tasks: runs `change` as a command without a client, with x->key set and replies
 * discarded. It does no admission and reserves no WAL space. */
void engine_key_upkeep(struct shard *s, const struct db_key *key, cmd_run *change);

/* ---- Declarations that only shard/exec uses */

extern const struct cmd_spec engine__effect_spec; /* Replays OP_EFFECT. Clients cannot send it. */
void engine__log_value(struct exec *x, const struct change *c);
/* Calls the type's `committed` and schedules its `work`. Defined in engine.c. */
COLD void engine__committed(const struct exec *x, const struct change *c);

#endif
