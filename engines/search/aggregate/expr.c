/* engines/search/aggregate/expr.c: parses and evaluates expressions. From the loosest, the
 * precedence is || && comparisons +- * / % ^, and operators of one level go from left to right. */
#include "engines/search/aggregate/expr.h"

#include <math.h>

#include "shard/base/assert.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/num.h"

enum expr_kind { EXPR_VALUE, EXPR_NAME, EXPR_CALL, EXPR_NOT, EXPR_MINUS, EXPR_BINARY };
enum operation {
    OP_OR,
    OP_AND,
    OP_EQUAL,
    OP_DIFFERS,
    OP_LESS,
    OP_AT_MOST,
    OP_GREATER,
    OP_AT_LEAST,
    OP_PLUS,
    OP_MINUS,
    OP_TIMES,
    OP_OVER,
    OP_MODULO,
    OP_POWER,
};

struct expr {
    enum expr_kind kind;
    enum operation op;
    uint32_t name, count; /* `count` is the number of operands. */
    struct value value;
    const struct function *function;
    struct expr **kids;
};

struct parser {
    const uint8_t *data;
    size_t len, at;
    expr_name *name;
    void *ctx;
    struct arena *arena;
    struct buf *why;
    uint32_t depth, parts;
};

/* ---- Parsing expressions. */

static void *syntax(struct parser *p)
{
    size_t left = p->len - p->at;
    if (p->why->len == 0)
        buf_addf(p->why, "Syntax error at offset %zu near '%.*s'", p->at,
                 (int)(left < 16 ? left : 16), (const char *)p->data + p->at);
    return NULL;
}

static uint8_t peek(struct parser *p)
{
    while (p->at < p->len && strchr(" \t\r\n", p->data[p->at]) != NULL && p->data[p->at] != 0)
        p->at++;
    return p->at < p->len ? p->data[p->at] : 0;
}

static bool take(struct parser *p, const char *text)
{
    size_t len = strlen(text);
    (void)peek(p);
    if (p->len - p->at < len || memcmp(p->data + p->at, text, len) != 0) return false;
    p->at += len;
    return true;
}

static struct expr *make(struct parser *p, enum expr_kind kind, uint32_t kids)
{
    if (++p->parts == EXPR_PARTS_MAX && p->why->len == 0)
        buf_addf(p->why, "Expression has too many parts");
    struct expr *e = arena_alloc(p->arena, sizeof *e);
    *e = (struct expr){.kind = kind, .count = kids};
    e->kids = arena_alloc(p->arena, kids * sizeof *e->kids + 1);
    return e;
}

static bool is_name(uint8_t c)
{
    return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '_' ||
           c >= 0x80;
}

static struct bytes read_name(struct parser *p)
{
    size_t from = p->at;
    while (p->at < p->len && is_name(p->data[p->at]))
        p->at++;
    return bytes_view(p->data + from, p->at - from);
}

static struct expr *read_text(struct parser *p, uint8_t quote)
{
    size_t end = p->at + 1, len = 0;
    while (end < p->len && p->data[end] != quote)
        end += p->data[end] == '\\' ? 2 : 1;
    uint8_t *to = arena_alloc(p->arena, end - p->at);
    for (p->at++; p->at < p->len && p->data[p->at] != quote; p->at++) {
        if (p->data[p->at] == '\\' && p->at + 1 < p->len) p->at++;
        to[len++] = p->data[p->at];
    }
    if (p->at == p->len) return syntax(p);
    p->at++;
    struct expr *e = make(p, EXPR_VALUE, 0);
    e->value = value_text(bytes_view(to, len));
    return e;
}

static struct expr *read_number(struct parser *p)
{
    size_t from = p->at;
    double v;
    while (p->at < p->len && (is_name(p->data[p->at]) || p->data[p->at] == '.' ||
                              (p->at > from && strchr("+-", p->data[p->at]) != NULL &&
                               (p->data[p->at - 1] | 0x20) == 'e')))
        p->at++;
    if (!num_parse_double(bytes_view(p->data + from, p->at - from), &v)) {
        p->at = from;
        return syntax(p);
    }
    struct expr *e = make(p, EXPR_VALUE, 0);
    e->value = value_number(v);
    return e;
}

static struct expr *read_level(struct parser *p, uint32_t level);

