/* shard/resp/reply.c: every reply is written straight into the connection's output, header and body
 * with one bounds check. Small numbers, which nearly all lengths and integers are, come from a
 * table of digits. */
#include "shard/resp/reply.h"

#include <stdarg.h>
#include <stdio.h>

#include "shard/base/assert.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/veto.h"

#define HEAD_BYTES_MAX 24u  /* a type byte, a sign, 19 digits and CRLF */
#define SHORT_HEAD_BYTES 6u /* A header with three digits, for which reply_later() leaves room. */

/* A reply buffer below this size grows without asking the work budget. */
#define ASKS_FROM_BYTES (4u << 20)
#define ERR_REPLY_LOST                                                                             \
    "IOERR the command has run, but there is no memory for so large a reply. Ask for less at once"

#define TENS(t) t "0" t "1" t "2" t "3" t "4" t "5" t "6" t "7" t "8" t "9"
static const char digit_pairs[] = TENS("0") TENS("1") TENS("2") TENS("3") TENS("4") TENS("5")
    TENS("6") TENS("7") TENS("8") TENS("9");

static bool dropped(const struct reply *r)
{
    return unlikely(r->muted) || unlikely(r->out == NULL);
}

static bool refuse(struct reply *r)
{
    r->too_large = r->muted = r->errored = true;
    return false;
}

/* Under a limit on address space, the allocator can fail although there seemed to be room. */
static bool try_admitted(struct buf *out, size_t more)
{
    uint32_t veto = veto_lift();
    bool has_grown = buf_try_room(out, more);
    veto_resume(veto);
    return has_grown;
}

/* Grows the buffer. Returns false if the work budget refuses the reply, which is muted from then
 * on. */
static COLD bool grow_within_budget(struct reply *r, size_t more)
{
    struct buf *out = r->out;
    size_t need = out->len + more;
    bool is_of_write = !r->may_refuse && r == budget_reply_of_write;
    if (is_of_write ? need - r->start < ASKS_FROM_BYTES
                    : !r->may_refuse || need < ASKS_FROM_BYTES) {
        if (r->may_refuse && need - r->start > SMALL_OUTPUT_BYTES)
            return try_admitted(out, more) || refuse(r);
        (void)buf_grow(out, more);
        return true;
    }
    bool takes = is_of_write ? budget_takes_reply_of_write(need - r->start)
                             : budget_takes_reply(budget_earlier_replies + need - r->start,
                                                  need > 2 * out->cap ? 2 * need : 2 * out->cap);
    /* A reply is judged only when its buffer is full, so that must happen at the edge. */
    uint64_t edge = is_of_write ? 0 : budget_reply_edge();
    size_t most = edge != 0 && need - r->start > edge / 2 ? r->start + edge : SIZE_MAX;
    return (takes && buf_try_room_up_to(out, more, most)) || refuse(r);
}

HOT_INLINE bool has_room(struct reply *r, size_t more)
{
    return !dropped(r) &&
           (likely(r->out->cap - r->out->len >= more) || grow_within_budget(r, more));
}

void reply_refuse_large(struct reply *r)
{
    assert(r->too_large);
    bool has_run = !r->may_refuse && r == budget_reply_of_write;
    r->too_large = r->muted = r->may_refuse = false;
    r->out->len = r->start;
    reply_error(r, has_run ? ERR_REPLY_LOST : ERR_BUDGET);
}

HOT_INLINE uint8_t *put_crlf(uint8_t *at)
{
    memcpy(at, "\r\n", 2);
    return at + 2;
}

HOT_INLINE uint8_t *put_i64(uint8_t *at, int64_t v)
{
    if (likely((uint64_t)v < 10)) {
        *at = (uint8_t)('0' + v);
        return at + 1;
    }
    if (likely((uint64_t)v < 100)) {
        memcpy(at, digit_pairs + 2 * v, 2);
        return at + 2;
    }
    if ((uint64_t)v < 1000) {
        *at = (uint8_t)('0' + v / 100);
        memcpy(at + 1, digit_pairs + 2 * (v % 100), 2);
        return at + 3;
    }
    return at + num_format_i64((char *)at, v);
}

/* "<type><v>CRLF", at most HEAD_BYTES_MAX. */
HOT_INLINE uint8_t *put_head(uint8_t *at, char type, int64_t v)
{
    *at = (uint8_t)type;
    return put_crlf(put_i64(at + 1, v));
}

