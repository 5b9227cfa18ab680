/* shard/resp/fields.h: named values in replies: the lines of INFO and CLUSTER INFO, and maps. Results are views. */
#ifndef MOON_RESP_FIELDS_H
#define MOON_RESP_FIELDS_H

#include "shard/base/buf.h"
#include "shard/resp/value.h"

/* Removes the text up to the next separator from *rest, or all of it if there is none. Returns that
 * text without surrounding blanks. */
struct bytes fields_cut(struct bytes *rest, char separator);
/* Removes `prefix` from *text, ignoring case. Returns false if the text does not begin with it. */
bool fields_skip(struct bytes *text, const char *prefix);

/* Reads the next "name:value" line. Returns false if none is left. */
bool fields_next(struct bytes *rest, struct bytes *name_out, struct bytes *value_out);
/* These return the value of the line with that name, or an empty text or 0 if there is no such
 * line. */
struct bytes fields_text(struct bytes info, const char *name);
double fields_number(struct bytes info, const char *name);
double fields_keys(struct bytes info); /* Returns the number of keys in all databases. */
/* These return the value of a named item in a list of the form "calls=3,usec=12". */
struct bytes fields_item_text(struct bytes list, const char *name);
double fields_item(struct bytes list, const char *name);

struct fields_replica {
    char address[300];
    struct bytes state;
    double lag_bytes;
};
/* Reads replica number `index`, counted from 0, from a primary's INFO. Returns false if the primary
 * has fewer replicas. */
bool fields_replica(struct bytes info, uint32_t index, struct fields_replica *out);

/* Returns the value of a key in a map, or in an array of keys and values. Returns a null reply if
 * the key is missing. */
const struct resp_value *fields_get(const struct resp_value *map, const char *key);

#endif
