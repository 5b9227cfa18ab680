#include "shard/base/memory/veto.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"

#define TENANT 7u
#define TOO_MUCH ((size_t)5 * ACCOUNT_LIMIT_MIN_BYTES)

static bool is_granted(enum mem_tag tag, size_t bytes)
{
    void *p = mem_try_alloc(tag, bytes);
    mem_free(tag, p, bytes);
    return p != NULL;
}

static void test_only_working_memory_is_refused_and_only_until_the_veto_is_lifted(void **state)
{
    (void)state;
    veto_begin(TENANT);
    assert_true(is_granted(MEM_EXEC, ACCOUNT_LIMIT_MIN_BYTES));
    assert_true(is_granted(MEM_DATA, TOO_MUCH));
    assert_null(veto_error());
    assert_false(is_granted(MEM_EXEC, TOO_MUCH));
    assert_non_null(veto_error());
    uint32_t tags = veto_lift();
    assert_true(is_granted(MEM_EXEC, TOO_MUCH));
    veto_resume(tags);
    assert_false(is_granted(MEM_EXEC, 1));
    veto_end();
    assert_true(is_granted(MEM_EXEC, TOO_MUCH));
}

static void test_a_value_of_small_blocks_stops_at_twice_the_limit(void **state)
{
    (void)state;
    void **last = NULL, **block;
    size_t bytes = 0;
    veto_begin(TENANT);
    veto_cover_value();
    for (; bytes < TOO_MUCH && (block = slab_try_alloc(512)) != NULL; bytes += 512) {
        *block = last;
        last = block;
    }
    assert_in_range(bytes, 2 * ACCOUNT_LIMIT_MIN_BYTES - (1u << 20),
                    2 * ACCOUNT_LIMIT_MIN_BYTES + (1u << 20));
    veto_end();
    while ((block = last) != NULL) {
        last = *block;
        slab_free(block, 512);
    }
}

static void test_a_command_that_owns_a_block_is_not_abandoned(void **state)
{
    (void)state;
    veto_begin(TENANT);
    assert_true(veto_refuses_scratch(TOO_MUCH));
    veto_begin(TENANT);
    assert_true(is_granted(MEM_EXEC, 1));
    assert_false(veto_refuses_scratch(TOO_MUCH));
    veto_end();
}

static void test_an_undo_is_never_refused(void **state)
{
    (void)state;
    veto_begin(TENANT);
    mem_fault_arm(1);
    veto_begin_undo();
    assert_true(is_granted(MEM_EXEC, TOO_MUCH));
    veto_end_undo();
    assert_false(mem_fault_disarm());
}

#define LIMIT_BYTES (512u << 20)

static void test_the_limit_of_the_process_refuses_all_but_exempt_work(void **state)
{
    (void)state;
    headroom_set_limit(LIMIT_BYTES);
    assert_true(is_granted(MEM_DATA, 1u << 20));
    assert_false(is_granted(MEM_DATA, LIMIT_BYTES));
    assert_true(is_granted(MEM_DATA, 1u << 20));
    veto_begin_exemption();
    assert_true(is_granted(MEM_DATA, LIMIT_BYTES));
    veto_end_exemption();
    veto_begin_undo();
    assert_true(is_granted(MEM_DATA, LIMIT_BYTES));
    veto_end_undo();
    headroom_set_limit(0);
}

static bool grants_many_blocks(enum mem_tag tag)
{
    veto_begin_turn();
    for (uint32_t i = 0; i < 1000; i++)
        if (!is_granted(tag, 4096)) return false;
    return true;
}

static void test_in_a_full_process_values_stop_growing_but_tables_do_not(void **state)
{
    (void)state;
    headroom_set_limit(4096);
    assert_false(grants_many_blocks(MEM_DATA));
    assert_true(grants_many_blocks(MEM_TABLE));
    headroom_set_limit(0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_working_memory_is_refused_and_only_until_the_veto_is_lifted),
        cmocka_unit_test(test_a_value_of_small_blocks_stops_at_twice_the_limit),
        cmocka_unit_test(test_a_command_that_owns_a_block_is_not_abandoned),
        cmocka_unit_test(test_an_undo_is_never_refused),
        cmocka_unit_test(test_the_limit_of_the_process_refuses_all_but_exempt_work),
        cmocka_unit_test(test_in_a_full_process_values_stop_growing_but_tables_do_not),
    };
    account_set_quota(TENANT, 1);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
