#include "shard/ds/geo.h"

#include <math.h>

#include "shard/base/assert.h"

#define EARTH_RADIUS_M 6372797.560856
#define STEPS 26u /* The number of bits for each coordinate. */
#define CELLS (UINT64_C(1) << STEPS)

static double radians(double degrees)
{
    return degrees * (M_PI / 180.0);
}

static double degrees(double rad)
{
    return rad * (180.0 / M_PI);
}

bool geo_is_valid(struct geo_point p)
{
    return fabs(p.lon) <= GEO_LON_MAX && fabs(p.lat) <= GEO_LAT_MAX;
}

/* ---- Cells. Each coordinate is divided into 2^26 steps. Its maximum value falls into one extra
 * step. */

static uint32_t cell_of(double v, double max)
{
    return (uint32_t)((v + max) / (2 * max) * (double)CELLS);
}

/* Returns the coordinate of a cell's middle. */
static double cell_place(uint32_t cell, double max)
{
    double from = -max + cell / (double)CELLS * (2 * max),
           to = -max + (cell + 1.0) / (double)CELLS * (2 * max), middle = (from + to) / 2;
    return middle > max ? max : middle < -max ? -max : middle;
}

static uint64_t bits_apart(uint32_t v)
{
    uint64_t x = v;
    x = (x | x << 16) & 0x0000ffff0000ffff;
    x = (x | x << 8) & 0x00ff00ff00ff00ff;
    x = (x | x << 4) & 0x0f0f0f0f0f0f0f0f;
    x = (x | x << 2) & 0x3333333333333333;
    return (x | x << 1) & 0x5555555555555555;
}

static uint32_t bits_together(uint64_t x)
{
    x &= 0x5555555555555555;
    x = (x | x >> 1) & 0x3333333333333333;
    x = (x | x >> 2) & 0x0f0f0f0f0f0f0f0f;
    x = (x | x >> 4) & 0x00ff00ff00ff00ff;
    x = (x | x >> 8) & 0x0000ffff0000ffff;
    return (uint32_t)(x | x >> 16);
}

double geo_score(struct geo_point p)
{
    return (double)(bits_apart(cell_of(p.lat, GEO_LAT_MAX)) |
                    bits_apart(cell_of(p.lon, GEO_LON_MAX)) << 1);
}

/* Converts a score to an integer as x86 does, including the cases that C leaves undefined. */
static uint64_t score_bits(double score)
{
    if (score >= 0x1p64) return 0;
    if (score >= 0x1p63) return (uint64_t)score;
    return score >= -0x1p63 ? (uint64_t)(int64_t)score : UINT64_C(1) << 63;
}

struct geo_point geo_place(double score)
{
    uint64_t bits = score_bits(score);
    return (struct geo_point){.lon = cell_place(bits_together(bits >> 1), GEO_LON_MAX),
                              .lat = cell_place(bits_together(bits), GEO_LAT_MAX)};
}

void geo_text(struct geo_point p, char out[static GEO_TEXT_BYTES])
{
    static const char letters[] = "0123456789bcdefghjkmnpqrstuvwxyz";
    uint64_t bits = bits_apart(cell_of(p.lat, 90)) | bits_apart(cell_of(p.lon, GEO_LON_MAX)) << 1;
    for (uint32_t i = 0; i + 1 < GEO_TEXT_BYTES; i++)
        out[i] = letters[bits >> (2 * STEPS - 5 * (i + 1)) & 31];
    /* Only two bits are left for the last character, and Redis always shows it as 0. */
    out[GEO_TEXT_BYTES - 1] = '0';
}

/* ---- Distances, by the haversine formula. */

double geo_distance_m(struct geo_point a, struct geo_point b)
{
    double lat_a = radians(a.lat), lat_b = radians(b.lat);
    double v = sin((radians(b.lon) - radians(a.lon)) / 2);
    if (v == 0) return EARTH_RADIUS_M * fabs(lat_b - lat_a);
    double u = sin((lat_b - lat_a) / 2);
    return 2 * EARTH_RADIUS_M * asin(sqrt(u * u + cos(lat_a) * cos(lat_b) * v * v));
}

