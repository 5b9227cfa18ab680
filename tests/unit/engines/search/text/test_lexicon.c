/* Tests ordered iteration and pattern matching in the lexicon, against a sorted array and simple
 * reference matchers. */
#include "engines/search/text/lexicon.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "engines/search/text/pattern.h"
#include "shard/base/mem.h"
#include "shard/base/rng.h"
#include "tests/lib/draws.h"

enum { WORDS_MAX = 4000 };
struct entry {
    uint8_t len, text[40];
};
static struct entry model[WORDS_MAX];
static uint32_t model_count;

static struct bytes text_of(const struct entry *e)
{
    return bytes_view(e->text, e->len);
}

/* Generates a random word from a small alphabet, so that words share prefixes. Some letters take
 * two bytes, and some bytes are no valid UTF-8. */
static struct entry draw(struct rng *rng)
{
    static const char *const letters[] = {"a", "b", "c", "é", "ß", "\xff", "\x01", "\x80", "\xc3"};
    struct entry e = {.len = 0};
    for (uint64_t n = 1 + rng_below(rng, rng_below(rng, 10) == 0 ? 18 : 7); n != 0; n--) {
        const char *letter = letters[rng_below(rng, COUNT_OF(letters))];
        memcpy(e.text + e.len, letter, strlen(letter));
        e.len = (uint8_t)(e.len + strlen(letter));
    }
    return e;
}

static uint32_t place_of(struct bytes word)
{
    uint32_t low = 0, high = model_count;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (bytes_compare(text_of(&model[middle]), word) < 0) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    return low;
}

static void change(struct lexicon *l, const struct entry *e, bool shrinks)
{
    uint32_t at = place_of(text_of(e));
    if (at < model_count && bytes_equal(text_of(&model[at]), text_of(e))) {
        lexicon_remove(l, text_of(e));
        model_count--;
        memmove(model + at, model + at + 1, (model_count - at) * sizeof *model);
    } else if (!shrinks && model_count < WORDS_MAX) {
        lexicon_add(l, text_of(e), l);
        memmove(model + at + 1, model + at, (model_count - at) * sizeof *model);
        model[at] = *e;
        model_count++;
    }
}

static void compare(const struct lexicon *l, struct rng *rng)
{
    struct entry from = draw(rng), part = draw(rng);
    struct lexicon_cursor c;
    struct bytes word;
    uint32_t at = place_of(text_of(&from));
    lexicon_seek(l, text_of(&from), &c);
    for (; lexicon_next(&c, &word) != NULL; at++) {
        assert_true(at < model_count);
        assert_true(bytes_equal(word, text_of(&model[at])));
    }
    assert_int_equal(at, model_count);
    lexicon_seek(l, text_of(&from), &c);
    lexicon_skip_to(&c, text_of(&part));
    at = place_of(text_of(bytes_compare(text_of(&part), text_of(&from)) > 0 ? &part : &from));
    assert_int_equal(lexicon_next(&c, &word) != NULL, at < model_count);
    assert_true(at == model_count || bytes_equal(word, text_of(&model[at])));
    part.len = (uint8_t)(part.len > 3 ? 3 : part.len);
    lexicon_seek(l, BYTES_LIT(""), &c);
    at = 0;
    while (lexicon_next_with(&c, text_of(&part), &word) != NULL) {
        while (memmem(model[at].text, model[at].len, part.text, part.len) == NULL)
            assert_true(++at < model_count);
        assert_true(bytes_equal(word, text_of(&model[at++])));
    }
    for (; at < model_count; at++)
        assert_null(memmem(model[at].text, model[at].len, part.text, part.len));
}

static void test_order(void **state)
{
    (void)state;
    struct rng rng;
    rng_seed(&rng, 1);
    struct lexicon l = {.roots = NULL};
    for (uint32_t round = 0; round < draws_usual_or_full(45, 400); round++) {
        bool shrinks = round % 40 >= 30;
        for (uint32_t i = 0; i < 300; i++) {
            struct entry e = draw(&rng);
            if (shrinks && model_count != 0) e = model[rng_below(&rng, model_count)];
            change(&l, &e, shrinks);
        }
        compare(&l, &rng);
    }
    while (model_count != 0) {
        struct entry e = model[model_count / 2];
        change(&l, &e, true);
    }
    assert_int_equal(l.count, 0);
    lexicon_free(&l);
    assert_int_equal(mem_live_bytes(MEM_ENGINE), 0);
}

/* ---- Fuzzy matching, against an edit distance over characters computed with the full table */

static uint32_t split(const struct entry *e, uint64_t *out)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < e->len;) {
        out[count] = 0x100u | e->text[i++]; /* The top bit keeps a leading zero byte. */
        for (uint32_t n = 1; n < 4 && i < e->len && (e->text[i] & 0xc0) == 0x80; n++)
            out[count] = out[count] << 8 | e->text[i++];
        count++;
    }
    return count;
}

