/* A crash in the middle of a command's WAL records must leave all of them or none. Every command
 * that logs several records is tested with a crash after each record. MULTI and the scheduler rely
 * on this, and on shard_tx_begin(). */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"
#include "tests/lib/draws.h"
#include "tests/unit/shard/cmd/journal_memory.h"

static uint64_t records(const struct fixture *f)
{
    return journal_lsn(f->shard.journal);
}

/* Returns the digest of the data after a crash that left only the first `count` WAL records. */
static uint64_t digest_after(struct fixture *f, uint64_t count)
{
    journal_memory_crash(f->set, count);
    uint64_t digest = fixture_replay_digest(f, 1);
    journal_memory_crash(f->set, UINT64_MAX);
    return digest;
}

/* Adds all members with one command. With one command each, every replay would rescan all earlier
 * members for each new one. */
static void fill(struct fixture *f, const char *command, const char *key, uint32_t count)
{
    static char members[300][16], scores[300][16];
    const char *argv[2 + 2 * 300 + 1] = {command, key};
    uint32_t argc = 2;
    assert_true(count <= COUNT_OF(members));
    for (uint32_t i = 0; i < count; i++) {
        snprintf(members[i], sizeof members[i], "m%u", i);
        snprintf(scores[i], sizeof scores[i], "%u", i);
        if (strcmp(command, "SADD") != 0) argv[argc++] = scores[i];
        argv[argc++] = members[i];
    }
    (void)fixture_run(f, argv);
}

/* Creates keys of every type, some of them large and one with a TTL. */
static struct fixture *start(void)
{
    struct fixture *f = fixture_new(&string_cmds, &keys_cmds, &hash_cmds, &list_cmds, &set_cmds,
                                    &set_algebra_cmds, &zset_cmds, &zset_range_cmds,
                                    &zset_algebra_cmds, &stream_cmds, &stream_producer_cmds,
                                    &stream_read_cmds, &stream_group_cmds, &stream_claim_cmds);
    expect(f, "+OK\r\n", "MSET", "s1", "1", "s2", "2", "s3", "3");
    expect(f, ":3\r\n", "RPUSH", "l1", "a", "b", "c");
    expect(f, ":1\r\n", "RPUSH", "l2", "x");
    fill(f, "SADD", "t1", 300);
    expect(f, ":2\r\n", "SADD", "t2", "m1", "x");
    fill(f, "ZADD", "z1", 300);
    expect(f, ":2\r\n", "ZADD", "z2", "1", "m1", "2", "x");
    fill(f, "HSET", "h1", 300);
    expect(f, "$3\r\n1-1\r\n", "XADD", "x1", "1-1", "a", "1");
    expect(f, "$3\r\n1-2\r\n", "XADD", "x1", "1-2", "a", "2");
    expect(f, "+OK\r\n", "XGROUP", "CREATE", "x1", "g", "0");
    (void)run(f, "XREADGROUP", "GROUP", "g", "c", "COUNT", "1", "STREAMS", "x1", ">");
    expect(f, ":1\r\n", "PEXPIRE", "h1", "1000000");
    expect(f, ":1\r\n", "PEXPIRE", "s3", "1000000");
    return f;
}

static const char *const commands[][8] = {
    {"DEL", "s1", "s2", "l1"},
    {"UNLINK", "t1", "z1"},
    {"MSET", "s1", "new", "l1", "new", "n", "new"},
    {"MSETNX", "n1", "new", "n2", "new"},
    {"RENAME", "s1", "s2"},
    {"RENAME", "h1", "s1"},
    {"RENAMENX", "t1", "n"},
    {"COPY", "h1", "n"},
    {"COPY", "z1", "s1", "REPLACE"},
    {"LMOVE", "l1", "l2", "LEFT", "RIGHT"},
    {"LMOVE", "l2", "l1", "LEFT", "RIGHT"},
    {"LMOVE", "l1", "l1", "LEFT", "RIGHT"},
    {"RPOPLPUSH", "l1", "l2"},
    {"RPOPLPUSH", "l2", "n"},
    {"SMOVE", "t1", "t2", "m5"},
    {"SMOVE", "t2", "n", "x"},
    {"SPOP", "t1", "280"},
    {"SUNIONSTORE", "t2", "t1", "t2"},
    {"SUNIONSTORE", "n", "t1"},
    {"SINTERSTORE", "s1", "t1", "t2"},
    {"SDIFFSTORE", "t1", "t1", "t2"},
    {"ZPOPMIN", "z1", "200"},
    {"ZMPOP", "1", "z1", "MAX", "COUNT", "299"},
    {"ZUNIONSTORE", "z2", "2", "z1", "z2"},
    {"ZINTERSTORE", "l1", "2", "z1", "t1"},
    {"ZDIFFSTORE", "z1", "2", "z1", "z2"},
    {"ZRANGESTORE", "z2", "z1", "0", "-1"},
    {"ZRANGESTORE", "n", "z1", "0", "250"},
    {"RENAME", "x1", "s1"},
    {"COPY", "x1", "n"},
    {"XREADGROUP", "GROUP", "g", "new", "STREAMS", "x1", ">"},
    {"XCLAIM", "x1", "g", "new", "0", "1-1", "1-2"},
    {"XAUTOCLAIM", "x1", "g", "new", "0", "-"},
};

/* Some of the commands remove a key's last element. The WAL record that removes it also implies the
 * key's deletion. */
