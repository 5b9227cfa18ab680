/* Reads the arguments of TS.MGET, TS.MRANGE, TS.MREVRANGE, TS.QUERYINDEX and TS.QUERYLABELS. */
#include "engines/timeseries/query.h"
#include "shard/base/scope.h"

#define ERR_NO_FILTER ERR_TSDB "missing FILTER argument"

static bool ends_selection(struct bytes word)
{
    static const char *const options[] = {
        "FILTER",       "WITHLABELS",      "LATEST",          "COUNT", "ALIGN",       "AGGREGATION",
        "FILTER_BY_TS", "FILTER_BY_VALUE", "BUCKETTIMESTAMP", "EMPTY", "EXCLUDEEMPTY"};
    for (size_t i = 0; i < COUNT_OF(options); i++)
        if (bytes_is(word, options[i])) return true;
    return false;
}

static const char *take_option(struct query *q, const struct bytes *words, uint32_t count,
                               uint32_t *at)
{
    uint32_t before = *at;
    const char *error = NULL;
    if (q->kind != QUERY_GET || bytes_is(words[*at], "LATEST"))
        error = range_take_option(&q->range, words, count, at);
    if (*at != before) return error;
    struct bytes name = words[(*at)++];
    if (bytes_is(name, "WITHLABELS")) {
        q->with_labels = true;
    } else if (bytes_is(name, "EXCLUDEEMPTY") && q->kind != QUERY_GET) {
        q->without_empty = true;
    } else if (bytes_is(name, "SELECTED_LABELS")) {
        q->selected = words + *at;
        for (q->selected_count = 0; *at < count && !ends_selection(words[*at]); ++*at)
            q->selected_count++;
        if (q->selected_count == 0 || q->selected_count > SERIES_LABELS_MAX)
            return ERR_TSDB "SELECT_LABELS should have from 1 to 500 parameters";
    } else {
        return ERR_TSDB "unknown option before FILTER: COMMAND DOCS shows the syntax";
    }
    return q->with_labels && q->selected != NULL ? ERR_TSDB
               "cannot accept WITHLABELS and SELECT_LABELS together"
                                                 : NULL;
}

/* Parses and removes a trailing GROUPBY label REDUCE reducer and EXCLUDEEMPTY. */
static const char *take_ending(struct query *q, const struct bytes *words, uint32_t *count)
{
    if (*count > 0 && bytes_is(words[*count - 1], "EXCLUDEEMPTY")) {
        q->without_empty = true;
        --*count;
    }
    if (*count < 4 || !bytes_is(words[*count - 4], "GROUPBY") ||
        !bytes_is(words[*count - 2], "REDUCE"))
        return NULL;
    *count -= 4;
    q->label = &words[*count + 1];
    uint8_t kind = aggregator_parse(words[*count + 3], &q->reducer) ? q->reducer.kind : AGG_TWA;
    if (kind == AGG_TWA || kind == AGG_FIRST || kind == AGG_LAST)
        return ERR_TSDB "Invalid reducer type";
    if (q->without_empty) return ERR_TSDB "EXCLUDEEMPTY cannot be used with GROUPBY";
    return q->aggregators.count > 1 ? ERR_TSDB
               "GROUPBY is not allowed when multiple aggregators are specified"
                                    : NULL;
}

static const char *parse_selection(struct query *q, const struct bytes *words, uint32_t count,
                                   struct arena *arena)
{
    uint32_t at = q->kind == QUERY_GET ? 0 : 2;
    if (count <= at) return ERR_NO_FILTER;
    const char *error =
        at > 0 ? range_begin(&q->range, words, q->kind == QUERY_REVERSE_RANGE) : NULL;
    while (error == NULL && at < count && !bytes_is(words[at], "FILTER"))
        error = take_option(q, words, count, &at);
    if (error == NULL && at++ == count) error = ERR_NO_FILTER;
    if (error == NULL) error = range_end(&q->range);
    if (error != NULL) return error;
    (void)range_aggregators(&q->range, 0, &q->aggregators);
    count -= at;
    if (q->kind != QUERY_GET) error = take_ending(q, words + at, &count);
    return error != NULL ? error : filter_parse(words + at, count, arena, &q->filter);
}

static const char *parse_labels(struct query *q, const struct bytes *words, uint32_t count,
                                struct arena *arena)
{
    uint32_t at = 1;
    if (count > 1 && bytes_is(words[0], "VALUES"))
        q->label = &words[at++];
    else if (count == 0 || !bytes_is(words[0], "LABELS"))
        return ERR_TSDB "give LABELS, or VALUES and a label";
    if (at == count) return NULL;
    return bytes_is(words[at], "FILTER")
               ? filter_parse(words + at + 1, count - at - 1, arena, &q->filter)
               : ERR_NO_FILTER;
}

const char *query_parse(struct query *q, enum query_kind kind, const struct bytes *words,
                        uint32_t count, struct arena *arena)
{
    /* The defaults describe TS.MGET: a reverse range limited to one sample. */
    *q = (struct query){.kind = kind,
                        .range = {.to = INT64_MAX, .limit = 1, .reverse = true, .lists_count = 1}};
    /* For a client in a workspace, node/access/workspace appends the workspace's prefix as the last
     * argument. Any other client that sends a prefix only narrows its own results. */
    if (count > 0 && words[count - 1].len > 0 &&
        scope_of(words[count - 1]).len == words[count - 1].len)
        q->scope = words[--count];
    if (kind == QUERY_KEYS) return filter_parse(words, count, arena, &q->filter);
    return (kind == QUERY_LABELS ? parse_labels : parse_selection)(q, words, count, arena);
}

const char *query_of_question(struct query *q, struct bytes question, struct arena *arena)
{
    struct query_head head;
    struct bytes payload;
    uint32_t count = 0;
    uint8_t op;
    if (!bytes_take_into(&question, &head, sizeof head) || head.kind >= QUERY_KINDS)
        return ERR_TSDB "another node asked a question that this version does not know";
    for (struct bytes left = question; op_take(&left, &op, &payload) && op == QUERY_WORD;)
        count++;
    struct bytes *words = arena_alloc(arena, (count + 1) * sizeof *words);
    for (uint32_t i = 0; i < count && op_take(&question, &op, &words[i]);)
        i++;
    return query_parse(q, head.kind, words, count, arena);
}
