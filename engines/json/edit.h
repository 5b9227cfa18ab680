/* engines/json/edit.h: one change at one place in a value. A sequence of edits is an effect of the
 * key type.
 *
 * A *place* is the path from the root, encoded step by step. Places sort by their bytes in the
 * order of array elements, and a place begins with the places of all values around it. */
#ifndef MOON_JSON_EDIT_H
#define MOON_JSON_EDIT_H

#include "engines/json/value.h"

enum json_verb {
    EDIT_SET = 1, /* The value takes that place, which may be a new member. */
    EDIT_DELETE,  /* It never leaves the root empty, because JSON.DEL would delete the key then. */
    EDIT_UNSET,   /* It deletes a member of the root, which may be the last one. */
    EDIT_APPEND,  /* The place gets the elements, members or bytes of a value of its own kind. */
    EDIT_INSERT,  /* The elements of the value come before element `from`. */
    EDIT_POP,     /* Element `from` is removed. */
    EDIT_TRIM,    /* Only `count` elements from `from` on stay. */
};

struct json_edit {
    enum json_verb verb;
    struct bytes place;
    json_ref value; /* It is flat, or NULL if the verb takes no value. */
    uint32_t from, count;
};

struct json_step {
    struct bytes name; /* If its data is NULL, the step is an index. */
    uint32_t index;
};
#define JSON_STEP_HEAD_MAX 6u
uint8_t *json_put_step(uint8_t *to, struct json_step step);
void json_add_step(struct buf *place, struct json_step step);
struct json_step json_take_step(struct bytes *place);
/* Returns NULL if v has no such child, or is of another kind. */
json_ref json_child(json_ref v, struct json_step step);

/* Writes all of the edit but its value. */
void json_add_edit_head(struct buf *effect, const struct json_edit *e);
void json_add_edit(struct buf *effect, const struct json_edit *e);
/* Reads the next edit of a trusted effect. */
struct json_edit json_take_edit(struct bytes *effect);
/* Reads the next edit of untrusted bytes. Returns false if it is malformed. */
MUST_CHECK bool json_take_checked_edit(struct bytes *effect, struct json_edit *out);
/* Returns true if a well-formed edit can be applied to this root, which is NULL if there is none
 * yet. */
bool json_edit_fits(json_ref root, const struct json_edit *e);

/* Applies an edit that fits. The new root is written to `out` and has the references of the old one. Returns its length. */
size_t json_edit_apply(json_ref root, const struct json_edit *e,
                       uint8_t out[static JSON_PACKED_MAX]);

#endif
