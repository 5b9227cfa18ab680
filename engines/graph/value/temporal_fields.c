/* engines/graph/value/temporal_fields.c: reads, sets and truncates the components of dates and times. */
#include "engines/graph/value/temporal.h"

#include <inttypes.h>

#include "engines/graph/value/value_priv.h"

static const struct {
    const char *name;
    unsigned parent;      /* The field that must be given together with this one. */
    int64_t nanos, count; /* For a time field: its unit, and how many of those its parent has. */
} fields[TF_COUNT] = {
    {"year", TF_YEAR, 0, 0},
    {"month", TF_YEAR, 0, 0},
    {"day", TF_MONTH, 0, 0},
    {"week", TF_YEAR, 0, 0},
    {"dayOfWeek", TF_WEEK, 0, 0},
    {"quarter", TF_YEAR, 0, 0},
    {"dayOfQuarter", TF_QUARTER, 0, 0},
    {"ordinalDay", TF_YEAR, 0, 0},
    {"hour", TF_HOUR, HOUR_NANOS, 24},
    {"minute", TF_HOUR, MINUTE_NANOS, 60},
    {"second", TF_MINUTE, SECOND_NANOS, 60},
    {"millisecond", TF_SECOND, 1000000, 1000},
    {"microsecond", TF_SECOND, 1000, 1000000},
    {"nanosecond", TF_SECOND, 1, SECOND_NANOS},
};

unsigned temporal_field_named(uint8_t type, struct bytes name)
{
    if (bytes_is(name, "weekDay")) name = BYTES_LIT("dayOfWeek");
    if (bytes_is(name, "quarterDay")) name = BYTES_LIT("dayOfQuarter");
    if (bytes_is(name, "dayOfYear")) name = BYTES_LIT("ordinalDay");
    unsigned field = 0;
    while (field < TF_COUNT && !bytes_is(name, fields[field].name))
        field++;
    return type_in(type, field < TF_HOUR ? T_WITH_DATE : T_WITH_TIME) ? field : TF_COUNT;
}

static int64_t get(struct temporal t, unsigned field)
{
    if (field >= TF_HOUR) return t.nanos / fields[field].nanos % fields[field].count;
    if (field == TF_DAY_OF_WEEK) return calendar_weekday(t.days);
    if (field == TF_WEEK)
        return (t.days - calendar_week_year_start(calendar_week_year(t.days))) / 7 + 1;
    struct calendar_date d = calendar_date(t.days);
    if (field == TF_QUARTER) return (d.month + 2) / 3;
    if (field == TF_DAY_OF_QUARTER)
        return t.days - calendar_month_start(d.year, d.month - (d.month - 1) % 3) + 1;
    if (field == TF_ORDINAL_DAY) return t.days - calendar_month_start(d.year, 1) + 1;
    return field == TF_YEAR ? d.year : field == TF_MONTH ? d.month : d.day;
}

static bool is_given(const struct temporal_fields *f, unsigned field)
{
    return (f->given >> field & 1) != 0;
}

/* Returns the field's given value, or else `kept` clamped to the range. A given value out of range
 * fails the query. */
static int64_t choose(struct gctx *c, const struct temporal_fields *f, unsigned field, int64_t kept,
                      int64_t min, int64_t max)
{
    if (!is_given(f, field)) return kept < max ? kept : max;
    int64_t v = f->values[field];
    if (v >= min && v <= max) return v;
    gctx_fail(c, "ArgumentError: %s must be from %" PRId64 " to %" PRId64 " here, but is %" PRId64,
              fields[field].name, min, max, v);
    return min;
}

static int64_t week_date(struct gctx *c, struct temporal t, const struct temporal_fields *f)
{
    int64_t year = choose(c, f, TF_YEAR, calendar_week_year(t.days), -YEAR_MAX, YEAR_MAX);
    int64_t start = calendar_week_year_start(year),
            weeks = (calendar_week_year_start(year + 1) - start) / 7;
    start += 7 * (choose(c, f, TF_WEEK, get(t, TF_WEEK), 1, weeks) - 1);
    return start + choose(c, f, TF_DAY_OF_WEEK, get(t, TF_DAY_OF_WEEK), 1, 7) - 1;
}

/* Computes a date from its day within a month, quarter or year (a period of 1, 3 or 12 months). */
static int64_t period_date(struct gctx *c, struct temporal t, const struct temporal_fields *f,
                           unsigned day, int64_t months)
{
    int64_t year = choose(c, f, TF_YEAR, get(t, TF_YEAR), -YEAR_MAX, YEAR_MAX);
    unsigned parent = fields[day].parent;
    int64_t period = parent == TF_YEAR ? 1 : choose(c, f, parent, get(t, parent), 1, 12 / months);
    int64_t start = calendar_month_start(year, (period - 1) * months + 1),
            end = calendar_month_start(year, period * months + 1);
    return start + choose(c, f, day, get(t, day), 1, end - start) - 1;
}

