/* shard/journal/replay.c: the second phase of recovery, on each shard's thread. It applies that
 * shard's records from all logs, in time slices. recover.c has already verified every frame and
 * found the cut.
 *
 * If the number of shards has changed, a shard reads the logs of a generation in turn. Each turn ends
 * at the log's next divider (JOURNAL_DIVIDING_ENGINE), which all logs have in the same order. */
#include "shard/base/assert.h"
#include "shard/base/planted.h"
#include "shard/base/slot.h"
#include "shard/journal/journal_priv.h"
#include "shard/journal/ship.h"

/* The clock is read once per this many bytes. With small frames, reading it for each frame would
 * take a tenth of the replay time. */
#define BYTES_PER_LOOK (16u << 10)

#define LOGS_MAX 64u

struct lane { /* The reader of one log. */
    bool is_open, is_done;
    bool waits; /* It has reached a divider, and the other logs have their turn. */
    struct journal__walk walk;
    /* The divider and the records after it in its frame. Each is a struct kept_record. */
    struct buf kept;
    size_t kept_at;
};
struct kept_record { /* The encoded arguments follow. */
    struct journal_record record;
    size_t args_bytes;
};

struct journal_replay {
    struct journal_set *set;
    struct io *io;
    struct journal_replay_opts opts;
    uint32_t generation, log; /* The log being replayed, or the next one to open. */
    struct lane lanes[LOGS_MAX];
    uint64_t apply_end; /* Where replay of the current log stops. */
    uint64_t done_bytes;
};

static void close_lane(struct lane *lane)
{
    if (lane->is_open) journal__walk_close(&lane->walk);
    buf_free(&lane->kept);
    lane->is_open = false;
    lane->is_done = true;
}

enum rc journal_replay_open(struct journal_set *set, struct io *io,
                            const struct journal_replay_opts *opts, struct journal_replay **out)
{
    assert(opts->shard < opts->shards);
    assert(!set->started);
    struct journal_replay *r = mem_try_zalloc(MEM_JOURNAL, sizeof *r);
    if (r == NULL) return RC_NOMEM;
    r->set = set;
    r->io = io;
    r->opts = *opts;
    *out = r;
    return RC_OK;
}

void journal_replay_close(struct journal_replay *r)
{
    for (uint32_t i = 0; i < LOGS_MAX; i++)
        close_lane(&r->lanes[i]);
    mem_free(MEM_JOURNAL, r, sizeof *r);
}

uint64_t journal_replay_done_bytes(const struct journal_replay *r)
{
    return r->done_bytes;
}

int64_t journal_replay_stamp_us(const struct journal_replay *r)
{
    return r->lanes[r->log].walk.head.hlc_us;
}

uint64_t journal_set_bytes(const struct journal_set *set)
{
    return set->total_bytes;
}

static bool is_divider(const struct journal_replay *r, const struct journal_record *u)
{
    return unlikely(u->engine == JOURNAL_DIVIDING_ENGINE) && u->txid != 0 &&
           u->logs != r->opts.shards;
}

static bool replay_record(void *ctx, const struct journal_record_raw *raw,
                          const struct journal_record *record, uint64_t group_at)
{
    struct journal_replay *r = ctx;
    struct lane *lane = &r->lanes[r->log];
    if (group_at >= r->apply_end) return true;
    if (planted(LOSE_PART) && record->txid % 3 == 1 && raw->shards_mask >> record->log == 1)
        return true;
    bool mine = record->slot == JOURNAL_SLOT_ALL ||
                slot_shard(record->slot, r->opts.shards) == r->opts.shard;
    if (!mine) return true;
    if (likely(!lane->waits) && !is_divider(r, record)) return r->opts.apply(r->opts.ctx, record);
    lane->waits = true;
    buf_add(&lane->kept, &(struct kept_record){*record, raw->args.len}, sizeof(struct kept_record));
    buf_add_bytes(&lane->kept, raw->args);
    return true;
}

/* Applies a lane's divider, and its kept records up to the next one. */
static bool replay_kept(struct journal_replay *r, struct lane *lane)
{
    struct buf args = {.tag = MEM_JOURNAL};
    struct kept_record k;
    bool ok = true;
    for (size_t first = lane->kept_at; ok && lane->kept_at < lane->kept.len;) {
        memcpy(&k, lane->kept.data + lane->kept_at, sizeof k);
        lane->waits = lane->kept_at > first && is_divider(r, &k.record);
        if (lane->waits) break;
        struct bytes rest = bytes_view(lane->kept.data + lane->kept_at + sizeof k, k.args_bytes);
        args.len = 0;
        for (struct bytes arg; journal_record_arg(&rest, &arg);)
            buf_add(&args, &arg, sizeof arg);
        k.record.args = (const void *)args.data;
        ok = r->opts.apply(r->opts.ctx, &k.record);
        lane->kept_at += sizeof k + k.args_bytes;
    }
    if (!lane->waits) lane->kept.len = lane->kept_at = 0;
    buf_free(&args);
    return ok;
}

