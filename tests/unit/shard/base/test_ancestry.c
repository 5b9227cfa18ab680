#include "shard/base/ancestry.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "shard/base/rng.h"

#define MARK(era, position) ((struct ancestry_mark){era, position})

static struct ancestry a, b;

static void test_a_clone_lacks_what_the_original_did_later(void **state)
{
    (void)state;
    a = (struct ancestry){.position = 5};
    assert_int_equal(ancestry_contains(&a, MARK(7, 10)), ANCESTRY_UNKNOWN);
    ancestry_advance(&a, MARK(7, 10));
    b = a;
    ancestry_advance(&a, MARK(7, 20));
    ancestry_advance(&a, MARK(8, 25));
    ancestry_advance(&b, MARK(9, 30));
    assert_int_equal(ancestry_contains(&a, MARK(7, 20)), ANCESTRY_YES);
    assert_int_equal(ancestry_contains(&b, MARK(7, 10)), ANCESTRY_YES);
    assert_int_equal(ancestry_contains(&b, MARK(7, 11)), ANCESTRY_NO);
    assert_int_equal(ancestry_contains(&b, ancestry_head(&a)), ANCESTRY_NO);
    assert_int_equal(ancestry_contains(&a, MARK(9, 21)), ANCESTRY_NO);
    assert_int_equal(ancestry_contains(&a, MARK(6, 5)), ANCESTRY_UNKNOWN);
    assert_int_equal(ancestry_contains(&a, MARK(0, 99)), ANCESTRY_UNKNOWN);
}

static void test_a_history_never_denies_its_own_past(void **state)
{
    (void)state;
    enum { ERAS = 3 * ANCESTRY_ERAS_MAX };
    struct buf text = {.tag = MEM_TEST};
    a = (struct ancestry){.position = 0};
    for (uint64_t era = 1; era <= ERAS; era++)
        ancestry_advance(&a, MARK(era, era / 2));
    ancestry_format(&a, 10, &text);
    ancestry_parse(buf_bytes(&text), &b);
    assert_int_equal(b.count, 10);
    for (uint64_t era = 1; era <= ERAS; era++) {
        assert_int_equal(ancestry_contains(&a, MARK(era, era / 2)),
                         era > ERAS - a.count ? ANCESTRY_YES : ANCESTRY_UNKNOWN);
        assert_int_equal(ancestry_contains(&b, MARK(era, era / 2)),
                         era > ERAS - 10 ? ANCESTRY_YES : ANCESTRY_UNKNOWN);
    }
    buf_free(&text);
}

static void test_any_text_gives_a_history_in_order_or_none(void **state)
{
    (void)state;
    struct rng rng;
    char text[12];
    rng_seed(&rng, 1);
    for (uint32_t i = 0; i < 100000; i++) {
        for (size_t k = 0; k < sizeof text; k++)
            text[k] = k % 2 == 0 ? "0123x"[rng_below(&rng, 5)] : "-,"[rng_below(&rng, 2)];
        ancestry_parse(bytes_view(text, rng_below(&rng, sizeof text + 1)), &a);
        for (uint32_t k = 0; k < a.count; k++)
            assert_true(a.eras[k].era != 0 &&
                        a.eras[k].position <=
                            (k + 1 < a.count ? a.eras[k + 1].position : a.position));
    }
    ancestry_parse(BYTES_LIT("7-0,9-10"), &a); /* The head is cut off. */
    assert_int_equal(a.count, 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_clone_lacks_what_the_original_did_later),
        cmocka_unit_test(test_a_history_never_denies_its_own_past),
        cmocka_unit_test(test_any_text_gives_a_history_in_order_or_none),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
