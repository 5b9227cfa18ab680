/* engines/graph/value/spatial.c: points on the earth, vectors, and their distances. */
#include "engines/graph/value/value_priv.h"

#include <float.h>
#include <math.h>

#define EARTH_RADIUS_M 6378140.0 /* Cypher databases use this radius; GEODIST has another. */

struct gv_point gv__point(struct gvalue v)
{
    struct gv_point p;
    memcpy(&p, v.blob, sizeof p);
    return p;
}

bool gv__point_valid(struct gv_point p)
{
    return fabs(p.latitude) <= 90 && fabs(p.longitude) <= 180;
}

GFUNCTION(fn_point)
{
    const struct gvalue *lat = gv_map_find(args[0], BYTES_LIT("latitude"));
    const struct gvalue *lon = gv_map_find(args[0], BYTES_LIT("longitude"));
    if (lat == NULL || lon == NULL)
        return gctx_fail(c, "ArgumentError: a point needs the keys latitude and longitude");
    if (lat->type == GV_NULL || lon->type == GV_NULL) return result(out, gv_null());
    if (!gv_is_number(*lat) || !gv_is_number(*lon))
        return gv__mismatch(c, "point", GV_NUMBER, gv_is_number(*lat) ? *lon : *lat);
    struct gv_point p = {gv_double(*lat), gv_double(*lon)};
    if (!gv__point_valid(p))
        return gctx_fail(c, "ArgumentError: %s",
                         fabs(p.latitude) <= 90 ? "longitude should be within the -180 to 180 range"
                                                : "latitude should be within the -90 to 90 range");
    return gv__make(c, GV_POINT, bytes_view(&p, sizeof p), out);
}

GFUNCTION(fn_distance)
{
    const double degree = M_PI / 180;
    struct gv_point a = gv__point(args[0]), b = gv__point(args[1]);
    double north = sin((b.latitude - a.latitude) * degree / 2),
           east = sin((b.longitude - a.longitude) * degree / 2);
    double haversine =
        north * north + cos(a.latitude * degree) * cos(b.latitude * degree) * east * east;
    return result(out, gv_float(2 * EARTH_RADIUS_M * asin(sqrt(fmin(haversine, 1)))));
}

bool gv_to_vector(struct gctx *c, struct gvalue v, struct gvalue *out)
{
    if (v.type == GV_VECTOR) return result(out, v);
    if (v.type != GV_LIST) return gv__mismatch(c, "a vector", T_LIST | T_VECTOR, v);
    float *floats = gv__alloc(c, v.len, sizeof *floats);
    if (floats == NULL) return false;
    for (uint32_t i = 0; i < v.len; i++) {
        if (!gv_is_number(v.items[i]))
            return gv__mismatch(c, "vectorf32 expects an array of numbers", GV_NUMBER, v.items[i]);
        if (!(fabs(gv_double(v.items[i])) <= (double)FLT_MAX))
            return gctx_fail(c, "ArgumentError: item %u of a vector is not a finite 32-bit float",
                             i);
        if (i % 8 == 0 && !gctx_work(c, 1)) return false;
        floats[i] = (float)gv_double(v.items[i]);
    }
    return result(out, (struct gvalue){.type = GV_VECTOR, .len = v.len, .floats = floats});
}

bool gv_vector_distance(struct gctx *c, struct gvalue a, struct gvalue b, bool cosine,
                        struct gvalue *out)
{
    if (!gv_to_vector(c, a, &a) || !gv_to_vector(c, b, &b)) return false;
    if (a.len != b.len)
        return gctx_fail(c, "ArgumentError: Vector dimension mismatch, expected %u but got %u",
                         a.len, b.len);
    double squares = 0, ab = 0, aa = 0, bb = 0;
    for (uint32_t i = 0; i < a.len; i++) {
        if (i % 64 == 0 && !gctx_work(c, 6)) return false;
        double x = (double)a.floats[i], y = (double)b.floats[i];
        squares += (x - y) * (x - y);
        ab += x * y;
        aa += x * x;
        bb += y * y;
    }
    if (!cosine) return result(out, gv_float(sqrt(squares)));
    /* A zero vector has no direction, so it gets the maximum distance. */
    return result(out, gv_float(aa * bb > 0 ? fmax(0, 1 - ab / sqrt(aa * bb)) : 2));
}

GFUNCTION(fn_vecf32)
{
    return gv_to_vector(c, args[0], out);
}

GFUNCTION(fn_euclidean)
{
    return gv_vector_distance(c, args[0], args[1], false, out);
}

GFUNCTION(fn_cosine)
{
    return gv_vector_distance(c, args[0], args[1], true, out);
}

const struct gfunction gv__spatial_functions[] = {
    {"point", 1, 1, {T_MAP}, T_POINT, .run = fn_point},
    {"distance", 2, 2, {T_POINT, T_POINT}, T_FLOAT, .run = fn_distance},
    {"point.distance", 2, 2, {T_POINT, T_POINT}, T_FLOAT, .run = fn_distance},
    {"vecf32", 1, 1, {T_LIST | T_VECTOR}, T_VECTOR, .run = fn_vecf32},
    {"vec.euclideanDistance",
     2,
     2,
     {T_LIST | T_VECTOR, T_LIST | T_VECTOR},
     T_FLOAT,
     .run = fn_euclidean},
    {"vec.cosineDistance", 2, 2, {T_LIST | T_VECTOR, T_LIST | T_VECTOR}, T_FLOAT, .run = fn_cosine},
    {0},
};
