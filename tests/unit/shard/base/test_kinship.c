#include "shard/base/kinship.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "shard/base/slot.h"

#define LONG "0123456789012345678901234567890123456789012345678901234567"

static void test_a_family_is_the_narrowest_rule_for_its_keys(void **state)
{
    static const char *const rows[][4] = {
        {"bull:mail:", "bull:mail:wait", "bull:mail:17", "bull:mail:id"},
        {"rq:", "rq:job:1", "rq:jobs", "rq:queue:a"},
        {"app:", "app:wait", "app:work", "app:won"},
        {"queue", "queues", "queue:a", "queue:b"},
        {"{unacked}_", "unacked", "unacked_index", "unacked_mutex"},
        {"{jobs}\\x06",
         "jobs\x06"
         "3",
         "jobs",
         "jobs\x06"
         "6"},
        {"{" LONG "}\\x20", LONG " a", LONG " b", LONG},
        {"", "ab", "ac", "ad"},
        {"", "job:a", "job:{a}", "job:b"},
    };
    static struct tag_rules rules;
    (void)state;
    for (size_t row = 0; row < COUNT_OF(rows); row++) {
        for (size_t first = 0; first < 3; first++) {
            struct kinship k = {.keys = 0};
            for (size_t i = 0; i < 3; i++)
                kinship_add(&k, bytes_of(rows[row][1 + (first + i) % 3]));
            struct rule_text name = kinship_family(&k);
            assert_true(bytes_equal(rule_bytes(&name), bytes_of(rows[row][0])));
        }
        assert_true(tag_rules_parse(bytes_of(rows[row][0]), &rules));
        for (size_t i = 2; i < 4 && rules.len > 0; i++)
            assert_int_equal(slot_by_rules(&rules, bytes_of(rows[row][i])),
                             slot_by_rules(&rules, bytes_of(rows[row][1])));
    }
}

static void test_a_rule_with_braces_leaves_other_keys_alone(void **state)
{
    static const char *const others[] = {"jobs", "jobs-result:1", "job", "jobs:{a}", "Jobs:a", ""};
    static const char *const bad[] = {"{a}",     "{}:",      "{a}::", "{a*b}:", "{a}*",
                                      "{a}\\x0", "{a}\\x0G", "a{b}:", "{a",     "{" LONG "0123}:"};
    static struct tag_rules rules;
    (void)state;
    assert_true(tag_rules_parse(BYTES_LIT("{jobs}:"), &rules));
    assert_int_equal(tag_rules_match(&rules, BYTES_LIT("jobs:a")).tag.len, 4);
    for (size_t i = 0; i < COUNT_OF(others); i++)
        assert_int_equal(tag_rules_match(&rules, bytes_of(others[i])).rule.reach, 0);
    for (size_t i = 0; i < COUNT_OF(bad); i++)
        assert_false(tag_rules_parse(bytes_of(bad[i]), &rules));
    assert_true(rule_includes(BYTES_LIT("{jobs}:"), BYTES_LIT("jobs:")));
    assert_true(rule_includes(BYTES_LIT("job"), BYTES_LIT("{jobs}:")));
    assert_false(rule_includes(BYTES_LIT("jobs:"), BYTES_LIT("{jobs}:")));
}

static uint16_t slot_under(const char *stored, const char *key)
{
    static struct tag_rules rules;
    assert_true(tag_rules_parse(bytes_of(stored), &rules));
    assert_true(bytes_equal(tag_rules_text(&rules), bytes_of(stored)));
    return slot_by_rules(&rules, bytes_of(key));
}

static void test_what_a_rule_hashes(void **state)
{
    static const char *const rows[][3] = {
        {"}shop:", "shop:map", "shop:"},
        {"}shop:", "timeouts:{shop:map}", "shop:"},
        {"shop:", "timeouts:{shop:map}", "shop:map"},
        {"shop: }shop", "{shop:map}", "shop:map"},
        {"}shop:", "shop:{own}", "own"},
        {"}s:*:", "s:17:log", "s:17:"},
        {"}s:*:", "s:17", "s:17:"},
        {"s:*:", "s:17", "s:17"},
        {"}s:*:log", "s:17", "s:17"},
        {"}log:{*}", "log:17", "17"},
        {"}log:{*}", "log:17:old", "log:17:old"},
        {"}log:{*}", "log:", "log:"},
        {"}s:{*}:", "s:17", "17"},
        {"}s:{*}:", "s::", "s::"},
        {"}t:*:{*}_log", "t:a:17_logs", "17"},
        {"}{*}:inbox", "ann:inbox", "ann"},
        {"}1", RESERVED_PREFIX "{12}", "12"},
    };
    static const char *const bad[] = {"a{*}{*}", "a{*}*:", "a*{*}", "{*}:{*}", "}", "}16385}a"};
    static struct tag_rules rules;
    (void)state;
    for (size_t i = 0; i < COUNT_OF(rows); i++)
        assert_int_equal(slot_under(rows[i][0], rows[i][1]), slot_of_name(bytes_of(rows[i][2])));
    for (size_t i = 0; i < COUNT_OF(bad); i++)
        assert_false(tag_rules_parse(bytes_of(bad[i]), &rules));
}

static void test_each_step_of_a_change_moves_a_key_at_most_once(void **state)
{
    static struct tag_rules now, next, goal;
    uint32_t moves[200] = {0}, steps = 0;
    (void)state;
    assert_true(tag_rules_parse(BYTES_LIT("a: kept:"), &now));
    assert_true(tag_rules_parse(BYTES_LIT("kept: }b:"), &goal));
    for (; !tag_rules_equal(&now, &goal); now = next, steps++) {
        next = now;
        assert_true(tag_rules_approach(&next, &goal, SLOT_COUNT / 5 + 1));
        for (uint32_t n = 0; n < COUNT_OF(moves); n++) {
            const char text[] = {(char)('a' + n % 2), ':', (char)('0' + n / 20),
                                 (char)('a' + n % 20)};
            struct bytes key = bytes_view(text, sizeof text);
            moves[n] += slot_by_rules(&now, key) != slot_by_rules(&next, key);
        }
    }
    assert_int_equal(steps, 5);
    for (uint32_t n = 0; n < COUNT_OF(moves); n++)
        assert_int_equal(moves[n], 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_family_is_the_narrowest_rule_for_its_keys),
        cmocka_unit_test(test_what_a_rule_hashes),
        cmocka_unit_test(test_each_step_of_a_change_moves_a_key_at_most_once),
        cmocka_unit_test(test_a_rule_with_braces_leaves_other_keys_alone),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
