/* node/cluster/placement/move.c: a primary's share of each phase (placement.h), on worker 0. What it has
 * done is either in the WAL (enum rules_stage) or can be done again. */
#include "engines/engines.h"
#include "node/cluster/placement/placement_priv.h"
#include "node/core/cluster_hooks.h"
#include "node/core/commands.h"
#include "node/data/cdc/cursor.h"
#include "node/data/cdc/ticker.h"
#include "node/data/persistence/checkpoint.h"
#include "node/data/replication/group/flow.h"
#include "node/operator/admin/pause.h"
#include "node/requests/dispatch/barrier.h"
#include "shard/base/limits.h"
#include "shard/base/log.h"
#include "shard/journal/checkpoint.h"
#include "shard/journal/record.h"

#define SLICE_NS 1500000u
#define SOON_MS 1u
#define POLL_MS 20u
#define AGAIN_MS 1000u
#define WARN_MS 60000u
#define STALL_MS 8000u /* Without progress for this long, an attempt gives way to the next. */
#define UNASKED_STALL_MS 5000u /* The agent gives up before clients get an error. */
#define NO_ATTEMPT UINT64_MAX

static_assert(ENGINE_ID(rules) == JOURNAL_DIVIDING_ENGINE, "a key changes its log at a step");

/* The work for moving.attempt in one tenure as primary. */
static struct job {
    uint64_t office;
    bool is_aimed, is_clean, is_scanned, is_packing, is_packed;
    uint64_t changes;          /* keys__watched() when the packing began. */
    uint64_t progress, due_ms; /* What was last done, and when it counts as stalled. */
    /* Waiting until the last step is durable. */
    enum { SYNC_NONE, SYNC_WAITS, SYNC_DONE } sync;
    uint64_t ends[SHARDS_MAX], lsns[SHARDS_MAX];
    atomic_bool is_behind;
    /* The ticket of the awaited tick of change capture, and how many of the order's were noted. */
    uint64_t ticket;
    size_t ticks_done;
    uint64_t tick;
} job;

uint64_t placement_progress(enum placement_phase phase)
{
    return phase >= PLACEMENT_SEND ? moving.handled : 0;
}

static uint64_t now_ms(void)
{
    return reactor_mono_ms(&node.workers[0]->shard.reactor);
}

static uint64_t slice_end(void)
{
    return clock_mono_ns(&clock_real) + SLICE_NS;
}

/* Expiry and eviction would change keys of which a parcel has a copy. */
static void hold_keys(bool hold)
{
    static bool held;
    if (held != hold) atomic_fetch_add(&node.shared.key_holds, hold ? 1 : UINT32_MAX);
    held = hold;
}

/* ---- Slices, during which all shards are paused */

static bool is_aimed(uint64_t attempt, const struct tag_rules *to)
{
    return job.is_aimed && job.office == flow_office() && moving.attempt == attempt &&
           tag_rules_equal(&moving.to, to);
}

static void aim(uint64_t attempt, const struct tag_rules *to)
{
    job = (struct job){.office = flow_office(), .is_aimed = true};
    moving.attempt = attempt;
    moving.to = *to;
    moving.is_receiving = moving.has_parcels = moving.keeps_queues = false;
    keys__reset(attempt != NO_ATTEMPT && !tag_rules_equal(to, slot_rules()));
    hold_keys(false);
}

/* Returns true once all keys are noted that `to` moves, and no parcel of another attempt is left. */
static bool note(uint64_t attempt, const struct tag_rules *to)
{
    if (!is_aimed(attempt, to) ||
        (keys__watched().is_spoilt && !moving.has_parcels && !job.is_packing))
        aim(attempt, to);
    if (!job.is_clean) job.is_clean = parcels__drop_others(slice_end());
    if (!job.is_clean || job.is_scanned) return job.is_clean;
    job.is_scanned = true;
    if (attempt == NO_ATTEMPT || tag_rules_equal(to, slot_rules())) return true;
    rounds__begin(keys__scan);
    return false;
}

static struct rules_step step; /* The step that is about to be logged. */

static void log_step(enum rules_stage stage)
{
    struct buf encoded = {.tag = MEM_CLUSTER};
    step.head.stage = (uint16_t)stage;
    rules_step_encode(&step, &encoded);
    keys__begin_writing();
    for (uint32_t i = 0; i < node.shards; i++)
        rules_log(&node.workers[i]->shard, buf_bytes(&encoded));
    keys__end_writing();
    buf_free(&encoded);
    job.sync = SYNC_NONE;
}

