/* Tests streams and consumer groups: their WAL records, keyspace events and replay. tests/compat
 * compares the replies with redis-server's, and tests/system/shard/cmd/test_streams.py covers those that
 * Redis 7.0 lacks. */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"

static struct fixture *start(void)
{
    return fixture_new(&stream_cmds, &stream_producer_cmds, &stream_read_cmds, &stream_group_cmds,
                       &stream_pending_cmds, &stream_release_cmds, &stream_claim_cmds,
                       &stream_info_cmds, &string_cmds, &keys_cmds);
}

/* Adds entries with the IDs 1-0 … count-0, each with one field. */
static void fill(struct fixture *f, const char *key, int count)
{
    for (int i = 1; i <= count; i++) {
        char id[16];
        snprintf(id, sizeof id, "%d-0", i);
        (void)run(f, "XADD", key, id, "field", id);
    }
    (void)fixture_log(f);
    (void)fixture_events(f);
}

static void test_adding_says_what_happened(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "$15\r\n1700000000000-0\r\n", "XADD", "x", "*", "a", "1");
    expect(f, "$15\r\n1700000000000-1\r\n", "XADD", "x", "*", "a", "2");
    expect(f, "$15\r\n1700000000000-2\r\n", "XADD", "x", "1700000000000-*", "a", "3");
    expect_log(f, "XADD x 1700000000000-0 a 1\nXADD x 1700000000000-1 a 2\n"
                  "XADD x 1700000000000-2 a 3\n");
    expect(f, "$15\r\n1700000000000-3\r\n", "XADD", "x", "MAXLEN", "=", "2", "*", "a", "4");
    expect(f, "$-1\r\n", "XADD", "none", "NOMKSTREAM", "*", "a", "4");
    expect_log(f, "XADD x MAXLEN 2 1700000000000-3 a 4\n");
    expect_events(f, "xadd x\nxadd x\nxadd x\nxadd x\nxtrim x\n");
    fixture_free(f);
}

static void test_trimming_by_blocks_is_logged_by_length(void **state)
{
    (void)state;
    struct fixture *f = start();
    fill(f, "x", 350);
    expect(f, ":0\r\n", "XTRIM", "x", "MAXLEN", "~", "300");
    expect(f, ":100\r\n", "XTRIM", "x", "MAXLEN", "~", "201");
    expect(f, ":100\r\n", "XTRIM", "x", "MINID", "~", "250-0");
    expect(f, ":49\r\n", "XTRIM", "x", "MINID", "250-0");
    expect_log(f, "XTRIM x MAXLEN 250\nXTRIM x MAXLEN 150\nXTRIM x MAXLEN 101\n");
    expect_events(f, "xtrim x\nxtrim x\nxtrim x\n");
    fixture_free(f);
}

/* Trimmed entries are freed in slices. The command itself does not visit them. */
static void test_a_long_queue_is_trimmed(void **state)
{
    (void)state;
    struct fixture *f = start();
    fill(f, "x", 20000);
    expect(f, ":19999\r\n", "XTRIM", "x", "MAXLEN", "1");
    expect(f, ":1\r\n", "XLEN", "x");
    fixture_upkeep(f);
    fixture_free(f);
}

static void test_a_group_reads_and_acknowledges(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "+OK\r\n", "XGROUP", "CREATE", "x", "g", "$", "MKSTREAM");
    expect_log(f, "XGROUP x CREATE g 0-0 -1\n");
    fill(f, "x", 3);
    (void)run(f, "XREADGROUP", "GROUP", "g", "c", "COUNT", "2", "STREAMS", "x", ">");
    expect_log(f, "XGROUP x CREATECONSUMER g c 1700000000000\n"
                  "XREADGROUP x g c 1700000000000 2\n");
    fixture_advance(f, 50);
    (void)run(f, "XREADGROUP", "GROUP", "g", "c", "STREAMS", "x", "0");
    expect_log(f, "XREADGROUP x g c 1700000000050 2 HISTORY 0-0\n");
    (void)run(f, "XREADGROUP", "GROUP", "g", "c", "NOACK", "STREAMS", "x", ">");
    expect_log(f, "XREADGROUP x g c 1700000000050 1 NOACK\n");
    expect(f, ":1\r\n", "XACK", "x", "g", "1-0", "3-0", "9");
    expect_log(f, "XACK x g 1-0 3-0 9\n");
    expect(f, ":0\r\n", "XACK", "x", "g", "1-0");
    expect_log(f, "");
    expect_events(f, "xgroup-createconsumer x\n");
    fixture_free(f);
}

