/* Prints values as JSON text. Numbers are formatted as in Redis: 2.0, 0.00001, 1e16, 1.5e-7. */
#include <math.h>

#include "engines/json/text.h"
#include "shard/base/num.h"
#include "shard/base/num_priv.h"

#define PLAIN_DIGITS_MAX 16 /* The most digits before the point without an exponent. */
#define PLAIN_ZEROS_MAX 4   /* The most zeros after the point without an exponent. */
#define STRING_PIECE 4096u
#define ESCAPE_BYTES_MAX 6u

HOT_INLINE bool make_room(struct buf *out, size_t more)
{
    if (likely(out->cap - out->len >= more)) return true;
    return out->len + more <= JSON_TEXT_MAX && buf_try_room(out, more);
}

HOT_INLINE bool add(struct buf *out, struct bytes text)
{
    if (!make_room(out, text.len)) return false;
    buf_add_bytes(out, text);
    return true;
}

/* ---- numbers */

static char *copy(char *to, const char *from, int len)
{
    memcpy(to, from, (size_t)len);
    return to + len;
}

/* The number is digits * 10^power, and its digits do not end with a zero. */
static char *put_digits(char *to, const char *digits, int count, int power)
{
    static const char zeros[] = "0000000000000000";
    int whole = count + power;
    if (power >= 0 && whole <= PLAIN_DIGITS_MAX)
        return copy(copy(copy(to, digits, count), zeros, power), ".0", 2);
    if (whole > 0 && whole <= PLAIN_DIGITS_MAX)
        return copy(copy(copy(to, digits, whole), ".", 1), digits + whole, count - whole);
    if (whole <= 0 && whole >= -PLAIN_ZEROS_MAX)
        return copy(copy(copy(to, "0.", 2), zeros, -whole), digits, count);
    *to++ = digits[0];
    if (count > 1) to = copy(copy(to, ".", 1), digits + 1, count - 1);
    *to++ = 'e';
    char exponent[NUM_I64_TEXT_MAX];
    return copy(to, exponent, (int)num_format_i64(exponent, whole - 1));
}

size_t json_format_number(char out[static JSON_NUMBER_TEXT_MAX], json_ref number)
{
    char digits[NUM_I64_TEXT_MAX], *to = out;
    int64_t integer;
    int power;
    size_t count;
    if (json_integer_of(number, &integer)) return num_format_i64(out, integer);
    if (*number == TAG_UNSIGNED) return num_format_u64(out, load64(number + 1));
    double v = json_number(number);
    if (signbit(v)) *to++ = '-';
    if (v == 0) return (size_t)(copy(to, "0.0", 3) - out);
    if (*number == TAG_DECIMAL) {
        integer = json_decimal(number, &power);
        count = num_format_i64(digits, integer < 0 ? -integer : integer);
        for (; digits[count - 1] == '0'; count--)
            power++;
    } else {
        count = num__shortest(fabs(v), digits, &power);
    }
    return (size_t)(put_digits(to, digits, (int)count, power) - out);
}

/* ---- strings */

static uint8_t *put_escaped(uint8_t *to, uint8_t c)
{
    static const char meanings[] = "\"\\\b\f\n\r\t", letters[] = "\"\\bfnrt";
    static const char hex[] = "0123456789abcdef";
    const char *known = memchr(meanings, c, sizeof meanings - 1);
    *to++ = '\\';
    if (known != NULL) {
        *to = (uint8_t)letters[known - meanings];
        return to + 1;
    }
    const char code[] = {'u', '0', '0', hex[c >> 4], hex[c & 15]};
    memcpy(to, code, sizeof code);
    return to + sizeof code;
}

static uint8_t *put_characters(uint8_t *to, const uint8_t *at, const uint8_t *end)
{
    while (at < end) {
        if (end - at >= 8 && json_special_bytes(load64(at)) == 0) {
            store64(to, load64(at));
            at += 8;
            to += 8;
        } else if (unlikely(*at < ' ' || *at == '"' || *at == '\\')) {
            to = put_escaped(to, *at++);
        } else {
            *to++ = *at++;
        }
    }
    return to;
}

bool json_print_string(struct buf *out, struct bytes text)
{
    size_t done = 0;
    do {
        size_t len = text.len - done < STRING_PIECE ? text.len - done : STRING_PIECE;
        if (!make_room(out, ESCAPE_BYTES_MAX * len + 2)) return false;
        uint8_t *to = out->data + out->len;
        if (done == 0) *to++ = '"';
        if (len > 0) to = put_characters(to, text.data + done, text.data + done + len);
        done += len;
        if (done == text.len) *to++ = '"';
        out->len = (size_t)(to - out->data);
    } while (done < text.len);
    return true;
}

