/* engines/search/field/geometry.c: spatial relations. Two shapes whose bounding circles overlap are
 * compared in a plane. Shapes on a sphere are first projected from its centre onto a tangent plane
 * between them (a gnomonic projection), which makes great circles straight. Both must then fit in
 * one hemisphere, so their size is limited. */
#include "engines/search/field/geometry.h"

#include <math.h>
#include <stdlib.h>

#include "shard/base/buf.h"
#include "shard/base/mem.h"
#include "shard/base/num.h"

/* The most vertices of a shape. Comparing two polygons costs the product of their vertex counts. */
#define CORNERS_MAX 4096u
#define RADIUS_MAX 0.77 /* In radians: 44 degrees. */
#define NEARLY 1e-12

static double dot(struct corner a, struct corner b)
{
    return a.x * b.x + a.y * b.y + a.z * b.z;
}

static struct corner mix(struct corner a, double of_a, struct corner b, double of_b)
{
    return (struct corner){
        .x = a.x * of_a + b.x * of_b, .y = a.y * of_a + b.y * of_b, .z = a.z * of_a + b.z * of_b};
}

static struct corner unit(struct corner a)
{
    return mix(a, 1 / sqrt(dot(a, a)), a, 0);
}

static struct corner cross(struct corner a, struct corner b)
{
    return (struct corner){
        .x = a.y * b.z - a.z * b.y, .y = a.z * b.x - a.x * b.z, .z = a.x * b.y - a.y * b.x};
}

static double distance(struct corner a, struct corner b, bool spherical)
{
    struct corner between = mix(a, 1, b, -1);
    double chord = sqrt(dot(between, between));
    return spherical ? 2 * asin(chord < 2 ? chord / 2 : 1) : chord;
}

/* ---- Well-Known Text */

static bool take(struct bytes *text, const char *word)
{
    size_t len = strlen(word);
    while (text->len > 0 &&
           (text->data[0] == ' ' || (text->data[0] >= '\t' && text->data[0] <= '\r')))
        *text = bytes_view(text->data + 1, text->len - 1);
    if (text->len < len || (len > 0 && !bytes_is(bytes_view(text->data, len), word))) return false;
    *text = bytes_view(text->data + len, text->len - len);
    return true;
}

static bool take_number(struct bytes *text, double *out)
{
    size_t len = 0;
    (void)take(text, "");
    while (len < text->len && text->data[len] > ' ' && strchr(",()", text->data[len]) == NULL)
        len++;
    if (!num_parse_double(bytes_view(text->data, len), out) || !(fabs(*out) < 1e100)) return false;
    *text = bytes_view(text->data + len, text->len - len);
    return true;
}

static bool take_corner(struct bytes *text, bool spherical, struct corner *out)
{
    *out = (struct corner){0};
    if (!take_number(text, &out->x) || !take_number(text, &out->y)) return false;
    if (!spherical) return true;
    double longitude = out->x * M_PI / 180, latitude = out->y * M_PI / 180;
    *out = (struct corner){.x = cos(latitude) * cos(longitude),
                           .y = cos(latitude) * sin(longitude),
                           .z = sin(latitude)};
    return fabs(latitude) <= M_PI / 2 + NEARLY;
}

/* Parses one ring of a polygon, and closes it if it does not end at its first vertex. */
static bool take_ring(struct bytes *text, bool spherical, struct buf *out)
{
    struct corner first, last;
    uint32_t count = 1;
    if (!take(text, "(") || !take_corner(text, spherical, &first)) return false;
    for (last = first; take(text, ",") && out->len <= CORNERS_MAX * sizeof last; count++) {
        buf_add(out, &last, sizeof last);
        if (!take_corner(text, spherical, &last)) return false;
    }
    bool is_open = distance(first, last, false) > 0;
    if (is_open) buf_add(out, &last, sizeof last);
    first.ends_ring = true;
    buf_add(out, &first, sizeof first);
    return count + is_open >= 4 && take(text, ")");
}

static bool take_shape(struct bytes text, bool spherical, struct buf *out)
{
    struct corner point;
    bool ok;
    if (take(&text, "POINT")) {
        ok = take(&text, "(") && take_corner(&text, spherical, &point);
        point.ends_ring = true;
        if (ok) buf_add(out, &point, sizeof point);
    } else {
        ok = take(&text, "POLYGON") && take(&text, "(") && take_ring(&text, spherical, out);
        while (ok && take(&text, ","))
            ok = take_ring(&text, spherical, out);
    }
    return ok && take(&text, ")") && take(&text, "") && text.len == 0;
}

