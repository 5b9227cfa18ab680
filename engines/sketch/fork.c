/* Copy-on-write forks of filters and count-min sketches, on which a TXN works. A fork has its own
 * header and private copies of the 64-byte lines that it has changed. It reads everything else from
 * the original's planes. If the original changes, the TXN fails with a conflict. */
#include "engines/sketch/bloom.h"
#include "shard/base/hash.h"
#include "shard/ds/table.h"

#define LINE_BYTES 64u

struct sketch_fork {
    struct table lines;
    uint32_t borrowed; /* The number of leading planes that belong to the original sketch. */
};

struct line {
    uint64_t place; /* Identifies the line by its plane and its index in that plane. */
    uint8_t data[LINE_BYTES];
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
    uint64_t start = at - at % LINE_BYTES, place = start / LINE_BYTES * SKETCH_PLANES_MAX + plane;
    if (plane >= s->fork->borrowed) return p->data + at;
    struct line *l = table_find(&s->fork->lines, hash_of(&place), name_of(&place), name_of, NULL);
    if (l != NULL || !changes) return l != NULL ? l->data + at % LINE_BYTES : p->data + at;
    l = mem_alloc(MEM_ENGINE, sizeof *l);
    l->place = place;
    memcpy(l->data, p->data + start, p->bytes - start < LINE_BYTES ? p->bytes - start : LINE_BYTES);
    if (!table_insert(&s->fork->lines, hash_of(l), l, hash_of, NULL)) mem_die(sizeof *l);
    sketch_of(&s->value)->bytes += sizeof *l;
    return l->data + at % LINE_BYTES;
}

static void *copy_of(struct sketch *s, const void *from, size_t bytes)
{
    s->bytes += bytes;
    return memcpy(mem_alloc(MEM_ENGINE, bytes), from, bytes);
}

void sketch_fork(struct engine_value *to, const struct engine_value *origin)
{
    const size_t from = offsetof(struct sketch, has_head);
    const struct sketch *o = sketch_of(origin);
    struct sketch *s = sketch_of(to);
    if (s->fork == NULL) {
        memcpy((uint8_t *)s + from, (const uint8_t *)o + from, s->kind->size - from);
        s->bytes = 0;
        s->planes = copy_of(s, o->planes, o->planes_count * sizeof *o->planes);
        s->fork = mem_zalloc(MEM_ENGINE, sizeof *s->fork);
        s->fork->borrowed = o->planes_count;
        struct bloom *b = s->kind == &bloom_kind ? (struct bloom *)s : NULL;
        if (b != NULL) b->layers = copy_of(s, b->layers, b->chain.layers * sizeof *b->layers);
    }
    assert(s->fork->borrowed == o->planes_count);
    for (uint32_t i = 0; i < o->planes_count; i++)
        s->planes[i].data = o->planes[i].data;
}

bool sketch_may_fork(const struct engine_value *v)
{
    return (v->type == &sketch_types[TYPE_BLOOM] || v->type == &sketch_types[TYPE_CUCKOO] ||
            v->type == &sketch_types[TYPE_COUNTS]) &&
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
