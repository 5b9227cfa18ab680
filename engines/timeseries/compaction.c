/* Keeps the open bucket of each compaction rule up to date with the samples. This runs wherever an
 * effect is applied, so replicas and recovery reach the same state without it being logged. The
 * commands write the samples for the destinations (rules.c). */
#include <math.h>

#include "engines/timeseries/series.h"

static void summarize(struct cursor *c, const struct rule_state *r, int64_t start,
                      struct summary *out)
{
    uint32_t work = aggregator_work((uint8_t)r->aggregator);
    int64_t last = bucket_last(r->buckets, start);
    *out = (struct summary){.count = 0};
    if (work & WORK_AREA) cursor_draw_edge(c, out, start);
    for (const struct sample *s = cursor_from(c, start); s != NULL && s->time <= last;
         s = cursor_next(c))
        summary_add(out, *s, work);
}

int64_t rule_newest(const struct series *s, const struct rule_state *r)
{
    return r->is_open ? r->open : bucket_of(r->buckets, series_last(s)->time);
}

/* Recomputes the rule's newest bucket from the series' samples. It never reopens a closed
 * bucket. */
static void recompute_newest(const struct series *s, struct rule_state *r)
{
    struct cursor c UNINITIALIZED;
    r->open = rule_newest(s, r);
    r->is_open = true;
    cursor_open(&c, s, NULL);
    summarize(&c, r, r->open, &r->summary);
}

static void follow_append(struct rule_state *r, struct sample sample, const struct sample *previous)
{
    bool draws = r->is_open && r->aggregator == AGG_TWA && previous != NULL &&
                 !isnan(previous->value + sample.value);
    /* A sample can be older than the open bucket if the newest samples were deleted. */
    if (r->is_open && sample.time < r->open) return;
    if (!r->is_open || sample.time > bucket_last(r->buckets, r->open)) {
        r->is_open = true;
        r->open = bucket_of(r->buckets, sample.time);
        r->summary = (struct summary){.count = 0};
    }
    if (draws && !r->summary.has_edge && previous->time < r->open)
        summary_extend(&r->summary, *previous, sample, r->open);
    summary_add(&r->summary, sample, aggregator_work((uint8_t)r->aggregator));
}

static bool depends_on_order(const struct rule_state *r)
{
    return r->aggregator == AGG_FIRST || r->aggregator == AGG_LAST || r->aggregator == AGG_TWA;
}

/* Returns true if a sum can be adjusted for a replaced value. If that value is larger than the new
 * sum, rounding may have lost the digits of the other values. */
static bool sum_survives_replacing(double sum, double replaced, double value)
{
    return isfinite(sum - replaced + value) && fabs(replaced) <= fabs(sum - replaced + value);
}

/* Returns true if the summary can be updated for a replaced sample without rereading the bucket's
 * other samples. */
static bool follows_alone(const struct rule_state *r, double replaced, double value, bool is_last)
{
    const struct summary *s = &r->summary;
    if (s->count < 2 || isnan(replaced) || isnan(value)) return false;
    if (r->aggregator == AGG_SUM || r->aggregator == AGG_AVG)
        return sum_survives_replacing(s->sum, replaced, value);
    if (r->aggregator == AGG_MAX) return value >= replaced || replaced < s->max;
    if (r->aggregator == AGG_MIN) return value <= replaced || replaced > s->min;
    if (r->aggregator == AGG_LAST) return is_last;
    return r->aggregator == AGG_COUNT || r->aggregator == AGG_COUNT_NAN ||
           r->aggregator == AGG_COUNT_ALL;
}

/* Updates the open bucket for an out-of-order or replaced sample. If retention has already dropped
 * the start of the bucket, it cannot be recomputed, so its summary is only adjusted. */
static void follow_late(const struct series *s, struct rule_state *r, struct sample sample,
                        const double *replaced)
{
    const struct sample *last = series_last(s);
    int64_t newest = rule_newest(s, r);
    bool is_whole = series_is_whole_from(s, newest);
    bool needs_others = replaced == NULL
                            ? depends_on_order(r)
                            : !follows_alone(r, *replaced, sample.value, sample.time == last->time);
    if (sample.time < newest) {
        /* The value interpolated at the bucket's start may have changed. */
        if (r->is_open && is_whole && r->aggregator == AGG_TWA) recompute_newest(s, r);
    } else if (!r->is_open || (is_whole && needs_others)) {
        recompute_newest(s, r);
    } else {
        if (replaced != NULL) summary_exclude(&r->summary, *replaced);
        summary_include(&r->summary, sample.value);
        if (sample.time == last->time && !isnan(sample.value)) r->summary.last = sample.value;
    }
}

void rules_follow_put(struct series *s, struct sample sample, const struct sample *previous,
                      const double *replaced)
{
    for (uint32_t i = 0; i < s->rules_count; i++) {
        if (previous == NULL || sample.time > previous->time)
            follow_append(&s->rules[i].state, sample, previous);
        else
            follow_late(s, &s->rules[i].state, sample, replaced);
    }
}

void rules_follow_removal(struct series *s, int64_t to)
{
    for (uint32_t i = 0; i < s->rules_count; i++) {
        struct rule_state *r = &s->rules[i].state;
        if (r->is_open && (to >= r->open || r->aggregator == AGG_TWA) &&
            series_is_whole_from(s, r->open))
            recompute_newest(s, r);
    }
}

static bool result_of(const struct rule_state *r, const struct summary *s, int64_t start,
                      struct sample *out)
{
    bool counts_nan = r->aggregator == AGG_COUNT_NAN || r->aggregator == AGG_COUNT_ALL;
    *out = (struct sample){start > 0 ? start : 0, summary_value(s, (uint8_t)r->aggregator)};
    return s->count > 0 || (counts_nan && s->nans > 0);
}

bool rule_result(const struct rule_state *r, const struct sample *next, struct sample *out)
{
    struct summary s = r->summary;
    if (!r->is_open) return false;
    if (next != NULL && s.has_edge && !isnan(next->value) && next->time > s.edge.time)
        summary_extend(&s, s.edge, *next, bucket_last(r->buckets, r->open) + 1);
    return result_of(r, &s, r->open, out);
}

bool rule_recompute(const struct series *s, const struct rule_state *r, int64_t start,
                    struct sample *out)
{
    struct cursor c UNINITIALIZED;
    struct summary summary;
    cursor_open(&c, s, NULL);
    summarize(&c, r, start, &summary);
    if (r->aggregator == AGG_TWA)
        cursor_draw_edge(&c, &summary, bucket_last(r->buckets, start) + 1);
    return result_of(r, &summary, start, out);
}
