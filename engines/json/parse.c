/* Parses JSON text into a flat value in one pass. Error messages match those of Redis. */
#include <math.h>
#include <stdlib.h>

#include "engines/json/text.h"
#include "shard/base/utf8.h"

/* The most output bytes for each byte of text. The worst case is "1e99,", which becomes nine
 * bytes. */
#define GROWTH_MAX 3u
#define SHORT_HEAD 3u
#define FIVES_MAX 27 /* 5^27 has 63 bits. */

const char json_no_memory[] = "no memory";

struct parser {
    const uint8_t *at, *end;
    uint8_t *to;
    uint32_t depth, deepest;
    const char *error;
    struct arena *arena;
};

static bool fail(struct parser *p, const char *error)
{
    p->error = error;
    return false;
}

/* Skips white space. Returns the next byte, or -1. */
HOT_INLINE int peek(struct parser *p)
{
    for (; p->at < p->end; p->at++)
        if (*p->at > ' ' || (*p->at != ' ' && *p->at != '\n' && *p->at != '\r' && *p->at != '\t'))
            return *p->at;
    return -1;
}

/* ---- strings */

static bool read_hex(struct parser *p, uint32_t *out)
{
    *out = 0;
    if (p->end - p->at < 4) return fail(p, "EOF while parsing a string");
    for (const uint8_t *end = p->at + 4; p->at < end; p->at++) {
        uint32_t digit = *p->at - (uint32_t)'0', letter = (*p->at | 32u) - 'a';
        if (digit > 9 && letter > 5) return fail(p, "invalid escape");
        *out = *out << 4 | (digit <= 9 ? digit : letter + 10);
    }
    return true;
}

static bool read_code_point(struct parser *p)
{
    uint32_t c, low;
    if (!read_hex(p, &c)) return false;
    if (c >= 0xd800 && c < 0xe000) {
        bool paired = c < 0xdc00 && p->end - p->at >= 2 && memcmp(p->at, "\\u", 2) == 0;
        if (!paired) return fail(p, "lone surrogate in hex escape");
        p->at += 2;
        if (!read_hex(p, &low)) return false;
        if (low < 0xdc00 || low >= 0xe000) return fail(p, "lone surrogate in hex escape");
        c = 0x10000 + ((c - 0xd800) << 10 | (low - 0xdc00));
    }
    static const uint8_t leads[] = {0, 0xc0, 0xe0, 0xf0};
    uint32_t more = c < 0x80 ? 0 : c < 0x800 ? 1 : c < 0x10000 ? 2 : 3;
    *p->to++ = (uint8_t)(leads[more] | c >> 6 * more);
    while (more-- > 0)
        *p->to++ = (uint8_t)(0x80 | (c >> 6 * more & 63));
    return true;
}

static bool read_escape(struct parser *p)
{
    static const char letters[] = "\"\\/bfnrt", meanings[] = "\"\\/\b\f\n\r\t";
    if (++p->at == p->end) return fail(p, "EOF while parsing a string");
    const char *letter = memchr(letters, *p->at, sizeof letters - 1);
    if (letter == NULL && *p->at != 'u') return fail(p, "invalid escape");
    p->at++;
    if (letter == NULL) return read_code_point(p);
    *p->to++ = (uint8_t)meanings[letter - letters];
    return true;
}

bool json_unescape(const uint8_t **at, const uint8_t *end, uint8_t **to)
{
    struct parser p = {.at = *at, .end = end, .to = *to};
    if (!read_escape(&p)) return false;
    *at = p.at;
    *to = p.to;
    return true;
}

/* Copies plain ASCII (no quotes, escapes or control characters), eight bytes at a time. */
HOT_INLINE void copy_plain(struct parser *p)
{
    const uint8_t *at = p->at;
    uint8_t *to = p->to;
    while (p->end - at >= 8) {
        uint64_t word = load64(at);
        uint64_t stops = json_special_bytes(word) | (word & UINT64_C(0x8080808080808080));
        size_t plain = stops == 0 ? 8 : (size_t)__builtin_ctzll(stops) / 8;
        store64(to, word);
        at += plain;
        to += plain;
        if (stops != 0) break;
    }
    p->at = at;
    p->to = to;
}

