/* Asks a node how commits have ended, while later ones take their places in its table. The source is
 * included here, and the rest of the node is replaced by the few definitions below. */
#include "node/cluster/across/outcome.c" /* NOLINT: see above */

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

struct cmd_spec peer__derive(const char *like, const char *name, int16_t arity, cmd_run_conn *run)
{
    (void)like;
    return (struct cmd_spec){.name = name, .arity = arity, .run_conn = run};
}

/* Only a coordinator calls the next functions. */
uint64_t attempt__now_ms(const struct attempt *a)
{
    (void)a;
    fail();
    return 0;
}

void attempt__sleep(struct attempt *a, uint32_t ms)
{
    (void)a, (void)ms;
    fail();
}

void attempt__ask(struct attempt *a, uint16_t slot, const struct bytes *argv, uint32_t argc,
                  struct buf *out)
{
    (void)a, (void)slot, (void)argv, (void)argc, (void)out;
    fail();
}

static enum commit_outcome ask(struct commit_id id)
{
    struct buf out = {.tag = MEM_REPLY};
    const struct bytes argv[] = {BYTES_LIT("@OUTCOME"), bytes_view(&id, sizeof id)};
    outcome__command.run_conn(
        &(struct call){.argv = argv, .argc = 2, .reply = &(struct reply){.out = &out, .proto = 2}});
    assert_int_equal(out.len, 4);
    enum commit_outcome outcome = (enum commit_outcome)(out.data[1] - '0');
    buf_free(&out);
    return outcome;
}

static void test_only_the_commit_that_was_asked_for_is_told(void **state)
{
    (void)state;
    outcome__init();
    for (uint64_t serial = 1; serial < 3 * COUNT_OF(table); serial++) {
        const struct commit_id id = {7, serial}, of_another_node = {8, serial - 1};
        enum commit_outcome outcome = serial % 3 == 0 ? COMMIT_ABORTED : COMMIT_COMMITTED;
        assert_int_equal(ask(id), COMMIT_UNKNOWN);
        outcome__remember(id, outcome);
        assert_int_equal(ask(id), outcome);
        assert_int_equal(ask(of_another_node), COMMIT_UNKNOWN);
    }
    assert_int_equal(ask((struct commit_id){7, 1}), COMMIT_UNKNOWN);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_only_the_commit_that_was_asked_for_is_told),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
