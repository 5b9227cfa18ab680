/* CBOR (RFC 8949) with typed arrays (RFC 8746), in which Redis stores documents from 8.8 on. It is turned into JSON text, so that
 * the one parser decides what a document may hold. */
#include <math.h>

#include "engines/json/document.h"
#include "engines/json/text.h"

enum major { UNSIGNED, NEGATIVE, BYTE_STRING, TEXT, ARRAY, MAP, TAGGED, SIMPLE };
enum { FALSE = 20, TRUE, NOTHING, ONE_BYTE = 24, HALF, SINGLE, DOUBLE, INDEFINITE = 31 };
#define BREAK 0xff
#define TYPED_FIRST 64u
#define TYPED_LAST 86u
#define TYPED_BFLOAT16 0x10000u /* A CBOR tag that Redis defines, not RFC 8746. */

struct head {
    enum major major;
    uint8_t form;
    uint64_t number;
};

static uint64_t number_of(struct bytes b, bool little_endian)
{
    uint64_t v = 0;
    for (size_t i = 0; i < b.len; i++)
        v = v << 8 | b.data[little_endian ? b.len - 1 - i : i];
    return v;
}

static bool take_head(struct bytes *in, struct head *h)
{
    struct bytes b;
    if (!bytes_take(in, 1, &b)) return false;
    *h = (struct head){(enum major)(b.data[0] >> 5), b.data[0] & 31, b.data[0] & 31};
    if (h->form < ONE_BYTE) return true;
    if (h->form > DOUBLE) return h->form == INDEFINITE && (h->major == ARRAY || h->major == MAP);
    if (!bytes_take(in, UINT64_C(1) << (h->form - ONE_BYTE), &b)) return false;
    h->number = number_of(b, false);
    return true;
}

float json_from_half(uint16_t bits)
{
    int exponent = bits >> 10 & 31, fraction = bits & 1023;
    float v = exponent == 31  ? INFINITY
              : exponent == 0 ? ldexpf((float)fraction, -24)
                              : ldexpf((float)(fraction + 1024), exponent - 25);
    return bits >> 15 ? -v : v;
}

/* Appends a CBOR float as JSON text. In a typed array (`typed`), a 16-bit or 32-bit float is
 * printed as the shortest decimal that converts back to it. */
static bool add_float(struct buf *out, uint64_t bits, size_t bytes, bool typed)
{
    uint8_t value[JSON_HEAD_MAX];
    uint32_t low = (uint32_t)bits;
    float single;
    double v;
    memcpy(&single, &low, sizeof single);
    memcpy(&v, &bits, sizeof v);
    if (bytes == 2) single = json_from_half((uint16_t)bits);
    if (bytes < 8) v = (double)single;
    if (!isfinite(v)) return false;
    (void)(typed && bytes < 8 ? json_put_single(value, single) : json_put_double(value, v));
    return json_print(out, value, NULL, 0);
}

static bool add_typed_element(struct buf *out, uint64_t tag, struct bytes element)
{
    uint64_t bits = number_of(element, tag == TYPED_BFLOAT16 || (tag & 4));
    uint64_t sign = UINT64_C(1) << (8 * element.len - 1);
    if (tag == TYPED_BFLOAT16) return add_float(out, bits << 16, 4, true);
    if (tag & 16) return add_float(out, bits, element.len, true);
    if (tag & 8)
        buf_addf(out, "%lld", (long long)((bits ^ sign) - sign));
    else
        buf_addf(out, "%llu", (unsigned long long)bits);
    return true;
}

/* Appends a typed array. The bits of its tag encode: floating point, signed, little-endian, and
 * (two bits) the element width. */
static bool add_typed(struct bytes *in, uint64_t tag, struct buf *out)
{
    struct head h;
    struct bytes all, element;
    if (tag != TYPED_BFLOAT16 && (tag < TYPED_FIRST || tag > TYPED_LAST)) return false;
    size_t width = tag == TYPED_BFLOAT16 ? 2 : (size_t)(tag & 16 ? 2 : 1) << (tag & 3);
    if (width > 8 || !take_head(in, &h) || h.major != BYTE_STRING ||
        !bytes_take(in, h.number, &all))
        return false;
    buf_add_byte(out, '[');
    while (bytes_take(&all, width, &element)) {
        if (!buf_try_room(out, JSON_NUMBER_TEXT_MAX) || !add_typed_element(out, tag, element))
            return false;
        if (all.len > 0) buf_add_byte(out, ',');
    }
    buf_add_byte(out, ']');
    return all.len == 0;
}

static bool add_value(struct bytes *in, struct buf *out, uint32_t depth);

static bool add_container(struct bytes *in, const struct head *h, struct buf *out, uint32_t depth)
{
    struct bytes end;
    bool is_open = h->form == INDEFINITE;
    if (depth == JSON_DEPTH_MAX) return false;
    buf_add_byte(out, h->major == MAP ? '{' : '[');
    for (uint64_t i = 0; is_open ? in->len == 0 || in->data[0] != BREAK : i < h->number; i++) {
        if (i > 0) buf_add_byte(out, ',');
        if (!add_value(in, out, depth + 1)) return false;
        if (h->major != MAP) continue;
        buf_add_byte(out, ':');
        if (!add_value(in, out, depth + 1)) return false;
    }
    buf_add_byte(out, h->major == MAP ? '}' : ']');
    return !is_open || bytes_take(in, 1, &end);
}

static bool add_value(struct bytes *in, struct buf *out, uint32_t depth)
{
    static const char *const words[] = {"false", "true", "null"};
    struct head h;
    struct bytes text;
    if (!take_head(in, &h) || !buf_try_room(out, JSON_NUMBER_TEXT_MAX)) return false;
    switch (h.major) {
    case UNSIGNED:
        buf_addf(out, "%llu", (unsigned long long)h.number);
        return true;
    case NEGATIVE:
        buf_addf(out, "-%llu", (unsigned long long)h.number + 1);
        return h.number < UINT64_MAX;
    case TEXT:
        return bytes_take(in, h.number, &text) && json_print_string(out, text);
    case ARRAY:
    case MAP:
        return add_container(in, &h, out, depth);
    case TAGGED:
        return add_typed(in, h.number, out);
    case SIMPLE:
        if (h.form >= HALF)
            return add_float(out, h.number, (size_t)1 << (h.form - ONE_BYTE), false);
        if (h.form < FALSE || h.form > NOTHING) return false;
        buf_add_bytes(out, bytes_of(words[h.form - FALSE]));
        return true;
    case BYTE_STRING:
        break;
    }
    return false;
}

bool json_text_of_cbor(struct bytes cbor, struct buf *out)
{
    return add_value(&cbor, out, 0) && cbor.len == 0;
}
