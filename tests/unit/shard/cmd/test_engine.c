/* Tests which changes engines are notified of, in which order, and what happens to their own WAL
 * records. All command tests check that the notifications are complete (cmd_fixture.h). */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"
#include "tests/lib/probe_engine.h"

static struct engine_state *probe(struct fixture *f)
{
    f->shard.run.shard = &f->shard;
    return engine_state_of(&f->shard.run, &probe_engine);
}

#define expect_told(f, lines)                                                                      \
    fixture_expect_text((lines), probe_trace(probe(f)), "told", __FILE__, __LINE__)

static struct fixture *start(void)
{
    struct fixture *f =
        fixture_new(&string_cmds, &keys_cmds, &scan_cmds, &hash_cmds, &list_cmds, &probe_cmds);
    (void)probe_trace(probe(f));
    return f;
}

static void test_writes(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "+OK\r\n", "SET", "k", "v");
    expect_told(f, "before k none\nwritten k none>string\n");
    expect(f, "+OK\r\n", "SET", "k", "a much longer value that moves the record somewhere else");
    expect_told(f, "before k string\nwritten k string>string\n");
    expect(f, "$-1\r\n", "SET", "k", "w", "NX");
    expect_told(f, "before k string\n");
    expect(f, ":1\r\n", "DEL", "k", "absent");
    expect_told(f, "before k string\ndeleted k string>none\nbefore absent none\n");
    expect(f, ":1\r\n", "HSET", "h", "f", "v");
    expect(f, "+OK\r\n", "SET", "h", "v");
    expect_told(f, "before h none\nwritten h none>hash\nbefore h hash\nwritten h hash>string\n");
    expect(f, ":1\r\n", "RPUSH", "l", "a");
    expect(f, "$1\r\na\r\n", "LPOP", "l");
    expect_told(f, "before l none\nwritten l none>list\nbefore l list\ndeleted l list>none\n");
    expect(f, "$-1\r\n", "GET", "absent");
    expect_told(f, "");
    fixture_free(f);
}

static void test_times(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "+OK\r\n", "MSET", "a", "1", "b", "2", "c", "3");
    (void)probe_trace(probe(f));
    expect(f, ":1\r\n", "PEXPIRE", "a", "10");
    expect_told(f, "before a string\nwritten a string>string\n");
    expect(f, ":1\r\n", "PEXPIRE", "b", "10");
    expect(f, ":1\r\n", "PEXPIRE", "c", "10");
    (void)probe_trace(probe(f));
    fixture_advance(f, 10);
    expect(f, "$-1\r\n", "GET", "a");
    expect_told(f, "before a string\nexpired a string>none\n");
    expect(f, "+OK\r\n", "SET", "b", "x");
    expect_told(f,
                "before b string\nexpired b string>none\nbefore b none\nwritten b none>string\n");
    fixture_upkeep(f);
    expect_told(f, "before c string\nexpired c string>none\n");
    fixture_free(f);
}

static void test_moves(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":1\r\n", "HSET", "h", "f", "v");
    expect(f, "+OK\r\n", "SET", "s", "v");
    (void)probe_trace(probe(f));
    expect(f, "+OK\r\n", "RENAME", "h", "new");
    expect_told(f, "before new none\nbefore h hash\nrenamed h hash>none\nrenamed new none>hash\n");
    expect(f, "+OK\r\n", "RENAME", "new", "s");
    expect_told(f,
                "before s string\nbefore new hash\nrenamed new hash>none\nrenamed s string>hash\n");
    expect(f, ":1\r\n", "MOVE", "s", "1");
    expect_told(f, "before s hash\nbefore s:1 none\nmoved s:1 none>hash\nmoved s hash>none\n");
    f->db = 1;
    expect(f, ":1\r\n", "COPY", "s", "t");
    expect_told(f, "before t:1 none\nwritten t:1 none>hash\n");
    fixture_free(f);
}