static void draw_circle(struct shape *s)
{
    struct corner low = s->corners[0], high = low;
    for (uint32_t i = 1; i < s->count; i++) {
        struct corner c = s->corners[i];
        low = (struct corner){.x = fmin(low.x, c.x), .y = fmin(low.y, c.y), .z = fmin(low.z, c.z)};
        high =
            (struct corner){.x = fmax(high.x, c.x), .y = fmax(high.y, c.y), .z = fmax(high.z, c.z)};
    }
    s->middle = mix(low, 0.5, high, 0.5);
    if (s->spherical) s->middle = dot(s->middle, s->middle) > 0 ? unit(s->middle) : s->corners[0];
    for (uint32_t i = 0; i < s->count; i++)
        s->radius = fmax(s->radius, distance(s->middle, s->corners[i], s->spherical));
}

size_t shape_bytes(const struct shape *s)
{
    return sizeof *s + s->count * sizeof *s->corners;
}

void shape_free(struct shape *s)
{
    if (s != NULL) mem_free((enum mem_tag)s->tag, s, shape_bytes(s));
}

struct shape *shape_read(struct bytes wkt, bool spherical, enum mem_tag tag, const char **error_out)
{
    struct buf corners;
    struct shape *s = NULL;
    buf_init(&corners, MEM_ENGINE);
    bool ok = take_shape(wkt, spherical, &corners);
    *error_out = "write POINT(x y) or POLYGON((x y, x y, x y, ...), ...)";
    if (corners.len > CORNERS_MAX * sizeof *s->corners) {
        *error_out = "a polygon may have 4096 points: simplify it";
    } else if (ok) {
        s = mem_zalloc(tag, sizeof *s + corners.len);
        s->tag = (uint8_t)tag;
        s->spherical = spherical;
        s->count = (uint32_t)(corners.len / sizeof *s->corners);
        memcpy(s->corners, corners.data, corners.len);
        draw_circle(s);
    }
    buf_free(&corners);
    if (s == NULL || !spherical || s->radius <= RADIUS_MAX) return s;
    *error_out =
        "a polygon on the sphere may be 88 degrees across: split it, or make the field FLAT";
    shape_free(s);
    return NULL;
}

/* ---- Plane geometry */

struct figure {
    const struct corner *c;
    uint32_t count;
    double nearly; /* The tolerance: a point this close to an edge counts as on it. */
    int64_t *steps_left;
};

/* The result is positive if p is to the left of the line from a to b. */
static double side(struct corner a, struct corner b, struct corner p)
{
    return (b.x - a.x) * (p.y - a.y) - (b.y - a.y) * (p.x - a.x);
}

static bool is_on_edge(struct corner a, struct corner b, struct corner p, double nearly)
{
    if (p.y + nearly < (a.y < b.y ? a.y : b.y) || p.y - nearly > (a.y > b.y ? a.y : b.y) ||
        p.x + nearly < (a.x < b.x ? a.x : b.x) || p.x - nearly > (a.x > b.x ? a.x : b.x))
        return false;
    return fabs(side(a, b, p)) <= nearly * (fabs(b.x - a.x) + fabs(b.y - a.y));
}

enum where { OUTSIDE = 1, ON_BORDER = 2, INSIDE = 4 };

/* Returns whether p is inside, outside or on the border of f. A figure that is a single point has
 * only a border. */
static enum where where_is(struct corner p, const struct figure *f)
{
    bool inside = false;
    if ((*f->steps_left -= f->count) < 0) return OUTSIDE;
    if (f->count == 1) return is_on_edge(f->c[0], f->c[0], p, f->nearly) ? ON_BORDER : OUTSIDE;
    for (uint32_t i = 0; i < f->count; i++) {
        if (f->c[i].ends_ring) continue;
        struct corner a = f->c[i], b = f->c[i + 1];
        if (is_on_edge(a, b, p, f->nearly)) return ON_BORDER;
        if ((a.y > p.y) != (b.y > p.y) && (side(a, b, p) > 0) == (b.y > a.y)) inside = !inside;
    }
    return inside ? INSIDE : OUTSIDE;
}

static int by_value(const void *a, const void *b)
{
    return (*(const double *)a > *(const double *)b) - (*(const double *)a < *(const double *)b);
}

/* Returns the set of regions of f (inside, outside, border) that the edge from a to b touches. The
 * edge is split where it meets f's border, and the midpoint of each piece is tested. */
static uint32_t where_edge_is(struct corner a, struct corner b, const struct figure *f,
                              double *cuts)
{
    struct corner along = mix(b, 1, a, -1);
    uint32_t count = 0, found = 0;
    if ((*f->steps_left -= f->count) < 0) return OUTSIDE;
    if (!(dot(along, along) > 0)) return where_is(a, f);
    cuts[count++] = 0;
    cuts[count++] = 1;
    for (uint32_t i = 0; i < f->count; i++) {
        struct corner c = f->c[i], d = f->c[c.ends_ring ? i : i + 1];
        double from = side(c, d, a), to = side(c, d, b);
        if (is_on_edge(a, b, c, f->nearly))
            cuts[count++] = fmin(fmax(dot(mix(c, 1, a, -1), along) / dot(along, along), 0), 1);
        else if ((from < 0) != (to < 0) && (side(a, b, c) < 0) != (side(a, b, d) < 0))
            cuts[count++] = from / (from - to);
    }
    if (count > 2) found = ON_BORDER;
    qsort(cuts, count, sizeof *cuts, by_value);
    for (uint32_t i = 1; i < count; i++)
        found |= where_is(mix(a, 1, along, (cuts[i - 1] + cuts[i]) / 2), f);
    return found | where_is(a, f);
}

