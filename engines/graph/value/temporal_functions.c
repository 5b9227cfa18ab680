/* engines/graph/value/temporal_functions.c: date(), datetime(), duration() and related functions.
 * The default zone is UTC, and the current time is always the start of the statement. */
#include "engines/graph/value/temporal.h"

#include "engines/graph/value/value_priv.h"

/* The parsed form of a constructor's map, such as {date: d, hour: 12, timezone: 'Z'}. */
struct recipe {
    struct temporal base;
    bool has_date, has_time, has_zone; /* These say which parts `base` has. */
    bool from_epoch, sets_zone;
    struct time_zone zone;
    struct temporal_fields fields;
};

static bool copy_parts(struct gctx *c, struct recipe *r, struct gvalue v, bool date, bool time)
{
    uint32_t fits = (date ? T_WITH_DATE : T_TEMPORAL) & (time ? T_WITH_TIME : T_TEMPORAL);
    if (!type_in(v.type, fits)) return gv__mismatch(c, gv_type_name(r->base.type), fits, v);
    struct temporal t = temporal_of(v);
    if (date) r->base.days = t.days;
    if (time) {
        r->base.nanos = t.nanos;
        r->base.zone = t.zone;
        r->has_zone = type_in(t.type, T_ZONED);
    }
    r->has_date |= date;
    r->has_time |= time;
    return true;
}

/* Copies those components of v that the result's type has. */
static bool copy_all(struct gctx *c, struct recipe *r, struct gvalue v)
{
    bool date = type_in(r->base.type, T_WITH_DATE);
    return copy_parts(c, r, v, date, !date || type_in(v.type, T_WITH_TIME));
}

static bool read_entry(struct gctx *c, struct recipe *r, struct bytes key, struct gvalue v)
{
    uint8_t type = r->base.type;
    if (bytes_is(key, "timezone")) {
        r->sets_zone = true;
        return time_zone_parse(c, v, &r->zone);
    }
    if (bytes_is(key, "datetime")) return copy_all(c, r, v);
    if (bytes_is(key, "date") && type_in(type, T_WITH_DATE))
        return copy_parts(c, r, v, true, false);
    if (bytes_is(key, "time") && type_in(type, T_WITH_TIME))
        return copy_parts(c, r, v, false, true);
    int64_t epoch_unit = bytes_is(key, "epochSeconds")  ? SECOND_NANOS
                         : bytes_is(key, "epochMillis") ? 1000000
                                                        : 0;
    unsigned field = temporal_field_named(type, key);
    if (field == TF_COUNT && (epoch_unit == 0 || type != GV_DATETIME))
        return gctx_fail(c, "ArgumentError: a %s has no field '%.*s'", gv_type_name(type),
                         QUOTED(key));
    if (v.type != GV_INT) return gv__mismatch(c, "a field of a date or time", T_INT, v);
    if (field < TF_COUNT) {
        temporal_fields_put(&r->fields, field, v.i);
        return true;
    }
    r->from_epoch = r->has_date = r->has_time = r->has_zone = true;
    return temporal_set_instant(c, &r->base, (__int128)v.i * epoch_unit);
}

static bool read_map(struct gctx *c, struct recipe *r, struct gvalue map)
{
    for (uint32_t i = 0; i < map.len; i++)
        if (!gctx_work(c, 10) || !read_entry(c, r, map.entries[i].key, map.entries[i].value))
            return false;
    return true;
}

/* Builds the value. If the time already had a zone, it is converted to the new zone. Otherwise the
 * zone is just attached. */
static bool build(struct gctx *c, struct recipe *r, struct gvalue *out)
{
    struct temporal t = r->base;
    if (!temporal_set_fields(c, &t, &r->fields, r->has_date, r->has_time)) return false;
    if (!type_in(t.type, T_ZONED)) {
        if (r->sets_zone)
            return gctx_fail(c, "ArgumentError: a %s has no time zone", gv_type_name(t.type));
        return temporal_value(c, t, out);
    }
    if (t.type == GV_TIME) t.zone.name.len = r->zone.name.len = 0;
    if (r->zone.name.len > 0) r->zone.offset = OFFSET_UNKNOWN;
    if (r->sets_zone && !r->has_zone) t.zone = r->zone;
    if (!temporal_resolve(c, &t)) return false;
    __int128 instant = temporal_instant(t);
    if (r->sets_zone) t.zone = r->zone;
    return temporal_set_instant(c, &t, instant) && temporal_value(c, t, out);
}

static bool at_instant(struct gctx *c, struct temporal t, __int128 instant, struct gvalue *out)
{
    return temporal_set_instant(c, &t, instant) && temporal_value(c, t, out);
}

static bool now(struct gctx *c, uint8_t type, const struct gvalue *zone, struct gvalue *out)
{
    struct temporal t = {.type = type};
    return (zone == NULL || time_zone_parse(c, *zone, &t.zone)) &&
           at_instant(c, t, (__int128)c->now_us * 1000, out);
}

static bool construct(struct gctx *c, uint8_t type, struct gvalue from, struct gvalue *out)
{
    if (from.type == GV_STRING) return temporal_parse(c, type, gv_bytes(from), out);
    struct recipe r = {.base.type = type};
    if (!(from.type == GV_MAP ? read_map(c, &r, from) : copy_all(c, &r, from))) return false;
    if (r.sets_zone && from.len == 1) return now(c, type, &from.entries[0].value, out);
    if ((r.fields.given & TF_FRACTION_BITS) != 0 && !r.from_epoch)
        r.base.nanos -= r.base.nanos % SECOND_NANOS;
    return build(c, &r, out);
}

