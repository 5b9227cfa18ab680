/* engines/json/edit.h: one change at one place of a value. Edits laid end to end are the effects of the key type.
 *
 * A *place* is the way from the root as bytes, a step after the other. Places sort by their bytes as values lie in arrays, and a
 * place begins with the places of all values around it. */
#ifndef MOON_JSON_EDIT_H
#define MOON_JSON_EDIT_H

#include "engines/json/value.h"

enum json_verb {
    EDIT_SET = 1, /* The value takes that place, which may be a new member. */
    EDIT_DELETE,  /* It never leaves the root empty, because JSON.DEL would delete the key then. */
    EDIT_UNSET,   /* It deletes a member of the root, which may be the last one. */
    EDIT_APPEND,  /* The place gets the elements, members or bytes of a value of its own kind. */
    EDIT_INSERT,  /* The elements of the value come before element `from`. */
    EDIT_POP,     /* Element `from` goes. */
    EDIT_TRIM,    /* Only `count` elements from `from` on stay. */
};

struct json_edit {
    enum json_verb verb;
    struct bytes place;
    json_ref value; /* flat; NULL if the verb has none */
    uint32_t from, count;
};

struct json_step {
    struct bytes name; /* data NULL: an index */
    uint32_t index;
};
#define JSON_STEP_HEAD_MAX 6u
uint8_t *json_put_step(uint8_t *to, struct json_step step);
void json_add_step(struct buf *place, struct json_step step);
struct json_step json_take_step(struct bytes *place);
/* NULL: v has no such child, or is of another kind. */
json_ref json_child(json_ref v, struct json_step step);

/* Writes all of the edit but its value. */
void json_add_edit_head(struct buf *effect, const struct json_edit *e);
void json_add_edit(struct buf *effect, const struct json_edit *e);
/* Of an effect that was made here. */
struct json_edit json_take_edit(struct bytes *effect);
/* Of bytes from outside. False: they begin with no well-formed edit. */
MUST_CHECK bool json_take_checked_edit(struct bytes *effect, struct json_edit *out);
/* Can a well-formed edit be applied to this root? NULL: there is no root yet. */
bool json_edit_fits(json_ref root, const struct json_edit *e);

/* Applies an edit that fits. The new root is written to `out` and has the references of the old one. Returns its length. */
size_t json_edit_apply(json_ref root, const struct json_edit *e,
                       uint8_t out[static JSON_PACKED_MAX]);

#endif
