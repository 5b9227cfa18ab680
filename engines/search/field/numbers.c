/* engines/search/field/numbers.c: numeric and geographic fields, stored as columns. Each window of
 * 4,096 documents has a page with their values and the minimum and maximum. A range query scans the
 * values, which takes 1 µs per page, and skips the scan if the page's bounds decide the result. So
 * timestamps and other values that rise with the document number are found as fast as in a sorted
 * index. */
#include <float.h>
#include <math.h>
#include <string.h>

#include "engines/search/field/docmap.h"
#include "engines/search/field/field.h"
#include "engines/search/field/in_range.h"
#include "engines/search/field/lap.h"
#include "shard/base/mem.h"
#include "shard/ds/geo.h"

/* ---- pages of a column */

struct further { /* The additional values of a document that has more than one. */
    uint32_t count, cap;
    double value[];
};
struct page {
    struct docmap_page values; /* NaN means no value. */
    double min, max;
};
struct column {
    struct docmap values, further;
    uint64_t further_bytes;
};

static const struct docmap_kind values_kind = {
    .cell_bytes = sizeof(double), .page_bytes = sizeof(struct page), .vacant = UINT64_MAX};

static size_t further_bytes(const struct further *f)
{
    return f == NULL ? 0 : sizeof *f + f->cap * sizeof *f->value;
}

static struct further **further_of(const struct column *c, uint32_t doc)
{
    return docmap_find(&c->further, &docmap_pointers, doc);
}

static void free_further(const struct docmap_page *p)
{
    struct further **all = p->cells;
    for (uint32_t i = 0; i < p->cells_count; i++)
        mem_free(MEM_ENGINE, all[i], further_bytes(all[i]));
}

static void column_free(struct column *c)
{
    for (uint32_t i = 0; i < docmap_end(&c->further); i++)
        if (c->further.pages[i] != NULL) free_further(c->further.pages[i]);
    docmap_free(&c->further, &docmap_pointers);
    docmap_free(&c->values, &values_kind);
}

static uint64_t column_bytes(const struct column *c)
{
    return c->values.bytes + c->further.bytes + c->further_bytes;
}

static struct page *page_at(const struct column *c, uint32_t doc)
{
    return docmap_page(&c->values, doc);
}

static const struct page *nth_page(const struct column *c, uint32_t i)
{
    return (const struct page *)c->values.pages[i];
}

HOT_INLINE double value_in(const struct page *p, uint32_t doc)
{
    return *(const double *)docmap_cell(&p->values, &values_kind, doc);
}

static void column_put(struct column *c, uint32_t doc, double value)
{
    struct page *p = docmap_put(&c->values, &values_kind, doc, &value);
    if (p->values.count == 1) p->min = p->max = value;
    if (value < p->min) p->min = value;
    if (value > p->max) p->max = value;
}

static void column_add(struct column *c, uint32_t doc, double value)
{
    struct page *p = page_at(c, doc);
    struct further *f = *further_of(c, doc);
    if (f == NULL || f->count == f->cap) {
        struct further grown = {f != NULL ? f->count : 0, f != NULL ? 2 * f->cap + 1 : 1};
        c->further_bytes += further_bytes(&grown) - further_bytes(f);
        f = mem_resize(MEM_ENGINE, f, further_bytes(f), further_bytes(&grown));
        *f = grown;
        docmap_put(&c->further, &docmap_pointers, doc, &f);
    }
    f->value[f->count++] = value;
    p->min = fmin(p->min, value);
    p->max = fmax(p->max, value);
}

/* Removes a document's values. The page's minimum and maximum are not recomputed, so they may be
 * too wide. */
static void column_remove(struct column *c, uint32_t doc)
{
    docmap_remove(&c->values, &values_kind, doc);
    struct further *f = c->further.count > 0 ? *further_of(c, doc) : NULL;
    if (f == NULL) return;
    docmap_remove(&c->further, &docmap_pointers, doc);
    c->further_bytes -= further_bytes(f);
    mem_free(MEM_ENGINE, f, further_bytes(f));
}

