/* Pretty-prints string values: JSON with indentation, and a long vector as its first numbers. */
#include "cli/shell.h"

#include <math.h>

#include "shard/base/utf8.h"

#define JSON_DEPTH_SHOWN 64

static bool is_blank(uint8_t c)
{
    return c == ' ' || c == '\n' || c == '\r' || c == '\t';
}

static bool is_in(uint8_t c, const char *set)
{
    return c != 0 && strchr(set, c) != NULL;
}

/* Takes the next punctuation mark, string or literal from JSON text. The result is empty at the
 * end, and at any terminal control character. */
static struct bytes take_token(struct bytes *rest)
{
    const uint8_t *at = rest->data, *end = at + rest->len;
    while (at < end && is_blank(*at))
        at++;
    const uint8_t *start = at;
    if (at < end && *at == '"') {
        bool escaped = false;
        for (at++; at < end && (escaped || *at != '"'); at++) {
            if (*at < ' ' || *at == 0x7f || (*at == 0xc2 && at + 1 < end && at[1] < 0xa0)) break;
            escaped = !escaped && *at == '\\';
        }
        at = at < end && *at == '"' ? at + 1 : start;
    } else if (at < end && is_in(*at, "[]{},:")) {
        at++;
    } else {
        while (at < end && is_in(*at, "0123456789+-.Eeaflnrstu"))
            at++;
    }
    *rest = bytes_view(at, (size_t)(end - at));
    return bytes_view(start, (size_t)(at - start));
}

/* Called after an opening bracket. If an array of numbers follows, it is consumed and appended on
 * one line. */
static bool add_numbers(struct buf *out, struct bytes *rest)
{
    struct bytes ahead = *rest, mark;
    size_t before = out->len, shown = 0, count = 0;
    do {
        struct bytes number = take_token(&ahead);
        mark = number.len > 0 && is_in(number.data[0], "-0123456789") ? take_token(&ahead)
                                                                      : BYTES_LIT("");
        if (count < VECTOR_LONG)
            buf_addf(out, "%s%.*s", count == 0 ? "[" : ", ", BYTES_ARG(number));
        if (++count == VECTOR_SHOWN) shown = out->len;
    } while (bytes_is(mark, ","));
    if (!bytes_is(mark, "]")) {
        out->len = before;
        return false;
    }
    if (count >= VECTOR_LONG) {
        out->len = shown;
        buf_addf(out, ", … %zu numbers", count);
    }
    buf_add_byte(out, ']');
    *rest = ahead;
    return true;
}

static void break_line(struct buf *out, int indent, int depth)
{
    if (indent != ON_ONE_LINE) buf_addf(out, "\n%*s", indent + 2 * depth, "");
}

/* Reindents JSON. Only the space between tokens changes, so text that merely looks like JSON loses
 * nothing else. */
static bool add_tokens(struct buf *out, struct bytes rest, int indent)
{
    int depth = 0;
    uint8_t last = ',';
    do {
        struct bytes token = take_token(&rest);
        if (token.len == 0 || depth > JSON_DEPTH_SHOWN) return false;
        uint8_t first = token.data[0];
        bool closes = is_in(first, "]}");
        if (!is_in(first, "]},:") && !is_in(last, "[{,:")) return false;
        depth -= closes;
        if (closes != is_in(last, "[{")) break_line(out, indent, depth);
        last = first == '[' && add_numbers(out, &rest) ? ']' : first;
        if (last == first) buf_add_bytes(out, token);
        if (last == ':' || (last == ',' && indent == ON_ONE_LINE)) buf_add_byte(out, ' ');
        if (last == ',') break_line(out, indent, depth);
        depth += is_in(last, "[{");
    } while (depth > 0);
    return take_token(&rest).len == 0 && rest.len == 0;
}

static bool add_json(struct buf *out, struct bytes text, int indent)
{
    size_t before = out->len;
    if (text.len < 2 || !is_in(text.data[0], "[{") || !utf8_is_valid(text)) return false;
    if (add_tokens(out, text, indent)) return true;
    out->len = before;
    return false;
}

static double float_at(struct bytes blob, size_t i)
{
    float number;
    memcpy(&number, blob.data + i * sizeof number, sizeof number);
    return (double)number;
}

/* Shows the blob as a FLOAT32 vector if it looks like one. Other data read as floats gives absurdly
 * large or small numbers. */
static bool add_vector(struct buf *out, struct bytes blob)
{
    size_t count = blob.len / sizeof(float), tiny = 0, zeros = 0;
    if (count < VECTOR_LONG || blob.len % sizeof(float) != 0) return false;
    if (utf8_is_valid(blob) && memchr(blob.data, 0, blob.len) == NULL) return false;
    for (size_t i = 0; i < count; i++) {
        double size = fabs(float_at(blob, i));
        if (!(size < 1e6)) return false;
        zeros += size == 0;
        tiny += size != 0 && size < 1e-6;
    }
    if (zeros == count || tiny > (count - zeros) / 5) return false;
    for (size_t i = 0; i < VECTOR_SHOWN; i++)
        buf_addf(out, "%s%.5g", i == 0 ? "[" : ", ", float_at(blob, i));
    buf_addf(out, ", … %zu × FLOAT32]", count);
    return true;
}

bool shell_add_decoded(struct buf *out, struct bytes text, int indent)
{
    return add_json(out, text, indent) || add_vector(out, text);
}
