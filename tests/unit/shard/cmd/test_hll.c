/* Tests PFADD and related commands: their WAL records and keyspace events, and that a refused
 * command changes nothing. tests/compat compares replies and bytes with redis-server's. */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"

#define NOT_ONE "-WRONGTYPE Key is not a valid HyperLogLog string value.\r\n"
#define CORRUPT "-INVALIDOBJ Corrupted HLL object detected\r\n"

static struct fixture *start(void)
{
    return fixture_new(&string_cmds, &keys_cmds, &list_cmds, &hll_cmds);
}

static void test_pfadd(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":1\r\n", "PFADD", "h");
    expect(f, ":0\r\n", "PFADD", "h");
    expect(f, ":1\r\n", "PFADD", "h", "a", "b", "c");
    expect(f, ":0\r\n", "PFADD", "h", "c", "a");
    expect_log(f, "PFADD h\nPFADD h a b c\n");
    expect_events(f, "pfadd h\npfadd h\n");
    expect(f, ":1\r\n", "PEXPIRE", "h", "1000");
    expect(f, ":1\r\n", "PFADD", "h", "d");
    expect(f, ":1000\r\n", "PTTL", "h");
    fixture_free(f);
}

/* PFCOUNT caches its result in the value. The first call therefore writes to the WAL, and a repeat
 * does not. */
static void test_pfcount(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":0\r\n", "PFCOUNT", "h");
    (void)run(f, "PFADD", "h", "a", "b");
    (void)run(f, "PFADD", "i", "b", "c");
    (void)fixture_log(f);
    expect(f, ":2\r\n", "PFCOUNT", "h");
    assert_true(fixture_log(f)[0] != 0);
    expect(f, ":2\r\n", "PFCOUNT", "h");
    expect(f, ":3\r\n", "PFCOUNT", "h", "i", "none");
    expect_log(f, "");
    fixture_free(f);
}

static void test_pfmerge(void **state)
{
    (void)state;
    struct fixture *f = start();
    (void)run(f, "PFADD", "a", "1", "2");
    (void)run(f, "PFADD", "b", "2", "3");
    (void)fixture_events(f);
    expect(f, "+OK\r\n", "PFMERGE", "to", "a", "b", "none");
    expect(f, "+OK\r\n", "PFMERGE", "a", "b"); /* The target is also a source. */
    expect(f, "+OK\r\n", "PFMERGE", "empty");
    expect_events(f, "pfadd to\npfadd a\npfadd empty\n");
    expect(f, ":3\r\n", "PFCOUNT", "to");
    expect(f, ":3\r\n", "PFCOUNT", "a");
    expect(f, ":1\r\n", "PFDEBUG", "TODENSE", "b");
    expect(f, "+OK\r\n", "PFMERGE", "to", "b");
    expect(f, "+dense\r\n", "PFDEBUG", "ENCODING", "to");
    expect(f, ":3\r\n", "PFCOUNT", "to");
    fixture_free(f);
}

static void test_refused(void **state)
{
    (void)state;
    struct fixture *f = start();
    (void)run(f, "PFADD", "good", "x");
    (void)run(f, "SET", "n", "12");
    (void)run(f, "RPUSH", "l", "x");
    /* This is a sparse HyperLogLog with a header but no register runs. */
    struct bytes set[3] = {BYTES_LIT("SET"), BYTES_LIT("bad"),
                           BYTES_LIT("HYLL\1\0\0\0\0\0\0\0\0\0\0\x80")};
    (void)fixture_run_bytes(f, set, 3);
    uint64_t digest = fixture_digest(f);
    (void)fixture_log(f);
    expect(f, NOT_ONE, "PFADD", "n", "x");
    expect(f, NOT_ONE, "PFCOUNT", "good", "n");
    expect(f, NOT_ONE, "PFMERGE", "n", "good");
    expect(f, "-" ERR_WRONGTYPE "\r\n", "PFADD", "l", "x");
    expect(f, CORRUPT, "PFADD", "bad", "x");
    expect(f, CORRUPT, "PFCOUNT", "bad");
    expect(f, CORRUPT, "PFMERGE", "good", "bad");
    expect(f, CORRUPT, "PFDEBUG", "GETREG", "bad");
    expect_log(f, "");
    assert_true(fixture_digest(f) == digest);
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_pfadd),
        cmocka_unit_test(test_pfcount),
        cmocka_unit_test(test_pfmerge),
        cmocka_unit_test(test_refused),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