static bool read_characters(struct parser *p)
{
    for (p->at++;;) {
        copy_plain(p);
        if (p->at == p->end) return fail(p, "EOF while parsing a string");
        if (*p->at == '"') break;
        if (*p->at < ' ')
            return fail(p, "control character (\\u0000-\\u001F) found while parsing a string");
        if (*p->at == '\\') {
            if (!read_escape(p)) return false;
            continue;
        }
        size_t len = *p->at < 0x80 ? 1 : utf8_char_len(p->at, (size_t)(p->end - p->at));
        if (len == 0) return fail(p, "invalid unicode code point");
        while (len-- > 0)
            *p->to++ = *p->at++;
    }
    p->at++;
    return true;
}

/* Moves a value's content to make space for its header, when the header turns out longer than the
 * `assumed` bytes that were left for it. */
static void put_longer_head(struct parser *p, uint8_t *start, size_t assumed, struct bytes head)
{
    memmove(start + head.len, start + assumed, (size_t)(p->to - start) - assumed);
    memcpy(start, head.data, head.len);
    p->to += head.len - assumed;
}

static bool read_string(struct parser *p, bool is_name)
{
    uint8_t head[JSON_HEAD_MAX], *start = p->to++;
    if (!read_characters(p)) return false;
    size_t len = (size_t)(p->to - start) - 1;
    *start = (uint8_t)len;
    if (likely(len < (is_name ? 128 : TAG_SMALL))) return true;
    uint8_t *end = is_name ? varint_put(head, len) : json_put_string_head(head, len);
    put_longer_head(p, start, 1, bytes_view(head, (size_t)(end - head)));
    return true;
}

/* ---- numbers */

struct number {
    uint64_t digits;
    int64_t power;
    bool negative, overflows, is_integer;
};

static bool read_digits(struct parser *p, struct number *n, int power_of_each)
{
    const uint8_t *first = p->at, *at = first;
    uint64_t digits = n->digits;
    for (; at < p->end && *at - (uint32_t)'0' <= 9; at++) {
        n->overflows |= __builtin_mul_overflow(digits, 10, &digits);
        n->overflows |= __builtin_add_overflow(digits, *at - (uint32_t)'0', &digits);
    }
    n->digits = digits;
    n->power += power_of_each * (at - first);
    p->at = at;
    return at > first || fail(p, at == p->end ? "EOF while parsing a value" : "invalid number");
}

static bool take(struct parser *p, char c)
{
    if (p->at == p->end || *p->at != (uint8_t)c) return false;
    p->at++;
    return true;
}

static bool read_number_parts(struct parser *p, struct number *n)
{
    n->negative = take(p, '-');
    const uint8_t *first = p->at;
    if (!read_digits(p, n, 0)) return false;
    if (*first == '0' && p->at > first + 1) return fail(p, "invalid number");
    const uint8_t *whole_end = p->at;
    if (take(p, '.') && !read_digits(p, n, -1)) return false;
    if (take(p, 'e') || take(p, 'E')) {
        struct number exponent = {.negative = take(p, '-')};
        if (!exponent.negative) (void)take(p, '+');
        if (!read_digits(p, &exponent, 0)) return false;
        n->overflows |= exponent.overflows || exponent.digits > INT16_MAX;
        if (!n->overflows) n->power += (exponent.negative ? -1 : 1) * (int64_t)exponent.digits;
    }
    n->is_integer = p->at == whole_end;
    return true;
}

/* Returns digits / 10^k, correctly rounded. It computes the quotient by 5^k to at least 63 bits,
 * and sets the lowest bit if there was a remainder. */
static double divide(uint64_t digits, int k)
{
    uint64_t fives = 1;
    for (uint64_t square = 5, left = (uint64_t)k; left > 0; left >>= 1, square *= square)
        if (left & 1) fives *= square;
    int up = __builtin_clzll(digits), down = __builtin_clzll(fives);
    __extension__ unsigned __int128 wide = (unsigned __int128)(digits << up) << 63;
    uint64_t divisor = fives << down, quotient = (uint64_t)(wide / divisor);
    quotient |= (uint64_t)wide - quotient * divisor != 0;
    uint64_t scale_bits = (uint64_t)(1023 + down - up - 63 - k) << 52;
    double scale;
    memcpy(&scale, &scale_bits, sizeof scale);
    return (double)quotient * scale;
}