/* Returns the set of regions of f (inside, outside, border) that the border of `a` touches. */
static uint32_t where_border_is(const struct figure *a, const struct figure *f)
{
    if (a->count == 1) return where_is(a->c[0], f);
    uint32_t found = 0;
    double *cuts = mem_alloc(MEM_ENGINE, (f->count + 2) * sizeof *cuts);
    for (uint32_t i = 0; i < a->count && found != (OUTSIDE | ON_BORDER | INSIDE); i++)
        if (!a->c[i].ends_ring) found |= where_edge_is(a->c[i], a->c[i + 1], f, cuts);
    mem_free(MEM_ENGINE, cuts, (f->count + 2) * sizeof *cuts);
    return found;
}

/* Returns true if some point of `a` just inside one of its edges is inside `b`. */
static bool has_inside(const struct figure *a, const struct figure *b)
{
    for (uint32_t i = 0; i + 1 < a->count; i++)
        for (int sign = -1; sign <= 1 && !a->c[i].ends_ring; sign += 2) {
            struct corner p = mix(a->c[i], 0.5, a->c[i + 1], 0.5);
            p.x += sign * 1e-5 * (a->c[i + 1].y - a->c[i].y);
            p.y -= sign * 1e-5 * (a->c[i + 1].x - a->c[i].x);
            if (where_is(p, a) == INSIDE) return where_is(p, b) == INSIDE;
        }
    return false;
}

static bool is_within(const struct figure *a, const struct figure *b)
{
    if (a->count == 1) return where_is(a->c[0], b) == (b->count == 1 ? ON_BORDER : INSIDE);
    if (b->count == 1) return false;
    uint32_t found = where_border_is(a, b);
    if ((found & OUTSIDE) != 0 || (where_border_is(b, a) & INSIDE) != 0) return false;
    /* If a's border lies wholly on b's, `a` is either all of b or one of its holes. */
    return (found & INSIDE) != 0 || has_inside(a, b);
}

static bool figures_relate(const struct figure *a, enum shape_relation relation,
                           const struct figure *b)
{
    if (relation == SHAPE_WITHIN) return is_within(a, b);
    if (relation == SHAPE_CONTAINS) return is_within(b, a);
    if (b->count == 1) return (where_border_is(b, a) != OUTSIDE) == (relation == SHAPE_INTERSECTS);
    bool meet =
        where_border_is(a, b) != OUTSIDE || (a->count > 1 && where_border_is(b, a) != OUTSIDE);
    return meet == (relation == SHAPE_INTERSECTS);
}

/* ---- Relations between two shapes. */

static void project(const struct shape *s, struct corner middle, struct corner *out)
{
    struct corner axis = fabs(middle.z) < 0.9 ? (struct corner){.z = 1} : (struct corner){.x = 1};
    struct corner east = unit(cross(axis, middle)), north = cross(middle, east);
    for (uint32_t i = 0; i < s->count; i++) {
        struct corner c = s->corners[i];
        out[i] = (struct corner){.x = dot(c, east) / dot(c, middle),
                                 .y = dot(c, north) / dot(c, middle),
                                 .ends_ring = c.ends_ring};
    }
}

/* Returns the centre of the smallest circle around the circles of both shapes. */
static struct corner middle_of(const struct shape *a, const struct shape *b, double apart)
{
    double from_a = fmin(fmax((apart + b->radius - a->radius) / 2, 0), apart);
    if (apart < 1e-9) return a->middle;
    return unit(mix(a->middle, sin(apart - from_a), b->middle, sin(from_a)));
}

bool shape_relates(const struct shape *a, enum shape_relation relation, const struct shape *b,
                   int64_t *steps_left)
{
    double apart = distance(a->middle, b->middle, a->spherical);
    double nearly = NEARLY * (sqrt(dot(a->middle, a->middle)) + a->radius + b->radius);
    if (apart > a->radius + b->radius + 4 * nearly) return relation == SHAPE_DISJOINT;
    struct figure first = {a->corners, a->count, nearly, steps_left},
                  second = {b->corners, b->count, nearly, steps_left};
    if (!a->spherical) return figures_relate(&first, relation, &second);
    size_t bytes = ((size_t)a->count + b->count) * sizeof(struct corner);
    struct corner *flat = mem_alloc(MEM_ENGINE, bytes), middle = middle_of(a, b, apart);
    project(a, middle, flat);
    project(b, middle, flat + a->count);
    first.c = flat;
    second.c = flat + a->count;
    bool relates = figures_relate(&first, relation, &second);
    mem_free(MEM_ENGINE, flat, bytes);
    return relates;
}