/* ---- values */

static bool add_space(struct buf *out, const struct json_layout *layout, struct bytes space)
{
    return (layout->may_grow == NULL || layout->may_grow(layout->ctx, out->len + space.len)) &&
           add(out, space);
}

bool json_print_break(struct buf *out, const struct json_layout *layout, uint32_t level)
{
    if (layout == NULL) return true;
    bool ok = add_space(out, layout, layout->newline);
    while (ok && level-- > 0)
        ok = add_space(out, layout, layout->indent);
    return ok;
}

static bool print_container(struct buf *out, json_ref v, const struct json_layout *layout,
                            uint32_t level)
{
    bool is_object = json_kind(v) == KIND_OBJECT;
    if (!add(out, is_object ? BYTES_LIT("{") : BYTES_LIT("["))) return false;
    JSON_EACH (it, v) {
        if (it.index > 0 && !add(out, BYTES_LIT(","))) return false;
        if (layout != NULL && !json_print_break(out, layout, level + 1)) return false;
        if (is_object && (!json_print_string(out, it.name) || !add(out, BYTES_LIT(":")) ||
                          (layout != NULL && !add_space(out, layout, layout->space))))
            return false;
        if (!json_print(out, it.value, layout, level + 1)) return false;
    }
    if (layout != NULL && json_count(v) > 0 && !json_print_break(out, layout, level)) return false;
    return add(out, is_object ? BYTES_LIT("}") : BYTES_LIT("]"));
}

bool json_print(struct buf *out, json_ref v, const struct json_layout *layout, uint32_t level)
{
    switch (json_kind(v)) {
    case KIND_NULL:
        return add(out, BYTES_LIT("null"));
    case KIND_BOOLEAN:
        return *v == TAG_TRUE ? add(out, BYTES_LIT("true")) : add(out, BYTES_LIT("false"));
    case KIND_INTEGER:
    case KIND_NUMBER:
        if (!make_room(out, JSON_NUMBER_TEXT_MAX)) return false;
        out->len += json_format_number((char *)out->data + out->len, v);
        return true;
    case KIND_STRING:
        return json_print_string(out, json_string_of(v));
    case KIND_ARRAY:
    case KIND_OBJECT:
        break;
    }
    return print_container(out, v, layout, level);
}

/* ---- pieces. A snapshot may print them within any command, so their memory is never refused. */

static void add_characters(struct buf *out, const uint8_t *from, size_t len)
{
    uint8_t *to = buf_room(out, ESCAPE_BYTES_MAX * len);
    out->len += (size_t)(put_characters(to, from, from + len) - to);
}

/* `at` counts the bytes of the string that are printed. */
static bool print_string_piece(struct buf *out, struct bytes text, uint64_t *at, size_t end)
{
    if (*at == 0) buf_add_byte(out, '"');
    while (*at < text.len) {
        size_t len = text.len - *at < STRING_PIECE ? text.len - *at : STRING_PIECE;
        add_characters(out, text.data + *at, len);
        *at += len;
        if (*at < text.len && out->len >= end) return true;
    }
    buf_add_byte(out, '"');
    *at = 0;
    return false;
}

static void print_item_head(struct buf *out, const struct json_iter *it)
{
    if (it->index > 0) buf_add_byte(out, ',');
    if (it->name.data == NULL) return;
    (void)print_string_piece(out, it->name, &(uint64_t){0}, SIZE_MAX);
    buf_add_byte(out, ':');
}

/* `at` counts the items that are begun. A piece ends within the last of them. */
static bool print_container_piece(struct buf *out, json_ref v, uint64_t *at, size_t end)
{
    bool is_object = json_kind(v) == KIND_OBJECT;
    struct json_iter it;
    if (*at == 0) buf_add_byte(out, is_object ? '{' : '[');
    for (json_begin(&it, v, *at > 0 ? (uint32_t)*at - 1 : 0); json_next(&it);) {
        if (it.index == *at) {
            print_item_head(out, &it);
            ++*at;
            if (out->len >= end) return true;
        }
        if (json_print_piece(out, it.value, at + 1, end)) return true;
    }
    buf_add_byte(out, is_object ? '}' : ']');
    *at = 0;
    return false;
}

bool json_print_piece(struct buf *out, json_ref v, uint64_t *at, size_t end)
{
    if (json_is_container(v)) return print_container_piece(out, v, at, end);
    if (json_kind(v) == KIND_STRING) return print_string_piece(out, json_string_of(v), at, end);
    (void)buf_room(out, JSON_NUMBER_TEXT_MAX);
    bool had_room = json_print(out, v, NULL, 0);
    assert(had_room);
    return false;
}
