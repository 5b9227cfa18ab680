#include "engines/search/field/docset.h"

#include <string.h>

#include "engines/search/field/lap.h"
#include "shard/base/mem.h"

#define BITS_CAP (DOCSET_LIST_MAX + 1)
#define BITS_BYTES (WINDOW_WORDS * sizeof(uint64_t))

static size_t room_bytes(const struct docset_chunk *c)
{
    return c->cap == 0 ? 0 : c->cap == BITS_CAP ? BITS_BYTES : c->cap * sizeof *c->list;
}

static uint16_t *list_of(struct docset_chunk *c)
{
    return c->cap == 0 ? c->few : c->list;
}

void docset_free(struct docset *s)
{
    for (uint32_t i = 0; i < s->count; i++)
        if (s->chunks[i].cap > 0)
            mem_free(MEM_ENGINE, s->chunks[i].list, room_bytes(&s->chunks[i]));
    mem_free(MEM_ENGINE, s->chunks, s->cap * sizeof *s->chunks);
    *s = (struct docset){0};
}

void docset_compact(struct docset *s, struct lap_step *step)
{
    if (step->from == 0) s->chunks = mem_move(s->chunks, s->cap * sizeof *s->chunks);
    for (uint32_t i = step->from, end = lap_parts_end(step, s->count); i < end; i++) {
        struct docset_chunk *c = &s->chunks[i];
        if (c->cap > 0) c->list = mem_move(c->list, room_bytes(c));
    }
}

/* Returns the index of the first chunk at or after `window`. The end is checked first, since most
 * documents are added there. */
static uint32_t find(const struct docset *s, uint32_t window)
{
    uint32_t from = 0, to = s->count;
    if (to > 0 && s->chunks[to - 1].window < window) return to;
    while (from < to) {
        uint32_t middle = from + (to - from) / 2;
        if (s->chunks[middle].window < window)
            from = middle + 1;
        else
            to = middle;
    }
    return from;
}

static struct docset_chunk *make_chunk(struct docset *s, uint32_t at, uint32_t window)
{
    if (s->count == s->cap) {
        uint32_t cap = s->cap == 0 ? 1 : s->cap * 2;
        s->chunks =
            mem_resize(MEM_ENGINE, s->chunks, s->cap * sizeof *s->chunks, cap * sizeof *s->chunks);
        s->bytes += (cap - s->cap) * sizeof *s->chunks;
        s->cap = cap;
    }
    memmove(s->chunks + at + 1, s->chunks + at, (s->count - at) * sizeof *s->chunks);
    s->count++;
    s->chunks[at] = (struct docset_chunk){.window = window};
    return &s->chunks[at];
}

static void to_bits(struct docset_chunk *c)
{
    uint64_t *bits = mem_zalloc(MEM_ENGINE, BITS_BYTES);
    for (uint32_t i = 0; i < c->count; i++)
        bits[c->list[i] / 64] |= UINT64_C(1) << c->list[i] % 64;
    mem_free(MEM_ENGINE, c->list, room_bytes(c));
    c->bits = bits;
    c->cap = BITS_CAP;
}

static void grow(struct docset *s, struct docset_chunk *c)
{
    size_t was = room_bytes(c);
    if (c->cap == DOCSET_LIST_MAX) {
        to_bits(c);
    } else {
        uint16_t cap = c->cap == 0 ? 2 * DOCSET_INLINE : (uint16_t)(c->cap * 2);
        uint16_t *list = mem_alloc(MEM_ENGINE, cap * sizeof *list);
        memcpy(list, list_of(c), c->count * sizeof *list);
        if (c->cap > 0) mem_free(MEM_ENGINE, c->list, was);
        c->list = list;
        c->cap = cap;
    }
    s->bytes += room_bytes(c) - was;
}

/* Returns the position at which the document is stored or would be inserted. */
static uint32_t place(const uint16_t *list, uint32_t count, uint16_t doc)
{
    uint32_t i = count;
    while (i > 0 && list[i - 1] >= doc)
        i--;
    return i;
}

