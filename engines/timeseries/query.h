/* engines/timeseries/query.h: queries by labels. The client's worker sends the query to every shard
 * of every primary (engine_ask). Each shard answers in slices for its own series, and the worker
 * merges the answers. Both sides parse the command's arguments with the same function.
 *
 * With LATEST, a compaction destination may have its source on another shard. Its shard then
 * returns the pair of keys instead of an answer. A second round fetches the open buckets of those
 * sources, and a third repeats the query with them. */
#ifndef MOON_TIMESERIES_QUERY_H
#define MOON_TIMESERIES_QUERY_H

#include "engines/timeseries/labels.h"
#include "engines/timeseries/range.h"

enum query_kind {
    QUERY_GET,
    QUERY_RANGE,
    QUERY_REVERSE_RANGE,
    QUERY_KEYS,
    QUERY_LABELS,
    QUERY_KINDS
};
enum query_round { ROUND_FIRST, ROUND_SOURCES, ROUND_AGAIN };

/* A request to the shards is this header followed by operations (ops.h). An answer is a zero byte
 * followed by operations, or '-' and an error. */
struct query_head {
    uint8_t kind, round, db;
};
enum query_op {
    QUERY_WORD = 1, /* An argument of the command. */
    QUERY_PAIR,     /* The key of a source as a text, and that of its destination. */
    QUERY_LATEST,   /* A sample, and the key of the destination. */
    QUERY_SERIES,   /* A key and its labels as texts, and then rows. */
};

struct query {
    enum query_kind kind;
    struct bytes scope; /* The prefix of the client's workspace. */
    struct range range;
    struct aggregators aggregators;
    struct filter filter;
    bool with_labels, without_empty;
    const struct bytes *selected; /* The names given with SELECTED_LABELS. */
    uint32_t selected_count;
    const struct bytes *label; /* The label of GROUPBY or VALUES, or NULL. */
    struct aggregator reducer;
};

/* Parses the arguments after the command's name. The query points into `words`. Returns NULL or the
 * error. */
const char *query_parse(struct query *q, enum query_kind kind, const struct bytes *words,
                        uint32_t count, struct arena *arena);
/* On a shard: parses the query from the arguments encoded in the coordinator's request. */
const char *query_of_question(struct query *q, struct bytes question, struct arena *arena);

/* ---- query_reply.c */

struct found {
    struct bytes key, labels, rows; /* The key comes first, for bytes_order(). */
};
/* `all` are sorted by key. */
void query_reply(struct reply *reply, const struct query *q, struct found *all, size_t count);

#endif
