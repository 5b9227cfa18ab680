/* shard/resp/parse.c: the parser of client requests.
 *
 *   *3 CRLF $3 CRLF SET CRLF $1 CRLF k CRLF $1 CRLF v CRLF      multibulk, which libraries send
 *   SET k "a \x00 value" LF                                     inline, which people type
 *
 * Multibulk has two parsers. resp__parse_fast() in parse.h needs the whole request in the buffer
 * and fills argv in one pass. A pipelined connection runs nothing else. It leaves a request that is
 * incomplete, malformed or over a limit to the slow parser. The slow parser reports every error,
 * keeps its position between calls, and allocates only once the last byte has arrived.
 *
 * Two quirks of Redis are kept, because clients can observe them. Redis searches for line ends as
 * in a C string, so a NUL in a header or an inline line hides the rest until the line exceeds 64
 * KiB. It also skips, without checking them, the LF after a header and the CRLF after an
 * argument. */
#include "shard/resp/parse.h"

#include <stdio.h>

#include "shard/base/assert.h"
#include "shard/base/limits.h"
#include "shard/base/num.h"

#define BULK_DEFAULT_MAX (512 << 20)

static enum resp_result bad(struct resp_parser *p, const char *error)
{
    p->error = error;
    return RESP_BAD;
}

static enum resp_result more(struct resp_parser *p, size_t bytes_wanted)
{
    p->bytes_wanted = bytes_wanted;
    return RESP_MORE;
}

static enum resp_result done(struct resp_parser *p)
{
    *p = (struct resp_parser){0};
    return RESP_DONE;
}

/* Finds the byte `stop`, which ends the line that begins at `start`. A line longer than 64 KiB
 * fails with `error`, no matter how its bytes arrive. */
static enum resp_result find_line_end(struct resp_parser *p, const uint8_t *in, size_t len,
                                      size_t start, uint8_t stop, const char *error,
                                      size_t *end_out)
{
    size_t seen = len - start > INLINE_BYTES_MAX ? start + INLINE_BYTES_MAX + 1 : len;
    size_t from = p->scanned_to > start ? p->scanned_to : start;
    if (from < seen) {
        const uint8_t *hit = memchr(in + from, stop, seen - from);
        const uint8_t *nul =
            memchr(in + from, '\0', hit != NULL ? (size_t)(hit - in) - from : seen - from);
        if (nul != NULL) hit = NULL;
        p->scanned_to = nul != NULL ? (size_t)(nul - in) : hit != NULL ? (size_t)(hit - in) : seen;
        if (hit != NULL) {
            *end_out = (size_t)(hit - in);
            return RESP_DONE;
        }
    }
    if (len - start > INLINE_BYTES_MAX) return bad(p, error);
    return more(p, len + 1);
}

static enum resp_result read_multibulk_header(struct resp_parser *p,
                                              const struct resp_limits *limits, const uint8_t *in,
                                              size_t len)
{
    size_t end = 0;
    enum resp_result result =
        find_line_end(p, in, len, 0, '\r', "Protocol error: too big mbulk count string", &end);
    if (result != RESP_DONE) return result;
    if (len < end + 2) return more(p, end + 2);

    int64_t count = 0;
    if (!num_parse_i64(bytes_view(in + 1, end - 1), &count) || count > MULTIBULK_MAX)
        return bad(p, "Protocol error: invalid multibulk length");
    if (!limits->authenticated && count > MULTIBULK_UNAUTH_MAX)
        return bad(p, "Protocol error: unauthenticated multibulk length");
    if (count > limits->multibulk_max) return bad(p, "Protocol error: invalid multibulk length");
    p->resume_at = end + 2;
    p->args_left = count > 0 ? count : 0;
    return RESP_DONE;
}

static enum resp_result bad_dollar(struct resp_parser *p, uint8_t got)
{
    static _Thread_local char text[64];
    snprintf(text, sizeof text, "Protocol error: expected '$', got '%c'", got);
    return bad(p, text);
}

