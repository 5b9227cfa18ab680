/* engines/search/aggregate/reduce.c: the reducers of GROUPBY, which compute one value from the rows
 * of a group. */
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "engines/paced/paced.h"
#include "engines/search/aggregate/rows.h"

/* ---- Bags: growable collections of values */

static uint64_t hash_value(const struct value *v)
{
    char tmp[VALUE_TEXT_MAX];
    return hash_bytes(value_as_text(v, tmp));
}

static bool is_same(const struct value *a, const struct value *b)
{
    char x[VALUE_TEXT_MAX], y[VALUE_TEXT_MAX];
    return bytes_equal(value_as_text(a, x), value_as_text(b, y));
}

static void bag_enter(struct bag *b, uint32_t number)
{
    uint32_t mask = b->slots_cap - 1, at = (uint32_t)hash_value(&b->v[number]) & mask;
    while (b->slots[at] != 0)
        at = (at + 1) & mask;
    b->slots[at] = number + 1;
}

static bool bag_has(const struct bag *b, const struct value *v)
{
    if (b->slots_cap == 0) return false;
    uint32_t mask = b->slots_cap - 1;
    for (uint32_t at = (uint32_t)hash_value(v) & mask; b->slots[at] != 0; at = (at + 1) & mask)
        if (is_same(&b->v[b->slots[at] - 1], v)) return true;
    return false;
}

void bag_grow(struct bag *b, struct arena *arena)
{
    uint32_t cap = b->cap == 0 ? 4 : b->cap * 2;
    b->v = guard_copy(arena, b->v, b->count * sizeof *b->v, cap * sizeof *b->v);
    b->cap = cap;
    if (!b->is_distinct) return;
    b->slots_cap = 2 * cap;
    size_t bytes = b->slots_cap * sizeof *b->slots;
    b->slots = guard_copy(arena, NULL, bytes, bytes);
    for (uint32_t i = 0; i < b->count; i++, pace())
        bag_enter(b, i);
}

static void bag_add(struct bag *b, const struct value *v, bool distinct, struct arena *arena)
{
    if (distinct && bag_has(b, v)) return;
    b->is_distinct = distinct;
    if (b->count == b->cap) bag_grow(b, arena);
    b->v[b->count++] = value_copy(v, arena);
    if (distinct) bag_enter(b, b->count - 1);
}

static void merge_bag(struct bag *to, const struct bag *from, bool distinct, struct arena *arena)
{
    for (uint32_t i = 0; i < from->count; i++, pace())
        bag_add(to, &from->v[i], distinct, arena);
}

/* ---- Passing reducers between shards. */

void acc_write(const struct acc *a, struct buf *out)
{
    write_double(out, a->count);
    write_double(out, a->sum);
    write_double(out, a->spread);
    value_write(&a->best, out);
    value_write(&a->by, out);
    write_u32(out, a->bag.count);
    for (uint32_t i = 0; i < a->bag.count; i++, pace()) {
        paced_room(out, ITEM_ROOM);
        value_write(&a->bag.v[i], out);
    }
}

void acc_read(struct acc *a, struct reader *r, struct arena *arena)
{
    *a = (struct acc){0};
    a->count = read_double(r);
    a->sum = read_double(r);
    a->spread = read_double(r);
    a->best = value_read(r, arena);
    a->by = value_read(r, arena);
    a->bag.count = a->bag.cap = read_u32(r);
    a->bag.v = arena_alloc(arena, a->bag.count * sizeof *a->bag.v + 1);
    for (uint32_t i = 0; i < a->bag.count; i++, pace())
        a->bag.v[i] = value_read(r, arena);
}

/* ---- Numeric reducers */

#define ADD                                                                                        \
    struct acc *a, const struct reducer *r, const struct value *v, const struct value *by,         \
        struct arena *arena