static void write_head(struct reply *r, char type, int64_t v)
{
    if (!has_room(r, HEAD_BYTES_MAX)) return;
    uint8_t *start = r->out->data + r->out->len;
    r->out->len += (size_t)(put_head(start, type, v) - start);
}

HOT_INLINE void write_literal(struct reply *r, struct bytes wire)
{
    if (!has_room(r, wire.len)) return;
    memcpy(r->out->data + r->out->len, wire.data, wire.len);
    r->out->len += wire.len;
}

void reply_raw(struct reply *r, struct bytes wire)
{
    if (has_room(r, wire.len)) buf_add_bytes(r->out, wire);
}

void reply_ok(struct reply *r)
{
    write_literal(r, BYTES_LIT("+OK\r\n"));
}

void reply_i64(struct reply *r, int64_t v)
{
    write_head(r, ':', v);
}

void reply_bulk(struct reply *r, struct bytes v)
{
    if (!has_room(r, HEAD_BYTES_MAX + v.len + 2)) return;
    uint8_t *start = r->out->data + r->out->len;
    uint8_t *at = put_head(start, '$', (int64_t)v.len);
    if (v.len != 0) memcpy(at, v.data, v.len);
    at = put_crlf(at + v.len);
    r->out->len += (size_t)(at - start);
}

void *reply_bulk_space(struct reply *r, size_t len)
{
    if (!has_room(r, HEAD_BYTES_MAX + len + 2)) return NULL;
    uint8_t *start = r->out->data + r->out->len;
    uint8_t *body = put_head(start, '$', (int64_t)len);
    r->out->len += (size_t)(put_crlf(body + len) - start);
    return body;
}

void reply_bulk_text(struct reply *r, const char *text)
{
    reply_bulk(r, bytes_of(text));
}

void reply_bulk_i64(struct reply *r, int64_t v)
{
    char digits[NUM_I64_TEXT_MAX];
    reply_bulk(r, bytes_view(digits, num_format_i64(digits, v)));
}

/* Writes a type byte and one line of text. CR and LF cannot appear inside the line. */
static void write_line(struct reply *r, char type, struct bytes text)
{
    if (!has_room(r, 1 + text.len + 2)) return;
    uint8_t *start = r->out->data + r->out->len;
    uint8_t *at = start;
    *at++ = (uint8_t)type;
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        *at++ = c == '\r' || c == '\n' ? ' ' : c;
    }
    at = put_crlf(at);
    r->out->len += (size_t)(at - start);
}

static struct bytes trim_newlines(struct bytes text)
{
    while (text.len > 0 && (text.data[0] == '\r' || text.data[0] == '\n')) {
        text.data++;
        text.len--;
    }
    while (text.len > 0 && (text.data[text.len - 1] == '\r' || text.data[text.len - 1] == '\n'))
        text.len--;
    return text;
}

void reply_status(struct reply *r, const char *text)
{
    if (!dropped(r)) write_line(r, '+', bytes_of(text));
}

void reply_error(struct reply *r, const char *text)
{
    r->errored = true;
    if (!dropped(r)) write_line(r, '-', trim_newlines(bytes_of(text)));
}

void reply_errorf(struct reply *r, const char *fmt, ...)
{
    r->errored = true;
    if (dropped(r)) return;
    char text[512];
    va_list ap;
    va_start(ap, fmt);
    int len = vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    assert(len >= 0); /* Formatting cannot fail, because the format is a literal in our code. */
    if ((size_t)len < sizeof text) {
        write_line(r, '-', trim_newlines(bytes_view(text, (size_t)len)));
        return;
    }
    /* The message was too long for the stack buffer, as it can be when it quotes an argument.
     * Format it again in a larger one. */
    size_t room = (size_t)len + 1;
    char *longer = mem_alloc(MEM_REPLY, room);
    va_start(ap, fmt);
    vsnprintf(longer, room, fmt, ap);
    va_end(ap);
    write_line(r, '-', trim_newlines(bytes_view(longer, (size_t)len)));
    mem_free(MEM_REPLY, longer, room);
}

void reply_null(struct reply *r)
{
    if (r->proto == 3)
        write_literal(r, BYTES_LIT("_\r\n"));
    else
        write_literal(r, BYTES_LIT("$-1\r\n"));
}

void reply_null_array(struct reply *r)
{
    if (r->proto == 3)
        write_literal(r, BYTES_LIT("_\r\n"));
    else
        write_literal(r, BYTES_LIT("*-1\r\n"));
}

void reply_array(struct reply *r, int64_t count)
{
    write_head(r, '*', count);
}