static void test_claims(void **state)
{
    (void)state;
    struct fixture *f = start();
    fill(f, "x", 4);
    (void)run(f, "XGROUP", "CREATE", "x", "g", "0");
    (void)run(f, "XREADGROUP", "GROUP", "g", "a", "STREAMS", "x", ">");
    expect(f, ":1\r\n", "XDEL", "x", "2");
    fixture_advance(f, 100);
    (void)fixture_log(f);
    expect(f, "*1\r\n$3\r\n1-0\r\n", "XCLAIM", "x", "g", "b", "100", "1", "2", "JUSTID");
    expect_log(f, "XGROUP x CREATECONSUMER g b 1700000000100\n"
                  "XCLAIM x g b 1700000000100 1-0 1700000000100 1\nXACK x g 2-0\n");
    expect(f, "*0\r\n", "XCLAIM", "x", "g", "b", "100", "1", "LASTID", "9-9");
    expect_log(f, "XGROUP x SETID g 9-9 4\n");
    expect(f, "*3\r\n$3\r\n4-0\r\n*1\r\n$3\r\n3-0\r\n*0\r\n", "XAUTOCLAIM", "x", "g", "b", "100",
           "-", "COUNT", "1", "JUSTID");
    expect(f, ":2\r\n", "XGROUP", "DELCONSUMER", "x", "g", "b");
    expect(f, ":1\r\n", "XGROUP", "DESTROY", "x", "g");
    expect_log(f, "XCLAIM x g b 1700000000100 3-0 1700000000100 1\n"
                  "XGROUP x DELCONSUMER g b\nXGROUP x DESTROY g\n");
    fixture_free(f);
}

static void test_references(void **state)
{
    (void)state;
    struct fixture *f = start();
    fill(f, "x", 4);
    (void)run(f, "XGROUP", "CREATE", "x", "g", "0");
    (void)run(f, "XGROUP", "CREATE", "x", "h", "0");
    (void)run(f, "XREADGROUP", "GROUP", "g", "a", "STREAMS", "x", ">");
    (void)run(f, "XREADGROUP", "GROUP", "h", "a", "COUNT", "3", "STREAMS", "x", ">");
    (void)fixture_log(f);
    expect(f, "*2\r\n:2\r\n:-1\r\n", "XACKDEL", "x", "g", "ACKED", "IDS", "2", "1", "77");
    expect(f, "*1\r\n:1\r\n", "XACKDEL", "x", "h", "ACKED", "IDS", "1", "1");
    expect(f, "*1\r\n:1\r\n", "XDELEX", "x", "DELREF", "IDS", "1", "2");
    expect(f, "*1\r\n:2\r\n", "XDELEX", "x", "ACKED", "IDS", "1", "4");
    expect(f, "*1\r\n:1\r\n", "XDELEX", "x", "IDS", "1", "4");
    expect(f, ":1\r\n", "XLEN", "x");
    expect_log(f, "XACKDEL x g ACKED IDS 2 1 77\nXACKDEL x h ACKED IDS 1 1\n"
                  "XDELEX x DELREF IDS 1 2\nXDELEX x IDS 1 4\n");
    fixture_free(f);
}

static void test_released(void **state)
{
    (void)state;
    struct fixture *f = start();
    fill(f, "x", 4);
    (void)run(f, "XGROUP", "CREATE", "x", "g", "0");
    (void)run(f, "XREADGROUP", "GROUP", "g", "a", "COUNT", "3", "STREAMS", "x", ">");
    (void)fixture_log(f);
    expect(f, ":2\r\n", "XNACK", "x", "g", "FAIL", "IDS", "3", "1", "2", "4");
    expect(f, ":2\r\n", "XNACK", "x", "g", "SILENT", "IDS", "2", "2", "4", "FORCE");
    expect_log(f, "XGROUP x CREATECONSUMER g  -1\nXCLAIM x g  -1 1-0 0 1 2-0 0 1\n"
                  "XCLAIM x g  -1 2-0 0 0 4-0 0 0\n");
    expect(f, "*1\r\n$3\r\n1-0\r\n", "XCLAIM", "x", "g", "a", "1000", "1", "JUSTID");
    fixture_free(f);
}

static void test_producers_are_known(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "$15\r\n1700000000000-0\r\n", "XADD", "x", "IDMP", "p", "1", "*", "a", "1");
    fixture_advance(f, 10);
    expect(f, "$15\r\n1700000000000-0\r\n", "XADD", "x", "IDMP", "p", "1", "*", "a", "other");
    expect(f, "$15\r\n1700000000010-0\r\n", "XADD", "x", "IDMP", "q", "1", "*", "a", "1");
    expect(f, "$15\r\n1700000000010-1\r\n", "XADD", "x", "IDMPAUTO", "p", "*", "a", "1", "b", "2");
    expect(f, "$15\r\n1700000000010-1\r\n", "XADD", "x", "IDMPAUTO", "p", "*", "b", "2", "a", "1");
    expect(f, ":3\r\n", "XLEN", "x");
    expect(f, "+OK\r\n", "XCFGSET", "x", "IDMP-DURATION", "1", "IDMP-MAXSIZE", "2");
    expect(f, "$15\r\n1700000000010-2\r\n", "XADD", "x", "IDMP", "p", "1", "*", "a", "1");
    fixture_advance(f, 1001);
    expect(f, "$15\r\n1700000001011-0\r\n", "XADD", "x", "IDMP", "p", "1", "*", "a", "1");
    fixture_free(f);
}

