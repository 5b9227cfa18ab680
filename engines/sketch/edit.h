/* engines/sketch/edit.h: how commands read and change sketches. A command changes the value directly, because its reply depends on
 * what happens to each item, and notes an operation for each change. edit_close() logs the operations as one effect. */
#ifndef MOON_SKETCH_EDIT_H
#define MOON_SKETCH_EDIT_H

#include "engines/sketch/sketch.h"

struct edit {
    struct exec *x;
    struct engine_key key;
    struct sketch *s; /* It is NULL if the key is missing. */
    struct buf effect;
};

/* Where a function returns false or NULL, it has replied the error. */

bool sketch_refuse(struct exec *x, const char *error);
const char *sketch_error(enum rc rc); /* Returns the error for RC_NOMEM or RC_TOOBIG. */
/* *out is NULL if there is no such key. */
MUST_CHECK bool sketch_read(struct exec *x, struct bytes key, enum sketch_type type,
                            struct sketch **out);
struct sketch *sketch_read_existing(struct exec *x, struct bytes key, enum sketch_type type,
                                    const char *missing);
/* Returns NULL for a key of another type too, and replies nothing. */
struct sketch *sketch_look(struct exec *x, enum sketch_type type);

/* Opens the key of argument 1, and reserves room in the log for an operation for each argument. */
MUST_CHECK bool edit_open(struct edit *e, struct exec *x, enum sketch_type type);
MUST_CHECK bool edit_open_existing(struct edit *e, struct exec *x, enum sketch_type type,
                                   const char *missing);
/* Gives the key a new content, from a SKETCH_CREATE or SKETCH_HEAD. After a failure the key is closed. */
MUST_CHECK bool edit_build(struct edit *e, uint8_t op, struct bytes payload);
/* Notes a change that was made. Its payload is `fixed` and then `item`. */
void edit_note(struct edit *e, uint8_t op, struct bytes fixed, struct bytes item);
/* Commits what was noted, if anything. The event has the command's name. */
MUST_CHECK bool edit_close(struct edit *e, const char *event);
/* A whole command that makes a new key, and replies `exists` if there is one. */
void edit_create(struct exec *x, enum sketch_type type, struct bytes payload, const char *exists,
                 const char *event);
/* A whole command that gives the open key the content of `fresh`, which is taken. */
void edit_replace(struct edit *e, struct sketch *fresh, const char *event);
/* Short arguments ask for large planes, so maxmemory and the quota of a workspace are asked before one is made. */
bool edit_has_room(struct exec *x, uint64_t bytes);

/* Charges the command's meter. Returns false after an error reply. */
MUST_CHECK bool sketch_afford(struct exec *x, uint64_t items, uint64_t steps_each);
void sketch_reply_field(struct exec *x, const char *name, uint64_t value);

#endif
