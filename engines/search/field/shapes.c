/* engines/search/field/shapes.c: the shapes of a GEOSHAPE field by document, on the thread of their shard. A query compares each
 * shape of a window with its own, most of them only by the circles around them (geometry.c). */
#include "engines/search/field/geometry.h"
#include "engines/search/field/lap.h"
#include "shard/base/mem.h"

struct page {
    uint32_t count;
    struct shape *at[WINDOW_DOCS];
};

struct shapes {
    bool spherical;
    /* Indexed by window. A page is NULL if none of its documents has a shape. */
    struct page **pages;
    uint32_t cap;
    uint64_t count, bytes;
};

struct shapes *shapes_new(bool spherical)
{
    struct shapes *s = mem_zalloc(MEM_ENGINE, sizeof *s);
    s->spherical = spherical;
    return s;
}

static struct page *page_at(const struct shapes *s, uint32_t doc)
{
    return doc / WINDOW_DOCS < s->cap ? s->pages[doc / WINDOW_DOCS] : NULL;
}

static uint32_t next_page(const struct shapes *s, uint32_t base)
{
    for (uint32_t i = base / WINDOW_DOCS; i < s->cap; i++)
        if (s->pages[i] != NULL) return i * WINDOW_DOCS;
    return NO_DOC;
}

const char *shapes_put(struct shapes *s, uint32_t doc, struct bytes wkt)
{
    const char *error;
    struct shape *shape = shape_read(wkt, s->spherical, MEM_ENGINE, &error);
    uint32_t at = doc / WINDOW_DOCS;
    if (shape == NULL) return error;
    if (at >= s->cap) {
        uint32_t cap = at + at / 2 + 8;
        s->pages =
            mem_resize(MEM_ENGINE, s->pages, s->cap * sizeof *s->pages, cap * sizeof *s->pages);
        memset(s->pages + s->cap, 0, (cap - s->cap) * sizeof *s->pages);
        s->cap = cap;
    }
    if (s->pages[at] == NULL) {
        s->pages[at] = mem_zalloc(MEM_ENGINE, sizeof(struct page));
        s->bytes += mem_good_size(sizeof(struct page));
    }
    s->pages[at]->at[doc % WINDOW_DOCS] = shape;
    s->pages[at]->count++;
    s->count++;
    s->bytes += shape_bytes(shape);
    return NULL;
}

void shapes_remove(struct shapes *s, uint32_t doc)
{
    struct page *p = page_at(s, doc);
    struct shape *shape = p == NULL ? NULL : p->at[doc % WINDOW_DOCS];
    if (shape == NULL) return;
    s->count--;
    s->bytes -= shape_bytes(shape);
    shape_free(shape);
    p->at[doc % WINDOW_DOCS] = NULL;
    if (--p->count > 0) return;
    mem_free(MEM_ENGINE, p, sizeof *p);
    s->pages[doc / WINDOW_DOCS] = NULL;
    s->bytes -= mem_good_size(sizeof *p);
}

void shapes_move(struct shapes *s, uint32_t doc)
{
    struct page *p = page_at(s, doc);
    struct shape *shape = p == NULL ? NULL : p->at[doc % WINDOW_DOCS];
    if (shape != NULL) p->at[doc % WINDOW_DOCS] = mem_move(shape, shape_bytes(shape));
}

bool shapes_free_some(struct shapes *s)
{
    uint32_t base = next_page(s, 0);
    for (uint32_t i = 0; base != NO_DOC && i < WINDOW_DOCS; i++)
        shapes_remove(s, base + i);
    if (base != NO_DOC) return true;
    mem_free(MEM_ENGINE, s->pages, s->cap * sizeof *s->pages);
    mem_free(MEM_ENGINE, s, sizeof *s);
    return false;
}

uint64_t shapes_bytes(const struct shapes *s)
{
    return sizeof *s + s->bytes + s->cap * sizeof *s->pages;
}

/* ---- Query nodes */

/* Limits the edge comparisons for one window, since a query cannot pause inside a window. It is
 * enough to test a full window of points against the largest polygon. */
#define WINDOW_STEPS_MAX 17000000

struct shapes_leaf {
    struct leaf part;
    const struct shapes *shapes;
    enum shape_relation relation;
    struct shape *shape;
    bool *too_costly;
};

static void look(struct leaf *part, struct doc_window *w)
{
    const struct shapes_leaf *q = (const struct shapes_leaf *)part;
    const struct page *p = page_at(q->shapes, w->base);
    int64_t steps_left = WINDOW_STEPS_MAX;
    for (uint32_t i = 0; p != NULL && i < WINDOW_DOCS && !*q->too_costly; i++) {
        uint64_t bit = UINT64_C(1) << i % 64;
        if (p->at[i] == NULL || (w->among != NULL && (w->among[i / 64] & bit) == 0)) continue;
        if (shape_relates(p->at[i], q->relation, q->shape, &steps_left)) w->bits[i / 64] |= bit;
        *q->too_costly = steps_left < 0;
    }
}

static uint32_t next(struct leaf *part, uint32_t base)
{
    return next_page(((const struct shapes_leaf *)part)->shapes, base);
}

/* Reports all shapes as possible matches, so that an AND evaluates this expensive node last. */
static uint64_t estimate(const struct leaf *part)
{
    return ((const struct shapes_leaf *)part)->shapes->count;
}

static void part_free(struct leaf *part)
{
    shape_free(((struct shapes_leaf *)part)->shape);
    mem_free(MEM_EXEC, part, sizeof(struct shapes_leaf));
}

struct leaf *shapes_leaf(struct shapes *s, enum shape_relation relation, struct bytes wkt,
                         bool *too_costly, const char **error_out)
{
    static const struct part_ops ops = {
        .look = look, .next = next, .estimate = estimate, .free = part_free};
    struct shape *shape = shape_read(wkt, s->spherical, MEM_EXEC, error_out);
    if (shape == NULL) return NULL;
    struct shapes_leaf *q = mem_alloc(MEM_EXEC, sizeof *q);
    *q = (struct shapes_leaf){{&ops}, s, relation, shape, too_costly};
    return &q->part;
}