/* XIDMPRECORD, which appears in files written by Redis, records the idempotency id of a
 * producer. */
static void test_a_producer_is_noted(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "-" ERR_NO_KEY "\r\n", "XIDMPRECORD", "x", "p", "i", "5-1");
    (void)run(f, "XADD", "x", "1700000000000-1", "a", "1");
    (void)run(f, "XADD", "x", "1700000000000-2", "a", "2");
    expect(f, "+OK\r\n", "XIDMPRECORD", "x", "p", "i", "1700000000000-1");
    expect(f, "+OK\r\n", "XIDMPRECORD", "x", "p", "i", "1700000000000-1");
    expect(f, "$15\r\n1700000000000-1\r\n", "XADD", "x", "IDMP", "p", "i", "*", "a", "1");
    expect(f, "-ERR IID already exists for this producer with a different stream ID\r\n",
           "XIDMPRECORD", "x", "p", "i", "1700000000000-2");
    expect(f, "-ERR No such message in stream\r\n", "XIDMPRECORD", "x", "p", "j", "9-9");
    expect(f, "-ERR producer ID must be non-empty\r\n", "XIDMPRECORD", "x", "", "j",
           "1700000000000-1");
    fixture_free(f);
}

/* RENAME and COPY write the whole value. */
static void test_a_whole_stream_is_logged(void **state)
{
    (void)state;
    struct fixture *f = start();
    fill(f, "x", 250);
    (void)run(f, "XADD", "x", "IDMP", "p", "1", "*", "a", "1");
    (void)run(f, "XGROUP", "CREATE", "x", "g", "0");
    (void)run(f, "XREADGROUP", "GROUP", "g", "a", "STREAMS", "x", ">");
    fixture_advance(f, 5);
    (void)run(f, "XCLAIM", "x", "g", "b", "0", "7", "9", "200");
    (void)run(f, "XDEL", "x", "9", "250");
    (void)run(f, "XAUTOCLAIM", "x", "g", "b", "10000", "-");
    expect(f, "+OK\r\n", "RENAME", "x", "y");
    expect(f, ":1\r\n", "COPY", "y", "z");
    (void)run(f, "XGROUP", "CREATE", "empty", "g", "5-5", "MKSTREAM");
    expect(f, ":1\r\n", "COPY", "empty", "empty2");
    fixture_free(f); /* This also replays the WAL and compares the result. */
}

static void test_memory_runs_out(void **state)
{
    (void)state;
    static const char *const commands[][12] = {
        {"XADD", "x", "MAXLEN", "3", "IDMP", "p", "2", "*", "a", "1"},
        {"XADD", "new", "*", "a", "1"},
        {"XGROUP", "CREATE", "x", "h", "0"},
        {"XGROUP", "CREATE", "new", "h", "0", "MKSTREAM"},
        {"XREADGROUP", "GROUP", "g", "d", "STREAMS", "x", ">"},
        {"XCLAIM", "x", "g", "e", "0", "1", "2", "3"},
        {"XCFGSET", "x", "IDMP-MAXSIZE", "5"},
    };
    for (size_t i = 0; i < COUNT_OF(commands); i++) {
        bool fired = true;
        for (uint32_t nth = 1; fired && nth < 40; nth++) {
            struct fixture *f = start();
            fill(f, "x", 5);
            (void)run(f, "XGROUP", "CREATE", "x", "g", "0");
            (void)run(f, "XREADGROUP", "GROUP", "g", "c", "COUNT", "3", "STREAMS", "x", ">");
            mem_fault_arm(nth);
            (void)fixture_run(f, commands[i]);
            fired = mem_fault_disarm();
            fixture_free(f); /* This checks that the stream is sound and agrees with its WAL. */
        }
        assert_false(fired);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_adding_says_what_happened),
        cmocka_unit_test(test_trimming_by_blocks_is_logged_by_length),
        cmocka_unit_test(test_a_long_queue_is_trimmed),
        cmocka_unit_test(test_a_group_reads_and_acknowledges),
        cmocka_unit_test(test_claims),
        cmocka_unit_test(test_references),
        cmocka_unit_test(test_released),
        cmocka_unit_test(test_producers_are_known),
        cmocka_unit_test(test_a_producer_is_noted),
        cmocka_unit_test(test_a_whole_stream_is_logged),
        cmocka_unit_test(test_memory_runs_out),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
