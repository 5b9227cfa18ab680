/* node/data/backup/timeline.c: records which slots this node owned at each time, and since when its WAL
 * is a complete history of them. A point-in-time restore takes each slot from the node that owned
 * it at that time.
 *
 * The first worker to adopt a new slot map records it, before any worker acts on it. The timeline
 * is kept only in memory, so it goes back at most to the start of the process. Of the time before,
 * the notes tell only when the node last was a primary. */
#include "node/cluster/member/cluster.h"
#include "node/cluster/member/group.h"
#include "node/data/backup/backup.h"
#include "node/data/persistence/notes.h"
#include "node/data/replication/group/flow.h"
#include "shard/base/steady.h"

#define ENTRIES_MAX 1024u
/* The lease duration is reread only this often, because reading it takes a lock. */
#define SETTING_MS 100u

struct entry {
    int64_t us;
    /* The slot map's version. 0 for a replica, so that any primary's claim to a slot wins. */
    uint64_t version;
    struct buf slots; /* The text "owned staged importing", each a list of slot ranges. */
};
static struct {
    pthread_mutex_t lock;
    struct entry ring[ENTRIES_MAX];
    _Atomic uint64_t count; /* The number of entries ever made. */
    uint64_t version;       /* The newest map version seen. */
    struct topo_cluster_id cluster;
    /* Since when the WAL is a complete history, and when this node last held a primary's lease. */
    _Atomic int64_t whole_since_us, led_us;
    /* When the node last was an async replica, or INT64_MAX while it is one. */
    _Atomic int64_t async_until_us;
    atomic_bool leads;
    struct tenure former;
    bool
        was_single; /* The process began as a single node, so its first claim holds for all its WAL. */
    atomic_bool has_lease;
} timeline = {.lock = PTHREAD_MUTEX_INITIALIZER};

/* This node's claim to a slot. A replica receives a migration's map change and its data at
 * different times, so it marks such a slot as MOVING and does not claim it. A slot is LEAVING while
 * another group imports it key by key, and is then listed as both owned and staged. */
enum claim { OWNED = 1, STAGED = 2, LEAVING = OWNED | STAGED, IMPORTING = 4, MOVING = 8 };

static void add_ranges(struct buf *out, const uint8_t *claims, enum claim claim)
{
    size_t start = out->len;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        uint32_t first = slot;
        if (!(claims[slot] & claim)) continue;
        while (slot + 1 < SLOT_COUNT && (claims[slot + 1] & claim))
            slot++;
        buf_addf(out, "%s%u-%u", out->len > start ? "," : "", first, slot);
    }
    buf_addf(out, "%s%s", out->len > start ? "" : "-", claim == IMPORTING ? "" : " ");
}

static void mark_moves(const struct slotmap *map, struct topo_id id, bool leads, uint8_t *claims)
{
    for (uint32_t i = 0; i < map->migrations_count; i++) {
        const struct topo_migration *m = &map->migrations[i];
        if (m->state >= TOPO_MIG_DONE ||
            !(topo_id_equal(m->target, id) || (!leads && topo_id_equal(m->source, id))))
            continue;
        for (const struct topo_range *r = m->ranges; r < m->ranges + m->ranges_count; r++)
            for (uint32_t slot = r->first; slot <= r->last; slot++)
                if (!leads || claims[slot] != OWNED) claims[slot] = leads ? STAGED : MOVING;
    }
}

static void find_claims(const struct slotmap *map, uint16_t group, bool leads, uint8_t *claims)
{
    memset(claims, 0, SLOT_COUNT);
    if (group == SLOTMAP_NONE) return;
    struct topo_id id = map->groups[group].id;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (map->group_of[slot] == group) claims[slot] = OWNED;
    mark_moves(map, id, leads, claims);
    for (uint32_t i = 0; i < map->marks_count; i++) {
        uint8_t *claim = &claims[map->marks[i].slot];
        if (topo_id_equal(map->marks[i].importing_to, id))
            *claim = *claim == OWNED ? OWNED : IMPORTING;
        else if (*claim == OWNED && !topo_id_is_none(map->marks[i].importing_to))
            *claim = LEAVING;
    }
}

static void describe(const uint8_t *claims, struct buf *out)
{
    add_ranges(out, claims, OWNED);
    add_ranges(out, claims, STAGED);
    add_ranges(out, claims, IMPORTING);
}

static void raise_whole_since(int64_t us)
{
    if (us > timeline.whole_since_us) timeline.whole_since_us = us;
}

