/* shard/resp/parse.h: an incremental parser of requests: RESP arrays of bulk strings, and inline
 * commands. It returns views into the input and does no I/O. Its limits and errors, including their
 * texts, are those of Redis. */
#ifndef MOON_RESP_PARSE_H
#define MOON_RESP_PARSE_H

#include "shard/base/arena.h"
#include "shard/base/bytes.h"
#include "shard/base/limits.h"

/* Before AUTH Redis allows 10 arguments of 16384 bytes ("unauthenticated multibulk length"); the
 * parser applies that itself when `authenticated` is false, whatever the other two fields say. */
struct resp_limits {
    int64_t multibulk_max; /* A larger count gets "Protocol error: invalid multibulk length". */
    int64_t bulk_max;      /* the setting proto-max-bulk-len */
    bool authenticated;
};
enum resp_result {
    /* One request of request.wire_bytes bytes was parsed. argc is 0 for an empty line and for
     * "*0". */
    RESP_DONE,
    RESP_MORE, /* The request is incomplete. Call again with the same start and more bytes. */
    RESP_BAD   /* parser.error has the message, "Protocol error: …", without "ERR" and CRLF. */
};
struct resp_request {
    /* The array is in the arena. An argument points into the input, or into the arena if it was
     * unquoted. */
    struct bytes *argv;
    uint32_t argc;
    size_t wire_bytes;
};
/* Remembers how much of an incomplete request was parsed, so that input arriving in small pieces
 * costs linear time. Start with a zeroed struct; the parser resets it after RESP_DONE. The limits
 * must not change in the middle of a request. */
struct resp_parser {
    /* the offset of the first incomplete argument, or 0 before the header is parsed */
    size_t resume_at;
    size_t scanned_to;   /* The current line does not end before this offset. */
    int64_t args_left;   /* how many arguments of the current multibulk are missing */
    size_t bytes_wanted; /* Another call is useless until the input has this many bytes. */
    uint32_t args_seen;
    const char *error; /* valid until this thread's next RESP_BAD */
};

/* The fast parser for complete requests is in this header so that the connection's loop can inline
 * it. It accounts for a tenth of the cost of a GET. */
#define RESP_ARG_BYTES_MIN 6u /* The shortest argument is "$0" and two CRLFs. */
/* resp__read_count() reads at most '$' or '*', 8 digits and CRLF. */
#define RESP_HEAD_BYTES_MAX 12u

/* Parses the number of the header at `at`, which is just after its '*' or '$'. Returns the position
 * after the LF, or NULL unless the number has 1 to 8 digits, no leading zero and a CR after it.
 * RESP_HEAD_BYTES_MAX bytes must be readable. */
HOT_INLINE const uint8_t *resp__read_count(const uint8_t *at, uint32_t *count_out)
{
    uint32_t count = (uint32_t)at[1] - '0';
    if (likely(count <= 9) && at[2] == '\r') {
        *count_out = count;
        return at + 4;
    }
    if (unlikely(count - 1 > 8)) return NULL;
    for (unsigned i = 2; i <= 8; i++) {
        uint32_t digit = (uint32_t)at[i] - '0';
        if (unlikely(digit > 9)) return NULL;
        count = count * 10 + digit;
        if (at[i + 1] == '\r') {
            *count_out = count;
            return at + i + 3;
        }
    }
    return NULL;
}

/* Like resp__read_count(), for a last argument that starts less than RESP_HEAD_BYTES_MAX before the
 * end of the input. It accepts only "$n" and "$nn", and leaves other headers to the slow parser. */
HOT_INLINE const uint8_t *resp__read_count_near_end(const uint8_t *at, uint32_t *count_out)
{
    uint32_t count = (uint32_t)at[1] - '0';
    if (count > 9) return NULL;
    if (at[2] == '\r') {
        *count_out = count;
        return at + 4;
    }
    uint32_t digit = (uint32_t)at[2] - '0';
    if (count == 0 || digit > 9 || at[3] != '\r') return NULL;
    *count_out = count * 10 + digit;
    return at + 5;
}

HOT_INLINE bool resp__parse_fast(const struct resp_limits *limits, struct arena *args,
                                 const uint8_t *in, size_t len, struct resp_request *out)
{
    if (len < RESP_HEAD_BYTES_MAX || unlikely(*in != '*') || unlikely(!limits->authenticated))
        return false;
    uint32_t count = 0;
    const uint8_t *const end = in + len;
    const uint8_t *at = resp__read_count(in, &count);
    if (at == NULL || count == 0) return false;
    if (unlikely(count > 9) && count > len / RESP_ARG_BYTES_MIN) return false;
    if (unlikely(count > limits->multibulk_max)) return false;
    int64_t bulk_max = limits->bulk_max;

    struct arena_mark mark = arena_mark(args);
    struct bytes *argv = arena_alloc(args, count * sizeof *argv);
    for (struct bytes *arg = argv; arg < argv + count; arg++) {
        uint32_t bulk_len = 0;
        if (likely(end - at >= (ptrdiff_t)RESP_HEAD_BYTES_MAX) && likely(*at == '$'))
            at = resp__read_count(at, &bulk_len);
        else if (end - at >= (ptrdiff_t)RESP_ARG_BYTES_MIN && *at == '$')
            at = resp__read_count_near_end(at, &bulk_len);
        else
            goto out_rewind;
        if (unlikely(at == NULL) || unlikely(bulk_len > bulk_max)) goto out_rewind;
        if (unlikely(end - at < (ptrdiff_t)bulk_len + 2)) goto out_rewind;
        *arg = bytes_view(at, bulk_len);
        at += bulk_len + 2;
    }
    *out = (struct resp_request){.argv = argv, .argc = count, .wire_bytes = (size_t)(at - in)};
    return true;
out_rewind:
    arena_rewind(args, mark);
    return false;
}

/* Parses what the fast parser leaves: partial requests, inline requests and errors. */
enum resp_result resp__parse(struct resp_parser *p, const struct resp_limits *limits,
                             struct arena *args, const uint8_t *in, size_t len,
                             struct resp_request *out);

/* Parses the request that starts at `in`. argv is allocated in `args` only when the request is
 * complete, so a partial request that announces a million arguments costs nothing. The result does
 * not depend on how the input was split into calls. After RESP_BAD the connection must be
 * closed. */
HOT_INLINE enum resp_result resp_parse(struct resp_parser *p, const struct resp_limits *limits,
                                       struct arena *args, const uint8_t *in, size_t len,
                                       struct resp_request *out)
{
    /* Every RESP_MORE sets bytes_wanted, so 0 means that this request is new. */
    if (likely(p->bytes_wanted == 0) && likely(resp__parse_fast(limits, args, in, len, out)))
        return RESP_DONE;
    return resp__parse(p, limits, args, in, len, out);
}

#endif
