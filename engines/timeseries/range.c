/* Runs a range query on one series and replies with rows. The cost is proportional to the samples
 * or buckets returned, in either direction. */
#include "engines/timeseries/range.h"

#include <math.h>
#include <stdio.h>

#define EMPTY_BUCKETS_MAX 1000000u

struct rows rows_new(struct bytes key)
{
    return (struct rows){.cells.tag = MEM_EXEC, .memory = work_memory_for(key)};
}

void rows_free(struct rows *rows)
{
    buf_free(&rows->cells);
    work_memory_release(&rows->memory);
}

/* Charges extra to the work budget, because the reply built from the cells takes about twice their
 * size again. */
bool rows_make_room(struct rows *rows, size_t bytes)
{
    if (likely(rows->cells.cap - rows->cells.len >= bytes)) return true;
    return work_memory_resize(&rows->memory,
                              rows->held_elsewhere + 4 * (rows->cells.len + bytes)) &&
           buf_try_room(&rows->cells, bytes < 1024 ? 1024 : bytes);
}

struct run {
    const struct range *range;
    const struct aggregators *aggregators;
    struct rows *out;
    int64_t from, to;
    uint32_t work;
    bool keeps_values, counts_nan;
    struct rows values; /* The values of a bucket, for percentiles. */
    /* A cache of the nearest non-NaN samples before and after the last time looked up. A time of -1
     * means that there is none. */
    bool knows_gap;
    struct sample before, after;
    struct cursor cursor;
};

static bool passes(const struct range *r, const struct sample *s)
{
    if (r->by_value && !(s->value >= r->min && s->value <= r->max)) return false;
    for (uint32_t i = 0; i < r->times_count && r->times[i] <= s->time; i++)
        if (r->times[i] == s->time) return true;
    return r->times_count == 0;
}

/* Starting at `s`, returns the first sample in the query's direction that is in the range and
 * passes the filters. */
static inline const struct sample *next_passing(struct run *run, const struct sample *s)
{
    for (; s != NULL && s->time >= run->from && s->time <= run->to;
         s = run->range->reverse ? cursor_previous(&run->cursor) : cursor_next(&run->cursor))
        if (passes(run->range, s)) return s;
    return NULL;
}

static const struct sample *seek_passing(struct run *run, int64_t time)
{
    return next_passing(run, run->range->reverse ? cursor_until(&run->cursor, time)
                                                 : cursor_from(&run->cursor, time));
}

/* Fast path for an ascending range without filters: copies each chunk's samples in bulk. */
static const char *add_all_samples(struct run *run)
{
    struct cursor *c = &run->cursor;
    uint64_t left = run->range->limit;
    for (const struct sample *s = cursor_from(c, run->from);
         s != NULL && s->time <= run->to && left > 0; s = cursor_next(c)) {
        uint32_t count = c->count - c->at < left ? c->count - c->at : (uint32_t)left;
        while (s[count - 1].time > run->to)
            count--;
        if (!rows_make_room(run->out, count * sizeof *s)) return ERR_BUDGET;
        buf_add(&run->out->cells, s, count * sizeof *s);
        c->at += count - 1;
        left -= count;
    }
    return NULL;
}

static const char *add_samples(struct run *run)
{
    const struct range *r = run->range;
    if (!r->reverse && !r->by_value && r->times_count == 0) return add_all_samples(run);
    const struct sample *s = seek_passing(run, r->reverse ? run->to : run->from);
    for (uint64_t left = r->limit; s != NULL && left > 0; left--) {
        if (!rows_make_room(run->out, sizeof *s)) return ERR_BUDGET;
        buf_add(&run->out->cells, s, sizeof *s);
        s = next_passing(run,
                         r->reverse ? cursor_previous(&run->cursor) : cursor_next(&run->cursor));
    }
    return NULL;
}

/* ---- buckets */

static struct sample nearest_number(struct run *run, const struct sample *s, bool backwards)
{
    while (s != NULL && (isnan(s->value) || !passes(run->range, s)))
        s = backwards ? cursor_previous(&run->cursor) : cursor_next(&run->cursor);
    return s != NULL ? *s : (struct sample){.time = -1};
}

/* Finds the last non-NaN sample before `time` and the first at or after it, among those that pass
 * the filters. The result is cached for the other empty buckets in the same gap. */
static void find_gap(struct run *run, int64_t time)
{
    if (run->knows_gap && run->before.time < time &&
        (run->after.time < 0 || time <= run->after.time))
        return;
    run->knows_gap = true;
    run->before = nearest_number(run, cursor_until(&run->cursor, time - 1), true);
    run->after = nearest_number(run, cursor_from(&run->cursor, time), false);
}

static void draw_edge(struct run *run, struct summary *s, int64_t time)
{
    find_gap(run, time);
    if (run->before.time >= 0 && run->after.time >= 0)
        summary_extend(s, run->before, run->after, time);
}

