/* engines/vset/narrow.c: turns a filter into reads of the index of attributes, on the set's shard.
 *
 * A *span* is a range of one field's entries, and a *term* is a union of spans. Each subexpression
 * of a filter yields terms; an element for which it is true must be in all of them. A subexpression
 * that the index cannot answer yields none. The trees count a span's entries in logarithmic time,
 * so the smallest term is read first, and others only while that is cheaper than running the
 * filter. */
#include "engines/vset/narrow.h"

#include <math.h>

#include "engines/vset/filter_priv.h"

#define SPANS_MAX 4096u
#define TERMS_MAX 8u
#define ENTRIES_AT_ONCE 2048u
/* Reading this many index entries costs about as much as running the filter on one element. */
#define ENTRIES_PER_FILTER 32u
#define NUMBER_MAX ((1u << VSET_NUMBER_BITS) - 1)

struct vset_span {
    struct vset_span *next;
    const struct bptree *tree;
    double first, last;
};
struct vset_term {
    struct vset_term *next; /* The next term, which has at least as many entries. */
    struct vset_span *spans, *last_span;
    uint64_t count;
    const struct bptree
        *ranged; /* If not NULL, the term is the range from `low` to `high` of this field. */
    double low, high;
};
/* An entry of the planner's stack, which describes one subexpression of the filter. */
struct operand {
    const struct json_value *literal;
    const struct bptree *field; /* Set if the subexpression is just this field. */
    struct vset_term *terms;
};
struct planner {
    struct arena *arena;
    /* The number of spans requested. Those beyond SPANS_MAX are counted but not created. */
    uint32_t spans;
};

/* ---- terms */

static struct vset_term *term_new(struct planner *p)
{
    struct vset_term *t = arena_alloc(p->arena, sizeof *t);
    *t = (struct vset_term){.next = NULL};
    return t;
}

static void add_keys(struct planner *p, struct vset_term *t, const struct bptree *tree,
                     uint64_t first, uint64_t last)
{
    if (++p->spans > SPANS_MAX || first > last) return;
    struct vset_span span = {t->spans, tree, vset_entry(first, 0), vset_entry(last, NUMBER_MAX)};
    t->count +=
        bptree_count_scores(tree, span.last, true) - bptree_count_scores(tree, span.first, false);
    t->spans = memcpy(arena_alloc(p->arena, sizeof span), &span, sizeof span);
    if (t->last_span == NULL) t->last_span = t->spans;
}

static void add_key(struct planner *p, struct vset_term *t, const struct bptree *tree, uint64_t key)
{
    add_keys(p, t, tree, key, key);
}

/* Returns the term, or NULL if SPANS_MAX was exceeded and the term may be incomplete. */
static struct vset_term *if_whole(const struct planner *p, struct vset_term *t)
{
    return p->spans <= SPANS_MAX ? t : NULL;
}

static void add_range(struct planner *p, struct vset_term *t, const struct bptree *tree, double low,
                      double high)
{
    add_keys(p, t, tree, vset_key_of_number(low), vset_key_of_number(high));
    /* Nulls, lists and non-numeric strings compare as 0. */
    if (low <= 0 && high >= 0) add_keys(p, t, tree, KEY_NO_SCALAR, KEY_LONG_LIST - 1);
}

static struct vset_term *range_term(struct planner *p, const struct bptree *tree, double low,
                                    double high)
{
    struct vset_term *t = term_new(p);
    *t = (struct vset_term){.ranged = tree, .low = low, .high = high};
    add_range(p, t, tree, low, high);
    return if_whole(p, t);
}

/* Builds the term for "the field equals one of the literals". A string matches the same string, and
 * any non-string with the same numeric value. */
static struct vset_term *equal_term(struct planner *p, const struct bptree *tree,
                                    const struct json_item *literals)
{
    struct vset_term *t = term_new(p);
    bool has_zero = false;
    for (const struct json_item *item = literals; item != NULL && p->spans <= SPANS_MAX;
         item = item->next) {
        const struct json_value *v = &item->value;
        double number = vset_filter_number(v);
        if (v->kind == JSON_STRING) add_key(p, t, tree, vset_key_of_string(v->string));
        if (number != 0)
            add_key(p, t, tree, vset_key_of_number(number));
        else if (v->kind == JSON_STRING || v->kind == JSON_NULL)
            has_zero = true;
        else
            add_range(p, t, tree, 0, 0);
    }
    if (has_zero) {
        add_key(p, t, tree, vset_key_of_number(0));
        add_key(p, t, tree, KEY_NO_SCALAR);
    }
    return if_whole(p, t);
}