static bool put_any_number(struct parser *p, const uint8_t *first)
{
    size_t len = (size_t)(p->at - first);
    struct arena_mark mark = arena_mark(p->arena);
    char *text = memcpy(arena_alloc(p->arena, len + 1), first, len);
    text[len] = 0;
    double v = strtod(text, NULL);
    arena_rewind(p->arena, mark);
    if (!isfinite(v)) return fail(p, "number out of range");
    p->to = json_put_double(p->to, v);
    return true;
}

static bool read_number(struct parser *p)
{
    struct number n = {.digits = 0};
    const uint8_t *first = p->at;
    if (!read_number_parts(p, &n)) return false;
    if (n.overflows || (n.negative && n.digits == 0)) return put_any_number(p, first);
    int64_t with_sign = (int64_t)(n.negative ? 0 - n.digits : n.digits);
    if (n.is_integer && n.digits <= (uint64_t)INT64_MAX + n.negative) {
        p->to = json_put_integer(p->to, with_sign);
    } else if (n.is_integer && !n.negative) {
        *p->to = TAG_UNSIGNED;
        store64(p->to + 1, n.digits);
        p->to += 1 + sizeof n.digits;
    } else if (n.digits < JSON_DECIMAL_LIMIT && llabs(n.power) <= JSON_DECIMAL_POWER_MAX) {
        p->to = json_put_decimal(p->to, with_sign, (int)n.power);
    } else if (n.digits > 0 && n.power < 0 && n.power >= -FIVES_MAX) {
        double v = divide(n.digits, (int)-n.power);
        p->to = json_put_double(p->to, n.negative ? -v : v);
    } else {
        return put_any_number(p, first);
    }
    return true;
}

/* ---- Duplicate member names. */

struct member {
    /* `all` covers the name and value. It is emptied when an earlier member of the same name takes
     * over the value. */
    struct bytes name, all;
    uint32_t rank;
};

static int by_name(const void *left, const void *right)
{
    const struct member *a = left, *b = right;
    int order = bytes_compare(a->name, b->name);
    return order != 0 ? order : (a->rank > b->rank) - (a->rank < b->rank);
}

static int by_rank(const void *left, const void *right)
{
    const struct member *a = left, *b = right;
    return (a->rank > b->rank) - (a->rank < b->rank);
}

static bool drop_repeated(struct parser *p, uint8_t *first, uint32_t *count)
{
    size_t len = (size_t)(p->to - first);
    if (!json_can_allocate(len + 2 * sizeof(struct member) * *count))
        return fail(p, json_no_memory);
    struct arena_mark mark = arena_mark(p->arena);
    struct member *all = arena_alloc(p->arena, *count * sizeof *all);
    const uint8_t *at = memcpy(arena_alloc(p->arena, len), first, len);
    uint32_t kept = 0;
    for (uint32_t i = 0; i < *count; i++) {
        const uint8_t *start = at;
        struct bytes name = json_take_name(&at);
        at = json_skip(at);
        all[i] = (struct member){name, bytes_view(start, (size_t)(at - start)), i};
    }
    qsort(all, *count, sizeof *all, by_name);
    for (uint32_t i = 0; i < *count; i++) {
        if (kept > 0 && bytes_equal(all[kept - 1].name, all[i].name))
            all[kept - 1].all = all[i].all;
        else
            all[kept++] = all[i];
    }
    qsort(all, kept, sizeof *all, by_rank);
    p->to = first;
    for (uint32_t i = 0; i < kept; p->to += all[i++].all.len)
        memcpy(p->to, all[i].all.data, all[i].all.len);
    *count = kept;
    arena_rewind(p->arena, mark);
    return true;
}

/* ---- values */

static bool read_value(struct parser *p);

static bool read_name(struct parser *p)
{
    int c = peek(p);
    if (c != '"') return fail(p, c < 0 ? "EOF while parsing an object" : "key must be a string");
    if (!read_string(p, true)) return false;
    c = peek(p);
    return take(p, ':') || fail(p, c < 0 ? "EOF while parsing an object" : "expected `:`");
}

