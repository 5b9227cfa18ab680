/* Expressions in paths. Every operand is a list of values, and a comparison holds if it holds for any of them. Operands of a wrong
 * kind or number give an empty list, never an error. */
#include <math.h>

#include "engines/json/path_priv.h"
#include "shard/base/memory/allowance.h"

/* A numeric subexpression is cached only if it cost more steps than this. */
#define FIGURE_STEPS_MIN 32

static const struct json_list nothing;

/* ---- lists and values */

/* Accounts for `bytes` more memory, and fails the search if they are not available. */
static void take_memory(struct json_search *s, size_t bytes)
{
    s->bytes += bytes;
    if (!allowance_has_copies(2, bytes) || !json_can_allocate(bytes) ||
        (s->is_charged && !work_memory_resize(&s->memory, s->bytes)))
        s->steps_left = -1;
}

static void push(struct json_search *s, struct json_list *l, json_ref v)
{
    if (l->count == l->cap) {
        size_t cap = l->cap == 0 ? 2 : 2 * (size_t)l->cap;
        if (cap > INT32_MAX) s->steps_left = -1;
        if (s->steps_left >= 0) take_memory(s, cap * sizeof v);
        if (s->steps_left < 0) return;
        json_ref *items = arena_alloc(s->arena, cap * sizeof v);
        if (l->count > 0) memcpy(items, l->items, l->count * sizeof v);
        *l = (struct json_list){items, l->count, (uint32_t)cap};
    }
    l->items[l->count++] = v;
    s->steps_left--;
}

static struct json_list just(struct json_search *s, json_ref v)
{
    struct json_list l = nothing;
    push(s, &l, v);
    return l;
}

static struct json_list integer(struct json_search *s, int64_t v)
{
    uint8_t *value = arena_alloc(s->arena, JSON_HEAD_MAX);
    (void)json_put_integer(value, v);
    return just(s, value);
}

static struct json_list number(struct json_search *s, double v)
{
    if (!isfinite(v)) return nothing;
    uint8_t *value = arena_alloc(s->arena, JSON_HEAD_MAX);
    (void)json_put_double(value, v);
    return just(s, value);
}

/* Returns a string whose bytes the caller writes to *text_out, or NULL if the search has failed. */
static json_ref new_string(struct json_search *s, size_t len, uint8_t **text_out)
{
    take_memory(s, len);
    if (!json__spend(s, len / 2)) return NULL;
    uint8_t *value = arena_alloc(s->arena, JSON_HEAD_MAX + len);
    *text_out = json_put_string_head(value, len);
    return value;
}

static bool is_one(struct json_list l, enum json_kind kind)
{
    return l.count == 1 && json_kind(l.items[0]) == kind;
}

static bool is_one_number(struct json_list l)
{
    return l.count == 1 && json_is_number(l.items[0]);
}

/* If the list is a single array, returns that array's elements. Otherwise returns the list
 * unchanged. */
static struct json_list elements(struct json_search *s, struct json_list l)
{
    struct json_list all = nothing;
    if (!is_one(l, KIND_ARRAY)) return l;
    JSON_EACH (it, l.items[0])
        push(s, &all, it.value);
    return all;
}

/* Returns the number of characters, elements or members, or -1 if the value has no size. */
static int64_t size_of(struct json_search *s, json_ref v)
{
    if (json_is_container(v)) return json_count(v);
    if (json_kind(v) != KIND_STRING) return -1;
    struct bytes text = json_string_of(v);
    int64_t count = 0;
    (void)json__spend(s, text.len / 8);
    for (size_t i = 0; i < text.len; i++)
        count += (text.data[i] & 0xc0) != 0x80;
    return count;
}

/* ---- conditions */

static bool equal(struct json_search *s, json_ref a, json_ref b)
{
    size_t bytes = json_kind(a) == json_kind(b) ? json_memory(a) : 0;
    if (bytes > json_memory(b)) bytes = json_memory(b);
    return json__spend(s, 2 + bytes / (json_is_container(a) ? 2 : 8)) && json_same(a, b, false);
}

static bool contains(struct json_search *s, struct json_list l, json_ref v)
{
    for (uint32_t i = 0; i < l.count && s->steps_left >= 0; i++)
        if (equal(s, l.items[i], v)) return true;
    return false;
}

