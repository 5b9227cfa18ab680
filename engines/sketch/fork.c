/* Copy-on-write forks of filters and sketches, on which a TXN works. A fork has its own
 * header and private copies of the 64-byte lines that it has changed. It reads everything else from
 * the original's planes. If the original changes, the TXN fails with a conflict. */
#include "engines/sketch/sketch.h"
#include "shard/base/hash.h"
#include "shard/ds/table.h"

struct sketch_fork {
    struct table lines;
    uint32_t borrowed; /* The number of leading planes that belong to the original sketch. */
};

struct line {
    uint64_t place; /* Identifies the line by its plane and its index in that plane. */
    uint8_t data[SKETCH_LINE_BYTES];
};

static struct bytes name_of(const void *line)
{
    return bytes_view(&((const struct line *)line)->place, sizeof(uint64_t));
}

static uint64_t hash_of(const void *line)
{
    return hash_bytes(name_of(line));
}

uint8_t *sketch__in_fork(const struct sketch *s, uint32_t plane, uint64_t at, bool changes)
{
    const struct plane *p = &s->planes[plane];
    uint64_t start = at - at % SKETCH_LINE_BYTES,
             place = start / SKETCH_LINE_BYTES * SKETCH_PLANES_MAX + plane;
    if (plane >= s->fork->borrowed) return p->data + at;
    struct line *l = table_find(&s->fork->lines, hash_of(&place), name_of(&place), name_of, NULL);
    if (l != NULL || !changes) return l != NULL ? l->data + at % SKETCH_LINE_BYTES : p->data + at;
    l = mem_alloc(MEM_ENGINE, sizeof *l);
    l->place = place;
    memcpy(l->data, p->data + start,
           p->bytes - start < SKETCH_LINE_BYTES ? p->bytes - start : SKETCH_LINE_BYTES);
    if (!table_insert(&s->fork->lines, hash_of(l), l, hash_of, NULL)) mem_die(sizeof *l);
    mem_recount(&sketch_of(&s->value)->bytes, 0, sizeof *l);
    return l->data + at % SKETCH_LINE_BYTES;
}

bool sketch_try_fork(struct engine_value *to, const struct engine_value *origin)
{
    const size_t from = offsetof(struct sketch, has_head);
    const struct sketch *o = sketch_of(origin);
    struct sketch *s = sketch_of(to);
    bool is_new = s->fork == NULL;
    if (is_new) {
        memcpy((uint8_t *)s + from, (const uint8_t *)o + from, s->kind->size - from);
        size_t bytes = o->planes_count * sizeof *o->planes;
        s->bytes = 0;
        mem_recount(&s->bytes, 0, bytes);
        if (bytes > 0) s->planes = memcpy(mem_alloc(MEM_ENGINE, bytes), o->planes, bytes);
        s->fork = mem_zalloc(MEM_ENGINE, sizeof *s->fork);
        s->fork->borrowed = o->planes_count;
    }
    assert(s->fork->borrowed == o->planes_count);
    for (uint32_t i = 0; i < o->planes_count; i++)
        s->planes[i].data = o->planes[i].data;
    return s->kind->fork_head == NULL || s->kind->fork_head(s, o, is_new);
}

bool sketch_may_fork(const struct engine_value *v)
{
    return v->type->id >= sketch_types[0].id && v->type->id <= sketch_types[SKETCH_TYPES - 1].id &&
           sketch_of(v)->has_head;
}

static void free_line(void *sketch, void *line)
{
    sketch_release(sketch, line, sizeof(struct line));
}

void sketch__end_fork(struct sketch *s)
{
    while (table_drain(&s->fork->lines, UINT32_MAX, free_line, s))
        continue;
    for (uint32_t i = 0; i < s->fork->borrowed; i++)
        s->planes[i].data = NULL;
    mem_free(MEM_ENGINE, s->fork, sizeof *s->fork);
    s->fork = NULL;
}
