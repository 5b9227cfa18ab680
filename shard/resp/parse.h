/* shard/resp/parse.h: incremental parser of requests (RESP arrays of bulk strings, and inline
 * commands), views into the input. Pure. Errors and limits are Redis's, texts included. */
#ifndef MOON_RESP_PARSE_H
#define MOON_RESP_PARSE_H

#include "shard/base/arena.h"
#include "shard/base/bytes.h"
#include "shard/base/limits.h"

/* Before AUTH Redis allows 10 arguments of 16384 bytes ("unauthenticated multibulk length"); the
 * parser applies that itself when `authenticated` is false, whatever the other two fields say. */
struct resp_limits {
    int64_t multibulk_max; /* "Protocol error: invalid multibulk length" above */
    int64_t bulk_max;      /* proto-max-bulk-len */
    bool authenticated;
};
enum resp_result {
    RESP_DONE, /* one request; consumed bytes in request.wire_bytes; argc may be 0 (empty line, "*0") */
    RESP_MORE, /* incomplete: call again with the same start and more bytes */
    RESP_BAD /* protocol error: parser.error says what ("Protocol error: …", no "ERR", no CRLF) */
};
struct resp_request {
    struct bytes *argv; /* in the arena: views into the input, or what was unquoted, in the arena */
    uint32_t argc;
    size_t wire_bytes;
};
/* Remembers how far an incomplete request was understood, so that input arriving in small pieces
 * costs linear time. Zero-initialised; reset by the parser after DONE. Limits must not change while
 * a request is under way. */
struct resp_parser {
    size_t resume_at;  /* offset of the first argument not yet complete, 0: header not understood */
    size_t scanned_to; /* the line under way does not end before this offset */
    int64_t args_left; /* of a multibulk under way */
    size_t bytes_wanted; /* total bytes below which another call is useless (a hint for reading) */
    uint32_t args_seen;
    const char *error; /* borrowed until the next RESP_BAD of this thread */
};

/* The reader of whole requests is here, for it is a tenth of what a GET costs, and the connection's loop takes it in. */
#define RESP_ARG_BYTES_MIN 6u /* "$0\r\n\r\n" */
#define RESP_HEAD_BYTES_MAX                                                                        \
    12u /* '$' or '*', at most 8 digits, CRLF: what resp__read_count() may look at */

/* Number of a header at `at` ('*' or '$' passed over), CR after it. Up to 8 digits, no leading zero.
 * Returns the offset behind LF, NULL if it is not that. RESP_HEAD_BYTES_MAX must be readable. */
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

/* The last argument may end closer to the end of the input than RESP_HEAD_BYTES_MAX: its header is then
 * of the form "$n" or "$nn", or the careful reader takes the request. */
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

/* What that one leaves: requests in pieces, inline ones, errors. */
enum resp_result resp__parse(struct resp_parser *p, const struct resp_limits *limits,
                             struct arena *args, const uint8_t *in, size_t len,
                             struct resp_request *out);

/* `in` begins at a request's start. Allocates argv in `args` only when the request is complete, so a
 * half frame that announces a million arguments costs nothing. The result does not depend on how
 * the input was cut into calls. After RESP_BAD the stream is lost: close it. */
HOT_INLINE enum resp_result resp_parse(struct resp_parser *p, const struct resp_limits *limits,
                                       struct arena *args, const uint8_t *in, size_t len,
                                       struct resp_request *out)
{
    /* bytes_wanted is set by every RESP_MORE: 0 says that nothing of this request was seen yet. */
    if (likely(p->bytes_wanted == 0) && likely(resp__parse_fast(limits, args, in, len, out)))
        return RESP_DONE;
    return resp__parse(p, limits, args, in, len, out);
}

#endif
