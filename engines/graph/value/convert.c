/* engines/graph/value/convert.c: toString(), toInteger() and similar functions. Each gives null for
 * what it cannot convert. The plain forms differ from the …OrNull forms only in the argument types
 * that they accept. */
#include "engines/graph/value/value_priv.h"

#include <ctype.h>
#include <errno.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#include "engines/graph/value/temporal.h"
#include "shard/base/num.h"

#define NUMBER_TEXT_MAX 400

static size_t format_float(char *text, size_t room, double f)
{
    if (!isfinite(f))
        return (size_t)snprintf(text, room, "%s",
                                isnan(f) ? "NaN"
                                : f < 0  ? "-Infinity"
                                         : "Infinity");
    size_t len = num_format_double(text, f);
    text[len] = '\0';
    return strpbrk(text, ".e") != NULL ? len : len + (size_t)snprintf(text + len, room - len, ".0");
}

bool gv_to_string(struct gctx *c, struct gvalue v, struct gvalue *out)
{
    if (v.type == GV_STRING || v.type == GV_NULL) return result(out, v);
    if (v.type == GV_BOOL) return result(out, gv_string(bytes_of(v.b ? "true" : "false")));
    if (v.type == GV_DURATION) return duration_format(c, duration_of(v), out);
    if (type_in(v.type, T_TEMPORAL)) return temporal_format(c, temporal_of(v), out);
    char text[96];
    size_t len = 0;
    if (v.type == GV_INT)
        len = num_format_i64(text, v.i);
    else if (v.type == GV_FLOAT)
        len = format_float(text, sizeof text, v.f);
    else if (v.type == GV_POINT)
        len = (size_t)snprintf(text, sizeof text, "point({latitude: %f, longitude: %f})",
                               gv__point(v).latitude, gv__point(v).longitude);
    else
        return gv__mismatch(c, "toString", T_PRINTABLE, v);
    return gv__make(c, GV_STRING, bytes_view(text, len), out);
}

/* Returns the string without surrounding blanks, or nothing if it is too long for a number. */
static struct bytes stripped(struct gvalue string)
{
    struct bytes s = string.len < NUMBER_TEXT_MAX ? gv_bytes(string) : BYTES_LIT("");
    while (s.len > 0 && isspace(s.data[s.len - 1]))
        s.len--;
    while (s.len > 0 && isspace(s.data[0]))
        s = bytes_view(s.data + 1, s.len - 1);
    return s;
}

/* Not inlined: a query may change threads, so it must not keep the address of errno. */
static __attribute__((noinline)) struct gvalue parse_number(struct gvalue string)
{
    struct bytes s = stripped(string);
    if (s.len == 0) return gv_null();
    char text[NUMBER_TEXT_MAX], *end = NULL;
    memcpy(text, s.data, s.len);
    text[s.len] = '\0';
    errno = 0;
    int64_t whole = strtoll(text, &end, 10);
    if (errno == 0 && end == text + s.len) return gv_int(whole);
    double f = strtod(text, &end);
    return end == text + s.len && strpbrk(text, "xX") == NULL ? gv_float(f) : gv_null();
}

GFUNCTION(fn_to_string)
{
    return type_in(args[0].type, T_PRINTABLE) ? gv_to_string(c, args[0], out)
                                              : result(out, gv_null());
}

GFUNCTION(fn_to_integer)
{
    struct gvalue v = args[0].type == GV_STRING ? parse_number(args[0]) : args[0];
    if (v.type == GV_BOOL) v = gv_int(v.b);
    if (v.type == GV_FLOAT && fabs(v.f) < 0x1p63) v = gv_int((int64_t)v.f);
    return result(out, v.type == GV_INT ? v : gv_null());
}

GFUNCTION(fn_to_float)
{
    struct gvalue v = args[0].type == GV_STRING ? parse_number(args[0]) : args[0];
    return result(out, gv_is_number(v) ? gv_float(gv_double(v)) : gv_null());
}

GFUNCTION(fn_to_boolean)
{
    struct gvalue v = args[0];
    if (v.type == GV_INT) v = gv_bool(v.i != 0);
    if (v.type == GV_STRING && bytes_is(stripped(v), "true")) v = gv_bool(true);
    if (v.type == GV_STRING && bytes_is(stripped(v), "false")) v = gv_bool(false);
    return result(out, v.type == GV_BOOL ? v : gv_null());
}

static bool convert_each(struct gctx *c, struct gvalue list, typeof(fn_to_string) *convert,
                         struct gvalue *out)
{
    struct gvalue *items = gv__alloc(c, list.len, sizeof *items);
    if (items == NULL) return false;
    for (uint32_t i = 0; i < list.len; i++) {
        struct gvalue item =
            list.type == GV_VECTOR ? gv_float((double)list.floats[i]) : list.items[i];
        if (!gctx_work(c, 4) || !convert(c, &item, 1, &items[i])) return false;
    }
    return result(out, gv_list(items, list.len));
}

GFUNCTION(fn_to_string_list)
{
    return convert_each(c, args[0], fn_to_string, out);
}

GFUNCTION(fn_to_integer_list)
{
    return convert_each(c, args[0], fn_to_integer, out);
}

GFUNCTION(fn_to_float_list)
{
    return convert_each(c, args[0], fn_to_float, out);
}

GFUNCTION(fn_to_boolean_list)
{
    return convert_each(c, args[0], fn_to_boolean, out);
}

GFUNCTION(fn_type_of)
{
    return result(out, gv_string(bytes_of(gv_type_name(args[0].type))));
}

const struct gfunction gv__convert_functions[] = {
    {"toString", 1, 1, {T_PRINTABLE}, T_STRING, .run = fn_to_string},
    {"toInteger", 1, 1, {GV_NUMBER | T_STRING | T_BOOL}, T_INT, .run = fn_to_integer},
    {"toFloat", 1, 1, {GV_NUMBER | T_STRING}, T_FLOAT, .run = fn_to_float},
    {"toBoolean", 1, 1, {T_BOOL | T_STRING | T_INT}, T_BOOL, .run = fn_to_boolean},
    {"toStringOrNull", 1, 1, {0}, T_STRING, .run = fn_to_string},
    {"toIntegerOrNull", 1, 1, {0}, T_INT, .run = fn_to_integer},
    {"toFloatOrNull", 1, 1, {0}, T_FLOAT, .run = fn_to_float},
    {"toBooleanOrNull", 1, 1, {0}, T_BOOL, .run = fn_to_boolean},
    {"toStringList", 1, 1, {T_LIST}, T_LIST, .run = fn_to_string_list},
    {"toIntegerList", 1, 1, {T_LIST}, T_LIST, .run = fn_to_integer_list},
    {"toFloatList", 1, 1, {T_LIST | T_VECTOR}, T_LIST, .run = fn_to_float_list},
    {"toBooleanList", 1, 1, {T_LIST}, T_LIST, .run = fn_to_boolean_list},
    {"typeOf", 1, 1, {0}, T_STRING, .takes_null = true, .run = fn_type_of},
    {0},
};