/* Aggregates one bucket. Only its samples inside the query's range count. */
static bool summarize(struct run *run, int64_t start, struct summary *out)
{
    int64_t last = bucket_last(run->range->buckets, start),
            from = start > run->from ? start : run->from;
    int64_t end = last < run->to ? last + 1 : run->to;
    if (last > run->to) last = run->to;
    *out = (struct summary){.count = 0};
    bool takes_all = !run->range->by_value && run->range->times_count == 0 && !run->keeps_values;
    run->values.cells.len = 0;
    if (run->work & WORK_AREA) draw_edge(run, out, from);
    for (const struct sample *s = cursor_from(&run->cursor, from); s != NULL && s->time <= last;
         s = cursor_next(&run->cursor)) {
        if (takes_all) {
            struct cursor *c = &run->cursor;
            c->at += summary_add_until(out, s, c->count - c->at, last, run->work) - 1;
            continue;
        }
        if (!passes(run->range, s)) continue;
        summary_add(out, *s, run->work);
        if (!run->keeps_values || isnan(s->value)) continue;
        if (!rows_make_room(&run->values, sizeof s->value)) return false;
        buf_add(&run->values.cells, &s->value, sizeof s->value);
    }
    if (run->work & WORK_AREA) draw_edge(run, out, end);
    return true;
}

static double value_of(struct run *run, const struct aggregator *a, const struct summary *s,
                       int64_t start)
{
    if (a->kind == AGG_PERCENTILE)
        return percentile_of((double *)(void *)run->values.cells.data, s->count, a->share);
    if (a->kind != AGG_LAST || s->count > 0) return summary_value(s, a->kind);
    find_gap(run, start > 0 ? start : 0);
    return run->before.time >= 0 ? run->before.value : (double)NAN;
}

static bool add_bucket(struct run *run, int64_t start, const struct summary *s)
{
    int64_t time = start > 0 ? start : 0;
    if (__builtin_add_overflow(time, run->range->stamp_offset, &time)) time = INT64_MAX;
    if (!rows_make_room(run->out, row_bytes(run->aggregators->count))) return false;
    buf_add(&run->out->cells, &time, sizeof time);
    for (uint32_t i = 0; i < run->aggregators->count; i++) {
        double value = value_of(run, &run->aggregators->list[i], s, start);
        buf_add(&run->out->cells, &value, sizeof value);
    }
    return true;
}

/* Finds the first and last bucket for the EMPTY option: the span of the series' samples, clipped to
 * the range. Returns false if there are no buckets. */
static bool span_of_buckets(struct run *run, int64_t *first_out, int64_t *last_out)
{
    struct buckets b = run->range->buckets;
    *first_out = bucket_of(b, run->from);
    *last_out = bucket_of(b, run->to);
    if (!run->range->with_empty) return true;
    const struct sample *s = cursor_from(&run->cursor, 0);
    if (s == NULL || s->time > run->to) return false;
    *first_out = bucket_of(b, s->time > run->from ? s->time : run->from);
    s = cursor_until(&run->cursor, INT64_MAX);
    *last_out = bucket_of(b, s->time < run->to ? s->time : run->to);
    return s->time >= run->from;
}

static const char *add_buckets(struct run *run)
{
    const struct range *r = run->range;
    int64_t first, last;
    if (!span_of_buckets(run, &first, &last)) return NULL;
    uint64_t steps = ((uint64_t)last - (uint64_t)first) / (uint64_t)r->buckets.duration;
    if (r->with_empty && steps >= EMPTY_BUCKETS_MAX && r->limit > EMPTY_BUCKETS_MAX)
        return ERR_TSDB "EMPTY would give more than 1,000,000 buckets: choose longer buckets, a "
                        "shorter range or a COUNT";
    int64_t time = r->reverse ? run->to : run->from;
    for (uint64_t left = r->limit; left > 0;) {
        const struct sample *s = r->with_empty ? NULL : seek_passing(run, time);
        if (!r->with_empty && s == NULL) break;
        int64_t start = bucket_of(r->buckets, s != NULL ? s->time : time);
        start = start < first ? first : start > last ? last : start;
        struct summary summary;
        if (!summarize(run, start, &summary)) return ERR_BUDGET;
        bool shown = r->with_empty || summary.count > 0 || run->counts_nan;
        if (shown && !add_bucket(run, start, &summary)) return ERR_BUDGET;
        left -= shown;
        if (start == (r->reverse ? first : last)) break;
        time = r->reverse ? start - 1 : start + r->buckets.duration;
    }
    return NULL;
}