void reply_map(struct reply *r, int64_t pairs)
{
    write_head(r, r->proto == 3 ? '%' : '*', r->proto == 3 ? pairs : 2 * pairs);
}

void reply_set(struct reply *r, int64_t count)
{
    write_head(r, r->proto == 3 ? '~' : '*', count);
}

void reply_push(struct reply *r, int64_t count)
{
    write_head(r, r->proto == 3 ? '>' : '*', count);
}

void reply_double(struct reply *r, double v)
{
    if (dropped(r)) return;
    char text[NUM_DOUBLE_TEXT_MAX];
    size_t len = num_format_double(text, v);
    if (r->proto == 3)
        write_line(r, ',', bytes_view(text, len));
    else
        reply_bulk(r, bytes_view(text, len));
}

void reply_bool(struct reply *r, bool v)
{
    if (r->proto == 3)
        write_literal(r, v ? BYTES_LIT("#t\r\n") : BYTES_LIT("#f\r\n"));
    else
        write_literal(r, v ? BYTES_LIT(":1\r\n") : BYTES_LIT(":0\r\n"));
}

void reply_big_number(struct reply *r, struct bytes digits)
{
    if (r->proto != 3) {
        reply_bulk(r, digits);
        return;
    }
    reply_raw(r, BYTES_LIT("("));
    reply_raw(r, digits);
    reply_raw(r, BYTES_LIT("\r\n"));
}

void reply_verbatim(struct reply *r, const char ext[3], struct bytes text)
{
    if (r->proto != 3) {
        reply_bulk(r, text);
        return;
    }
    if (dropped(r)) return;
    uint8_t *start = buf_room(r->out, HEAD_BYTES_MAX + 4 + text.len + 2);
    uint8_t *at = put_head(start, '=', (int64_t)text.len + 4);
    memcpy(at, ext, 3);
    at[3] = ':';
    if (text.len != 0) memcpy(at + 4, text.data, text.len);
    at = put_crlf(at + 4 + text.len);
    r->out->len += (size_t)(at - start);
}

struct reply_later reply_later(struct reply *r, char type)
{
    assert(type == '*' || type == '%' || type == '~');
    if (dropped(r)) return (struct reply_later){.type = type};
    struct reply_later later = {.at = r->out->len, .type = type};
    (void)buf_room(r->out, SHORT_HEAD_BYTES);
    r->out->len += SHORT_HEAD_BYTES;
    return later;
}

void reply_later_done(struct reply *r, struct reply_later l, int64_t count)
{
    if (dropped(r)) return;
    assert(count >= 0);
    assert(l.at + SHORT_HEAD_BYTES <= r->out->len);
    uint8_t head[HEAD_BYTES_MAX];
    char type = l.type;
    if (r->proto != 3) {
        if (type == '%') count *= 2;
        type = '*';
    }
    size_t head_len = (size_t)(put_head(head, type, count) - head);
    if (head_len != SHORT_HEAD_BYTES) {
        size_t body_len = r->out->len - l.at - SHORT_HEAD_BYTES;
        (void)buf_room(r->out, HEAD_BYTES_MAX);
        memmove(r->out->data + l.at + head_len, r->out->data + l.at + SHORT_HEAD_BYTES, body_len);
        r->out->len = l.at + head_len + body_len;
    }
    memcpy(r->out->data + l.at, head, head_len);
}

void reply_pair(struct reply *r, const char *name, struct bytes value)
{
    reply_bulk_text(r, name);
    reply_bulk(r, value);
}

void reply_pair_text(struct reply *r, const char *name, const char *text)
{
    reply_pair(r, name, bytes_of(text));
}

void reply_pair_i64(struct reply *r, const char *name, int64_t v)
{
    reply_bulk_text(r, name);
    reply_i64(r, v);
}

void resp_write_command(struct buf *out, const struct bytes *argv, uint32_t argc)
{
    size_t most = HEAD_BYTES_MAX;
    for (uint32_t i = 0; i < argc; i++)
        most += (argv[i].len < 1000 ? SHORT_HEAD_BYTES : HEAD_BYTES_MAX) + argv[i].len + 2;
    uint8_t *at = put_head(buf_room(out, most), '*', argc);
    for (uint32_t i = 0; i < argc; i++) {
        at = put_head(at, '$', (int64_t)argv[i].len);
        if (argv[i].len != 0) memcpy(at, argv[i].data, argv[i].len);
        at = put_crlf(at + argv[i].len);
    }
    out->len = (size_t)(at - out->data);
}