#define MERGE struct acc *a, const struct reducer *r, const struct acc *b, struct arena *arena
#define FINISH struct acc *a, const struct reducer *r, struct arena *arena
#define UNUSED (void)r, (void)arena

static void add_row(ADD)
{
    UNUSED, (void)v, (void)by;
    a->count++;
}

static void merge_counts(MERGE)
{
    UNUSED;
    a->count += b->count;
}

static struct value finish_count(FINISH)
{
    UNUSED;
    return value_number(a->count);
}

/* Merges the count, sum and sum of squared deviations of `b` into `a`, by Chan's parallel variance
 * algorithm. */
static void join_numbers(struct acc *a, const struct acc *b)
{
    double count = a->count + b->count;
    if (b->count == 0) return;
    double apart = b->sum / b->count - (a->count == 0 ? 0 : a->sum / a->count);
    a->spread += b->spread + (a->count == 0 ? 0 : apart * apart * a->count * b->count / count);
    a->sum += b->sum;
    a->count = count;
}

static void add_number(ADD)
{
    double x;
    UNUSED, (void)by;
    if (!value_as_number(v, &x)) return;
    double apart = x * a->count - a->sum; /* x's distance from the mean, times the count. */
    if (a->count > 0) a->spread += apart * apart / (a->count * (a->count + 1));
    a->sum += x;
    a->count++;
}

static void merge_numbers(MERGE)
{
    UNUSED;
    join_numbers(a, b);
}

/* The last bits of a sum depend on the order of its terms, and so on the number of shards. A fraction is rounded above that
 * noise: to 12 digits, as RediSearch gives it, or to 15 from a million on. An integer stays as it is. */
static struct value without_noise(double v)
{
    char text[VALUE_TEXT_MAX];
    if (!(fabs(v) < 1e14) || v == trunc(v)) return value_number(v);
    (void)snprintf(text, sizeof text, "%.*g", fabs(v) < 1e6 ? 12 : 15, v);
    return value_number(strtod(text, NULL));
}

static struct value finish_sum(FINISH)
{
    UNUSED;
    return without_noise(a->count == 0 ? (double)NAN : a->sum);
}

static struct value finish_average(FINISH)
{
    UNUSED;
    return without_noise(a->count == 0 ? (double)NAN : a->sum / a->count);
}

static struct value finish_deviation(FINISH)
{
    UNUSED;
    return without_noise(a->count < 2 ? 0 : sqrt(a->spread / (a->count - 1)));
}

/* ---- Reducers that keep the least, greatest or first value */

static void take_if(struct acc *a, const struct value *v, const struct value *by, bool better,
                    struct arena *arena)
{
    if (a->count++ > 0 && !better) return;
    a->best = value_copy(v, arena);
    a->by = value_copy(by, arena);
}

static void add_least(ADD)
{
    double x;
    (void)r, (void)by;
    if (!value_as_number(v, &x)) return;
    struct value n = value_number(x);
    take_if(a, &n, &n, x < a->best.number, arena);
}

static void add_greatest(ADD)
{
    double x;
    (void)r, (void)by;
    if (!value_as_number(v, &x)) return;
    struct value n = value_number(x);
    take_if(a, &n, &n, x > a->best.number, arena);
}

static void add_first(ADD)
{
    int order = value_compare(by, &a->by);
    bool better = r->by != UINT32_MAX && !value_is_null(by) &&
                  (value_is_null(&a->by) || (r->descending ? order > 0 : order < 0));
    take_if(a, v, by, better, arena);
}

static void merge_best(MERGE)
{
    if (b->count > 0) r->how->add(a, r, &b->best, &b->by, arena);
}

static struct value finish_best(FINISH)
{
    UNUSED;
    return a->best;
}

/* ---- Reducers that keep a list of values */

static void add_distinct(ADD)
{
    (void)r, (void)by;
    for (uint32_t i = 0; v->kind == VALUE_ITEMS && i < v->count; i++)
        bag_add(&a->bag, &v->items[i], true, arena);
    if (v->kind != VALUE_ITEMS && !value_is_null(v)) bag_add(&a->bag, v, true, arena);
}

