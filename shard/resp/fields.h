/* shard/resp/fields.h: named values in replies: the lines of INFO and CLUSTER INFO, and maps. Results are views. */
#ifndef MOON_RESP_FIELDS_H
#define MOON_RESP_FIELDS_H

#include "shard/base/buf.h"
#include "shard/resp/value.h"

/* Takes off *rest what stands before the next separator, or all, and returns it without blanks around it. */
struct bytes fields_cut(struct bytes *rest, char separator);
/* Takes `prefix` off *text, in any case. False: it does not begin so. */
bool fields_skip(struct bytes *text, const char *prefix);

/* The next line "name:value". False: there is none. */
bool fields_next(struct bytes *rest, struct bytes *name_out, struct bytes *value_out);
/* Of the line with that name; empty, or 0, if there is none. */
struct bytes fields_text(struct bytes info, const char *name);
double fields_number(struct bytes info, const char *name);
double fields_keys(struct bytes info); /* of all databases */
/* The same in a value of the form "calls=3,usec=12". */
struct bytes fields_item_text(struct bytes list, const char *name);
double fields_item(struct bytes list, const char *name);

struct fields_replica {
    char address[300];
    struct bytes state;
    double lag_bytes;
};
/* The replica of that number, from 0, in a primary's INFO. False: it has fewer. */
bool fields_replica(struct bytes info, uint32_t index, struct fields_replica *out);

/* The value of a key in a map, or in an array of keys and values. A null reply if there is none. */
const struct resp_value *fields_get(const struct resp_value *map, const char *key);

/* Appends a line for each reason why the node with this INFO and CLUSTER INFO cannot serve. */
void fields_why_not_ready(struct bytes info, struct buf *reasons);

#endif
