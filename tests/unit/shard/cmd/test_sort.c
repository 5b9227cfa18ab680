/* Tests the WAL records and keyspace events of SORT … STORE. tests/compat compares the replies with
 * redis-server's. */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"

static struct fixture *start(void)
{
    struct fixture *f =
        fixture_new(&sort_cmds, &list_cmds, &set_cmds, &string_cmds, &hash_cmds, &keys_cmds);
    (void)run(f, "RPUSH", "l", "3", "1", "2");
    (void)run(f, "MSET", "w1", "b", "w2", "a", "v1", "one");
    (void)run(f, "HSET", "h1", "f", "10", "g", "x");
    (void)fixture_log(f);
    (void)fixture_events(f);
    return f;
}

static void test_by_and_get(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "*3\r\n$1\r\n3\r\n$1\r\n2\r\n$1\r\n1\r\n", "SORT", "l", "BY", "w*", "ALPHA");
    expect(f, "*2\r\n$3\r\none\r\n$2\r\n10\r\n", "SORT", "l", "LIMIT", "0", "1", "GET", "v*", "GET",
           "h*->f");
    expect(f, "*2\r\n$-1\r\n$1\r\n3\r\n", "SORT", "l", "BY", "no", "LIMIT", "0", "1", "GET", "v*",
           "GET", "#");
    expect(f, "-ERR One or more scores can't be converted into double\r\n", "SORT", "l", "BY",
           "w*");
    expect_log(f, "");
    fixture_free(f);
}

static void test_store(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":3\r\n", "SORT", "l", "GET", "v*", "STORE", "to");
    expect(f, ":3\r\n", "SORT", "l", "DESC", "STORE", "l"); /* The destination is the source. */
    expect_log(f, "RPUSH to one  \nDEL l\nRPUSH l 3 2 1\n");
    expect(f, ":0\r\n", "SORT", "none", "STORE", "l");
    expect_events(f, "sortstore to\nsortstore l\ndel l\n");
    expect(f, "-" ERR_SYNTAX "\r\n", "SORT_RO", "l", "STORE", "x");
    (void)run(f, "SADD", "s", "b", "a", "c");
    /* With STORE, a set is sorted despite "BY nosort", so that the result is deterministic. */
    expect(f, ":3\r\n", "SORT", "s", "BY", "nosort", "STORE", "l");
    expect(f, "*3\r\n$1\r\na\r\n$1\r\nb\r\n$1\r\nc\r\n", "LRANGE", "l", "0", "-1");
    fixture_free(f);
}

/* Checks which keys a SORT call declares, and whether it may read other keys through patterns. */
static void test_keys(void **state)
{
    (void)state;
    const struct cmd_spec *sort = &sort_cmds.rows[0];
    struct bytes argv[] = {BYTES_LIT("SORT"),  BYTES_LIT("k"), BYTES_LIT("BY"),  BYTES_LIT("store"),
                           BYTES_LIT("STORE"), BYTES_LIT("a"), BYTES_LIT("GET"), BYTES_LIT("x*"),
                           BYTES_LIT("STORE"), BYTES_LIT("b")};
    uint32_t at[COUNT_OF(argv)];
    assert_int_equal(spec_key_positions(sort, argv, 10, at), 2);
    assert_int_equal(at[0], 1);
    assert_int_equal(at[1], 9);
    assert_true(sort->any_key(argv, 10));
    assert_int_equal(spec_key_positions(sort, argv, 6, at), 2);
    assert_int_equal(at[1], 5);
    assert_false(sort->any_key(argv, 6));
    argv[7] = BYTES_LIT("{k}x*"); /* The hash tag puts the pattern in the key's slot. */
    assert_false(sort->any_key(argv, 10));
    argv[7] = BYTES_LIT("*{k}");
    assert_true(sort->any_key(argv, 10));
    argv[7] = BYTES_LIT("{}k*");
    assert_true(sort->any_key(argv, 10));
    assert_int_equal(spec_key_positions(sort, argv, 4, at), 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_by_and_get),
        cmocka_unit_test(test_store),
        cmocka_unit_test(test_keys),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