static bool is_ordered(struct json_search *s, enum json_operator op, json_ref a, json_ref b)
{
    int order;
    if (json_kind(a) == KIND_STRING && json_kind(b) == KIND_STRING) {
        size_t a_len = json_string_of(a).len, b_len = json_string_of(b).len;
        if (!json__spend(s, (a_len < b_len ? a_len : b_len) / 8)) return false;
    }
    if (json_is_number(a) && json_is_number(b))
        order = json_compare_numbers(a, b);
    else if (json_kind(a) != json_kind(b) || json_is_container(a))
        return false;
    else
        order = json_kind(a) == KIND_STRING ? bytes_compare(json_string_of(a), json_string_of(b))
                                            : *a - *b;
    if (order == 0) return op == DO_AT_MOST || op == DO_AT_LEAST;
    return (order < 0) == (op == DO_LESS || op == DO_AT_MOST);
}

static bool relates(struct json_search *s, enum json_operator op, json_ref a, json_ref b)
{
    if (op == DO_EQUAL) return equal(s, a, b);
    if (op == DO_SEARCH || op == DO_MATCH)
        return json_kind(a) == KIND_STRING && json_kind(b) == KIND_STRING &&
               json__regex_matches(s, json_string_of(a), json_string_of(b), op == DO_MATCH);
    if (op != DO_SIZE && op != DO_EMPTY) return is_ordered(s, op, a, b);
    int64_t size = size_of(s, a);
    if (op == DO_SIZE)
        return size >= 0 && json_is_number(b) && trunc(json_number(b)) == (double)size;
    return size >= 0 && json_kind(b) == KIND_BOOLEAN && (size == 0) == (*b == TAG_TRUE);
}

static bool any_relates(struct json_search *s, enum json_operator op, struct json_list a,
                        struct json_list b)
{
    for (uint32_t i = 0; i < a.count; i++)
        for (uint32_t k = 0; k < b.count && json__spend(s, 1); k++)
            if (relates(s, op, a.items[i], b.items[k])) return true;
    return false;
}

/* Returns true if the expression can select several values. Its result is then treated as a list,
 * even if it has only one item. */
static bool is_plural(const struct json_expr *e)
{
    for (const struct json_segment *s = e->segments; s != NULL; s = s->next)
        if (s->kind > SEGMENT_INDEX || s->descends || s->sibling != NULL) return true;
    return e->op == DO_KEYS || e->op == DO_APPEND;
}

static bool relate_sets(struct json_search *s, const struct json_expr *e, struct json_list a,
                        struct json_list b)
{
    bool is_member = e->op == DO_IN || e->op == DO_NOT_IN;
    bool has_sets = (is_one(b, KIND_ARRAY) || is_plural(e->first->next)) &&
                    (is_member || is_one(a, KIND_ARRAY) || is_plural(e->first));
    uint32_t common = 0;
    if (!has_sets) return e->op == DO_NOT_IN;
    if (!is_member) a = elements(s, a);
    b = elements(s, b);
    for (uint32_t i = 0; i < a.count; i++)
        common += contains(s, b, a.items[i]);
    if (e->op == DO_SUBSET) return common == a.count;
    return (common > 0) == (e->op == DO_IN || e->op == DO_ANY_OF);
}

static bool compare(struct json_search *s, const struct json_expr *e, json_ref current)
{
    if (e->operands != 2) return false;
    const struct json_expr *left = e->first, *right = left->next;
    struct json_list a = json__evaluate(s, left, current), b = json__evaluate(s, right, current);
    if (e->op >= DO_IN && e->op <= DO_NONE_OF) return relate_sets(s, e, a, b);
    if (e->op != DO_UNEQUAL) return any_relates(s, e->op, a, b);
    /* For `!=`, a missing member is unequal to everything, but a failed computation makes the
     * comparison false. */
    if ((a.count == 0 && left->op >= DO_ADD) || (b.count == 0 && right->op >= DO_ADD)) return false;
    return !any_relates(s, DO_EQUAL, a, b);
}