static void log_next_stage(enum rules_stage stage)
{
    step = rules_state.last;
    log_step(stage);
}

static void log_prepared(const struct worker *w)
{
    const struct slotmap *m = w->map;
    uint16_t own = m->nodes[w->map_me].group;
    step.head = (struct rules_head){.attempt = moving.attempt};
    step.from = *slot_rules();
    step.to = moving.to;
    for (uint32_t i = 0; i < m->groups_count && !moving.sends_nothing; i++) {
        const struct slotmap_group *g = &m->groups[(own + i) % m->groups_count];
        if (g->slots_count > 0)
            step.slots[step.head.slots_count++] = m->ranges[g->first_range].first;
    }
    moving.is_receiving = false;
    log_step(tag_rules_equal(&step.from, &step.to) ? RULES_SETTLED : RULES_PREPARED);
}

static void log_dropped(void)
{
    step = rules_state.last;
    step.to = step.from;
    log_step(RULES_SETTLED);
}

/* Takes the next step of a committed change. */
static void finish_some(uint64_t until_ns)
{
    if (rules_state.stage == RULES_PREPARED)
        log_next_stage(RULES_LEAVING);
    else if (rules_state.stage == RULES_LEAVING ? keys__delete(until_ns)
                                                : parcels__unpack(until_ns))
        log_next_stage(rules_state.stage == RULES_LEAVING ? RULES_ARRIVING : RULES_SETTLED);
}

void placement_finish(struct bytes committed)
{
    uint8_t id[RULES_ID_BYTES];
    bool is_committed = rules_are_torn();
    rules_step_id(&rules_state.last.head, id);
    for (size_t at = 0; at + sizeof id <= committed.len; at += sizeof id)
        is_committed |= memcmp(committed.data + at, id, sizeof id) == 0;
    if (rules_state.stage == RULES_SETTLED || !is_committed) return;
    aim(rules_state.last.head.attempt, &rules_state.last.to);
    for (uint32_t i = 0; i < node.shards && rules_state.stage != RULES_ARRIVING; i++)
        while (!keys__scan(node.workers[i]))
            continue;
    while (rules_state.stage != RULES_SETTLED)
        finish_some(UINT64_MAX);
    keys__reset(false);
}

/* Returns true once all noted keys are stored in their new groups. */
static bool send_keys(struct worker *w)
{
    struct db_key any;
    if (!job.is_packing) job.changes = keys__watched().changes;
    job.is_packing = true;
    hold_keys(keys__first(&any));
    if (!job.is_packed && !parcels__are_due())
        job.is_packed = keys__pack(w->map, w->map->nodes[w->map_me].group, slice_end());
    if (moving.refusal[0] != 0 || (!job.is_packed && !parcels__are_due())) return false;
    return parcels__send(w) && job.is_packed;
}

/* ---- Waiting for the disk, the replicas and change capture */

static bool sync_wal(struct worker *w)
{
    struct journal *j = w->shard.journal;
    if (j == NULL || journal_durable_lsn(j) >= job.lsns[w->index]) return true;
    shard_end_iteration(&w->shard);
    journal_sync_now(j);
    job.is_behind = true;
    return true;
}

static bool is_durable(void)
{
    if (job.sync == SYNC_WAITS && !job.is_behind && flow_is_committed(job.ends))
        job.sync = SYNC_DONE;
    if (job.sync == SYNC_DONE) return true;
    if (job.sync == SYNC_NONE) {
        flow_ends(job.ends);
        for (uint32_t i = 0; i < node.shards; i++)
            if (node.workers[i]->shard.journal != NULL)
                job.lsns[i] = journal_lsn(node.workers[i]->shard.journal);
    } else if (!atomic_exchange(&job.is_behind, false)) {
        return false;
    }
    job.sync = SYNC_WAITS;
    rounds__begin(sync_wal);
    return false;
}

/* Returns true once a tick follows this group's last write to a key that moves. */
static bool has_last_tick(void)
{
    if (cdc_group.cluster_count == 0 || job.tick != 0) return true;
    cdc_group_lock();
    if (job.ticket == 0 || ticker_look(job.ticket) == TICKET_LOST)
        job.ticket = ticker_note_change(true);
    if (ticker_look(job.ticket) == TICKET_CONFIRMED) {
        job.tick = ticker_confirmed();
        job.ticket = 0;
    }
    cdc_group_unlock();
    return job.tick != 0;
}