/* ---- areas */

/* Computes a polygon's center: the mean of its corners as 3D points, projected onto the earth's
 * surface. */
void geo_center(struct geo_area *a)
{
    double x = 0, y = 0, z = 0;
    for (uint32_t i = 0; i < a->corners_count; i++) {
        double lon = radians(a->corners[i].lon), lat = radians(a->corners[i].lat);
        x += cos(lat) * cos(lon);
        y += cos(lat) * sin(lon);
        z += sin(lat);
    }
    a->center =
        (struct geo_point){.lon = degrees(atan2(y, x)), .lat = degrees(atan2(z, hypot(x, y)))};
}

/* Tests as on a flat map: a point is inside if an odd number of edges is east of it. */
static bool in_polygon(const struct geo_area *a, struct geo_point p)
{
    bool inside = false;
    for (uint32_t i = 0, k = a->corners_count - 1; i < a->corners_count; k = i++) {
        struct geo_point from = a->corners[k], to = a->corners[i];
        if ((from.lat > p.lat) == (to.lat > p.lat)) continue;
        double lon = from.lon + (to.lon - from.lon) * (p.lat - from.lat) / (to.lat - from.lat);
        if (p.lon < lon) inside = !inside;
    }
    return inside;
}

/* The width is measured at the latitude of the point. */
static bool in_box(const struct geo_area *a, struct geo_point p)
{
    return EARTH_RADIUS_M * fabs(radians(p.lat) - radians(a->center.lat)) <= a->height_m / 2 &&
           geo_distance_m(p, (struct geo_point){.lon = a->center.lon, .lat = p.lat}) <=
               a->width_m / 2;
}

bool geo_has(const struct geo_area *a, struct geo_point p, double *distance_m_out)
{
    if (a->shape == GEO_BOX && !in_box(a, p)) return false;
    if (a->shape == GEO_POLYGON && !in_polygon(a, p)) return false;
    *distance_m_out = geo_distance_m(a->center, p);
    return a->shape != GEO_CIRCLE || *distance_m_out <= a->radius_m;
}

/* ---- The cells that cover an area
 *
 * An area's bounding box is one rectangle of cells, or two if it crosses the date line. The world
 * is quartered recursively, in the order of scores, down to cells of about a quarter of the
 * rectangle's size. The cells that touch a rectangle are taken, and adjacent ones form one range of
 * scores. */

/* A safety margin of about a centimetre, in degrees. It exceeds all rounding errors. */
#define MARGIN 1e-7

struct span { /* A range of cells that includes both ends. */
    uint32_t first, last;
};
struct cover {
    struct span lat, lon[2];
    uint32_t lons, level; /* `level` is the size of the cells to take, as a power of two. */
    struct geo_range *out;
    uint32_t count;
};

static struct span span_of(double from, double to, double max)
{
    from = fmax(from - MARGIN, -max);
    to = fmin(to + MARGIN, max);
    return (struct span){.first = cell_of(from, max), .last = cell_of(to, max)};
}

/* Returns how many degrees of longitude an arc of `rad` radians spans at latitude `lat`, to the
 * east or west. 180 means all longitudes. */
static double degrees_east(double rad, double lat)
{
    double share = sin(rad / 2) / cos(radians(lat));
    return rad >= M_PI || share >= 1 ? GEO_LON_MAX : degrees(2 * asin(share)) + MARGIN;
}

static void set_lons(struct cover *c, double from, double to)
{
    if (to - from >= 2 * GEO_LON_MAX) {
        from = -GEO_LON_MAX;
        to = GEO_LON_MAX;
    }
    c->lon[c->lons++] = span_of(from, to, GEO_LON_MAX);
    if (from <= -GEO_LON_MAX && to < GEO_LON_MAX)
        c->lon[c->lons++] = span_of(from + 2 * GEO_LON_MAX, GEO_LON_MAX, GEO_LON_MAX);
    else if (to >= GEO_LON_MAX && from > -GEO_LON_MAX)
        c->lon[c->lons++] = span_of(-GEO_LON_MAX, to - 2 * GEO_LON_MAX, GEO_LON_MAX);
}

