#include "engines/search/aggregate/rows.h"
#include "engines/paced/paced.h"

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

/* ---- Steps that process each row separately */

bool steps_take(const struct step *from, const struct step *to, struct value *one,
                struct arena *arena, struct buf *why)
{
    expr_meter_row();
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
    for (uint32_t i = 0; i < rows->count; i++, guard_step(arena)) {
        if (steps_take(s, s->next, rows->v[i], arena, why)) rows->v[kept++] = rows->v[i];
        if (why->len > 0) return false;
    }
    rows->count = kept;
    return true;
}

/* ---- Sorting and limiting rows. */

struct placed {
    struct value *one;
    uint32_t place; /* The row's former position, which keeps the sort stable. */
};

int rows_compare(const struct value *a, const struct value *b, const struct step *s)
{
    for (uint32_t i = 0; i < s->keys_count; i++) {
        const struct value *v = &a[s->keys[i].column], *w = &b[s->keys[i].column];
        int order = value_compare(v, w);
        /* Missing values sort last, in ascending and in descending order. */
        bool turns = s->keys[i].descending && !value_is_null(v) && !value_is_null(w);
        if (order != 0) return turns ? -order : order;
    }
    return 0;
}

static int by_keys(const void *a, const void *b, void *step)
{
    const struct placed *x = a, *y = b;
    pace();
    int order = rows_compare(x->one, y->one, step);
    return order != 0 ? order : (x->place > y->place) - (x->place < y->place);
}

/* Keeps the first s->count rows. Whenever it has gathered twice as many, it drops the worse half. */
void rows_sort(struct rows *rows, const struct step *s)
{
    uint64_t room = 2 * (uint64_t)s->count + 64;
    uint32_t cap = room < rows->count ? (uint32_t)room : rows->count, count = 0;
    struct placed *best = mem_alloc(MEM_EXEC, cap * sizeof *best + 1);
    const struct value *bar = NULL;
    for (uint32_t i = 0; i < rows->count && s->count > 0; i++, pace()) {
        if (bar == NULL || rows_compare(rows->v[i], bar, s) < 0)
            best[count++] = (struct placed){.one = rows->v[i], .place = i};
        if (count < cap && i + 1 < rows->count) continue;
        qsort_r(best, count, sizeof *best, by_keys, (void *)(uintptr_t)s);
        count = count < s->count ? count : s->count;
        bar = best[count - 1].one;
    }
    for (uint32_t i = 0; i < count; i++)
        rows->v[i] = best[i].one;
    rows->count = count;
    mem_free(MEM_EXEC, best, cap * sizeof *best + 1);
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
    for (uint32_t i = 0; i < rows->count; i++, pace())
        groups_add(g, rows->v[i]);
    *rows = (struct rows){0};
    groups_finish(g, rows);
}

bool step_run(const struct step *s, struct rows *rows, uint64_t *total, struct arena *arena,
              struct buf *why)
{
    /* Checks the limits before sorting: the sort allocates outside the arenas, so it cannot be
     * aborted. */
    for (uint32_t i = 0; s->kind == STEP_SORT && i < rows->count; i++)
        guard_step(arena);
    if (s->kind == STEP_SORT)
        rows_sort(rows, s);
    else if (s->kind == STEP_LIMIT)
        limit(rows, s);
    else if (s->kind == STEP_GROUP)
        group(rows, s, arena);
    else if (!take_all(s, rows, arena, why))
        return false;
    if (s->kind == STEP_FILTER || s->kind == STEP_GROUP) *total = rows->count;
    return true;
}
