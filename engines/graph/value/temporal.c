/* engines/graph/value/temporal.c: the storage, ordering and arithmetic of dates and times. */
#include "engines/graph/value/temporal.h"

#include "engines/graph/value/value_priv.h"
#include "engines/graph/value/zone.h"

/* The blob of a date or time, which is part of the format of WALs and snapshots. The zone's name
 * fills the rest of its length. */
struct packed {
    int64_t local_seconds;
    int32_t nanos, offset;
    uint8_t zone[ZONE_NAME_MAX];
};
#define HEAD_BYTES offsetof(struct packed, zone)

static bool in_range(__int128 days)
{
    return days >= calendar_month_start(-YEAR_MAX, 1) && days < calendar_month_start(YEAR_MAX, 13);
}

static bool out_of_range(struct gctx *c)
{
    return gctx_fail(c, "ArgumentError: a year must be from -%d to %d", YEAR_MAX, YEAR_MAX);
}

static int64_t local_seconds(struct temporal t)
{
    return t.days * DAY_SECONDS + t.nanos / SECOND_NANOS;
}

struct temporal temporal_of(struct gvalue v)
{
    struct packed p;
    memcpy(&p, v.blob, HEAD_BYTES);
    return (struct temporal){
        .type = v.type,
        .days = floor_div(p.local_seconds, DAY_SECONDS),
        .nanos = floor_mod(p.local_seconds, DAY_SECONDS) * SECOND_NANOS + p.nanos,
        .zone = {p.offset, bytes_view(v.text + HEAD_BYTES, v.len - HEAD_BYTES)}};
}

static struct bytes pack(struct temporal t, struct packed *p)
{
    if (!type_in(t.type, T_WITH_DATE)) t.days = 0;
    if (!type_in(t.type, T_WITH_TIME)) t.nanos = 0;
    p->local_seconds = local_seconds(t);
    p->nanos = (int32_t)floor_mod(t.nanos, SECOND_NANOS);
    p->offset = type_in(t.type, T_ZONED) ? t.zone.offset : 0;
    size_t name_len = t.type == GV_DATETIME ? t.zone.name.len : 0;
    if (name_len > 0) memcpy(p->zone, t.zone.name.data, name_len);
    return bytes_view(p, HEAD_BYTES + name_len);
}

bool temporal_valid(struct gvalue v)
{
    struct packed p;
    if (v.len < HEAD_BYTES || v.len > sizeof p) return false;
    struct temporal t = temporal_of(v);
    return in_range(t.days) && t.zone.offset >= -OFFSET_SECONDS_MAX &&
           t.zone.offset <= OFFSET_SECONDS_MAX && bytes_equal(pack(t, &p), gv_bytes(v));
}

bool temporal_value(struct gctx *c, struct temporal t, struct gvalue *out)
{
    struct packed p;
    return in_range(t.days) ? gctx_work(c, 10) && gv__make(c, t.type, pack(t, &p), out)
                            : out_of_range(c);
}

__int128 temporal_instant(struct temporal t)
{
    return (__int128)t.days * DAY_NANOS + t.nanos - (__int128)t.zone.offset * SECOND_NANOS;
}

static bool offset_at(struct gctx *c, struct time_zone zone, int64_t unix_seconds, int32_t *out)
{
    const struct zone *z = zone.name.len > 0 ? zone_find(zone.name) : NULL;
    *out = z != NULL ? zone_offset(z, unix_seconds) : zone.offset;
    return z != NULL || zone.name.len == 0 ||
           gctx_fail(c,
                     "ArgumentError: unknown time zone '%.*s': give an offset like '+01:00', or a "
                     "name like 'Europe/Paris' from the server's tzdata package",
                     QUOTED(zone.name));
}

bool temporal_set_instant(struct gctx *c, struct temporal *t, __int128 instant)
{
    if (!in_range(instant / DAY_NANOS / 2))
        return out_of_range(c); /* A rough range check; temporal_value() does the exact one. */
    int64_t fraction = floor_mod(instant, SECOND_NANOS),
            seconds = (int64_t)((instant - fraction) / SECOND_NANOS);
    if (!offset_at(c, t->zone, seconds, &t->zone.offset)) return false;
    t->days = floor_div(seconds + t->zone.offset, DAY_SECONDS);
    t->nanos = floor_mod(seconds + t->zone.offset, DAY_SECONDS) * SECOND_NANOS + fraction;
    return true;
}