const char *range_run(const struct range *r, const struct aggregators *a, const struct series *s,
                      const struct sample *latest, struct rows *out)
{
    struct run run UNINITIALIZED;
    memset(&run, 0, offsetof(struct run, cursor));
    run.range = r;
    run.aggregators = a;
    run.out = out;
    run.from = r->from;
    run.to = r->to;
    if (r->times_count > 0 && a->count == 0) {
        if (r->times[0] > run.from) run.from = r->times[0];
        if (r->times[r->times_count - 1] < run.to) run.to = r->times[r->times_count - 1];
    }
    if (run.from > run.to) return NULL;
    cursor_open(&run.cursor, s, latest);
    for (const struct aggregator *each = a->list; each < a->list + a->count; each++) {
        run.work |= aggregator_work(each->kind);
        run.keeps_values |= each->kind == AGG_PERCENTILE;
        run.counts_nan |= each->kind == AGG_COUNT_NAN || each->kind == AGG_COUNT_ALL;
    }
    /* Only time-weighted averages, NaN counts and EMPTY read past the end of the range. Otherwise
     * decoding can stop there. */
    if (!(run.work & WORK_AREA) && !run.counts_nan && !r->with_empty) run.cursor.until = run.to;
    if (a->count == 0) return add_samples(&run);
    run.values = (struct rows){.cells.tag = MEM_EXEC, .memory.tenant = out->memory.tenant};
    const char *error = add_buckets(&run);
    rows_free(&run.values);
    return error;
}

/* ---- replies. As in Redis, a value is a simple string in RESP2. */

HOT_INLINE char *put_text(char *at, const char *text)
{
    return mempcpy(at, text, strlen(text));
}

/* Fast path for values with few decimals, as most readings are. If a decimal of up to 15 digits
 * converts back to the same double, it is the shortest form and no search is needed. Returns NULL
 * for any other value. */
static char *put_short_decimal(char *at, double value)
{
    double size = fabs(value);
    if (!(size >= 1e-3 && size < 1e9)) return NULL;
    int64_t millionths = (int64_t)(size * 1e6 + 0.5);
    if ((double)millionths / 1e6 != size) return NULL;
    if (value < 0) *at++ = '-';
    at += num_format_u64(at, (uint64_t)millionths / 1000000);
    uint32_t rest = (uint32_t)((uint64_t)millionths % 1000000);
    if (rest > 0) *at++ = '.';
    for (; rest > 0; rest = rest % 100000 * 10)
        *at++ = (char)('0' + rest / 100000);
    return at;
}

/* As in Redis, a value of a usual size has no exponent. */
static char *put_decimal(char *at, double value)
{
    size_t len = num_format_double(at, value);
    const char *e = memchr(at, 'e', len), *point = memchr(at, '.', len);
    if (e == NULL || point == NULL || !(fabs(value) >= 1 && fabs(value) < 1e15)) return at + len;
    int64_t exponent;
    if (!num_parse_i64(bytes_view(e + 2, (size_t)(at + len - e - 2)), &exponent)) return at + len;
    return at + snprintf(at, NUM_DOUBLE_TEXT_MAX, "%.*f", (int)(e - point - 1 - exponent), value);
}

static char *put_value(char *at, double value, uint8_t proto)
{
    *at++ = proto == 2 ? '+' : ',';
    char *end = put_short_decimal(at, value);
    if (end != NULL)
        at = end;
    else if (unlikely(isnan(value)))
        at = put_text(at, proto == 2 ? "NaN" : "nan");
    else
        at = put_decimal(at, value);
    return put_text(at, "\r\n");
}

void reply_sample_value(struct reply *reply, double value)
{
    char text[NUM_DOUBLE_TEXT_MAX + 4];
    reply_raw(reply, bytes_view(text, (size_t)(put_value(text, value, reply->proto) - text)));
}

void reply_rows(struct reply *reply, struct bytes cells, uint32_t width)
{
    enum { BATCH_BYTES = 4096, HEAD_BYTES = 8 };
    char text[BATCH_BYTES + (2 + RANGE_AGGREGATORS_MAX) * (NUM_DOUBLE_TEXT_MAX + 4)] UNINITIALIZED;
    char *at = text;
    char head[HEAD_BYTES + NUM_I64_TEXT_MAX] = "*";
    size_t head_len =
        (size_t)(put_text(head + 1 + num_format_u64(head + 1, 1 + width), "\r\n:") - head);
    reply_array(reply, (int64_t)(cells.len / row_bytes(width)));
    for (size_t row = 0; row + row_bytes(width) <= cells.len; row += row_bytes(width)) {
        int64_t time;
        double value;
        memcpy(&time, cells.data + row, sizeof time);
        at = (char *)memcpy(at, head, HEAD_BYTES) + head_len;
        at = put_text(at + num_format_i64(at, time), "\r\n");
        for (size_t i = 1; i <= width; i++) {
            memcpy(&value, cells.data + row + 8 * i, sizeof value);
            at = put_value(at, value, reply->proto);
        }
        if (at < text + BATCH_BYTES) continue;
        reply_raw(reply, bytes_view(text, (size_t)(at - text)));
        at = text;
    }
    if (at > text) reply_raw(reply, bytes_view(text, (size_t)(at - text)));
}
