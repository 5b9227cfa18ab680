/* node/cluster/migration/migration.c: connects slot migration to the workers' event loops. Each worker
 * derives the slot states from its map, and publishes the map's version once all requests
 * admitted under older maps have run. */
#include "node/cluster/migration/migration.h"

#include "engines/search/loading.h"
#include "engines/temporal/temporal.h"
#include "node/cluster/migration/migration_priv.h"
#include "node/core/cluster_hooks.h"
#include "node/requests/dispatch/claims.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/exec/links.h"

bool migration_moving[SHARDS_MAX];
static _Atomic uint64_t open_workers; /* Bit mask of the workers that can be woken. */

void migration_wake(void)
{
    for (uint64_t left = open_workers; left != 0; left &= left - 1) {
        struct worker *w = node.workers[__builtin_ctzll(left)];
        if (!atomic_exchange(&migration__of(w)->woken, true)) reactor_wake(&w->shard.reactor);
    }
}

bool migration__drained(uint64_t version)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if (migration__of(node.workers[i])->drained < version) return false;
    return true;
}

bool migration__ready(uint64_t version)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if (migration__of(node.workers[i])->purged < version) return false;
    return migration__drained(version);
}

/* ---- Deriving the state of each slot from the slot map. */

bool migration_is_importing(const struct worker *w, uint16_t slot)
{
    assert(slot < SLOT_COUNT);
    return migration__of(w)->state[slot] == SLOT_IMPORTING;
}

bool migration_is_migrating(const struct worker *w, uint16_t slot)
{
    assert(slot < SLOT_COUNT);
    return migration__of(w)->state[slot] == SLOT_MIGRATING;
}

bool migration_is_stable(const struct worker *w, uint16_t slot)
{
    assert(slot < SLOT_COUNT);
    const struct migration_worker *s = migration__of(w);
    return s->map != NULL && s->map->group_of[slot] == s->group && s->state[slot] == SLOT_STABLE;
}

bool migration_is_adopted(const struct worker *w)
{
    return migration__drained(w->map->version);
}

bool migration__is_ours(const struct migration_worker *s, struct topo_id group)
{
    return s->group != SLOTMAP_NONE && topo_id_equal(s->map->groups[s->group].id, group);
}

const struct topo_migration *migration__migration_of(const struct slotmap *map, uint16_t group)
{
    if (group == SLOTMAP_NONE) return NULL;
    assert(group < map->groups_count);
    struct topo_id id = map->groups[group].id;
    EACH_MIGRATION (m, map) {
        if (migration_is_open(m) && (topo_id_equal(m->source, id) || topo_id_equal(m->target, id)))
            return m;
    }
    return NULL;
}

const char *migration__obstacle(const struct slotmap *map, const struct topo_migration *m)
{
    assert(migration_is_open(m));
    uint16_t from = slotmap_group_find(map, m->source), to = slotmap_group_find(map, m->target);
    if (from == SLOTMAP_NONE || map->nodes[map->groups[from].primary].down)
        return "the source has failed";
    if (to == SLOTMAP_NONE || map->nodes[map->groups[to].primary].down)
        return "the target has failed";
    if (map->groups[from].epoch != m->source_epoch || map->groups[to].epoch != m->target_epoch)
        return "the source or the target has had a failover, a restart, or a change of its slots "
               "or in-sync replicas";
    return NULL;
}

static bool read_marks(struct migration_worker *s)
{
    bool any = false;
    for (uint32_t i = 0; i < s->map->marks_count; i++) {
        const struct topo_slot_marks *m = &s->map->marks[i];
        assert(m->slot < SLOT_COUNT);
        if (s->map->group_of[m->slot] == s->group &&
            slotmap_group_find(s->map, m->migrating_to) != SLOTMAP_NONE)
            s->state[m->slot] = SLOT_MIGRATING;
        else if (s->primary && migration__is_ours(s, m->importing_to))
            s->state[m->slot] = SLOT_IMPORTING;
        any |= s->state[m->slot] != SLOT_STABLE;
    }
    return any;
}