static void column_move(struct column *c, uint32_t doc)
{
    struct further **f = further_of(c, doc);
    if (*f != NULL) *f = mem_move(*f, further_bytes(*f));
}

/* ---- Scanning a page */

/* Writes a bit for each of `count` values that is in the range, and then at least 64 zeros. */
static void scan_cells(const double *values, uint32_t count, double min, double max, uint64_t *out)
{
    range_kernel *in_range = range_kernel_best();
    uint32_t whole = count / 64, rest = count % 64;
    for (uint32_t i = 0; i < whole; i++)
        out[i] = in_range(values + i * 64u, min, max);
    out[whole] = out[whole + 1] = 0;
    if (whole > 0 && rest > 0) out[whole] = in_range(values + count - 64, min, max) >> (64 - rest);
    for (uint32_t i = 0; whole == 0 && i < rest; i++)
        out[0] |= (uint64_t)((values[i] >= min) & (values[i] <= max)) << i;
}

static void scan_packed(const struct docmap_page *p, double min, double max, uint64_t *out)
{
    UNINITIALIZED uint64_t by_cell[WINDOW_WORDS];
    scan_cells(p->cells, p->cells_count, min, max, by_cell);
    spread_kernel *spread = spread_kernel_best();
    const struct docmap_group *g = p->groups;
    for (uint64_t words = p->has_group; words != 0; words &= words - 1, g++) {
        const uint64_t *two = by_cell + g->first / 64;
        uint64_t fit = two[0] >> g->first % 64 | two[1] << 1 << (63 - g->first % 64);
        if (fit != 0) out[__builtin_ctzll(words)] = spread(fit, g->bits);
    }
}

/* Sets the bits of the documents whose first value is in the range. `out` is all zero on entry.
 * `among` is as in struct doc_window. */
static void scan_page(const struct page *p, double min, double max, const uint64_t *among,
                      uint64_t *out)
{
    if (!docmap_is_flat(&p->values)) {
        scan_packed(&p->values, min, max, out);
        return;
    }
    range_kernel *in_range = range_kernel_best();
    const double *values = p->values.cells;
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        if (among == NULL || among[i] != 0) out[i] = in_range(values + i * 64u, min, max);
}

/* Returns a bit for each of 64 documents that has an additional value in the range. */
static uint64_t scan_further(const struct docmap_page *p, uint32_t word, double min, double max)
{
    struct docmap_group g = docmap_group(p, word);
    uint64_t found = 0;
    for (struct further **f = (struct further **)p->cells + g.first; g.bits != 0;
         g.bits &= g.bits - 1, f++)
        for (uint32_t k = 0; *f != NULL && k < (*f)->count; k++)
            if ((*f)->value[k] >= min && (*f)->value[k] <= max) found |= g.bits & -g.bits;
    return found;
}

/* ---- numbers */

struct numbers {
    struct column column;
};

struct numbers *numbers_new(void)
{
    return mem_zalloc(MEM_ENGINE, sizeof(struct numbers));
}

void numbers_free(struct numbers *n)
{
    column_free(&n->column);
    mem_free(MEM_ENGINE, n, sizeof *n);
}

void numbers_put(struct numbers *n, uint32_t doc, double value)
{
    column_put(&n->column, doc, value);
}

void numbers_add(struct numbers *n, uint32_t doc, double value)
{
    column_add(&n->column, doc, value);
}

void numbers_remove(struct numbers *n, uint32_t doc)
{
    column_remove(&n->column, doc);
}

void numbers_move(struct numbers *n, uint32_t doc)
{
    column_move(&n->column, doc);
}

double numbers_get(const struct numbers *n, uint32_t doc)
{
    return *(const double *)docmap_find(&n->column.values, &values_kind, doc);
}

uint64_t numbers_bytes(const struct numbers *n)
{
    return sizeof *n + column_bytes(&n->column);
}

