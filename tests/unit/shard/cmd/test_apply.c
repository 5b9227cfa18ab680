/* Applies the WAL records of one shard to another, running shard. When the fixture is freed, it
 * checks that shard's contents against that shard's own WAL. */
#include "shard/exec/replay.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "tests/lib/cmd_fixture.h"
#include "tests/lib/probe_engine.h"

#define TABLES                                                                                     \
    &string_cmds, &keys_cmds, &scan_cmds, &hash_cmds, &list_cmds, &set_cmds, &zset_cmds, &probe_cmds

static enum rc apply(struct fixture *f, const struct journal_record *u)
{
    (void)slab_use(f->shard.slab);
    f->text.len = 0;
    shard_begin_iteration(&f->shard);
    enum rc rc = shard_apply(&f->shard, u, &f->text);
    shard_end_iteration(&f->shard);
    buf_add_byte(&f->text, 0);
    return rc;
}

static bool apply_next(void *ctx, const struct journal_record *u)
{
    assert_int_equal(apply(ctx, u), RC_OK);
    return true;
}

static void copy(struct fixture *from, struct fixture *to)
{
    const struct journal_replay_opts opts = {
        .shard = 0, .shards = 1, .apply = apply_next, .ctx = to};
    assert_int_equal(journal_set_replay(from->set, from->shard.io, &opts, &from->text), RC_OK);
}

static int64_t counters(struct fixture *f)
{
    f->shard.run.shard = &f->shard;
    return probe_sum(engine_state_of(&f->shard.run, &probe_engine));
}

static void test_a_copy_is_equal_and_logs(void **state)
{
    (void)state;
    struct fixture *a = fixture_new(TABLES), *b = fixture_new(TABLES);
    expect(a, "+OK\r\n", "SET", "k", "v", "PX", "100");
    expect(a, ":3\r\n", "RPUSH", "l", "a", "b", "c");
    expect(a, ":1\r\n", "HSET", "h", "f", "1");
    expect(a, ":1\r\n", "ZADD", "z", "1.5", "m");
    expect(a, ":7\r\n", "PROBE.ADD", "counter", "7");
    expect(a, "+OK\r\n", "SWAPDB", "0", "1");
    fixture_advance(
        b, 200); /* The copy's clock does not matter: the key stays until the WAL deletes it. */
    copy(a, b);
    assert_int_equal(fixture_digest(a), fixture_digest(b));
    assert_int_equal(counters(b), 7);
    expect_events(b, "set k\nexpire k\nrpush l\nhset h\nzadd z\n");
    fixture_expect_text(fixture_log(a), fixture_log(b), "log", __FILE__, __LINE__);
    fixture_free(a);
    fixture_free(b);
}

static struct journal_record record_of(enum opcode op, const struct bytes *args, uint32_t argc)
{
    return (struct journal_record){
        .opcode = op, .args = args, .argc = argc, .slot = slot_of_key(args[0]), .logs = 1};
}

static void test_refusals(void **state)
{
    (void)state;
    struct fixture *f = fixture_new(TABLES);
    const struct bytes args[] = {BYTES_LIT("k"), BYTES_LIT("v")};
    struct journal_record u = record_of(OP_LPUSH, args, 2);
    expect(f, "+OK\r\n", "SET", "k", "v");
    assert_int_equal(apply(f, &u), RC_CORRUPT);
    assert_non_null(strstr((const char *)f->text.data, "LPUSH at 0 is refused: -WRONGTYPE"));
    u.opcode = 4095; /* No command has this opcode. */
    assert_int_equal(apply(f, &u), RC_UNSUPPORTED);
    expect_log(f, "SET k v\n");
    fixture_free(f);
}

/* A record for a locked key must wait. Once it is applied, WATCH sees the change. */
static void test_waits_and_tells(void **state)
{
    (void)state;
    struct fixture *f = fixture_new(TABLES);
    const struct bytes args[] = {BYTES_LIT("k"), BYTES_LIT("v")};
    const struct journal_record u = record_of(OP_SET, args, 2);
    uint64_t hash = hash_bytes(args[0]);
    key_locks_add(&f->shard.locks, hash, LOCK_CLAIM);
    assert_true(shard_watch(&f->shard, 1, 0, args, 1));
    assert_int_equal(apply(f, &u), RC_AGAIN);
    shard_unlock_key(&f->shard, hash, LOCK_CLAIM);
    assert_int_equal(apply(f, &u), RC_OK);
    assert_true(shard_unwatch_changed(&f->shard, 1, f->now_ms));
    expect(f, "$1\r\nv\r\n", "GET", "k");
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_copy_is_equal_and_logs),
        cmocka_unit_test(test_refusals),
        cmocka_unit_test(test_waits_and_tells),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
