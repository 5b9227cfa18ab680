#include "engines/search/text/highlight.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "shard/base/buf.h"

static struct text *text_of(const char *value)
{
    struct text_opts opts = {
        .language = "english", .fields = 1, .weights = {1}, .k1 = 1.2, .b = 0.75};
    struct text *t = text_new(&opts);
    text_put(t, 1, 0, bytes_of(value));
    return t;
}

/* If `how` is NULL, the text is only highlighted, not summarized. */
static void expect_shown(const char *value, const struct text_term *q, const struct summary *how,
                         const char *want)
{
    struct text *t = text_of(value);
    struct highlighter *h = highlighter_new(t, q, 1);
    struct buf out;
    buf_init(&out, MEM_TEST);
    if (how == NULL) {
        highlight(h, bytes_of(value), BYTES_LIT("["), BYTES_LIT("]"), &out);
    } else {
        summarize(h, bytes_of(value), how, &out);
    }
    buf_add_byte(&out, 0);
    assert_string_equal((const char *)out.data, want);
    buf_free(&out);
    highlighter_free(h);
    text_free(t);
    assert_int_equal(mem_live_bytes(MEM_ENGINE), 0);
}

#define WORD(word) (&(struct text_term){.how = TEXT_WORD, .text = bytes_of(word), .fields = 1})

static void test_marks(void **state)
{
    (void)state;
    const char *value = "The Running man runs -- run! (RUN), café running.";
    expect_shown(value, WORD("running"), NULL,
                 "The [Running] man [runs] -- [run]! ([RUN]), café [running].");
    expect_shown(value, WORD("man"), NULL, "The Running [man] runs -- run! (RUN), café running.");
    expect_shown(value, WORD("missing"), NULL, value);
    expect_shown(value, WORD("café"), NULL, "The Running man runs -- run! (RUN), [café] running.");
    expect_shown("", WORD("x"), NULL, "");
    struct text_term phrase = {.how = TEXT_PHRASE, .text = BYTES_LIT("running man"), .fields = 1};
    expect_shown(value, &phrase, NULL, "The [Running] [man] runs -- run! (RUN), café [running].");
    struct text_term prefix = {.how = TEXT_PREFIX, .text = BYTES_LIT("ru"), .fields = 1};
    expect_shown(value, &prefix, NULL,
                 "The [Running] man [runs] -- [run]! ([RUN]), café [running].");
    expect_shown("Москва, МОСКВЫ и ещё", WORD("москва"), NULL, "[Москва], МОСКВЫ и ещё");
    expect_shown("私は東京都に住む", WORD("東京都"), NULL, "私は[東京都]に住む");
}

static void test_passages(void **state)
{
    (void)state;
    char value[2000];
    int len = 0;
    for (int i = 1; i < 100; i++)
        len += snprintf(value + len, sizeof value - (size_t)len,
                        i % 17 == 0 ? "Running fast, %d. " : "w%d ", i);
    struct summary how = {.passages = 2, .words = 5, .separator = BYTES_LIT("|")};
    expect_shown(value, WORD("running"), &how,
                 "w15 w16 Running fast, 17|w32 w33 Running fast, 34|");
    how.open = BYTES_LIT("<b>");
    how.close = BYTES_LIT("</b>");
    expect_shown(value, WORD("w1"), &how, "<b>w1</b> w2 w3|");
    expect_shown(value, WORD("w99"), &how, "w97 w98 <b>w99</b>|");
    expect_shown("nothing here", WORD("w99"), &how, "nothing here");
    /* A passage in which the query's words are adjacent outranks an earlier passage. */
    struct text_term both = {.how = TEXT_PHRASE, .text = BYTES_LIT("running w50"), .fields = 1};
    how.passages = 1;
    expect_shown(value, &both, &how, "w49 <b>w50</b> <b>Running</b> fast, 51|");
    how.words = 1;
    expect_shown(value, WORD("w20"), &how, "<b>w20</b>|");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_marks),
        cmocka_unit_test(test_passages),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
