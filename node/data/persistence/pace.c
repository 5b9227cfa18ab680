/* Shards replay their logs side by side. Left alone, they could hold keys together that never existed
 * at the same time, and need several times the memory that the node ever had. So a shard that has
 * grown by a step waits until all others have reached its time in the WAL. The earliest shard never
 * waits. All steps together are a small part of the node's memory.
 *
 * The logs of another number of shards must be replayed one after another, because the engines'
 * catalogs rely on that order. If they outgrow the memory, the start stops and names the way out. */
#include "node/data/persistence/pace.h"

#include <unistd.h>

#include "engines/temporal/temporal.h"
#include "node/core/node.h"
#include "shard/base/limits.h"
#include "shard/base/log.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/steady.h"
#include "shard/db/cold.h"
#include "shard/exec/replay.h"
#include "shard/journal/checkpoint.h"

#define STEPS_PART 32u
#define STEP_BYTES_MIN (256 << 10)
#define EXCESS_PART 16u
#define FREEING_WAITS_MAX 200u

static struct pace {
    /* The time of the record that is being replayed. It is 0 in a checkpoint, which is one moment,
     * and in the logs of another number of shards, which are not read in the order of time. */
    _Alignas(64) _Atomic int64_t at_ms;
    atomic_bool is_blocked;
    struct shard *shard;
    struct shard_replay *replay;
    pace_wait *wait;
    uint64_t checkpoint_bytes;
    uint64_t most_bytes; /* The most that a running node holds. */
    /* The shards that wrote this part of the WAL, if their number differs. */
    uint32_t other_shards;
    int64_t step_bytes;
    int64_t least_bytes; /* The least that the shard has held since it last waited. */
    int64_t history_bytes;
    int64_t stamp_ms;         /* Like at_ms, but 0 only in a checkpoint. */
    uint64_t collected_steps; /* The value of `steps` when its history was last collected. */
} paces[SHARDS_MAX];

static _Atomic uint64_t steps; /* How many all shards together have taken. */
static struct pace *_Atomic gathering;
static _Thread_local struct pace *own;

static bool is_ahead(const struct pace *p, bool of_blocked)
{
    for (const struct pace *other = paces; other < paces + node.shards; other++)
        if (other->at_ms < p->at_ms && (of_blocked || !other->is_blocked)) return true;
    return false;
}

/* It exits, because a command cannot be stopped halfway. The replay has changed no file. */
static void stop_if_outgrown(const struct pace *p, size_t more)
{
    if (p->other_shards == 0 || mem_limited_bytes() + more <= p->most_bytes || headroom_has(more))
        return;
    /* Offloading may still catch up. */
    if (db_tier(p->shard->ks) != NULL &&
        headroom_fits_block(more + (size_t)p->step_bytes * node.shards))
        return;
    log_warning(
        "recovery",
        "the WAL of %u{logs} shards does not fit into memory with shards %u{shards}, which "
        "can load keys together that never existed at the same time. Nothing is lost: start "
        "with shards %u, run BGREWRITEAOF and then change it, or give this node more memory",
        p->other_shards, node.shards, p->other_shards);
    _exit(1);
}

/* Each shard keeps a copy of all definitions, so more shards can take workspaces far above their quotas.
 * The neighbours would pay for that. */
static void stop_if_multiplied(const struct pace *p, uint32_t logs)
{
    if (memory_budget.excess <= (int64_t)(p->most_bytes / EXCESS_PART)) return;
    bool is_full = db_tier(p->shard->ks) == NULL && budget_use().lasting > p->most_bytes;
    if (!is_full && headroom_has(0)) return;
    log_warning("recovery",
                "the data of %u{logs} shards do not fit into memory with shards %u{shards}, "
                "because each keeps all definitions of indexes, synonyms and dictionaries. "
                "Nothing is lost: start with shards %u, or give this node more memory",
                logs, node.shards, logs);
    _exit(1);
}

/* What has been deleted may not be free yet. */
static bool needs_freeing(const struct pace *p, size_t more)
{
    return !headroom_has(more + headroom_reserve()) && p->shard->shared->freeing >= p->step_bytes;
}

static int64_t held_bytes(const struct pace *p)
{
    return mem_thread_data_bytes() + p->history_bytes;
}

/* The WAL has every entry of the history, but not their expiry. A shard catches up with that before
 * each of its steps, and while the others take theirs. */
static void collect_history(struct pace *p)
{
    if (likely(p->history_bytes == 0) || p->stamp_ms == 0) return;
    temporal_collect_replayed(p->shard, steady_time_of(p->stamp_ms * 1000) / 1000);
    p->history_bytes = (int64_t)temporal_bytes(p->shard);
    p->collected_steps = steps;
}

