/* engines/search/field/shapes.c: the shapes of a GEOSHAPE field by document, on the thread of their shard. A query compares each
 * shape of a window with its own, most of them only by the circles around them (geometry.c). */
#include "engines/search/field/docmap.h"
#include "engines/search/field/geometry.h"
#include "engines/search/field/lap.h"
#include "shard/base/mem.h"

struct shapes {
    bool spherical;
    struct docmap by_doc;
    uint64_t bytes;
};

struct shapes *shapes_new(bool spherical)
{
    struct shapes *s = mem_zalloc(MEM_ENGINE, sizeof *s);
    s->spherical = spherical;
    return s;
}

static struct shape **shape_of(const struct shapes *s, uint32_t doc)
{
    return docmap_find(&s->by_doc, &docmap_pointers, doc);
}

const char *shapes_put(struct shapes *s, uint32_t doc, struct bytes wkt)
{
    const char *error;
    struct shape *shape = shape_read(wkt, s->spherical, MEM_ENGINE, &error);
    if (shape == NULL) return error;
    docmap_put(&s->by_doc, &docmap_pointers, doc, &shape);
    s->bytes += shape_bytes(shape);
    return NULL;
}

void shapes_remove(struct shapes *s, uint32_t doc)
{
    struct shape *shape = *shape_of(s, doc);
    if (shape == NULL) return;
    docmap_remove(&s->by_doc, &docmap_pointers, doc);
    s->bytes -= shape_bytes(shape);
    shape_free(shape);
}

void shapes_move(struct shapes *s, uint32_t doc)
{
    struct shape **shape = shape_of(s, doc);
    if (*shape != NULL) *shape = mem_move(*shape, shape_bytes(*shape));
}

bool shapes_free_some(struct shapes *s)
{
    uint32_t base = docmap_next(&s->by_doc, 0);
    for (uint32_t i = 0; base != NO_DOC && i < WINDOW_DOCS; i++)
        shapes_remove(s, base + i);
    if (base != NO_DOC) return true;
    docmap_free(&s->by_doc, &docmap_pointers);
    mem_free(MEM_ENGINE, s, sizeof *s);
    return false;
}

uint64_t shapes_bytes(const struct shapes *s)
{
    return sizeof *s + s->bytes + s->by_doc.bytes;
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
    const struct docmap_page *p = docmap_page(&q->shapes->by_doc, w->base);
    int64_t steps_left = WINDOW_STEPS_MAX;
    for (uint32_t i = 0; p != NULL && i < WINDOW_WORDS; i++) {
        struct docmap_group g = docmap_group(p, i);
        struct shape **shape = (struct shape **)p->cells + g.first;
        for (; g.bits != 0 && !*q->too_costly; g.bits &= g.bits - 1, shape++) {
            uint64_t bit = g.bits & -g.bits;
            if (*shape == NULL || (w->among != NULL && (w->among[i] & bit) == 0)) continue;
            if (shape_relates(*shape, q->relation, q->shape, &steps_left)) w->bits[i] |= bit;
            *q->too_costly = steps_left < 0;
        }
    }
}

static uint32_t next(struct leaf *part, uint32_t base)
{
    return docmap_next(&((const struct shapes_leaf *)part)->shapes->by_doc, base);
}

/* Reports all shapes as possible matches, so that an AND evaluates this expensive node last. */
static uint64_t estimate(const struct leaf *part)
{
    return ((const struct shapes_leaf *)part)->shapes->by_doc.count;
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
