/* engines/search/field/numbers.c: numeric and geographic fields, stored as columns. Each window of
 * 4,096 documents has a page with their values and the minimum and maximum. A range query scans the
 * values, which takes 1 µs per page, and skips the scan if the page's bounds decide the result. So
 * timestamps and other values that rise with the document number are found as fast as in a sorted
 * index. */
#include <float.h>
#include <math.h>
#include <string.h>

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
    /* NaN means no value. The values come first, so that no SIMD load spans two cache lines. */
    double value[WINDOW_DOCS];
    uint32_t count;
    /* Additional values, indexed by document. NULL if no document of this page has had any. */
    struct further **further;
    double min, max;
};
struct column {
    /* Indexed by window. A page is NULL if none of its documents has a value. */
    struct page **pages;
    uint32_t cap;
    uint64_t bytes;
};

#define FURTHER_TABLE_BYTES (WINDOW_DOCS * sizeof(struct further *))

static size_t further_bytes(const struct further *f)
{
    return f == NULL ? 0 : sizeof *f + f->cap * sizeof *f->value;
}

static void free_further(struct column *c, struct page *p, uint32_t at)
{
    if (p->further == NULL) return;
    c->bytes -= further_bytes(p->further[at]);
    mem_free(MEM_ENGINE, p->further[at], further_bytes(p->further[at]));
    p->further[at] = NULL;
}

static void free_page(struct column *c, struct page *p)
{
    for (uint32_t i = 0; p->further != NULL && i < WINDOW_DOCS; i++)
        free_further(c, p, i);
    c->bytes -= mem_good_size(sizeof *p) + (p->further != NULL ? FURTHER_TABLE_BYTES : 0);
    mem_free(MEM_ENGINE, p->further, FURTHER_TABLE_BYTES);
    mem_free(MEM_ENGINE, p, sizeof *p);
}

static void column_free(struct column *c)
{
    for (uint32_t i = 0; i < c->cap; i++)
        if (c->pages[i] != NULL) free_page(c, c->pages[i]);
    mem_free(MEM_ENGINE, c->pages, c->cap * sizeof *c->pages);
}

static struct page *page_at(const struct column *c, uint32_t doc)
{
    return doc / WINDOW_DOCS < c->cap ? c->pages[doc / WINDOW_DOCS] : NULL;
}

static struct page *make_page(struct column *c, uint32_t doc)
{
    uint32_t at = doc / WINDOW_DOCS;
    if (at >= c->cap) {
        uint32_t cap = at < 8 ? 8 : at + at / 2;
        c->pages =
            mem_resize(MEM_ENGINE, c->pages, c->cap * sizeof *c->pages, cap * sizeof *c->pages);
        memset(c->pages + c->cap, 0, (cap - c->cap) * sizeof *c->pages);
        c->bytes += (cap - c->cap) * sizeof *c->pages;
        c->cap = cap;
    }
    struct page *p = c->pages[at] = mem_alloc(MEM_ENGINE, sizeof *p);
    c->bytes += mem_good_size(sizeof *p);
    p->count = 0;
    p->further = NULL;
    p->min = INFINITY;
    p->max = -INFINITY;
    for (uint32_t i = 0; i < WINDOW_DOCS; i++)
        p->value[i] = NAN;
    return p;
}

static void column_put(struct column *c, uint32_t doc, double value)
{
    struct page *p = page_at(c, doc);
    if (p == NULL) p = make_page(c, doc);
    double *at = &p->value[doc % WINDOW_DOCS];
    p->count += isnan(*at) != 0;
    *at = value;
    if (value < p->min) p->min = value;
    if (value > p->max) p->max = value;
}

static void column_add(struct column *c, uint32_t doc, double value)
{
    struct page *p = page_at(c, doc);
    if (p->further == NULL) {
        p->further = mem_zalloc(MEM_ENGINE, FURTHER_TABLE_BYTES);
        c->bytes += FURTHER_TABLE_BYTES;
    }
    struct further *f = p->further[doc % WINDOW_DOCS];
    if (f == NULL || f->count == f->cap) {
        struct further grown = {f != NULL ? f->count : 0, f != NULL ? 2 * f->cap + 1 : 1};
        c->bytes += further_bytes(&grown) - further_bytes(f);
        f = mem_resize(MEM_ENGINE, f, further_bytes(f), further_bytes(&grown));
        *(p->further[doc % WINDOW_DOCS] = f) = grown;
    }
    f->value[f->count++] = value;
    p->min = fmin(p->min, value);
    p->max = fmax(p->max, value);
}

/* Removes a document's values. The page's minimum and maximum are not recomputed, so they may be
 * too wide. */
static void column_remove(struct column *c, uint32_t doc)
{
    struct page *p = page_at(c, doc);
    if (p == NULL || isnan(p->value[doc % WINDOW_DOCS])) return;
    p->value[doc % WINDOW_DOCS] = NAN;
    free_further(c, p, doc % WINDOW_DOCS);
    if (--p->count > 0) return;
    free_page(c, p);
    c->pages[doc / WINDOW_DOCS] = NULL;
}