static void bound_polygon(struct cover *c, const struct geo_area *a)
{
    struct geo_point low = a->corners[0], high = low;
    for (uint32_t i = 1; i < a->corners_count; i++) {
        low.lon = fmin(low.lon, a->corners[i].lon);
        low.lat = fmin(low.lat, a->corners[i].lat);
        high.lon = fmax(high.lon, a->corners[i].lon);
        high.lat = fmax(high.lat, a->corners[i].lat);
    }
    c->lat = span_of(low.lat, high.lat, GEO_LAT_MAX);
    c->lon[c->lons++] = span_of(low.lon, high.lon, GEO_LON_MAX);
}

/* Computes the bounds of a box or a circle. A circle uses the box around it, which is wider than
 * needed at its northernmost latitude. */
static void bound_box(struct cover *c, const struct geo_area *a)
{
    double height_m = a->shape == GEO_BOX ? a->height_m / 2 : a->radius_m,
           width_m = a->shape == GEO_BOX ? a->width_m / 2 : a->radius_m;
    double up = degrees(height_m / EARTH_RADIUS_M), south = a->center.lat - up,
           north = a->center.lat + up;
    double farthest = fmin(fmax(fabs(south), fabs(north)), 90);
    double side = degrees_east(width_m / EARTH_RADIUS_M, farthest);
    c->lat = span_of(south, north, GEO_LAT_MAX);
    set_lons(c, a->center.lon - side, a->center.lon + side);
}

static bool touches(struct span s, uint64_t first, uint32_t level)
{
    return s.first < first + (UINT64_C(1) << level) && first <= s.last;
}

static void take(struct cover *c, uint64_t first, uint64_t end)
{
    if (c->count > 0 && c->out[c->count - 1].end == (double)first) {
        c->out[c->count - 1].end = (double)end;
        return;
    }
    assert(c->count < GEO_RANGES_MAX);
    c->out[c->count++] = (struct geo_range){.first = (double)first, .end = (double)end};
}

static void quarter(struct cover *c, uint32_t lat, uint32_t lon, uint32_t level)
{
    if (!touches(c->lat, lat, level)) return;
    if (!touches(c->lon[0], lon, level) && (c->lons == 1 || !touches(c->lon[1], lon, level)))
        return;
    if (level <= c->level) {
        uint64_t first = bits_apart(lat) | bits_apart(lon) << 1;
        take(c, first, first + (UINT64_C(1) << 2 * level));
        return;
    }
    uint32_t half = 1u << (level - 1);
    quarter(c, lat, lon, level - 1);
    quarter(c, lat + half, lon, level - 1);
    quarter(c, lat, lon + half, level - 1);
    quarter(c, lat + half, lon + half, level - 1);
}

uint32_t geo_ranges(const struct geo_area *a, struct geo_range out[static GEO_RANGES_MAX])
{
    /* Level 1 is the finest: the highest scores exceed 2^53, where a double holds only even
     * numbers. */
    struct cover c = {.out = out, .level = 1};
    if (a->shape == GEO_POLYGON)
        bound_polygon(&c, a);
    else
        bound_box(&c, a);
    uint32_t widest = c.lat.last - c.lat.first;
    for (uint32_t i = 0; i < c.lons; i++)
        if (c.lon[i].last - c.lon[i].first > widest) widest = c.lon[i].last - c.lon[i].first;
    while (widest >> c.level >= 4)
        c.level++;
    quarter(&c, 0, 0, STEPS + 1); /* The extra level covers the maximum longitude and latitude. */
    static_assert(2 * (STEPS + 1) == 54, "GEO_SCORES_END");
    assert(c.count > 0);
    return c.count;
}