static void read_migrations(struct migration_worker *s)
{
    bool imported = s->imports;
    assert(!imported || atomic_load(&node.shared.key_holds) > 0);
    if (!s->exports && !s->imports) s->began_ms = reactor_mono_ms(&worker_self()->shard.reactor);
    s->exports = s->imports = s->freezes = false;
    EACH_MIGRATION (m, s->map) {
        bool source = migration__is_ours(s, m->source), frozen = m->state == TOPO_MIG_SWITCH;
        if (!migration_is_open(m) || !(source || migration__is_ours(s, m->target))) continue;
        s->exports |= source;
        s->imports |= !source;
        s->freezes |= source && frozen;
        EACH_SLOT (slot, m) {
            s->state[slot] = frozen ? SLOT_FROZEN : source ? SLOT_STABLE : SLOT_STAGED;
        }
    }
    if (!imported) search_has_deleted_arrivals = false;
    /* Suspend expiry and eviction during an import: the source's next effect may need any key
     * imported so far. */
    if (imported != s->imports) atomic_fetch_add(&node.shared.key_holds, imported ? UINT32_MAX : 1);
}

static enum temporal_slot history_state(const void *worker, uint16_t slot)
{
    const struct migration_worker *s = worker;
    if (s->map->group_of[slot] == s->group) return TEMPORAL_OURS;
    if (s->state[slot] != SLOT_STABLE)
        return s->state[slot] >= SLOT_STAGED ? TEMPORAL_STAGED : TEMPORAL_IMPORTING;
    return s->stale[slot] ? TEMPORAL_PURGED : TEMPORAL_FOREIGN;
}

static void report_history(struct worker *w)
{
    const struct migration_worker *s = migration__of(w);
    if (s->primary) temporal_follow_slots(&w->shard, history_state, s);
}

static void leave_old_map(struct conn *c, void *before)
{
    migration__redirect(c, before);
    migration__begin_drain(c);
}

/* The slots that this node has stopped serving. Another node may now change their keys without the
 * clients that WATCH them here noticing. */
struct losses {
    bool any;
    uint64_t slots[SLOT_COUNT / 64];
};

static void spoil_watch(struct conn *c, void *losses)
{
    const struct losses *l = losses;
    bool several;
    if (multi_watched(c) == 0) return;
    uint16_t slot = multi_watched_slot(c, &several);
    if (several || (l->slots[slot / 64] >> slot % 64 & 1)) multi_spoil_watch(c);
}

static void spoil_watches(struct worker *w, const struct slotmap *before)
{
    const struct migration_worker *s = migration__of(w);
    uint16_t me = slotmap_node_find(before, s->map->nodes[w->map_me].info.id);
    struct losses l = {.any = false};
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        const struct slotmap_group *was = slotmap_owner(before, (uint16_t)slot);
        bool stays = s->primary && s->map->group_of[slot] == s->group;
        bool is_lost =
            s->state[slot] == SLOT_FROZEN || (was != NULL && was->primary == me && !stays);
        l.slots[slot / 64] |= (uint64_t)is_lost << slot % 64;
        l.any |= is_lost;
    }
    if (l.any) worker_each_conn(w, spoil_watch, &l);
}

/* A slot that moves key by key serves its own keys until they leave. Another of its keys may have left already. */
static bool may_serve(const struct shard *shard, uint16_t woken_slot, uint16_t slot)
{
    const struct worker *w = node.workers[shard->index];
    return migration_is_stable(w, slot) ||
           (slot == woken_slot &&
            (migration_is_migrating(w, slot) || migration_is_importing(w, slot)));
}

static void iteration_begin(struct worker *w)
{
    struct migration_worker *s = migration__of(w);
    if (likely(s->map == w->map) || w->map == NULL) return;
    assert(worker_is_self(w) && w->map_me < w->map->nodes_count);
    if (s->map != NULL) worker_each_conn(w, leave_old_map, s);
    if (s->map != NULL &&
        memcmp(&s->map->cluster_id, &w->map->cluster_id, sizeof w->map->cluster_id) != 0) {
        s->judged = 0;
        s->drained = 0;
        s->purged = 0;
        s->replicated = 0;
    }
    struct slotmap *before = s->map;
    s->map = slotmap_hold(w->map);
    s->group = s->map->nodes[w->map_me].group;
    s->primary = s->group != SLOTMAP_NONE && s->map->groups[s->group].primary == w->map_me;
    memset(s->state, SLOT_STABLE, sizeof s->state);
    read_migrations(s);
    migration_moving[w->index] = read_marks(s) || s->exports || s->imports;
    s->gives = s->primary && (s->exports || memchr(s->state, SLOT_MIGRATING, SLOT_COUNT) != NULL);
    if (before != NULL) spoil_watches(w, before);
    slotmap_release(before);
    migration__hide_staged(w);
    migration__find_stale(w);
    report_history(w);
    w->shard.may_serve = may_serve;
    shard_retry_waiters(&w->shard);
    s->woken = true;
}