static void merge_distinct(MERGE)
{
    (void)r;
    merge_bag(&a->bag, &b->bag, true, arena);
}

static struct value finish_distinct(FINISH)
{
    UNUSED;
    return value_number(a->bag.count);
}

static struct value finish_list(FINISH)
{
    UNUSED;
    return (struct value){.kind = VALUE_ITEMS, .count = a->bag.count, .items = a->bag.v};
}

static void add_to_bag(ADD)
{
    (void)r, (void)by;
    double x;
    if (!value_as_number(v, &x) || isnan(x)) return;
    struct value n = value_number(x);
    bag_add(&a->bag, &n, false, arena);
}

static void merge_bags(MERGE)
{
    (void)r;
    merge_bag(&a->bag, &b->bag, false, arena);
}

static void swap_numbers(struct value *a, struct value *b)
{
    double first = a->number;
    a->number = b->number;
    b->number = first;
}

/* Returns the number that would be at index `at` after sorting, by quickselect. Pivots are chosen
 * with the node's secret hash, so crafted data cannot make it slow. */
static double select_number(struct value *v, uint32_t count, uint32_t at)
{
    for (uint32_t range[2] = {0, count};;) {
        uint64_t drawn = hash_bytes(bytes_view(range, sizeof range));
        uint32_t less = range[0], more = range[1];
        double pivot = v[less + drawn % (more - less)].number;
        for (uint32_t i = less; i < more; pace()) {
            if (v[i].number < pivot)
                swap_numbers(&v[less++], &v[i++]);
            else if (v[i].number > pivot)
                swap_numbers(&v[--more], &v[i]);
            else
                i++;
        }
        if (at >= less && at < more) return pivot;
        range[at < less] = at < less ? less : more;
    }
}

/* Returns the value below which the given share of the values falls. */
static struct value finish_quantile(FINISH)
{
    UNUSED;
    if (a->bag.count == 0) return (struct value){0};
    double at = ceil(fmin(fmax(r->number, 0), 1) * a->bag.count) - 1;
    return value_number(select_number(a->bag.v, a->bag.count, (uint32_t)fmax(at, 0)));
}

/* Reservoir sampling: once the sample is full, each new value replaces a random kept one with the
 * probability that keeps the sample uniform. */
static void add_sample(ADD)
{
    (void)by;
    uint32_t keep = r->number < 1 ? 1 : r->number > 1000 ? 1000 : (uint32_t)r->number;
    a->count++;
    if (a->bag.count < keep) {
        bag_add(&a->bag, v, false, arena);
        return;
    }
    uint64_t at =
        (hash_value(v) ^ (uint64_t)a->count * UINT64_C(0x9e3779b97f4a7c15)) % (uint64_t)a->count;
    if (at < keep) a->bag.v[at] = value_copy(v, arena);
}

static void merge_samples(MERGE)
{
    for (uint32_t i = 0; i < b->bag.count; i++)
        r->how->add(a, r, &b->bag.v[i], &b->by, arena);
}

/* ---- The COLLECT reducer. Each entry is a list: the sort keys, then the name-value pairs to
 * return. */

static int by_entry(const void *a, const void *b, void *collecting)
{
    const struct collecting *c = collecting;
    const struct value *x = ((const struct value *)a)->items, *y = ((const struct value *)b)->items;
    int order = 0;
    pace();
    for (uint32_t i = 0; i < c->keys_count && order == 0; i++)
        order = rows_compare(
            x, y,
            &(struct step){.keys = &(struct sort_key){i, c->keys[i].descending}, .keys_count = 1});
    return order;
}

