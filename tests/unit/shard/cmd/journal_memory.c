/* An in-memory implementation of journal.h, for tests of commands. It also checks every command
 * against the rules of journal.h and exec.h:
 *   - WAL space for the records was reserved in the same event-loop iteration.
 *   - A record's first argument is a key in the record's slot.
 *   - Several records in one iteration form one group, not counting DELs of expired keys.
 * In the fixture, each iteration runs one command. */
#include "tests/unit/shard/cmd/journal_memory.h"

#include <setjmp.h>
#include <stdarg.h>
#include <string.h>

#include <cmocka.h>

#include "shard/base/limits.h"
#include "shard/base/slot.h"
#include "shard/exec/exec.h"
#include "shard/journal/journal.h"

/* These are the bytes of a WAL record apart from its arguments (length, flags, opcode, slot and
 * database), and the bytes of each argument's length. */
#define RECORD_BYTES 16
#define ARG_BYTES 5
#define TX_BYTES 18 /* the transaction's id and its shards */

struct wal_record {
    struct wal_record *next;
    struct journal_head head;
    bool goes_on; /* More records of the same group follow. */
    uint32_t argc;
    size_t bytes;
    uint8_t data[]; /* each argument as a u32 length and its bytes */
};

struct journal {
    struct journal_set *set;
    struct wal_record *records, **tail;
    struct wal_record *last; /* the last record of the open group */
    uint64_t count;
    size_t room;
    bool grouped;
    uint32_t alone;  /* the records of this iteration outside groups, not counting DELs */
    uint32_t groups; /* the groups of this iteration */
};

struct journal_set {
    uint32_t logs;
    uint64_t crash; /* how many records of log 0 survive the crash; UINT64_MAX for all */
    struct journal log[SHARDS_MAX];
};

enum rc journal_set_open(const struct journal_opts *opts, struct io *io, struct journal_set **out,
                         struct buf *why)
{
    (void)io;
    (void)why;
    struct journal_set *set = mem_zalloc(MEM_TEST, sizeof *set);
    set->logs = opts->logs;
    set->crash = UINT64_MAX;
    for (uint32_t i = 0; i < set->logs; i++)
        set->log[i] = (struct journal){.set = set, .tail = &set->log[i].records};
    *out = set;
    return RC_OK;
}

void journal_set_close(struct journal_set *set)
{
    for (uint32_t i = 0; i < set->logs; i++) {
        for (struct wal_record *u = set->log[i].records, *next; u != NULL; u = next) {
            next = u->next;
            mem_free(MEM_TEST, u, sizeof *u + u->bytes);
        }
    }
    mem_free(MEM_TEST, set, sizeof *set);
}

enum rc journal_open(struct journal_set *set, uint32_t log, struct io *io,
                     struct timer_wheel *timers, const struct journal_events *events,
                     struct journal **out)
{
    (void)io;
    (void)timers;
    (void)events;
    assert_true(log < set->logs);
    *out = &set->log[log];
    return RC_OK;
}

void journal_close(struct journal *j, bool clean)
{
    (void)clean;
    assert_false(j->grouped);
}

/* ---- writing */

enum rc journal_reserve(struct journal *j, size_t body_bytes)
{
    if (body_bytes > j->room) j->room = body_bytes;
    return RC_OK;
}

static void check_record(struct journal *j, const struct journal_head *head,
                         const struct bytes *args, uint32_t argc, size_t bytes)
{
    size_t takes = bytes + RECORD_BYTES + argc * (size_t)(ARG_BYTES - 4);
    if (head->txid != 0) takes += TX_BYTES;
    if (takes > j->room)
        fail_msg("unit of opcode %u takes %zu bytes, room is left for %zu", head->opcode, takes,
                 j->room);
    j->room -= takes;
    if (head->slot != JOURNAL_SLOT_ALL) {
        assert_true(argc > 0);
        if (slot_of_key(args[0]) != head->slot)
            fail_msg("unit of opcode %u about a key of another slot than its own", head->opcode);
    }
    /* The expiry of a key may be logged before the command's own effect. */
    bool by_time = head->opcode == OP_DEL || (head->opcode == OP_HPEXPIREAT && argc == 3);
    if (!j->grouped && !by_time) j->alone++;
    if (j->alone + j->groups > 1)
        fail_msg("opcode %u: several units of one command outside of a group", head->opcode);
}

void journal_append(struct journal *j, const struct journal_head *head, const struct bytes *args,
                    uint32_t argc)
{
    size_t bytes = 0;
    for (uint32_t i = 0; i < argc; i++)
        bytes += 4 + args[i].len;
    check_record(j, head, args, argc, bytes);
    struct wal_record *u = mem_alloc(MEM_TEST, sizeof *u + bytes);
    *u = (struct wal_record){.head = *head, .goes_on = j->grouped, .argc = argc, .bytes = bytes};
    j->last = u;
    uint8_t *p = u->data;
    for (uint32_t i = 0; i < argc; i++) {
        uint32_t len = (uint32_t)args[i].len;
        memcpy(p, &len, 4);
        if (len > 0) memcpy(p + 4, args[i].data, len);
        p += 4 + len;
    }
    *j->tail = u;
    j->tail = &u->next;
    j->count++;
}

