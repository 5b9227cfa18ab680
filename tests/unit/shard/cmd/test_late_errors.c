/* A command that runs out of memory at any point sends exactly one reply: the error, without any
 * partial output. */
#include "shard/cmd/cmd.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <cmocka.h>

#include "shard/base/mem.h"
#include "shard/resp/value.h"
#include "tests/lib/cmd_fixture.h"

#define FAULTS_MAX 200u
#define BIG                                                                                        \
    "a value of more than sixty-four bytes, which needs memory of its own wherever it is put, so " \
    "it may fail"
#define FIELDS "f1", BIG, "f2", BIG, "f3", BIG

typedef const char *const words[16];

static const words before[] = {
    {"DEL", "s", "n", "l", "h", "set", "z", "new", "new2"},
    {"SET", "s", "old"},
    {"SET", "n", "5"},
    {"RPUSH", "l", "a", "b", "c", BIG},
    {"HSET", "h", FIELDS},
    {"SADD", "set", "1", "2", "3", BIG},
    {"ZADD", "z", "1", "a", "2", "b", "3", BIG},
};
static const words commands[] = {
    {"SET", "s", BIG, "GET"},
    {"SET", "new", BIG, "GET"},
    {"SET", "s", BIG, "XX", "GET", "PX", "1000"},
    {"GETSET", "s", BIG},
    {"GETSET", "new", BIG},
    {"SET", "s", BIG},
    {"SETEX", "new", "10", BIG},
    {"SETNX", "new", BIG},
    {"GETEX", "s", "PX", "1000"},
    {"GETDEL", "s"},
    {"APPEND", "s", BIG},
    {"SETRANGE", "s", "100", BIG},
    {"MSET", "s", BIG, "new", BIG, "new2", BIG},
    {"MSETNX", "new", BIG, "new2", BIG},
    {"INCRBYFLOAT", "n", "0.5"},
    {"INCR", "new"},
    {"RPUSH", "l", BIG, BIG},
    {"LPUSH", "new", BIG, BIG},
    {"LPOP", "l", "2"},
    {"LMOVE", "l", "new", "LEFT", "RIGHT"},
    {"LINSERT", "l", "BEFORE", "b", BIG},
    {"LSET", "l", "1", BIG},
    {"HSET", "h", "f4", BIG, "f5", BIG},
    {"HSET", "new", FIELDS},
    {"HINCRBY", "h", "f6", "1"},
    {"HINCRBYFLOAT", "h", "f6", "1.5"},
    {"HEXPIRE", "h", "100", "FIELDS", "3", "f1", "f2", "f3"},
    {"HGETDEL", "h", "FIELDS", "2", "f1", "f2"},
    {"HGETEX", "h", "PX", "1000", "FIELDS", "2", "f1", "f2"},
    {"HSETEX", "h", "PX", "1000", "FIELDS", "2", "f1", BIG, "f9", BIG},
    {"SADD", "set", "x", BIG "x"},
    {"SADD", "new", "1", "x"},
    {"SPOP", "set", "2"},
    {"SMOVE", "set", "new", "1"},
    {"SUNIONSTORE", "new", "set"},
    {"ZADD", "z", "INCR", "1", "x"},
    {"ZADD", "z", "4", "c", "5", "d"},
    {"ZADD", "new", "CH", "4", "c", "5", BIG},
    {"ZINCRBY", "z", "1", "new"},
    {"ZPOPMIN", "z", "2"},
    {"ZRANGESTORE", "new", "z", "0", "-1"},
    {"ZUNIONSTORE", "new", "1", "z"},
    {"RENAME", "h", "new"},
    {"COPY", "h", "new"},
    {"SORT", "set", "ALPHA", "STORE", "new"},
    {"GEOADD", "new", "13.361389", "38.115556", "Palermo", "15.087269", "37.502669", BIG},
    {"PFADD", "new", "a", "b"},
    {"SETBIT", "new", "1000", "1"},
    {"BITFIELD", "new", "SET", "u8", "0", "1", "SET", "u8", "8000", "1"},
    {"EXPIRE", "s", "100"},
};

static void prepare(struct fixture *f)
{
    for (size_t i = 0; i < sizeof before / sizeof *before; i++)
        (void)fixture_run(f, before[i]);
}

/* Runs each command with its n-th allocation failing, for every n until none fails. */
static void test_one_reply(void **state)
{
    (void)state;
    struct fixture *f =
        fixture_new(&string_cmds, &keys_cmds, &list_cmds, &hash_cmds, &hash_times_cmds, &set_cmds,
                    &set_algebra_cmds, &zset_cmds, &zset_algebra_cmds, &zset_range_cmds, &bits_cmds,
                    &bitfield_cmds, &hll_cmds, &geo_cmds, &sort_cmds);
    uint32_t errors = 0;
    for (size_t i = 0; i < sizeof commands / sizeof *commands; i++) {
        bool fired = true;
        for (uint32_t nth = 1; fired && nth < FAULTS_MAX; nth++) {
            prepare(f);
            mem_fault_arm(nth);
            struct bytes reply = fixture_run(f, commands[i]);
            fired = mem_fault_disarm();
            if (resp_value_skip(reply.data, reply.len) != (int64_t)reply.len)
                fail_msg("%s %s, allocation %u: %.*s", commands[i][0], commands[i][1], nth,
                         (int)reply.len, (const char *)reply.data);
            errors += reply.data[0] == '-';
        }
    }
    /* Check that enough allocations failed for the test to be meaningful. */
    assert_true(errors > 40);
    fixture_free(f);
}

/* After a failure, the reply and the key must both have the old value. */
static void test_old_value_stays(void **state)
{
    (void)state;
    struct fixture *f = fixture_new(&string_cmds, &keys_cmds);
    for (uint32_t i = 0; i < 2; i++) {
        (void)run(f, "SET", "k", "old");
        mem_fault_arm(1);
        struct bytes reply = i == 0 ? run(f, "SET", "k", BIG, "GET") : run(f, "GETSET", "k", BIG);
        assert_true(mem_fault_disarm());
        assert_true(reply.len > 5 && memcmp(reply.data, "-OOM ", 5) == 0);
        expect(f, "$3\r\nold\r\n", "GET", "k");
    }
    fixture_free(f);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_one_reply),
        cmocka_unit_test(test_old_value_stays),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