void docset_add(struct docset *s, uint32_t doc)
{
    uint32_t window = doc / WINDOW_DOCS, at = find(s, window);
    uint16_t in = (uint16_t)(doc % WINDOW_DOCS);
    struct docset_chunk *c = at < s->count && s->chunks[at].window == window
                                 ? &s->chunks[at]
                                 : make_chunk(s, at, window);
    if (c->cap != BITS_CAP) {
        uint32_t i = place(list_of(c), c->count, in);
        if (i < c->count && list_of(c)[i] == in) return;
        if (c->count == (c->cap == 0 ? DOCSET_INLINE : c->cap)) grow(s, c);
        if (c->cap != BITS_CAP) {
            uint16_t *list = list_of(c);
            memmove(list + i + 1, list + i, (c->count - i) * sizeof *list);
            list[i] = in;
            c->count++;
            s->docs++;
            return;
        }
    }
    uint64_t bit = UINT64_C(1) << in % 64;
    if (c->bits[in / 64] & bit) return;
    c->bits[in / 64] |= bit;
    c->count++;
    s->docs++;
}

static void drop_chunk(struct docset *s, uint32_t at)
{
    struct docset_chunk *c = &s->chunks[at];
    s->bytes -= room_bytes(c);
    if (c->cap > 0) mem_free(MEM_ENGINE, c->list, room_bytes(c));
    s->count--;
    memmove(c, c + 1, (s->count - at) * sizeof *c);
    if (s->count > 0) return;
    mem_free(MEM_ENGINE, s->chunks, s->cap * sizeof *s->chunks);
    *s = (struct docset){0};
}

void docset_remove(struct docset *s, uint32_t doc)
{
    uint32_t window = doc / WINDOW_DOCS, at = find(s, window);
    uint16_t in = (uint16_t)(doc % WINDOW_DOCS);
    if (at == s->count || s->chunks[at].window != window) return;
    struct docset_chunk *c = &s->chunks[at];
    if (c->cap == BITS_CAP) {
        uint64_t bit = UINT64_C(1) << in % 64;
        if (!(c->bits[in / 64] & bit)) return;
        c->bits[in / 64] &= ~bit;
    } else {
        uint16_t *list = list_of(c);
        uint32_t i = place(list, c->count, in);
        if (i == c->count || list[i] != in) return;
        memmove(list + i, list + i + 1, (c->count - i - 1u) * sizeof *list);
    }
    s->docs--;
    if (--c->count == 0) drop_chunk(s, at);
}

bool docset_has(const struct docset *s, uint32_t doc)
{
    uint32_t window = doc / WINDOW_DOCS, at = find(s, window);
    uint16_t in = (uint16_t)(doc % WINDOW_DOCS);
    if (at == s->count || s->chunks[at].window != window) return false;
    struct docset_chunk *c = &s->chunks[at];
    if (c->cap == BITS_CAP) return (c->bits[in / 64] >> in % 64 & 1) != 0;
    uint32_t i = place(list_of(c), c->count, in);
    return i < c->count && list_of(c)[i] == in;
}

void docset_chunk_look(struct docset_chunk *c, uint64_t *bits)
{
    if (c->cap == BITS_CAP) {
        for (uint32_t i = 0; i < WINDOW_WORDS; i++)
            bits[i] |= c->bits[i];
        return;
    }
    const uint16_t *list = list_of(c);
    for (uint32_t i = 0; i < c->count; i++)
        bits[list[i] / 64] |= UINT64_C(1) << list[i] % 64;
}

void docset_look(const struct docset *s, struct doc_window *w)
{
    uint32_t window = w->base / WINDOW_DOCS, at = find(s, window);
    if (at < s->count && s->chunks[at].window == window) docset_chunk_look(&s->chunks[at], w->bits);
}

uint32_t docset_next(const struct docset *s, uint32_t base)
{
    uint32_t at = find(s, base / WINDOW_DOCS);
    return at == s->count ? NO_DOC : s->chunks[at].window * WINDOW_DOCS;
}
