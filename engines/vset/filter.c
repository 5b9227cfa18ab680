/* A filter expression is compiled to postfix order (shunting yard) and evaluated on a stack.
 * Neither step recurses, however deep the nesting. */
#include "engines/vset/filter_priv.h"

#include <ctype.h>
#include <math.h>

#include "shard/base/num.h"

// clang-format off
static const uint8_t precedence[] = {
    [OR] = 1, [AND] = 2, [EQ] = 3, [NE] = 3, [LE] = 3, [GE] = 3, [LT] = 3, [GT] = 3, [IN] = 3,
    [ADD] = 4, [SUB] = 4, [MUL] = 5, [DIV] = 5, [MOD] = 5, [POW] = 6, [NOT] = 7};
/* Longer operators must come before their prefixes (">=" before ">"). */
static const struct { const char *token; enum op op; } binary[] = {
    {"or", OR}, {"||", OR}, {"and", AND}, {"&&", AND}, {"==", EQ}, {"!=", NE}, {"<=", LE}, {">=", GE}, {"<", LT},
    {">", GT}, {"in", IN}, {"+", ADD}, {"-", SUB}, {"**", POW}, {"*", MUL}, {"/", DIV}, {"%", MOD}};
// clang-format on

/* ---- Compiling a filter. */

struct compiler {
    struct json_reader text;
    struct vset_filter *filter;
    enum op *waiting; /* The operators whose right side is not complete. */
    uint32_t waiting_count;
};

/* Emits the pending operators of at least that precedence, down to the nearest open parenthesis. */
static void emit_waiting(struct compiler *c, int least)
{
    while (c->waiting_count > 0 && precedence[c->waiting[c->waiting_count - 1]] >= least)
        c->filter->steps[c->filter->count++].op = c->waiting[--c->waiting_count];
}

static bool read_field_name(struct json_reader *r, struct bytes *out)
{
    const uint8_t *first = r->at;
    while (r->at < r->end && (isalnum(*r->at) || *r->at == '_' || *r->at == '-' || *r->at >= 0x80))
        r->at++;
    *out = bytes_view(first, (size_t)(r->at - first));
    return out->len > 0;
}

/* Reads an operand, with the parentheses and negations around it. */
static bool read_operand(struct compiler *c)
{
    struct json_reader *r = &c->text;
    for (;;) {
        bool opens = json_take(r, "(");
        if (!opens && !json_take(r, "!") && !json_take(r, "not")) break;
        c->waiting[c->waiting_count++] = opens ? OPEN : NOT;
    }
    const uint8_t *first = r->at;
    struct step *s = &c->filter->steps[c->filter->count++];
    s->op = json_take(r, ".") ? FIELD : LITERAL;
    if (!(s->op == FIELD ? read_field_name(r, &s->value.string) : json_read(r, &s->value))) {
        r->at = first;
        return false;
    }
    for (; json_peek(r) == ')'; r->at++) {
        emit_waiting(c, 1);
        if (c->waiting_count == 0) return false;
        c->waiting_count--;
    }
    return true;
}

static bool read_operator(struct compiler *c)
{
    for (size_t i = 0; i < COUNT_OF(binary); i++) {
        if (!json_take(&c->text, binary[i].token)) continue;
        enum op op = binary[i].op;
        /* The power operator is right-associative. */
        emit_waiting(c, precedence[op] + (op == POW));
        c->waiting[c->waiting_count++] = op;
        return true;
    }
    return false;
}

struct vset_filter *vset_filter_compile(struct bytes text, struct arena *arena,
                                        struct bytes *rest_out)
{
    size_t tokens_max = text.len + 1;
    struct vset_filter *f = arena_alloc(arena, sizeof *f + tokens_max * sizeof *f->steps);
    struct compiler c = {.text = {.at = text.data, .end = text.data + text.len, .arena = arena},
                         .filter = f,
                         .waiting = arena_alloc(arena, tokens_max * sizeof *c.waiting)};
    *f = (struct vset_filter){.arena = arena};
    bool complete = read_operand(&c);
    while (complete && read_operator(&c))
        complete = read_operand(&c);
    emit_waiting(&c, 1);
    size_t left = (size_t)(c.text.end - c.text.at);
    *rest_out = left > 0 ? bytes_view(c.text.at, left) : text;
    if (!complete || left > 0 || c.waiting_count > 0) return NULL;
    f->stack = arena_alloc(arena, f->count * sizeof *f->stack);
    return f;
}

