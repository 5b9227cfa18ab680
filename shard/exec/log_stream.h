/* shard/exec/log_stream.h: helpers for logging stream effects, on the thread that holds the
 * shard. Changes to a consumer group's pending entries are batched into WAL records of a few
 * dozen entries. */
#ifndef MOON_EXEC_LOG_STREAM_H
#define MOON_EXEC_LOG_STREAM_H

#include "shard/exec/exec.h"
#include "shard/types/stream.h"

#define LOG_PENDING_MAX 64u /* Pending entries per WAL record. */
/* Returns the WAL space for that many pending entries. names_len is the total length of the
 * names that each record repeats. */
size_t log_pending_bytes(uint64_t entries, size_t names_len);
/* Returns an upper bound on the records in which a group's pending entries are logged. It walks
 * them. */
uint64_t log_claims_count(const struct stream_group *g);
/* These two return how many records a claim of that many entries can add to that bound, with one
 * for a new consumer. A claim from the middle of another consumer's run splits that run. */
static inline uint64_t log_adjacent_claims(uint64_t entries)
{
    return 5 + 2 * (entries / LOG_PENDING_MAX);
}
static inline uint64_t log_scattered_claims(uint64_t entries)
{
    return log_adjacent_claims(entries) + 2 * entries;
}

/* A special `time` in an XCLAIM effect, for pending entries whose messages were deleted. When a
 * whole stream is logged, such effects precede its entries. */
#define LOG_SEEN_GONE (-2)

/* True if the entry at args[at] of an XCLAIM effect was released by XNACK: it is pending, but owned
 * by no consumer. */
static inline bool log_claim_is_release(const struct bytes *args, uint32_t at)
{
    return args[2].len == 0 && bytes_is(args[at + 1], "0") && args[3].len > 0 &&
           args[3].data[0] == '-';
}

static inline bool log_claims_are_gone(const struct bytes *args)
{
    int64_t seen_ms;
    return num_parse_i64(args[3], &seen_ms) && seen_ms == LOG_SEEN_GONE;
}

/* Batches XCLAIM effects, which log the current state of pending entries. Consecutive entries of
 * one consumer share a WAL record. Scratch memory is rewound between begin and end, so the
 * caller must not allocate anything there that it needs later. */
struct log_claims {
    struct exec *x;
    const struct change *c;
    const struct stream_group *group;
    int64_t seen_ms; /* When the consumer was last seen. A negative value leaves that unchanged. */
    const struct stream_consumer *of;
    struct bytes args[4 + 3 * LOG_PENDING_MAX];
    uint32_t argc;
    struct arena_mark mark;
};
void log_claims_begin(struct log_claims *k, struct exec *x, const struct change *c,
                      const struct stream_group *group, int64_t seen_ms);
void log_claims_add(struct log_claims *k, const struct stream_nack *n);
void log_claims_end(struct log_claims *k);

/* Logs XACK effects that remove these IDs from the group's pending entries. */
void log_acks(struct exec *x, const struct change *c, const struct stream_group *group,
              const struct stream_id *ids, uint32_t count);

/* The stages of logging a whole stream, in order (log_value.h). */
enum stream_part {
    /* These stages run for each consumer group. */
    STREAM_PART_GROUP,
    STREAM_PART_CONSUMERS,
    STREAM_PART_GONE,
    /* These stages run once. */
    STREAM_PART_BLOCKS,
    STREAM_PART_COUNTERS,
    /* These stages run for each consumer group. */
    STREAM_PART_PLACE,
    STREAM_PART_PENDING,
    /* These stages run once. */
    STREAM_PART_PRODUCERS,
    STREAM_PART_END,
};
struct stream_pieces {
    enum stream_part part;
    uint64_t group, index;   /* The current consumer group, and the position within the stage. */
    struct idtree_cursor at; /* The position within the stage, for stages that walk a tree. */
    bool any_gone;
};

/* log_unpack_block() calls `each` for every entry of the effect `XCFGSET key NODE …`, with the
 * arguments `key id field value …`. It may fail with RC_CORRUPT or RC_NOMEM. */
typedef void log_entry_visitor(void *ctx, const struct bytes *words, uint32_t count);
MUST_CHECK enum rc log_unpack_block(const struct bytes *args, log_entry_visitor *each, void *ctx);

/* These two format a number or a stream ID in scratch memory. */
struct bytes log_number(struct exec *x, int64_t v);
struct bytes log_id(struct exec *x, struct stream_id id);

#endif
