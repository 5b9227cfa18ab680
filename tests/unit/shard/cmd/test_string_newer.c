/* Tests the string commands that are newer than the reference server of tests/compat. The replies
 * must match Redis 8.4 and Valkey 9, and the WAL is checked too. */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"

#define OK "+OK\r\n"
#define NIL "$-1\r\n"
#define OF_HELLO "9555e8555c62dcfd"

static struct fixture *start(void)
{
    struct fixture *f = fixture_new(&string_cmds, &keys_cmds, &list_cmds);
    expect(f, OK, "SET", "k", "hello");
    (void)run(f, "RPUSH", "l", "x");
    (void)fixture_log(f);
    return f;
}

static void test_set_under_a_condition(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, NIL, "SET", "k", "new", "IFEQ", "other");
    expect(f, NIL, "SET", "k", "new", "IFNE", "hello");
    expect(f, "$5\r\nhello\r\n", "SET", "k", "new", "IFEQ", "other", "GET");
    expect(f, NIL, "SET", "k", "new", "IFDNE", OF_HELLO);
    expect(f, NIL, "SET", "none", "new", "IFEQ", "");
    expect(f, NIL, "SET", "none", "new", "IFDEQ", "any");
    expect_log(f, "");
    expect(f, OK, "SET", "k", "new", "IFDEQ", "9555E8555C62DCFD", "PX", "100");
    expect(f, OK, "SET", "k", "newer", "KEEPTTL", "IFEQ", "new");
    expect(f, NIL, "SET", "none", "new", "IFNE", "x", "GET");
    expect_log(f, "SET k new PXAT 1700000000100\nSET k newer PXAT 1700000000100\nSET none new\n");
    expect(f, "-" ERR_SYNTAX "\r\n", "SET", "k", "v", "NX", "IFEQ", "x");
    expect(f, "-" ERR_SYNTAX "\r\n", "SET", "k", "v", "IFEQ", "x", "IFNE", "x");
    expect(f, "-" ERR_SYNTAX "\r\n", "SET", "k", "v", "IFEQ");
    expect(f, "-ERR must be exactly 16 hexadecimal characters\r\n", "SET", "k", "v", "IFDEQ", "x");
    expect(f, "-" ERR_WRONGTYPE "\r\n", "SET", "l", "v", "IFNE", "x");
    fixture_free(f);
}

static void test_delete_under_a_condition(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "$16\r\n" OF_HELLO "\r\n", "DIGEST", "k");
    expect(f, NIL, "DIGEST", "none");
    expect(f, "-" ERR_WRONGTYPE "\r\n", "DIGEST", "l");
    expect(f, ":0\r\n", "DELEX", "none", "bad", "x");
    expect(f, ":0\r\n", "DELEX", "k", "IFEQ", "x");
    expect(f, ":0\r\n", "DELEX", "k", "IFDNE", OF_HELLO);
    expect(f, "-ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE\r\n", "DELEX", "k", "bad",
           "x");
    expect(f, "-ERR Key should be of string type if conditions are specified\r\n", "DELEX", "l",
           "IFEQ", "x");
    expect(f, "-ERR wrong number of arguments for 'delex' command\r\n", "DELEX", "k", "IFEQ");
    expect_log(f, "");
    expect(f, ":1\r\n", "DELEX", "k", "IFNE", "x");
    expect(f, ":1\r\n", "DELEX", "l");
    expect_log(f, "DEL k\nDEL l\n");
    expect(f, OK, "SET", "n", "12");
    expect(f, ":0\r\n", "DELIFEQ", "n", "012");
    expect(f, ":1\r\n", "DELIFEQ", "n", "12");
    expect(f, ":0\r\n", "DELIFEQ", "n", "12");
    fixture_free(f);
}