/* Builds the term for `literal in .field`: the field is a list that contains the literal, or a
 * string that has it as a substring. */
static struct vset_term *member_term(struct planner *p, const struct bptree *tree,
                                     const struct json_value *v)
{
    double number = vset_filter_number(v);
    /* Every non-numeric string equals 0, so the index does not help. */
    if (v->kind != JSON_STRING && number == 0) return NULL;
    struct vset_term *t = term_new(p);
    add_key(p, t, tree, vset_key_of_number_item(number));
    add_key(p, t, tree, KEY_LONG_LIST);
    if (v->kind == JSON_STRING) {
        add_key(p, t, tree, vset_key_of_string_item(v->string));
        add_keys(p, t, tree, KEY_STRINGS, KEY_LONG_LIST - 1);
    }
    return if_whole(p, t);
}

static struct vset_term *terms_if_true(struct planner *p, struct operand o)
{
    if (o.field == NULL) return o.terms;
    struct vset_term *t = term_new(p);
    add_keys(p, t, o.field, KEY_NUMBERS, vset_key_of_number(0) - 1);
    add_keys(p, t, o.field, vset_key_of_number(0) + 1, KEY_LONG_LIST - 1);
    return if_whole(p, t);
}

/* ---- operators */

/* Inserts a term into a list that is sorted by size. Two ranges of the same field are intersected
 * into one. */
static struct vset_term *add_term(struct planner *p, struct vset_term *list, struct vset_term *t)
{
    struct vset_term **link = &list;
    while (*link != NULL && (t->ranged == NULL || (*link)->ranged != t->ranged))
        link = &(*link)->next;
    struct vset_term *both = *link == NULL ? NULL
                                           : range_term(p, t->ranged, fmax(t->low, (*link)->low),
                                                        fmin(t->high, (*link)->high));
    if (both != NULL) {
        *link = (*link)->next;
        t = both;
    }
    for (link = &list; *link != NULL && (*link)->count <= t->count;)
        link = &(*link)->next;
    t->next = *link;
    *link = t;
    link = &list;
    for (uint32_t i = 0; i < TERMS_MAX && *link != NULL; i++)
        link = &(*link)->next;
    *link = NULL;
    return list;
}

static struct vset_term *both_of(struct planner *p, struct vset_term *a, struct vset_term *b)
{
    for (struct vset_term *next; b != NULL; b = next) {
        next = b->next;
        a = add_term(p, a, b);
    }
    return a;
}

/* Builds the term for OR: the union of the smallest term of each side. */
static struct vset_term *either_of(struct vset_term *a, const struct vset_term *b)
{
    if (a == NULL || b == NULL) return NULL;
    *(a->last_span != NULL ? &a->last_span->next : &a->spans) = b->spans;
    if (b->last_span != NULL) a->last_span = b->last_span;
    a->count += b->count;
    a->next = NULL;
    a->ranged = NULL;
    return a;
}

static struct vset_term *compare(struct planner *p, enum op op, struct operand a, struct operand b)
{
    bool is_mirrored = a.literal != NULL;
    const struct bptree *tree = is_mirrored ? b.field : a.field;
    const struct json_value *v = is_mirrored ? a.literal : b.literal;
    if (tree == NULL || v == NULL) return NULL;
    if (op == EQ) return equal_term(p, tree, &(struct json_item){.value = *v});
    if (op == IN && is_mirrored) return member_term(p, tree, v);
    if (op == IN) return v->kind == JSON_LIST ? equal_term(p, tree, v->list) : NULL;
    if (op < LE || op > GT) return NULL;
    double bound = vset_filter_number(v);
    double open_end = (op == GE || op == GT) != is_mirrored ? HUGE_VAL : -HUGE_VAL;
    if (op == LT || op == GT) bound = nextafter(bound, open_end);
    return range_term(p, tree, fmin(bound, open_end), fmax(bound, open_end));
}

static struct vset_term *combine(struct planner *p, enum op op, const struct operand *args)
{
    if (op == NOT) return args[0].field != NULL ? range_term(p, args[0].field, 0, 0) : NULL;
    if (op != AND && op != OR) return compare(p, op, args[0], args[1]);
    struct vset_term *a = terms_if_true(p, args[0]), *b = terms_if_true(p, args[1]);
    return op == AND ? both_of(p, a, b) : either_of(a, b);
}

