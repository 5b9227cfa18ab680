#include "shard/resp/to_json.h"

#include "shard/base/base64.h"
#include "shard/base/utf8.h"

#define EXACT_INTEGER_MAX ((INT64_C(1) << 53) - 1) /* JavaScript rounds larger integers. */

void to_json_escaped(struct buf *out, struct bytes text)
{
    for (size_t at = 0; at < text.len;) {
        uint8_t c = text.data[at];
        size_t len = c < 0x80 ? 1 : utf8_char_len(text.data + at, text.len - at);
        if (c == '"' || c == '\\') buf_add_byte(out, '\\');
        if (c == '\n' || c == '\r')
            buf_add(out, c == '\n' ? "\\n" : "\\r", 2);
        else if (c < ' ' || len == 0)
            buf_addf(out, "\\u%04x", len == 0 ? 0xfffd : c);
        else
            buf_add(out, text.data + at, len);
        at += len == 0 ? 1 : len;
    }
}

void to_json_text(struct buf *out, struct bytes text)
{
    buf_add_byte(out, '"');
    to_json_escaped(out, text);
    buf_add_byte(out, '"');
}

void to_json_bytes(struct buf *out, struct bytes data)
{
    if (utf8_is_valid(data)) {
        to_json_text(out, data);
        return;
    }
    buf_addf(out, "{\"base64\":\"");
    base64_encode(out, data);
    buf_addf(out, "\"}");
}

static void add_tagged_text(struct buf *out, const char *tag, struct bytes text)
{
    buf_addf(out, "{\"%s\":", tag);
    to_json_text(out, text);
    buf_add_byte(out, '}');
}

static void add_array(struct buf *out, const struct resp_value *items, uint32_t count)
{
    buf_add_byte(out, '[');
    for (uint32_t i = 0; i < count; i++) {
        if (i > 0) buf_add_byte(out, ',');
        to_json_reply(out, &items[i]);
    }
    buf_add_byte(out, ']');
}

static void add_map(struct buf *out, const struct resp_value *map)
{
    buf_addf(out, "{\"map\":[");
    for (size_t i = 0; i < map->count; i++) {
        if (i > 0) buf_add_byte(out, ',');
        add_array(out, &map->items[2 * i], 2);
    }
    buf_addf(out, "]}");
}

void to_json_reply(struct buf *out, const struct resp_value *reply)
{
    switch (reply->null ? RESP_NULL : reply->type) {
    case RESP_NULL:
        buf_addf(out, "null");
        break;
    case RESP_BOOL:
        buf_addf(out, reply->integer ? "true" : "false");
        break;
    case RESP_BULK:
    case RESP_VERBATIM:
        to_json_bytes(out, reply->text);
        break;
    case RESP_SIMPLE:
        add_tagged_text(out, "status", reply->text);
        break;
    case RESP_ERROR:
    case RESP_BLOB_ERROR:
        add_tagged_text(out, "error", reply->text);
        break;
    case RESP_DOUBLE:
        add_tagged_text(out, "double", reply->text);
        break;
    case RESP_BIGNUM:
        add_tagged_text(out, "integer", reply->text);
        break;
    case RESP_INTEGER:
        if (reply->integer >= -EXACT_INTEGER_MAX && reply->integer <= EXACT_INTEGER_MAX)
            buf_addf(out, "%lld", (long long)reply->integer);
        else
            add_tagged_text(out, "integer", reply->text);
        break;
    case RESP_ARRAY:
        add_array(out, reply->items, reply->count);
        break;
    case RESP_SET:
    case RESP_PUSH:
        buf_addf(out, "{\"%s\":", reply->type == RESP_SET ? "set" : "push");
        add_array(out, reply->items, reply->count);
        buf_add_byte(out, '}');
        break;
    case RESP_MAP:
    case RESP_ATTRIBUTE:
        add_map(out, reply);
        break;
    }
}
