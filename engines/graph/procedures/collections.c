/* engines/graph/procedures/collections.c: growing arrays, a hash set with linear probing, a binary heap. */
#include "engines/graph/procedures/collections.h"

#define STEP_BYTES 8192
#define ITEMS_MIN 16

/* Returns a block whose first `used` bytes are copied from `source`, or zeroed. */
static void *filled(struct gctx *c, struct gpool *pool, size_t bytes, const uint8_t *source,
                    size_t used)
{
    uint8_t *block = pool != NULL ? gpool_alloc(c, pool, bytes) : gctx_alloc(c, bytes);
    for (size_t at = 0; block != NULL && at < used; at += STEP_BYTES) {
        size_t step = used - at < STEP_BYTES ? used - at : STEP_BYTES;
        if (source != NULL)
            memcpy(block + at, source + at, step);
        else
            memset(block + at, 0, step);
        if (!gctx_work(c, step / 32)) return NULL;
    }
    return block;
}

void *garray_zeroed(struct gctx *c, struct gpool *pool, size_t count, size_t size)
{
    return filled(c, pool, count * size, NULL, count * size);
}

void *garray_grow(struct gctx *c, struct gpool *pool, void *items, uint32_t count, size_t size)
{
    if (count == 0) return filled(c, pool, ITEMS_MIN * size, NULL, 0);
    bool full = count >= ITEMS_MIN && (count & (count - 1)) == 0;
    return full ? filled(c, pool, size * count * 2, items, size * count) : items;
}

static uint32_t *slot_of(const struct gidset *s, uint32_t id)
{
    for (size_t at = id * UINT64_C(0x9e3779b97f4a7c15) >> (__builtin_clzl(s->slot_count) + 1);;
         at++) {
        uint32_t *slot = &s->slots[at & (s->slot_count - 1)];
        if (*slot == 0 || s->items[*slot - 1].id == id) return slot;
    }
}

struct gid *gidset_find(const struct gidset *s, uint32_t id)
{
    uint32_t position = s->count > 0 ? *slot_of(s, id) : 0;
    return position > 0 ? &s->items[position - 1] : NULL;
}

struct gid *gidset_add(struct gctx *c, struct gidset *s, uint32_t id)
{
    if (!gctx_work(c, 2)) return NULL;
    struct gid *found = gidset_find(s, id);
    if (found != NULL) return found;
    s->items = garray_grow(c, s->pool, s->items, s->count, sizeof *s->items);
    if (s->items == NULL) return NULL;
    if (s->count >= s->slot_count / 2) {
        s->slot_count = 2 * (s->count > 0 ? s->slot_count : ITEMS_MIN);
        s->slots = garray_zeroed(c, s->pool, s->slot_count, sizeof *s->slots);
        if (s->slots == NULL) return NULL;
        for (uint32_t i = 0; i < s->count; i++) {
            if (!gctx_work(c, 2)) return NULL;
            *slot_of(s, s->items[i].id) = i + 1;
        }
    }
    s->items[s->count] = (struct gid){.id = id};
    *slot_of(s, id) = s->count + 1;
    return &s->items[s->count++];
}

static bool before(const struct gqueued *a, const struct gqueued *b)
{
    if (a->first != b->first) return a->first < b->first;
    return a->second != b->second ? a->second < b->second : a->third < b->third;
}

bool gqueue_push(struct gctx *c, struct gqueue *q, struct gqueued item)
{
    if (q->count == q->count_max)
        q->items = garray_grow(c, q->pool, q->items, q->count_max++, sizeof item);
    if (q->items == NULL) return false;
    size_t at = q->count++;
    for (; at > 0 && before(&item, &q->items[(at - 1) / 2]); at = (at - 1) / 2)
        q->items[at] = q->items[(at - 1) / 2];
    q->items[at] = item;
    return gctx_work(c, 2);
}

bool gqueue_pop(struct gctx *c, struct gqueue *q, struct gqueued *out)
{
    if (q->count == 0 || c->failed || !gctx_work(c, 10)) return false;
    *out = q->items[0];
    struct gqueued last = q->items[--q->count];
    size_t at = 0;
    for (size_t child = 1; child < q->count; at = child, child = 2 * at + 1) {
        if (child + 1 < q->count && before(&q->items[child + 1], &q->items[child])) child++;
        if (!before(&q->items[child], &last)) break;
        q->items[at] = q->items[child];
    }
    q->items[at] = last;
    return true;
}
