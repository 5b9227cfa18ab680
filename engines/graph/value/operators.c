/* engines/graph/value/operators.c: arithmetic, concatenation, IN, string tests, subscripts and slices. */
#include "engines/graph/value/value_priv.h"

#include <math.h>

#include "engines/graph/value/temporal.h"

static bool integer_arithmetic(struct gctx *c, enum gv_operator op, int64_t a, int64_t b,
                               struct gvalue *out)
{
    int64_t r = 0;
    bool overflow = false;
    if (op == GV_ADD)
        overflow = __builtin_add_overflow(a, b, &r);
    else if (op == GV_SUBTRACT)
        overflow = __builtin_sub_overflow(a, b, &r);
    else if (op == GV_MULTIPLY || (op == GV_DIVIDE && b == -1))
        overflow = __builtin_mul_overflow(a, b, &r);
    else if (b == 0)
        return gctx_fail(c, "ArithmeticError: Division by zero");
    else if (b != -1)
        r = op == GV_DIVIDE ? a / b : a % b;
    return overflow ? gv__overflow(c) : result(out, gv_int(r));
}

static double float_arithmetic(enum gv_operator op, double a, double b)
{
    if (op == GV_ADD) return a + b;
    if (op == GV_SUBTRACT) return a - b;
    if (op == GV_MULTIPLY) return a * b;
    if (op == GV_DIVIDE) return a / b;
    if (op == GV_POWER) return pow(a, b);
    return fmod(a, b);
}

/* Concatenates two strings or two lists. */
static bool concatenate(struct gctx *c, struct gvalue a, struct gvalue b, struct gvalue *out)
{
    size_t size = a.type == GV_LIST ? sizeof(struct gvalue) : 1;
    uint8_t *both = gv__alloc(c, (size_t)a.len + b.len, size);
    if (both == NULL || !gv__fill(c, both, a.blob, a.len * size) ||
        !gv__fill(c, both + a.len * size, b.blob, b.len * size))
        return false;
    return result(out, (struct gvalue){.type = a.type,
                                       .depth = a.depth > b.depth ? a.depth : b.depth,
                                       .len = a.len + b.len,
                                       .blob = both});
}

static bool as_list(struct gctx *c, const struct gvalue *v, struct gvalue *out)
{
    if (v->type == GV_LIST) return result(out, *v);
    *out = gv_list(v, 1);
    return gv_nest(c, out);
}

static bool merge_maps(struct gctx *c, struct gvalue a, struct gvalue b, struct gvalue *out)
{
    struct gv_entry *entries = gv__alloc(c, (size_t)a.len + b.len, sizeof *entries);
    if (entries == NULL) return false;
    uint32_t kept = 0;
    for (uint32_t i = 0; i < a.len; i++) {
        if (!gctx_work(c, 1 + b.len / 4)) return false;
        if (gv_map_find(b, a.entries[i].key) == NULL) entries[kept++] = a.entries[i];
    }
    *out = gv_map(entries, kept + b.len);
    return gv__fill(c, entries + kept, b.entries, b.len * sizeof *entries) && gv_nest(c, out);
}

static bool other_arithmetic(struct gctx *c, enum gv_operator op, struct gvalue a, struct gvalue b,
                             struct gvalue *out)
{
    uint32_t types = GV_BIT(a.type) | GV_BIT(b.type);
    struct gvalue x = a, y = b;
    if (op == GV_ADD && (types & T_LIST) != 0)
        return as_list(c, &a, &x) && as_list(c, &b, &y) && concatenate(c, x, y, out);
    if (op == GV_ADD && (types & T_STRING) != 0 && (types & ~T_PRINTABLE) == 0)
        return gv_to_string(c, a, &x) && gv_to_string(c, b, &y) && concatenate(c, x, y, out);
    if (op == GV_ADD && types == T_MAP) return merge_maps(c, a, b, out);
    if ((op == GV_ADD && a.type == GV_DURATION) || (op == GV_MULTIPLY && b.type == GV_DURATION)) {
        x = b;
        y = a;
    }
    if ((op == GV_MULTIPLY || op == GV_DIVIDE) && x.type == GV_DURATION && gv_is_number(y))
        return duration_scale(c, duration_of(x), y, op == GV_DIVIDE, out);
    if ((op == GV_ADD || op == GV_SUBTRACT) && y.type == GV_DURATION) {
        struct duration d = op == GV_ADD ? duration_of(y) : duration_negated(duration_of(y));
        if (x.type == GV_DURATION) return duration_value(c, duration_sum(duration_of(x), d), out);
        if (type_in(x.type, T_TEMPORAL)) {
            struct temporal t = temporal_of(x);
            return temporal_add(c, &t, d) && temporal_value(c, t, out);
        }
    }
    bool merges = op == GV_ADD && (a.type == GV_MAP || b.type == GV_MAP);
    return gctx_fail(c, "TypeError: Type mismatch: cannot compute %s %c %s%s", gv_type_name(a.type),
                     "+-*/%^"[op], gv_type_name(b.type),
                     merges ? ". Cannot merge a map with a non-map value" : "");
}

