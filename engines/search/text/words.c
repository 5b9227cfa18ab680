/* The tokenizer. Words end at white space and the usual punctuation, but not at `_`. Outside ASCII
 * they end at whatever Unicode calls a space, punctuation or a symbol. A backslash makes the next
 * punctuation character part of the word, and is itself dropped. Words are normalized by NFKC and
 * case folding; for ASCII that is lowercasing, with one table lookup per byte. */
#include "engines/search/text/words.h"

#include <utf8proc.h>
#ifdef __SSE2__
#include <emmintrin.h>
#endif

#include "shard/base/assert.h"
#include "shard/base/attr.h"
#include "shard/base/buf.h"

const char *const words_usual_stops[] = {
    "a",    "is",    "the",   "an",   "and",  "are", "as",  "at",   "be",   "but",  "by",   "for",
    "if",   "in",    "into",  "it",   "no",   "not", "of",  "on",   "or",   "such", "that", "their",
    "then", "there", "these", "they", "this", "to",  "was", "will", "with", NULL};

/* In this table, 0 is punctuation or white space, and 1 is a byte of a multi-byte character. Any
 * other entry is the folded byte. */
#define WIDE 1
#define X16                                                                                        \
    WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE, WIDE
static const uint8_t fold_of[256] = {
    ['0'] = '0', ['1'] = '1', ['2'] = '2', ['3'] = '3', ['4'] = '4', ['5'] = '5', ['6'] = '6',
    ['7'] = '7', ['8'] = '8', ['9'] = '9', ['_'] = '_', ['A'] = 'a', ['B'] = 'b', ['C'] = 'c',
    ['D'] = 'd', ['E'] = 'e', ['F'] = 'f', ['G'] = 'g', ['H'] = 'h', ['I'] = 'i', ['J'] = 'j',
    ['K'] = 'k', ['L'] = 'l', ['M'] = 'm', ['N'] = 'n', ['O'] = 'o', ['P'] = 'p', ['Q'] = 'q',
    ['R'] = 'r', ['S'] = 's', ['T'] = 't', ['U'] = 'u', ['V'] = 'v', ['W'] = 'w', ['X'] = 'x',
    ['Y'] = 'y', ['Z'] = 'z', ['a'] = 'a', ['b'] = 'b', ['c'] = 'c', ['d'] = 'd', ['e'] = 'e',
    ['f'] = 'f', ['g'] = 'g', ['h'] = 'h', ['i'] = 'i', ['j'] = 'j', ['k'] = 'k', ['l'] = 'l',
    ['m'] = 'm', ['n'] = 'n', ['o'] = 'o', ['p'] = 'p', ['q'] = 'q', ['r'] = 'r', ['s'] = 's',
    ['t'] = 't', ['u'] = 'u', ['v'] = 'v', ['w'] = 'w', ['x'] = 'x', ['y'] = 'y', ['z'] = 'z',
    [128] = X16, X16,         X16,         X16,         X16,         X16,         X16,
    X16};

enum kind {
    LETTER,
    MARK,
    IDEOGRAPH,
    SYMBOL /* A symbol ends the current word, and is a word of its own. */
};

static bool without_spaces(utf8proc_int32_t c)
{
    if (c < 0x3005) return false;
    return c <= 0x3007 || (c >= 0x3041 && c <= 0x30ff && c != 0x30fb) ||
           (c >= 0x3400 && c <= 0x9fff && !(c >= 0x4dc0 && c <= 0x4dff)) ||
           (c >= 0xf900 && c <= 0xfaff) || (c >= 0xff66 && c <= 0xff9f) ||
           (c >= 0x20000 && c <= 0x3ffff);
}

