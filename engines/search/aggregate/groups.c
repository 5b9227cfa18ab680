/* engines/search/aggregate/groups.c: GROUPBY: a hash table of groups by the bytes of their keys. */
#include "engines/search/aggregate/rows.h"
#include "engines/search/question.h"

#define WIDE_FROM 1024u

struct group {
    uint64_t hash;
    struct bytes key; /* The group's key values, encoded. */
    struct acc *accs;
};
struct crowded {
    struct crowded *next;
    struct bag *bag;
};
struct groups {
    const struct step *step;
    struct arena *arena;
    struct group **all;
    uint32_t count, cap; /* `cap` is a power of two, and there are twice as many slots. */
    uint32_t *slots;     /* The hash table. Each slot holds a group's index + 1. */
    struct buf *key;     /* The key of the group that is being looked up. */
    struct crowded *crowded;
    struct group *last;
};

struct groups *groups_new(const struct step *s, struct arena *arena)
{
    struct groups *g = arena_alloc(arena, sizeof *g);
    *g = (struct groups){.step = s, .arena = arena, .key = &guard_of(arena)->scratch};
    return g;
}

static void enter(struct groups *g, uint32_t number)
{
    uint32_t mask = 2 * g->cap - 1, at = (uint32_t)g->all[number]->hash & mask;
    while (g->slots[at] != 0)
        at = (at + 1) & mask;
    g->slots[at] = number + 1;
}

static void grow(struct groups *g)
{
    uint32_t cap = g->cap == 0 ? 16 : g->cap * 2;
    size_t slots_bytes = 2 * (size_t)cap * sizeof *g->slots;
    g->all = guard_copy(g->arena, g->all, g->count * sizeof *g->all, cap * sizeof *g->all);
    g->slots = guard_copy(g->arena, NULL, slots_bytes, slots_bytes);
    g->cap = cap;
    for (uint32_t i = 0; i < g->count; i++, guard_step(g->arena))
        enter(g, i);
}

static bool is_nearly_full(uint32_t count, uint32_t cap)
{
    return count > LONG_ITEMS && count > cap / 4 * 3;
}

bool groups_need_room(const struct groups *g)
{
    return g->crowded != NULL || is_nearly_full(g->count, g->cap);
}

void groups_make_room(struct groups *g)
{
    if (is_nearly_full(g->count, g->cap)) grow(g);
    for (; g->crowded != NULL; g->crowded = g->crowded->next) {
        struct bag *b = g->crowded->bag;
        if (is_nearly_full(b->count, b->cap)) bag_grow(b, g->arena);
        b->is_crowded = false;
    }
}

static void note_crowded(struct groups *g, struct bag *b)
{
    struct crowded *one = arena_alloc(g->arena, sizeof *one);
    *one = (struct crowded){g->crowded, b};
    g->crowded = one;
    b->is_crowded = true;
}

/* Finds the group, or creates it. */
static struct group *find(struct groups *g, struct bytes key)
{
    uint64_t hash = hash_bytes(key);
    for (uint32_t mask = 2 * g->cap - 1, at = (uint32_t)hash & mask;
         g->cap > 0 && g->slots[at] != 0; at = (at + 1) & mask) {
        struct group *one = g->all[g->slots[at] - 1];
        if (one->hash == hash && bytes_equal(one->key, key)) return one;
    }
    if (g->count == g->cap) grow(g);
    struct group *one = arena_alloc(g->arena, sizeof *one);
    uint8_t *copy = arena_alloc(g->arena, key.len + 1);
    size_t accs = g->step->reducers_count * sizeof *one->accs;
    if (key.len > 0) memcpy(copy, key.data, key.len);
    *one = (struct group){.hash = hash, .key = bytes_view(copy, key.len)};
    one->accs = arena_alloc(g->arena, accs + 1);
    memset(one->accs, 0, accs);
    g->all[g->count] = one;
    enter(g, g->count++);
    return one;
}

/* ---- Adding rows to groups */

static const struct value none;