static void column_move(struct column *c, uint32_t doc)
{
    struct page *p = page_at(c, doc);
    if (p == NULL || p->further == NULL) return;
    struct further **f = &p->further[doc % WINDOW_DOCS];
    *f = mem_move(*f, further_bytes(*f));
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
    const struct page *p = page_at(&n->column, doc);
    return p == NULL ? (double)NAN : p->value[doc % WINDOW_DOCS];
}

uint64_t numbers_bytes(const struct numbers *n)
{
    return sizeof *n + n->column.bytes;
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
    for (uint32_t i = base / WINDOW_DOCS; i < c->cap; i++)
        if (may_have(c->pages[i], min, max)) return i * WINDOW_DOCS;
    return NO_DOC;
}

static void numbers_look(struct leaf *part, struct doc_window *w)
{
    const struct numbers_leaf *q = (const struct numbers_leaf *)part;
    const struct page *p = page_at(q->column, w->base);
    if (!may_have(p, q->min, q->max)) return;
    range_kernel *in_range = range_kernel_best();
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        if (w->among == NULL || w->among[i] != 0)
            w->bits[i] |= in_range(p->value + i * 64u, q->min, q->max);
    for (uint32_t i = 0; p->further != NULL && i < WINDOW_DOCS; i++) {
        const struct further *f = p->further[i];
        for (uint32_t k = 0; f != NULL && k < f->count; k++)
            if (f->value[k] >= q->min && f->value[k] <= q->max)
                w->bits[i / 64] |= UINT64_C(1) << i % 64;
    }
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
    for (uint32_t i = 0; i < q->column->cap; i++) {
        const struct page *p = q->column->pages[i];
        if (!may_have(p, q->min, q->max)) continue;
        double from = fmax(p->min, q->min), to = fmin(p->max, q->max), width = p->max - p->min;
        double share = isfinite(width) && width > 0 ? (to - from) / width : 1;
        sum += share * p->count;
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
    bool has_any = may_have(p, min, max);
    range_kernel *in_range = range_kernel_best();
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        if (bits[i] != 0) bits[i] &= has_any ? in_range(p->value + i * 64u, min, max) : 0;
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
            double v = p->value[i * 64 + b];
            some &= ~(UINT64_C(1) << b);
            left -= isnan(v) ? 0 : 1;
            worst = wanted->descending ? fmin(worst, v) : fmax(worst, v);
        }
    }
    return left == 0 ? worst : (double)NAN;
}

/* The worst value of any `keep` matches is a valid cutoff. This tries the matches at both ends of
 * the window: if values rise with the document number, as timestamps do, one end gives the tightest
 * cutoff. */
void numbers_narrow(const struct numbers *n, const struct numbers_wanted *wanted, uint32_t base,
                    uint64_t *bits)
{
    const struct page *p = page_at(&n->column, base);
    double bar = wanted->bar;
    for (uint32_t end = 0; p != NULL && end < 2 && wanted->keep <= WINDOW_DOCS / 8; end++) {
        if (wanted->descending ? p->max < bar : p->min > bar) break;
        double own = worst_of_some(p, wanted, bits, end == 1);
        bar = wanted->descending ? fmax(bar, own) : fmin(bar, own);
    }
    if (!isnan(bar)) keep_up_to(p, bar, wanted->descending, bits);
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
    return sizeof *p + p->longitude.bytes + p->latitude.bytes;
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

static void places_look(struct leaf *part, struct doc_window *w)
{
    const struct places_leaf *q = (const struct places_leaf *)part;
    const struct page *lat = page_at(&q->places->latitude, w->base);
    const struct page *lon = page_at(&q->places->longitude, w->base);
    double distance;
    if (!may_have(lat, q->south, q->north)) return;
    for (uint32_t i = 0; i < WINDOW_DOCS; i++) {
        if (!(lat->value[i] >= q->south && lat->value[i] <= q->north)) continue;
        struct geo_point p = {.lon = lon->value[i], .lat = lat->value[i]};
        if (geo_has(&q->area, p, &distance)) w->bits[i / 64] |= UINT64_C(1) << i % 64;
    }
    for (uint32_t i = 0; lat->further != NULL && i < WINDOW_DOCS; i++) {
        for (uint32_t k = 0; lat->further[i] != NULL && k < lat->further[i]->count; k++) {
            struct geo_point p = {.lon = lon->further[i]->value[k],
                                  .lat = lat->further[i]->value[k]};
            if (geo_has(&q->area, p, &distance)) w->bits[i / 64] |= UINT64_C(1) << i % 64;
        }
    }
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
    for (uint32_t i = 0; i < q->places->latitude.cap; i++) {
        const struct page *p = q->places->latitude.pages[i];
        if (may_have(p, q->south, q->north)) sum += p->count / 4;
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
