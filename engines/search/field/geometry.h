/* engines/search/field/geometry.h: points and polygons with holes, in the plane or on a sphere, and how two of them lie. Pure
 * functions. */
#ifndef MOON_SEARCH_FIELD_GEOMETRY_H
#define MOON_SEARCH_FIELD_GEOMETRY_H

#include "engines/search/field/field.h"

struct corner {
    double x, y, z; /* in the plane z is 0; on a sphere the three have length 1 */
    bool ends_ring; /* it repeats the first corner of its ring, and no edge begins at it */
};

struct shape {
    struct corner middle; /* of a circle around it */
    double radius;        /* on a sphere: an angle */
    bool spherical;
    uint32_t count; /* 1: a point */
    struct corner corners[];
};

/* NULL: *error_out. */
struct shape *shape_read(struct bytes wkt, bool spherical, const char **error_out);
size_t shape_bytes(const struct shape *s);
void shape_free(struct shape *s);
/* Is `a` within `b`, and so on? What only touches the border is not within, but intersects. A step compares a point or an edge
 * with an edge. When *steps_left falls below 0 it gives up, and the result means nothing. */
bool shape_relates(const struct shape *a, enum shape_relation relation, const struct shape *b,
                   int64_t *steps_left);

#endif
