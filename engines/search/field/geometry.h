/* engines/search/field/geometry.h: points and polygons with holes, in the plane or on a sphere, and how two of them lie. Pure
 * functions. */
#ifndef MOON_SEARCH_FIELD_GEOMETRY_H
#define MOON_SEARCH_FIELD_GEOMETRY_H

#include "engines/search/field/field.h"

struct corner {
    double x, y, z; /* In the plane z is 0. On a sphere the vector has length 1. */
    bool ends_ring; /* It repeats the first corner of its ring, and no edge begins at it. */
};

struct shape {
    struct corner middle; /* The centre of a circle around the shape. */
    double radius;        /* On a sphere it is an angle. */
    bool spherical;
    uint32_t count; /* A point has one corner. */
    struct corner corners[];
};

/* Returns NULL with *error_out set if the text is invalid. */
struct shape *shape_read(struct bytes wkt, bool spherical, const char **error_out);
size_t shape_bytes(const struct shape *s);
void shape_free(struct shape *s);
/* Is `a` within `b`, and so on? What only touches the border is not within, but intersects. A step compares a point or an edge
 * with an edge. When *steps_left falls below 0 it gives up, and the result means nothing. */
bool shape_relates(const struct shape *a, enum shape_relation relation, const struct shape *b,
                   int64_t *steps_left);

#endif
