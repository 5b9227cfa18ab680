#include "shard/base/budget.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

static void test_workspaces_whose_hashes_end_alike_have_their_own_shares(void **state)
{
    (void)state;
    struct work_memory first = {.tenant = 0x8000000011110001}, more = first,
                       other = {.tenant = 0x8000000022220001};
    memory_budget.work_max = 16 << 20;
    assert_true(work_memory_resize(&first, 6 << 20));
    assert_false(work_memory_resize(&more, 6 << 20));
    assert_true(work_memory_resize(&other, 6 << 20));
    work_memory_release(&first);
    assert_true(work_memory_resize(&more, 6 << 20));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_workspaces_whose_hashes_end_alike_have_their_own_shares),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
