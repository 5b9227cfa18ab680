/* engines/search/query/field_map.h: writes the fields of a hit or a row as a map in a reply. Any
 * thread may call it.
 *
 * A name can occur twice, as when RETURN repeats it or a distance is named like a field of the
 * hash. A RESP3 map must have it only once, because hiredis would give the second value to another
 * name. A repeated name keeps its first position and its last value, as in a dictionary that a
 * client fills. */
#ifndef MOON_SEARCH_FIELD_MAP_H
#define MOON_SEARCH_FIELD_MAP_H

#include "shard/resp/reply.h"

struct field_map {
    struct reply_later later;
    size_t start; /* The offset of the first pair in the reply's buffer. */
};

struct field_map field_map_begin(struct reply *r);
/* Ends the map, after the caller has written `pairs` names and values. */
void field_map_end(struct reply *r, struct field_map map, int64_t pairs);

#endif
