/* Tests bitmaps and BITFIELD: their WAL records and keyspace events, edge cases, and newer
 * operations that the reference server lacks. tests/compat compares the replies with
 * redis-server's. */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"

#define OK "+OK\r\n"
#define BAD_OFFSET "-ERR bit offset is not an integer or out of range\r\n"

static struct fixture *start(void)
{
    return fixture_new(&string_cmds, &keys_cmds, &list_cmds, &bits_cmds, &bitfield_cmds);
}

static void test_setbit(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":0\r\n", "SETBIT", "k", "7", "1");
    expect(f, ":0\r\n", "SETBIT", "k", "10", "0"); /* The bit is unchanged, but the string grows. */
    expect(f, ":1\r\n", "SETBIT", "k", "7", "1");
    expect(f, ":1\r\n", "SETBIT", "k", "7", "0");
    expect_events(f, "setbit k\nsetbit k\nsetbit k\n");
    expect(f, ":2\r\n", "STRLEN", "k");
    expect(f, OK, "SET", "n", "1", "PX", "1000");
    (void)fixture_log(f);
    expect(f, ":0\r\n", "SETBIT", "n", "6", "1");
    expect(f, "$1\r\n3\r\n", "GET", "n");
    expect(f, ":1000\r\n", "PTTL", "n");
    expect_log(f, "SETRANGE n 0 3\n");
    fixture_free(f);
}

/* Nothing is allocated for an offset that is refused. */
static void test_offsets(void **state)
{
    (void)state;
    struct fixture *f = start();
    f->shared.string_bytes_max = 1 << 20;
    static const char *const beyond[] = {"8388608", "4294967296", "-1", "9223372036854775807", "#1",
                                         ""};
    for (size_t i = 0; i < COUNT_OF(beyond); i++) {
        expect(f, BAD_OFFSET, "SETBIT", "k", beyond[i], "1");
        expect(f, BAD_OFFSET, "GETBIT", "k", beyond[i]);
    }
    expect(f, BAD_OFFSET, "BITFIELD", "k", "SET", "u8", "8388601", "1");
    expect(f, BAD_OFFSET, "BITFIELD", "k", "SET", "i64", "#9223372036854775807", "1");
    /* This offset is 2^63 bits. */
    expect(f, BAD_OFFSET, "BITFIELD", "k", "GET", "i64", "#144115188075855872");
    expect(f, ":0\r\n", "EXISTS", "k");
    expect(f, ":0\r\n", "SETBIT", "k", "8388607", "1");
    expect(f, "*1\r\n:1\r\n", "BITFIELD", "k", "SET", "u8", "#1048575", "7");
    /* Replay, which fixture_free() runs, must accept the logged writes even under a lower size
     * limit. */
    f->shared.string_bytes_max = 1000;
    fixture_free(f);
}

static void test_newer_operations(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, OK, "MSET", "x", "\xf0", "y", "\x3c", "z", "\x01\x80");
    expect(f, ":2\r\n", "BITOP", "DIFF", "d", "x", "y", "z");
    expect(f, ":2\r\n", "BITOP", "diff1", "e", "x", "y", "z");
    expect(f, ":2\r\n", "BITOP", "ANDOR", "f", "x", "y", "z");
    expect(f, ":2\r\n", "BITOP", "ONE", "g", "x", "y", "z");
    expect(f, "*1\r\n:49152\r\n", "BITFIELD_RO", "d", "GET", "u16", "0");
    fixture_free(f);
}

static void test_bitop_result(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, OK, "MSET", "x", "abc", "n", "12");
    (void)run(f, "RPUSH", "d", "a list");
    (void)fixture_log(f);
    (void)fixture_events(f);
    expect(f, ":3\r\n", "BITOP", "OR", "d", "x", "none");
    expect_log(f, "DEL d\nSET d abc\n");
    expect(f, ":3\r\n", "BITOP", "XOR", "x", "x", "n"); /* The target is also a source. */
    expect(f, "$3\r\nPPc\r\n", "GET", "x");
    expect(f, ":0\r\n", "BITOP", "AND", "x", "none");
    expect(f, ":0\r\n", "BITOP", "AND", "x", "none");
    expect_events(f, "set d\nset x\ndel x\n");
    expect(f, "-ERR BITOP DIFF must be called with at least two source keys.\r\n", "BITOP", "diff",
           "d", "x");
    expect(f, "-ERR BITOP NOT must be called with a single source key.\r\n", "BITOP", "not", "d",
           "x", "x");
    fixture_free(f);
}

static void test_bitfield(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "*0\r\n", "BITFIELD", "k");
    expect(f, "*2\r\n:0\r\n:0\r\n", "BITFIELD", "k", "GET", "u8", "0", "GET", "i64", "#9");
    expect(f, ":0\r\n", "EXISTS", "k");
    expect(f, "*2\r\n:0\r\n:44\r\n", "BITFIELD", "k", "SET", "u8", "4", "300", "INCRBY", "u8", "4",
           "0");
    expect(f, "*1\r\n$-1\r\n", "BITFIELD", "k", "OVERFLOW", "FAIL", "INCRBY", "u4", "4", "14");
    expect(f, "*1\r\n:15\r\n", "BITFIELD", "k", "OVERFLOW", "SAT", "INCRBY", "u4", "4", "14");
    expect_log(f,
               "BITFIELD k SET u8 4 300 INCRBY u8 4 0\nBITFIELD k OVERFLOW SAT INCRBY u4 4 14\n");
    expect_events(f, "setbit k\nsetbit k\n");
    expect(f, "*2\r\n:0\r\n:9223372036854775807\r\n", "BITFIELD", "m", "SET", "i64", "0",
           "9223372036854775807", "OVERFLOW", "SAT", "INCRBY", "i64", "0", "1");
    expect(f, "*1\r\n:-9223372036854775808\r\n", "BITFIELD", "m", "INCRBY", "i64", "0", "1");
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_setbit),           cmocka_unit_test(test_offsets),
        cmocka_unit_test(test_newer_operations), cmocka_unit_test(test_bitop_result),
        cmocka_unit_test(test_bitfield),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
