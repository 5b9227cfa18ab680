/* node/operator/http/pour.c: sends a reply as JSON while it arrives from the worker, in constant memory.
 * A write has run when its reply turns out too large to hold, so a refusal could lose what it has popped. */
#include "node/operator/http/http_priv.h"

#include "shard/base/base64.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/utf8.h"

#define PIECE_BYTES (3u << 10) /* A multiple of three, so that base64 pads only the last piece. */
#define FLUSH_BYTES (12u << 10)

static bool put(struct http_pour *p, const char *text)
{
    buf_add_bytes(&p->x->body, bytes_of(text));
    return p->x->body.len < FLUSH_BYTES || p->flush(p);
}

static struct bytes take(struct exchange *x, size_t len)
{
    struct bytes taken = bytes_view(http__unread(x).data, len);
    x->upstream.used += len;
    return taken;
}

/* Waits for the next line, and leaves it unread. Returns its length with the CRLF, or 0. */
static size_t await_line(struct exchange *x)
{
    for (size_t seen = 0; seen <= RESP_VALUE_LINE_MAX && http__upstream_fill(x, seen + 1);) {
        struct bytes in = http__unread(x);
        const uint8_t *end = memchr(in.data + seen, '\n', in.len - seen);
        if (end != NULL) return (size_t)(end - in.data) + 1;
        seen = in.len;
    }
    return 0;
}

static bool pour_whole(struct http_pour *p, size_t wire_bytes)
{
    struct resp_value value;
    if (!http__upstream_fill(p->x, wire_bytes) || http__upstream_take(&p->x->upstream, &value) <= 0)
        return false;
    to_json_reply(&p->x->body, &value);
    return true;
}

static bool pour_text(struct http_pour *p, struct bytes text)
{
    bool ok = put(p, "\"");
    for (size_t at = 0, end; ok && at < text.len; at = end) {
        end = min_u64(at + PIECE_BYTES, text.len);
        while (end < text.len && (text.data[end] & 0xC0) == 0x80)
            end++;
        to_json_escaped(&p->x->body, bytes_view(text.data + at, end - at));
        ok = put(p, "");
    }
    return ok && put(p, "\"");
}

static bool pour_base64(struct http_pour *p, size_t len)
{
    if (!put(p, "{\"base64\":\"")) return false;
    for (size_t piece; (piece = min_u64(len, PIECE_BYTES)) > 0; len -= piece) {
        if (!put(p, "") || !http__upstream_fill(p->x, piece)) return false;
        base64_encode(&p->x->body, take(p->x, piece));
    }
    return put(p, "\"}");
}

static bool skip(struct exchange *x, size_t len)
{
    if (!http__upstream_fill(x, len)) return false;
    x->upstream.used += len;
    return true;
}

/* Only a whole string is known to be UTF-8. One that cannot be held is sent as base64. */
static bool pour_string(struct http_pour *p, size_t len)
{
    struct exchange *x = p->x;
    bool is_whole = len <= x->upstream.in.cap ||
                    (!headroom_is_short(headroom_lately()) && http__may_allocate(x, 2 * len));
    if (is_whole && !http__upstream_fill(x, len)) return false;
    http__release(x);
    bool is_text = is_whole && utf8_is_valid(bytes_view(http__unread(x).data, len));
    return (is_text ? pour_text(p, take(x, len)) : pour_base64(p, len)) && skip(x, 2);
}

static bool pour_value(struct http_pour *p, uint32_t depth);

static bool pour_items(struct http_pour *p, uint64_t count, bool are_pairs, uint32_t depth)
{
    bool ok = depth < RESP_VALUE_DEPTH_MAX && put(p, "[");
    for (uint64_t i = 0; ok && i < count; i++)
        ok = put(p, i > 0 ? "," : "") &&
             (are_pairs ? pour_items(p, 2, false, depth) : pour_value(p, depth + 1));
    return ok && put(p, "]");
}

static bool pour_value(struct http_pour *p, uint32_t depth)
{
    size_t line = await_line(p->x);
    if (line < 3) return false;
    const uint8_t *head = http__unread(p->x).data, type = head[0];
    uint64_t count;
    if (strchr("$=!*~%>", type) == NULL || !num_parse_u64(bytes_view(head + 1, line - 3), &count))
        return pour_whole(p, line);
    bool is_string = type == RESP_BULK || type == RESP_VERBATIM;
    if (type == RESP_BLOB_ERROR || (is_string && count <= PIECE_BYTES))
        return pour_whole(p, line + count + 2);
    size_t format = type == RESP_VERBATIM ? strlen("txt:") : 0;
    if (!skip(p->x, line + format)) return false;
    if (is_string) return pour_string(p, count - format);
    if (type == RESP_ARRAY) return pour_items(p, count, false, depth);
    buf_addf(&p->x->body, "{\"%s\":", type == RESP_MAP ? "map" : type == RESP_SET ? "set" : "push");
    return pour_items(p, count, type == RESP_MAP, depth) && put(p, "}");
}

bool http__pour(struct http_pour *p, const char *before, const char *after)
{
    return put(p, before) && pour_value(p, 0) && put(p, after);
}