/* Returns the kind of the character at `at`, and its length in *len_out. */
static enum kind wide_kind(struct bytes s, size_t at, uint32_t *len_out)
{
    utf8proc_int32_t c;
    size_t left = s.len - at;
    utf8proc_ssize_t n = utf8proc_iterate(s.data + at, (utf8proc_ssize_t)(left < 4 ? left : 4), &c);
    *len_out = n > 0 ? (uint32_t)n : 1; /* An invalid UTF-8 byte counts as one character. */
    if (n <= 0) return LETTER;
    if (without_spaces(c)) return IDEOGRAPH;
    const uint32_t marks = 1u << UTF8PROC_CATEGORY_PD | 1u << UTF8PROC_CATEGORY_PS |
                           1u << UTF8PROC_CATEGORY_PE | 1u << UTF8PROC_CATEGORY_PI |
                           1u << UTF8PROC_CATEGORY_PF | 1u << UTF8PROC_CATEGORY_PO |
                           1u << UTF8PROC_CATEGORY_ZS | 1u << UTF8PROC_CATEGORY_ZL |
                           1u << UTF8PROC_CATEGORY_ZP | 1u << UTF8PROC_CATEGORY_CC;
    const uint32_t symbols = 1u << UTF8PROC_CATEGORY_SM | 1u << UTF8PROC_CATEGORY_SC |
                             1u << UTF8PROC_CATEGORY_SK | 1u << UTF8PROC_CATEGORY_SO;
    uint32_t category = 1u << utf8proc_category(c);
    /* The zero-width space and the emoji variation selectors also separate words. */
    if ((category & marks) != 0 || c == 0x200b || c == 0xfe0e || c == 0xfe0f) return MARK;
    /* Emoji that are newer than the Unicode library have no category yet. */
    if (c >= 0x1f300 && c <= 0x1faff) return SYMBOL;
    return (category & symbols) != 0 ? SYMBOL : LETTER;
}

static bool is_mark(uint8_t c)
{
    return fold_of[c] == 0;
}

/* Returns the length of the longest prefix of at most `max` bytes that ends at a character
 * boundary. */
static uint32_t cut(const uint8_t *s, size_t len, uint32_t max)
{
    if (len <= max) return (uint32_t)len;
    uint32_t n = max;
    while (n > max - 4 && (s[n] & 0xc0) == 0x80)
        n--;
    return (s[n] & 0xc0) == 0x80 ? max : n;
}

static uint32_t fold_as_unicode(struct bytes raw, uint8_t *out)
{
    /* Normalization can expand one character into 18. */
    UNINITIALIZED utf8proc_int32_t wide[WORD_BYTES_MAX * 18 + 1];
    const utf8proc_option_t how =
        UTF8PROC_STABLE | UTF8PROC_COMPOSE | UTF8PROC_COMPAT | UTF8PROC_CASEFOLD | UTF8PROC_IGNORE;
    uint32_t len = cut(raw.data, raw.len, WORD_BYTES_MAX);
    utf8proc_ssize_t n =
        utf8proc_decompose(raw.data, (utf8proc_ssize_t)len, wide, COUNT_OF(wide) - 1, how);
    if (n > 0 && n < (utf8proc_ssize_t)COUNT_OF(wide)) n = utf8proc_reencode(wide, n, how);
    if (n > 0) {
        len = cut((const uint8_t *)wide, (size_t)n, WORD_BYTES_MAX);
        memcpy(out, wide, len);
        return len;
    }
    /* The text is not UTF-8, or normalizes to nothing. Fold only its ASCII letters. */
    for (uint32_t i = 0; i < len; i++) {
        uint8_t c = raw.data[i];
        out[i] = fold_of[c] > WIDE ? fold_of[c] : c;
    }
    return len;
}

size_t text_drop_dots(uint8_t *folded, size_t len)
{
    size_t kept = 0;
    for (size_t at = 0; at < len; at++) {
        folded[kept++] = folded[at];
        if (len - at >= 3 && memcmp(folded + at, "i\xcc\x87", 3) == 0) at += 2;
    }
    return kept;
}

uint32_t word_fold(struct bytes raw, uint8_t *out)
{
    return (uint32_t)text_drop_dots(out, fold_as_unicode(raw, out));
}

bool word_is_ideograph(struct bytes word)
{
    uint32_t len;
    return word.len >= 3 && wide_kind(word, 0, &len) == IDEOGRAPH && len == word.len;
}

static bool has_another_word(const struct words *w)
{
    UNINITIALIZED struct words rest;
    struct word word;
    words_begin(&rest, bytes_view(w->source.data + w->at, w->source.len - w->at),
                WORDS_OF_QUESTION);
    return words_next(&rest, &word);
}

/* Makes a bigram of the ideograph of `len` bytes at w->at and the next one. Returns false if no
 * word begins here. */
