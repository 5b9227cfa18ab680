/* engines/search/aggregate/functions.c: the functions that expressions can call. Names, arguments
 * and results are those of RediSearch. */
#include <math.h>
#include <stdio.h>
#include <time.h>

#include "engines/search/aggregate/expr.h"
#include "engines/search/aggregate/guard.h"
#include "engines/search/index/index.h"
#include "engines/search/text/words.h"
#include "shard/base/num.h"
#include "shard/ds/geo.h"

#define FORMAT_BYTES_MAX (64u << 20)

/* ---- arguments */

static bool number_of(const struct call_args *a, uint32_t i, double *out)
{
    if (value_as_number(&a->v[i], out)) return true;
    buf_addf(a->why, "Could not convert value to a number");
    return false;
}

static struct bytes text_of(const struct call_args *a, uint32_t i)
{
    char *tmp = arena_alloc(a->arena, VALUE_TEXT_MAX);
    return value_as_text(&a->v[i], tmp);
}

static bool give_text(const struct call_args *a, struct value *out, const void *data, size_t len)
{
    struct value v = value_text(bytes_view(data, len));
    *out = value_copy(&v, a->arena);
    return true;
}

/* ---- Numeric functions. */

#define OF_NUMBER(name, expression)                                                                \
    static bool name(const struct call_args *a, struct value *out)                                 \
    {                                                                                              \
        double x;                                                                                  \
        if (!number_of(a, 0, &x)) return false;                                                    \
        *out = value_number(expression);                                                           \
        return true;                                                                               \
    }
OF_NUMBER(run_abs, fabs(x))
OF_NUMBER(run_ceil, ceil(x))
OF_NUMBER(run_exp, exp(x))
OF_NUMBER(run_floor, floor(x))
OF_NUMBER(run_log, log(x))
OF_NUMBER(run_log2, log2(x))
OF_NUMBER(run_sqrt, sqrt(x))
OF_NUMBER(run_to_number, x)

/* ---- String functions. */

/* Returns an empty buffer for building a text: the guard's, which does not leak if the guard aborts
 * the work with longjmp(). An index's FILTER runs without a guard and gets `own`. */
static struct buf *begin_text(const struct call_args *a, struct buf *own)
{
    struct buf *text = guard_of(a->arena) != NULL ? &guard_of(a->arena)->scratch : own;
    *own = (struct buf){.tag = MEM_EXEC};
    text->len = 0;
    return text;
}

static bool change_case(const struct call_args *a, struct value *out, bool upper)
{
    struct buf own, *text = begin_text(a, &own);
    text_change_case(text_of(a, 0), upper, text);
    (void)give_text(a, out, text->data, text->len);
    buf_free(&own);
    return true;
}

static bool run_lower(const struct call_args *a, struct value *out)
{
    return change_case(a, out, false);
}

static bool run_upper(const struct call_args *a, struct value *out)
{
    return change_case(a, out, true);
}

static bool run_to_str(const struct call_args *a, struct value *out)
{
    *out = value_text(text_of(a, 0));
    return true;
}

static bool run_strlen(const struct call_args *a, struct value *out)
{
    *out = value_number((double)text_of(a, 0).len);
    return true;
}

/* A negative offset counts from the end, and a negative count leaves out that many at the end. */
static bool run_substr(const struct call_args *a, struct value *out)
{
    struct bytes s = text_of(a, 0);
    double from, count, len = (double)s.len;
    if (!number_of(a, 1, &from) || !number_of(a, 2, &count)) return false;
    if (from < 0) from += len;
    from = fmin(fmax(trunc(from), 0), len);
    count = count < 0 ? len - from + trunc(count) : trunc(count);
    count = fmin(fmax(count, 0), len - from);
    *out = value_text(bytes_view(s.data + (size_t)from, (size_t)count));
    return true;
}

static bool run_starts_with(const struct call_args *a, struct value *out)
{
    struct bytes s = text_of(a, 0), start = text_of(a, 1);
    *out = value_number(s.len >= start.len &&
                        (start.len == 0 || memcmp(s.data, start.data, start.len) == 0));
    return true;
}

static bool run_contains(const struct call_args *a, struct value *out)
{
    struct bytes s = text_of(a, 0), part = text_of(a, 1);
    double count = part.len == 0 ? (double)s.len + 1 : 0;
    while (part.len > 0 && s.len >= part.len) {
        const uint8_t *at = memmem(s.data, s.len, part.data, part.len);
        if (at == NULL) break;
        count++;
        s = bytes_view(at + part.len, s.len - (size_t)(at - s.data) - part.len);
    }
    *out = value_number(count);
    return true;
}