static bool read_items(struct parser *p, bool is_object, uint32_t *count)
{
    const char *eof = is_object ? "EOF while parsing an object" : "EOF while parsing a list";
    char closer = is_object ? '}' : ']';
    if (peek(p) < 0) return fail(p, eof);
    if (take(p, closer)) return true;
    for (;;) {
        if ((is_object && !read_name(p)) || !read_value(p)) return false;
        ++*count;
        if (peek(p) < 0) return fail(p, eof);
        if (take(p, closer)) return true;
        if (!take(p, ','))
            return fail(p, is_object ? "expected `,` or `}`" : "expected `,` or `]`");
        if (peek(p) == closer) return fail(p, "trailing comma");
    }
}

static bool read_container(struct parser *p, uint8_t tag)
{
    uint8_t head[JSON_HEAD_MAX], *start = p->to, *first = start + SHORT_HEAD;
    uint32_t count = 0;
    if (++p->depth > JSON_DEPTH_MAX) return fail(p, "recursion limit exceeded");
    if (p->depth > p->deepest) p->deepest = p->depth;
    p->at++;
    p->to = first;
    if (!read_items(p, tag == TAG_OBJECT, &count)) return false;
    p->depth--;
    if (tag == TAG_OBJECT && json_repeats_names(first, count) && !drop_repeated(p, first, &count))
        return false;
    uint8_t *end = json_put_container_head(head, tag, (size_t)(p->to - first), count);
    if (end == head + SHORT_HEAD)
        memcpy(start, head, SHORT_HEAD);
    else
        put_longer_head(p, start, SHORT_HEAD, bytes_view(head, (size_t)(end - head)));
    return true;
}

static bool read_word(struct parser *p, const char *word, uint8_t tag)
{
    for (; *word != 0; word++)
        if (!take(p, *word))
            return fail(p, p->at == p->end ? "EOF while parsing a value" : "expected ident");
    *p->to++ = tag;
    return true;
}

static bool read_value(struct parser *p)
{
    int c = peek(p);
    switch (c) {
    case '"':
        return read_string(p, false);
    case '{':
        return read_container(p, TAG_OBJECT);
    case '[':
        return read_container(p, TAG_ARRAY);
    case 't':
        return read_word(p, "true", TAG_TRUE);
    case 'f':
        return read_word(p, "false", TAG_FALSE);
    case 'n':
        return read_word(p, "null", TAG_NULL);
    default:
        if (c == '-' || (c >= '0' && c <= '9')) return read_number(p);
        return fail(p, c < 0 ? "EOF while parsing a value" : "expected value");
    }
}

static struct json_parsed parse(struct bytes text, struct arena *arena, bool whole)
{
    size_t room = GROWTH_MAX * text.len + 2 * JSON_HEAD_MAX;
    if (text.len == 0) text = BYTES_LIT("");
    if (text.len > JSON_BYTES_MAX) return (struct json_parsed){.error = "more than 512 MB"};
    if (!json_can_allocate(room + text.len)) return (struct json_parsed){.error = json_no_memory};
    uint8_t *value = arena_alloc(arena, room);
    struct parser p = {.at = text.data, .end = text.data + text.len, .to = value, .arena = arena};
    bool ok = read_value(&p) && (!whole || peek(&p) < 0 || fail(&p, "trailing characters"));
    return (struct json_parsed){ok ? value : NULL, p.deepest, (size_t)(p.at - text.data), p.error};
}

struct json_parsed json_parse(struct bytes text, struct arena *arena)
{
    return parse(text, arena, true);
}

struct json_parsed json_parse_first(struct bytes text, struct arena *arena)
{
    return parse(text, arena, false);
}

void json_say_error(struct buf *out, struct bytes text, const struct json_parsed *p)
{
    size_t line = 1, column = p->used < text.len;
    for (size_t i = 0; i < p->used; i++) {
        line += text.data[i] == '\n';
        column = text.data[i] == '\n' ? p->used < text.len : column + 1;
    }
    buf_addf(out, "%s at line %zu column %zu", p->error, line, column);
}
