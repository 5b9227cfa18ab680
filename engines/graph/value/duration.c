/* engines/graph/value/duration.c: durations. Months, days and seconds are kept separate, since none
 * is a fixed multiple of the next. Only fractions carry over, using the average month and a day of
 * 24 hours. */
#include "engines/graph/value/temporal.h"

#include <math.h>

#include "engines/graph/value/value_priv.h"

#define MONTH_NANOS INT64_C(2629746000000000)

/* A duration's blob, which is part of the format of WALs and snapshots. */
struct packed {
    int64_t months, days, seconds, nanos; /* 0 <= nanos < 10^9 */
};

enum group { MONTHS, DAYS, NANOS };
static const struct unit {
    const char *name;
    enum group group;
    int64_t size;
    int64_t wrap; /* If not 0, the component is read-only, and is taken modulo this number. */
} units[] = {
    {"years", MONTHS, 12, 0},
    {"quarters", MONTHS, 3, 0},
    {"months", MONTHS, 1, 0},
    {"weeks", DAYS, 7, 0},
    {"days", DAYS, 1, 0},
    {"hours", NANOS, HOUR_NANOS, 0},
    {"minutes", NANOS, MINUTE_NANOS, 0},
    {"seconds", NANOS, SECOND_NANOS, 0},
    {"milliseconds", NANOS, 1000000, 0},
    {"microseconds", NANOS, 1000, 0},
    {"nanoseconds", NANOS, 1, 0},
    {"quartersOfYear", MONTHS, 3, 4},
    {"monthsOfQuarter", MONTHS, 1, 3},
    {"monthsOfYear", MONTHS, 1, 12},
    {"daysOfWeek", DAYS, 1, 7},
    {"minutesOfHour", NANOS, MINUTE_NANOS, 60},
    {"secondsOfMinute", NANOS, SECOND_NANOS, 60},
    {"millisecondsOfSecond", NANOS, 1000000, 1000},
    {"microsecondsOfSecond", NANOS, 1000, 1000000},
    {"nanosecondsOfSecond", NANOS, 1, SECOND_NANOS},
};

static const struct unit *unit_named(struct gctx *c, struct bytes name, bool to_read)
{
    for (size_t i = 0; i < COUNT_OF(units); i++)
        if (bytes_is(name, units[i].name) && (to_read || units[i].wrap == 0)) return &units[i];
    gctx_fail(
        c,
        "ArgumentError: a Duration has no field '%.*s': its units are plural, like days and hours",
        QUOTED(name));
    return NULL;
}

static __int128 *part(struct duration *d, enum group group)
{
    return group == MONTHS ? &d->months : group == DAYS ? &d->days : &d->nanos;
}

static bool too_long(struct gctx *c)
{
    return gctx_fail(
        c, "ArithmeticError: the months, days and seconds of a Duration must each fit in 64 bits");
}

struct duration duration_of(struct gvalue v)
{
    struct packed p;
    memcpy(&p, v.blob, sizeof p);
    return (struct duration){p.months, p.days, (__int128)p.seconds * SECOND_NANOS + p.nanos};
}

bool duration_valid(struct gvalue v)
{
    struct packed p;
    if (v.len != sizeof p) return false;
    memcpy(&p, v.blob, sizeof p);
    return p.nanos >= 0 && p.nanos < SECOND_NANOS;
}

bool duration_value(struct gctx *c, struct duration d, struct gvalue *out)
{
    int64_t nanos = floor_mod(d.nanos, SECOND_NANOS);
    __int128 seconds = (d.nanos - nanos) / SECOND_NANOS;
    struct packed p = {(int64_t)d.months, (int64_t)d.days, (int64_t)seconds, nanos};
    if (p.months != d.months || p.days != d.days || p.seconds != seconds) return too_long(c);
    return gctx_work(c, 10) && gv__make(c, GV_DURATION, bytes_view(&p, sizeof p), out);
}

struct duration duration_sum(struct duration a, struct duration b)
{
    return (struct duration){a.months + b.months, a.days + b.days, a.nanos + b.nanos};
}