/* Makes consumers read those ticks of the other groups before this group's later writes. */
static bool follows_ticks(struct bytes ticks, uint32_t own_group)
{
    struct placement_tick t;
    if (cdc_group.cluster_count == 0) return true;
    cdc_group_lock();
    for (; job.ticks_done + sizeof t <= ticks.len; job.ticks_done += sizeof t, job.ticket = 0) {
        memcpy(&t, ticks.data + job.ticks_done, sizeof t);
        if (t.group == own_group) continue;
        if (job.ticket == 0 || ticker_look(job.ticket) == TICKET_LOST)
            job.ticket = ticker_note_arrival(t.group, t.time, false);
        if (ticker_look(job.ticket) != TICKET_CONFIRMED) break;
    }
    cdc_group_unlock();
    return job.ticks_done + sizeof t > ticks.len;
}

/* ---- The phases */

static uint32_t own_stream_number(const struct worker *w)
{
    return stream_number(&w->map->groups[w->map->nodes[w->map_me].group].id);
}

static enum placement_outcome again(struct placement_report *out, const char *why)
{
    out->why = why;
    return PLACEMENT_AGAIN;
}

/* A backup or a new CDC slot needs a moment at which no group has switched. */
static bool is_paused(void)
{
    return pause_on() || across.is_held();
}

static enum placement_outcome prepare(struct worker *w, struct placement_report *out)
{
    if (rules_state.stage == RULES_SETTLED) {
        if (!job.is_packed) return again(out, "a primary was replaced");
        if (is_paused()) return again(out, "writes are paused");
        if (keys__watched().changes != job.changes || keys__watched().is_spoilt)
            return again(out, "keys have changed while they were sent");
        log_prepared(w);
    }
    if (!has_last_tick() || !is_durable()) return PLACEMENT_WORKS;
    out->tick = (struct placement_tick){.time = job.tick, .group = own_stream_number(w)};
    return PLACEMENT_DONE;
}

static enum placement_outcome take_part(struct worker *w, const struct placement_order *o,
                                        struct placement_report *out)
{
    bool is_noted = note(o->attempt, o->wanted);
    moving.keeps_queues = o->is_unasked;
    if (!is_noted) return PLACEMENT_WORKS;
    moving.sends_nothing = false;
    moving.is_receiving = rules_state.stage == RULES_SETTLED;
    if (o->phase == PLACEMENT_PREPARE) return prepare(w, out);
    if (o->phase == PLACEMENT_SEND) return send_keys(w) ? PLACEMENT_DONE : PLACEMENT_WORKS;
    out->keys = moving.keys;
    out->bytes = moving.bytes;
    return is_paused() ? PLACEMENT_WORKS : PLACEMENT_DONE;
}

static void warn_of_refusal(void)
{
    static uint64_t warned_ms;
    if (warned_ms != 0 && now_ms() < warned_ms + WARN_MS) return;
    warned_ms = now_ms();
    log_warning("catalog",
                "this node cannot take the cluster's tag rules: %s{reason}. Empty the node and "
                "restart it",
                moving.refusal);
}

/* Returns true while the last attempt to catch up has failed, and the next is not due. */
static bool is_refused(void)
{
    if (moving.refusal[0] == 0) return false;
    warn_of_refusal();
    hold_keys(false);
    if (job.due_ms == 0) job.due_ms = now_ms() + AGAIN_MS;
    job.is_aimed = now_ms() < job.due_ms;
    return true;
}

/* Takes rules in whose change this node had no part: it was new, without slots, or has lost data. */
static void catch_up(struct worker *w, const struct placement_order *o, const struct tag_rules *to)
{
    if (!note(o->committed, to) || is_refused()) return;
    moving.sends_nothing = moving.is_receiving = true;
    moving.skips_foreign = o->is_awaited;
    if (!send_keys(w)) return;
    if (o->is_awaited)
        log_warning("cluster", "this node has lost its part in a change of the tag rules, so keys "
                               "that were moving here may be missing");
    log_prepared(w);
}

