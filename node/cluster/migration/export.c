/* node/cluster/migration/export.c: the workers' side of an export. Each takes a snapshot of the moving
 * slots and taps the effects that follow it. Worker 0 starts the driver thread for any
 * unfinished migration in its map, so one orphaned by a restart or failover gets aborted. */
#include "node/cluster/migration/export.h"

#include "engines/engines.h"
#include "engines/search/loading.h"
#include "engines/temporal/temporal.h"
#include "node/cluster/member/fence.h"
#include "node/data/persistence/saving.h"
#include "node/data/replication/group/flow.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/planted.h"
#include "shard/base/thread.h"
#include "shard/db/reserved.h"
#include "shard/exec/engines.h"

#define WALK_US 300u
/* The snapshot pauses while this many of its bytes are unsent. */
#define SNAPSHOT_AHEAD_BYTES (4u << 20)
/* The migration is aborted if one shard has more than this many bytes of unsent changes. */
#define CHANGES_BYTES_MAX (1u << 30)
/* Beyond this many, it is also aborted if the process is near its limit. */
#define CHANGES_BYTES_FREE (1u << 20)

struct slot_export slot_export;
static _Atomic uint32_t walks_left;

static void interrupt(const char *fault)
{
    const char *none = NULL;
    (void)atomic_compare_exchange_strong(&slot_export.fault, &none, fault);
    slot_export.interrupted = true;
}

/* ---- Filling each worker's queues (its "lane") with the snapshot and later effects. */

static void enqueue(struct export_lane *lane, struct export_queue *q,
                    const struct journal_head *head, const struct bytes *args, uint32_t argc)
{
    const struct journal_head plain = {
        .opcode = head->opcode, .slot = head->slot, .db = head->db, .engine = head->engine};
    /* No slot leaves while it has the record of a transaction, so the target needs none. */
    if (slot_export.interrupted ||
        (argc > 0 && key_is_reserved(head->db, args[0]) && !key_is_place(head->db, args[0])))
        return;
    (void)pthread_mutex_lock(&lane->lock);
    assert(q->sent + q->unsent == q->records.end);
    flow_backlog_add(&q->records, &plain, false, args, argc);
    q->unsent = q->records.end - q->sent;
    (void)pthread_mutex_unlock(&lane->lock);
}

/* Returns true if the record moves with the slots. Among engine records only key history does;
 * the history rules are sent too, so that the target can compare them with its own. */
static bool is_exported(const struct journal_head *head)
{
    assert_slow(head->slot < SLOT_COUNT || head->slot == JOURNAL_SLOT_ALL);
    if (head->engine == 0 ? !effect_is_of_key(head->opcode) : head->engine != ENGINE_ID(temporal))
        return false;
    return head->slot == JOURNAL_SLOT_ALL ||
           (slot_export.slots[head->slot / 64] >> head->slot % 64 & 1);
}

static void on_saved(struct shard_tap *t, const struct journal_head *head, bool joined,
                     const struct bytes *args, uint32_t argc)
{
    struct export_lane *lane = container_of(t, struct export_lane, walk.out);
    assert_slow(!lane->tapped || lane->walks);
    (void)joined;
    if (is_exported(head)) enqueue(lane, &lane->snapshot, head, args, argc);
}

static void on_restated(void *tap, uint8_t engine, const struct engine_record *u)
{
    const struct journal_head head = {
        .opcode = u->kind, .slot = u->slot, .db = u->db, .engine = engine};
    on_saved(tap, &head, false, u->args, u->argc);
}

static bool has_too_many_changes(const struct export_lane *lane)
{
    uint64_t all = 0;
    if (slot_export.interrupted || lane->changes.unsent < CHANGES_BYTES_FREE) return false;
    for (uint32_t i = 0; i < node.shards; i++)
        all += export__lane(i)->changes.unsent;
    return lane->changes.unsent > CHANGES_BYTES_MAX || headroom_lacks_for_backlog(all);
}

static void on_effect(struct shard_tap *t, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc)
{
    struct export_lane *lane = container_of(t, struct export_lane, tap);
    assert_slow(lane->tapped && worker_is_held(node.workers[lane->walk.shard->index]));
    (void)joined;
    if (planted(SNAPSHOT_ONLY)) return;
    if (head->engine == 0 && head->opcode != OP_TX && head->slot == JOURNAL_SLOT_ALL)
        interrupt("the source was flushed");
    else if (has_too_many_changes(lane))
        interrupt("the slots are written faster than the target takes them");
    else if (is_exported(head))
        enqueue(lane, &lane->changes, head, args, argc);
}

static enum rc begin_snapshot(struct worker *w)
{
    (void)w;
    assert(workers_are_paused() && walks_left == 0);
    uint32_t wanted = EXPORT_WANTS_SNAPSHOT;
    if (slot_export.stage != wanted) return RC_CLOSED;
    walks_left = node.shards;
    for (uint32_t i = 0; i < node.shards; i++) {
        struct export_lane *lane = export__lane(i);
        struct shard *s = &node.workers[i]->shard;
        assert(!lane->tapped && lane->snapshot.records.end == 0 && lane->changes.records.end == 0);
        lane->walk = (struct snap_effects){
            .shard = s, .out.record = on_saved, .slots = slot_export.slots, .with_engines = true};
        lane->tap.record = on_effect;
        engines_restate(s, on_restated, &lane->walk.out);
        snap_effects_begin(&lane->walk);
        search_leave_out_words(s);
        shard_tap_add(s, &lane->tap);
        lane->walks = lane->tapped = true;
    }
    (void)atomic_compare_exchange_strong(&slot_export.stage, &wanted, EXPORT_STREAMS);
    migration_wake();
    return RC_OK;
}

