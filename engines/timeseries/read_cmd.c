/* The commands that read time series by their keys. */
#include <math.h>

#include "engines/timeseries/commands.h"
#include "engines/timeseries/range.h"
#include "engines/timeseries/rules.h"
#include "shard/exec/alarm.h"
#include "shard/exec/meter.h"

#define NAMED_SERIES_MAX 1000

bool ts_asks_latest(const struct bytes *argv, uint32_t argc)
{
    for (uint32_t i = 2; i < argc; i++)
        if (bytes_is(argv[i], "LATEST")) return true;
    return false;
}

void ts_get(struct exec *x)
{
    struct sample latest = {.time = -1};
    if (x->argc > 3) {
        exec_reply_arity(x);
        return;
    }
    const struct series *s = series_read(x, x->argv[1]);
    if (s == NULL) return;
    const char *error = x->argc == 2                     ? NULL
                        : bytes_is(x->argv[2], "LATEST") ? rules_latest(x, x->argv[1], s, &latest)
                                                         : ERR_TSDB "wrong 3rd argument";
    if (error != NULL) {
        reply_error(x->reply, error);
        return;
    }
    if (s->chunks_count > 0 && series_last(s)->time >= latest.time) latest = *series_last(s);
    reply_array(x->reply, latest.time >= 0 ? 2 : 0);
    if (latest.time < 0) return;
    reply_i64(x->reply, latest.time);
    reply_sample_value(x->reply, latest.value);
}

/* ---- TS.INFO */

void ts_reply_labels(struct reply *reply, struct bytes labels)
{
    struct bytes name, value;
    (reply->proto == 2 ? reply_array : reply_map)(reply, labels_count(labels));
    while (payload_take_text(&labels, &name) && payload_take_text(&labels, &value)) {
        if (reply->proto == 2) reply_array(reply, 2);
        reply_bulk(reply, name);
        reply_bulk(reply, value);
    }
}

static void reply_number(struct exec *x, const char *name, int64_t value)
{
    reply_status(x->reply, name);
    reply_i64(x->reply, value);
}

static void reply_linked_key(struct exec *x, struct bytes name)
{
    reply_bulk(x->reply, exec_shown(x, linked_key(x->scratch, x->argv[1], name)));
}

static void reply_links(struct exec *x, const struct series *s)
{
    struct reply *reply = x->reply;
    reply_status(reply, "sourceKey");
    if (source_seems_alive(x, x->argv[1], s))
        reply_linked_key(x, s->source);
    else
        reply_null(reply);
    reply_status(reply, "rules");
    struct reply_later later = reply_later(reply, reply->proto == 2 ? '*' : '%');
    int64_t count = 0;
    for (uint32_t i = 0; i < s->rules_count; i++) {
        const struct rule *r = &s->rules[i];
        if (!rule_seems_alive(x, x->argv[1], s, r)) continue;
        if (reply->proto == 2) reply_array(reply, 4);
        reply_linked_key(x, r->destination);
        if (reply->proto != 2) reply_array(reply, 3);
        reply_i64(reply, r->state.buckets.duration);
        reply_status(reply, aggregator_name((uint8_t)r->state.aggregator));
        reply_i64(reply, r->state.buckets.align);
        count++;
    }
    reply_later_done(reply, later, count);
}

static void reply_chunks(struct exec *x, const struct series *s)
{
    reply_status(x->reply, "keySelfName");
    reply_bulk(x->reply, exec_shown(x, x->argv[1]));
    reply_status(x->reply, "Chunks");
    reply_array(x->reply, s->chunks_count);
    for (uint32_t i = 0; i < s->chunks_count; i++) {
        const struct chunk *c = s->chunks[i];
        reply_map(x->reply, 5);
        reply_number(x, "startTimestamp", c->first.time);
        reply_number(x, "endTimestamp", c->coder.last.time);
        reply_number(x, "samples", c->coder.count);
        reply_number(x, "size", c->room);
        reply_status(x->reply, "bytesPerSample");
        reply_double(x->reply, (double)c->room / c->coder.count);
    }
}

void ts_info(struct exec *x)
{
    struct cursor c;
    bool debugs = x->argc == 3 && bytes_is(x->argv[2], "DEBUG");
    if (x->argc > 2 && !debugs) {
        reply_error(x->reply, ERR_SYNTAX);
        return;
    }
    const struct series *s = series_read(x, x->argv[1]);
    if (s == NULL) return;
    cursor_open(&c, s, NULL);
    const struct sample *first = cursor_from(&c, 0);
    reply_map(x->reply, debugs ? 16 : 14);
    reply_number(x, "totalSamples", (int64_t)series_count(s, 0, INT64_MAX));
    reply_number(x, "memoryUsage", (int64_t)(sizeof *s + s->bytes));
    reply_number(x, "firstTimestamp", first != NULL ? first->time : 0);
    reply_number(x, "lastTimestamp", first != NULL ? series_last(s)->time : 0);
    reply_number(x, "retentionTime", s->settings.retention);
    reply_number(x, "chunkCount", s->chunks_count > 0 ? s->chunks_count : 1);
    reply_number(x, "chunkSize", s->settings.chunk_size);
    reply_status(x->reply, "chunkType");
    reply_status(x->reply, s->settings.raw ? "uncompressed" : "compressed");
    reply_status(x->reply, "duplicatePolicy");
    reply_status(x->reply, policy_names[s->settings.policy]);
    reply_status(x->reply, "labels");
    ts_reply_labels(x->reply, s->labels);
    reply_links(x, s);
    reply_number(x, "ignoreMaxTimeDiff", s->settings.ignore_time);
    reply_status(x->reply, "ignoreMaxValDiff");
    reply_double(x->reply, s->settings.ignore_value);
    if (debugs) reply_chunks(x, s);
}