bool vset_narrow_plan(struct vset_narrowing *n, const struct vset *s, struct vset_filter *f)
{
    if (s->fields == NULL) return false;
    struct planner p = {.arena = f->arena};
    struct operand *stack = arena_alloc(f->arena, f->count * sizeof *stack), *top = stack;
    const struct bptree *rarest = NULL;
    for (const struct step *step = f->steps; step < f->steps + f->count; step++) {
        struct operand made = {.literal = step->op == LITERAL ? &step->value : NULL};
        if (step->op == FIELD) made.field = vset_fields_find(s->fields, step->value.string);
        if (made.field != NULL && (rarest == NULL || made.field->count < rarest->count))
            rarest = made.field;
        if (step->op != LITERAL && step->op != FIELD) {
            top -= step->op == NOT ? 1 : 2;
            made.terms = combine(&p, step->op, top);
        }
        *top++ = made;
    }
    if (rarest == NULL) return false;
    struct vset_term *terms = terms_if_true(&p, stack[0]);
    /* An element must have every field that the filter names, so the rarest field is a term too. */
    if (terms == NULL || rarest->count < terms->count) {
        struct vset_term *present = term_new(&p);
        p.spans = 0;
        add_keys(&p, present, rarest, KEY_NUMBERS, KEY_LONG_LIST - 1);
        terms = add_term(&p, terms, present);
    }
    *n = (struct vset_narrowing){.term = terms, .span = terms->spans, .count = terms->count};
    return true;
}

/* ---- Collecting the candidates. */

static size_t bitmap_bytes(const struct vset_narrowing *n)
{
    return ((size_t)n->size / 64 + 1) * sizeof *n->bits;
}

static void set_bit(const struct vset_narrowing *n, uint64_t *bits, uint32_t number)
{
    if (bits != NULL && number < n->size) bits[number / 64] |= UINT64_C(1) << number % 64;
}

void vset_narrow_note_change(struct vset *s, uint32_t number)
{
    for (struct vset_narrowing *n = s->narrowings; n != NULL; n = n->next) {
        set_bit(n, n->bits, number);
        set_bit(n, n->found, number);
    }
}

static void stop_gathering(struct vset_narrowing *n)
{
    if (n->link != NULL) *n->link = n->next;
    if (n->link != NULL && n->next != NULL) n->next->link = n->link;
    n->link = NULL;
    n->term = NULL;
}

static void read_span(struct vset_narrowing *n)
{
    const struct vset_span *span = n->span;
    struct bptree_cursor cursor;
    bool goes_on = n->after != 0;
    void *item;
    bptree_seek(span->tree,
                bptree_count_scores(span->tree, goes_on ? n->after : span->first, goes_on), 1,
                &cursor);
    for (uint32_t left = ENTRIES_AT_ONCE; left > 0; left--) {
        if (!bptree_next(&cursor, 1, &n->after, &item) || n->after > span->last) {
            n->span = span->next;
            n->after = 0;
            return;
        }
        set_bit(n, n->found, vset_entry_number(n->after));
    }
}

static void end_term(struct vset_narrowing *n)
{
    n->count = 0;
    for (size_t i = 0; i < bitmap_bytes(n) / sizeof *n->bits; i++) {
        if (n->found[i] == 0) continue;
        if (n->bits != NULL) n->found[i] &= n->bits[i];
        n->count += (uint64_t)__builtin_popcountll(n->found[i]);
    }
    if (n->bits != NULL) mem_free(MEM_EXEC, n->bits, bitmap_bytes(n));
    n->bits = n->found;
    n->found = NULL;
    n->term = n->term->next;
    if (n->term != NULL && n->term->count < ENTRIES_PER_FILTER * n->count)
        n->span = n->term->spans;
    else
        stop_gathering(n);
}

bool vset_narrow_step(struct vset_narrowing *n, struct vset *s)
{
    if (n->link == NULL) {
        n->size = s->slots_count;
        n->next = s->narrowings;
        if (n->next != NULL) n->next->link = &n->next;
        *(n->link = &s->narrowings) = n;
    }
    if (n->found == NULL) {
        n->found = mem_try_alloc(MEM_EXEC, bitmap_bytes(n));
        if (n->found == NULL)
            stop_gathering(n);
        else
            memset(n->found, 0, bitmap_bytes(n));
    } else if (n->span != NULL) {
        read_span(n);
    } else {
        end_term(n);
    }
    return n->term != NULL;
}

void vset_narrow_end(struct vset_narrowing *n)
{
    stop_gathering(n);
    if (n->bits != NULL) mem_free(MEM_EXEC, n->bits, bitmap_bytes(n));
    if (n->found != NULL) mem_free(MEM_EXEC, n->found, bitmap_bytes(n));
    n->bits = n->found = NULL;
}
