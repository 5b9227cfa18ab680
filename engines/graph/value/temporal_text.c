/* engines/graph/value/temporal_text.c: parses and formats dates, times and durations in ISO 8601.
 * Each parser consumes what it understands from the front of `s`. */
#include "engines/graph/value/temporal.h"

#include <ctype.h>
#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include "engines/graph/value/value_priv.h"

#define TEXT_MAX 160
#define DIGITS_MAX 19

static bool take(struct bytes *s, char ch)
{
    if (s->len == 0 || toupper(s->data[0]) != ch) return false;
    *s = bytes_view(s->data + 1, s->len - 1);
    return true;
}

static size_t digits_ahead(const struct bytes *s)
{
    size_t n = 0;
    while (n < s->len && n < DIGITS_MAX && isdigit(s->data[n]))
        n++;
    return n;
}

/* Reads up to `digits` digits. Returns -1 if there is none, or if the number is too large. */
static int64_t take_number(struct bytes *s, size_t digits)
{
    size_t n = digits_ahead(s) < digits ? digits_ahead(s) : digits;
    if (n == 0) return -1;
    int64_t v = 0;
    for (size_t i = 0; i < n; i++)
        if (__builtin_mul_overflow(v, 10, &v) || __builtin_add_overflow(v, s->data[i] - '0', &v))
            return -1;
    *s = bytes_view(s->data + n, s->len - n);
    return v;
}

static int take_sign(struct bytes *s)
{
    return take(s, '-') ? -1 : take(s, '+');
}

/* Reads a fraction like ".25" as billionths. Returns 0 without a point, and a negative number for a
 * point without digits. */
static int64_t take_fraction(struct bytes *s)
{
    if (!take(s, '.') && !take(s, ',')) return 0;
    size_t digits = digits_ahead(s);
    int64_t v = take_number(s, 9);
    for (; digits < 9; digits++)
        v *= 10;
    return v;
}

static bool take_field(struct bytes *s, size_t digits, struct temporal_fields *f, unsigned field)
{
    temporal_fields_put(f, field, take_number(s, digits));
    return f->values[field] >= 0;
}

/* Returns true if another field follows, with or without its separator. */
static bool goes_on(struct bytes *s, char separator)
{
    return take(s, separator) || digits_ahead(s) > 0;
}

static bool take_date(struct bytes *s, struct temporal_fields *f)
{
    int sign = take_sign(s);
    if ((sign == 0 && digits_ahead(s) < 4) || !take_field(s, sign != 0 ? 9 : 4, f, TF_YEAR))
        return false;
    if (sign < 0) f->values[TF_YEAR] *= -1;
    /* A month without its dash has two digits. Five digits are a spreadsheet's day number. */
    if (digits_ahead(s) == 1) return false;
    bool more = goes_on(s, '-');
    if (take(s, 'W'))
        return take_field(s, 2, f, TF_WEEK) &&
               (!goes_on(s, '-') || take_field(s, 1, f, TF_DAY_OF_WEEK));
    if (take(s, 'Q'))
        return take_field(s, 1, f, TF_QUARTER) &&
               (!goes_on(s, '-') || take_field(s, 2, f, TF_DAY_OF_QUARTER));
    if (digits_ahead(s) == 3) return take_field(s, 3, f, TF_ORDINAL_DAY);
    return !more ||
           (take_field(s, 2, f, TF_MONTH) && (!goes_on(s, '-') || take_field(s, 2, f, TF_DAY)));
}

static bool take_time(struct bytes *s, struct temporal_fields *f)
{
    for (unsigned field = TF_HOUR; field <= TF_SECOND; field++) {
        if (field > TF_HOUR && !goes_on(s, ':')) return true;
        if (!take_field(s, 2, f, field)) return false;
    }
    temporal_fields_put(f, TF_NANOSECOND, take_fraction(s));
    return f->values[TF_NANOSECOND] >= 0;
}

/* Consumes a UTC offset, or nothing if there is no valid one. */
static bool take_offset(struct bytes *s, int32_t *out)
{
    struct bytes rest = *s;
    struct temporal_fields f = {0};
    int sign = take_sign(&rest);
    if (sign == 0 ? !take(&rest, 'Z') : !take_time(&rest, &f)) return false;
    int32_t seconds =
        (int32_t)(f.values[TF_HOUR] * 3600 + f.values[TF_MINUTE] * 60 + f.values[TF_SECOND]);
    if (seconds > OFFSET_SECONDS_MAX || f.values[TF_MINUTE] > 59 || f.values[TF_SECOND] > 59 ||
        f.values[TF_NANOSECOND] != 0)
        return false;
    *out = sign * seconds;
    *s = rest;
    return true;
}

