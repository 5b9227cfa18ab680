/* Writes the reply to a query by labels, and reduces the groups of GROUPBY. RESP2 has an array for each series, and RESP3 a map by
 * key with more in it, as in Redis. */
#include <ctype.h>
#include <math.h>
#include <stdlib.h>

#include "engines/timeseries/commands.h"
#include "engines/timeseries/query.h"
#include "shard/base/scope.h"

/* ---- parts of an entry */

static void begin_entries(struct reply *reply, size_t count)
{
    (reply->proto == 2 ? reply_array : reply_map)(reply, (int64_t)count);
}

/* Begins one series' entry. `more` is the number of extra elements that RESP3 has between the
 * labels and the samples. */
static void begin_entry(struct reply *reply, struct bytes name, int64_t more)
{
    if (reply->proto == 2) reply_array(reply, 3);
    reply_bulk(reply, name);
    if (reply->proto != 2) reply_array(reply, 2 + more);
}

static void reply_chosen_labels(struct reply *reply, const struct query *q, struct bytes labels)
{
    struct bytes value;
    if (q->selected == NULL) {
        ts_reply_labels(reply, q->with_labels ? labels : NO_BYTES);
        return;
    }
    begin_entries(reply, q->selected_count);
    for (uint32_t i = 0; i < q->selected_count && !reply->muted; i++) {
        if (reply->proto == 2) reply_array(reply, 2);
        reply_bulk(reply, q->selected[i]);
        if (labels_find(labels, q->selected[i], &value))
            reply_bulk(reply, value);
        else
            reply_null(reply);
    }
}

static void begin_list(struct reply *reply, const char *name, size_t count)
{
    reply_map(reply, 1);
    reply_bulk_text(reply, name);
    reply_array(reply, (int64_t)count);
}

static void reply_aggregator(struct reply *reply, const struct aggregator *a)
{
    uint8_t *name = reply_bulk_space(reply, a->name.len);
    for (size_t i = 0; name != NULL && i < a->name.len; i++)
        name[i] = (uint8_t)tolower(a->name.data[i]);
}

static void reply_series(struct reply *reply, const struct query *q, const struct found *f)
{
    struct sample last;
    begin_entry(reply, scope_remove(q->scope, f->key), q->kind != QUERY_GET);
    reply_chosen_labels(reply, q, f->labels);
    if (q->kind != QUERY_GET) {
        if (reply->proto != 2) begin_list(reply, "aggregators", q->aggregators.count);
        for (uint32_t i = 0; reply->proto != 2 && i < q->aggregators.count; i++)
            reply_aggregator(reply, &q->aggregators.list[i]);
        reply_rows(reply, f->rows, row_width(&q->aggregators));
    } else if (payload_is(f->rows, &last, sizeof last)) {
        reply_array(reply, 2);
        reply_i64(reply, last.time);
        reply_sample_value(reply, last.value);
    } else {
        reply_array(reply, 0);
    }
}

/* ---- GROUPBY */

struct member {
    struct bytes value; /* The label's value. Must be the first field, for bytes_order(). */
    const struct found *series;
};

static int by_group_and_key(const void *a, const void *b)
{
    const struct member *left = a, *right = b;
    int order = bytes_order(a, b);
    return order != 0 ? order : (left->series > right->series) - (left->series < right->series);
}

/* A heap entry for merging the series of a group: one series' next row. Rows with equal times are
 * ordered by key. */
struct head {
    int64_t rank; /* The time, negated in a reverse range. */
    size_t member;
    double value;
    struct bytes rest;
};

static bool advance(struct head *h, bool reverse)
{
    struct sample s;
    if (!bytes_take_into(&h->rest, &s, sizeof s)) return false;
    h->rank = reverse ? ~s.time : s.time;
    h->value = s.value;
    return true;
}

static bool is_before(const struct head *a, const struct head *b)
{
    return a->rank != b->rank ? a->rank < b->rank : a->member < b->member;
}

static void sink(struct head *heap, size_t count, size_t at)
{
    struct head moved = heap[at];
    for (size_t child; (child = 2 * at + 1) < count; at = child) {
        child += child + 1 < count && is_before(&heap[child + 1], &heap[child]);
        if (!is_before(&heap[child], &moved)) break;
        heap[at] = heap[child];
    }
    heap[at] = moved;
}

static void reduce(const struct query *q, const struct member *members, size_t count,
                   struct buf *out)
{
    struct head *heap = mem_alloc(MEM_EXEC, count * sizeof *heap);
    struct buf values = {.tag = MEM_EXEC};
    size_t live = 0;
    for (size_t i = 0; i < count; i++) {
        heap[live] = (struct head){.member = i, .rest = members[i].series->rows};
        live += advance(&heap[live], q->range.reverse);
    }
    for (size_t i = live; i-- > 0;)
        sink(heap, live, i);
    for (uint64_t left = q->range.limit; live > 0 && left > 0; left--) {
        int64_t rank = heap[0].rank;
        struct summary summary = {.count = 0};
        for (values.len = 0; live > 0 && heap[0].rank == rank; sink(heap, live, 0)) {
            summary_include(&summary, heap[0].value);
            if (!isnan(heap[0].value)) buf_add(&values, &heap[0].value, sizeof(double));
            if (!advance(&heap[0], q->range.reverse)) heap[0] = heap[--live];
        }
        struct sample row = {q->range.reverse ? ~rank : rank,
                             summary_value(&summary, q->reducer.kind)};
        if (q->reducer.kind == AGG_PERCENTILE)
            row.value =
                percentile_of((double *)(void *)values.data, summary.count, q->reducer.share);
        if (q->reducer.kind == AGG_SUM && summary.count == 0) row.value = (double)NAN;
        buf_add(out, &row, sizeof row);
    }
    buf_free(&values);
    mem_free(MEM_EXEC, heap, count * sizeof *heap);
}

