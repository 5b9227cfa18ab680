/* shard/resp/scan.c: finds the end of a RESP value. Any thread may use it. */
#include "shard/resp/scan.h"

#include <string.h>

#include "shard/base/num.h"
#include "shard/resp/value.h"

/* Returns the length of the value at the start if it is whole, and is OK, nil or a string of under
 * 100 bytes, as most replies are. Otherwise returns 0. */
static size_t short_value(struct bytes in)
{
    const uint8_t *p = in.data;
    if (in.len < 5) return 0;
    if (memcmp(p, "+OK\r\n", 5) == 0 || memcmp(p, "$-1\r\n", 5) == 0) return 5;
    uint32_t first = p[1] - (uint32_t)'0', second = p[2] - (uint32_t)'0';
    if (p[0] != RESP_BULK || first == 0 || first > 9) return 0;
    size_t head = second > 9 ? 4 : 5, len = head + (second > 9 ? first : 10 * first + second) + 2;
    return len <= in.len && memcmp(p + head - 2, "\r\n", 2) == 0 ? len : 0;
}

/* Takes the rest of a status or an error. */
static size_t take_line(struct resp_scan *s, struct bytes in)
{
    const uint8_t *end = memchr(in.data, '\n', in.len);
    if (end == NULL) return in.len;
    s->is_in_line = false;
    s->values_due--;
    return (size_t)(end - in.data) + 1;
}

int64_t resp_scan(struct resp_scan *s, struct bytes in)
{
    size_t at = 0;
    if (s->is_in_line) {
        at = take_line(s, in);
    } else if (s->text_due == 0 && s->values_due == 1 && (at = short_value(in)) > 0) {
        s->values_due = 0;
        return (int64_t)at;
    }
    for (;;) {
        size_t text = in.len - at < s->text_due ? in.len - at : s->text_due;
        at += text;
        s->text_due -= text;
        const uint8_t *end = s->values_due > 0 ? memchr(in.data + at, '\n', in.len - at) : NULL;
        if (end == NULL) {
            s->is_in_line |=
                s->values_due > 0 && at < in.len && (in.data[at] == '+' || in.data[at] == '-');
            return (int64_t)(s->is_in_line ? in.len : at);
        }
        size_t len = (size_t)(end - in.data) + 1 - at;
        uint8_t type = in.data[at];
        bool is_string = type == RESP_BULK || type == RESP_VERBATIM || type == RESP_BLOB_ERROR;
        bool has_pairs = type == RESP_MAP || type == RESP_ATTRIBUTE;
        int64_t count = -1;
        if (is_string || has_pairs || type == RESP_ARRAY || type == RESP_SET || type == RESP_PUSH
                ? len < 4 || !num_parse_i64(bytes_view(in.data + at + 1, len - 3), &count)
                : type == 0 || strchr("+-:_#,(", type) == NULL)
            return -1;
        if (count > INT32_MAX && !is_string) return -1;
        at += len;
        s->values_due -= type != RESP_ATTRIBUTE;
        if (count >= 0 && is_string) s->text_due = (uint64_t)count + 2;
        if (count > 0 && !is_string) s->values_due += (uint64_t)count << has_pairs;
    }
}