/* ---- ranges */

static const char *run_range(struct exec *x, struct bytes key, const struct series *s,
                             const struct range *r, const struct aggregators *a, struct rows *out)
{
    struct sample latest = {.time = -1};
    const char *error = r->latest ? rules_latest(x, key, s, &latest) : NULL;
    return error != NULL ? error : range_run(r, a, s, latest.time >= 0 ? &latest : NULL, out);
}

static void reply_range(struct exec *x, const struct series *s, const struct range *r)
{
    struct aggregators a;
    struct rows rows = rows_new(x->argv[1]);
    (void)range_aggregators(r, 0, &a);
    const char *error = run_range(x, x->argv[1], s, r, &a, &rows);
    if (error != NULL)
        reply_error(x->reply, error);
    else
        reply_rows(x->reply, buf_bytes(&rows.cells), row_width(&a));
    rows_free(&rows);
}

static void range_of_one(struct exec *x, bool reverse)
{
    struct range r;
    const struct series *s = series_read(x, x->argv[1]);
    if (s == NULL) return;
    const char *error = range_begin(&r, &x->argv[2], reverse);
    if (error == NULL) error = range_parse_rest(&r, x->argv, x->argc, 4);
    if (error != NULL)
        reply_error(x->reply, error);
    else
        reply_range(x, s, &r);
}

void ts_range(struct exec *x)
{
    range_of_one(x, false);
}

void ts_revrange(struct exec *x)
{
    range_of_one(x, true);
}

/* ---- TS.NRANGE: one row for each time, with the values of several series */

/* If a command names more series than this, repeated keys are charged to its step budget. */
#define FREE_SERIES 8u

struct column {
    size_t at, end; /* This series' remaining rows, as offsets into the shared cell buffer. */
    uint32_t width;
};

/* The time of the next row, or -1. */
static int64_t next_time(const struct rows *rows, const struct column *columns, uint32_t count,
                         bool reverse)
{
    int64_t best = -1, time;
    for (const struct column *c = columns; c < columns + count; c++) {
        if (c->at == c->end) continue;
        memcpy(&time, rows->cells.data + c->at, sizeof time);
        if (best < 0 || (reverse ? time > best : time < best)) best = time;
    }
    return best;
}

static void reply_cells(struct reply *reply, const struct rows *rows, struct column *c,
                        int64_t time)
{
    bool has = c->at < c->end && memcmp(rows->cells.data + c->at, &time, sizeof time) == 0;
    for (size_t i = 1; i <= c->width; i++) {
        double value = (double)NAN;
        if (has) memcpy(&value, rows->cells.data + c->at + 8 * i, sizeof value);
        reply_sample_value(reply, value);
    }
    if (has) c->at += row_bytes(c->width);
}

/* Series without common times give a table that is much larger than their rows, so the reply counts against the budget too. */
static const char *reply_table(struct reply *reply, struct rows *rows, struct column *columns,
                               uint32_t count, const struct range *r)
{
    struct reply_later later = reply_later(reply, '*');
    int64_t width = 0, time;
    uint64_t done = 0;
    for (uint32_t i = 0; i < count; i++)
        width += columns[i].width;
    for (; done < r->limit && (time = next_time(rows, columns, count, r->reverse)) >= 0; done++) {
        if (!work_memory_resize(&rows->memory, rows->cells.cap + done * (uint64_t)width * 16)) {
            if (!reply->muted) reply->out->len = later.at;
            return ERR_BUDGET;
        }
        reply_array(reply, 2);
        reply_i64(reply, time);
        reply_array(reply, width);
        for (uint32_t i = 0; i < count; i++)
            reply_cells(reply, rows, &columns[i], time);
    }
    reply_later_done(reply, later, (int64_t)done);
    return NULL;
}

static bool is_named_before(const struct exec *x, uint32_t arg)
{
    for (uint32_t i = 2; i < arg; i++)
        if (bytes_equal(x->argv[i], x->argv[arg])) return true;
    return false;
}