/* In RESP2 the reducer and the members are labels of the group. */
static void add_group_labels(const struct query *q, const struct member *members, size_t count,
                             uint8_t proto, struct buf *out)
{
    struct buf text = {.tag = MEM_EXEC};
    payload_add_text(out, *q->label);
    payload_add_text(out, members[0].value);
    if (proto != 2) return;
    payload_add_text(out, BYTES_LIT("__reducer__"));
    for (size_t i = 0; i < q->reducer.name.len; i++)
        buf_add_byte(&text, (uint8_t)tolower(q->reducer.name.data[i]));
    payload_add_text(out, buf_bytes(&text));
    payload_add_text(out, BYTES_LIT("__source__"));
    text.len = 0;
    for (size_t i = 0; i < count; i++) {
        if (i > 0) buf_add_byte(&text, ',');
        buf_add_bytes(&text, scope_remove(q->scope, members[i].series->key));
    }
    payload_add_text(out, buf_bytes(&text));
    buf_free(&text);
}

static void reply_group(struct reply *reply, const struct query *q, const struct member *members,
                        size_t count)
{
    struct buf text = {.tag = MEM_EXEC};
    buf_add_bytes(&text, *q->label);
    buf_add_byte(&text, '=');
    buf_add_bytes(&text, members[0].value);
    begin_entry(reply, buf_bytes(&text), 2);
    text.len = 0;
    add_group_labels(q, members, count, reply->proto, &text);
    reply_chosen_labels(reply, q, buf_bytes(&text));
    if (reply->proto != 2) {
        begin_list(reply, "reducers", 1);
        reply_aggregator(reply, &q->reducer);
        begin_list(reply, "sources", count);
        for (size_t i = 0; i < count; i++)
            reply_bulk(reply, scope_remove(q->scope, members[i].series->key));
    }
    text.len = 0;
    reduce(q, members, count, &text);
    reply_rows(reply, buf_bytes(&text), 1);
    buf_free(&text);
}

/* Series without the label are in no group. */
static void reply_groups(struct reply *reply, const struct query *q, const struct found *all,
                         size_t count)
{
    size_t bytes = (count + 1) * sizeof(struct member), total = 0, groups = 0;
    struct member *members = mem_alloc(MEM_EXEC, bytes);
    for (size_t i = 0; i < count; i++) {
        members[total].series = &all[i];
        total += labels_find(all[i].labels, *q->label, &members[total].value);
    }
    qsort(members, total, sizeof *members, by_group_and_key);
    for (size_t i = 0; i < total; i++)
        groups += i == 0 || !bytes_equal(members[i].value, members[i - 1].value);
    begin_entries(reply, groups);
    for (size_t first = 0, end = 1; first < total; end++) {
        if (end < total && bytes_equal(members[end].value, members[first].value)) continue;
        reply_group(reply, q, members + first, end - first);
        first = end;
    }
    mem_free(MEM_EXEC, members, bytes);
}

/* ---- TS.QUERYLABELS */

static void reply_distinct(struct reply *reply, const struct query *q, const struct found *all,
                           size_t count)
{
    struct buf found = {.tag = MEM_EXEC};
    for (size_t i = 0; i < count; i++)
        for (struct bytes labels = all[i].labels, name, value;
             payload_take_text(&labels, &name) && payload_take_text(&labels, &value);)
            if (q->label == NULL || bytes_equal(name, *q->label))
                buf_add(&found, q->label == NULL ? &name : &value, sizeof name);
    struct bytes *words = (void *)found.data;
    size_t total = found.len / sizeof *words, distinct = 0;
    if (total > 0) qsort(words, total, sizeof *words, bytes_order);
    for (size_t i = 0; i < total; i++)
        if (i == 0 || !bytes_equal(words[i], words[distinct - 1])) words[distinct++] = words[i];
    reply_set(reply, (int64_t)distinct);
    for (size_t i = 0; i < distinct; i++)
        reply_bulk(reply, words[i]);
    buf_free(&found);
}

void query_reply(struct reply *reply, const struct query *q, struct found *all, size_t count)
{
    if (q->kind == QUERY_LABELS) {
        reply_distinct(reply, q, all, count);
    } else if (q->label != NULL) {
        reply_groups(reply, q, all, count);
    } else if (q->kind == QUERY_KEYS) {
        reply_set(reply, (int64_t)count);
        for (size_t i = 0; i < count; i++)
            reply_bulk(reply, scope_remove(q->scope, all[i].key));
    } else {
        begin_entries(reply, count);
        for (size_t i = 0; i < count; i++)
            reply_series(reply, q, &all[i]);
    }
}
