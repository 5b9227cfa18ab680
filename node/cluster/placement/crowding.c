/* node/cluster/placement/crowding.c: measures each shard's slots on its own thread (crowding.h). */
#include "node/cluster/placement/crowding.h"

#include <inttypes.h>

#include "node/cluster/member/sizes.h"
#include "node/cluster/placement/placement_priv.h"
#include "node/core/conn_memory.h"
#include "shard/base/memory/budget.h"
#include "shard/base/minmax.h"
#include "shard/db/cold.h"
#include "shard/db/reserved.h"
#include "shard/exec/evict.h"

/* The agent's limits. What is below them can be spread again in a few seconds. */
#define KEYS_MAX 200000u
#define BYTES_MAX (128u << 20)
#define MEMORY_SHARE 8u
#define SHORT_MEMORY_SHARE 64u /* On a node that is three quarters full, and has evicted nothing. */
#define GROWTH_SHARE 32u
#define CROWD_KEYS_MIN 16u /* Spreading fewer keys would hardly help. */
#define UNBALANCING_KEYS_MIN 10000u
#define KEYS_LOOKED_AT 32u

static atomic_bool is_on;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct measure {
    _Alignas(64) uint64_t due_bytes; /* Only the shard's worker uses this field and the next. */
    int64_t due_grown; /* Below this db_grown_bytes(), which is cheaper to read, nothing is due. */
    struct db_slot_stats average;
    struct crowd crowd;
    bool is_done;
} measures[SHARDS_MAX];

static uint64_t memory_limit(void)
{
    return node.shared.maxmemory != 0         ? node.shared.maxmemory
           : memory_budget.process_bytes != 0 ? memory_budget.process_bytes
                                              : machine_memory_bytes();
}

struct db_slot_stats crowding_limit(void)
{
    uint64_t limit = memory_limit();
    bool is_short = !shard_node_is_full_cache(&node.workers[0]->shard) &&
                    db_tier(node.workers[0]->shard.ks) == NULL &&
                    budget_use().lasting > limit / 4 * 3;
    return (struct db_slot_stats){
        KEYS_MAX, min_u64(BYTES_MAX, limit / (is_short ? SHORT_MEMORY_SHARE : MEMORY_SHARE))};
}

static void add_excess(struct db_slot_stats *sum, uint16_t slot, struct db_slot_stats average)
{
    struct db_slot_stats size = sizes_of(slot);
    sum->keys += size.keys - min_u64(size.keys, average.keys);
    sum->bytes += size.bytes - min_u64(size.bytes, average.bytes);
}

void crowding_add_slot(struct db_slot_stats *sum, uint16_t slot)
{
    (void)pthread_mutex_lock(&lock);
    add_excess(sum, slot, measures[slot_shard(slot, node.shards)].average);
    (void)pthread_mutex_unlock(&lock);
}

struct look {
    uint16_t slot;
    uint32_t keys,
        votes; /* A vote of the majority, in which most keys of a slot name their rule. */
    struct rule_text rule;
    bool has_parcels;
};

static void look_for_parcel(void *look, struct record *r)
{
    ((struct look *)look)->has_parcels |= key_is_parcel(RESERVED_DB, record_key(r));
}

static void look_at_key(void *look, struct record *r)
{
    struct look *l = look;
    struct bytes rule = tag_rules_match(slot_rules(), record_key(r)).rule.text;
    if (slot_of_key(record_key(r)) != l->slot) return;
    l->keys++;
    if (l->votes == 0) l->rule = rule_text_of(rule);
    l->votes = bytes_equal(rule, rule_bytes(&l->rule)) ? l->votes + 1 : l->votes - 1;
}

static struct rule_text rule_of_slot(const struct keyspace *ks, uint16_t slot)
{
    struct look l = {.slot = slot};
    /* The parcels of a change fill a slot for a moment, which is no fault of its keys' rule. */
    if (db_count(ks, RESERVED_DB) > 0) db_slot_each(ks, RESERVED_DB, slot, look_for_parcel, &l);
    for (uint32_t db = 0; db < config.databases && !l.has_parcels; db++) {
        uint64_t cursor = db_scan_from_slot(slot);
        for (uint32_t n = 0, enough = l.keys + KEYS_LOOKED_AT; n < 1000 && l.keys < enough; n++)
            if (db_count(ks, (uint8_t)db) == 0 ||
                (cursor = db_scan(ks, (uint8_t)db, cursor, look_at_key, &l)) == 0 ||
                db_scan_slot(cursor) != slot)
                break;
    }
    return l.rule;
}