bool json__holds(struct json_search *s, const struct json_expr *e, json_ref current)
{
    if (e->op < DO_OR || e->op >= DO_ADD) return json__evaluate(s, e, current).count > 0;
    if (e->op == DO_NOT) return !json__holds(s, e->first, current);
    if (e->op > DO_NOT) return compare(s, e, current);
    for (const struct json_expr *operand = e->first; operand != NULL; operand = operand->next)
        if (json__holds(s, operand, current) == (e->op == DO_OR)) return e->op == DO_OR;
    return e->op == DO_AND;
}

/* ---- values */

static struct json_list calculate(struct json_search *s, enum json_operator op, json_ref a,
                                  json_ref b)
{
    int64_t i, k, result = 0;
    if (op != DO_DIVIDE && json_integer_of(a, &i) && json_integer_of(b, &k)) {
        if (op == DO_REMAINDER) return k == 0 ? nothing : integer(s, k == -1 ? 0 : i % k);
        bool overflows = op == DO_ADD        ? __builtin_add_overflow(i, k, &result)
                         : op == DO_SUBTRACT ? __builtin_sub_overflow(i, k, &result)
                                             : __builtin_mul_overflow(i, k, &result);
        if (!overflows) return integer(s, result);
    }
    double x = json_number(a), y = json_number(b);
    if (op == DO_DIVIDE || op == DO_REMAINDER)
        return y == 0 ? nothing : number(s, op == DO_DIVIDE ? x / y : fmod(x, y));
    return number(s, op == DO_ADD ? x + y : op == DO_SUBTRACT ? x - y : x * y);
}

static struct json_list of_number(struct json_search *s, enum json_operator op, json_ref v)
{
    int64_t i;
    double x = json_number(v);
    if (op == DO_PLUS || (op == DO_ABS && x >= 0)) return just(s, v);
    bool negates = op == DO_NEGATE || op == DO_ABS;
    if (json_integer_of(v, &i))
        return !negates ? just(s, v) : i > INT64_MIN ? integer(s, -i) : nothing;
    return number(s, negates ? -x : op == DO_CEILING ? ceil(x) : floor(x));
}

static struct json_list aggregate(struct json_search *s, enum json_operator op, struct json_list l)
{
    double sum = 0, squares = 0, least = INFINITY, most = -INFINITY;
    for (uint32_t i = 0; i < l.count; i++) {
        if (!json_is_number(l.items[i])) return nothing;
        sum += json_number(l.items[i]);
        least = fmin(least, json_number(l.items[i]));
        most = fmax(most, json_number(l.items[i]));
    }
    if (l.count == 0) return nothing;
    if (op == DO_MIN || op == DO_MAX) return number(s, op == DO_MIN ? least : most);
    if (op != DO_DEVIATION) return number(s, op == DO_SUM ? sum : sum / l.count);
    for (uint32_t i = 0; i < l.count; i++)
        squares += pow(json_number(l.items[i]) - sum / l.count, 2);
    return number(s, sqrt(squares / l.count));
}

static struct json_list names(struct json_search *s, struct json_list objects)
{
    struct json_list all = nothing;
    uint8_t *text;
    for (uint32_t i = 0; i < objects.count; i++) {
        if (json_kind(objects.items[i]) != KIND_OBJECT) continue;
        JSON_EACH (it, objects.items[i]) {
            json_ref name = new_string(s, it.name.len, &text);
            if (name == NULL) return nothing;
            memcpy(text, it.name.data, it.name.len);
            push(s, &all, name);
        }
    }
    return all;
}

static struct json_list pick(struct json_search *s, const struct json_expr *of, struct json_list l,
                             double index)
{
    bool is_array = is_one(l, KIND_ARRAY);
    double count = is_array ? json_count(l.items[0]) : is_plural(of) ? l.count : 0;
    index = trunc(index) + (trunc(index) < 0 ? count : 0);
    if (index < 0 || index >= count) return nothing;
    return just(s, is_array ? json_element(l.items[0], (uint32_t)index) : l.items[(uint32_t)index]);
}

