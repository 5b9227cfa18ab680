/* engines/graph/value/list_edits.c: the functions `list.…`, each of which returns a modified copy
 * of a list. They run on the query's stack. */
#include "engines/graph/value/value_priv.h"

/* The list.… functions accept a null list, but not a null option. */
static bool check_option(struct gctx *c, const char *name, const struct gvalue *arg, uint32_t type)
{
    return arg->type != GV_NULL || gv__mismatch(c, name, type, *arg);
}

/* Copies `list`, with the items of `added` in place of `removed` items at `at`. */
static bool splice(struct gctx *c, struct gvalue list, uint32_t at, uint32_t removed,
                   struct gvalue added, struct gvalue *out)
{
    size_t len = (size_t)list.len - removed + added.len, size = sizeof *list.items;
    struct gvalue *items = gv__alloc(c, len, size);
    if (items == NULL) return false;
    uint32_t rest = list.len - at - removed;
    if ((at > 0 && !gv__fill(c, items, list.items, at * size)) ||
        (added.len > 0 && !gv__fill(c, items + at, added.items, added.len * size)) ||
        (rest > 0 && !gv__fill(c, items + at + added.len, list.items + at + removed, rest * size)))
        return false;
    *out = gv_list(items, (uint32_t)len);
    return gv_nest(c, out);
}

/* Gives the distinct items of `list` that are not in `known`, in their order. */
static bool new_items(struct gctx *c, struct gvalue known, struct gvalue list, struct gvalue *out)
{
    size_t total = (size_t)known.len + list.len, slot_count = 4;
    while (slot_count < 2 * total)
        slot_count *= 2;
    struct gvalue *items = gv__alloc(c, list.len, sizeof *items);
    const struct gvalue **slots = gctx_alloc(c, slot_count * sizeof *slots);
    if (items == NULL || slots == NULL) return false;
    for (size_t i = 0; i < slot_count; i++) {
        if (i % 16 == 0 && !gctx_work(c, 1)) return false;
        slots[i] = NULL;
    }
    uint32_t count = 0;
    for (size_t i = 0; i < total && gctx_work(c, 2); i++) {
        const struct gvalue *v = i < known.len ? &known.items[i] : &list.items[i - known.len];
        size_t at = gv_hash(c, *v) & (slot_count - 1);
        while (slots[at] != NULL && gv_order(c, *slots[at], *v) != 0 && !c->failed)
            at = (at + 1) & (slot_count - 1);
        if (slots[at] != NULL) continue;
        slots[at] = v;
        if (i >= known.len) items[count++] = *v;
    }
    *out = gv_list(items, count);
    return !c->failed && gv_nest(c, out);
}

GFUNCTION(fn_dedup)
{
    return new_items(c, gv_list(NULL, 0), args[0], out);
}

GFUNCTION(fn_remove)
{
    for (uint32_t i = 1; i < count; i++)
        if (!check_option(c, "list.remove", &args[i], T_INT)) return false;
    int64_t len = args[0].len, removed = count > 2 ? args[2].i : 1;
    int64_t at = args[1].i < 0 ? args[1].i + len : args[1].i;
    if (args[0].type == GV_NULL || at < 0 || at >= len || removed <= 0) return result(out, args[0]);
    return splice(c, args[0], (uint32_t)at, (uint32_t)(removed < len - at ? removed : len - at),
                  gv_list(NULL, 0), out);
}

/* `repeats` is NULL if that argument was omitted. An index of -1 means after the last item. */
static bool insert(struct gctx *c, const char *name, struct gvalue list, struct gvalue index,
                   struct gvalue added, const struct gvalue *repeats, struct gvalue *out)
{
    if (index.type != GV_INT) return gv__mismatch(c, name, T_INT, index);
    if (repeats != NULL && repeats->type != GV_BOOL) return gv__mismatch(c, name, T_BOOL, *repeats);
    int64_t at = index.i < 0 ? index.i + list.len + 1 : index.i;
    if (list.type == GV_NULL || added.type == GV_NULL || at < 0 || at > list.len)
        return result(out, list);
    if (repeats != NULL && !repeats->b && !new_items(c, list, added, &added)) return false;
    return splice(c, list, (uint32_t)at, 0, added, out);
}

GFUNCTION(fn_insert)
{
    struct gvalue added = args[2].type == GV_NULL ? args[2] : gv_list(&args[2], 1);
    return insert(c, "list.insert", args[0], args[1], added, count > 3 ? &args[3] : NULL, out);
}

GFUNCTION(fn_insert_list)
{
    return insert(c, "list.insertListElements", args[0], args[2], args[1],
                  count > 3 ? &args[3] : NULL, out);
}

/* Merges neighbouring sorted runs of `width` items. */
static void merge_runs(struct gctx *c, const struct gvalue *from, struct gvalue *to, size_t len,
                       size_t width, int sign)
{
    for (size_t start = 0; start < len && !c->failed; start += 2 * width) {
        size_t middle = start + width < len ? start + width : len;
        size_t end = middle + width < len ? middle + width : len;
        for (size_t a = start, b = middle, at = start; at < end && gctx_work(c, 1); at++) {
            bool takes_a = b == end || (a < middle && sign * gv_order(c, from[a], from[b]) <= 0);
            to[at] = from[takes_a ? a++ : b++];
        }
    }
}

GFUNCTION(fn_sort)
{
    if (count > 1 && !check_option(c, "list.sort", &args[1], T_BOOL)) return false;
    size_t len = args[0].len;
    *out = args[0];
    if (len < 2) return true;
    struct gvalue *a = gv__alloc(c, len, sizeof *a), *b = gv__alloc(c, len, sizeof *b);
    if (a == NULL || b == NULL) return false;
    for (size_t width = 1; width < len && !c->failed; width *= 2) {
        struct gvalue *to = out->items == a ? b : a;
        merge_runs(c, out->items, to, len, width, count > 1 && !args[1].b ? -1 : 1);
        out->items = to;
    }
    return !c->failed;
}

const struct gfunction gv__list_edit_functions[] = {
    {"list.dedup", 1, 1, {T_LIST}, T_LIST, .run = fn_dedup},
    {"list.remove", 2, 3, {T_LIST, T_INT, T_INT}, T_LIST, .takes_null = true, .run = fn_remove},
    {"list.insert", 3, 4, {T_LIST, T_INT}, T_LIST, .takes_null = true, .run = fn_insert},
    {"list.insertListElements",
     3,
     4,
     {T_LIST, T_LIST},
     T_LIST,
     .takes_null = true,
     .run = fn_insert_list},
    {"list.sort", 1, 2, {T_LIST, T_BOOL}, T_LIST, .takes_null = true, .run = fn_sort},
    {0},
};