static struct expr *read_call(struct parser *p, struct bytes name)
{
    struct expr *kids[16] = {0};
    uint32_t count = 0;
    const struct function *f = function_find(name);
    if (f == NULL) {
        if (p->why->len == 0)
            buf_addf(p->why, "Unknown function name '%.*s'", (int)name.len,
                     (const char *)name.data);
        return NULL;
    }
    while (!take(p, ")")) {
        if (count == COUNT_OF(kids) || (count > 0 && !take(p, ","))) return syntax(p);
        kids[count] = read_level(p, 0);
        if (kids[count++] == NULL) return NULL;
    }
    if (count < f->min || count > f->max) {
        buf_addf(p->why,
                 "Invalid arguments for function '%s': Invalid number of arguments for %s, which "
                 "takes %u",
                 f->name, f->name, f->min);
        if (f->max > f->min) buf_addf(p->why, " to %u", f->max);
        return NULL;
    }
    /* matched_terms() gets a hidden first argument: the column in which the shards list the matched
     * words. */
    if (bytes_is(name, "matched_terms")) {
        kids[count++] = kids[0];
        kids[0] = make(p, EXPR_NAME, 0);
        kids[0]->name = p->name(p->ctx, BYTES_LIT(MATCHED_TERMS), p->why);
        if (kids[0]->name == UINT32_MAX) return NULL;
    }
    struct expr *e = make(p, EXPR_CALL, count);
    e->function = f;
    memcpy(e->kids, kids, count * sizeof *kids);
    return e;
}

static struct expr *read_word(struct parser *p)
{
    struct bytes name = read_name(p);
    if (take(p, "(")) return read_call(p, name);
    if (bytes_is(name, "NULL")) return make(p, EXPR_VALUE, 0);
    double v;
    if (num_parse_double(name, &v)) {
        struct expr *e = make(p, EXPR_VALUE, 0);
        e->value = value_number(v);
        return e;
    }
    if (p->why->len == 0)
        buf_addf(p->why, "Unknown symbol '%.*s'", (int)name.len, (const char *)name.data);
    if (is_name(peek(p))) buf_addf(p->why, ": Syntax error at offset %zu", p->at);
    return NULL;
}

static struct expr *read_one(struct parser *p)
{
    uint8_t c = peek(p);
    struct expr *e;
    if (c == '!' || c == '-') {
        p->at++;
        struct expr *kid = ++p->depth > EXPR_DEPTH_MAX ? syntax(p) : read_one(p);
        p->depth--;
        if (kid == NULL) return NULL;
        e = make(p, c == '!' ? EXPR_NOT : EXPR_MINUS, 1);
        e->kids[0] = kid;
        return e;
    }
    if (c == '(') {
        p->at++;
        e = read_level(p, 0);
        return e == NULL || take(p, ")") ? e : syntax(p);
    }
    if (c == '"' || c == '\'') return read_text(p, c);
    if ((c >= '0' && c <= '9') || c == '.') return read_number(p);
    if (c == '@') {
        p->at++;
        struct bytes name = read_name(p);
        if (name.len == 0) return syntax(p);
        e = make(p, EXPR_NAME, 0);
        e->name = p->name(p->ctx, name, p->why);
        return e->name == UINT32_MAX ? NULL : e;
    }
    return is_name(c) ? read_word(p) : syntax(p);
}

/* Longer operators are listed before their prefixes ("<=" before "<"), because the first match
 * wins. */
static const struct {
    const char *text;
    enum operation op;
    uint32_t level;
} operators[] = {
    {"||", OP_OR, 0},      {"&&", OP_AND, 1},  {"==", OP_EQUAL, 2},    {"!=", OP_DIFFERS, 2},
    {"<=", OP_AT_MOST, 2}, {"<", OP_LESS, 2},  {">=", OP_AT_LEAST, 2}, {">", OP_GREATER, 2},
    {"+", OP_PLUS, 3},     {"-", OP_MINUS, 3}, {"*", OP_TIMES, 4},     {"/", OP_OVER, 4},
    {"%", OP_MODULO, 4},   {"^", OP_POWER, 5},
};
#define LEVELS 6u

static bool take_operator(struct parser *p, uint32_t level, enum operation *out)
{
    for (uint32_t i = 0; i < COUNT_OF(operators); i++)
        if (operators[i].level == level && take(p, operators[i].text)) {
            *out = operators[i].op;
            return true;
        }
    return false;
}