static bool is_in(struct gctx *c, struct gvalue item, struct gvalue list, struct gvalue *out)
{
    if (list.type != GV_LIST) return gv__mismatch(c, "IN", T_LIST, list);
    *out = gv_bool(false);
    for (uint32_t i = 0; i < list.len; i++) {
        struct gvalue same = gv_compare(c, GV_EQ, item, list.items[i]);
        if (c->failed || !gctx_work(c, 1)) return false;
        if (same.type == GV_NULL)
            *out = same;
        else if (same.b)
            return result(out, same);
    }
    return true;
}

static bool test_string(struct gctx *c, enum gv_operator op, struct gvalue a, struct gvalue b,
                        struct gvalue *out)
{
    if (a.type != GV_STRING || b.type != GV_STRING) return result(out, gv_null());
    if (op == GV_MATCHES) return gv__matches(c, gv_bytes(a), gv_bytes(b), out);
    if (b.len == 0 || b.len > a.len) return result(out, gv_bool(b.len == 0));
    if (op == GV_CONTAINS)
        *out = gv_bool(gv__search(c, gv_bytes(a), 0, gv_bytes(b)) != SIZE_MAX);
    else
        *out =
            gv_bool(memcmp(a.text + (op == GV_ENDS_WITH ? a.len - b.len : 0), b.text, b.len) == 0);
    return !c->failed && gctx_work(c, b.len / 256);
}

static bool subscript(struct gctx *c, struct gvalue a, struct gvalue b, struct gvalue *out)
{
    if (type_in(a.type, T_MAP | T_NODE | T_EDGE))
        return b.type == GV_STRING ? gv_property(c, a, gv_bytes(b), out)
                                   : gv__mismatch(c, "a key in []", T_STRING, b);
    if (a.type != GV_LIST) return gv__mismatch(c, "[]", T_LIST | T_MAP | T_NODE | T_EDGE, a);
    if (b.type != GV_INT) return gv__mismatch(c, "a list index", T_INT, b);
    int64_t at = b.i < 0 ? b.i + a.len : b.i;
    return result(out, at >= 0 && at < a.len ? a.items[at] : gv_null());
}

bool gv_operate(struct gctx *c, enum gv_operator op, struct gvalue a, struct gvalue b,
                struct gvalue *out)
{
    if (op < GV_POWER && a.type == GV_INT && b.type == GV_INT)
        return integer_arithmetic(c, op, a.i, b.i, out);
    if (b.type == GV_NULL || (a.type == GV_NULL && op != GV_IN)) return result(out, gv_null());
    if (op == GV_IN) return is_in(c, a, b, out);
    if (op == GV_SUBSCRIPT) return subscript(c, a, b, out);
    if (op > GV_POWER) return test_string(c, op, a, b, out);
    if (gv_is_number(a) && gv_is_number(b))
        return result(out, gv_float(float_arithmetic(op, gv_double(a), gv_double(b))));
    return other_arithmetic(c, op, a, b, out);
}

bool gv_negate(struct gctx *c, struct gvalue a, struct gvalue *out)
{
    if (a.type == GV_NULL) return result(out, a);
    if (a.type == GV_INT) return integer_arithmetic(c, GV_SUBTRACT, 0, a.i, out);
    if (a.type == GV_FLOAT) return result(out, gv_float(-a.f));
    if (a.type == GV_DURATION) return duration_value(c, duration_negated(duration_of(a)), out);
    return gv__mismatch(c, "the minus sign", GV_NUMBER | T_DURATION, a);
}

static uint32_t slice_end(int64_t at, uint32_t len)
{
    if (at < 0) at += len;
    return at < 0 ? 0 : at > len ? len : (uint32_t)at;
}

bool gv_slice(struct gctx *c, struct gvalue list, struct gvalue from, struct gvalue to,
              struct gvalue *out)
{
    if (list.type == GV_NULL || from.type == GV_NULL || to.type == GV_NULL)
        return result(out, gv_null());
    if (list.type != GV_LIST) return gv__mismatch(c, "[..]", T_LIST, list);
    if (from.type != GV_INT || to.type != GV_INT)
        return gv__mismatch(c, "a list index", T_INT, from.type != GV_INT ? from : to);
    uint32_t first = slice_end(from.i, list.len), end = slice_end(to.i, list.len);
    list.len = first < end ? end - first : 0;
    if (list.len > 0) list.items += first;
    return result(out, list);
}