static bool next_ideographs(struct words *w, uint32_t len, struct word *out)
{
    struct bytes s = w->source;
    size_t at = w->at;
    uint32_t second = 0;
    bool more = at + len < s.len && fold_of[s.data[at + len]] == WIDE &&
                wide_kind(s, at + len, &second) == IDEOGRAPH;
    bool ends_run = w->in_run && !more;
    w->at += len;
    w->in_run = more;
    if (ends_run && w->of == WORDS_OF_QUESTION) return false;
    if (ends_run && w->of == WORDS_OF_PHRASE && !has_another_word(w)) return false;
    if (more) len += second;
    out->text = bytes_view(w->folded, word_fold(bytes_view(s.data + at, len), w->folded));
    out->at = (uint32_t)at;
    out->len = len;
    return true;
}

void text_fold(struct bytes raw, struct buf *out)
{
    for (size_t at = 0; at < raw.len;) {
        uint8_t c = raw.data[at];
        uint32_t len = 1;
        if (fold_of[c] != WIDE) {
            buf_add_byte(out, is_mark(c) ? c : fold_of[c]);
        } else {
            uint8_t folded[WORD_BYTES_MAX];
            (void)wide_kind(raw, at, &len);
            buf_add(out, folded, fold_as_unicode(bytes_view(raw.data + at, len), folded));
        }
        at += len;
    }
}

void text_change_case(struct bytes raw, bool upper, struct buf *out)
{
    for (size_t at = 0; at < raw.len;) {
        utf8proc_int32_t c = raw.data[at];
        size_t left = raw.len - at;
        utf8proc_ssize_t n =
            c < 0x80 ? 0
                     : utf8proc_iterate(raw.data + at, (utf8proc_ssize_t)(left < 4 ? left : 4), &c);
        if (n <= 0) {
            uint8_t byte = raw.data[at++], first = upper ? 'a' : 'A';
            buf_add_byte(out, byte >= first && byte < first + 26 ? byte ^ 0x20 : byte);
            continue;
        }
        c = upper ? utf8proc_toupper(c) : utf8proc_tolower(c);
        out->len += (size_t)utf8proc_encode_char(c, buf_room(out, 4));
        at += (size_t)n;
    }
}

void text_fold_case(struct bytes raw, struct buf *out)
{
    size_t from = out->len;
    text_change_case(raw, false, out);
    /* Replace the Greek final sigma by the ordinary one. */
    for (size_t i = from; i + 1 < out->len; i++)
        if (out->data[i] == 0xcf && out->data[i + 1] == 0x82) out->data[i + 1] = 0x83;
}

/* Returns the letter without its accents, or unchanged if it has none or is neither Latin nor
 * Greek. */
static utf8proc_int32_t bare_letter(utf8proc_int32_t c)
{
    static const utf8proc_int32_t struck[][2] = {
        {0xf8, 'o'}, {0x111, 'd'}, {0x127, 'h'}, {0x131, 'i'}, {0x142, 'l'}};
    utf8proc_int32_t parts[4];
    int unused = 0;
    for (uint32_t i = 0; i < COUNT_OF(struck); i++)
        if (c == struck[i][0]) return struck[i][1];
    utf8proc_ssize_t n = utf8proc_decompose_char(c, parts, 4, UTF8PROC_DECOMPOSE, &unused);
    return n > 1 && n <= 4 && parts[0] < 0x400 ? parts[0] : c;
}

struct bytes word_without_accents(struct bytes word, const char *letters, uint8_t *out)
{
    size_t len = 0, at = 0;
    while (at < word.len && word.data[at] < 0x80)
        at++;
    if (at == word.len || word.len > WORD_BYTES_MAX) return word;
    for (at = 0; at < word.len;) {
        utf8proc_int32_t c;
        utf8proc_ssize_t n =
            utf8proc_iterate(word.data + at, (utf8proc_ssize_t)(word.len - at), &c);
        if (n <= 0) return word;
        if (c >= 0xc0 && memmem(letters, strlen(letters), word.data + at, (size_t)n) == NULL)
            c = bare_letter(c);
        /* The result is never longer than the input. */
        len += (size_t)utf8proc_encode_char(c, out + len);
        at += (size_t)n;
    }
    return bytes_view(out, len);
}

/* The slow path: reads a word with a backslash or a multi-byte character, from its start. Returns
 * false if there was only punctuation. */