/* Returns true if this node gained or lost a slot without having seen a migration of it. */
static bool is_surprise(const uint8_t *before, const uint8_t *now)
{
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if ((before[slot] & OWNED) != (now[slot] & OWNED) && before[slot] != MOVING &&
            now[slot] != MOVING)
            return true;
    return false;
}

static void note_map(const struct worker *w)
{
    static uint8_t before[SLOT_COUNT], claims[SLOT_COUNT]; /* Guarded by timeline.lock. */
    struct buf slots = {.tag = MEM_CLUSTER};
    struct entry *next = &timeline.ring[timeline.count % ENTRIES_MAX];
    const struct entry *last = &timeline.ring[(timeline.count + ENTRIES_MAX - 1) % ENTRIES_MAX];
    uint16_t group = w->map->nodes[w->map_me].group;
    bool leads = group != SLOTMAP_NONE && w->map->groups[group].primary == w->map_me;
    int64_t now_us = steady_stamp_now(), us = now_us;
    if (timeline.count == 0 && timeline.was_single && leads) now_us = us = 1;
    assert(!w->map->unconfirmed); /* A restore would trust a claim that the cluster never made. */
    find_claims(w->map, group, leads, claims);
    describe(claims, &slots);
    if (timeline.count == 0 || (!leads && is_surprise(before, claims))) raise_whole_since(now_us);
    memcpy(before, claims, sizeof before);
    if (leads == timeline.leads && bytes_equal(buf_bytes(&slots), buf_bytes(&last->slots))) {
        buf_free(&slots);
        return;
    }
    /* A primary may learn late that it was replaced, so date the change to the end of its lease. */
    if (timeline.leads && !leads) us = timeline.led_us > last->us ? timeline.led_us : last->us;
    if (timeline.count >= ENTRIES_MAX)
        raise_whole_since(timeline.ring[(timeline.count + 1) % ENTRIES_MAX].us);
    buf_free(&next->slots);
    *next = (struct entry){.us = us, .version = leads ? w->map->version : 0, .slots = slots};
    timeline.leads = leads;
    timeline.count++;
}

/* The WAL of a replica has the times at which changes arrived. So its history counts only from when it last caught up, or from the
 * last change that arrived while it was behind, if it is promoted without catching up. */
static void follow_lag(uint64_t now_ms, bool is_replica, bool is_behind)
{
    static bool was_behind;
    static uint64_t arrivals_seen, seen_ms;
    if (is_behind || was_behind || (is_replica && now_ms != seen_ms)) {
        uint64_t arrivals = flow_arrivals();
        bool has_caught_up = is_replica && was_behind && !is_behind;
        if (has_caught_up || ((is_behind || was_behind) && arrivals != arrivals_seen))
            raise_whole_since(steady_stamp_now());
        arrivals_seen = arrivals;
        seen_ms = now_ms;
    }
    was_behind = is_behind;
    if (flow_is_async_replica() != (timeline.async_until_us == INT64_MAX))
        timeline.async_until_us = flow_is_async_replica() ? INT64_MAX : steady_stamp_now();
}

static void read_former_tenure(void)
{
    timeline.former = (struct tenure){note_get(NOTE_PROMOTED), note_get(NOTE_DEMOTED)};
}

struct tenure timeline_former_tenure(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    (void)pthread_once(&once, read_former_tenure);
    return timeline.former;
}

/* Tells the next run that this one has kept the notes, which 0.2.0 does not. Before this run, a
 * primary with replicas may have been one of them. */
static void note_first_tenure(const struct worker *w)
{
    uint16_t group = w->map->nodes[w->map_me].group;
    bool is_alone = group == SLOTMAP_NONE || w->map->groups[group].members_count == 1;
    int64_t woke_us = w->shard.journal != NULL ? journal_recovered_us(w->shard.journal) : 0;
    (void)timeline_former_tenure();
    note_set(NOTE_PROMOTED, is_alone || woke_us == 0 ? 1 : woke_us);
}

/* A primary that has not held its lease since its start ceased to be one with its previous run. */
static void follow_tenure(const struct worker *w)
{
    if (timeline.count == 0) return;
    bool leads = timeline.leads;
    if (leads && w->map != NULL && note_get(NOTE_PROMOTED) == 0) note_first_tenure(w);
    if (leads == (note_get(NOTE_DEMOTED) == 0)) return;
    (void)timeline_former_tenure();
    int64_t end_us = timeline.led_us;
    if (end_us == 0 && w->shard.journal != NULL) end_us = journal_recovered_us(w->shard.journal);
    if (leads) note_set(NOTE_PROMOTED, steady_stamp_now());
    note_set(NOTE_DEMOTED, leads ? 0 : end_us > 0 ? end_us : 1);
}