static void test_all_or_nothing(void **state)
{
    (void)state;
    for (size_t i = 0; i < COUNT_OF(commands); i++) {
        struct fixture *f = start();
        uint64_t first = records(f), before = fixture_digest(f);
        struct bytes wire = fixture_run(f, commands[i]);
        assert_int_not_equal(wire.data[0], '-');
        uint64_t last = records(f), after = fixture_digest(f);
        if (last < first + 2)
            fail_msg("%s logs %d units: not for this test", commands[i][0], (int)(last - first));
        assert_true(before != after);
        /* In a long run of similar WAL records all cut points are alike, so the usual run skips
         * most of them. */
        const uint64_t step = last - first < 20 ? 1 : draws_stride(37);
        for (uint64_t cut = first; cut < last; cut += step)
            if (digest_after(f, cut) != before)
                fail_msg("%s, cut after %d of %d units: half is there", commands[i][0],
                         (int)(cut - first), (int)(last - first));
        assert_true(digest_after(f, last) == after);
        fixture_upkeep(f);
        fixture_free(f);
    }
}

/* A crash between two commands does change the digest, which shows that this test can detect a
 * difference. */
static void test_between_commands(void **state)
{
    (void)state;
    struct fixture *f = start();
    uint64_t before = fixture_digest(f);
    expect(f, ":1\r\n", "DEL", "s1");
    uint64_t first = records(f), middle = fixture_digest(f);
    expect(f, ":1\r\n", "DEL", "s2");
    assert_true(digest_after(f, first - 1) == before);
    assert_true(digest_after(f, first) == middle);
    assert_true(digest_after(f, first + 1) == fixture_digest(f));
    assert_true(before != middle);
    fixture_free(f);
}

/* Expired keys that a command comes across stay deleted, whether or not the command survives the
 * crash. */
static void test_expired_on_the_way(void **state)
{
    (void)state;
    struct fixture *f = start();
    expect(f, ":1\r\n", "PEXPIRE", "t2", "10");
    expect(f, ":1\r\n", "PEXPIRE", "s1", "10");
    fixture_advance(f, 10);
    uint64_t first = records(f);
    expect(f, ":300\r\n", "SUNIONSTORE", "s1", "t1", "t2");
    uint64_t expired = digest_after(f, first + 2);
    for (uint64_t cut = first + 2; cut < records(f); cut++)
        assert_true(digest_after(f, cut) == expired);
    assert_true(digest_after(f, records(f)) == fixture_digest(f));
    fixture_upkeep(f);
    fixture_free(f);
}

/* ---- shard_tx_begin: several commands, one group */

static void run_in_tx(struct fixture *f, uint64_t txid, uint64_t mask)
{
    shard_tx_begin(&f->shard, txid, mask);
    /* Outside a transaction, this DEL would be a record group of its own. */
    expect(f, ":3\r\n", "DEL", "s1", "s2", "l1");
    expect(f, "+OK\r\n", "MSET", "n1", "x", "n2", "y");
    expect(f, "+OK\r\n", "SET", "n1", "z");
    shard_tx_end(&f->shard);
    journal_end_iteration(f->shard.journal, 0);
}

static void test_tx_is_one_group(void **state)
{
    (void)state;
    for (uint64_t txid = 0; txid < 2; txid++) {
        struct fixture *f = start();
        uint64_t first = records(f), before = fixture_digest(f);
        run_in_tx(f, txid * 77, txid * 1);
        uint64_t last = records(f);
        assert_int_equal(last - first, 6);
        for (uint64_t cut = first; cut < last; cut++)
            assert_true(digest_after(f, cut) == before);
        assert_true(digest_after(f, last) == fixture_digest(f));
        for (uint64_t i = first; i < last; i++) {
            struct journal_head head = journal_memory_head(f->set, i);
            assert_int_equal(head.txid, txid * 77);
            assert_int_equal(head.shards_mask, txid);
        }
        expect(f, "+OK\r\n", "SET", "n1", "after");
        assert_int_equal(journal_memory_head(f->set, last).txid, 0);
        fixture_upkeep(f);
        fixture_free(f);
    }
}

/* A shard that changed nothing still logs a marker, so that recovery does not drop the
 * transaction's other shards. An EXEC on a single shard logs none. */
static void test_tx_without_change(void **state)
{
    (void)state;
    struct fixture *f = start();
    uint64_t first = records(f), before = fixture_digest(f);
    shard_tx_begin(&f->shard, 77, 3);
    expect(f, ":0\r\n", "DEL", "nothing");
    shard_tx_end(&f->shard);
    assert_int_equal(records(f), first + 1);
    struct journal_head head = journal_memory_head(f->set, first);
    assert_int_equal(head.opcode, OP_TX);
    assert_int_equal(head.txid, 77);
    assert_int_equal(head.shards_mask, 3);
    journal_end_iteration(f->shard.journal, 0);
    shard_tx_begin(&f->shard, 0, 0);
    expect(f, "$1\r\n1\r\n", "GET", "s1");
    shard_tx_end(&f->shard);
    assert_int_equal(records(f), first + 1);
    for (uint32_t shards = 1; shards <= 3; shards++)
        assert_true(fixture_replay_digest(f, shards) == before);
    fixture_free(f);
}

static void test_tx_without_log(void **state)
{
    (void)state;
    struct fixture *f = start();
    struct journal *j = f->shard.journal;
    shard_set_journal(&f->shard, NULL, false);
    shard_tx_begin(&f->shard, 77, 3);
    expect(f, "+OK\r\n", "SET", "s1", "9");
    shard_tx_end(&f->shard);
    expect(f, "+OK\r\n", "SET", "s1", "1");
    shard_set_journal(&f->shard, j, false);
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_all_or_nothing),     cmocka_unit_test(test_between_commands),
        cmocka_unit_test(test_expired_on_the_way), cmocka_unit_test(test_tx_is_one_group),
        cmocka_unit_test(test_tx_without_change),  cmocka_unit_test(test_tx_without_log),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
