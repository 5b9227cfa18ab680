/* shard/resp/reply.h: the reply writer. `proto`, 2 or 3, decides the encoding. A command states the
 * logical type (map, set, double, null), and checks the version only where Redis's replies differ
 * by more than the type byte. If `out` is NULL, as in a replay, everything is dropped at no
 * cost. */
#ifndef MOON_RESP_REPLY_H
#define MOON_RESP_REPLY_H

#include "shard/base/buf.h"
#include "shard/base/num.h"

struct reply {
    struct buf *out; /* The caller owns this buffer. */
    uint8_t proto;   /* the RESP version, 2 or 3 */
    bool muted;      /* All output is dropped, as during replay and after CLIENT REPLY OFF. */
    bool errored;    /* An error was written. The statistics and EXEC need to know. */
    bool pushed;     /* The reply confirms a subscription, so CLIENT REPLY does not hide it. */
    /* may_refuse is set if the command only reads, so that a reply over the memory budget can be
     * refused. too_large is set once it was refused. See reply_refuse_large(). */
    bool may_refuse, too_large;
    size_t start; /* the offset in `out` at which the current command's reply begins */
};

/* Replaces a reply that was muted as `too_large` by an error. Call it after the command. */
void reply_refuse_large(struct reply *r);
void reply_raw(struct reply *r, struct bytes wire);
void reply_ok(struct reply *r);
void reply_status(struct reply *r, const char *text);
/* Writes an error. `text` includes its code but not the '-', as in "ERR syntax error". CR and LF
 * are dropped at its ends and become spaces elsewhere. Sets `errored` even when the reply is
 * muted. */
void reply_error(struct reply *r, const char *text);
void reply_errorf(struct reply *r, const char *fmt, ...) PRINTF_LIKE(2, 3);
void reply_i64(struct reply *r, int64_t v);
void reply_bulk(struct reply *r, struct bytes v);
void reply_bulk_text(struct reply *r, const char *text);
void reply_bulk_i64(struct reply *r, int64_t v); /* Writes the number as a bulk string. */
/* Reserves a bulk string of exactly `len` bytes, which the caller fills. Returns NULL if the reply
 * is muted. */
void *reply_bulk_space(struct reply *r, size_t len);
void reply_null(struct reply *r);       /* Writes "$-1" in RESP2 and "_" in RESP3. */
void reply_null_array(struct reply *r); /* Writes "*-1" in RESP2 and "_" in RESP3. */
void reply_array(struct reply *r, int64_t count);
void reply_map(struct reply *r, int64_t pairs);  /* In RESP2 this is an array of 2 × pairs items. */
void reply_set(struct reply *r, int64_t count);  /* In RESP2 this is an array. */
void reply_push(struct reply *r, int64_t count); /* In RESP2 this is an array. */
/* In RESP2 this is a bulk string from num_format_double(). */
void reply_double(struct reply *r, double v);
void reply_bool(struct reply *r, bool v); /* In RESP2 this is 1 or 0. */
/* In RESP2 this is a bulk string. */
void reply_big_number(struct reply *r, struct bytes digits);
/* In RESP2 this is a bulk string. */
void reply_verbatim(struct reply *r, const char ext[3], struct bytes text);
/* A deferred aggregate: reserve the header now, and give the count later. `type` is '*' or '~',
 * which count elements, or '%', which counts pairs. Aggregates may nest, and the innermost is
 * finished first. Unless the count has three digits, finishing moves everything written since, so
 * prefer a known count. */
struct reply_later {
    size_t at;
    char type;
};
struct reply_later reply_later(struct reply *r, char type);
void reply_later_done(struct reply *r, struct reply_later l, int64_t count);

/* These write one pair of a map: the name, and then the value. */
void reply_pair(struct reply *r, const char *name, struct bytes value);
void reply_pair_text(struct reply *r, const char *name, const char *text);
void reply_pair_i64(struct reply *r, const char *name, int64_t v);
static inline void reply_pair_u64(struct reply *r, const char *name, uint64_t v)
{
    reply_pair_i64(r, name, (int64_t)v);
}

/* Appends a command for another server. */
void resp_write_command(struct buf *out, const struct bytes *argv, uint32_t argc);

/* Common error texts, as Redis writes them. */
#define ERR_SYNTAX "ERR syntax error"
#define ERR_WRONGTYPE "WRONGTYPE Operation against a key holding the wrong kind of value"
#define ERR_NOT_INT "ERR value is not an integer or out of range"
/* The error for a count or rank of INT64_MIN, which cannot be negated. */
#define ERR_NOT_NEGATABLE                                                                          \
    "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807"
#define ERR_NOT_POSITIVE "ERR value is out of range, must be positive"
#define ERR_NOT_FLOAT "ERR value is not a valid float"
#define ERR_NO_KEY "ERR no such key"
#define ERR_RANGE_INDEX "ERR index out of range"
#define ERR_OOM "OOM command not allowed when used memory > 'maxmemory'."

#endif
