/* engines/vset/json.h: finds one field in the attributes of an element, and reads the literals of a filter. Attributes need not be
 * valid JSON: as in Redis, a filter finds a field whatever the other fields hold, such as Python's NaN or text in Latin-1. So this
 * skips what it is not asked for, where the parser of engines/json would refuse it. A string may be in single quotes. */
#ifndef MOON_VSET_JSON_H
#define MOON_VSET_JSON_H

#include "shard/base/arena.h"
#include "shard/base/bytes.h"

#define JSON_LIST_MAX 65536u

struct json_value {
    /* true and false are the numbers 1 and 0. */
    enum { JSON_NULL, JSON_NUMBER, JSON_STRING, JSON_LIST } kind;
    union {
        double number;
        struct bytes string;
        const struct json_item *list; /* A list's items, in reverse order. */
    };
};
struct json_item {
    const struct json_item *next;
    struct json_value value;
};

struct json_reader {
    const uint8_t *at, *end;
    struct arena *arena; /* Values are allocated here, or borrow from the text. */
};

/* Skips white space, and returns the next byte, or -1 at the end. */
int json_peek(struct json_reader *r);
/* Skips white space, then consumes `token` if it comes next. A keyword must match as a whole
 * word. */
bool json_take(struct json_reader *r, const char *token);
/* Reads a scalar, or the scalars of a list. Returns false for anything else. */
MUST_CHECK bool json_read(struct json_reader *r, struct json_value *out);
/* json_first_field() and json_next_field() iterate over an object's fields, and return false at its
 * end. Each leaves the reader just before the field's value, where the next call expects it. */
MUST_CHECK bool json_first_field(struct json_reader *r, struct bytes *name_out);
MUST_CHECK bool json_next_field(struct json_reader *r, struct bytes *name_out);
/* Returns false if this is not an object, it has no such field, or json_read() refuses the
 * value. */
MUST_CHECK bool json_field(struct bytes object, struct bytes name, struct arena *arena,
                           struct json_value *out);

#endif
