/* Reads the options of TS.RANGE and its relatives. */
#include <stdlib.h>

#include "engines/timeseries/range.h"

#define ERR_AGGREGATION ERR_TSDB "Couldn't parse AGGREGATION"

const char *range_parse_times(struct bytes from, struct bytes to, int64_t *from_out,
                              int64_t *to_out)
{
    *from_out = 0;
    *to_out = INT64_MAX;
    if (!bytes_is(from, "-") && (!num_parse_i64(from, from_out) || *from_out < 0))
        return ERR_TSDB "wrong fromTimestamp";
    if (!bytes_is(to, "+") && (!num_parse_i64(to, to_out) || *to_out < 0))
        return ERR_TSDB "wrong toTimestamp";
    return NULL;
}

const char *range_begin(struct range *r, const struct bytes *from_and_to, bool reverse)
{
    *r = (struct range){.limit = UINT64_MAX,
                        .reverse = reverse,
                        .lists_count = 1,
                        .from_is_open = bytes_is(from_and_to[0], "-"),
                        .to_is_open = bytes_is(from_and_to[1], "+")};
    return range_parse_times(from_and_to[0], from_and_to[1], &r->from, &r->to);
}

static int by_time(const void *a, const void *b)
{
    int64_t left = *(const int64_t *)a, right = *(const int64_t *)b;
    return (left > right) - (left < right);
}

/* Each take_*() function gets the arguments after its option's name, and sets *used to the number
 * that it consumed. */

static const char *take_times(struct range *r, const struct bytes *words, uint32_t left,
                              uint32_t *used)
{
    int64_t time;
    for (r->times_count = 0; *used < left && num_parse_i64(words[*used], &time); ++*used) {
        if (r->times_count == RANGE_TIMES_MAX)
            return ERR_TSDB "FILTER_BY_TS takes at most 128 timestamps";
        r->times[r->times_count++] = time;
    }
    qsort(r->times, r->times_count, sizeof time, by_time);
    return r->times_count > 0 ? NULL : ERR_TSDB "FILTER_BY_TS one or more arguments are missing";
}

static const char *take_values(struct range *r, const struct bytes *words, uint32_t left,
                               uint32_t *used)
{
    *used = 2;
    r->by_value = true;
    if (left < 2) return ERR_TSDB "FILTER_BY_VALUE one or more arguments are missing";
    if (!num_parse_double(words[0], &r->min)) return ERR_TSDB "Couldn't parse MIN";
    return num_parse_double(words[1], &r->max) ? NULL : ERR_TSDB "Couldn't parse MAX";
}

static const char *take_count(struct range *r, const struct bytes *words, uint32_t left,
                              uint32_t *used)
{
    int64_t count;
    *used = 1;
    if (left < 1 || !num_parse_i64(words[0], &count)) return ERR_TSDB "Couldn't parse COUNT";
    r->limit = (uint64_t)count;
    return count > 0 ? NULL : ERR_TSDB "Invalid COUNT value";
}

static const char *take_aggregation(struct range *r, const struct bytes *words, uint32_t left,
                                    uint32_t *used)
{
    *used = r->lists_count + 1;
    r->lists = words;
    if (left < *used || !num_parse_i64(words[r->lists_count], &r->buckets.duration))
        return r->lists_count == 1 ? ERR_AGGREGATION
                                   : ERR_AGGREGATION
                   ": give one list of aggregators for each key, then the duration";
    return r->buckets.duration > 0 ? NULL : ERR_TSDB "bucketDuration must be greater than zero";
}

const char *range_take_option(struct range *r, const struct bytes *argv, uint32_t argc,
                              uint32_t *at)
{
    struct bytes name = argv[*at];
    const struct bytes *words = argv + *at + 1;
    uint32_t left = argc - *at - 1, used = 0;
    const char *error = NULL;
    if (bytes_is(name, "AGGREGATION"))
        error = take_aggregation(r, words, left, &used);
    else if (bytes_is(name, "COUNT"))
        error = take_count(r, words, left, &used);
    else if (bytes_is(name, "FILTER_BY_TS"))
        error = take_times(r, words, left, &used);
    else if (bytes_is(name, "FILTER_BY_VALUE"))
        error = take_values(r, words, left, &used);
    else if (bytes_is(name, "LATEST"))
        r->latest = true;
    else if (bytes_is(name, "EMPTY"))
        r->with_empty = true;
    else if (bytes_is(name, "ALIGN") && left > 0)
        r->align = &words[used++];
    else if (bytes_is(name, "BUCKETTIMESTAMP") && left > 0)
        r->stamp = &words[used++];
    else
        return NULL;
    *at += 1 + used;
    return error;
}

const char *range_aggregators(const struct range *r, uint32_t i, struct aggregators *out)
{
    out->count = 0;
    if (r->lists == NULL) return NULL;
    struct bytes list = r->lists[i];
    for (size_t start = 0, at = 0; at <= list.len; at++) {
        if (at < list.len && list.data[at] != ',') continue;
        if (out->count == RANGE_AGGREGATORS_MAX)
            return ERR_TSDB "a series takes at most 16 aggregators";
        if (!aggregator_parse(bytes_view(list.data + start, at - start), &out->list[out->count++]))
            return ERR_TSDB "Unknown aggregation type";
        start = at + 1;
    }
    return NULL;
}

static const char *resolve_align(struct range *r, struct bytes word)
{
    if (r->lists == NULL) return ERR_TSDB "ALIGN parameter can only be used with AGGREGATION";
    if (bytes_is(word, "-") || bytes_is(word, "start")) {
        r->buckets.align = r->from;
        return r->from_is_open ? ERR_TSDB
                   "start alignment can only be used with explicit start timestamp"
                               : NULL;
    }
    if (bytes_is(word, "+") || bytes_is(word, "end")) {
        r->buckets.align = r->to;
        return r->to_is_open ? ERR_TSDB "end alignment can only be used with explicit end timestamp"
                             : NULL;
    }
    return num_parse_i64(word, &r->buckets.align) && r->buckets.align >= 0 ? NULL
                                                                           : ERR_TSDB
               "unknown ALIGN parameter";
}

static const char *resolve_stamp(struct range *r, struct bytes word)
{
    if (bytes_is(word, "+") || bytes_is(word, "end") || bytes_is(word, "high"))
        r->stamp_offset = r->buckets.duration;
    else if (bytes_is(word, "~") || bytes_is(word, "mid"))
        r->stamp_offset = r->buckets.duration / 2;
    else if (!bytes_is(word, "-") && !bytes_is(word, "start") && !bytes_is(word, "low"))
        return ERR_TSDB "unknown BUCKETTIMESTAMP parameter";
    return NULL;
}

const char *range_end(struct range *r)
{
    struct aggregators unused;
    const char *error = r->align != NULL ? resolve_align(r, *r->align) : NULL;
    if (error == NULL && r->stamp != NULL) error = resolve_stamp(r, *r->stamp);
    for (uint32_t i = 0; error == NULL && i < r->lists_count; i++)
        error = range_aggregators(r, i, &unused);
    return error;
}

const char *range_parse_rest(struct range *r, const struct bytes *argv, uint32_t argc, uint32_t at)
{
    while (at < argc) {
        uint32_t before = at;
        const char *error = range_take_option(r, argv, argc, &at);
        if (error != NULL) return error;
        if (at == before)
            return ERR_TSDB
                "unknown option, or one without its value: COMMAND DOCS shows the syntax";
    }
    return range_end(r);
}
