/* engines/sketch/edit.h: how commands read and change sketches. A command changes the value directly, because its reply depends on
 * what happens to each item, and notes an operation for each change. edit_close() logs the operations as one effect. */
#ifndef MOON_SKETCH_EDIT_H
#define MOON_SKETCH_EDIT_H

#include "engines/sketch/sketch.h"

struct edit {
    struct exec *x;
    struct engine_key key;
    struct sketch *s; /* NULL if the key does not exist. */
    struct buf effect;
};

/* The functions below have sent an error reply when they return false or NULL. */

const char *sketch_error(enum rc rc); /* Returns the error for RC_NOMEM or RC_TOOBIG. */
/* *out is NULL if there is no such key. */
MUST_CHECK bool sketch_read(struct exec *x, struct bytes key, enum sketch_type type,
                            struct sketch **out);
struct sketch *sketch_read_existing(struct exec *x, struct bytes key, enum sketch_type type,
                                    const char *missing);
/* Returns the sketch at argv[1], or NULL if the key is missing or of another type. Sends no
 * reply. */
struct sketch *sketch_look(struct exec *x, enum sketch_type type);

/* Opens the key argv[1], and reserves WAL space for one operation per argument. */
MUST_CHECK bool edit_open(struct edit *e, struct exec *x, enum sketch_type type);
MUST_CHECK bool edit_open_existing(struct edit *e, struct exec *x, enum sketch_type type,
                                   const char *missing);
/* Replaces the key's content with a sketch built from a SKETCH_CREATE or SKETCH_HEAD operation. On
 * failure the key is closed. */
MUST_CHECK bool edit_build(struct edit *e, uint8_t op, struct bytes payload);
/* Records an operation for a change that was already made. Its payload is `fixed` followed by
 * `item`. */
void edit_note(struct edit *e, uint8_t op, struct bytes fixed, struct bytes item);
/* Logs the recorded operations, if any. `event` is the keyspace notification, named after the
 * command. */
MUST_CHECK bool edit_close(struct edit *e, const char *event);
/* Implements a command that creates a key. Replies with the error `exists` if the key is already
 * there. */
void edit_create(struct exec *x, enum sketch_type type, struct bytes payload, const char *exists,
                 const char *event);
/* Completes a command by replacing the open key's content with `fresh`, and takes ownership of
 * `fresh`. */
void edit_replace(struct edit *e, struct sketch *fresh, const char *event);
/* Checks maxmemory and the workspace's quota before a large array is allocated. The usual admission
 * check is not enough, because a short command can ask for a huge sketch. */
bool edit_has_room(struct exec *x, uint64_t bytes);

/* Charges items * steps_each to the command's step budget. Returns false after an error reply. */
MUST_CHECK bool sketch_afford(struct exec *x, uint64_t items, uint64_t steps_each);
/* Charges for hashing the command's arguments once for each row. Returns false after an error reply. */
MUST_CHECK bool sketch_afford_hashes(struct exec *x, uint64_t rows);
void sketch_reply_field(struct exec *x, const char *name, uint64_t value);

#endif