/* A member of 0.2.0 cannot read a step, so the manifest of a checkpoint records the rules instead. */
static void catch_up_unlogged(const struct tag_rules *to)
{
    struct db_key key;
    if (!note(0, to) || is_refused()) return;
    if (keys__first(&key))
        keys__refuse("they put its key '%s' into another slot", keys__text(key.name).text);
    else
        slot_set_base_rules(to);
}

static bool lacks_checkpoint(struct worker *w)
{
    static uint64_t again_ms;
    struct checkpoint_facts facts;
    if (w->shard.journal == NULL || rules_state.is_logged) return false;
    struct tag_rules logged = journal_tag_rules(node.journal_set);
    if (tag_rules_equal(&logged, slot_base_rules())) return false;
    checkpoint_facts(&facts);
    if (facts.runs || facts.scheduled || now_ms() < again_ms) return true;
    again_ms = now_ms() + AGAIN_MS;
    (void)checkpoint_ask(w, &(bool){false});
    return true;
}

enum move_task {
    TASK_NONE,
    TASK_TIDY,
    TASK_DROP,
    TASK_FINISH,
    TASK_CATCH_UP,
    TASK_PHASE,
    TASK_END
};

static const struct tag_rules *rules_due(const struct placement_order *o)
{
    return o->phase == PLACEMENT_MOVE ? o->wanted : o->active;
}

static bool may_write(const struct worker *w)
{
    return w->map->nodes[w->map_me].group == SLOTMAP_NONE ||
           (cluster_is_primary(w) && flow_may_write(w));
}

static enum move_task task_for(const struct worker *w, const struct placement_order *o)
{
    uint16_t group = w->map->nodes[w->map_me].group;
    uint64_t attempt = rules_state.last.head.attempt;
    bool differs = !tag_rules_equal(rules_due(o), slot_rules());
    if (!rules_state.may_log)
        return differs                               ? TASK_CATCH_UP
               : moving.attempt == 0 && job.is_aimed ? TASK_TIDY
                                                     : TASK_NONE;
    if (!may_write(w)) return job.is_aimed && !cluster_is_primary(w) ? TASK_TIDY : TASK_NONE;
    if (rules_are_torn()) return TASK_FINISH;
    if (rules_state.stage == RULES_PREPARED &&
        (o->phase != PLACEMENT_PREPARE || attempt != o->attempt))
        return attempt == o->committed && tag_rules_equal(&rules_state.last.to, rules_due(o))
                   ? TASK_FINISH
                   : TASK_DROP;
    if (differs || (!rules_state.is_logged && (o->committed > 0 || slot_rules()->len > 0)))
        return TASK_CATCH_UP;
    if (o->phase == PLACEMENT_MOVE && o->is_awaited) return TASK_END;
    if (o->phase >= PLACEMENT_NOTE && o->phase <= PLACEMENT_PREPARE && group != SLOTMAP_NONE &&
        w->map->groups[group].slots_count > 0)
        return o->is_awaited ? TASK_PHASE : TASK_NONE;
    return is_aimed(NO_ATTEMPT, slot_rules()) && job.is_clean ? TASK_NONE : TASK_TIDY;
}

static bool wal_is_behind(void)
{
    bool is_behind = node.shared.refusing != 0;
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct journal *j = node.workers[i]->shard.journal;
        is_behind |= j != NULL && journal_behind(j);
    }
    return is_behind;
}

/* ---- DEBUG HOLD-RULES, with which tests stop a change at a step. */

static const char *const step_names[] = {"none",     "noting",  "sending",  "preparing",
                                         "prepared", "leaving", "arriving", "settled"};
static _Atomic uint32_t held_step;

static bool is_held(enum move_task task, const struct placement_order *o)
{
    uint32_t now = task == TASK_PHASE    ? 1u + o->phase - PLACEMENT_NOTE
                   : task == TASK_FINISH ? 4u + rules_state.stage - RULES_PREPARED
                                         : 7u;
    return held_step == now && (task == TASK_PHASE || task == TASK_FINISH || task == TASK_END);
}

static void run_hold(struct call *c)
{
    for (uint32_t i = 0; i < COUNT_OF(step_names); i++) {
        if (!bytes_is(c->argv[2], step_names[i])) continue;
        held_step = i;
        reply_ok(c->reply);
        return;
    }
    reply_error(c->reply, ERR_SYNTAX);
}

