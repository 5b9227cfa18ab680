/* Tests DUMP and RESTORE: options, errors in Redis's order, WAL records and keyspace events. */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"

#define OK "+OK\r\n"
#define BUSY "-BUSYKEY Target key name already exists.\r\n"
#define BAD "-ERR DUMP payload version or checksum are wrong\r\n"

static struct fixture *start(void)
{
    return fixture_new(&dump_cmds, &string_cmds, &keys_cmds, &list_cmds, &hash_cmds, &set_cmds,
                       &zset_cmds, &scan_cmds, &debug_cmds);
}

/* Runs RESTORE with the payload that DUMP returns for `from`. */
static void restore(struct fixture *f, const char *wire, const char *from, const char *key,
                    const char *ttl, const char *const *options)
{
    static uint8_t copy[4096];
    struct bytes argv[10] = {BYTES_LIT("RESTORE"), bytes_of(key), bytes_of(ttl)};
    uint32_t argc = 4;
    struct bytes dumped = run(f, "DUMP", from);
    const uint8_t *text = memchr(dumped.data, '\n', dumped.len);
    assert_non_null(text);
    argv[3] = bytes_view(copy, dumped.len - (size_t)(text + 1 - dumped.data) - 2);
    assert_true(argv[3].len <= sizeof copy);
    memcpy(copy, text + 1, argv[3].len);
    for (; *options != NULL; options++)
        argv[argc++] = bytes_of(*options);
    struct bytes reply = fixture_run_bytes(f, argv, argc);
    if (!bytes_equal(reply, bytes_of(wire)))
        fail_msg("%.*s", (int)reply.len, (const char *)reply.data);
}
#define RESTORE(f, wire, from, key, ttl, ...)                                                      \
    restore(f, wire, from, key, ttl, (const char *const[]){__VA_ARGS__ __VA_OPT__(, ) NULL})

static void test_what_is_logged_and_told(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":2\r\n", "RPUSH", "l", "a", "5");
    expect(f, OK, "SET", "s", "10", "PX", "100");
    (void)fixture_log(f);
    (void)fixture_events(f);
    RESTORE(f, OK, "l", "to", "0");
    RESTORE(f, BUSY, "s", "to", "0");
    RESTORE(f, OK, "s", "to", "5000", "replace");
    RESTORE(f, OK, "l", "late", "1800000000000", "ABSTTL");
    expect_log(f, "RPUSH to a 5\nDEL to\nSET to 10\nPEXPIREAT to 1700000005000\n"
                  "RPUSH late a 5\nPEXPIREAT late 1800000000000\n");
    expect_events(f, "restore to\nrestore to\nrestore late\n");
    expect(f, ":5000\r\n", "PTTL", "to");
    expect(f, "$-1\r\n", "DUMP", "nothing");
    fixture_free(f);
}

static void test_times(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, OK, "SET", "s", "v");
    expect(f, OK, "SET", "old", "1");
    (void)fixture_log(f);
    (void)fixture_events(f);
    RESTORE(f, OK, "s", "none", "1", "ABSTTL");
    RESTORE(f, BUSY, "s", "old", "1", "ABSTTL");
    RESTORE(f, "-ERR Invalid TTL value, must be >= 0\r\n", "s", "old", "-1", "REPLACE");
    RESTORE(f, "-ERR invalid expire time in 'restore' command\r\n", "s", "old",
            "9223372036854775807", "REPLACE");
    expect(f, "$1\r\n1\r\n", "GET", "old");
    expect_log(f, "");
    RESTORE(f, OK, "s", "old", "1", "ABSTTL", "REPLACE");
    expect_log(f, "DEL old\n");
    expect_events(f, "del old\n");
    expect(f, ":1\r\n", "DBSIZE");
    fixture_free(f);
}

static void test_errors(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, OK, "SET", "s", "v");
    expect(f, BAD, "RESTORE", "k", "0", "abc");
    expect(f, BAD, "RESTORE", "k", "0", "a longer text that is no payload");
    expect(f, BUSY, "RESTORE", "s", "abc", "abc");
    RESTORE(f, "-ERR syntax error\r\n", "s", "s", "0", "IDLETIME", "1", "FREQ", "1");
    RESTORE(f, "-ERR syntax error\r\n", "s", "k", "0", "IDLETIME");
    RESTORE(f, "-ERR Invalid IDLETIME value, must be >= 0\r\n", "s", "k", "0", "IDLETIME", "-1");
    RESTORE(f, "-ERR Invalid FREQ value, must be >= 0 and <= 255\r\n", "s", "k", "0", "FREQ",
            "256");
    RESTORE(f, OK, "s", "k", "0", "FREQ", "255");
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_what_is_logged_and_told),
        cmocka_unit_test(test_times),
        cmocka_unit_test(test_errors),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