static void follow_others(struct pace *p)
{
    if (unlikely(p->history_bytes > 0) && steps - p->collected_steps > node.shards)
        collect_history(p);
}

/* A blocked shard may need a later record of this one, so it is waited for only once. */
static void wait_if_grown(struct pace *p, size_t more, pace_wait *wait)
{
    int64_t bytes = held_bytes(p);
    if (bytes < p->least_bytes) p->least_bytes = bytes;
    if (likely(bytes + (int64_t)more - p->least_bytes < p->step_bytes)) return;
    steps++;
    collect_history(p);
    p->least_bytes = held_bytes(p);
    for (bool is_first = true; is_ahead(p, is_first); is_first = false)
        if (!wait(p->shard)) return;
    for (uint32_t i = 0; i < FREEING_WAITS_MAX && needs_freeing(p, more); i++)
        if (!wait(p->shard)) return;
    stop_if_outgrown(p, more);
}

static void reach(struct pace *p, const struct journal_record *u)
{
    bool is_in_wal = shard_replay_bytes(p->replay) >= p->checkpoint_bytes;
    bool is_in_order = is_in_wal && u->logs == node.shards;
    p->other_shards = is_in_wal && !is_in_order ? u->logs : 0;
    if (unlikely(u->engine != 0)) p->history_bytes = (int64_t)temporal_bytes(p->shard);
    p->stamp_ms = is_in_wal ? u->wall_ms : 0;
    follow_others(p);
    atomic_store_explicit(&p->at_ms, is_in_order ? u->wall_ms : 0, memory_order_relaxed);
    atomic_store_explicit(&p->is_blocked, false, memory_order_relaxed);
}

static bool before_record(void *pace, const struct journal_record *u)
{
    struct pace *p = pace;
    if (unlikely(u->logs < node.shards)) stop_if_multiplied(p, u->logs);
    reach(p, u);
    wait_if_grown(p, 0, p->wait);
    return false;
}

/* A shard that is blocked or further on may be waiting for this one, so it loses its turn. */
static bool take_turn(struct pace *p)
{
    struct pace *other = gathering;
    return (other == NULL || other->is_blocked || other->at_ms > p->at_ms) &&
           atomic_compare_exchange_strong(&gathering, &other, p);
}

static void end_turn(struct pace *p)
{
    (void)atomic_compare_exchange_strong(&gathering, &p, NULL);
}

/* A record group is read whole before it is applied. One shard at a time reads one that exceeds a step. */
static void on_gathered(void *pace, const struct journal_record *u, size_t bytes)
{
    struct pace *p = pace;
    if (bytes == 0 && gathering == p) {
        (void)headroom_fits_pages(2 * headroom_reserve()); /* This returns the freed pages. */
        end_turn(p);
    }
    if ((int64_t)bytes < p->step_bytes || gathering == p) return;
    reach(p, u);
    wait_if_grown(p, bytes, p->wait);
    while (!take_turn(p) && p->wait(p->shard))
        continue;
}

static bool sleep_in_command(struct shard *s)
{
    (void)s;
    (void)usleep(1000);
    return !node.stopping && !node.load.failed;
}

/* One short record, such as a SETBIT, can take many steps at once. */
static void before_large_block(size_t bytes)
{
    wait_if_grown(own, bytes, sleep_in_command);
}

void pace_begin(struct shard *s, struct shard_replay *replay, pace_wait *wait)
{
    uint64_t limit = memory_budget.process_bytes, max = s->shared->maxmemory;
    if (max != 0 && (limit == 0 || max < limit)) limit = max;
    if (limit == 0) return;
    own = &paces[s->index];
    own->shard = s;
    own->replay = replay;
    own->wait = wait;
    own->checkpoint_bytes = journal_checkpoint_bytes(node.journal_set);
    own->most_bytes = limit == max ? max : limit / 8 * 7;
    own->step_bytes = (int64_t)(limit / STEPS_PART / node.shards);
    if (own->step_bytes < STEP_BYTES_MIN) own->step_bytes = STEP_BYTES_MIN;
    shard_replay_divert(replay, before_record, own);
    shard_replay_on_gathered(replay, on_gathered);
    mem_before_large_data = before_large_block;
}

void pace_end(const struct shard *s)
{
    mem_before_large_data = NULL;
    if (own != NULL) temporal_collect_replayed(own->shard, INT64_MAX);
    paces[s->index].at_ms = INT64_MAX;
}

void pace_note_blocked(const struct shard *s)
{
    paces[s->index].is_blocked = true;
    follow_others(&paces[s->index]);
}