static struct expr *read_level(struct parser *p, uint32_t level)
{
    enum operation op;
    if (level == LEVELS) return read_one(p);
    if (level == 0 && ++p->depth > EXPR_DEPTH_MAX) return syntax(p);
    struct expr *left = read_level(p, level + 1);
    while (left != NULL && p->parts < EXPR_PARTS_MAX && take_operator(p, level, &op)) {
        struct expr *right = read_level(p, level + 1);
        if (right == NULL) return NULL;
        struct expr *e = make(p, EXPR_BINARY, 2);
        e->op = op;
        e->kids[0] = left;
        e->kids[1] = right;
        left = e;
    }
    p->depth -= level == 0;
    return left;
}

struct expr *expr_read(struct bytes text, expr_name *name, void *ctx, struct arena *arena,
                       struct buf *why)
{
    struct parser p = {
        .data = text.data, .len = text.len, .name = name, .ctx = ctx, .arena = arena, .why = why};
    struct expr *e = read_level(&p, 0);
    if (e != NULL && peek(&p) != 0) return syntax(&p);
    return p.parts < EXPR_PARTS_MAX ? e : NULL;
}

/* ---- Evaluating expressions. */

static bool is_null_literal(const struct expr *e)
{
    return e->kind == EXPR_VALUE && value_is_null(&e->value);
}

/* If the text is a decimal number without leading zeros, removes the trailing zeros of its
 * fraction. */
static struct bytes trim_fraction(struct bytes text)
{
    size_t first = text.len > 0 && text.data[0] == '-', point = 0;
    for (size_t i = first; i < text.len; i++) {
        if (text.data[i] == '.' && point == 0 && i > first)
            point = i;
        else if (text.data[i] < '0' || text.data[i] > '9')
            return text;
    }
    if (point == 0 || point + 1 == text.len || (text.data[first] == '0' && point > first + 1))
        return text;
    while (text.data[text.len - 1] == '0')
        text.len--;
    return bytes_view(text.data, text.len == point + 1 ? point : text.len);
}

/* Evaluates a comparison. Missing values, NaN, and a non-numeric text compared with a number have
 * no order, so only != can be true for them. Between a missing value and a number, even != is
 * false. `== NULL` and `!= NULL` test whether a value is missing. */
static bool compare(const struct expr *e, const struct value *a, const struct value *b)
{
    enum operation op = e->op;
    bool has_number = a->kind == VALUE_NUMBER || b->kind == VALUE_NUMBER;
    double x, y;
    if (is_null_literal(e->kids[0]) || is_null_literal(e->kids[1]))
        return op == (value_is_null(a) && value_is_null(b) ? OP_EQUAL : OP_DIFFERS);
    if (value_is_null(a) || value_is_null(b))
        return op == OP_DIFFERS && !has_number && a->kind != b->kind;
    /* Two texts are tested for equality as texts: as numbers, "007" would equal "7", and so would
     * ids that differ in their 17th digit. Trailing zeros of a fraction are ignored, because hash
     * fields are texts even if they hold amounts, and "5.0" should equal "5". */
    if (a->kind == VALUE_TEXT && b->kind == VALUE_TEXT && (op == OP_EQUAL || op == OP_DIFFERS))
        return bytes_equal(trim_fraction(a->text), trim_fraction(b->text)) == (op == OP_EQUAL);
    bool are_numbers = value_as_number(a, &x) && value_as_number(b, &y);
    if (are_numbers ? isnan(x) || isnan(y) : has_number) return op == OP_DIFFERS;
    int order = are_numbers ? (x > y) - (x < y) : value_compare(a, b);
    switch ((int)op) {
    case OP_EQUAL:
        return order == 0;
    case OP_DIFFERS:
        return order != 0;
    case OP_LESS:
        return order < 0;
    case OP_AT_MOST:
        return order <= 0;
    case OP_GREATER:
        return order > 0;
    default:
        return order >= 0;
    }
}

static double calculate(enum operation op, double a, double b)
{
    switch ((int)op) {
    case OP_PLUS:
        return a + b;
    case OP_MINUS:
        return a - b;
    case OP_TIMES:
        return a * b;
    case OP_OVER:
        return b == 0 ? (double)NAN : a / b;
    case OP_MODULO:
        /* Adding 0 turns -0 into 0. */
        return b == 0 ? (double)NAN : fmod(trunc(a), trunc(b)) + 0.0;
    default:
        return pow(a, b);
    }
}

static bool need_number(const struct value *v, double *out, struct buf *why)
{
    if (value_as_number(v, out)) return true;
    buf_addf(why, "Could not convert value to a number");
    return false;
}

