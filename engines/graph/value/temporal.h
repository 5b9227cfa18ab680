/* engines/graph/value/temporal.h: dates, times and durations, unpacked from their blobs. */
#ifndef MOON_GRAPH_TEMPORAL_H
#define MOON_GRAPH_TEMPORAL_H

#include "engines/graph/value/calendar.h"
#include "engines/graph/value/value.h"

#define SECOND_NANOS INT64_C(1000000000)
#define MINUTE_NANOS INT64_C(60000000000)
#define HOUR_NANOS INT64_C(3600000000000)
#define DAY_NANOS INT64_C(86400000000000)
#define YEAR_MAX 999999999
#define OFFSET_SECONDS_MAX (18 * 3600)
/* A named zone has this offset until temporal_resolve() is called. */
#define OFFSET_UNKNOWN INT32_MAX

struct time_zone {
    int32_t offset;    /* The seconds east of UTC. */
    struct bytes name; /* The zone's name, or empty for a fixed offset. */
};
/* Any of the five types of dates and times. Components that the type lacks are zero. */
struct temporal {
    uint8_t type;
    /* The local time: days since 1970-01-01, and nanoseconds since midnight. */
    int64_t days, nanos;
    struct time_zone zone;
};
/* An unpacked duration. Its fields are wider than the stored ones, so sums need no overflow checks
 * before duration_value(). */
struct duration {
    __int128 months, days, nanos;
};

/* ---- temporal.c */
struct temporal temporal_of(struct gvalue v);
bool temporal_valid(struct gvalue v);
/* Packs t into a value, dropping the components that t.type lacks. Fails if the year is out of
 * range. */
bool temporal_value(struct gctx *c, struct temporal t, struct gvalue *out);
__int128 temporal_instant(struct temporal t); /* Returns Unix nanoseconds. */
/* Sets t to the local time of its zone at that instant. */
bool temporal_set_instant(struct gctx *c, struct temporal *t, __int128 instant);
/* Finds the offset of a named zone for the local time. In an hour that occurs twice, t keeps its
 * offset if that is one of the two, and otherwise gets the earlier. A time in a skipped hour moves
 * forward. */
bool temporal_resolve(struct gctx *c, struct temporal *t);
int temporal_order(struct temporal a, struct temporal b);
bool temporal_add(struct gctx *c, struct temporal *t, struct duration d);
enum { BETWEEN_MONTHS = 1, BETWEEN_DAYS = 2, BETWEEN_SECONDS = 4 };
bool temporal_between(struct gctx *c, struct temporal from, struct temporal to, unsigned units,
                      struct gvalue *out);

/* ---- temporal_fields.c */
enum temporal_field {
    TF_YEAR,
    TF_MONTH,
    TF_DAY,
    TF_WEEK,
    TF_DAY_OF_WEEK,
    TF_QUARTER,
    TF_DAY_OF_QUARTER,
    TF_ORDINAL_DAY,
    TF_HOUR,
    TF_MINUTE,
    TF_SECOND,
    TF_MILLISECOND,
    TF_MICROSECOND,
    TF_NANOSECOND,
    TF_COUNT
};
struct temporal_fields {
    uint32_t given; /* A bit for each field that was given. */
    int64_t values[TF_COUNT];
};
#define TF_DATE_BITS ((1u << TF_HOUR) - 1)
#define TF_FRACTION_BITS (7u << TF_MILLISECOND)
static inline void temporal_fields_put(struct temporal_fields *f, unsigned field, int64_t value)
{
    f->given |= 1u << field;
    f->values[field] = value;
}
/* Returns TF_COUNT if this type has no such field. */
unsigned temporal_field_named(uint8_t type, struct bytes name);
/* Sets the given fields; fractions of a second are added together. With has_date or has_time, the
 * other date or time fields keep their values from t. Otherwise they get their minimum, and only
 * the smallest units may be omitted. */
bool temporal_set_fields(struct gctx *c, struct temporal *t, const struct temporal_fields *f,
                         bool has_date, bool has_time);
bool temporal_field(struct gctx *c, struct temporal t, struct bytes name, struct gvalue *out);
bool temporal_truncate(struct gctx *c, struct temporal *t, struct bytes unit);

/* ---- temporal_text.c: ISO 8601 */
bool temporal_parse(struct gctx *c, uint8_t type, struct bytes text, struct gvalue *out);
bool temporal_format(struct gctx *c, struct temporal t, struct gvalue *out);
/* Parses an offset, or a zone's name, which gets its current offset. */
bool time_zone_parse(struct gctx *c, struct gvalue text, struct time_zone *out);
bool time_zone_format_offset(struct gctx *c, int32_t offset, struct gvalue *out);
bool duration_parse(struct gctx *c, struct bytes text, struct gvalue *out);
bool duration_format(struct gctx *c, struct duration d, struct gvalue *out);

/* ---- duration.c */
struct duration duration_of(struct gvalue v);
bool duration_valid(struct gvalue v);
bool duration_value(struct gctx *c, struct duration d, struct gvalue *out);
struct duration duration_sum(struct duration a, struct duration b);
struct duration duration_negated(struct duration d);
int duration_order(struct duration a, struct duration b);
bool duration_scale(struct gctx *c, struct duration d, struct gvalue number, bool divide,
                    struct gvalue *out);
/* Makes a duration from a map such as {days: 1.5}. A unit may occur more than once. */
bool duration_from_map(struct gctx *c, struct gvalue map, struct gvalue *out);
bool duration_field(struct gctx *c, struct duration d, struct bytes name, struct gvalue *out);

#endif
