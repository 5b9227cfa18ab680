/* engines/graph/cypher/lexer.c: splits text into tokens, one at a time. */
#include "engines/graph/cypher/lexer.h"

#include <math.h>
#include <stdlib.h>

#include "shard/base/utf8.h"

#define FLOAT_TEXT_MAX 1100 /* The smallest double is this long when written out in full. */

/* Returns a byte of the query, or -1 past the end. It also counts work, and every loop of the lexer
 * uses it, so a huge token cannot block the shard. */
static inline int byte_at(struct compiler *cc, uint32_t at)
{
    if (unlikely(at % 1024 == 1023)) compiler_work(cc, 256);
    return at < cc->text.len ? cc->text.data[at] : -1;
}

/* Returns the digit's value, or 99 if the character is not a digit in any base. */
static unsigned digit_at(struct compiler *cc, uint32_t at)
{
    int b = byte_at(cc, at);
    if (b >= '0' && b <= '9') return (unsigned)(b - '0');
    b |= 0x20;
    return b >= 'a' && b <= 'z' ? (unsigned)(b - 'a' + 10) : 99;
}

/* Decodes the non-ASCII character at `at`, and returns its length. */
static uint32_t decode(struct compiler *cc, uint32_t at, uint32_t *code_out)
{
    const uint8_t *p = cc->text.data + at;
    uint32_t len = (uint32_t)utf8_char_len(p, cc->text.len - at);
    if (len == 0) compiler_fail(cc, at, "Invalid input: the query is not UTF-8");
    compiler_work(cc, 1);
    *code_out = p[0] & (0xffu >> (len + 1));
    for (uint32_t i = 1; i < len; i++)
        *code_out = *code_out << 6 | (p[i] & 0x3fu);
    return len;
}

static bool is_wide_blank(uint32_t code)
{
    return code == 0xa0 || (code >= 0x2000 && code <= 0x200b) || code == 0x2028 || code == 0x2029 ||
           code == 0x202f || code == 0x205f || code == 0x3000 || code == 0xfeff;
}

/* Returns the length of the character at `at` if it can be part of a word, or else 0. */
static uint32_t letter_at(struct compiler *cc, uint32_t at)
{
    int b = byte_at(cc, at);
    if (b < 0x80) return b == '_' || digit_at(cc, at) < 36;
    uint32_t code, len = decode(cc, at, &code);
    /* This range has the typographic dashes and quotes. */
    bool punctuation = code >= 0x2000 && code <= 0x206f;
    return is_wide_blank(code) || punctuation ? 0 : len;
}

static uint32_t skip_blanks(struct compiler *cc, uint32_t at)
{
    for (;;) {
        int b = byte_at(cc, at);
        if (b == ' ' || (b >= '\t' && b <= '\r')) {
            at++;
        } else if (b == '/' && byte_at(cc, at + 1) == '/') {
            while (b != -1 && b != '\n' && b != '\r')
                b = byte_at(cc, ++at);
        } else if (b == '/' && byte_at(cc, at + 1) == '*') {
            uint32_t start = at;
            for (at += 2; byte_at(cc, at) != '*' || byte_at(cc, at + 1) != '/'; at++)
                if (at >= cc->text.len) compiler_fail(cc, start, "This comment is never closed");
            at += 2;
        } else {
            uint32_t code = 0, len = b >= 0x80 ? decode(cc, at, &code) : 0;
            if (!is_wide_blank(code)) return at;
            at += len;
        }
    }
}

static uint32_t skip_digits(struct compiler *cc, uint32_t at)
{
    while (digit_at(cc, at) < 10)
        at++;
    return at;
}