static bool eval_binary(const struct expr *e, const struct value *row, struct arena *arena,
                        struct value *out, struct buf *why)
{
    struct value a, b;
    double x, y;
    if (!expr_eval(e->kids[0], row, arena, &a, why)) return false;
    if (e->op == OP_OR || e->op == OP_AND) {
        bool first = value_is_true(&a);
        if (first == (e->op == OP_OR)) {
            *out = value_number(first);
            return true;
        }
        if (!expr_eval(e->kids[1], row, arena, &b, why)) return false;
        *out = value_number(value_is_true(&b));
        return true;
    }
    if (!expr_eval(e->kids[1], row, arena, &b, why)) return false;
    if (e->op <= OP_AT_LEAST) {
        *out = value_number(compare(e, &a, &b));
        return true;
    }
    *out = (struct value){0};
    if (value_is_null(&a) || value_is_null(&b)) return true;
    if (!need_number(&a, &x, why) || !need_number(&b, &y, why)) return false;
    *out = value_number(calculate(e->op, x, y));
    return true;
}

#define ROW_BYTES_FREE (2u << 20)
#define ROW_PASSES_MAX 16u
#define MADE_BYTES_FREE (16u << 20)
#define MADE_COPIES_MAX 2u

/* Counts the bytes of text passed to functions for the current row, to limit the work per row. For
 * a document it counts the bytes that they return instead. */
static _Thread_local struct {
    bool is_of_row;
    size_t bytes, longest;
} meter;

void expr_meter_row(void)
{
    meter.is_of_row = true;
    meter.bytes = meter.longest = 0;
}

void expr_meter_document(size_t longest)
{
    meter.is_of_row = false;
    meter.bytes = 0;
    meter.longest = longest;
}

bool expr_has_made_too_much(void)
{
    return !meter.is_of_row && meter.bytes > MADE_BYTES_FREE + MADE_COPIES_MAX * meter.longest;
}

bool expr_may_make(size_t bytes, struct buf *why)
{
    if (meter.is_of_row) return true;
    meter.bytes += bytes;
    if (!expr_has_made_too_much()) return allowance_has_copies(1, meter.bytes + 2 * bytes);
    buf_addf(why, "the functions of FILTER return far more than the document holds");
    return false;
}

static bool may_read(const struct value *v, struct buf *why)
{
    if (v->kind != VALUE_TEXT) return true;
    if (!meter.is_of_row) return allowance_has_copies(3, v->text.len);
    meter.bytes += v->text.len;
    if (v->text.len > meter.longest) meter.longest = v->text.len;
    if (meter.bytes <= ROW_BYTES_FREE + ROW_PASSES_MAX * meter.longest) return true;
    buf_addf(why, "ERR the functions of APPLY and FILTER read a long text too often: use fewer");
    return false;
}

static bool eval_call(const struct expr *e, const struct value *row, struct arena *arena,
                      struct value *out, struct buf *why)
{
    struct value v[16];
    *out = (struct value){0};
    for (uint32_t i = 0; i < e->count; i++) {
        if (!expr_eval(e->kids[i], row, arena, &v[i], why)) return false;
        if (!may_read(&v[i], why)) return false;
        if (value_is_null(&v[i]) && !e->function->takes_null) return true;
    }
    const struct call_args a = {.v = v, .count = e->count, .arena = arena, .why = why};
    return e->function->run(&a, out) &&
           (out->kind != VALUE_TEXT || expr_may_make(out->text.len, why));
}

bool expr_eval(const struct expr *e, const struct value *row, struct arena *arena,
               struct value *out, struct buf *why)
{
    double x;
    switch (e->kind) {
    case EXPR_VALUE:
        *out = e->value;
        return true;
    case EXPR_NAME:
        *out = row[e->name];
        return true;
    case EXPR_CALL:
        return eval_call(e, row, arena, out, why);
    case EXPR_BINARY:
        return eval_binary(e, row, arena, out, why);
    case EXPR_NOT:
    case EXPR_MINUS:
        break;
    }
    if (!expr_eval(e->kids[0], row, arena, out, why)) return false;
    if (e->kind == EXPR_NOT) {
        *out = value_number(!value_is_true(out));
        return true;
    }
    if (value_is_null(out)) return true;
    if (!need_number(out, &x, why)) return false;
    *out = value_number(-x);
    return true;
}