bool time_zone_parse(struct gctx *c, struct gvalue text, struct time_zone *out)
{
    if (text.type != GV_STRING) return gv__mismatch(c, "timezone", T_STRING, text);
    if (text.len == 0) return gctx_fail(c, "ArgumentError: the time zone is empty");
    struct temporal now = {0};
    struct bytes s = gv_bytes(text);
    if (!take_offset(&s, &now.zone.offset) || s.len > 0) now.zone.name = gv_bytes(text);
    if (!temporal_set_instant(c, &now, (__int128)c->now_us * 1000)) return false;
    *out = now.zone;
    return true;
}

static bool unreadable(struct gctx *c, uint8_t type, struct bytes text)
{
    static const char *const examples[GV_TYPE_COUNT] = {[GV_DATE] = "2025-07-21",
                                                        [GV_LOCAL_TIME] = "21:40:32",
                                                        [GV_TIME] = "21:40:32+01:00",
                                                        [GV_LOCAL_DATETIME] = "2025-07-21T21:40:32",
                                                        [GV_DATETIME] = "2025-07-21T21:40:32+01:00",
                                                        [GV_DURATION] = "P1Y2M3DT4H5M6S"};
    return gctx_fail(c, "ArgumentError: '%.*s' is not a %s: write it like '%s'", QUOTED(text),
                     gv_type_name(type), examples[type]);
}

bool temporal_parse(struct gctx *c, uint8_t type, struct bytes text, struct gvalue *out)
{
    struct bytes s = text;
    struct temporal t = {.type = type};
    struct temporal_fields f = {0};
    bool dated = type_in(type, T_WITH_DATE), ok = !dated || take_date(&s, &f);
    if (ok && type != GV_DATE && (take(&s, 'T') || take(&s, ' ') || !dated)) ok = take_time(&s, &f);
    bool has_offset = type_in(type, T_ZONED) && take_offset(&s, &t.zone.offset);
    if (type == GV_DATETIME && s.len > 2 && s.data[s.len - 1] == ']' && take(&s, '[')) {
        t.zone.name = bytes_view(s.data, s.len - 1);
        if (!has_offset) t.zone.offset = OFFSET_UNKNOWN;
        s.len = 0;
    }
    if (!ok || s.len > 0) return unreadable(c, type, text);
    int32_t written = t.zone.offset;
    if (!temporal_set_fields(c, &t, &f, false, false) || !temporal_resolve(c, &t)) return false;
    if (has_offset && written != t.zone.offset)
        return gctx_fail(c,
                         "ArgumentError: the zone of '%.*s' has another offset at that time: leave "
                         "one of them out",
                         QUOTED(text));
    return temporal_value(c, t, out);
}

/* The amounts of a duration, for duration_from_map(): a whole part and a fraction for each of seven units. */
struct amounts {
    struct gv_entry entries[14];
    uint32_t count;
    int sign;
};

static void add_amount(struct amounts *a, const char *unit, int64_t whole, int64_t billionths)
{
    a->entries[a->count++] = (struct gv_entry){bytes_of(unit), gv_int(a->sign * whole)};
    a->entries[a->count++] =
        (struct gv_entry){bytes_of(unit), gv_float((double)(a->sign * billionths) / 1e9)};
}

/* Reads an amount like "1.5D", if that is what follows. */
static void take_amount(struct bytes *s, const char *unit, struct amounts *a)
{
    struct bytes rest = *s;
    int sign = take_sign(&rest) < 0 ? -1 : 1;
    int64_t whole = take_number(&rest, DIGITS_MAX), fraction = take_fraction(&rest);
    if (whole < 0 || fraction < 0 || !take(&rest, unit[0])) return;
    add_amount(a, unit, sign * whole, sign * fraction);
    *s = rest;
}