static int64_t date_of(struct gctx *c, struct temporal t, const struct temporal_fields *f)
{
    bool by_month = is_given(f, TF_MONTH) || is_given(f, TF_DAY),
         by_week = is_given(f, TF_WEEK) || is_given(f, TF_DAY_OF_WEEK);
    bool by_quarter = is_given(f, TF_QUARTER) || is_given(f, TF_DAY_OF_QUARTER),
         by_year = is_given(f, TF_ORDINAL_DAY);
    if (by_month + by_week + by_quarter + by_year > 1)
        gctx_fail(c,
                  "ArgumentError: give a date by only one of month, week, quarter and ordinalDay");
    if (by_week) return week_date(c, t, f);
    if (by_quarter) return period_date(c, t, f, TF_DAY_OF_QUARTER, 3);
    return by_year ? period_date(c, t, f, TF_ORDINAL_DAY, 12) : period_date(c, t, f, TF_DAY, 1);
}

static int64_t time_of(struct gctx *c, struct temporal t, const struct temporal_fields *f)
{
    int64_t nanos = t.nanos % SECOND_NANOS, room = SECOND_NANOS - nanos;
    for (unsigned i = TF_HOUR; i <= TF_SECOND; i++)
        nanos += choose(c, f, i, get(t, i), 0, fields[i].count - 1) * fields[i].nanos;
    for (unsigned i = TF_MILLISECOND; i < TF_COUNT; i++) {
        int64_t more = choose(c, f, i, 0, 0, (room - 1) / fields[i].nanos) * fields[i].nanos;
        nanos += more;
        room -= more;
        if (is_given(f, i) && room > fields[i].nanos) room = fields[i].nanos;
    }
    return nanos;
}

bool temporal_set_fields(struct gctx *c, struct temporal *t, const struct temporal_fields *f,
                         bool has_date, bool has_time)
{
    for (unsigned i = 0; i < TF_COUNT; i++) {
        bool needed = i == (type_in(t->type, T_WITH_DATE) ? TF_YEAR : TF_HOUR);
        if ((needed || is_given(f, i)) && !(i < TF_HOUR ? has_date : has_time) &&
            !is_given(f, fields[i].parent))
            return gctx_fail(c, "ArgumentError: this %s needs the field %s too",
                             gv_type_name(t->type), fields[fields[i].parent].name);
    }
    if ((f->given & TF_DATE_BITS) != 0) {
        /* Without a base date, start from 2001-01-01: a Monday, on which month, week and day are
         * all 1. */
        if (!has_date) t->days = calendar_month_start(2001, 1);
        t->days = date_of(c, *t, f);
    }
    t->nanos = time_of(c, *t, f);
    return !c->failed;
}

static bool since_epoch(struct gctx *c, struct temporal t, int64_t unit, struct gvalue *out)
{
    __int128 instant = temporal_instant(t), count = (instant - floor_mod(instant, unit)) / unit;
    return count == (int64_t)count ? result(out, gv_int((int64_t)count)) : gv__overflow(c);
}

bool temporal_field(struct gctx *c, struct temporal t, struct bytes name, struct gvalue *out)
{
    unsigned field = temporal_field_named(t.type, name);
    if (field < TF_COUNT) return result(out, gv_int(get(t, field)));
    if (type_in(t.type, T_WITH_DATE) && bytes_is(name, "weekYear"))
        return result(out, gv_int(calendar_week_year(t.days)));
    if (type_in(t.type, T_ZONED)) {
        if (bytes_is(name, "timezone") && t.zone.name.len > 0)
            return result(out, gv_string(t.zone.name));
        if (bytes_is(name, "timezone") || bytes_is(name, "offset"))
            return time_zone_format_offset(c, t.zone.offset, out);
        if (bytes_is(name, "offsetMinutes")) return result(out, gv_int(t.zone.offset / 60));
        if (bytes_is(name, "offsetSeconds")) return result(out, gv_int(t.zone.offset));
    }
    if (t.type == GV_DATETIME && bytes_is(name, "epochSeconds"))
        return since_epoch(c, t, SECOND_NANOS, out);
    if (t.type == GV_DATETIME && bytes_is(name, "epochMillis"))
        return since_epoch(c, t, 1000000, out);
    return gctx_fail(c, "ArgumentError: a %s has no field '%.*s'", gv_type_name(t.type),
                     QUOTED(name));
}

static bool truncate_date(struct temporal *t, struct bytes unit)
{
    static const struct {
        const char *name;
        int64_t months;
    } periods[] = {{"millennium", 12000}, {"century", 1200}, {"decade", 120},
                   {"year", 12},          {"quarter", 3},    {"month", 1}};
    struct calendar_date d = calendar_date(t->days);
    for (size_t i = 0; i < COUNT_OF(periods); i++) {
        if (!bytes_is(unit, periods[i].name)) continue;
        t->days = calendar_month_start(
            d.year, d.month - floor_mod(d.year * 12 + d.month - 1, periods[i].months));
        return true;
    }
    if (bytes_is(unit, "weekYear"))
        t->days = calendar_week_year_start(calendar_week_year(t->days));
    else if (bytes_is(unit, "week"))
        t->days -= calendar_weekday(t->days) - 1;
    else
        return false;
    return true;
}

bool temporal_truncate(struct gctx *c, struct temporal *t, struct bytes unit)
{
    unsigned field = temporal_field_named(t->type, unit);
    if (field >= TF_HOUR && field < TF_COUNT)
        t->nanos -= t->nanos % fields[field].nanos;
    else if (bytes_is(unit, "day") || (type_in(t->type, T_WITH_DATE) && truncate_date(t, unit)))
        t->nanos = 0;
    else
        return gctx_fail(c, "ArgumentError: a %s cannot be truncated to the unit '%.*s'",
                         gv_type_name(t->type), QUOTED(unit));
    return true;
}