/* %s stands for the next argument, %% for a percent sign. */
static bool run_format(const struct call_args *a, struct value *out)
{
    struct bytes form = text_of(a, 0);
    size_t most = 0;
    for (uint32_t i = 0; i < a->count; i++)
        most += text_of(a, i).len;
    guard_expect(a->arena, most);
    if (!expr_may_make(most, a->why)) return false;
    if (most > FORMAT_BYTES_MAX) {
        buf_addf(a->why, "The result of format() would be longer than 64 MiB");
        return false;
    }
    struct buf own, *text = begin_text(a, &own);
    uint32_t next = 1;
    bool ok = true;
    for (size_t i = 0; ok && i < form.len; i++) {
        if (form.data[i] != '%') {
            buf_add_byte(text, form.data[i]);
            continue;
        }
        uint8_t kind = ++i < form.len ? form.data[i] : 0;
        if (kind == '%')
            buf_add_byte(text, '%');
        else if (kind == 's' && next < a->count)
            buf_add_bytes(text, text_of(a, next++));
        else
            ok = false;
    }
    if (ok)
        (void)give_text(a, out, text->data, text->len);
    else
        buf_addf(a->why, "Invalid format string, or too few arguments for it");
    buf_free(&own);
    return ok;
}

struct byte_set {
    uint64_t bits[4];
};

static struct byte_set byte_set_of(struct bytes members)
{
    struct byte_set set = {{0}};
    for (size_t i = 0; i < members.len; i++)
        set.bits[members.data[i] / 64] |= UINT64_C(1) << members.data[i] % 64;
    return set;
}

static bool is_in(struct byte_set set, uint8_t c)
{
    return (set.bits[c / 64] >> c % 64 & 1) != 0;
}

static struct bytes strip(struct bytes s, struct byte_set set)
{
    while (s.len > 0 && is_in(set, s.data[0]))
        s = bytes_view(s.data + 1, s.len - 1);
    while (s.len > 0 && is_in(set, s.data[s.len - 1]))
        s.len--;
    return s;
}

/* split(text, separators = ",", characters to strip = " ") */
static bool run_split(const struct call_args *a, struct value *out)
{
    struct bytes s = text_of(a, 0);
    struct byte_set at = byte_set_of(a->count > 1 ? text_of(a, 1) : BYTES_LIT(","));
    struct byte_set stripped = byte_set_of(a->count > 2 ? text_of(a, 2) : BYTES_LIT(" "));
    uint32_t count = 1;
    for (size_t i = 1; i < s.len; i++)
        count += is_in(at, s.data[i]) && !is_in(at, s.data[i - 1]);
    if (!expr_may_make(count * sizeof *out->items, a->why)) return false;
    *out = (struct value){.kind = VALUE_ITEMS};
    out->items = arena_alloc(a->arena, count * sizeof *out->items);
    for (size_t from = 0, i = 0; i <= s.len; i++) {
        if (i < s.len && !is_in(at, s.data[i])) continue;
        struct bytes item = strip(bytes_view(s.data + from, i - from), stripped);
        if (item.len > 0) out->items[out->count++] = value_text(item);
        from = i + 1;
    }
    return true;
}

/* ---- Other functions. */

static bool run_exists(const struct call_args *a, struct value *out)
{
    *out = value_number(!value_is_null(&a->v[0]));
    return true;
}

static bool run_case(const struct call_args *a, struct value *out)
{
    *out = a->v[value_is_true(&a->v[0]) ? 1 : 2];
    return true;
}

/* v[0] is the list of matched terms, which the parser inserts. The user's optional limit is
 * v[1]. */
static bool run_matched_terms(const struct call_args *a, struct value *out)
{
    double most;
    if (a->v[0].kind != VALUE_ITEMS || a->v[0].count == 0) return true;
    *out = a->v[0];
    if (a->count > 1 && value_as_number(&a->v[1], &most) && most >= 1 && most < out->count)
        out->count = (uint32_t)most;
    return true;
}

/* The arguments are two positions, each "longitude,latitude" or two numbers. */
static bool run_geodistance(const struct call_args *a, struct value *out)
{
    struct geo_point p[2];
    uint32_t at = 0;
    for (uint32_t i = 0; i < 2; i++) {
        bool text = at < a->count && a->v[at].kind == VALUE_TEXT &&
                    read_place(a->v[at].text, &p[i].lon, &p[i].lat);
        if (text) {
            at++;
        } else if (at + 1 < a->count) {
            if (!number_of(a, at, &p[i].lon) || !number_of(a, at + 1, &p[i].lat)) return false;
            at += 2;
        } else {
            buf_addf(a->why, "Invalid arguments for function 'geodistance'");
            return false;
        }
    }
    *out = value_number(round(geo_distance_m(p[0], p[1]) * 100) / 100);
    return true;
}

/* ---- times: seconds since 1970, UTC */

/* Converts the first argument to a calendar time. Returns false if it is not a valid timestamp; the
 * calling function then yields null. */