static enum resp_result bulk_len_check(struct resp_parser *p, const struct resp_limits *limits,
                                       struct bytes digits, int64_t *len_out)
{
    /* The caller may have set bulk_max to the lower limit for unauthenticated clients. They should
     * still get "invalid bulk length" only above the server's normal limit, and "unauthenticated
     * bulk length" below it. */
    int64_t bulk_max = limits->bulk_max;
    if (!limits->authenticated && bulk_max <= BULK_UNAUTH_MAX) bulk_max = BULK_DEFAULT_MAX;
    if (!num_parse_i64(digits, len_out) || *len_out < 0 || *len_out > bulk_max)
        return bad(p, "Protocol error: invalid bulk length");
    if (!limits->authenticated && *len_out > BULK_UNAUTH_MAX)
        return bad(p, "Protocol error: unauthenticated bulk length");
    return RESP_DONE;
}

/* Reads the header and the bytes of the argument at p->resume_at, and advances resume_at past
 * it. */
static enum resp_result read_bulk(struct resp_parser *p, const struct resp_limits *limits,
                                  const uint8_t *in, size_t len)
{
    size_t start = p->resume_at;
    size_t end = 0;
    enum resp_result result =
        find_line_end(p, in, len, start, '\r', "Protocol error: too big bulk count string", &end);
    if (result == RESP_BAD) return result;
    size_t least = start + (size_t)p->args_left * RESP_ARG_BYTES_MIN;
    if (result == RESP_MORE) return more(p, len < least ? least : len + 1);
    if (len < end + 2) return more(p, end + 2);
    if (in[start] != '$') return bad_dollar(p, in[start]);

    int64_t bulk_len = 0;
    result = bulk_len_check(p, limits, bytes_view(in + start + 1, end - start - 1), &bulk_len);
    if (result != RESP_DONE) return result;
    size_t body = end + 2;
    size_t next = body + (size_t)bulk_len + 2;
    if (len < next) return more(p, next + (size_t)(p->args_left - 1) * RESP_ARG_BYTES_MIN);
    p->resume_at = next;
    p->args_left--;
    p->args_seen++;
    return RESP_DONE;
}

/* Builds argv by reading the headers again, once all arguments have arrived and been checked. This
 * is a second pass because the parser has nowhere to keep a million views between calls. */
static void collect(const struct resp_parser *p, struct arena *args, const uint8_t *in,
                    struct resp_request *out)
{
    const uint8_t *at = in;
    struct bytes *argv = arena_alloc(args, p->args_seen * sizeof *argv);
    while (*at != '\r')
        at++;
    at += 2;
    for (uint32_t i = 0; i < p->args_seen; i++) {
        size_t bulk_len = 0;
        for (at++; *at != '\r'; at++)
            bulk_len = bulk_len * 10 + (*at - '0');
        argv[i] = bytes_view(at + 2, bulk_len);
        at += 2 + bulk_len + 2;
    }
    assert(at == in + p->resume_at);
    *out = (struct resp_request){.argv = argv, .argc = p->args_seen, .wire_bytes = p->resume_at};
}

static enum resp_result parse_multibulk(struct resp_parser *p, const struct resp_limits *limits,
                                        struct arena *args, const uint8_t *in, size_t len,
                                        struct resp_request *out)
{
    if (p->resume_at == 0) {
        enum resp_result result = read_multibulk_header(p, limits, in, len);
        if (result != RESP_DONE) return result;
    }
    while (p->args_left > 0) {
        enum resp_result result = read_bulk(p, limits, in, len);
        if (result != RESP_DONE) return result;
    }
    if (p->args_seen == 0)
        *out = (struct resp_request){.wire_bytes = p->resume_at};
    else
        collect(p, args, in, out);
    return done(p);
}

/* ---- Inline requests. */

/* The state of splitting an inline request. `at` advances to `end`. Arguments with quotes or
 * escapes are decoded into `text`. */
struct split {
    const uint8_t *at, *end;
    uint8_t *text;
};

static uint8_t escaped(uint8_t c)
{
    switch (c) {
    case 'n':
        return '\n';
    case 'r':
        return '\r';
    case 't':
        return '\t';
    case 'b':
        return '\b';
    case 'a':
        return '\a';
    default:
        return c;
    }
}

