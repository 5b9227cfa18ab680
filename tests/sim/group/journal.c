/* tests/sim/group/journal.c: see journal.h. */
#include "tests/sim/group/journal.h"

#include "shard/base/assert.h"
#include "tests/sim/group/world.h"

#define FIRST_LSN 1u
#define ARGS_MAX 8u

struct recovered_log { /* The WAL records follow this header. */
    uint16_t log, logs;
    uint32_t bytes;
};

/* ---- writing */

enum rc journal_reserve(struct journal *j, size_t body_bytes)
{
    return buf_try_room(&j->records, body_bytes / 2) ? RC_OK : RC_NOMEM;
}

void journal_append(struct journal *j, const struct journal_head *head, const struct bytes *args,
                    uint32_t argc)
{
    uint8_t piece[RECORD_HEAD_BYTES_MAX];
    size_t size = journal_record_size(head, args, argc);
    buf_add(&j->records, piece, journal_record_encode_head(piece, head, j->joins, size));
    for (uint32_t i = 0; i < argc; i++) {
        buf_add(&j->records, piece, (size_t)(varint_put(piece, args[i].len) - piece));
        buf_add_bytes(&j->records, args[i]);
    }
    j->joins = j->in_group;
}

void journal_group_begin(struct journal *j)
{
    j->in_group = true;
}

void journal_group_end(struct journal *j)
{
    j->in_group = j->joins = false;
}

void journal_end_iteration(struct journal *j, int64_t wall_us)
{
    (void)wall_us;
    j->written = j->records.len;
}

void journal_sync_now(struct journal *j)
{
    j->syncing = j->written;
}

bool disk_complete_sync(struct journal *j)
{
    bool asked = j->syncing > j->durable;
    j->durable = j->syncing;
    return asked;
}

uint64_t journal_lsn(const struct journal *j)
{
    return FIRST_LSN + j->records.len;
}

uint64_t journal_safe_lsn(const struct journal *j)
{
    return FIRST_LSN + j->written;
}

uint64_t journal_durable_lsn(const struct journal *j)
{
    return FIRST_LSN + j->durable;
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
    *out = (struct journal_stats){.lsn = journal_lsn(j), .durable_lsn = journal_durable_lsn(j)};
}

/* ---- Crashes */

static struct journal_record_raw record_at(const struct buf *records, size_t at)
{
    struct journal_record_raw u;
    enum rc rc = journal_record_decode(records->data + at, records->len - at, &u);
    assert(rc == RC_OK);
    return u;
}

static bool has_part(const struct journal *j, size_t end, uint64_t txid)
{
    for (size_t at = 0; at < end;) {
        struct journal_record_raw u = record_at(&j->records, at);
        at += u.bytes;
        if (u.txid == txid) return true;
    }
    return false;
}

/* Returns the offset of the WAL's first incomplete record group: one that is torn, or whose
 * transaction lacks its records in another WAL. */
static size_t whole_bytes(const struct world_node *n, const size_t *ends, uint32_t log)
{
    const struct buf *records = &n->disk.logs[log].records;
    for (size_t at = 0, group = 0; at < records->len;) {
        struct journal_record_raw u = record_at(records, at);
        if (!(u.flags & RECORD_JOINED)) group = at;
        at += u.bytes;
        if (at > ends[log]) return group;
        for (uint32_t i = 0; u.txid != 0 && i < n->shards; i++)
            if (i != log && (u.shards_mask >> i & 1) &&
                !has_part(&n->disk.logs[i], ends[i], u.txid))
                return group;
    }
    return records->len;
}

/* Moves `ends` back to the latest consistent cut, and appends each WAL up to there to `out`. */
static void recover_into(const struct world_node *n, size_t *ends, struct buf *out)
{
    for (bool cut = true; cut;) {
        cut = false;
        for (uint32_t i = 0; i < n->shards; i++) {
            size_t end = whole_bytes(n, ends, i);
            cut |= end != ends[i];
            ends[i] = end;
        }
    }
    for (uint32_t i = 0; i < n->shards; i++) {
        struct recovered_log head = {(uint16_t)i, (uint16_t)n->shards, (uint32_t)ends[i]};
        buf_add(out, &head, sizeof head);
        buf_add(out, n->disk.logs[i].records.data, ends[i]);
    }
}