/* Tracks when this node copies data, falls behind or holds the lease. */
static void follow_role(struct worker *w)
{
    static uint64_t copies_seen, lease_ms, read_ms;
    uint64_t now_ms = reactor_mono_ms(&w->shard.reactor);
    if (now_ms >= read_ms + SETTING_MS) {
        lease_ms = cluster_group_settings_copy().lease_ms;
        read_ms = now_ms;
    }
    bool copying, replica = role_is_replica(), is_current = flow_is_current(now_ms, lease_ms);
    uint64_t copies = flow_copies(&copying);
    if (copying)
        note_set(NOTE_COPIED, INT64_MAX);
    else if (copies != copies_seen || note_get(NOTE_COPIED) == INT64_MAX)
        note_set(NOTE_COPIED, steady_stamp_now());
    follow_lag(now_ms, replica, copying || (replica && !is_current));
    if (!replica && is_current && w->map != NULL && w->map->nodes_count > 1)
        timeline.led_us = steady_stamp(w->shard.reactor.wall_us);
    timeline.has_lease = !replica && is_current;
    copies_seen = copies;
    follow_tenure(w);
}

void timeline_follow(struct worker *w)
{
    static struct {
        _Alignas(64) uint64_t version;
    } seen[SHARDS_MAX];
    if (w->index == 0 && !node_loading()) follow_role(w);
    if (likely(seen[w->index].version == w->map_version) || w->map == NULL) return;
    seen[w->index].version = w->map_version;
    (void)pthread_mutex_lock(&timeline.lock);
    bool other_cluster =
        memcmp(&timeline.cluster, &w->map->cluster_id, sizeof timeline.cluster) != 0;
    if (!w->map->unconfirmed && (other_cluster || w->map->version > timeline.version)) {
        timeline.cluster = w->map->cluster_id;
        timeline.version = w->map->version;
        note_map(w);
    }
    (void)pthread_mutex_unlock(&timeline.lock);
}

void timeline_enter_cluster(struct worker *w)
{
    (void)w;
    timeline.was_single = true;
}

void timeline_reply(const struct worker *w, struct reply *r, int64_t since_us)
{
    static uint8_t claims[SLOT_COUNT]; /* Guarded by timeline.lock. */
    struct buf text = {.tag = MEM_CLUSTER};
    if (!config.cluster_enabled) buf_addf(&text, "0 1 0-%u - -\n", SLOT_COUNT - 1);
    (void)pthread_mutex_lock(&timeline.lock);
    /* No map has been confirmed since the start, so report the one from the last run. */
    if (timeline.count == 0 && w->map != NULL && config.cluster_enabled) {
        find_claims(w->map, w->map->nodes[w->map_me].group, false, claims);
        buf_addf(&text, "0 0 ");
        describe(claims, &text);
        buf_add_byte(&text, '\n');
    }
    for (uint64_t i = timeline.count > ENTRIES_MAX ? timeline.count - ENTRIES_MAX : 0;
         i < timeline.count; i++) {
        const struct entry *e = &timeline.ring[i % ENTRIES_MAX];
        if (i + 1 < timeline.count && timeline.ring[(i + 1) % ENTRIES_MAX].us <= since_us) continue;
        buf_addf(&text, "%lld %llu %.*s\n", (long long)e->us, (unsigned long long)e->version,
                 (int)e->slots.len, (const char *)e->slots.data);
    }
    (void)pthread_mutex_unlock(&timeline.lock);
    reply_bulk(r, buf_bytes(&text));
    buf_free(&text);
}

int64_t timeline_led_until_us(void)
{
    /* The lease may have ended since worker 0 began its iteration. */
    bool leads = !config.cluster_enabled || (timeline.has_lease && flow_has_lease());
    return leads ? INT64_MAX : timeline.led_us;
}

int64_t timeline_async_until_us(void)
{
    return timeline.async_until_us;
}

int64_t timeline_whole_since_us(void)
{
    int64_t copied_us = note_get(NOTE_COPIED), since_us = timeline.whole_since_us;
    if (node.load.syncs || (config.cluster_enabled && since_us == 0)) return INT64_MAX;
    return copied_us > since_us ? copied_us : since_us;
}
