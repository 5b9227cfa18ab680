/* The temporal engine: start and stop, its records in the WAL and in snapshots, and INFO. */
#include "engines/temporal/history_priv.h"
#include "shard/base/memory/headroom.h"

#include <stdlib.h>

#include "engines/engines.h"
#include "shard/base/steady.h"
#include "shard/exec/engines.h"

#define SAVED_BYTES_PER_STEP 4096u

static atomic_bool is_replica;

struct history *history_of(const struct shard *s)
{
    return history_from(engine_state_on(s, &temporal_engine));
}

static const struct history *const_history(const struct engine_state *e)
{
    return (const void *)e;
}

bool temporal_is_on(const struct shard *s)
{
    const struct history *h = history_of(s);
    return h != NULL && h->on;
}

uint64_t temporal_bytes(const struct shard *s)
{
    return temporal_is_on(s) ? history_of(s)->stats.bytes : 0;
}

void temporal_set_replica(bool replica)
{
    atomic_store(&is_replica, replica);
}

bool history_may_log(const struct history *h)
{
    return h->started && !h->paused && !atomic_load(&is_replica);
}

int64_t history_clock_ms(const struct history *h)
{
    return steady_believed(clock_wall_us(h->shard->reactor.clock)) / 1000;
}

struct steady_memory history_note_doubt(struct history *h)
{
    int64_t now_ms = history_now_ms(h);
    struct steady_memory clock = steady_recall();
    if (h->doubt_us != clock.doubt_until_us) h->doubted_newest_ms = now_ms;
    h->doubt_us = clock.doubt_until_us;
    return clock;
}

/* After the clock is set back, changes keep their order and so are recorded with later times than
 * the clock shows. A time in that interval could mean two different moments. */
bool temporal_is_ambiguous(const struct shard *s, int64_t at_ms, struct buf *why)
{
    struct history *h = history_of(s);
    int64_t from_us, until_us;
    bool is_pending = steady_is_pending(&from_us, &until_us) && at_ms >= from_us / 1000 &&
                      at_ms < until_us / 1000 + 1;
    if (is_pending && llabs(at_ms - history_now_ms(h)) < 1000) is_pending = false;
    if (!is_pending) {
        struct steady_memory clock = history_note_doubt(h);
        from_us = clock.doubt_from_us;
        until_us = clock.doubt_until_us / 1000 < h->doubted_newest_ms ? clock.doubt_until_us
                                                                      : h->doubted_newest_ms * 1000;
    }
    if (!is_pending && (at_ms < from_us / 1000 || at_ms >= until_us / 1000)) return false;
    buf_addf(why,
             "ERR AS_OF %lld is ambiguous, because the server's clock was set: ask for a time "
             "before %lld or from %lld on, or for one that TEMPORAL.SNAPSHOT_AT returns now",
             (long long)at_ms, (long long)(from_us / 1000),
             (long long)until_us / 1000 + is_pending);
    return true;
}

int64_t history_now_ms(const struct history *h)
{
    int64_t clock_ms = history_clock_ms(h);
    return clock_ms > h->newest_ms ? clock_ms : h->newest_ms;
}

int64_t temporal_now_ms(const struct shard *s)
{
    return history_now_ms(history_of(s));
}

/* ---- WAL records */

void history_log(void *history, const struct engine_record *u)
{
    struct history *h = history;
    struct shard *s = h->shard;
    if (h->pass_us != s->reactor.wall_us) h->iteration_bytes = 0;
    h->pass_us = s->reactor.wall_us;
    for (uint32_t i = 0; i < u->argc; i++)
        h->iteration_bytes += u->args[i].len;
    /* Large images may not fit into the preallocated WAL segments. As with a large value, replies
     * then wait until the data is written. */
    if (h->iteration_bytes > SEGMENT_BYTES / 4 && s->journal != NULL && !s->awaits_commit)
        shard_set_awaits_commit(s, true);
    engine_log(h->host, u);
}

void history_put_entry(const struct db_key *key, const struct entry *e, engine_put *put, void *to)
{
    const struct bytes args[] = {key->name, entry_encoded(e)};
    put(to, &(struct engine_record){
                .kind = TEMPORAL_ENTRY, .slot = key->slot, .db = key->db, .args = args, .argc = 2});
}