/* ---- Numeric range queries */

struct numbers_leaf {
    struct leaf part;
    const struct column *column;
    double min, max; /* The range includes both bounds. */
};

static bool may_have(const struct page *p, double min, double max)
{
    return p != NULL && p->min <= max && p->max >= min;
}

static uint32_t next_page(const struct column *c, uint32_t base, double min, double max)
{
    for (uint32_t i = docmap_seek(&c->values, base); i < docmap_end(&c->values); i++)
        if (may_have(nth_page(c, i), min, max)) return nth_page(c, i)->values.base;
    return NO_DOC;
}

static void numbers_look(struct leaf *part, struct doc_window *w)
{
    const struct numbers_leaf *q = (const struct numbers_leaf *)part;
    const struct page *p = page_at(q->column, w->base);
    if (!may_have(p, q->min, q->max)) return;
    scan_page(p, q->min, q->max, w->among, w->bits);
    const struct docmap_page *further = docmap_page(&q->column->further, w->base);
    for (uint32_t i = 0; further != NULL && i < WINDOW_WORDS; i++)
        w->bits[i] |= scan_further(further, i, q->min, q->max);
}

static uint32_t numbers_next(struct leaf *part, uint32_t base)
{
    const struct numbers_leaf *q = (const struct numbers_leaf *)part;
    return next_page(q->column, base, q->min, q->max);
}

/* The estimate assumes that a page's values are spread evenly between its bounds. */
static uint64_t numbers_estimate(const struct leaf *part)
{
    const struct numbers_leaf *q = (const struct numbers_leaf *)part;
    double sum = 0;
    for (uint32_t i = 0; i < docmap_end(&q->column->values); i++) {
        const struct page *p = nth_page(q->column, i);
        if (!may_have(p, q->min, q->max)) continue;
        double from = fmax(p->min, q->min), to = fmin(p->max, q->max), width = p->max - p->min;
        double share = isfinite(width) && width > 0 ? (to - from) / width : 1;
        sum += share * p->values.count;
    }
    return (uint64_t)sum + 1;
}

static void numbers_leaf_free(struct leaf *part)
{
    mem_free(MEM_EXEC, part, sizeof(struct numbers_leaf));
}

struct leaf *numbers_leaf(struct numbers *n, const struct range *r)
{
    static const struct part_ops ops = {.look = numbers_look,
                                        .next = numbers_next,
                                        .estimate = numbers_estimate,
                                        .free = numbers_leaf_free};
    struct numbers_leaf *q = mem_alloc(MEM_EXEC, sizeof *q);
    q->part.ops = &ops;
    q->column = &n->column;
    q->min = r->above_min ? nextafter(r->min, INFINITY) : r->min;
    q->max = r->below_max ? nextafter(r->max, -INFINITY) : r->max;
    /* A range such as (+inf matches nothing. NaN bounds express that. */
    if ((r->above_min && r->min > DBL_MAX) || (r->below_max && r->max < -DBL_MAX))
        q->min = q->max = NAN;
    return &q->part;
}

/* ---- Pruning for SORTBY with a LIMIT */

static void keep_up_to(const struct page *p, double bar, bool descending, uint64_t *bits)
{
    double min = descending ? bar : -(double)INFINITY, max = descending ? (double)INFINITY : bar;
    uint64_t fit[WINDOW_WORDS] = {0};
    if (may_have(p, min, max)) scan_page(p, min, max, bits, fit);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        bits[i] &= fit[i];
}

void numbers_up_to_bar(const struct numbers *n, const struct numbers_wanted *wanted, uint32_t base,
                       uint64_t *bits)
{
    memset(bits, 0xff, WINDOW_WORDS * sizeof *bits);
    keep_up_to(page_at(&n->column, base), wanted->bar, wanted->descending, bits);
}

/* Takes the window's first `keep` matches that have a value (the last ones with `from_end`), and
 * returns the value among them that sorts last. Returns NaN if there are fewer. */
