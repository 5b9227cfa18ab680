/* engines/timeseries/aggregate.h: aggregation of the samples in a time bucket. Ranges, compaction
 * rules and GROUPBY all use it. */
#ifndef MOON_TIMESERIES_AGGREGATE_H
#define MOON_TIMESERIES_AGGREGATE_H

#include "engines/timeseries/chunk.h"

/* These numbers match Redis's RDB format and are stored in the WAL. */
enum aggregator_kind {
    AGG_MIN = 1,
    AGG_MAX,
    AGG_SUM,
    AGG_AVG,
    AGG_COUNT,
    AGG_FIRST,
    AGG_LAST,
    AGG_RANGE,
    AGG_STD_P,
    AGG_STD_S,
    AGG_VAR_P,
    AGG_VAR_S,
    AGG_TWA,
    AGG_COUNT_NAN,
    AGG_COUNT_ALL,
    AGG_PERCENTILE,
};

struct aggregator {
    uint8_t kind;
    double share;      /* For a percentile: from 0 to 1. */
    struct bytes name; /* The name is borrowed. */
};
/* Returns false if there is no aggregator of that name. */
bool aggregator_parse(struct bytes name, struct aggregator *out);
/* Returns the name in upper case. The kind must not be a percentile. */
const char *aggregator_name(uint8_t kind);

/* The running aggregates of a bucket. NaN samples are counted only in `nans`. The struct is written
 * to the WAL verbatim, and all zeros is an empty summary. */
struct summary {
    uint64_t count, nans;
    /* `mean` and `squares` are the state of Welford's variance algorithm. */
    double sum, mean, squares;
    double min, max, first, last;
    /* For the time-weighted average: the area under the line through the samples, from `begin` to `edge`. */
    uint64_t has_edge;
    int64_t begin;
    struct sample edge;
    double area;
};
/* Returns an empty summary that remembers the last sample before its bucket, from which a
 * time-weighted average interpolates the bucket's start. A nonzero `begin` marks that state. */
static inline struct summary summary_after(struct sample previous)
{
    return (struct summary){.begin = 1, .edge = previous};
}
static inline bool summary_awaits_edge(const struct summary *s)
{
    return !s->has_edge && s->begin != 0;
}
/* Optional work for summary_add(): the variance (WORK_SPREAD) and the time-weighted area
 * (WORK_AREA). */
enum summary_work { WORK_SPREAD = 1, WORK_AREA = 2 };
uint32_t aggregator_work(uint8_t kind);

/* Adds a sample. Samples must be added in time order. */
void summary_add(struct summary *s, struct sample sample, uint32_t work);
/* Adds the leading samples up to time `last`, and returns how many it added. */
uint32_t summary_add_until(struct summary *s, const struct sample *samples, uint32_t count,
                           int64_t last, uint32_t work);
/* summary_include() adds an out-of-order value and summary_exclude() removes a replaced one.
 * Neither updates the first value, last value or area, and a removal does not update min and
 * max. */
void summary_include(struct summary *s, double value);
void summary_exclude(struct summary *s, double value);
/* Extends the time-weighted area to `time`, interpolating between the samples `before` and
 * `after`. */
void summary_extend(struct summary *s, struct sample before, struct sample after, int64_t time);
double summary_value(const struct summary *s, uint8_t kind);
/* Returns a percentile, interpolated between the two nearest values. Sorts `values`, which must not
 * contain NaN. */
double percentile_of(double *values, size_t count, double share);

struct buckets {
    int64_t duration, align;
};
/* bucket_of() returns the start of the bucket that contains `time`, which may be negative.
 * bucket_last() returns a bucket's last millisecond. */
int64_t bucket_of(struct buckets b, int64_t time);
int64_t bucket_last(struct buckets b, int64_t start);

#endif