// clang-format off
static const struct cmd_spec debug_subs[] = {
    {.name = "HOLD-RULES", .run_conn = run_hold, .arity = 3, .flags = CMD_ADMIN | CMD_NOSCRIPT | CMD_LOADING | CMD_STALE | CMD_PROTECTED, .acl = ACL_ADMIN | ACL_DANGEROUS, .group = "server", .since = "1.0.0", .preset = PRESET_ADMIN, .complexity = "O(1)", .summary = "Makes this node wait at a step of a change of the tag rules.", .syntax = "<NONE | NOTING | SENDING | PREPARING | PREPARED | LEAVING | ARRIVING | SETTLED>"},
};
static const struct cmd_spec rows[] = {{.name = "DEBUG", .subs = debug_subs, .subs_count = COUNT_OF(debug_subs)}};
// clang-format on

const struct cmd_table placement_cmds = {.rows = rows, .count = COUNT_OF(rows)};

/* ---- Taking the next step */

static void run_task(struct worker *w, const struct placement_order *o,
                     struct placement_report *out)
{
    enum move_task task = task_for(w, o);
    if (task == TASK_TIDY && (!may_write(w) || !rules_state.may_log)) {
        aim(NO_ATTEMPT, slot_rules());
        job.is_aimed = false;
        return;
    }
    if (wal_is_behind() || is_held(task, o)) return;
    switch (task) {
    case TASK_NONE:
        break;
    case TASK_TIDY:
        (void)note(NO_ATTEMPT, slot_rules());
        break;
    case TASK_DROP:
        log_dropped();
        break;
    case TASK_FINISH:
        if (!note(rules_state.last.head.attempt, &rules_state.last.to)) break;
        hold_keys(true);
        finish_some(slice_end());
        if (rules_state.stage == RULES_SETTLED) hold_keys(false);
        break;
    case TASK_CATCH_UP:
        rules_state.may_log ? catch_up(w, o, rules_due(o)) : catch_up_unlogged(rules_due(o));
        break;
    case TASK_PHASE:
        out->outcome = take_part(w, o, out);
        if (moving.refusal[0] != 0)
            *out = (struct placement_report){PLACEMENT_REFUSED, .why = moving.refusal};
        break;
    case TASK_END:
        if (note(o->attempt, o->wanted) && follows_ticks(o->ticks, own_stream_number(w)) &&
            is_durable())
            out->outcome = PLACEMENT_DONE;
        break;
    }
}

/* Fenced keys must not wait for ever for a transaction in doubt, a full disk or a cut link. */
static bool has_stalled(const struct placement_order *o)
{
    static uint64_t progress, since_ms;
    uint64_t now = moving.handled + parcels__sent() + o->phase + (o->attempt << 40);
    if (now != progress || !o->is_awaited) since_ms = now_ms();
    progress = now;
    return (o->phase == PLACEMENT_SEND || o->phase == PLACEMENT_PREPARE) &&
           now_ms() > since_ms + (o->is_unasked ? UNASKED_STALL_MS : STALL_MS);
}

uint32_t placement_go_on(struct worker *w, const struct placement_order *o,
                         struct placement_report *out)
{
    static uint64_t slice_ms;
    *out = (struct placement_report){.outcome = PLACEMENT_WORKS};
    rules_state.may_log = w->map->level >= LEVEL_0_3;
    if (has_stalled(o)) {
        out->outcome = again(out, "a node made no progress");
        if (o->is_unasked)
            *out =
                (struct placement_report){PLACEMENT_REFUSED, .why = "ERR A node made no progress"};
        return POLL_MS;
    }
    if (rounds__run()) return POLL_MS;
    if (!rounds__follow_fence(w, o->active, o->phase >= PLACEMENT_SEND ? o->wanted : o->fenced))
        return SOON_MS;
    if (task_for(w, o) == TASK_NONE)
        return fence_is_up() || lacks_checkpoint(w) ? POLL_MS : UINT32_MAX;
    /* The other workers need time between two slices. */
    if (slice_ms == now_ms() || !barrier_begin(w)) return SOON_MS;
    run_task(w, o, out);
    barrier_end();
    worker_read_clocks(w);
    slice_ms = now_ms();
    return moving.refusal[0] != 0 || out->outcome != PLACEMENT_WORKS || is_paused() ? POLL_MS
                                                                                    : SOON_MS;
}
