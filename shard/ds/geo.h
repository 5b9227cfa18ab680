/* shard/ds/geo.h: encodes positions on the earth as scores of a sorted set, as Redis does.
 * Longitude and latitude have 26 bits each, interleaved with the longitude's bit first, so nearby
 * positions mostly have nearby scores. */
#ifndef MOON_DS_GEO_H
#define MOON_DS_GEO_H

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

#define GEO_LON_MAX 180.0
#define GEO_LAT_MAX 85.05112878 /* The highest latitude of the Web Mercator projection. */
#define GEO_TEXT_BYTES 11

struct geo_point { /* Both coordinates are in degrees. */
    double lon, lat;
};

/* Every position's score is below this. Scores at the maximum longitude or latitude exceed 2^52. */
#define GEO_SCORES_END 0x1p54

bool geo_is_valid(struct geo_point p);
double geo_score(struct geo_point p);
/* Returns the middle of the cell with this score. As in Redis, every score is a position. */
struct geo_point geo_place(double score);
double geo_distance_m(struct geo_point a, struct geo_point b);
/* Writes the geohash of geohash.org, whose latitudes end at 90 degrees. */
void geo_text(struct geo_point p, char out[static GEO_TEXT_BYTES]);

enum geo_shape { GEO_CIRCLE, GEO_BOX, GEO_POLYGON };
struct geo_area {
    enum geo_shape shape;
    struct geo_point center;         /* Distances are measured from here. */
    double radius_m;                 /* For a circle. */
    double width_m, height_m;        /* For a box. */
    const struct geo_point *corners; /* The corners of a polygon. The caller owns the array. */
    uint32_t corners_count;
};
/* Sets the center of a polygon, which may be beyond the valid latitudes. */
void geo_center(struct geo_area *a);
/* Returns true if p is in the area, and gives its distance from the center. */
MUST_CHECK bool geo_has(const struct geo_area *a, struct geo_point p, double *distance_m_out);

/* Scores from first up to, not including, end. */
struct geo_range {
    double first, end;
};
#define GEO_RANGES_MAX 64u
/* Returns sorted, disjoint ranges that cover all scores in the area, and some others. */
uint32_t geo_ranges(const struct geo_area *a, struct geo_range out[static GEO_RANGES_MAX]);

#endif