static double worst_of_some(const struct page *p, const struct numbers_wanted *wanted,
                            const uint64_t *bits, bool from_end)
{
    double worst = NAN;
    uint32_t left = wanted->keep;
    for (uint32_t step = 0; step < WINDOW_WORDS && left > 0; step++) {
        uint32_t i = from_end ? WINDOW_WORDS - 1 - step : step;
        for (uint64_t some = bits[i]; some != 0 && left > 0;) {
            uint32_t b = (uint32_t)(from_end ? 63 - __builtin_clzll(some) : __builtin_ctzll(some));
            double v = value_in(p, i * 64 + b);
            some &= ~(UINT64_C(1) << b);
            left -= isnan(v) ? 0 : 1;
            worst = wanted->descending ? fmin(worst, v) : fmax(worst, v);
        }
    }
    return left == 0 ? worst : (double)NAN;
}

#define CUTOFF_KEEP_MAX (WINDOW_DOCS / 8)

/* Deals the matches, which all have a value, to `keep` piles. Returns the worst of the piles' best
 * values. That is infinite if a pile is empty. */
static double worst_of_best(const struct page *p, const struct numbers_wanted *wanted,
                            const uint64_t *bits)
{
    UNINITIALIZED double best[CUTOFF_KEEP_MAX];
    double sign = wanted->descending ? -1 : 1, worst = -INFINITY;
    for (uint32_t pile = 0; pile < wanted->keep; pile++)
        best[pile] = INFINITY;
    for (uint32_t i = 0, pile = 0; i < WINDOW_WORDS; i++) {
        for (uint64_t some = bits[i]; some != 0; some &= some - 1) {
            double v = sign * value_in(p, i * 64 + (uint32_t)__builtin_ctzll(some));
            if (v < best[pile]) best[pile] = v;
            if (++pile == wanted->keep) pile = 0;
        }
    }
    for (uint32_t pile = 0; pile < wanted->keep; pile++)
        worst = fmax(worst, best[pile]);
    return sign * worst;
}

/* The worst value of any `keep` matches is a valid cutoff. This tries the matches at both ends of
 * the window: if values rise with the document number, as timestamps do, one end gives the tightest
 * cutoff. With unordered values it is loose, so the first cutoff of a query is tightened. */
void numbers_narrow(const struct numbers *n, const struct numbers_wanted *wanted, uint32_t base,
                    uint64_t *bits)
{
    const struct page *p = page_at(&n->column, base);
    double bar = wanted->bar;
    for (uint32_t end = 0; p != NULL && end < 2 && wanted->keep <= CUTOFF_KEEP_MAX; end++) {
        if (wanted->descending ? p->max < bar : p->min > bar) break;
        double own = worst_of_some(p, wanted, bits, end == 1);
        bar = wanted->descending ? fmax(bar, own) : fmin(bar, own);
    }
    if (isnan(bar)) return;
    keep_up_to(p, bar, wanted->descending, bits);
    if (p != NULL && isnan(wanted->bar))
        keep_up_to(p, worst_of_best(p, wanted, bits), wanted->descending, bits);
}

/* ---- Geographic points. */

struct places {
    struct column longitude, latitude;
};

struct places *places_new(void)
{
    return mem_zalloc(MEM_ENGINE, sizeof(struct places));
}

void places_free(struct places *p)
{
    column_free(&p->longitude);
    column_free(&p->latitude);
    mem_free(MEM_ENGINE, p, sizeof *p);
}

void places_put(struct places *p, uint32_t doc, double longitude, double latitude)
{
    column_put(&p->longitude, doc, longitude);
    column_put(&p->latitude, doc, latitude);
}

void places_add(struct places *p, uint32_t doc, double longitude, double latitude)
{
    column_add(&p->longitude, doc, longitude);
    column_add(&p->latitude, doc, latitude);
}

void places_remove(struct places *p, uint32_t doc)
{
    column_remove(&p->longitude, doc);
    column_remove(&p->latitude, doc);
}