/* Makes the decimal integer `t` a float if a fraction or an exponent follows. */
static void read_fraction(struct compiler *cc, struct token *t)
{
    uint32_t at = t->end;
    if (byte_at(cc, at) == '.' && digit_at(cc, at + 1) < 10) at = skip_digits(cc, at + 1);
    if ((byte_at(cc, at) | 0x20) == 'e') {
        uint32_t digits = at + 1 + (byte_at(cc, at + 1) == '-' || byte_at(cc, at + 1) == '+');
        if (digit_at(cc, digits) < 10) at = skip_digits(cc, digits);
    }
    if (at == t->end) return;
    char text[FLOAT_TEXT_MAX];
    if (at - t->start >= sizeof text)
        compiler_fail(cc, t->start, "This number has too many digits");
    memcpy(text, cc->text.data + t->start, at - t->start);
    text[at - t->start] = '\0';
    t->kind = TOKEN_FLOAT;
    t->end = at;
    t->real = strtod(text, NULL);
    if (isinf(t->real)) compiler_fail(cc, t->start, "Float overflow: the number is too large");
}

static void read_number(struct compiler *cc, struct token *t)
{
    int prefix = byte_at(cc, t->start) == '0' ? byte_at(cc, t->start + 1) | 0x20 : 0;
    unsigned base = prefix == 'x' ? 16 : prefix == 'o' ? 8 : 10;
    uint32_t first = base == 10 ? t->start : t->start + 2;
    t->kind = TOKEN_INTEGER;
    for (t->end = first; digit_at(cc, t->end) < base; t->end++)
        if (__builtin_mul_overflow(t->magnitude, base, &t->magnitude) ||
            __builtin_add_overflow(t->magnitude, digit_at(cc, t->end), &t->magnitude))
            t->magnitude = UINT64_MAX;
    if (base == 10) read_fraction(cc, t);
    if (t->end == first || letter_at(cc, t->end) > 0) compiler_fail(cc, t->start, "Invalid number");
}

/* Reads the digits of \uXXXX or \UXXXXXXXX at *at. */
static uint32_t read_code(struct compiler *cc, uint32_t *at)
{
    uint32_t digits = byte_at(cc, *at + 1) == 'u' ? 4 : 8, code = 0;
    for (uint32_t i = 0; i < digits; i++) {
        unsigned digit = digit_at(cc, *at + 2 + i);
        if (digit >= 16)
            compiler_fail(
                cc, *at,
                "Invalid Unicode escape: it needs %u hex digits; a backslash is written \\\\",
                digits);
        code = code << 4 | digit;
    }
    *at += 2 + digits;
    return code;
}

static size_t read_unicode_escape(struct compiler *cc, uint32_t *at, uint8_t *out)
{
    uint32_t start = *at, code = read_code(cc, at);
    if (code >> 10 == 0xd800 >> 10 && byte_at(cc, *at) == '\\' && byte_at(cc, *at + 1) == 'u') {
        uint32_t low = read_code(cc, at);
        if (low >> 10 == 0xdc00 >> 10) code = 0x10000 + ((code & 0x3ff) << 10 | (low & 0x3ff));
    }
    if (code > 0x10ffff || (code >= 0xd800 && code <= 0xdfff))
        compiler_fail(cc, start, "Invalid Unicode escape: there is no such character");
    size_t len = code < 0x80 ? 1 : code < 0x800 ? 2 : code < 0x10000 ? 3 : 4;
    for (size_t i = len - 1; i > 0; i--, code >>= 6)
        out[i] = (uint8_t)(0x80 | (code & 0x3f));
    out[0] = (uint8_t)(len == 1 ? code : (0xff00u >> len) | code);
    return len;
}

/* Decodes an escape sequence. An unknown one keeps its backslash, as regular expressions need. */
static size_t read_escape(struct compiler *cc, uint32_t *at, uint8_t *out)
{
    static const char written[] = "btnfr\\'\"`", meant[] = "\b\t\n\f\r\\'\"`";
    int b = byte_at(cc, *at + 1);
    if (b == 'u' || b == 'U') return read_unicode_escape(cc, at, out);
    const char *known = memchr(written, b, sizeof written - 1);
    *out = known != NULL ? (uint8_t)meant[known - written] : (uint8_t)'\\';
    *at += known != NULL ? 2 : 1;
    return 1;
}