void journal_group_begin(struct journal *j)
{
    assert_false(j->grouped);
    j->grouped = true;
    j->last = NULL;
    j->groups++;
}

void journal_group_end(struct journal *j)
{
    assert_true(j->grouped);
    j->grouped = false;
    if (j->last != NULL) j->last->goes_on = false;
}

void journal_end_iteration(struct journal *j, int64_t wall_us)
{
    (void)wall_us;
    assert_false(j->grouped);
    j->room = 0;
    j->alone = j->groups = 0;
}

uint64_t journal_lsn(const struct journal *j)
{
    return j->count;
}

uint64_t journal_durable_lsn(const struct journal *j)
{
    return j->count;
}

uint64_t journal_safe_lsn(const struct journal *j)
{
    return j->count;
}

void journal_cut_known(struct journal *j, uint64_t lsn)
{
    (void)j;
    (void)lsn;
}

bool journal_behind(const struct journal *j)
{
    (void)j;
    return false;
}

bool journal_is_stuck(const struct journal *j)
{
    (void)j;
    return false;
}

enum journal_fsync journal_policy(const struct journal *j)
{
    (void)j;
    return JOURNAL_EVERYSEC;
}

void journal_stats_read(const struct journal *j, struct journal_stats *out)
{
    *out = (struct journal_stats){.records = j->count};
}

/* ---- reading */

void journal_memory_crash(struct journal_set *set, uint64_t records)
{
    set->crash = records;
}

struct journal_head journal_memory_head(const struct journal_set *set, uint64_t number)
{
    return journal_memory_head_of(set, 0, number);
}

struct journal_head journal_memory_head_of(const struct journal_set *set, uint32_t log,
                                           uint64_t number)
{
    const struct wal_record *u = set->log[log].records;
    for (; number > 0; number--)
        u = u->next;
    return u->head;
}

/* Returns how many of the WAL's records a replay finds. */
static uint64_t found(const struct journal *j)
{
    uint64_t whole = 0, n = 0;
    for (const struct wal_record *u = j->records; u != NULL && n < j->set->crash; u = u->next) {
        n++;
        if (!u->goes_on) whole = n;
    }
    return whole;
}

static bool apply_record(const struct wal_record *u, uint32_t log, uint32_t logs, uint64_t lsn,
                         bool (*apply)(void *ctx, const struct journal_record *u), void *ctx)
{
    struct bytes *args = mem_alloc(MEM_TEST, (u->argc + 1) * sizeof *args);
    const uint8_t *p = u->data;
    for (uint32_t i = 0; i < u->argc; i++) {
        uint32_t len;
        memcpy(&len, p, 4);
        args[i] = bytes_view(p + 4, len);
        p += 4 + len;
    }
    struct journal_record record = {.lsn = lsn,
                                    .args = args,
                                    .argc = u->argc,
                                    .opcode = u->head.opcode,
                                    .engine = u->head.engine,
                                    .slot = u->head.slot,
                                    .db = u->head.db,
                                    .log = (uint16_t)log,
                                    .logs = (uint16_t)logs};
    bool ok = apply(ctx, &record);
    mem_free(MEM_TEST, args, (u->argc + 1) * sizeof *args);
    return ok;
}

/* Each step replays one whole WAL, so a replay of several WALs takes several steps. */
struct journal_replay {
    struct journal_set *set;
    struct journal_replay_opts opts;
    uint32_t log;
};

enum rc journal_replay_open(struct journal_set *set, struct io *io,
                            const struct journal_replay_opts *opts, struct journal_replay **out)
{
    (void)io;
    *out = mem_zalloc(MEM_TEST, sizeof **out);
    **out = (struct journal_replay){.set = set, .opts = *opts};
    return RC_OK;
}

enum rc journal_replay_step(struct journal_replay *r, uint32_t budget_us, bool *more_out,
                            struct buf *why)
{
    (void)budget_us;
    (void)why;
    const struct journal_replay_opts *o = &r->opts;
    const struct journal *j = &r->set->log[r->log];
    uint64_t lsn = 0, end = r->log == 0 ? found(j) : UINT64_MAX;
    for (const struct wal_record *u = j->records; u != NULL && lsn < end; u = u->next, lsn++) {
        bool mine =
            u->head.slot == JOURNAL_SLOT_ALL || slot_shard(u->head.slot, o->shards) == o->shard;
        if (mine && !apply_record(u, r->log, r->set->logs, lsn, o->apply, o->ctx))
            return RC_CORRUPT;
    }
    *more_out = ++r->log < r->set->logs;
    return RC_OK;
}

void journal_replay_close(struct journal_replay *r)
{
    mem_free(MEM_TEST, r, sizeof *r);
}

enum rc journal_set_replay(struct journal_set *set, struct io *io,
                           const struct journal_replay_opts *opts, struct buf *why)
{
    struct journal_replay *r;
    enum rc rc = journal_replay_open(set, io, opts, &r);
    bool more = true;
    while (rc == RC_OK && more)
        rc = journal_replay_step(r, UINT32_MAX, &more, why);
    journal_replay_close(r);
    return rc;
}

uint64_t journal_replay_done_bytes(const struct journal_replay *r)
{
    return r->log;
}