/* Evaluates concat() and append(), which take any number of operands. */
static struct json_list join(struct json_search *s, const struct json_expr *e, json_ref current)
{
    struct json_list all = nothing;
    size_t len = 0;
    uint8_t *text;
    for (const struct json_expr *operand = e->first; operand != NULL; operand = operand->next) {
        struct json_list l = json__evaluate(s, operand, current);
        if (e->op == DO_APPEND && operand == e->first && l.count > 0) {
            all = elements(s, l);
            continue;
        }
        if (l.count != 1 || (e->op == DO_CONCAT && !is_one(l, KIND_STRING))) return nothing;
        if (e->op == DO_CONCAT) len += json_string_of(l.items[0]).len;
        push(s, &all, l.items[0]);
    }
    if (e->op == DO_APPEND) return e->operands > 1 ? all : nothing;
    json_ref whole = new_string(s, len, &text);
    if (whole == NULL || all.count == 0) return nothing;
    for (uint32_t i = 0; i < all.count; text += json_string_of(all.items[i++]).len)
        memcpy(text, json_string_of(all.items[i]).data, json_string_of(all.items[i]).len);
    return just(s, whole);
}

static struct json_list of_one(struct json_search *s, const struct json_expr *e, struct json_list l)
{
    enum json_operator op = e->op;
    if (op == DO_COUNT) return integer(s, l.count);
    if (op == DO_KEYS) return names(s, l);
    if (op == DO_FIRST || op == DO_LAST) return pick(s, e->first, l, op == DO_FIRST ? 0 : -1);
    if (op >= DO_MIN) return aggregate(s, op, elements(s, l));
    if (op == DO_VALUE || l.count == 0) return l.count == 1 ? l : nothing;
    if (op != DO_LENGTH) return is_one_number(l) ? of_number(s, op, l.items[0]) : nothing;
    int64_t size = l.count == 1 && e->first->op != DO_KEYS ? size_of(s, l.items[0]) : l.count;
    return size >= 0 ? integer(s, size) : nothing;
}

struct collector {
    struct json_search *search;
    struct json_list all;
};

static bool collect(void *ctx, json_ref v, const struct json_trail *trail)
{
    struct collector *c = ctx;
    (void)trail;
    push(c->search, &c->all, v);
    return true;
}

static struct json_list evaluate(struct json_search *s, const struct json_expr *e, json_ref current)
{
    static const uint8_t truths[] = {TAG_FALSE, TAG_TRUE};
    if (s->steps_left < 0) return nothing;
    if (e->op == DO_LITERAL) return just(s, e->literal);
    if (e->op < DO_OR) {
        struct collector c = {s, nothing};
        (void)json__walk(&(struct json_walk){s, collect, &c}, e->segments,
                         e->op == DO_ROOT ? s->root : current, NULL);
        return c.all;
    }
    if (e->op < DO_ADD) return just(s, &truths[json__holds(s, e, current)]);
    if (e->op >= DO_CONCAT) return join(s, e, current);
    bool takes_two = e->op <= DO_REMAINDER || e->op == DO_INDEX;
    if (e->operands != 1u + takes_two) return nothing;
    struct json_list a = json__evaluate(s, e->first, current);
    if (!takes_two) return of_one(s, e, a);
    struct json_list b = json__evaluate(s, e->first->next, current);
    if (!is_one_number(b)) return nothing;
    if (e->op == DO_INDEX) return pick(s, e->first, a, json_number(b.items[0]));
    return is_one_number(a) ? calculate(s, e->op, a.items[0], b.items[0]) : nothing;
}

static bool uses_current(const struct json_expr *e)
{
    for (const struct json_expr *operand = e->first; operand != NULL; operand = operand->next)
        if (uses_current(operand)) return true;
    return e->op == DO_CURRENT;
}

struct json_list json__evaluate(struct json_search *s, const struct json_expr *e, json_ref current)
{
    for (uint32_t i = 0; i < s->figures_count; i++)
        if (s->figures[i].of == e) return just(s, s->figures[i].number);
    int64_t before = s->steps_left;
    struct json_list l = evaluate(s, e, current);
    if (before - s->steps_left > FIGURE_STEPS_MIN && e->op >= DO_ADD && is_one_number(l) &&
        s->figures_count < JSON_FIGURES_MAX && !uses_current(e)) {
        s->figures[s->figures_count].of = e;
        memcpy(s->figures[s->figures_count++].number, l.items[0], json_bytes(l.items[0]).len);
    }
    return l;
}