static enum rc stopped(struct journal_replay *r, enum rc rc, struct buf *why)
{
    if (rc == RC_NOMEM) return rc;
    char where[JOURNAL_PATH_MAX + 64];
    const struct journal__walk *w = &r->lanes[r->log].walk;
    const char *what = rc == RC_CLOSED ? "a record could not be applied" : w->what;
    journal__reader_where(&w->r, rc == RC_CLOSED ? w->head.lsn : w->lsn, where, sizeof where);
    buf_addf(why, "replay stopped: %s: %s", where, rc == RC_IO ? "cannot be read" : what);
    return rc == RC_IO ? rc : RC_CORRUPT;
}

/* Begins the next round over the logs, or else the next generation. */
static void end_round(struct journal_replay *r)
{
    bool goes_on = false;
    for (struct lane *lane = r->lanes; lane < r->lanes + LOGS_MAX; lane++) {
        goes_on |= lane->waits;
        lane->waits = false;
    }
    for (uint32_t i = 0; i < LOGS_MAX && !goes_on; i++)
        r->lanes[i].is_done = false;
    r->generation += !goes_on;
    r->log = 0;
}

/* Returns the lane whose turn it is. Returns NULL if none is left, or on an error in *rc_out. */
static struct lane *find_lane(struct journal_replay *r, enum rc *rc_out)
{
    *rc_out = RC_OK;
    for (; r->generation < r->set->manifest.count; end_round(r)) {
        const struct journal__generation *g = &r->set->manifest.generations[r->generation];
        assert(g->logs <= LOGS_MAX);
        for (; r->log < g->logs; r->log++) {
            struct lane *lane = &r->lanes[r->log];
            /* If the number of shards is unchanged, each log holds only the slots of the shard
             * with the same number, so the other logs are skipped. */
            if (g->logs == r->opts.shards && r->log != r->opts.shard) {
                r->done_bytes += g->log[r->log].apply_end - g->log[r->log].start;
                continue;
            }
            if (lane->is_done || lane->waits) continue;
            r->apply_end = g->log[r->log].apply_end;
            if (lane->is_open) return lane;
            lane->kept.tag = MEM_JOURNAL;
            *rc_out = journal__walk_open(&lane->walk, r->io, r->set, g, r->log);
            lane->is_open = *rc_out == RC_OK;
            return lane->is_open ? lane : NULL;
        }
    }
    return NULL;
}

static enum rc replay_frame(struct journal_replay *r, struct buf *why)
{
    struct journal__walk *w = &r->lanes[r->log].walk;
    uint64_t before = w->lsn;
    uint16_t logs = r->set->manifest.generations[r->generation].logs;
    bool had_chain = w->chain.len > 0;
    enum rc rc = journal__walk_frame(w);
    if (rc == RC_OK) rc = journal__walk_records(w, logs, replay_record, r);
    if (rc != RC_OK) return stopped(r, rc, why);
    if (unlikely(had_chain || w->chain.len > 0) && r->opts.gathered != NULL) {
        const struct journal_record u = {.wall_ms = w->chain_hlc_us / 1000, .logs = logs};
        r->opts.gathered(r->opts.ctx, &u, w->lsn < r->apply_end ? w->chain.len : 0);
    }
    r->done_bytes += w->lsn - before;
    return RC_OK;
}

enum rc journal_replay_step(struct journal_replay *r, uint32_t budget_us, bool *more_out,
                            struct buf *why)
{
    const struct clock *clock = r->set->opts.clock;
    uint64_t start_ns = clock_mono_ns(clock);
    uint64_t look_at = r->done_bytes + BYTES_PER_LOOK;
    *more_out = true;
    while (true) {
        enum rc rc = RC_OK;
        struct lane *lane = find_lane(r, &rc);
        if (lane == NULL) {
            *more_out = false;
            return rc;
        }
        if (unlikely(lane->kept.len > 0)) {
            if (!replay_kept(r, lane)) return stopped(r, RC_CLOSED, why);
            continue;
        }
        if (lane->walk.lsn >= r->apply_end) {
            close_lane(lane);
            continue;
        }
        rc = replay_frame(r, why);
        if (rc != RC_OK) return rc;
        if (r->done_bytes < look_at) continue;
        if (clock_mono_ns(clock) - start_ns >= (uint64_t)budget_us * 1000) return RC_OK;
        look_at = r->done_bytes + BYTES_PER_LOOK;
    }
}

enum rc journal_set_replay(struct journal_set *set, struct io *io,
                           const struct journal_replay_opts *opts, struct buf *why)
{
    struct journal_replay *r;
    enum rc rc = journal_replay_open(set, io, opts, &r);
    if (rc != RC_OK) return rc;
    bool more = true;
    while (rc == RC_OK && more)
        rc = journal_replay_step(r, UINT32_MAX, &more, why);
    journal_replay_close(r);
    return rc;
}