static bool next_wide(struct words *w, struct word *out)
{
    UNINITIALIZED uint8_t raw[WORD_BYTES_MAX];
    uint32_t len = 0, n;
    bool wide = false, full = false;
    struct bytes s = w->source;
    size_t start = w->at, at = start;
    for (; at < s.len; at += n) {
        uint8_t c = s.data[at];
        n = 1;
        if (c == '\\') {
            if (at + 1 == s.len || !is_mark(s.data[at + 1])) continue;
            at++;
        } else if (fold_of[c] == WIDE) {
            enum kind kind = wide_kind(s, at, &n);
            if (kind == IDEOGRAPH && at == start) return next_ideographs(w, n, out);
            if (kind == SYMBOL && at == start) {
                w->at += n;
                memcpy(w->folded, s.data + at, n);
                *out = (struct word){bytes_view(w->folded, n), (uint32_t)at, n};
                return true;
            }
            if (kind != LETTER) break;
            wide = true;
        } else if (is_mark(c)) {
            break;
        }
        full = full || len + n > WORD_BYTES_MAX;
        if (full) continue;
        memcpy(raw + len, s.data + at, n);
        len += n;
    }
    w->at = at;
    if (len == 0) { /* There was only multi-byte punctuation, or a trailing backslash. */
        if (at == start && at < s.len) w->at += n;
        return false;
    }
    if (wide) {
        len = word_fold(bytes_view(raw, len), w->folded);
    } else {
        for (uint32_t i = 0; i < len; i++)
            w->folded[i] = is_mark(raw[i]) ? raw[i] : fold_of[raw[i]];
    }
    *out = (struct word){bytes_view(w->folded, len), (uint32_t)start, (uint32_t)(at - start)};
    return len != 0;
}

/* Returns the length of the leading run of ASCII letters, digits and `_`. Writes its first
 * WORD_BYTES_MAX bytes to `out`, case-folded. */
static size_t fold_run(const uint8_t *s, size_t n, uint8_t *out)
{
    size_t len = 0;
#ifdef __SSE2__
    static_assert(WORD_BYTES_MAX % 16 == 0, "a step ends with `out`");
    for (; n - len >= 16 && len < WORD_BYTES_MAX; len += 16) {
        __m128i v = _mm_loadu_si128((const __m128i *)(const void *)(s + len));
        __m128i low = _mm_or_si128(v, _mm_set1_epi8(0x20));
        __m128i letter = _mm_and_si128(_mm_cmpgt_epi8(low, _mm_set1_epi8('a' - 1)),
                                       _mm_cmplt_epi8(low, _mm_set1_epi8('z' + 1)));
        __m128i digit = _mm_and_si128(_mm_cmpgt_epi8(v, _mm_set1_epi8('0' - 1)),
                                      _mm_cmplt_epi8(v, _mm_set1_epi8('9' + 1)));
        __m128i other = _mm_or_si128(digit, _mm_cmpeq_epi8(v, _mm_set1_epi8('_')));
        __m128i folded = _mm_or_si128(_mm_and_si128(letter, low), _mm_andnot_si128(letter, v));
        _mm_storeu_si128((__m128i *)(void *)(out + len), folded);
        uint32_t ends = ~(uint32_t)_mm_movemask_epi8(_mm_or_si128(letter, other)) & 0xffff;
        if (ends != 0) return len + (uint32_t)__builtin_ctz(ends);
    }
#endif
    for (uint8_t c; len < n && (c = fold_of[s[len]]) > WIDE; len++) {
        if (likely(len < WORD_BYTES_MAX)) out[len] = c;
    }
    return len;
}

bool words_next(struct words *w, struct word *out)
{
    const uint8_t *s = w->source.data;
    size_t n = w->source.len < UINT32_MAX ? w->source.len : UINT32_MAX;
    w->source.len = n;
    for (;;) {
        size_t at = w->at;
        while (at < n && fold_of[s[at]] == 0 && s[at] != '\\')
            at++;
        w->at = at;
        if (at >= n) return false;
        size_t start = at, len = fold_run(s + at, n - at, w->folded);
        at += len;
        if (unlikely(len > WORD_BYTES_MAX)) len = WORD_BYTES_MAX;
        if (unlikely(at < n && (s[at] == '\\' || fold_of[s[at]] == WIDE))) {
            if (next_wide(w, out)) return true;
            continue;
        }
        w->at = at;
        *out = (struct word){bytes_view(w->folded, len), (uint32_t)start, (uint32_t)(at - start)};
        return true;
    }
}