static void no_snapshot(enum rc rc)
{
    (void)rc; /* A failure is ignored, because the next loop iteration tries again. */
    saving_over();
}

static const struct saving snapshot = {.begin = begin_snapshot, .failed = no_snapshot};

static bool lane_has_work(const struct worker *w)
{
    const struct export_lane *lane = module_state(w, migration_export);
    return unlikely(lane->tapped) &&
           (slot_export.stage == EXPORT_OVER ||
            (lane->walks &&
             lane->snapshot.unsent < snap_effects_ahead_bytes(&lane->walk, SNAPSHOT_AHEAD_BYTES)));
}

static void clear(struct export_queue *q)
{
    assert(slot_export.stage == EXPORT_OVER);
    byte_window_reset(&q->records, 0);
    q->unsent = q->sent = 0;
}

static void step_lane(struct worker *w)
{
    struct export_lane *lane = module_state(w, migration_export);
    assert(worker_is_self(w) && lane->tapped && (!lane->walks || walks_left > 0));
    if (lane->walks) {
        if (slot_export.stage == EXPORT_OVER) snap_effects_give_up(&lane->walk);
        bool more = snap_effects_step(&lane->walk, WALK_US);
        if (lane->walk.rc != RC_OK)
            interrupt("the source has neither memory nor disk space for the values that change");
        if (more) return;
        lane->walks = false;
        if (atomic_fetch_sub(&walks_left, 1) == 1) saving_over();
    } else {
        shard_tap_remove(&w->shard, &lane->tap);
        clear(&lane->snapshot);
        clear(&lane->changes);
        lane->tapped = false;
    }
    migration_wake();
}

/* ---- Starting and ending an export, on worker 0. */

static void start(const struct migration_worker *s)
{
    assert(slot_export.stage == EXPORT_IDLE && s->primary && !s->map->unconfirmed);
    struct slot_export *e = &slot_export;
    const struct topo_migration *m = migration__migration_of(s->map, s->group);
    const char *fault = migration__obstacle(s->map, m);
    /* On the target of a migration, a driver thread is started only to abort it. */
    if (fault == NULL && !migration__is_ours(s, m->source)) return;
    if (fault == NULL && m->state != TOPO_MIG_PLANNED) fault = "the source was restarted";
    e->map = slotmap_hold(s->map);
    e->migration = m;
    memset(e->slots, 0, sizeof e->slots);
    EACH_SLOT (slot, m) {
        e->slots[slot / 64] |= UINT64_C(1) << slot % 64;
    }
    e->fault = fault;
    e->interrupted = fault != NULL;
    e->sent_bytes = e->pause_ms = 0;
    e->planned = m->planned;
    e->stage = EXPORT_CONNECTS;
    if (thread_start("migration", export__drive, NULL, &e->thread) == 0) return;
    slotmap_release(e->map);
    e->stage = EXPORT_IDLE;
}

static void finish(void)
{
    assert(worker_is_self(node.workers[0]) && slot_export.stage == EXPORT_OVER);
    for (uint32_t i = 0; i < node.shards; i++)
        if (export__lane(i)->tapped) return;
    assert(walks_left == 0);
    (void)pthread_join(slot_export.thread, NULL);
    slotmap_release(slot_export.map);
    slot_export.stage = EXPORT_IDLE;
    migration_wake();
}

static void supervise(struct worker *w)
{
    assert(w->index == 0 && slot_export.stage != EXPORT_IDLE);
    const struct migration_worker *s = migration__of(w);
    const struct topo_migration *m = migration__migration_of(s->map, s->group);
    bool same = m != NULL && topo_id_equal(m->id, slot_export.migration->id);
    const char *fault = same ? migration__obstacle(s->map, m)
                             : "it was cancelled, or replaced by another migration";
    if (fault != NULL) interrupt(fault);
    if (slot_export.stage == EXPORT_WANTS_SNAPSHOT && !node.stopping && saving_begin(w, &snapshot))
        migration_wake();
    if (slot_export.stage == EXPORT_OVER) finish();
}

static void iteration_end(struct worker *w)
{
    const struct migration_worker *s = migration__of(w);
    if (lane_has_work(w)) step_lane(w);
    if (w->index != 0) return;
    if (slot_export.stage != EXPORT_IDLE)
        supervise(w);
    else if ((s->exports || s->imports) && s->primary && !s->map->unconfirmed && !node_loading() &&
             flow_may_write(w) && !node.stopping && !fence_is_up())
        start(s);
}

static bool open_module(struct worker *w)
{
    struct export_lane *lane = module_state(w, migration_export);
    return pthread_mutex_init(&lane->lock, NULL) == 0;
}

static bool has_pending_work(const struct worker *w)
{
    (void)w;
    return slot_export.stage != EXPORT_IDLE;
}

const struct worker_module migration_export_module = {.state_bytes = sizeof(struct export_lane),
                                                      .cluster_only = true,
                                                      .open = open_module,
                                                      .iteration_end = iteration_end,
                                                      .pending = lane_has_work,
                                                      .has_pending_work = has_pending_work};