static uint32_t distance(const struct entry *a, const struct entry *b)
{
    uint64_t x[40], y[40];
    uint32_t d[41][41], n = split(a, x), m = split(b, y);
    for (uint32_t i = 0; i <= n; i++) {
        for (uint32_t k = 0; k <= m; k++) {
            if (i == 0 || k == 0) {
                d[i][k] = i + k;
                continue;
            }
            d[i][k] = d[i - 1][k - 1] + (x[i - 1] != y[k - 1]);
            if (d[i - 1][k] + 1 < d[i][k]) d[i][k] = d[i - 1][k] + 1;
            if (d[i][k - 1] + 1 < d[i][k]) d[i][k] = d[i][k - 1] + 1;
        }
    }
    return d[n][m];
}

static void test_fuzzy(void **state)
{
    (void)state;
    struct rng rng;
    rng_seed(&rng, 2);
    for (uint32_t round = 0; round < draws_of(1000); round++) {
        struct entry like = draw(&rng), word = draw(&rng);
        uint32_t most = 1 + (uint32_t)rng_below(&rng, FUZZY_DISTANCE_MAX);
        struct fuzzy *f = fuzzy_new(text_of(&like), most);
        for (uint32_t i = 0; i < 30; i++) {
            assert_int_equal(fuzzy_matches(f, text_of(&word)), distance(&like, &word) <= most);
            struct entry next = draw(&rng); /* Most words share their prefix, as sorted words do. */
            uint32_t same = (uint32_t)rng_below(&rng, word.len + 1u);
            if (same + next.len > sizeof word.text) same = 0;
            memcpy(word.text + same, next.text, next.len);
            word.len = (uint8_t)(same + next.len);
        }
        fuzzy_free(f);
    }
}

/* Finds the words near `like` by jumps, checks them against all words, and returns how many words
 * it has looked at. */
static uint32_t jump_through(const struct lexicon *l, const struct entry *like, uint32_t most)
{
    struct fuzzy *f = fuzzy_new(text_of(like), most);
    struct lexicon_cursor c;
    struct bytes word;
    uint32_t at = 0, seen = 0;
    lexicon_seek(l, BYTES_LIT(""), &c);
    for (; lexicon_next(&c, &word) != NULL; seen++) {
        for (; !bytes_equal(word, text_of(&model[at])); at++)
            assert_true(distance(like, &model[at]) > most);
        assert_int_equal(fuzzy_matches(f, word), distance(like, &model[at++]) <= most);
        lexicon_skip_to(&c, fuzzy_next(f, word));
    }
    for (; at < model_count; at++)
        assert_true(distance(like, &model[at]) > most);
    fuzzy_free(f);
    return seen;
}

static void test_fuzzy_jumps(void **state)
{
    (void)state;
    struct rng rng;
    rng_seed(&rng, 4);
    struct lexicon l = {.roots = NULL};
    while (model_count < WORDS_MAX) {
        struct entry e = draw(&rng);
        if (rng_below(&rng, 8) == 0) e.text[rng_below(&rng, e.len)] = 0;
        change(&l, &e, false);
    }
    for (uint32_t round = 0; round < draws_of(100); round++) {
        struct entry like = round % 2 == 0 ? draw(&rng) : model[rng_below(&rng, model_count)];
        (void)jump_through(&l, &like, (uint32_t)rng_below(&rng, FUZZY_DISTANCE_MAX + 1));
    }
    assert_in_range(jump_through(&l, &(struct entry){6, "abcabc"}, 1), 1, WORDS_MAX / 3);
    model_count = 0;
    lexicon_free(&l);
}

static void test_wildcards(void **state)
{
    (void)state;
    static const struct {
        const char *pattern, *word;
        bool is;
    } cases[] = {
        {"", "", true},           {"", "a", false},       {"*", "", true},
        {"*", "abc", true},       {"?", "é", true},       {"??", "é", false},
        {"h?llo", "hello", true}, {"h*o", "hello", true}, {"h*x", "hello", false},
        {"*l*", "hello", true},   {"a\\*b", "a*b", true}, {"a\\*b", "axb", false},
        {"*aab", "aaaab", true},  {"?*?", "a", false},    {"?*?", "ab", true},
        {"a\\", "a\\", true},
    };
    for (uint32_t i = 0; i < COUNT_OF(cases); i++)
        assert_int_equal(pattern_matches(bytes_of(cases[i].pattern), bytes_of(cases[i].word)),
                         cases[i].is);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_order),
        cmocka_unit_test(test_fuzzy),
        cmocka_unit_test(test_fuzzy_jumps),
        cmocka_unit_test(test_wildcards),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
