/* engines/search/field/geometry.h: points and polygons with holes, in the plane or on a sphere, and
 * the spatial relations between two of them. Pure functions. */
#ifndef MOON_SEARCH_FIELD_GEOMETRY_H
#define MOON_SEARCH_FIELD_GEOMETRY_H

#include "engines/search/field/field.h"
#include "shard/base/mem.h"

struct corner {
    double x, y, z; /* In the plane z is 0. On a sphere the vector has length 1. */
    bool ends_ring; /* This vertex repeats the first one of its ring, and begins no edge. */
};

struct shape {
    struct corner middle; /* The centre of a circle around the shape. */
    double radius;        /* The radius of that bounding circle; an angle on a sphere. */
    bool spherical;
    uint8_t tag;    /* The enum mem_tag of this block. */
    uint32_t count; /* The number of vertices; 1 for a point. */
    struct corner corners[];
};

/* Returns NULL with *error_out set if the text is invalid. */
struct shape *shape_read(struct bytes wkt, bool spherical, enum mem_tag tag,
                         const char **error_out);
size_t shape_bytes(const struct shape *s);
void shape_free(struct shape *s);
/* Tests whether `a` has the relation (within, intersects, …) to `b`. A shape that only touches the
 * border intersects, but is not within. Each comparison of a point or an edge with an edge
 * decrements *steps_left. If that falls below 0, the test is abandoned and the result is
 * meaningless. */
bool shape_relates(const struct shape *a, enum shape_relation relation, const struct shape *b,
                   int64_t *steps_left);

#endif
