#include "engines/cdc/json.h"

#include <math.h>

#include "shard/base/base64.h"
#include "shard/base/utf8.h"
#include "shard/resp/to_json.h"

/* Printable ASCII without quotes and backslashes, tested eight bytes at a time. */
static bool needs_no_escape(struct bytes data)
{
    const uint64_t ones = UINT64_MAX / 255;
    uint64_t found = 0;
    for (size_t at = 0; at < data.len; at += 8) {
        uint64_t v = 'a' * ones;
        if (data.len >= 8)
            memcpy(&v, data.data + (at + 8 <= data.len ? at : data.len - 8), 8);
        else
            memcpy(&v, data.data, data.len);
        found |= v | (v - ' ' * ones) | ((v ^ '"' * ones) - ones) | ((v ^ '\\' * ones) - ones);
    }
    return (found & ones << 7) == 0;
}

void cdc_json_bytes(struct buf *out, struct bytes data)
{
    if (needs_no_escape(data)) {
        buf_add_byte(out, '"');
        buf_add_bytes(out, data);
        buf_add_byte(out, '"');
    } else if (utf8_is_valid(data)) {
        to_json_text(out, data);
    } else {
        JSON_PUT(out, "{\"_b64\":\"");
        base64_encode(out, data);
        JSON_PUT(out, "\"}");
    }
}

void cdc_json_field(struct buf *out, const char *name, int64_t v)
{
    buf_addf(out, ",\"%s\":%lld", name, (long long)v);
}

void cdc_json_double(struct buf *out, double v)
{
    char text[NUM_DOUBLE_TEXT_MAX];
    struct bytes digits = bytes_view(text, num_format_double(text, v));
    (isfinite(v) ? buf_add_bytes : cdc_json_bytes)(out, digits);
}

void cdc_json_close(struct buf *out, char bracket)
{
    if (out->data[out->len - 1] == ',') out->len--;
    buf_add_byte(out, (uint8_t)bracket);
}