void groups_add_to(struct groups *g, struct group *one, const struct value *v)
{
    for (uint32_t i = 0; i < g->step->reducers_count; i++) {
        const struct reducer *r = &g->step->reducers[i];
        const struct value *value = r->column == UINT32_MAX ? &none : &v[r->column];
        const struct value *by = r->by == UINT32_MAX ? &none : &v[r->by];
        r->how->add(&one->accs[i], r, value, by, g->arena);
        struct bag *b = &one->accs[i].bag;
        if (unlikely(is_nearly_full(b->count, b->cap)) && !b->is_crowded) note_crowded(g, b);
    }
}

/* Adds the row to its groups, recursing over the GROUPBY keys. A key that is a list puts the row
 * into one group per item. An empty list counts as null. */
static void add_by(struct groups *g, const struct value *v, uint32_t key)
{
    if (key == g->step->keys_count) {
        groups_add_to(g, g->last = find(g, buf_bytes(g->key)), v);
        return;
    }
    const struct value *by = &v[g->step->keys[key].column];
    if (by->kind == VALUE_ITEMS && by->count == 0) by = &none;
    uint32_t items = by->kind == VALUE_ITEMS ? by->count : 1;
    size_t len = g->key->len;
    for (uint32_t i = 0; i < items; i++, guard_step(g->arena)) {
        g->key->len = len;
        value_write(by->kind == VALUE_ITEMS ? &by->items[i] : by, g->key);
        guard_expect(g->arena, g->key->len);
        add_by(g, v, key + 1);
    }
}

bool groups_find_wide(const struct groups *g, const struct value *one)
{
    uint64_t combinations = 1;
    for (uint32_t i = 0; i < g->step->keys_count && combinations <= WIDE_FROM; i++) {
        const struct value *by = &one[g->step->keys[i].column];
        if (by->kind == VALUE_ITEMS && by->count > 0) combinations *= by->count;
    }
    return combinations > WIDE_FROM;
}

struct group *groups_add(struct groups *g, struct value *one)
{
    g->key->len = 0;
    add_by(g, one, 0);
    return g->last;
}

/* ---- Passing groups between shards. */

void groups_write(const struct groups *g, struct buf *out)
{
    write_u32(out, g->count);
    for (uint32_t i = 0; i < g->count; i++, guard_step(g->arena)) {
        paced_room(out, g->all[i]->key.len + ITEM_ROOM);
        write_bytes(out, g->all[i]->key.len == 0 ? BYTES_LIT("") : g->all[i]->key);
        for (uint32_t r = 0; r < g->step->reducers_count; r++)
            acc_write(&g->all[i]->accs[r], out);
        guard_expect(g->arena, out->len);
    }
}

void groups_merge(struct groups *g, struct reader *r)
{
    for (uint32_t left = read_u32(r); left > 0; left--, guard_step(g->arena)) {
        struct group *one = find(g, read_bytes(r));
        for (uint32_t i = 0; i < g->step->reducers_count; i++) {
            const struct reducer *how = &g->step->reducers[i];
            struct acc more;
            acc_read(&more, r, g->arena);
            how->how->merge(&one->accs[i], how, &more, g->arena);
        }
    }
}

void groups_finish(struct groups *g, struct rows *out)
{
    const struct step *s = g->step;
    for (uint32_t i = 0; i < g->count; i++, guard_step(g->arena)) {
        struct group *one = g->all[i];
        struct reader key = {one->key.data, one->key.data + one->key.len};
        struct value *v = arena_alloc(g->arena, s->columns->count * sizeof *v + 1);
        memset(v, 0, s->columns->count * sizeof *v);
        for (uint32_t k = 0; k < s->keys_count; k++)
            v[k] = value_read(&key, g->arena);
        for (uint32_t r = 0; r < s->reducers_count; r++)
            v[s->keys_count + r] =
                s->reducers[r].how->finish(&one->accs[r], &s->reducers[r], g->arena);
        rows_add(out, v, g->arena);
    }
}
