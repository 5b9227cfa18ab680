/* engines/json/edit.h: an edit is one change at one location in a value. A sequence of edits is an
 * effect of the key type.
 *
 * A *place* is a location, encoded as the steps from the root. Compared as bytes, places sort in
 * the order of array elements, and the place of a value is a prefix of the places of all values
 * inside it. */
#ifndef MOON_JSON_EDIT_H
#define MOON_JSON_EDIT_H

#include "engines/json/value.h"

enum json_verb {
    EDIT_SET = 1, /* Stores the value at the place, which may be a new member. */
    /* Deletes the value at the place. Never used to empty the root, because JSON.DEL deletes the
     * key then. */
    EDIT_DELETE,
    EDIT_UNSET, /* Deletes a member of the root, even the last one. */
    /* Appends elements, members or bytes from a value of the same kind as the target. */
    EDIT_APPEND,
    EDIT_INSERT, /* Inserts the value's elements before element `from`. */
    EDIT_POP,    /* Removes element `from`. */
    EDIT_TRIM,   /* Keeps only `count` elements, starting at `from`. */
};

struct json_edit {
    enum json_verb verb;
    struct bytes place;
    json_ref value; /* A flat value (see value.h), or NULL if the verb takes none. */
    uint32_t from, count;
};

struct json_step {
    struct bytes name; /* The member name. Its data is NULL if the step is an array index. */
    uint32_t index;
};
#define JSON_STEP_HEAD_MAX 6u
uint8_t *json_put_step(uint8_t *to, struct json_step step);
void json_add_step(struct buf *place, struct json_step step);
struct json_step json_take_step(struct bytes *place);
/* Returns NULL if v has no such child, or is not the kind of container that the step needs. */
json_ref json_child(json_ref v, struct json_step step);

/* Writes the edit without its value, which the caller appends. */
void json_add_edit_head(struct buf *effect, const struct json_edit *e);
void json_add_edit(struct buf *effect, const struct json_edit *e);
/* Reads the next edit of a trusted effect. */
struct json_edit json_take_edit(struct bytes *effect);
/* Reads the next edit of untrusted bytes. Returns false if it is malformed. */
MUST_CHECK bool json_take_checked_edit(struct bytes *effect, struct json_edit *out);
/* Returns true if a well-formed edit can be applied to this root, which is NULL if there is none
 * yet. */
bool json_edit_fits(json_ref root, const struct json_edit *e);

/* A position in a series of edits. */
struct json_edits {
    struct json_edit now, next;
    size_t shared_bytes; /* The length of the common beginning of their places. */
    struct bytes rest;   /* The encoded edits after `next`. */
    bool is_trusted;     /* The edits were planned for the document, and need no checks. */
    bool is_damaged;     /* The next edit is malformed, or does not fit the document. */
};
struct json_edits json_edits_of(struct bytes effect, bool is_trusted);
/* Applies the next edits, at least one. Writes the new root to `out` and returns its length, or 0 if
 * no edit can be applied. The new root takes over the old root's tree references. */
size_t json_edits_apply(json_ref root, struct json_edits *all, uint8_t out[static JSON_PACKED_MAX]);

#endif
