/* tests/lib/cmd_fixture.h: runs one shard in the test's own thread, for tests of data commands. It
 * takes requests and returns RESP bytes, and the test controls its clock. The WAL is kept in
 * memory. It can be read as text, or replayed into fresh shards whose contents must then be the
 * same.
 *
 *     struct fixture *f = fixture_new(&string_cmds, &keys_cmds);   // keys_cmds: DEL, PEXPIREAT for replay
 *     expect(f, "+OK\r\n", "SET", "k", "v", "PX", "100");
 *     fixture_advance(f, 100);
 *     expect(f, "$-1\r\n", "GET", "k");
 *     expect_log(f, "SET k v PXAT 1700000000100\nDEL k\n");
 *     fixture_free(f);                                             // checks structure, replay and leaks
 *
 * The engine of probe_engine.h runs on every shard. The writes that it was notified of must match
 * the keyspace, both live and after replay.
 *
 * The WAL is tests/unit/shard/cmd/journal_memory.c. It also checks every command against the rules
 * of exec.h: enough WAL space is reserved, a record's key is in the record's slot, and several
 * records form a group. */
#ifndef MOON_TESTS_CMD_FIXTURE_H
#define MOON_TESTS_CMD_FIXTURE_H

#include "shard/cmd/cmd.h"
#include "shard/exec/shard.h"

#define FIXTURE_START_MS INT64_C(1700000000000)
#define FIXTURE_DATABASES 4

struct fixture {
    struct shard shard;
    struct shard_shared shared;
    int64_t now_ms; /* Only fixture_advance() changes the time. */
    /* These fields stand for a client's session. A test may change them between requests. */
    uint8_t db;
    uint8_t proto;  /* the RESP version, initially 2 */
    uint8_t access; /* an enum exec_access */
    /* The rest belongs to cmd_fixture.c. */
    struct clock clock;
    struct journal_set *set;
    struct fixture *first;  /* the fixture that owns the shared WAL directory */
    struct cmd_spec *specs; /* numbered copies of the command specs */
    uint32_t spec_count, top_count;
    const struct cmd_spec **by_opcode;
    struct buf out, events, text;
    uint64_t records_read;
};

/* Creates a standalone shard with the commands of the given tables. */
#define fixture_new(...)                                                                           \
    fixture_open((const struct cmd_table *const[]){__VA_ARGS__, NULL}, 0, 1, NULL)
/* Opens shard `index` of `count`. `first` is the shard of the same node whose WAL directory it
 * shares, or NULL for that shard itself, which must be freed last. `tables` ends with NULL. */
struct fixture *fixture_open(const struct cmd_table *const *tables, uint32_t index, uint32_t count,
                             struct fixture *first);
void fixture_free(struct fixture *f); /* Runs fixture_check() first. */

/* Runs one request as the node would: it finds the command spec, checks the arity, and ends the
 * iteration. After shard_tx_begin() the caller ends the iteration instead. The arguments are C
 * strings, and the reply is valid until the next request. */
#define run(f, ...) fixture_run((f), (const char *const[]){__VA_ARGS__, NULL})
struct bytes fixture_run(struct fixture *f, const char *const *args);
struct bytes fixture_run_bytes(struct fixture *f, const struct bytes *argv, uint32_t argc);
/* Runs a request. If the reply differs from the C string `wire`, it fails the test and prints
 * both. */
#define expect(f, wire, ...)                                                                       \
    fixture_expect((f), (wire), (const char *const[]){__VA_ARGS__, NULL}, __FILE__, __LINE__)
void fixture_expect(struct fixture *f, const char *wire, const char *const *args, const char *file,
                    int line);

/* Checks the WAL records since the last call, given one on each line, such as "SET k v". A database
 * other than 0 is a prefix: "1:DEL k". */
#define expect_log(f, lines) fixture_expect_text((lines), fixture_log(f), "log", __FILE__, __LINE__)
const char *fixture_log(struct fixture *f);
/* Checks the keyspace events since the last call, given in order with one on each line, such as
 * "set k". "keymiss" and "new" are left out. */
#define expect_events(f, lines)                                                                    \
    fixture_expect_text((lines), fixture_events(f), "events", __FILE__, __LINE__)
const char *fixture_events(struct fixture *f);
void fixture_expect_text(const char *want, const char *got, const char *what, const char *file,
                         int line);

/* Advances the clock and nothing else. Keys expire when they are accessed, or in
 * fixture_upkeep(). */
void fixture_advance(struct fixture *f, int64_t ms);
/* Runs expiry and the freeing of values until nothing is left to do. */
void fixture_upkeep(struct fixture *f);

/* Checks the structure of the keyspace, the values and the engines. It also replays the WAL into
 * one, two and three shards, whose combined contents must equal this shard's. Use it only on a
 * standalone shard. */
void fixture_check(struct fixture *f);
/* Returns a digest of all databases, including expiry times, that does not depend on the order of
 * keys. The digests of several shards can be added, modulo 2^64. */
uint64_t fixture_digest(const struct fixture *f);
/* Replays all WALs of f's directory into `shards` fresh shards, and returns the sum of their
 * digests. */
uint64_t fixture_replay_digest(struct fixture *f, uint32_t shards);
/* Like fixture_replay_digest(), but returns the sum of number() over the fresh shards. */
int64_t fixture_replay_sum(struct fixture *f, uint32_t shards, int64_t (*number)(struct shard *s));

#endif
