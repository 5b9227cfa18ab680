#include "engines/search/text/pattern.h"

#include "engines/search/text/words.h"
#include "shard/base/assert.h"
#include "shard/base/mem.h"

static bool is_continuation(uint8_t byte)
{
    return (byte & 0xc0) == 0x80;
}

/* Returns the length of the character at `at`, which is at least 1. */
static uint32_t step(struct bytes s, size_t at)
{
    size_t n = 1;
    while (at + n < s.len && n < 4 && is_continuation(s.data[at + n]))
        n++;
    return (uint32_t)n;
}

/* Wildcard matching. On a mismatch it backtracks to the last `*`, which then takes one more
 * character. That needs no extra memory, and at most |pattern| · |word| steps. */
bool pattern_matches(struct bytes pattern, struct bytes word)
{
    size_t p = 0, w = 0, star = SIZE_MAX, star_word = 0;
    while (w < word.len) {
        uint8_t c = p < pattern.len ? pattern.data[p] : 0;
        if (p < pattern.len && c == '*') {
            star = ++p;
            star_word = w;
            continue;
        }
        bool escaped = c == '\\' && p + 1 < pattern.len;
        if (p < pattern.len && c == '?') {
            w += step(word, w);
            p++;
        } else if (p < pattern.len && pattern.data[p + escaped] == word.data[w]) {
            w++;
            p += 1u + escaped;
        } else if (star != SIZE_MAX) {
            star_word += step(word, star_word);
            w = star_word;
            p = star;
        } else {
            return false;
        }
    }
    while (p < pattern.len && pattern.data[p] == '*')
        p++;
    return p == pattern.len;
}

/* A banded Levenshtein matrix, with one row per character of the word. A row holds the edit
 * distances between the word so far and each prefix of `like`. Cells whose two lengths differ by
 * more than the allowed distance are not computed; those next to the band hold FAR. */
#define FAR 100u
struct fuzzy {
    uint32_t distance, chars, rows;
    uint32_t like[WORD_BYTES_MAX]; /* Each character's bytes, from the highest byte down. */
    /* The prefix of the previous word that the computed rows cover, and room for a character. */
    uint8_t word[WORD_BYTES_MAX + sizeof(uint32_t)];
    /* The offset in `word` at which each row's character ends. */
    uint32_t ends[WORD_BYTES_MAX + 1];
    uint8_t cells[]; /* Each row has chars + 2 cells. */
};

static uint32_t take_char(struct bytes s, size_t *at)
{
    uint32_t c = 0;
    for (uint32_t i = 0, n = step(s, *at); i < n; i++)
        c |= (uint32_t)s.data[(*at)++] << (24 - 8 * i);
    return c;
}

static size_t fuzzy_bytes(uint32_t chars, uint32_t distance)
{
    return sizeof(struct fuzzy) + (size_t)(chars + distance + 2) * (chars + 2);
}

struct fuzzy *fuzzy_new(struct bytes like, uint32_t distance)
{
    assert(like.len <= WORD_BYTES_MAX);
    assert(distance <= FUZZY_DISTANCE_MAX);
    uint32_t chars = 0;
    for (size_t at = 0; at < like.len; at += step(like, at))
        chars++;
    struct fuzzy *f = mem_zalloc(MEM_EXEC, fuzzy_bytes(chars, distance));
    f->distance = distance;
    f->chars = chars;
    size_t at = 0;
    for (uint32_t i = 0; i < chars; i++)
        f->like[i] = take_char(like, &at);
    for (uint32_t i = 0; i <= chars + 1; i++)
        f->cells[i] = (uint8_t)(i <= distance ? i : FAR);
    return f;
}

void fuzzy_free(struct fuzzy *f)
{
    mem_free(MEM_EXEC, f, fuzzy_bytes(f->chars, f->distance));
}

/* Computes row n from the row above it, for the word's n-th character `c`. Returns the row's lowest
 * distance. */
static uint32_t make_row(const struct fuzzy *f, uint32_t n, const uint8_t *above, uint8_t *row,
                         uint32_t c)
{
    uint32_t k = f->distance, last = n + k < f->chars ? n + k : f->chars;
    uint32_t first = n > k ? n - k : 1, left = n <= k ? n : FAR, least = left;
    row[first - 1] = (uint8_t)left;
    for (uint32_t i = first; i <= last; i++) {
        uint32_t d = above[i - 1] + (uint32_t)(f->like[i - 1] != c);
        if (above[i] + 1u < d) d = above[i] + 1u;
        if (left + 1 < d) d = left + 1;
        if (d < least) least = d;
        row[i] = (uint8_t)d;
        left = d;
    }
    row[last + 1] = FAR;
    return least;
}

/* Returns the number of computed rows that hold for this word too. */
static uint32_t shared_rows(const struct fuzzy *f, struct bytes word)
{
    uint32_t same = 0, rows = 0;
    while (same < word.len && same < f->ends[f->rows] && word.data[same] == f->word[same])
        same++;
    /* The last common byte may belong to a character that is longer in this word. */
    if (same > 0 && same < word.len && is_continuation(word.data[same])) same--;
    while (rows < f->rows && f->ends[rows + 1] <= same)
        rows++;
    return rows;
}

bool fuzzy_matches(struct fuzzy *f, struct bytes word)
{
    assert(word.len <= WORD_BYTES_MAX);
    uint32_t rows = shared_rows(f, word), width = f->chars + 2;
    for (size_t at = f->ends[rows]; at < word.len; rows++) {
        uint32_t c = take_char(word, &at);
        uint8_t *above = f->cells + (size_t)rows * width;
        if (make_row(f, rows + 1, above, above + width, c) > f->distance) break;
        f->ends[rows + 1] = (uint32_t)at;
    }
    f->rows = rows;
    memcpy(f->word, word.data, f->ends[rows]);
    if (f->ends[rows] < word.len || rows + f->distance < f->chars) return false;
    return f->cells[(size_t)rows * width + f->chars] <= f->distance;
}

/* The word failed at the character after the computed rows, so their prefix has used up all edits.
 * Only a character of `like` that follows a cell within the distance can continue that prefix. This
 * returns the prefix with the next such character. */
struct bytes fuzzy_next(struct fuzzy *f, struct bytes word)
{
    uint32_t n = f->rows, k = f->distance, len = f->ends[n];
    size_t at = len;
    if (at == word.len || is_continuation(word.data[at])) return BYTES_LIT("");
    /* Do not pass the continuation bytes, which would change the prefix's last character. */
    uint32_t next = word.data[at] < 0x80 ? 0x80u << 24 : 0xffu << 24, failed = take_char(word, &at);
    const uint8_t *row = f->cells + (size_t)n * (f->chars + 2);
    for (uint32_t i = n > k ? n - k : 0; i <= n + k && i < f->chars; i++) {
        /* A character that is a prefix of the failed one also begins some later words. */
        uint32_t c = f->like[i], unused = (uint32_t)__builtin_ctz(c | 1u << 24) / 8 * 8;
        if (row[i] <= k && c >> unused >= failed >> unused && c < next) next = c;
    }
    do
        f->word[len++] = (uint8_t)(next >> 24);
    while ((next <<= 8) != 0);
    return bytes_view(f->word, len);
}