void disk_take_snapshot(struct world_node *n)
{
    size_t ends[WORLD_SHARDS_MAX] = {0};
    for (uint32_t i = 0; i < n->shards; i++)
        ends[i] = n->disk.logs[i].written;
    n->disk.snapshot.len = 0;
    buf_add_bytes(&n->disk.snapshot, buf_bytes(&n->disk.recovered));
    recover_into(n, ends, &n->disk.snapshot);
}

void disk_crash(struct world_node *n, bool power_loss, enum damage damage)
{
    size_t ends[WORLD_SHARDS_MAX] = {0};
    for (uint32_t i = 0; i < n->shards; i++) {
        const struct journal *j = &n->disk.logs[i];
        uint32_t unsynced = (uint32_t)(j->written - j->durable);
        ends[i] = j->written - (power_loss ? world_draw(n->world, unsynced + 1) : 0);
    }
    if (damage == TRUNCATED || damage == REPAIRED) {
        size_t *end = &ends[world_draw(n->world, n->shards)];
        *end = world_draw(n->world, (uint32_t)*end + 1);
    }
    /* The mark that a repair cut the WAL survives until a process has run and written something. */
    n->disk.was_cut = damage == REPAIRED || (n->disk.was_cut && n->disk.logs[0].written == 0);
    recover_into(n, ends, &n->disk.recovered);
    if (damage == EMPTIED || damage == ROLLED_BACK) n->disk.recovered.len = 0;
    if (damage == ROLLED_BACK) buf_add_bytes(&n->disk.recovered, buf_bytes(&n->disk.snapshot));
}

bool journal_set_was_cut(const struct journal_set *set)
{
    return set->was_cut;
}

void disk_close_logs(struct journal_set *disk)
{
    for (uint32_t i = 0; i < WORLD_SHARDS_MAX; i++)
        buf_free(&disk->logs[i].records);
    memset(disk->logs, 0, sizeof disk->logs);
}

/* ---- Replay, done in a single step */

struct journal_replay {
    const struct buf *recovered;
    struct journal_replay_opts opts;
};

enum rc journal_replay_open(struct journal_set *set, struct io *io,
                            const struct journal_replay_opts *opts, struct journal_replay **out)
{
    (void)io;
    *out = mem_alloc(MEM_TEST, sizeof **out);
    **out = (struct journal_replay){&set->recovered, *opts};
    return RC_OK;
}

static bool replay_record(const struct journal_replay_opts *opts, struct recovered_log from,
                          struct journal_record_raw raw)
{
    struct bytes args[ARGS_MAX];
    if (raw.slot != JOURNAL_SLOT_ALL && slot_shard(raw.slot, opts->shards) != opts->shard)
        return true;
    struct journal_record u = {.txid = raw.txid,
                               .shards_mask = raw.shards_mask,
                               .args = args,
                               .opcode = raw.opcode,
                               .slot = raw.slot,
                               .log = from.log,
                               .logs = from.logs};
    while (u.argc < ARGS_MAX && journal_record_arg(&raw.args, &args[u.argc]))
        u.argc++;
    return raw.args.len == 0 && opts->apply(opts->ctx, &u);
}

enum rc journal_replay_step(struct journal_replay *r, uint32_t budget_us, bool *more_out,
                            struct buf *why)
{
    (void)budget_us;
    (void)why;
    *more_out = false;
    for (size_t at = 0; at < r->recovered->len;) {
        struct recovered_log head;
        memcpy(&head, r->recovered->data + at, sizeof head);
        at += sizeof head;
        for (size_t end = at + head.bytes; at < end;) {
            struct journal_record_raw raw = record_at(r->recovered, at);
            at += raw.bytes;
            if (!replay_record(&r->opts, head, raw)) return RC_CORRUPT;
        }
    }
    return RC_OK;
}

void journal_replay_close(struct journal_replay *r)
{
    mem_free(MEM_TEST, r, sizeof *r);
}