bool duration_parse(struct gctx *c, struct bytes text, struct gvalue *out)
{
    static const char *const date_units[] = {"Years", "Months", "Weeks", "Days"},
                             *const time_units[] = {"Hours", "Minutes", "Seconds"};
    struct bytes s = text;
    struct amounts a = {.sign = take_sign(&s) < 0 ? -1 : 1};
    struct temporal_fields f = {0};
    bool ok = take(&s, 'P');
    for (size_t i = 0; i < COUNT_OF(date_units); i++)
        take_amount(&s, date_units[i], &a);
    /* The alternative format that looks like a date: P0001-02-03T04:05:06. */
    if (a.count == 0 && digits_ahead(&s) > 0) {
        ok = ok && take_date(&s, &f) && (f.given & 1u << TF_DAY) != 0 &&
             (!take(&s, 'T') || take_time(&s, &f));
        add_amount(&a, "months", f.values[TF_YEAR] * 12 + f.values[TF_MONTH], 0);
        add_amount(&a, "days", f.values[TF_DAY], 0);
        add_amount(&a, "minutes", f.values[TF_HOUR] * 60 + f.values[TF_MINUTE], 0);
        add_amount(&a, "seconds", f.values[TF_SECOND], f.values[TF_NANOSECOND]);
    } else if (s.len > 1 && take(&s, 'T')) {
        for (size_t i = 0; i < COUNT_OF(time_units); i++)
            take_amount(&s, time_units[i], &a);
    }
    if (!ok || s.len > 0 || a.count == 0) return unreadable(c, GV_DURATION, text);
    return duration_from_map(c, gv_map(a.entries, a.count), out);
}

/* ---- Formatting temporal values. */

struct line {
    size_t len;
    char text[TEXT_MAX];
};

PRINTF_LIKE(2, 3) static void put(struct line *l, const char *fmt, ...)
{
    va_list args;
    va_start(args, fmt);
    l->len += (size_t)vsnprintf(l->text + l->len, sizeof l->text - l->len, fmt, args);
    va_end(args);
}

static bool finish(struct gctx *c, const struct line *l, struct gvalue *out)
{
    return gctx_work(c, 20) && gv__make(c, GV_STRING, bytes_view(l->text, l->len), out);
}

/* Trailing zeros are cut in groups of `group`. */
static void put_fraction(struct line *l, int64_t nanos, size_t group)
{
    if (nanos == 0) return;
    put(l, ".%09" PRId64, nanos);
    while (memcmp(l->text + l->len - group, "000", group) == 0)
        l->len -= group;
}

static void put_clock(struct line *l, int64_t nanos)
{
    put(l, "%02" PRId64 ":%02" PRId64, nanos / HOUR_NANOS, nanos / MINUTE_NANOS % 60);
    if (nanos % MINUTE_NANOS != 0) put(l, ":%02" PRId64, nanos / SECOND_NANOS % 60);
    put_fraction(l, nanos % SECOND_NANOS, 3);
}

static void put_offset(struct line *l, int32_t offset)
{
    put(l, "%c", offset == 0 ? 'Z' : offset < 0 ? '-' : '+');
    if (offset != 0) put_clock(l, abs(offset) * SECOND_NANOS);
}

bool time_zone_format_offset(struct gctx *c, int32_t offset, struct gvalue *out)
{
    struct line l = {0};
    put_offset(&l, offset);
    return finish(c, &l, out);
}

bool temporal_format(struct gctx *c, struct temporal t, struct gvalue *out)
{
    struct line l = {0};
    if (type_in(t.type, T_WITH_DATE)) {
        struct calendar_date d = calendar_date(t.days);
        put(&l, d.year < 0 || d.year > 9999 ? "%+05" PRId64 : "%04" PRId64, d.year);
        put(&l, "-%02" PRId64 "-%02" PRId64 "%s", d.month, d.day, t.type == GV_DATE ? "" : "T");
    }
    if (type_in(t.type, T_WITH_TIME)) put_clock(&l, t.nanos);
    if (type_in(t.type, T_ZONED)) put_offset(&l, t.zone.offset);
    if (t.zone.name.len > 0) put(&l, "[%.*s]", QUOTED(t.zone.name));
    return finish(c, &l, out);
}

static void put_amount(struct line *l, __int128 amount, char unit)
{
    if (amount != 0) put(l, "%" PRId64 "%c", (int64_t)amount, unit);
}

bool duration_format(struct gctx *c, struct duration d, struct gvalue *out)
{
    struct line l = {1, "P"};
    put_amount(&l, d.months / 12, 'Y');
    put_amount(&l, d.months % 12, 'M');
    put_amount(&l, d.days, 'D');
    bool zero = l.len == 1 && d.nanos == 0;
    if (d.nanos != 0 || zero) put(&l, "T");
    put_amount(&l, d.nanos / HOUR_NANOS, 'H');
    put_amount(&l, d.nanos / MINUTE_NANOS % 60, 'M');
    int64_t rest = labs((int64_t)(d.nanos % MINUTE_NANOS));
    if (rest != 0 || zero) {
        put(&l, "%s%" PRId64, d.nanos < 0 ? "-" : "", rest / SECOND_NANOS);
        put_fraction(&l, rest % SECOND_NANOS, 1);
        put(&l, "S");
    }
    return finish(c, &l, out);
}