static void range_of_named(struct exec *x, bool reverse)
{
    struct range r;
    struct aggregators a;
    int64_t keys;
    if (!exec_arg_range(x, 1, 1, x->argc - 4 < NAMED_SERIES_MAX ? x->argc - 4 : NAMED_SERIES_MAX,
                        ERR_TSDB
                        "numkeys must be from 1 to 1000, with so many keys and a range behind it",
                        &keys))
        return;
    const char *error = range_begin(&r, &x->argv[2 + keys], reverse);
    r.lists_count = (uint32_t)keys;
    if (error == NULL) error = range_parse_rest(&r, x->argv, x->argc, 4 + r.lists_count);
    struct column *columns = arena_alloc(x->scratch, r.lists_count * sizeof *columns);
    struct rows rows = rows_new(x->argv[2]);
    uint32_t done = 0;
    for (const struct series *s;
         error == NULL && done < keys && (s = series_read(x, x->argv[2 + done])) != NULL; done++) {
        (void)range_aggregators(&r, done, &a);
        columns[done] = (struct column){.at = rows.cells.len, .width = row_width(&a)};
        bool affords = done < FREE_SERIES || !is_named_before(x, 2 + done) ||
                       exec_spend(x, series_count(s, r.from, r.to));
        error = affords ? run_range(x, x->argv[2 + done], s, &r, &a, &rows) : ERR_STEPS;
        columns[done].end = rows.cells.len;
    }
    if (error == NULL && done == keys) error = reply_table(x->reply, &rows, columns, done, &r);
    if (error != NULL) reply_error(x->reply, error);
    rows_free(&rows);
}

void ts_nrange(struct exec *x)
{
    range_of_named(x, false);
}

void ts_nrevrange(struct exec *x)
{
    range_of_named(x, true);
}

/* ---- TS.READ */

struct reading {
    int64_t from, wait_ms, at_least, at_most; /* wait_ms is -1 without BLOCK. */
};

static const char *parse_reading(const struct exec *x, const struct series *s, struct reading *r)
{
    const struct sample *last = s != NULL ? series_last(s) : NULL;
    struct bytes from = x->argv[2];
    *r = (struct reading){.wait_ms = -1, .at_least = 1, .at_most = INT64_MAX};
    if (bytes_is(from, "+") || bytes_is(from, "$"))
        r->from = last == NULL ? 0 : last->time + (bytes_is(from, "$") && last->time < INT64_MAX);
    else if (!bytes_is(from, "-") && (!num_parse_i64(from, &r->from) || r->from < 0))
        return ERR_TSDB "invalid timestamp: give a number, -, + or $";
    for (uint32_t i = 3; i < x->argc;) {
        bool blocks = bytes_is(x->argv[i], "BLOCK") && i + 2 < x->argc;
        if (!blocks && (!bytes_is(x->argv[i], "MAX_COUNT") || i + 1 == x->argc))
            return "ERR wrong number of arguments for 'ts.read' command";
        if (blocks && (!num_parse_i64(x->argv[++i], &r->wait_ms) || r->wait_ms < 0 ||
                       r->wait_ms > INT64_MAX / 2))
            return ERR_TSDB "BLOCK takes a number of milliseconds that is not negative";
        if (!num_parse_i64(x->argv[++i], blocks ? &r->at_least : &r->at_most)) r->at_least = 0;
        i++;
    }
    return r->at_least > 0 && r->at_most >= r->at_least ? NULL
                                                        : ERR_TSDB
               "counts must be positive, and MAX_COUNT at least the count of BLOCK";
}

/* State that a blocking TS.READ keeps from its first attempt. */
struct first_run {
    int64_t from;
    bool existed;
};

/* With BLOCK, TS.READ waits until there are enough samples, the timeout expires or the key is
 * deleted. It then replies with the samples that exist. */
void ts_read(struct exec *x)
{
    struct engine_value *v;
    struct reading reading;
    if (!engine_key_read(x, x->argv[1], &series_type, &v) && exec_take_reply(x)) return;
    const struct series *s = series_peek(x, x->argv[1]);
    const char *error = parse_reading(x, s, &reading);
    struct first_run first = {.from = reading.from, .existed = s != NULL};
    bool is_first = !payload_is(exec_kept(x), &first, sizeof first);
    bool lacks = s != NULL ? series_count(s, first.from, INT64_MAX) < (uint64_t)reading.at_least
                           : !first.existed;
    if (error == NULL && lacks && reading.wait_ms >= 0 && exec_may_defer(x) &&
        !exec_alarm_rang(x)) {
        if (!is_first || exec_keep(x, PAYLOAD(first)))
            exec_defer_with_alarm(x, (uint64_t)reading.wait_ms);
        return;
    }
    if (!exec_take_reply(x)) return;
    const struct range r = {
        .from = first.from, .to = INT64_MAX, .limit = (uint64_t)reading.at_most};
    if (error != NULL)
        reply_error(x->reply, error);
    else if (s == NULL)
        reply_array(x->reply, 0);
    else
        reply_range(x, s, &r);
}