static void read_quoted(struct compiler *cc, struct token *t, int quote)
{
    int escape = quote == '`' ? '`' : '\\';
    bool escaped = false;
    uint32_t end = t->start + 1;
    for (;; end++) {
        int b = byte_at(cc, end);
        if (b == -1) compiler_fail(cc, t->start, "The quote %c is never closed", quote);
        if (b == escape && (byte_at(cc, end + 1) == '`' || quote != '`')) {
            escaped = true;
            end++;
        } else if (b == quote) {
            break;
        }
    }
    t->kind = quote == '`' ? TOKEN_QUOTED_NAME : TOKEN_STRING;
    t->end = end + 1;
    t->text = bytes_view(cc->text.data + t->start + 1, end - t->start - 1);
    if (!escaped) return;
    uint8_t *plain = compiler_alloc(cc, t->text.len);
    size_t len = 0;
    for (uint32_t at = t->start + 1; at < end;) {
        if (byte_at(cc, at) == escape)
            len += read_escape(cc, &at, plain + len);
        else
            plain[len++] = cc->text.data[at++];
    }
    t->text = bytes_view(plain, len);
}

static int kind_of_pair(int first, int second)
{
    if (second == '=')
        return first == '<'   ? TOKEN_LE
               : first == '>' ? TOKEN_GE
               : first == '!' ? TOKEN_NE
               : first == '+' ? TOKEN_PLUS_ASSIGN
                              : 0;
    if (first == '<' && second == '>') return TOKEN_NE;
    if (first == '=' && second == '~') return TOKEN_MATCHES;
    return first == '.' && second == '.' ? TOKEN_DOTS : 0;
}

struct token token_read(struct compiler *cc, uint32_t from)
{
    compiler_work(cc, 2);
    uint32_t at = skip_blanks(cc, from);
    struct token t = {.kind = TOKEN_END, .start = at, .end = at};
    int b = byte_at(cc, at);
    if (b == -1) return t;
    if (digit_at(cc, at + (b == '.')) < 10) {
        read_number(cc, &t);
    } else if (b == '\'' || b == '"' || b == '`') {
        read_quoted(cc, &t, b);
    } else if (letter_at(cc, at) > 0) {
        for (uint32_t len; (len = letter_at(cc, t.end)) > 0;)
            t.end += len;
        t.kind = TOKEN_WORD;
        t.text = bytes_view(cc->text.data + at, t.end - at);
    } else if (b >= 0x80) {
        uint32_t code;
        t.end += decode(cc, at, &code);
        token_unexpected(cc, &t, "a plain dash or quote, not a typographic one");
    } else {
        int pair = kind_of_pair(b, byte_at(cc, at + 1));
        t.kind = pair != 0 ? pair : b;
        t.end += pair != 0 ? 2 : 1;
    }
    return t;
}

struct gvalue token_number(struct compiler *cc, const struct token *t, bool negative)
{
    if (t->kind == TOKEN_FLOAT) return gv_float(negative ? -t->real : t->real);
    if (t->magnitude > (uint64_t)INT64_MAX + negative)
        compiler_fail(cc, t->start, "Integer overflow '%s%.*s': the number does not fit 64 bits",
                      negative ? "-" : "",
                      QUOTED(bytes_view(cc->text.data + t->start, t->end - t->start)));
    return gv_int((int64_t)(negative ? 0 - t->magnitude : t->magnitude));
}

bool token_constant(const struct token *t, struct gvalue *out)
{
    bool null = token_is(t, "NULL"), yes = token_is(t, "TRUE");
    *out = null ? gv_null() : gv_bool(yes);
    return null || yes || token_is(t, "FALSE");
}

void token_unexpected(struct compiler *cc, const struct token *t, const char *expected)
{
    if (t->kind == TOKEN_END)
        compiler_fail(cc, t->start, "Unexpected end of the query: expected %s", expected);
    struct bytes text = bytes_view(cc->text.data + t->start, t->end - t->start);
    compiler_fail(cc, t->start, "Invalid input '%.*s': expected %s", QUOTED(text), expected);
}
