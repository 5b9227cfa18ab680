/* Tests the expiry of hash fields: replies as in Redis 8, WAL records and keyspace events, and that
 * replay drops the same fields that expired live. */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"

#define F1 "FIELDS", "1"
#define F2 "FIELDS", "2"
#define F3 "FIELDS", "3"
#define ONE(n) "*1\r\n:" #n "\r\n"

static struct fixture *start(void)
{
    struct fixture *f = fixture_new(&hash_cmds, &hash_times_cmds, &keys_cmds, &string_cmds);
    expect(f, ":3\r\n", "HSET", "h", "a", "1", "b", "2", "c", "3");
    (void)fixture_log(f);
    (void)fixture_events(f);
    return f;
}

static void test_expire_and_vanish(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "*3\r\n:1\r\n:-2\r\n:1\r\n", "HPEXPIRE", "h", "1000", F3, "a", "x", "b");
    expect(f, "*3\r\n:1000\r\n:-1\r\n:-2\r\n", "HPTTL", "h", F3, "a", "c", "x");
    expect_log(f, "HPEXPIREAT h 1700000001000 FIELDS 2 a b\n");
    expect_events(f, "hexpire h\n");
    fixture_advance(f, 999);
    expect(f, ":3\r\n", "HLEN", "h");
    fixture_advance(f, 1);
    expect(f, ":1\r\n", "HLEN", "h");
    expect(f, "$-1\r\n", "HGET", "h", "a");
    expect_log(f, "HPEXPIREAT h 1700000001000 2\n");
    expect_events(f, "hexpired h\n");
    expect(f, ONE(1), "HPEXPIRE", "h", "10", F1, "c");
    fixture_advance(f, 10);
    expect(f, ":0\r\n", "EXISTS", "h");
    expect_events(f, "hexpire h\nhexpired h\ndel h\n");
    expect(f, ONE(-2), "HTTL", "h", F1, "c");
    fixture_free(f);
}

static void test_conditions(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ONE(0), "HEXPIRE", "h", "100", "XX", F1, "a");
    expect(f, ONE(0), "HEXPIRE", "h", "100", "GT", F1, "a");
    expect(f, ONE(1), "HEXPIRE", "h", "100", "LT", F1, "a");
    expect(f, ONE(0), "HEXPIRE", "h", "100", "NX", F1, "a");
    expect(f, ONE(0), "HEXPIRE", "h", "50", "GT", F1, "a");
    /* The options may come in any order. */
    expect(f, ONE(1), "HEXPIRE", "h", "200", F1, "a", "GT");
    expect(f, ONE(0), "HEXPIREAT", "h", "1", "NX", F1,
           "a"); /* The time is in the past, but the condition is checked first. */
    expect(f, "$1\r\n1\r\n", "HGET", "h", "a");
    expect(f, ONE(200), "HTTL", "h", F1, "a");
    expect(f, ONE(1700000200), "HEXPIRETIME", "h", F1, "a");
    (void)fixture_log(f);
    expect(f, "*3\r\n:2\r\n:2\r\n:-2\r\n", "HEXPIREAT", "h", "1", F3, "a", "b", "a");
    expect_log(f, "HDEL h a b\n");
    expect(f, ":1\r\n", "HLEN", "h");
    fixture_free(f);
}

/* Setting a field clears its TTL, and incrementing it keeps the TTL. The WAL reproduces both. */
static void test_writes(void **state)
{
    (void)state;
    struct fixture *f = start();
    (void)run(f, "HEXPIRE", "h", "100", F3, "a", "b", "c");
    expect(f, ":0\r\n", "HSET", "h", "a", "7");
    expect(f, ":3\r\n", "HINCRBY", "h", "b", "1");
    expect(f, "$3\r\n3.5\r\n", "HINCRBYFLOAT", "h", "c", "0.5");
    expect(f, "*3\r\n:-1\r\n:100\r\n:100\r\n", "HTTL", "h", F3, "a", "b", "c");
    expect(f, "*2\r\n:1\r\n:-1\r\n", "HPERSIST", "h", F2, "b", "a");
    expect(f, ":1\r\n", "HDEL", "h", "c");
    expect(f, "*2\r\n:-1\r\n:-2\r\n", "HTTL", "h", F2, "b", "c");
    (void)run(f, "HPEXPIRE", "h", "5", F1, "b");
    fixture_advance(f, 5);
    expect(f, ":1\r\n", "HINCRBY", "h", "b", "1"); /* The field had expired. */
    fixture_free(f);
}

static void test_hgetex_hgetdel(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "*2\r\n$1\r\n1\r\n$-1\r\n", "HGETEX", "h", F2, "a", "x");
    expect_log(f, "");
    expect(f, "*1\r\n$1\r\n1\r\n", "HGETEX", "h", "PX", "500", F1, "a");
    expect_log(f, "HPEXPIREAT h 1700000000500 FIELDS 1 a\n");
    expect(f, "*1\r\n$1\r\n1\r\n", "HGETEX", "h", "PERSIST", F1, "a");
    expect_log(f, "HPERSIST h FIELDS 1 a\n");
    expect(f, "*1\r\n$1\r\n1\r\n", "HGETEX", "h", "EXAT", "1", F1, "a");
    expect(f, "*2\r\n$1\r\n2\r\n$-1\r\n", "HGETDEL", "h", F2, "b", "a");
    expect(f, "*1\r\n$1\r\n3\r\n", "HGETDEL", "h", F1, "c");
    expect_log(f, "HDEL h a\nHDEL h b\nHDEL h c\n");
    expect_events(f, "hexpire h\nhpersist h\nhdel h\nhdel h\nhdel h\ndel h\n");
    expect(f, "*1\r\n$-1\r\n", "HGETDEL", "h", F1, "c");
    fixture_free(f);
}

