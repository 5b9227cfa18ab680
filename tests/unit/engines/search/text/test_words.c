/* Tests how text is split into words, in the supported scripts and languages. */
#include "engines/search/text/words.h"

#include <ctype.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "engines/search/text/text_priv.h"
#include "shard/base/rng.h"
#include "tests/lib/draws.h"

static const char *words_of(const char *text, enum words_of of)
{
    static char out[4096];
    struct words words;
    struct word word;
    size_t len = 0;
    out[0] = 0;
    words_begin(&words, bytes_of(text), of);
    while (words_next(&words, &word)) {
        assert_in_range(word.at + word.len, 1, strlen(text));
        len += (size_t)snprintf(out + len, sizeof out - len, "%s%.*s", len == 0 ? "" : "|",
                                (int)word.text.len, (const char *)word.text.data);
    }
    return out;
}

static void expect_words(const char *text, const char *words)
{
    assert_string_equal(words_of(text, WORDS_OF_DOCUMENT), words);
}

static void test_marks(void **state)
{
    (void)state;
    expect_words("", "");
    expect_words(" \t\n.,;", "");
    expect_words("Hello, World!", "hello|world");
    expect_words("line\nline\r\nline", "line|line|line");
    expect_words("a,b.c<d>e{f}g[h]i\"j'k:l;m!n@o#p$q%r^s&t*u(v)w-x+y=z~A/B|C?D`E",
                 "a|b|c|d|e|f|g|h|i|j|k|l|m|n|o|p|q|r|s|t|u|v|w|x|y|z|a|b|c|d|e");
    expect_words("snake_case a1b2 10.5", "snake_case|a1b2|10|5");
    expect_words("foo\\-bar foo-bar", "foo-bar|foo|bar");
    expect_words("a\\b a\\\\b \\", "ab|a\\b");
    expect_words("\\-x y\\- \\", "-x|y-");
}

static void test_unicode(void **state)
{
    (void)state;
    expect_words("Straße ÉCOLE ＦＵＬＬ ﬁn", "strasse|école|full|fin");
    expect_words("e\xcc\x81", "é"); /* The accent is composed with its letter. */
    expect_words("«Привет», мир… “quoted”", "привет|мир|quoted");
    expect_words("a\xc2\xa0"
                 "b it’s",
                 "a|b|it|s");
    expect_words("ΣΊΣΥΦΟΣ", "σίσυφοσ");
    /* Bytes that are not UTF-8 stay unchanged. */
    expect_words("caf\xe9 CAF\xc9", "caf\xe9|caf\xc9");
}

static void test_without_spaces(void **state)
{
    (void)state;
    expect_words("東京都庁", "東京|京都|都庁|庁");
    expect_words("東京、都", "東京|京|都");
    expect_words("the東京Tower", "the|東京|京|tower");
    assert_string_equal(words_of("東京都", WORDS_OF_QUESTION), "東京|京都");
    assert_string_equal(words_of("都", WORDS_OF_QUESTION), "都");
    expect_words("한국어 검색", "한국어|검색");
}

static void test_long(void **state)
{
    (void)state;
    char text[400];
    memset(text, 'X', 300);
    memcpy(text + 300, " b", 3);
    const char *words = words_of(text, WORDS_OF_DOCUMENT);
    assert_int_equal(strlen(words), WORD_BYTES_MAX + 2);
    /* Each character has three bytes, and none may be cut in two. */
    for (uint32_t i = 0; i < 300; i += 3)
        memcpy(text + i, "กขค", 3);
    assert_int_equal(strlen(words_of(text, WORDS_OF_DOCUMENT)), WORD_BYTES_MAX / 3 * 3 + 2);
}

static void test_stems(void **state)
{
    (void)state;
    static const char *const golden[][3] = {
        {"arabic", "كتابها", "كتاب"},
        {"armenian", "արևելյան", "արևելյ"},
        {"catalan", "llibres", "llibr"},
        {"danish", "bøgerne", "bøg"},
        {"dutch", "lichamelijke", "licham"},
        {"english", "connections", "connect"},
        {"finnish", "taloissa", "talo"},
        {"french", "continuellement", "continuel"},
        {"german", "häuser", "haus"},
        {"greek", "βιβλία", "βιβλ"},
        {"basque", "etxeetan", "etxe"},
        {"hindi", "किताबों", "किताब"},
        {"nepali", "किताबहरु", "किताब"},
        {"serbian", "књигама", "knjig"},
        {"tamil", "புத்தகங்கள்", "புத்தகம்"},
        {"yiddish", "ביכער", "ביכ"},
        {"hungarian", "házakban", "haz"},
        {"indonesian", "membaca", "baca"},
        {"irish", "leabhair", "leabhair"},
        {"italian", "abbandonata", "abbandon"},
        {"lithuanian", "knygos", "knyg"},
        {"norwegian", "havnedistriktene", "havnedistrikt"},
        {"portuguese", "quilométricas", "quilometr"},
        {"romanian", "copiilor", "cop"},
        {"russian", "книгами", "книг"},
        {"spanish", "chicas", "chic"},
        {"swedish", "klostren", "klostr"},
        {"turkish", "kitaplar", "kitap"},
        {"chinese", "books", "books"},
    };
    for (size_t i = 0; i < COUNT_OF(golden); i++) {
        assert_true(text_knows_language(bytes_of(golden[i][0])));
        struct text_opts opts = {.language = golden[i][0], .fields = 1};
        struct text *t = text_new(&opts);
        struct bytes stem = text__stem(t, t->language, bytes_of(golden[i][1]));
        if (!bytes_equal(stem, bytes_of(golden[i][2])))
            fail_msg("%s: %s becomes %.*s, not %s", golden[i][0], golden[i][1], (int)stem.len,
                     (const char *)stem.data, golden[i][2]);
        text_free(t);
    }
    assert_true(text_knows_language(BYTES_LIT("German")));
    assert_false(text_knows_language(BYTES_LIT("klingon")));
}

