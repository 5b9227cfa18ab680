#include "shard/base/memory/budget.h"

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
    account_set_quota(first.tenant, 1);
    account_set_quota(other.tenant, 1);
    assert_true(work_memory_resize(&first, 6 << 20));
    assert_false(work_memory_resize(&more, 6 << 20));
    assert_true(work_memory_resize(&other, 6 << 20));
    work_memory_release(&first);
    assert_true(work_memory_resize(&more, 6 << 20));
}

#define TENANT UINT64_C(0x8000000033330001)
static uint64_t woken_id;

static void wake(struct account_ticket *t)
{
    woken_id = t->id;
}

static void test_at_the_limit_only_the_oldest_runs(void **state)
{
    (void)state;
    struct account_ticket a = {.id = 1, .wake = wake}, b = {.id = 2, .wake = wake},
                          c = {.id = 3, .wake = wake};
    struct account_charge charge = {0};
    account_set_quota(TENANT, 1);
    account_set_charge(&charge, TENANT, ACCOUNT_LIMIT_MIN_BYTES + 1);
    assert_true(account_admit(&a, TENANT, 0));
    assert_false(account_admit(&b, TENANT, 0));
    assert_false(account_admit(&c, TENANT, 0));
    assert_false(account_admit(&b, TENANT, 0));
    assert_true(account_may_run(TENANT, a.id) && !account_may_run(TENANT, b.id) &&
                account_may_run(0, b.id));
    assert_int_equal(account_debt(TENANT), DEBT_NONE);
    account_leave(&a);
    assert_int_equal(woken_id, b.id);
    assert_false(account_admit(&a, TENANT, 0));
    assert_true(account_admit(&b, TENANT, 0));
    account_set_charge(&charge, 0, 0);
    assert_true(account_admit(&c, TENANT, 0) && account_admit(&a, TENANT, 0));
    assert_false(account_has_waiters(&b));
    account_leave(&b);
    assert_int_equal(account_holding(TENANT), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_workspaces_whose_hashes_end_alike_have_their_own_shares),
        cmocka_unit_test(test_at_the_limit_only_the_oldest_runs),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
