/* engines/timeseries/range.h: the options of a range query, and the rows that it gives. All range commands share both. */
#ifndef MOON_TIMESERIES_RANGE_H
#define MOON_TIMESERIES_RANGE_H

#include "engines/timeseries/series.h"
#include "shard/base/memory/budget.h"

#define RANGE_AGGREGATORS_MAX 16u
#define RANGE_TIMES_MAX 128u

struct aggregators {
    uint32_t count; /* 0 means no aggregation: raw samples are returned. */
    struct aggregator list[RANGE_AGGREGATORS_MAX];
};

struct range {
    int64_t from, to;
    uint64_t limit;
    bool reverse, latest, with_empty, by_value;
    double min, max;
    uint32_t times_count;
    int64_t times[RANGE_TIMES_MAX]; /* Sorted in ascending order. */
    struct buckets buckets;
    int64_t stamp_offset; /* The distance from a bucket's start to the time that is reported. */
    /* Used while parsing: the arguments of ALIGN and BUCKETTIMESTAMP, and AGGREGATION's list of
     * aggregators for each series. */
    const struct bytes *align, *stamp, *lists;
    uint32_t lists_count;
    bool from_is_open, to_is_open;
};

/* The parsers return NULL or the error. */
const char *range_parse_times(struct bytes from, struct bytes to, int64_t *from_out,
                              int64_t *to_out);
const char *range_begin(struct range *r, const struct bytes *from_and_to, bool reverse);
/* Parses the option at argv[*at] and advances *at, unless it is not an option of a range. */
const char *range_take_option(struct range *r, const struct bytes *argv, uint32_t argc,
                              uint32_t *at);
const char *range_end(struct range *r);
/* Parses all arguments from `at` on with range_take_option(), then calls range_end(). */
const char *range_parse_rest(struct range *r, const struct bytes *argv, uint32_t argc, uint32_t at);
/* The aggregators of the i-th series. It cannot fail after range_end(). */
const char *range_aggregators(const struct range *r, uint32_t i, struct aggregators *out);

/* A row is a time and `width` values, 8 bytes each. The memory counts against the budget for work in progress. */
struct rows {
    struct buf cells;
    struct work_memory memory;
    /* Other memory of the same query, which is charged together with the cells. */
    size_t held_elsewhere;
};
static inline uint32_t row_width(const struct aggregators *a)
{
    return a->count > 0 ? a->count : 1;
}
static inline size_t row_bytes(uint32_t width)
{
    return 8 * (1 + (size_t)width);
}
struct rows rows_new(struct bytes key);
void rows_free(struct rows *rows);
/* Makes room for this many bytes after the cells. If it returns false, the error is ERR_BUDGET. */
MUST_CHECK bool rows_make_room(struct rows *rows, size_t bytes);
/* Appends the rows of a series. `latest` is as for cursor_open(). It returns NULL or the error. */
const char *range_run(const struct range *r, const struct aggregators *a, const struct series *s,
                      const struct sample *latest, struct rows *out);

void reply_sample_value(struct reply *reply, double value);
void reply_rows(struct reply *reply, struct bytes cells, uint32_t width);

#endif