/* A closing quote ends the argument: a space or the end must follow. */
static bool quote_closed(struct split *s)
{
    s->at++;
    return s->at == s->end || byte_is_space(*s->at);
}

/* Reads on after the opening quote. Returns false if the quote is never closed, or if text follows
 * the closing quote. */
static bool split_double_quoted(struct split *s)
{
    for (; s->at < s->end; s->at++) {
        size_t left = (size_t)(s->end - s->at);
        if (*s->at == '"') return quote_closed(s);
        if (*s->at != '\\' || left < 2) {
            *s->text++ = *s->at;
        } else if (left >= 4 && s->at[1] == 'x' && byte_hex_value(s->at[2]) >= 0 &&
                   byte_hex_value(s->at[3]) >= 0) {
            *s->text++ = (uint8_t)(byte_hex_value(s->at[2]) << 4 | byte_hex_value(s->at[3]));
            s->at += 3;
        } else {
            *s->text++ = escaped(*++s->at);
        }
    }
    return false;
}

static bool split_single_quoted(struct split *s)
{
    for (; s->at < s->end; s->at++) {
        if (*s->at == '\'') return quote_closed(s);
        if (*s->at == '\\' && s->end - s->at >= 2 && s->at[1] == '\'') s->at++;
        *s->text++ = *s->at;
    }
    return false;
}

/* Vertical tab and form feed are skipped as whitespace before an argument, but do not end one. */
static bool ends_bare_argument(uint8_t c)
{
    return c == ' ' || c == '\n' || c == '\r' || c == '\t';
}

/* Parses one inline argument. A quote may open in the middle of it, and the closing quote then ends
 * the argument. An argument without quotes is returned as a view into the line. */
static bool split_one(struct split *s, struct arena *args, struct bytes *arg_out)
{
    const uint8_t *start = s->at;
    while (s->at < s->end && !ends_bare_argument(*s->at) && *s->at != '"' && *s->at != '\'')
        s->at++;
    size_t bare = (size_t)(s->at - start);
    if (s->at == s->end || ends_bare_argument(*s->at)) {
        *arg_out = bytes_view(start, bare);
        return true;
    }
    /* One scratch buffer serves the whole line, because unquoting never makes text longer. */
    if (s->text == NULL) s->text = arena_alloc(args, (size_t)(s->end - start));
    uint8_t *text = s->text;
    memcpy(text, start, bare);
    s->text += bare;
    bool closed = *s->at++ == '"' ? split_double_quoted(s) : split_single_quoted(s);
    *arg_out = bytes_view(text, (size_t)(s->text - text));
    return closed;
}

static enum resp_result parse_inline(struct resp_parser *p, struct arena *args, const uint8_t *in,
                                     size_t len, struct resp_request *out)
{
    size_t end = 0;
    enum resp_result result =
        find_line_end(p, in, len, 0, '\n', "Protocol error: too big inline request", &end);
    if (result != RESP_DONE) return result;

    size_t line_len = end > 0 && in[end - 1] == '\r' ? end - 1 : end;
    struct arena_mark mark = arena_mark(args);
    struct split s = {.at = in, .end = in + line_len};
    /* The most arguments that the line can have: one for every two bytes, as in "a b c". */
    struct bytes *argv = arena_alloc(args, (line_len / 2 + 1) * sizeof *argv);
    uint32_t argc = 0;
    for (;;) {
        while (s.at < s.end && byte_is_space(*s.at))
            s.at++;
        if (s.at == s.end) break;
        if (!split_one(&s, args, &argv[argc])) {
            arena_rewind(args, mark);
            return bad(p, "Protocol error: unbalanced quotes in request");
        }
        argc++;
    }
    *out = (struct resp_request){.argv = argv, .argc = argc, .wire_bytes = end + 1};
    return done(p);
}

__attribute__((noinline)) enum resp_result resp__parse(struct resp_parser *p,
                                                       const struct resp_limits *limits,
                                                       struct arena *args, const uint8_t *in,
                                                       size_t len, struct resp_request *out)
{
    if (len == 0) return more(p, 1);
    if (*in != '*') return parse_inline(p, args, in, len, out);
    return parse_multibulk(p, limits, args, in, len, out);
}
