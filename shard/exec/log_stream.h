/* shard/exec/log_stream.h: effects about what is pending in a group of a stream, gathered into units of some dozens. */
#ifndef MOON_EXEC_LOG_STREAM_H
#define MOON_EXEC_LOG_STREAM_H

#include "shard/exec/exec.h"
#include "shard/types/stream.h"

#define LOG_PENDING_MAX 64u /* entries in one unit */
/* Bytes of the log for one entry, if the names are no longer than these together. */
size_t log_pending_bytes(uint64_t entries, size_t names_len);

/* An XCLAIM effect with this in place of a time precedes the entries of a whole stream. Its messages were deleted. */
#define LOG_SEEN_GONE (-2)

/* True if the claim at args[at] of an XCLAIM effect is what XNACK leaves: an entry that no consumer holds. */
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

/* XCLAIM: entries that are pending for a consumer as they are now; those of one consumer that follow each other make a
 * unit. Between begin and end the caller takes nothing from scratch that he needs later. */
struct log_claims {
    struct exec *x;
    const struct change *c;
    const struct stream_group *group;
    int64_t seen_ms; /* by their consumer; negative: says nothing of that */
    const struct stream_consumer *of;
    struct bytes args[4 + 3 * LOG_PENDING_MAX];
    uint32_t argc;
    struct arena_mark mark;
};
void log_claims_begin(struct log_claims *k, struct exec *x, const struct change *c,
                      const struct stream_group *group, int64_t seen_ms);
void log_claims_add(struct log_claims *k, const struct stream_nack *n);
void log_claims_end(struct log_claims *k);

/* XACK: IDs that the group forgets. */
void log_acks(struct exec *x, const struct change *c, const struct stream_group *group,
              const struct stream_id *ids, uint32_t count);

/* How far a stream has been written (exec/log_value.h). */
enum stream_part {
    /* For each group: */
    STREAM_PART_GROUP,
    STREAM_PART_CONSUMERS,
    STREAM_PART_GONE,
    /* Once: */
    STREAM_PART_BLOCKS,
    STREAM_PART_COUNTERS,
    /* For each group: */
    STREAM_PART_PLACE,
    STREAM_PART_PENDING,
    /* Once: */
    STREAM_PART_PRODUCERS,
    STREAM_PART_END,
};
struct stream_pieces {
    enum stream_part part;
    uint64_t group, index;   /* index: in the part */
    struct idtree_cursor at; /* likewise */
    bool any_gone;
};

/* Calls `each` for every entry of the effect `XCFGSET key NODE …`, with the words `key id field value …`. RC_CORRUPT, RC_NOMEM. */
typedef void log_entry_visitor(void *ctx, const struct bytes *words, uint32_t count);
MUST_CHECK enum rc log_unpack_block(const struct bytes *args, log_entry_visitor *each, void *ctx);

/* Texts in scratch. */
struct bytes log_number(struct exec *x, int64_t v);
struct bytes log_id(struct exec *x, struct stream_id id);

#endif
