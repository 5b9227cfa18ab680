/* Tests the parsing of backup manifests, which come from a store that others may have written
 * to. */
#include "cli/backup/manifest.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "cli/cli.h"
#include "shard/base/xxh3.h"

#define FIXTURE "tests/fixtures/backup-v1/20261226T102311.662Z-0905/BACKUP"

static bool parses(struct bytes text)
{
    struct manifest m;
    struct buf again = {.tag = MEM_TEST};
    manifest_init(&m);
    bool ok = manifest_parse(&text, &m) == NULL;
    if (ok) manifest_format(&m, &again);
    buf_free(&again);
    manifest_free(&m);
    return ok;
}

static void test_a_manifest_that_is_cut_or_changed_is_refused(void **state)
{
    (void)state;
    struct buf text = {.tag = MEM_TEST};
    buf_add_bytes(&text, bytes_of(cli_read_file(FIXTURE)));
    assert_true(parses(buf_bytes(&text)));
    for (size_t at = 0; at + 1 < text.len; at++) {
        assert_false(parses(bytes_view(text.data, at)));
        text.data[at] ^= 1;
        assert_false(parses(buf_bytes(&text)));
        text.data[at] ^= 1;
    }
    buf_free(&text);
}

/* Parses nonsense that has a valid checksum. The sanitizers detect any harm. */
static void test_nonsense_with_a_right_sum_does_no_harm(void **state)
{
    (void)state;
    static const char *const pieces[] = {
        "", " ", "\n", "-", "/../", "99999999999999999999999", "\npart "};
    const char *whole = cli_read_file(FIXTURE);
    size_t len = (size_t)(strstr(whole, "\nsum ") + 1 - whole);
    struct buf text = {.tag = MEM_TEST};
    for (size_t at = 0; at + 1 < len; at++) {
        for (size_t i = 0; i < 2 * COUNT_OF(pieces); i++) {
            text.len = 0;
            buf_add(&text, whole, at);
            for (int times = i % 2 ? 100 : 1; times > 0; times--)
                buf_add_bytes(&text, bytes_of(pieces[i / 2]));
            buf_add(&text, whole + at + 1, len - at - 1);
            buf_addf(&text, "sum %llu\n", (unsigned long long)xxh3(buf_bytes(&text)));
            (void)parses(buf_bytes(&text));
        }
    }
    buf_free(&text);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_manifest_that_is_cut_or_changed_is_refused),
        cmocka_unit_test(test_nonsense_with_a_right_sum_does_no_harm),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
