/* engines/timeseries/aggregate.h: what the samples of a time bucket come to. Ranges, compaction rules and GROUPBY all use it. */
#ifndef MOON_TIMESERIES_AGGREGATE_H
#define MOON_TIMESERIES_AGGREGATE_H

#include "engines/timeseries/chunk.h"

/* The numbers are those of Redis's dumps, and are logged. */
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

/* Samples that are NaN count only in `nans`. It is logged as it is, and all zeros is an empty one. */
struct summary {
    uint64_t count, nans;
    double sum, mean, squares; /* The last two are as in Welford's algorithm. */
    double min, max, first, last;
    /* For the time-weighted average: the area under the line through the samples, from `begin` to `edge`. */
    uint64_t has_edge;
    int64_t begin;
    struct sample edge;
    double area;
};
/* What summary_add() has to compute beyond the cheap fields. */
enum summary_work { WORK_SPREAD = 1, WORK_AREA = 2 };
uint32_t aggregator_work(uint8_t kind);

/* Samples come in the order of their times. */
void summary_add(struct summary *s, struct sample sample, uint32_t work);
/* The same for the samples up to a time. It returns their number. */
uint32_t summary_add_until(struct summary *s, const struct sample *samples, uint32_t count,
                           int64_t last, uint32_t work);
/* For a sample out of order, and one that is replaced: the first and last value and the area stay. So do the extremes after a
 * removal. */
void summary_include(struct summary *s, double value);
void summary_exclude(struct summary *s, double value);
/* Draws the line on to the point at `time` between two samples. */
void summary_extend(struct summary *s, struct sample before, struct sample after, int64_t time);
double summary_value(const struct summary *s, uint8_t kind);
/* Sorts the values, none of which is NaN. Between two of them it interpolates. */
double percentile_of(double *values, size_t count, double share);

struct buckets {
    int64_t duration, align;
};
/* The start of the bucket of a time, which may be negative, and its last millisecond. */
int64_t bucket_of(struct buckets b, int64_t time);
int64_t bucket_last(struct buckets b, int64_t start);

#endif
