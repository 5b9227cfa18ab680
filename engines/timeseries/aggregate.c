#include "engines/timeseries/aggregate.h"

#include <math.h>
#include <stdlib.h>

#include "shard/base/assert.h"
#include "shard/base/num.h"

static const char *const names[AGG_PERCENTILE] = {
    NULL,    "MIN",   "MAX",   "SUM",   "AVG",   "COUNT", "FIRST",    "LAST",
    "RANGE", "STD.P", "STD.S", "VAR.P", "VAR.S", "TWA",   "COUNTNAN", "COUNTALL"};

const char *aggregator_name(uint8_t kind)
{
    assert(kind >= AGG_MIN && kind < AGG_PERCENTILE);
    return names[kind];
}

bool aggregator_parse(struct bytes name, struct aggregator *out)
{
    double percent = 50;
    *out = (struct aggregator){.kind = AGG_MIN, .name = name};
    while (out->kind < AGG_PERCENTILE && !bytes_is(name, names[out->kind]))
        out->kind++;
    if (out->kind < AGG_PERCENTILE) return true;
    bool known = bytes_is(name, "median") ||
                 (name.len > 1 && (name.data[0] | 32) == 'p' &&
                  num_parse_double(bytes_view(name.data + 1, name.len - 1), &percent));
    out->share = percent / 100;
    return known && percent >= 0 && percent <= 100;
}

uint32_t aggregator_work(uint8_t kind)
{
    return kind == AGG_TWA ? WORK_AREA : kind >= AGG_STD_P && kind <= AGG_VAR_S ? WORK_SPREAD : 0;
}

/* ---- summaries */

static inline void count_value(struct summary *s, double value, bool spread)
{
    if (s->count++ == 0) s->min = s->max = s->first = s->last = value;
    /* If the sum overflows, switch to a running mean. */
    if (unlikely(isinf(s->sum + value)) && !isinf(s->sum))
        s->mean = s->sum / (double)(s->count - 1);
    s->sum += value;
    s->min = value < s->min ? value : s->min;
    s->max = value > s->max ? value : s->max;
    if (!spread && likely(!isinf(s->sum))) return;
    double distance = value - s->mean, count = (double)s->count;
    s->mean += likely(!isinf(distance)) ? distance / count : value / count - s->mean / count;
    s->squares += distance * (value - s->mean);
}

static inline void draw_to(struct summary *s, struct sample point)
{
    if (s->has_edge)
        s->area += (s->edge.value + point.value) / 2 * (double)(point.time - s->edge.time);
    else
        s->begin = point.time;
    s->has_edge = true;
    s->edge = point;
}

static inline void add_sample(struct summary *s, struct sample sample, uint32_t work)
{
    if (unlikely(isnan(sample.value))) {
        s->nans++;
        return;
    }
    count_value(s, sample.value, work & WORK_SPREAD);
    s->last = sample.value;
    if (work & WORK_AREA) draw_to(s, sample);
}

void summary_add(struct summary *s, struct sample sample, uint32_t work)
{
    add_sample(s, sample, work);
}

/* Fast path of summary_add_until(), for a summary that already has a non-NaN value and needs no
 * variance or area. */
static uint32_t add_plain_until(struct summary *s, const struct sample *samples, uint32_t count,
                                int64_t last)
{
    double sum = s->sum, min = s->min, max = s->max, newest = s->last;
    uint32_t i = 0, nans = 0;
    for (; i < count && samples[i].time <= last; i++) {
        double value = samples[i].value;
        if (unlikely(isnan(value))) {
            nans++;
            continue;
        }
        sum += newest = value;
        min = value < min ? value : min;
        max = value > max ? value : max;
    }
    if (unlikely(isinf(sum))) {
        for (uint32_t k = 0; k < i; k++)
            add_sample(s, samples[k], 0);
        return i;
    }
    s->count += i - nans;
    s->nans += nans;
    s->sum = sum;
    s->min = min;
    s->max = max;
    s->last = newest;
    return i;
}

uint32_t summary_add_until(struct summary *s, const struct sample *samples, uint32_t count,
                           int64_t last, uint32_t work)
{
    struct summary own = *s; /* Work on a local copy, which the compiler can keep in registers. */
    uint32_t i = 0;
    for (; i < count && samples[i].time <= last && (work != 0 || own.count == 0); i++)
        add_sample(&own, samples[i], work);
    *s = own;
    return i + add_plain_until(s, samples + i, count - i, last);
}

void summary_include(struct summary *s, double value)
{
    if (isnan(value))
        s->nans++;
    else
        count_value(s, value, true);
}

void summary_exclude(struct summary *s, double value)
{
    if (isnan(value)) s->nans -= s->nans > 0;
    if (isnan(value) || s->count == 0) return;
    double distance = value - s->mean;
    s->sum -= value;
    s->mean = --s->count > 0 ? s->mean - distance / (double)s->count : 0;
    s->squares = s->count > 0 ? fmax(s->squares - distance * (value - s->mean), 0) : 0;
}

void summary_extend(struct summary *s, struct sample before, struct sample after, int64_t time)
{
    double slope = (after.value - before.value) / (double)(after.time - before.time);
    draw_to(s, (struct sample){time, before.value + slope * (double)(time - before.time)});
}

double summary_value(const struct summary *s, uint8_t kind)
{
    double count = (double)s->count;
    if (kind == AGG_COUNT || kind == AGG_COUNT_NAN || kind == AGG_COUNT_ALL)
        return (kind != AGG_COUNT_NAN ? count : 0) + (kind != AGG_COUNT ? (double)s->nans : 0);
    if (kind == AGG_SUM) return s->sum;
    if (kind == AGG_TWA && s->has_edge)
        return s->edge.time > s->begin ? s->area / (double)(s->edge.time - s->begin)
                                       : s->edge.value;
    if (s->count == 0) return (double)NAN;
    double of_all = s->squares / count, of_sample = s->count > 1 ? s->squares / (count - 1) : 0;
    switch (kind) {
    case AGG_MIN:
        return s->min;
    case AGG_MAX:
        return s->max;
    case AGG_AVG:
        return isinf(s->sum) ? s->mean : s->sum / count;
    case AGG_FIRST:
        return s->first;
    case AGG_RANGE:
        return s->max - s->min;
    case AGG_STD_P:
        return sqrt(of_all);
    case AGG_STD_S:
        return sqrt(of_sample);
    case AGG_VAR_P:
        return of_all;
    case AGG_VAR_S:
        return of_sample;
    default:
        return s->last;
    }
}

static int by_value(const void *a, const void *b)
{
    double left = *(const double *)a, right = *(const double *)b;
    return (left > right) - (left < right);
}

double percentile_of(double *values, size_t count, double share)
{
    if (count == 0) return (double)NAN;
    qsort(values, count, sizeof *values, by_value);
    double place = share * (double)(count - 1), part = place - floor(place);
    const double *below = &values[(size_t)place];
    return part == 0 || below[0] == below[1] ? below[0] : below[0] * (1 - part) + below[1] * part;
}

/* ---- buckets */

int64_t bucket_of(struct buckets b, int64_t time)
{
    int64_t past = (time - b.align % b.duration) % b.duration;
    return time - (past < 0 ? past + b.duration : past);
}

int64_t bucket_last(struct buckets b, int64_t start)
{
    return start > INT64_MAX - (b.duration - 1) ? INT64_MAX : start + (b.duration - 1);
}