static void keep_first(struct bag *b, const struct collecting *c)
{
    if (c->keys_count > 0 && b->count > 1)
        qsort_r(b->v, b->count, sizeof *b->v, by_entry, (void *)(uintptr_t)c);
    if (b->count > c->offset + c->count) b->count = c->offset + c->count;
}

/* Adds an entry for COLLECT. Whenever the entries are trimmed to the LIMIT, a->best becomes the
 * last one kept, so entries that sort after it can be rejected at once. */
static void add_entry(struct acc *a, const struct collecting *c, const struct value *entry,
                      struct arena *arena)
{
    if (c->count == 0 ||
        (!value_is_null(&a->best) && by_entry(entry, &a->best, (void *)(uintptr_t)c) >= 0))
        return;
    bag_add(&a->bag, entry, false, arena);
    if (a->bag.count / 2 < c->offset + c->count) return;
    keep_first(&a->bag, c);
    a->best = a->bag.v[a->bag.count - 1];
}

static void add_collected(ADD)
{
    const struct collecting *c = r->collecting;
    UNINITIALIZED struct value items[COLLECTED_MAX + 1], pairs[2 * COLLECTED_MAX];
    struct value *shown = &items[c->keys_count];
    (void)by;
    *shown = (struct value){.kind = VALUE_PAIRS, .items = pairs};
    for (uint32_t i = 0; i < c->keys_count; i++)
        items[i] = v[c->keys[i].column];
    for (uint32_t i = 0; i < c->columns_count; i++) {
        if (value_is_null(&v[c->columns[i]])) continue;
        pairs[shown->count++] = value_text(c->names[i]);
        pairs[shown->count++] = v[c->columns[i]];
    }
    add_entry(a, c,
              &(struct value){.kind = VALUE_ITEMS, .count = c->keys_count + 1, .items = items},
              arena);
}

static void merge_collected(MERGE)
{
    for (uint32_t i = 0; i < b->bag.count; i++, pace())
        add_entry(a, r->collecting, &b->bag.v[i], arena);
}

static struct value finish_collected(FINISH)
{
    const struct collecting *c = r->collecting;
    struct value list = {.kind = VALUE_ITEMS, .items = a->bag.v};
    (void)arena;
    keep_first(&a->bag, c);
    for (uint32_t i = c->offset; i < a->bag.count; i++)
        list.items[list.count++] = a->bag.v[i].items[c->keys_count];
    return list;
}

static const struct reduce reducers[] = {
    {"COUNT", 0, 0, add_row, merge_counts, finish_count},
    {"SUM", 1, 1, add_number, merge_numbers, finish_sum},
    {"AVG", 1, 1, add_number, merge_numbers, finish_average},
    {"STDDEV", 1, 1, add_number, merge_numbers, finish_deviation},
    {"MIN", 1, 1, add_least, merge_best, finish_best},
    {"MAX", 1, 1, add_greatest, merge_best, finish_best},
    {"FIRST_VALUE", 1, 4, add_first, merge_best, finish_best},
    {"COUNT_DISTINCT", 1, 1, add_distinct, merge_distinct, finish_distinct},
    {"COUNT_DISTINCTISH", 1, 1, add_distinct, merge_distinct, finish_distinct},
    {"TOLIST", 1, 1, add_distinct, merge_distinct, finish_list},
    {"COLLECT", 2, UINT8_MAX, add_collected, merge_collected, finish_collected},
    {"QUANTILE", 2, 3, add_to_bag, merge_bags, finish_quantile},
    {"RANDOM_SAMPLE", 2, 2, add_sample, merge_samples, finish_list},
};

bool reduce_only_calculates(const struct reduce *how)
{
    return how->add == add_row || how->add == add_number || how->add == add_least ||
           how->add == add_greatest;
}

const struct reduce *reduce_find(struct bytes name)
{
    for (uint32_t i = 0; i < COUNT_OF(reducers); i++)
        if (bytes_is(name, reducers[i].name)) return &reducers[i];
    return NULL;
}