/* ---- Running a filter. */

double vset_filter_number(const struct json_value *v)
{
    double number;
    if (v->kind == JSON_NUMBER) return v->number;
    return v->kind == JSON_STRING && num_parse_double(v->string, &number) ? number : 0;
}

static bool is_true(const struct json_value *v)
{
    if (v->kind == JSON_NUMBER) return v->number != 0;
    return v->kind == JSON_STRING ? v->string.len > 0 : v->kind == JSON_LIST;
}

static bool equal(const struct json_value *a, const struct json_value *b)
{
    if (a->kind == JSON_STRING && b->kind == JSON_STRING) return bytes_equal(a->string, b->string);
    if (a->kind == JSON_NULL || b->kind == JSON_NULL) return a->kind == b->kind;
    return vset_filter_number(a) == vset_filter_number(b);
}

static bool is_in(const struct json_value *a, const struct json_value *b)
{
    if (a->kind == JSON_STRING && b->kind == JSON_STRING)
        return memmem(b->string.data, b->string.len, a->string.data, a->string.len) != NULL;
    if (b->kind != JSON_LIST) return false;
    for (const struct json_item *item = b->list; item != NULL; item = item->next)
        if (equal(a, &item->value)) return true;
    return false;
}

static double combine(enum op op, const struct json_value *a, const struct json_value *b)
{
    // clang-format off
    switch ((unsigned)op) {
    case OR: return is_true(a) || is_true(b);
    case AND: return is_true(a) && is_true(b);
    case EQ: return equal(a, b);
    case NE: return !equal(a, b);
    case IN: return is_in(a, b);
    case LE: return vset_filter_number(a) <= vset_filter_number(b);
    case GE: return vset_filter_number(a) >= vset_filter_number(b);
    case LT: return vset_filter_number(a) < vset_filter_number(b);
    case GT: return vset_filter_number(a) > vset_filter_number(b);
    case ADD: return vset_filter_number(a) + vset_filter_number(b);
    case SUB: return vset_filter_number(a) - vset_filter_number(b);
    case MUL: return vset_filter_number(a) * vset_filter_number(b);
    case DIV: return vset_filter_number(a) / vset_filter_number(b);
    case MOD:
        return fmod(vset_filter_number(a), vset_filter_number(b));
    default: return pow(vset_filter_number(a), vset_filter_number(b));
    }
    // clang-format on
}

/* Replaces the name of a field by its value. Returns false if the element lacks the field. */
static bool resolve(struct vset_filter *f, struct bytes attributes, struct step *operand)
{
    return operand->op == LITERAL ||
           json_field(attributes, operand->value.string, f->arena, &operand->value);
}

/* A field is decoded only for the operator that takes it, so at most two are in memory at once. */
static bool run(struct vset_filter *f, struct bytes attributes, struct arena_mark mark)
{
    struct step *top = f->stack; /* Points at the first free stack entry. */
    for (const struct step *s = f->steps; s < f->steps + f->count; s++) {
        if (s->op == LITERAL || s->op == FIELD) {
            *top++ = *s;
            continue;
        }
        bool is_binary = s->op != NOT;
        top -= 1 + is_binary;
        if (!resolve(f, attributes, top) || (is_binary && !resolve(f, attributes, top + 1)))
            return false;
        double result =
            is_binary ? combine(s->op, &top[0].value, &top[1].value) : !is_true(&top->value);
        *top++ = (struct step){LITERAL, {.kind = JSON_NUMBER, .number = result}};
        arena_rewind(f->arena, mark);
    }
    return resolve(f, attributes, f->stack) && is_true(&f->stack->value);
}

bool vset_filter_passes(struct vset_filter *f, struct bytes attributes)
{
    struct arena_mark mark = arena_mark(f->arena);
    bool passes = attributes.len > 0 && run(f, attributes, mark);
    arena_rewind(f->arena, mark);
    return passes;
}