struct duration duration_negated(struct duration d)
{
    return (struct duration){-d.months, -d.days, -d.nanos};
}

int duration_order(struct duration a, struct duration b)
{
    struct duration d = duration_sum(a, duration_negated(b));
    __int128 length = d.months * MONTH_NANOS + d.days * DAY_NANOS + d.nanos;
    return length != 0     ? ORDER_OF(length, 0)
           : d.months != 0 ? ORDER_OF(d.months, 0)
                           : ORDER_OF(d.days, 0);
}

/* Adds `amounts` of months, days and nanoseconds, which may have fractions, to the duration d. */
static bool with_fractions(struct gctx *c, struct duration d, const long double amounts[3],
                           struct gvalue *out)
{
    if (!(fabsl(amounts[MONTHS]) < 0x1p64L && fabsl(amounts[DAYS]) < 0x1p64L &&
          fabsl(amounts[NANOS]) < 0x1p96L))
        return too_long(c);
    long double months = truncl(amounts[MONTHS]), days = truncl(amounts[DAYS]);
    int64_t spill =
        llroundl((amounts[MONTHS] - months) * MONTH_NANOS + (amounts[DAYS] - days) * DAY_NANOS);
    struct duration more = {(__int128)months, (__int128)days + spill / DAY_NANOS,
                            (__int128)amounts[NANOS] + spill % DAY_NANOS};
    return duration_value(c, duration_sum(d, more), out);
}

bool duration_scale(struct gctx *c, struct duration d, struct gvalue number, bool divide,
                    struct gvalue *out)
{
    long double by = number.type == GV_INT ? (long double)number.i : (long double)number.f;
    long double amounts[] = {(long double)d.months, (long double)d.days, (long double)d.nanos};
    if (divide && by == 0) return gctx_fail(c, "ArithmeticError: Division by zero");
    for (size_t i = 0; i < COUNT_OF(amounts); i++)
        amounts[i] = divide ? amounts[i] / by : amounts[i] * by;
    /* Round to the precision of the factor, so that 0.7 of ten months is seven. */
    for (size_t i = MONTHS; i <= DAYS && number.type == GV_FLOAT; i++)
        amounts[i] = (long double)(double)amounts[i];
    /* Round to the nearest nanosecond, with halves toward zero. */
    amounts[NANOS] = copysignl(ceill(fabsl(amounts[NANOS]) - 0.5L), amounts[NANOS]);
    return with_fractions(c, (struct duration){0}, amounts, out);
}

bool duration_from_map(struct gctx *c, struct gvalue map, struct gvalue *out)
{
    struct duration d = {0};
    long double amounts[3] = {0};
    for (uint32_t i = 0; i < map.len; i++) {
        const struct unit *unit = unit_named(c, map.entries[i].key, false);
        struct gvalue v = map.entries[i].value;
        if (unit == NULL) return false;
        if (!gv_is_number(v)) return gv__mismatch(c, unit->name, GV_NUMBER, v);
        if (v.type == GV_INT)
            *part(&d, unit->group) += (__int128)v.i * unit->size;
        else
            amounts[unit->group] += (long double)v.f * (long double)unit->size;
    }
    amounts[NANOS] = roundl(amounts[NANOS]);
    return with_fractions(c, d, amounts, out);
}

bool duration_field(struct gctx *c, struct duration d, struct bytes name, struct gvalue *out)
{
    const struct unit *unit = unit_named(c, name, true);
    if (unit == NULL) return false;
    /* A duration of -0.1 seconds has the components -1 second and 900 milliseconds. */
    bool is_fraction = unit->group == NANOS && unit->size < SECOND_NANOS;
    d.nanos -= floor_mod(d.nanos, is_fraction ? unit->size : SECOND_NANOS);
    __int128 v = *part(&d, unit->group) / unit->size;
    if (unit->wrap != 0) v = is_fraction ? floor_mod(v, unit->wrap) : v % unit->wrap;
    return v == (int64_t)v ? result(out, gv_int((int64_t)v)) : gv__overflow(c);
}