static void test_hsetex(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":0\r\n", "HSETEX", "h", "FNX", F2, "a", "9", "n", "9");
    expect(f, ":0\r\n", "HSETEX", "h", "FXX", F2, "a", "9", "n", "9");
    expect(f, ":1\r\n", "HSETEX", "h", "FNX", "EX", "10", F2, "m", "8", "n", "9");
    expect_log(f, "HSET h m 8 n 9\nHPEXPIREAT h 1700000010000 FIELDS 2 m n\n");
    expect(f, ":1\r\n", "HSETEX", "h", "KEEPTTL", F1, "m", "7");
    expect_log(f, "HSETEX h KEEPTTL FIELDS 1 m 7\n");
    expect(f, ":1\r\n", "HSETEX", "h", F1, "n", "7");
    expect(f, "*2\r\n:10\r\n:-1\r\n", "HTTL", "h", F2, "m", "n");
    expect(f, ":1\r\n", "HSETEX", "h", "PXAT", "5", F2, "m", "7", "new", "7");
    expect(f, ":4\r\n", "HLEN", "h");
    expect(f, ":1\r\n", "HSETEX", "other", "PXAT", "5", F1, "m", "7");
    expect(f, ":0\r\n", "EXISTS", "other");
    fixture_free(f);
}

/* Hashes with field TTLs are copied, renamed and given a key TTL. A large hash expires its fields
 * gradually. */
static void test_whole_values(void **state)
{
    (void)state;
    struct fixture *f = start();
    (void)run(f, "HPEXPIRE", "h", "1000", F1, "a");
    (void)run(f, "HPEXPIRE", "h", "2000", F1, "b");
    expect(f, ":1\r\n", "COPY", "h", "copy");
    expect(f, "+OK\r\n", "RENAME", "h", "a-longer-name-than-before");
    expect(f, ":1\r\n", "PEXPIRE", "copy", "1500");
    char field[16];
    for (int i = 0; i < 2000; i++) {
        (void)snprintf(field, sizeof field, "f%d", i);
        (void)run(f, "HSETEX", "big", "PX", i % 2 == 0 ? "1200" : "1300", F1, field, "v");
    }
    fixture_check(f);
    fixture_advance(f, 1000);
    fixture_upkeep(f);
    expect(f, ":2\r\n", "HLEN", "copy");
    fixture_advance(f, 200);
    fixture_upkeep(f);
    expect(f, ":1000\r\n", "HLEN", "big");
    fixture_check(f);
    fixture_advance(f, 300);
    fixture_upkeep(f);
    expect(f, ":0\r\n", "EXISTS", "copy", "big");
    expect(f, ":2\r\n", "HLEN", "a-longer-name-than-before");
    fixture_free(f);
}

static void test_errors(void **state)
{
    (void)state;
    struct fixture *f = start();
    (void)run(f, "SET", "s", "1");
    expect(f, "-" ERR_WRONGTYPE "\r\n", "HEXPIRE", "s", "x", F1, "a");
    expect(f, "-ERR invalid expire time, must be >= 0\r\n", "HEXPIRE", "h", "-1", F1, "a");
    expect(f, "-ERR invalid expire time in 'hpexpireat' command\r\n", "HPEXPIREAT", "h",
           "70368744177664", F1, "a");
    expect(f, ONE(1), "HPEXPIREAT", "h", "70368744177663", F1, "a");
    expect(f, "-ERR invalid expire time in 'hexpire' command\r\n", "HEXPIRE", "h",
           "9223372036854775807", F1, "a");
    expect(f, "-ERR Multiple condition flags specified\r\n", "HEXPIRE", "h", "1", "NX", "GT", F1,
           "a");
    expect(f, "-ERR unknown argument: b\r\n", "HEXPIRE", "h", "1", F1, "a", "b");
    expect(f, "-ERR The `numfields` parameter must match the number of arguments\r\n", "HEXPIRE",
           "h", "1", F2, "a");
    expect(f, "-ERR missing FIELDS argument\r\n", "HEXPIRE", "h", "1", "NX", "NX", "NX");
    expect(f, "-ERR The `numfields` parameter must match the number of arguments\r\n", "HTTL", "h",
           F2, "a");
    expect(f, "-ERR invalid number of fields\r\n", "HSETEX", "h", "FIELDS", "0", "a", "1");
    expect(f, "-ERR Only one of FXX or FNX arguments can be specified\r\n", "HSETEX", "h", "FNX",
           "FXX", F1, "a", "1");
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_expire_and_vanish),
        cmocka_unit_test(test_conditions),
        cmocka_unit_test(test_writes),
        cmocka_unit_test(test_hgetex_hgetdel),
        cmocka_unit_test(test_hsetex),
        cmocka_unit_test(test_whole_values),
        cmocka_unit_test(test_errors),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
