/* Tests the rules that hold for every command. tests/compat/test_acl_rules.py compares the meaning
 * of ACL rules with redis-server. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "node/access/acl/acl_priv.h"
#include "node/core/commands.h"
#include "node/core/node.h"
#include "shard/base/arena.h"
#include "shard/base/assert.h"
#include "shard/exec/shard.h"

/* ---- Stand-ins for main.c's symbols, which these tests do not use */

struct node node;

void node_stop(void)
{
    assert(false);
}

void node_ring(int signal_number)
{
    (void)signal_number;
    assert(false);
}

/* ---- Tests */

/* Returns true for the commands that, as in Redis, have no ACL category except @fast or @slow. */
static bool needs_none(const struct cmd_spec *s)
{
    static const char *const names[] = {
        "acl|cat",      "acl|genpass",  "acl|whoami", "memory|doctor", "memory|malloc-stats",
        "memory|purge", "memory|stats", "time"};
    if (strcmp(s->name, "HELP") == 0 || s->subs_count > 0) return true;
    if (strncmp(commands_full_name(s), "cluster|", 8) == 0) return true;
    for (size_t i = 0; i < COUNT_OF(names); i++)
        if (strcmp(commands_full_name(s), names[i]) == 0) return true;
    return false;
}

/* Every command needs an ACL category. Otherwise a user who is granted a category would lack the
 * command, or worse, would keep it after "-@dangerous". */
static void test_each_command_has_a_category(void **state)
{
    (void)state;
    uint64_t speed = acl_category_bit(BYTES_LIT("fast")) | acl_category_bit(BYTES_LIT("slow"));
    for (uint32_t i = 0; i < commands_count(); i++) {
        const struct cmd_spec *s = commands_by_id(i);
        if ((acl_categories_of(s) & ~speed) == 0 && !needs_none(s))
            fail_msg("%s has no category: its row needs .acl", commands_full_name(s));
    }
}

/* Every key spec needs access flags. Without them, ACL could check the key only by the command's
 * flags. */
static void test_each_key_says_what_happens_to_it(void **state)
{
    (void)state;
    for (uint32_t i = 0; i < commands_count(); i++) {
        const struct cmd_spec *s = commands_by_id(i);
        for (uint32_t k = 0; k < spec_key_specs(s); k++)
            if (spec_key_spec_at(s, k).flags == 0)
                fail_msg("%s: its keys have no flags", commands_full_name(s));
    }
}

static struct acl_verdict check(const struct acl_user *u, const struct bytes *argv, uint32_t argc)
{
    struct arena arena;
    struct request rq = {.spec = commands_find(argv[0]), .argv = argv, .argc = argc};
    arena_init(&arena);
    struct acl_verdict v = rights__check(&u->rights, &rq, &arena);
    arena_free(&arena);
    return v;
}

static void apply(struct acl_user *u, const char *rule)
{
    const char *error = user__apply(u, bytes_of(rule));
    if (error != NULL) fail_msg("%s: %s", rule, error);
}

static void test_all_is_found_however_it_was_said(void **state)
{
    (void)state;
    struct acl_user *u = user__new(BYTES_LIT("u"));
    const struct bytes get[] = {BYTES_LIT("GET"), BYTES_LIT("k")};
    apply(u, "+@all");
    apply(u, "-get");
    apply(u, "%R~*");
    apply(u, "%W~*");
    apply(u, "&*");
    assert_int_equal(check(u, get, 2).denied, ACL_DENIED_COMMAND);
    assert_false(rights__are_all(&u->rights));
    apply(u, "+get");
    assert_int_equal(check(u, get, 2).denied, ACL_OK);
    assert_true(rights__are_all(&u->rights));
    apply(u, "resetchannels");
    assert_false(rights__are_all(&u->rights));
    user__free(u);
    assert_int_equal(mem_live_bytes(MEM_TEST), 0);
}

static void test_a_copy_has_its_own(void **state)
{
    (void)state;
    struct acl_user *u = user__new(BYTES_LIT("u"));
    const struct bytes get[] = {BYTES_LIT("GET"), BYTES_LIT("k")};
    apply(u, ">secret");
    apply(u, "on");
    apply(u, "(+get ~k)");
    struct acl_user *copy = user__copy(u);
    apply(u, "reset");
    assert_true(user__may_log_in(copy, BYTES_LIT("secret")));
    assert_false(user__may_log_in(copy, BYTES_LIT("Secret")));
    assert_false(user__may_log_in(u, BYTES_LIT("secret")));
    assert_non_null(copy->rights.next);
    assert_null(u->rights.next);
    /* The user's own rules deny it, although a selector allows it. */
    assert_int_equal(check(copy, get, 2).denied, ACL_DENIED_COMMAND);
    user__free(u);
    user__free(copy);
}

static int set_up(void **state)
{
    (void)state;
    commands_init();
    return 0;
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_each_command_has_a_category),
        cmocka_unit_test(test_each_key_says_what_happens_to_it),
        cmocka_unit_test(test_all_is_found_however_it_was_said),
        cmocka_unit_test(test_a_copy_has_its_own),
    };
    return cmocka_run_group_tests(tests, set_up, NULL);
}