void history_forget(struct history *h, const struct db_key *key)
{
    const struct engine_record u = {
        .kind = TEMPORAL_FORGET, .slot = key->slot, .db = key->db, .args = &key->name, .argc = 1};
    history_log(h, &u);
    chain_forget(h, chain_find(h, key));
}

/* Clears the rules, and the history of the slots that the record's WAL covers. After the number of
 * shards has changed, several WALs are replayed in turn, so each must clear only its own slots. */
static void forget_all(struct history *h, const struct engine_record *u)
{
    rules_free(h);
    for (struct chain *c = h->chains; c != NULL; c = c->next)
        if (c->forgotten == 0 && engine_owns_slot(h->host, u, chain_key(c).slot))
            chain_forget(h, c);
    for (uint16_t slot = 0; h->slots != NULL && slot < SLOT_COUNT; slot++)
        if (engine_owns_slot(h->host, u, slot)) slot_horizon_set(h, slot, 0);
    history_collect_now(h);
}

bool history_is_crowded(const struct history *h)
{
    return (int64_t)(h->stats.bytes * h->shard->count + headroom_reserve()) > headroom_lately();
}

/* Trimming is not logged, so new entries may take the place of some that only the primary has freed. */
static bool is_sweep_overdue(const struct history *h)
{
    return h->sweep == NULL && h->stats.bytes > h->swept_bytes + h->swept_bytes / 16 &&
           history_is_crowded(h);
}

/* The next records may need the memory, which the primary had freed by then. */
static void forget_replicated(struct history *h, struct chain *c)
{
    bool is_urgent = history_is_crowded(h);
    chain_forget(h, c);
    while (is_urgent && !h->save.on && chain_trim(h, c, c->end))
        continue;
}

enum rc history_apply_to_chain(struct history *h, const struct engine_record *u)
{
    if (u->argc != (u->kind == TEMPORAL_ENTRY ? 2 : 1)) return RC_CORRUPT;
    struct db_key key = db_key(u->db, u->args[0]);
    struct chain *c = chain_find(h, &key);
    if (key.slot != u->slot) return RC_CORRUPT;
    if (u->kind == TEMPORAL_FORGET) {
        if (c != NULL) forget_replicated(h, c);
        return RC_OK;
    }
    struct entry *e = entry_decode(u->args[1]);
    if (e == NULL) return RC_CORRUPT;
    (void)chain_append(h, c, &key, e);
    /* A snapshot may hold chains whose rule has been removed. */
    if (!h->on || is_sweep_overdue(h)) history_collect_now(h);
    history_switch(h, true);
    return RC_OK;
}

static enum rc apply(struct engine_state *e, const struct engine_record *u)
{
    struct history *h = history_from(e);
    struct rule rule;
    int64_t ms;
    switch (u->kind) {
    case TEMPORAL_RULE:
        if (!rule_decode(u, &rule)) return RC_CORRUPT;
        rules_set(h, &rule);
        return RC_OK;
    case TEMPORAL_ENTRY:
    case TEMPORAL_FORGET:
        return history_apply_to_chain(h, u);
    case TEMPORAL_SLOT:
        if (u->argc != 1 || u->slot >= SLOT_COUNT || !num_parse_i64(u->args[0], &ms))
            return RC_CORRUPT;
        slot_horizon_set(h, u->slot, ms);
        return RC_OK;
    case TEMPORAL_CLEAR:
        forget_all(h, u);
        return RC_OK;
    default:
        return RC_UNSUPPORTED;
    }
}

static const struct engine_record clear_record = {.kind = TEMPORAL_CLEAR, .slot = ENGINE_SLOT_ALL};

static void clear(struct engine_state *e)
{
    struct history *h = history_from(e);
    if (h->on) history_log(h, &clear_record);
    forget_all(h, &clear_record);
}

/* ---- Snapshots. Entries are immutable, so a snapshot is all entries up to some serial. */

static void restate(const struct engine_state *e, engine_put *put, void *to)
{
    rules_restate(const_history(e), put, to);
}