static bool truncated(struct gctx *c, uint8_t type, const struct gvalue *args, uint32_t count,
                      struct gvalue *out)
{
    struct recipe r = {.base.type = type, .has_time = true};
    struct gvalue from = count > 1 ? args[1] : gv_null();
    if (count == 1 && !now(c, type, NULL, &from)) return false;
    if (!copy_all(c, &r, from) || !temporal_truncate(c, &r.base, gv_bytes(args[0]))) return false;
    /* If the map gives a new zone, attach it to the truncated local time instead of converting. */
    r.has_zone = false;
    return (count < 3 || read_map(c, &r, args[2])) && build(c, &r, out);
}

#define TYPE_FUNCTIONS(name, type)                                                                 \
    GFUNCTION(fn_##name)                                                                           \
    {                                                                                              \
        return count == 0 ? now(c, type, NULL, out) : construct(c, type, args[0], out);            \
    }                                                                                              \
    GFUNCTION(fn_##name##_now)                                                                     \
    {                                                                                              \
        return now(c, type, count > 0 ? args : NULL, out);                                         \
    }                                                                                              \
    GFUNCTION(fn_##name##_truncate)                                                                \
    {                                                                                              \
        return truncated(c, type, args, count, out);                                               \
    }
TYPE_FUNCTIONS(date, GV_DATE)
TYPE_FUNCTIONS(localtime, GV_LOCAL_TIME)
TYPE_FUNCTIONS(time, GV_TIME)
TYPE_FUNCTIONS(localdatetime, GV_LOCAL_DATETIME)
TYPE_FUNCTIONS(datetime, GV_DATETIME)

GFUNCTION(fn_from_epoch)
{
    return at_instant(c, (struct temporal){.type = GV_DATETIME},
                      (__int128)args[0].i * SECOND_NANOS + args[1].i, out);
}

GFUNCTION(fn_from_epoch_millis)
{
    return at_instant(c, (struct temporal){.type = GV_DATETIME}, (__int128)args[0].i * 1000000,
                      out);
}

GFUNCTION(fn_timestamp)
{
    return result(out, gv_int(c->now_us / 1000));
}

GFUNCTION(fn_duration)
{
    if (args[0].type == GV_STRING) return duration_parse(c, gv_bytes(args[0]), out);
    return args[0].type == GV_MAP ? duration_from_map(c, args[0], out) : result(out, args[0]);
}

#define BETWEEN(name, units)                                                                       \
    GFUNCTION(name)                                                                                \
    {                                                                                              \
        return temporal_between(c, temporal_of(args[0]), temporal_of(args[1]), units, out);        \
    }
BETWEEN(fn_between, BETWEEN_MONTHS | BETWEEN_DAYS | BETWEEN_SECONDS)
BETWEEN(fn_in_months, BETWEEN_MONTHS)
BETWEEN(fn_in_days, BETWEEN_DAYS)
BETWEEN(fn_in_seconds, BETWEEN_SECONDS)

// clang-format off
#define TYPE_ROWS(name, type) \
    {#name, 0, 1, {T_STRING | T_MAP | T_TEMPORAL}, GV_BIT(type), .run = fn_##name}, \
    {#name ".transaction", 0, 1, {T_STRING}, GV_BIT(type), .run = fn_##name##_now}, \
    {#name ".statement", 0, 1, {T_STRING}, GV_BIT(type), .run = fn_##name##_now}, \
    {#name ".realtime", 0, 1, {T_STRING}, GV_BIT(type), .run = fn_##name##_now}, \
    {#name ".truncate", 1, 3, {T_STRING, T_TEMPORAL, T_MAP}, GV_BIT(type), .run = fn_##name##_truncate}
// clang-format on

const struct gfunction gv__temporal_functions[] = {
    TYPE_ROWS(date, GV_DATE),
    TYPE_ROWS(localtime, GV_LOCAL_TIME),
    TYPE_ROWS(time, GV_TIME),
    TYPE_ROWS(localdatetime, GV_LOCAL_DATETIME),
    TYPE_ROWS(datetime, GV_DATETIME),
    {"datetime.fromEpoch", 2, 2, {T_INT, T_INT}, GV_BIT(GV_DATETIME), .run = fn_from_epoch},
    {"datetime.fromEpochMillis", 1, 1, {T_INT}, GV_BIT(GV_DATETIME), .run = fn_from_epoch_millis},
    {"timestamp", 0, 0, {0}, T_INT, .run = fn_timestamp},
    {"duration", 1, 1, {T_STRING | T_MAP | T_DURATION}, T_DURATION, .run = fn_duration},
    {"duration.between", 2, 2, {T_TEMPORAL, T_TEMPORAL}, T_DURATION, .run = fn_between},
    {"duration.inMonths", 2, 2, {T_TEMPORAL, T_TEMPORAL}, T_DURATION, .run = fn_in_months},
    {"duration.inDays", 2, 2, {T_TEMPORAL, T_TEMPORAL}, T_DURATION, .run = fn_in_days},
    {"duration.inSeconds", 2, 2, {T_TEMPORAL, T_TEMPORAL}, T_DURATION, .run = fn_in_seconds},
    {0},
};