/* ---- The hooks that each worker calls. */

static bool is_leaving(const struct worker *w, uint16_t slot)
{
    return migration__of(w)->state[slot] == SLOT_FROZEN || migration_is_migrating(w, slot);
}

/* A slot that is about to leave gets no new claims, and is drained once the old ones have ended. */
static bool awaits_transactions(const struct worker *w)
{
    for (uint16_t slot = 0; migration_moving[w->index] && slot < SLOT_COUNT; slot++)
        if (is_leaving(w, slot) && across.holds_slot(slot)) return true;
    return false;
}

bool migration_may_have_left(const struct worker *w, uint16_t slot)
{
    return is_leaving(w, slot) && !awaits_transactions(w);
}

static void go_on(struct worker *w)
{
    assert_slow(worker_is_self(w));
    struct migration_worker *s = migration__of(w);
    bool news = s->woken && atomic_exchange(&s->woken, false);
    if (s->map == NULL) return;
    if (news) migration__answer_missing(w);
    if ((s->clients == NULL || migration__visit_clients(w, news)) &&
        s->drained != s->map->version && !awaits_transactions(w)) {
        s->drained = s->map->version;
        migration_wake();
    }
    if (unlikely(s->gives) && w->index == 0) migration__follow_replicas(w);
    if (s->hide_due) migration__hide_departed(w);
}

static void iteration_end(struct worker *w)
{
    if (migration__of(w)->clients != NULL) go_on(w);
    if (unlikely(migration__of(w)->purge_slot < SLOT_COUNT) && key_locks_any(&w->shard.locks))
        claims_ask_for_gap(w, 0);
    if (!migration__may_purge(w)) return;
    migration__purge(w);
    if (migration__of(w)->purge_slot == SLOT_COUNT) report_history(w);
}

static bool pending(const struct worker *w)
{
    return migration__of(w)->woken || w->map_version != cluster_map_version ||
           migration__may_purge(w);
}

static void cron(struct worker *w, int64_t now_ms)
{
    assert(worker_is_self(w));
    (void)now_ms;
    /* Wake the postponed requests so that they can time out. */
    if (migration__of(w)->clients != NULL) migration_wake();
    if (migration__of(w)->hides) migration__hide_departed(w);
}

static void enter_cluster(struct worker *w)
{
    assert(!(open_workers >> w->index & 1));
    open_workers |= UINT64_C(1) << w->index;
}

static bool is_moving(uint16_t slot)
{
    const struct worker *w = worker_self();
    return config.cluster_enabled &&
           (migration_is_importing(w, slot) || migration_is_migrating(w, slot));
}

static bool init(void)
{
    links_moving_slot = is_moving;
    return true;
}

static bool open_module(struct worker *w)
{
    migration__of(w)->purge_slot = SLOT_COUNT;
    if (config.cluster_enabled) enter_cluster(w);
    return true;
}

static void stop(struct worker *w)
{
    open_workers &= ~(UINT64_C(1) << w->index);
}

static void close_module(struct worker *w)
{
    slotmap_release(migration__of(w)->map);
}

const struct worker_module migration_module = {.state_bytes = sizeof(struct migration_worker),
                                               .cluster_only = true,
                                               .init = init,
                                               .open = open_module,
                                               .enter_cluster = enter_cluster,
                                               .iteration_begin = iteration_begin,
                                               .go_on = go_on,
                                               .iteration_end = iteration_end,
                                               .pending = pending,
                                               .cron = cron,
                                               .conn_closed = migration__client_closed,
                                               .close_files = stop,
                                               .close = close_module};