static void freeze(struct engine_state *e, bool on)
{
    struct history *h = history_from(e);
    h->save = (struct history_save){.on = on && h->on, .serial = h->serial, .chain = h->chains};
}

/* Returns true if the chain has more entries. */
static bool save_entries(struct history_save *s, engine_put *put, void *to)
{
    const struct chain *c = s->chain;
    struct db_key key = chain_key(c);
    if (c->forgotten != 0 && c->forgotten <= s->serial) return false;
    for (size_t bytes = 0; c->first + s->done < c->end; s->done++) {
        const struct entry *e = c->entries[c->first + s->done];
        if (e->serial > s->serial) return false;
        if (bytes >= SAVED_BYTES_PER_STEP) return true;
        history_put_entry(&key, e, put, to);
        bytes += sizeof *e + e->args_bytes;
    }
    return false;
}

static bool save(struct engine_state *e, engine_put *put, void *to)
{
    struct history *h = history_from(e);
    struct history_save *s = &h->save;
    if (!s->on) return false;
    if (s->chain == NULL) {
        for (uint16_t slot = 0; h->slots != NULL && slot < SLOT_COUNT; slot++)
            if (h->slots->ms[slot] != 0) slot_horizon_put(h, slot, put, to);
        s->on = false;
    } else if (!save_entries(s, put, to)) {
        s->chain = s->chain->next;
        s->done = 0;
    }
    return s->on;
}

/* ---- The engine's hooks. */

static struct engine_state *open_state(struct engine_host *host)
{
    struct history *h = mem_zalloc(MEM_ENGINE, sizeof *h);
    h->host = host;
    h->shard = engine_shard(host);
    return (struct engine_state *)h;
}

void temporal_start(struct shard *s)
{
    struct history *h = history_of(s);
    if (h == NULL) return;
    h->started = true;
    if (h->on) history_collect_now(h);
}

void temporal_reset(struct shard *s)
{
    struct history *h = history_of(s);
    if (h == NULL) return;
    h->started = false;
    forget_all(h, &clear_record);
}

static void close_state(struct engine_state *e)
{
    struct history *h = history_from(e);
    temporal_reset(h->shard);
    while (h->chains != NULL)
        chain_free_some(h, &h->chains);
    history_switch(h, false);
    history_free_sandbox(h);
    if (timer_armed(&h->sweep_timer)) timer_cancel(h->shard->reactor.timers, &h->sweep_timer);
    if (h->slots != NULL) mem_free(MEM_ENGINE, h->slots, sizeof *h->slots);
    mem_free(MEM_ENGINE, h, sizeof *h);
}

static uint64_t memory(const struct engine_state *e)
{
    return stat_get(&const_history(e)->stats.bytes);
}

static void info(const struct engine_state *const *shards, uint32_t count, struct info_writer *w)
{
    uint64_t keys = 0, entries = 0, horizon_ms = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct history_stats *s = &const_history(shards[i])->stats;
        uint64_t ms = stat_get(&s->horizon_ms);
        keys += stat_get(&s->keys);
        entries += stat_get(&s->entries);
        if (ms > horizon_ms) horizon_ms = ms;
    }
    info_u64(w, "temporal_rules", stat_get(&const_history(shards[0])->stats.rules));
    info_u64(w, "temporal_keys", keys);
    info_u64(w, "temporal_entries", entries);
    info_u64(w, "temporal_horizon_ms", horizon_ms);
}

const struct engine temporal_engine = {
    .name = "temporal",
    .id = ENGINE_ID(temporal),
    .cmds = &history_commands,
    .open = open_state,
    .close = close_state,
    .before = history_before,
    .refusal = history_refusal,
    /* Retained keys are not evicted: that would only move the value into its history. */
    .keeps = history_covers,
    .needs_value = history_covers,
    .flushed = history_flushed,
    .apply = apply,
    .restate = restate,
    .freeze = freeze,
    .save = save,
    .clear = clear,
    .work = history_collect,
    .compact = history_compact,
    .answer = history_answer,
    .memory = memory,
    .info = info,
};