static bool time_of(const struct call_args *a, struct tm *out)
{
    double x;
    if (!value_as_number(&a->v[0], &x) || !(fabs(x) < 1e15)) return false;
    time_t t = (time_t)floor(x);
    return gmtime_r(&t, out) != NULL;
}

#define OF_TIME(name, expression)                                                                  \
    static bool name(const struct call_args *a, struct value *out)                                 \
    {                                                                                              \
        struct tm t;                                                                               \
        if (!time_of(a, &t)) return true;                                                          \
        *out = value_number(expression);                                                           \
        return true;                                                                               \
    }
OF_TIME(run_day_of_week, t.tm_wday)
OF_TIME(run_day_of_month, t.tm_mday)
OF_TIME(run_day_of_year, t.tm_yday)
OF_TIME(run_month_of_year, t.tm_mon)
OF_TIME(run_year, t.tm_year + 1900)
OF_TIME(run_minute, (double)(timegm(&t) - t.tm_sec))
OF_TIME(run_hour, (double)(timegm(&t) - t.tm_sec - 60 * t.tm_min))
OF_TIME(run_day, (double)(timegm(&t) - t.tm_sec - 60 * t.tm_min - 3600 * t.tm_hour))

static bool run_month(const struct call_args *a, struct value *out)
{
    struct tm t;
    if (!time_of(a, &t)) return true;
    t = (struct tm){.tm_year = t.tm_year, .tm_mon = t.tm_mon, .tm_mday = 1};
    *out = value_number((double)timegm(&t));
    return true;
}

static bool c_text(const struct call_args *a, uint32_t i, char out[128])
{
    struct bytes s = text_of(a, i);
    if (s.len >= 128) return false;
    if (s.len > 0) memcpy(out, s.data, s.len);
    out[s.len] = 0;
    return true;
}

static bool has_format(const struct call_args *a, const char *function)
{
    if (a->count < 2 || a->v[1].kind == VALUE_TEXT) return true;
    buf_addf(a->why, "Invalid type for argument 1 in function '%s': the format is a text",
             function);
    return false;
}

static bool run_timefmt(const struct call_args *a, struct value *out)
{
    char form[128] = "%FT%TZ", text[512];
    struct tm t;
    if (!has_format(a, "timefmt")) return false;
    if (!time_of(a, &t)) return true;
    if (a->count > 1 && !c_text(a, 1, form)) return true;
#pragma GCC diagnostic push
#pragma GCC diagnostic ignored "-Wformat-nonliteral"
    size_t len = strftime(text, sizeof text, form, &t);
#pragma GCC diagnostic pop
    return give_text(a, out, text, len);
}

static bool run_parsetime(const struct call_args *a, struct value *out)
{
    char form[128], text[128];
    struct tm t = {.tm_mday = 1};
    if (!has_format(a, "parsetime")) return false;
    if (!c_text(a, 0, text) || !c_text(a, 1, form)) return true;
    if (strptime(text, form, &t) != NULL) *out = value_number((double)timegm(&t));
    return true;
}

static const struct function functions[] = {
    {"abs", run_abs, 1, 1, false},
    {"case", run_case, 3, 3, true},
    {"ceil", run_ceil, 1, 1, false},
    {"contains", run_contains, 2, 2, false},
    {"day", run_day, 1, 1, false},
    {"dayofmonth", run_day_of_month, 1, 1, false},
    {"dayofweek", run_day_of_week, 1, 1, false},
    {"dayofyear", run_day_of_year, 1, 1, false},
    {"exists", run_exists, 1, 1, true},
    {"exp", run_exp, 1, 1, false},
    {"floor", run_floor, 1, 1, false},
    {"format", run_format, 1, 16, true},
    {"geodistance", run_geodistance, 2, 4, false},
    {"hour", run_hour, 1, 1, false},
    {"log", run_log, 1, 1, false},
    {"log2", run_log2, 1, 1, false},
    {"lower", run_lower, 1, 1, false},
    {"matched_terms", run_matched_terms, 0, 1, true},
    {"minute", run_minute, 1, 1, false},
    {"month", run_month, 1, 1, false},
    {"monthofyear", run_month_of_year, 1, 1, false},
    {"parsetime", run_parsetime, 2, 2, false},
    {"split", run_split, 1, 3, false},
    {"sqrt", run_sqrt, 1, 1, false},
    {"startswith", run_starts_with, 2, 2, false},
    {"strlen", run_strlen, 1, 1, false},
    {"substr", run_substr, 3, 3, false},
    {"timefmt", run_timefmt, 1, 2, false},
    {"to_number", run_to_number, 1, 1, false},
    {"to_str", run_to_str, 1, 1, false},
    {"upper", run_upper, 1, 1, false},
    {"year", run_year, 1, 1, false},
};

const struct function *function_find(struct bytes name)
{
    for (uint32_t i = 0; i < COUNT_OF(functions); i++)
        if (bytes_is(name, functions[i].name)) return &functions[i];
    return NULL;
}