bool temporal_resolve(struct gctx *c, struct temporal *t)
{
    if (t->zone.name.len == 0) return true;
    int64_t local = local_seconds(*t);
    int32_t before = 0, after = 0, actual = 0;
    if (!offset_at(c, t->zone, local - DAY_SECONDS, &before) ||
        !offset_at(c, t->zone, local + DAY_SECONDS, &after))
        return false;
    const int32_t candidates[] = {t->zone.offset, before, after};
    for (size_t i = 0; i < COUNT_OF(candidates); i++) {
        t->zone.offset = candidates[i];
        if (offset_at(c, t->zone, local - candidates[i], &actual) && actual == candidates[i])
            return true;
    }
    t->zone.offset = before;
    return temporal_set_instant(c, t, temporal_instant(*t));
}

int temporal_order(struct temporal a, struct temporal b)
{
    int order = ORDER_OF(temporal_instant(a), temporal_instant(b));
    if (order == 0) order = ORDER_OF(a.zone.offset, b.zone.offset);
    if (order == 0) order = bytes_compare(a.zone.name, b.zone.name);
    return ORDER_OF(order, 0);
}

/* Months and days are added to the local time, and seconds to the instant, because a day may have
 * 23 or 25 hours. */
bool temporal_add(struct gctx *c, struct temporal *t, struct duration d)
{
    if (!type_in(t->type, T_WITH_DATE)) {
        t->nanos = floor_mod(t->nanos + d.nanos, DAY_NANOS);
        return true;
    }
    if (!in_range(d.months)) return out_of_range(c);
    __int128 days = calendar_add_months(t->days, (int64_t)d.months) + d.days;
    if (t->type == GV_DATE) days += d.nanos / DAY_NANOS;
    if (!in_range(days)) return out_of_range(c);
    t->days = (int64_t)days;
    return t->type == GV_DATE ||
           (temporal_resolve(c, t) && temporal_set_instant(c, t, temporal_instant(*t) + d.nanos));
}

/* Makes t a DateTime, with the date and the zone of `other` where it has none. */
static bool complete(struct gctx *c, struct temporal *t, struct temporal other)
{
    if (!type_in(t->type, T_WITH_DATE)) t->days = other.days;
    if (!type_in(t->type, T_ZONED)) t->zone = other.zone;
    t->type = GV_DATETIME;
    return temporal_resolve(c, t);
}

/* Returns the date of `to`, moved one day toward `from` if the last day between them is
 * incomplete. */
static int64_t last_whole_day(struct temporal from, struct temporal to)
{
    return to.days - (to.days > from.days && to.nanos < from.nanos) +
           (to.days < from.days && to.nanos > from.nanos);
}

bool temporal_between(struct gctx *c, struct temporal from, struct temporal to, unsigned units,
                      struct gvalue *out)
{
    if (!type_in(from.type, T_WITH_DATE) || !type_in(to.type, T_WITH_DATE))
        units &= BETWEEN_SECONDS;
    if (!complete(c, &from, to) || !complete(c, &to, from)) return false;
    __int128 end = temporal_instant(to);
    to.zone = from.zone;
    if (!temporal_set_instant(c, &to, end)) return false;
    struct duration d = {0};
    if ((units & BETWEEN_MONTHS) != 0) {
        struct calendar_date a = calendar_date(from.days),
                             b = calendar_date(last_whole_day(from, to));
        int64_t months = (b.year - a.year) * 12 + b.month - a.month;
        d.months = months - (months > 0 && b.day < a.day) + (months < 0 && b.day > a.day);
        if (!temporal_add(c, &from, d)) return false;
    }
    if ((units & BETWEEN_DAYS) != 0) {
        d.days = last_whole_day(from, to) - from.days;
        if (!temporal_add(c, &from, (struct duration){.days = d.days})) return false;
    }
    if ((units & BETWEEN_SECONDS) != 0) d.nanos = end - temporal_instant(from);
    return duration_value(c, d, out);
}

bool gv_whole_seconds(struct gvalue temporal, int64_t *out)
{
    struct temporal t = {0};
    if (temporal.type == GV_DURATION) {
        struct duration d = duration_of(temporal);
        if (d.months < 0 || d.months > INT32_MAX || d.days < 0 || d.days > 30 || d.nanos < 0 ||
            d.nanos >= DAY_NANOS)
            return false;
        t.days = calendar_add_months(0, (int64_t)d.months) + (int64_t)d.days;
        t.nanos = (int64_t)d.nanos;
        if (calendar_date(t.days).day != d.days + 1) return false;
    } else if (type_in(temporal.type, T_TEMPORAL & ~T_ZONED)) {
        t = temporal_of(temporal);
    } else {
        return false;
    }
    *out = local_seconds(t);
    int64_t year = calendar_date(t.days).year;
    return t.nanos % SECOND_NANOS == 0 && year >= 1 &&
           year <= 9999; /* These are the years that clients' date types can hold. */
}