static void test_databases(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, "+OK\r\n", "MSET", "a", "1", "b", "2");
    (void)probe_trace(probe(f));
    expect(f, "+OK\r\n", "SWAPDB", "2", "0");
    expect_told(f, "flushed 0 2\n");
    expect(f, "+OK\r\n", "SWAPDB", "1", "1");
    expect_told(f, "");
    f->db = 2;
    expect(f, "$1\r\n1\r\n", "GET", "a");
    expect(f, "+OK\r\n", "FLUSHDB");
    expect_told(f, "flushed 2 -1\n");
    expect(f, "+OK\r\n", "SET", "a", "1");
    expect(f, "+OK\r\n", "FLUSHALL");
    expect_told(f,
                "before a:2 none\nwritten a:2 none>string\nflushed 0 -1\nflushed 1 -1\nflushed 2 "
                "-1\nflushed 3 -1\n");
    expect(f, "+OK\r\n", "SET", "a", "1");
    fixture_free(f);
}

static void test_admission(void **state)
{
    (void)state;
    struct fixture *f = start();
    char large[2000];
    memset(large, 'x', sizeof large - 1);
    large[sizeof large - 1] = 0;
    probe_refuse_over(probe(f), 1000);
    expect(f, "+OK\r\n", "SET", "a", "1");
    (void)probe_trace(probe(f));
    expect(f, "-OOM command not allowed when used memory > 'maxmemory'.\r\n", "SET", "a", large);
    expect_told(f, "");
    expect(f, "$1\r\n1\r\n", "GET", "a");
    expect(f, ":0\r\n", "DEL", large);
    fixture_free(f);
}

struct heard {
    const struct shard *shard;
    uint32_t count;
};

static void hear(void *ctx, const struct exec_event *e)
{
    struct heard *h = ctx;
    assert_ptr_equal(e->shard, h->shard);
    assert_int_equal(e->lsn, journal_lsn(e->shard->journal));
    assert_true(bytes_is(e->key.name, "k"));
    h->count++;
}

/* An event carries the WAL position that must be safe before clients may see the change. */
static void test_events_follow_the_log(void **state)
{
    (void)state;
    struct fixture *f = start();
    struct heard h = {.shard = &f->shard};
    f->shard.on_event = hear;
    f->shard.on_event_ctx = &h;
    expect(f, "+OK\r\n", "SET", "k", "v", "PX", "10"); /* This causes the events set and expire. */
    assert_int_equal(h.count, 2);
    assert_int_equal(journal_lsn(f->shard.journal), 1);
    fixture_advance(f, 10);
    fixture_upkeep(f);
    assert_int_equal(h.count, 3);
    assert_int_equal(journal_lsn(f->shard.journal), 2);
    fixture_free(f);
}

static int64_t sum_of(struct shard *s)
{
    struct exec x = {.shard = s};
    return probe_sum(engine_state_of(&x, &probe_engine));
}

/* The probe engine's counters exist only in the WAL. A record for all slots applies only to the
 * slots of the shard that wrote it. */
static void test_own_records(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":5\r\n", "PROBE.ADD", "a", "5");
    expect(f, ":7\r\n", "PROBE.ADD", "a", "2");
    expect(f, "+OK\r\n", "PROBE.CLEAR");
    expect(f, ":3\r\n", "PROBE.ADD", "a", "3");
    expect(f, ":4\r\n", "PROBE.ADD", "b", "4");
    assert_int_equal(sum_of(&f->shard), 7);
    for (uint32_t shards = 1; shards <= 3; shards++)
        assert_int_equal(fixture_replay_sum(f, shards, sum_of), 7);
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_writes),
        cmocka_unit_test(test_times),
        cmocka_unit_test(test_moves),
        cmocka_unit_test(test_databases),
        cmocka_unit_test(test_admission),
        cmocka_unit_test(test_own_records),
        cmocka_unit_test(test_events_follow_the_log),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