void places_move(struct places *p, uint32_t doc)
{
    column_move(&p->longitude, doc);
    column_move(&p->latitude, doc);
}

uint64_t places_bytes(const struct places *p)
{
    return sizeof *p + column_bytes(&p->longitude) + column_bytes(&p->latitude);
}

/* A search in a circle. Its band of latitudes selects the candidates, and their distance
 * decides. */
struct places_leaf {
    struct leaf part;
    const struct places *places;
    struct geo_area area;
    double south, north;
};

/* Slightly less than the length of a degree of latitude, so the band of latitudes is never too
 * narrow. */
#define METERS_PER_DEGREE 111000.0

static bool has_further_place(const struct places_leaf *q, uint32_t doc)
{
    const struct further *lat = *further_of(&q->places->latitude, doc);
    const struct further *lon = *further_of(&q->places->longitude, doc);
    double distance;
    for (uint32_t k = 0; k < lat->count; k++) {
        struct geo_point p = {.lon = lon->value[k], .lat = lat->value[k]};
        if (geo_has(&q->area, p, &distance)) return true;
    }
    return false;
}

static void look_at_further_places(const struct places_leaf *q, struct doc_window *w)
{
    const struct docmap_page *p = docmap_page(&q->places->latitude.further, w->base);
    for (uint32_t i = 0; p != NULL && i < WINDOW_WORDS; i++)
        for (uint64_t some = scan_further(p, i, q->south, q->north); some != 0; some &= some - 1)
            if (has_further_place(q, w->base + i * 64 + (uint32_t)__builtin_ctzll(some)))
                w->bits[i] |= some & -some;
}

static void places_look(struct leaf *part, struct doc_window *w)
{
    const struct places_leaf *q = (const struct places_leaf *)part;
    const struct page *lat = page_at(&q->places->latitude, w->base);
    const struct page *lon = page_at(&q->places->longitude, w->base);
    double distance;
    if (!may_have(lat, q->south, q->north)) return;
    scan_page(lat, q->south, q->north, NULL, w->bits);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++) {
        for (uint64_t some = w->bits[i]; some != 0; some &= some - 1) {
            uint32_t at = i * 64 + (uint32_t)__builtin_ctzll(some);
            struct geo_point p = {.lon = value_in(lon, at), .lat = value_in(lat, at)};
            if (!geo_has(&q->area, p, &distance)) w->bits[i] ^= some & -some;
        }
    }
    look_at_further_places(q, w);
}

static uint32_t places_next(struct leaf *part, uint32_t base)
{
    const struct places_leaf *q = (const struct places_leaf *)part;
    return next_page(&q->places->latitude, base, q->south, q->north);
}

static uint64_t places_estimate(const struct leaf *part)
{
    const struct places_leaf *q = (const struct places_leaf *)part;
    uint64_t sum = 1;
    for (uint32_t i = 0; i < docmap_end(&q->places->latitude.values); i++) {
        const struct page *p = nth_page(&q->places->latitude, i);
        if (may_have(p, q->south, q->north)) sum += p->values.count / 4;
    }
    return sum;
}

static void places_leaf_free(struct leaf *part)
{
    mem_free(MEM_EXEC, part, sizeof(struct places_leaf));
}

struct leaf *places_leaf(struct places *p, double longitude, double latitude, double radius_m)
{
    static const struct part_ops ops = {.look = places_look,
                                        .next = places_next,
                                        .estimate = places_estimate,
                                        .free = places_leaf_free};
    struct places_leaf *q = mem_alloc(MEM_EXEC, sizeof *q);
    double degrees = radius_m / METERS_PER_DEGREE;
    *q = (struct places_leaf){
        .part.ops = &ops,
        .places = p,
        .area = {.shape = GEO_CIRCLE, .center = {longitude, latitude}, .radius_m = radius_m},
        .south = latitude - degrees,
        .north = latitude + degrees,
    };
    return &q->part;
}
