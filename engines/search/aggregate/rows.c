#include "engines/search/aggregate/rows.h"

#include <stdlib.h>

void rows_add(struct rows *rows, struct value *one, struct arena *arena)
{
    if (rows->count == rows->cap) {
        uint32_t cap = rows->cap == 0 ? 64 : rows->cap * 2;
        struct value **v = arena_alloc(arena, cap * sizeof *v);
        if (rows->count > 0) memcpy(v, rows->v, rows->count * sizeof *v);
        rows->v = v;
        rows->cap = cap;
    }
    rows->v[rows->count++] = one;
}

/* ---- steps of one row each */

bool steps_take(const struct step *from, const struct step *to, struct value *one,
                struct arena *arena, struct buf *why)
{
    for (const struct step *s = from; s != to; s = s->next) {
        struct value v;
        if (!expr_eval(s->expr, one, arena, &v, why)) return false;
        if (s->kind == STEP_APPLY)
            one[s->column] = v;
        else if (!value_is_true(&v))
            return false;
    }
    return true;
}

static bool take_all(const struct step *s, struct rows *rows, struct arena *arena, struct buf *why)
{
    uint32_t kept = 0;
    for (uint32_t i = 0; i < rows->count; i++) {
        if (steps_take(s, s->next, rows->v[i], arena, why)) rows->v[kept++] = rows->v[i];
        if (why->len > 0) return false;
    }
    rows->count = kept;
    return true;
}

/* ---- orders */

struct placed {
    struct value *one;
    uint32_t place; /* before: equal ones stay as they were */
};

static int by_keys(const void *a, const void *b, void *step)
{
    const struct placed *x = a, *y = b;
    const struct step *s = step;
    for (uint32_t i = 0; i < s->keys_count; i++) {
        const struct value *v = &x->one[s->keys[i].column], *w = &y->one[s->keys[i].column];
        int order = value_compare(v, w);
        /* What is missing comes last either way. */
        bool turns = s->keys[i].descending && !value_is_null(v) && !value_is_null(w);
        if (order != 0) return turns ? -order : order;
    }
    return (x->place > y->place) - (x->place < y->place);
}

void rows_sort(struct rows *rows, const struct step *s)
{
    struct placed *all = mem_alloc(MEM_ENGINE, rows->count * sizeof *all + 1);
    for (uint32_t i = 0; i < rows->count; i++)
        all[i] = (struct placed){.one = rows->v[i], .place = i};
    qsort_r(all, rows->count, sizeof *all, by_keys, (void *)(uintptr_t)s);
    for (uint32_t i = 0; i < rows->count; i++)
        rows->v[i] = all[i].one;
    mem_free(MEM_ENGINE, all, rows->count * sizeof *all + 1);
    if (rows->count > s->count) rows->count = s->count;
}

static void limit(struct rows *rows, const struct step *s)
{
    uint32_t skipped = s->offset < rows->count ? s->offset : rows->count;
    rows->v += skipped;
    rows->cap -= skipped;
    rows->count -= skipped;
    if (rows->count > s->count) rows->count = s->count;
}

static void group(struct rows *rows, const struct step *s, struct arena *arena)
{
    struct groups *g = groups_new(s, arena);
    for (uint32_t i = 0; i < rows->count; i++)
        groups_add(g, rows->v[i]);
    *rows = (struct rows){0};
    groups_finish(g, rows);
    groups_free(g);
}

bool steps_run(const struct step *from, struct rows *rows, uint64_t *total, struct arena *arena,
               struct buf *why)
{
    for (const struct step *s = from; s != NULL; s = s->next) {
        switch (s->kind) {
        case STEP_APPLY:
        case STEP_FILTER:
            if (!take_all(s, rows, arena, why)) return false;
            if (s->kind == STEP_FILTER) *total = rows->count;
            break;
        case STEP_SORT:
            rows_sort(rows, s);
            break;
        case STEP_LIMIT:
            limit(rows, s);
            break;
        case STEP_GROUP:
            group(rows, s, arena);
            *total = rows->count;
            break;
        }
    }
    return true;
}