/* For any input, the words must follow each other in the text, and folding a word twice must change
 * nothing. */
static void test_any_bytes(void **state)
{
    (void)state;
    static const char *const pieces[] = {"a",        "Zz", " ",        "\\", "-",    "é",
                                         "東",       "京", "、",       "ﷺ",  "\xff", "\xe3\x81",
                                         "\xf0\x9f", "😀", "\xc2\xad", "İ",  "_",    "9"};
    struct rng rng;
    rng_seed(&rng, 1);
    for (uint32_t round = 0; round < draws_of(40000); round++) {
        char text[600];
        uint32_t len = 0;
        for (uint64_t n = rng_below(&rng, 60); n != 0; n--) {
            const char *piece = pieces[rng_below(&rng, COUNT_OF(pieces))];
            memcpy(text + len, piece, strlen(piece));
            len += (uint32_t)strlen(piece);
        }
        /* The exact size lets ASan catch a read past the end. */
        uint8_t *exact = mem_alloc(MEM_TEST, len + 1u);
        memcpy(exact, text, len);
        exact = mem_resize(MEM_TEST, exact, len + 1u, len == 0 ? 1 : len);
        struct words words;
        struct word word;
        uint32_t at = 0;
        words_begin(&words, bytes_view(exact, len), (enum words_of)(round % 2));
        while (words_next(&words, &word)) {
            assert_true(word.at >= at);
            assert_true(word.at + word.len <= len);
            assert_in_range(word.text.len, 1, WORD_BYTES_MAX);
            at = word.at + 1;
            uint8_t again[WORD_BYTES_MAX];
            uint32_t again_len = word_fold(word.text, again);
            assert_true(bytes_equal(bytes_view(again, again_len), word.text));
        }
        mem_free(MEM_TEST, exact, len == 0 ? 1 : len);
    }
}

/* Compares the splitting of ASCII text, with words of any length, against a simple byte-by-byte
 * loop. */
static void test_ascii(void **state)
{
    (void)state;
    struct rng rng;
    rng_seed(&rng, 2);
    for (uint32_t round = 0; round < draws_of(40000); round++) {
        uint8_t text[300];
        uint32_t len = (uint32_t)rng_below(&rng, sizeof text),
                 seldom = 2 + (uint32_t)rng_below(&rng, 60);
        for (uint32_t i = 0; i < len; i++) {
            text[i] = (uint8_t)"azAZ09_mM5"[rng_below(&rng, 10)];
            if (rng_below(&rng, seldom) == 0) text[i] = (uint8_t)rng_below(&rng, 127);
            if (text[i] == '\\') text[i] = '@';
        }
        struct words words;
        struct word word;
        uint32_t at = 0;
        words_begin(&words, bytes_view(text, len), WORDS_OF_DOCUMENT);
        while (words_next(&words, &word)) {
            while (!isalnum(text[at]) && text[at] != '_')
                at++;
            assert_int_equal(word.at, at);
            for (uint32_t i = 0; i < word.text.len; i++)
                assert_int_equal(word.text.data[i], tolower(text[at + i]));
            while (at < len && (isalnum(text[at]) || text[at] == '_'))
                at++;
            assert_int_equal(word.at + word.len, at);
            assert_int_equal(word.text.len, word.len < WORD_BYTES_MAX ? word.len : WORD_BYTES_MAX);
        }
        while (at < len)
            assert_false(isalnum(text[at++]));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_marks),          cmocka_unit_test(test_unicode),
        cmocka_unit_test(test_without_spaces), cmocka_unit_test(test_long),
        cmocka_unit_test(test_stems),          cmocka_unit_test(test_any_bytes),
        cmocka_unit_test(test_ascii),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