static void test_msetex(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":1\r\n", "MSETEX", "2", "a", "1", "l", "2", "EX", "10");
    expect_log(f, "SET a 1 PXAT 1700000010000\nSET l 2 PXAT 1700000010000\n");
    expect(f, ":0\r\n", "MSETEX", "2", "n", "1", "a", "2", "NX");
    expect(f, ":0\r\n", "MSETEX", "2", "n", "1", "a", "2", "XX");
    expect(f, ":1\r\n", "MSETEX", "2", "k", "1", "a", "2", "XX", "KEEPTTL");
    expect_log(f, "SET k 1\nSET a 2 PXAT 1700000010000\n");
    expect(f, ":1\r\n", "MSETEX", "2", "k", "1", "x", "2", "PXAT", "1");
    expect(f, ":0\r\n", "EXISTS", "k", "x");
    expect_log(f, "DEL k\n");
    expect(f, "-ERR invalid numkeys value\r\n", "MSETEX", "0", "a", "1");
    expect(f, "-ERR invalid numkeys value\r\n", "MSETEX", "9999999999", "a", "1");
    expect(f, "-ERR wrong number of key-value pairs\r\n", "MSETEX", "2", "a", "1");
    expect(f, "-" ERR_SYNTAX "\r\n", "MSETEX", "1", "a", "1", "b");
    expect(f, "-" ERR_SYNTAX "\r\n", "MSETEX", "1", "a", "1", "EX", "10", "KEEPTTL");
    expect(f, "-ERR invalid expire time in 'msetex' command\r\n", "MSETEX", "1", "a", "1", "EX",
           "0");
    fixture_free(f);
}

#define PAIR(value, added) "*2\r\n:" value "\r\n:" added "\r\n"

static void test_increx(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, PAIR("1", "1"), "INCREX", "n");
    expect(f, PAIR("6", "5"), "INCREX", "n", "BYINT", "5", "EX", "10");
    expect(f, PAIR("8", "2"), "INCREX", "n", "BYINT", "5", "UBOUND", "8", "SATURATE");
    expect(f, PAIR("9", "1"), "INCREX", "n", "EX", "99", "ENX");
    expect_log(f, "SET n 1\nSET n 6 PXAT 1700000010000\nSET n 8 PXAT 1700000010000\n"
                  "SET n 9 PXAT 1700000010000\n");
    expect(f, PAIR("9", "0"), "INCREX", "n", "UBOUND", "9", "EX", "99");
    expect(f, PAIR("0", "0"), "INCREX", "none", "UBOUND", "-1");
    expect(f, ":0\r\n", "EXISTS", "none");
    expect_log(f, "");
    expect(f, PAIR("10", "1"), "INCREX", "n", "PERSIST");
    expect(f, "*2\r\n$4\r\n11.5\r\n$3\r\n1.5\r\n", "INCREX", "n", "BYFLOAT", "1.5");
    expect(f, "-" ERR_NOT_INT "\r\n", "INCREX", "n");
    expect_log(f, "SET n 10\nSET n 11.5\n");
    expect(f, "*2\r\n$2\r\n12\r\n$3\r\n0.5\r\n", "INCREX", "n", "BYFLOAT", "9", "UBOUND", "12",
           "SATURATE", "PXAT", "1");
    expect_log(f, "DEL n\n");
    expect(f, OK, "SET", "n", "-9223372036854775808");
    expect(f, "-ERR applied increment would overflow\r\n", "INCREX", "n", "LBOUND",
           "9223372036854775807", "SATURATE");
    expect(f, "-ERR Increment is not an integer or out of range\r\n", "INCREX", "n", "BYINT",
           "1.5");
    expect(f, "-ERR LBOUND can't be greater than UBOUND\r\n", "INCREX", "n", "LBOUND", "2",
           "UBOUND", "1");
    expect(f, "-ERR ENX flag requires an expiration\r\n", "INCREX", "n", "ENX");
    expect(f, "-" ERR_SYNTAX "\r\n", "INCREX", "n", "PERSIST", "EX", "5");
    expect(f, "-" ERR_SYNTAX "\r\n", "INCREX", "n", "BYINT", "1", "BYFLOAT", "1");
    expect(f, "-" ERR_WRONGTYPE "\r\n", "INCREX", "l");
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_set_under_a_condition),
        cmocka_unit_test(test_delete_under_a_condition),
        cmocka_unit_test(test_msetex),
        cmocka_unit_test(test_increx),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