static struct crowd find_crowd(const struct worker *w, struct db_slot_stats average)
{
    struct crowd worst = {.unbalances = false};
    const struct db_slot_stats limit = crowding_limit();
    uint64_t keys = max_u64(cluster_keys() / 2, UNBALANCING_KEYS_MIN), bytes = memory_limit() / 4;
    for (uint32_t slot = 0; slot < SLOT_COUNT && slot_rules()->len > 0; slot++) {
        if (slot_shard((uint16_t)slot, node.shards) != w->index) continue;
        struct crowd c = {.unbalances = false};
        add_excess(&c.size, (uint16_t)slot, average);
        c.unbalances = c.size.keys > keys || c.size.bytes > bytes;
        if (c.size.keys < CROWD_KEYS_MIN || c.size.bytes <= worst.size.bytes ||
            !(c.unbalances || crowding_exceeds(c.size, limit)))
            continue;
        c.rule = rule_of_slot(w->shard.ks, (uint16_t)slot);
        if (c.rule.len > 0) worst = c;
    }
    return worst;
}

void crowding__measure(struct worker *w, int64_t now_ms)
{
    struct measure m = {.is_done = is_on && !node_loading() && w->map != NULL};
    uint16_t group = m.is_done ? w->map->nodes[w->map_me].group : SLOTMAP_NONE;
    (void)now_ms;
    m.due_bytes = UINT64_MAX;
    if (group != SLOTMAP_NONE) {
        uint64_t slots = w->map->groups[group].slots_count / node.shards + 1;
        struct db_slot_stats total = sizes_update(w);
        m.average = (struct db_slot_stats){total.keys / slots, total.bytes / slots};
        m.due_bytes = db_data_bytes(w->shard.ks) + memory_limit() / GROWTH_SHARE;
        m.crowd = find_crowd(w, m.average);
    }
    (void)pthread_mutex_lock(&lock);
    measures[w->index] = m;
    (void)pthread_mutex_unlock(&lock);
    if (group != SLOTMAP_NONE) placement_wake();
}

void crowding__follow_growth(struct worker *w)
{
    struct measure *m = &measures[w->index];
    if (!is_on || db_grown_bytes(w->shard.ks) < m->due_grown) return;
    uint64_t bytes = db_data_bytes(w->shard.ks);
    if (bytes >= m->due_bytes)
        crowding__measure(w, 0);
    else
        m->due_grown =
            db_grown_bytes(w->shard.ks) + (int64_t)min_u64(m->due_bytes - bytes, BYTES_MAX);
}

bool crowding_watch(bool on)
{
    bool is_done = on;
    is_on = on;
    if (on) module_use(MODULE_placement);
    (void)pthread_mutex_lock(&lock);
    for (uint32_t i = 0; i < node.shards; i++)
        is_done &= measures[i].is_done;
    (void)pthread_mutex_unlock(&lock);
    return is_done;
}

struct crowd crowding_worst(void)
{
    struct crowd worst = {.unbalances = false};
    (void)pthread_mutex_lock(&lock);
    for (uint32_t i = 0; i < node.shards; i++)
        if (measures[i].crowd.size.bytes > worst.size.bytes) worst = measures[i].crowd;
    (void)pthread_mutex_unlock(&lock);
    return worst;
}

/* The rule is quoted for a shell. */
void crowding__show(struct buf *info)
{
    struct crowd c = crowding_worst();
    if (!c.unbalances) return;
    buf_addf(info, "tag_rule_crowded:'");
    for (size_t i = 0; i < c.rule.len; i++)
        buf_addf(info, c.rule.data[i] == '\'' ? "'\\'%c" : "%c", c.rule.data[i]);
    buf_addf(info,
             "'\r\ntag_rule_crowded_keys:%" PRIu64 "\r\ntag_rule_crowded_bytes:%" PRIu64 "\r\n",
             c.size.keys, c.size.bytes);
}
