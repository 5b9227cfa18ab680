/* node/cluster/catalog/tags_placed.c: the agent's record of what it has placed, in the Raft log. Worker 0 of
 * each primary moves its own slots to where the record wants them. */
#include <stdio.h>

#include "node/cluster/catalog/tags.h"
#include "node/cluster/placement/crowding.h"
#include "node/data/persistence/saving.h"
#include "shard/base/minmax.h"

#define MOVE_MS 60000u /* After this long an operator's or the planner's own moves stand. */
#define RETRY_MS 200u
#define ADDED_SHARE 4u /* What is placed may grow this many times before it is spread again. */

bool placed__read(const struct def *d, struct placed *out)
{
    if (!bytes_begins(def_word(d, 0), "=") || def_word(d, 1).len != sizeof *out) return false;
    memcpy(out, d->words[1].data, sizeof *out);
    return out->means.name.len <= RULE_BYTES_MAX && out->means.slots_count <= MEANS_SLOTS_MAX &&
           out->means.rules_len <= sizeof out->means.rules;
}

void placed__put(struct plan *p, const struct placed *e)
{
    uint8_t name[1 + RULE_BYTES_MAX] = {'='};
    memcpy(name + 1, e->means.name.data, e->means.name.len);
    const struct bytes words[] = {bytes_view(name, 1 + e->means.name.len),
                                  bytes_view(e, sizeof *e)};
    plan__put(p, DEF_TAGS, words, 2);
}

uint32_t placed__mark(uint16_t group)
{
    uint32_t mark = 0;
    if (group != SLOTMAP_NONE) memcpy(&mark, &worker_self()->map->groups[group].id, sizeof mark);
    return mark;
}

static uint16_t group_with(uint32_t mark)
{
    const struct slotmap *m = worker_self()->map;
    for (uint16_t g = 0; g < m->groups_count; g++)
        if (placed__mark(g) == mark && m->groups[g].slots_count > 0) return g;
    return SLOTMAP_NONE;
}

uint16_t placed__own_group(void)
{
    const struct worker *w = worker_self();
    return cluster_is_primary(w) ? w->map->nodes[w->map_me].group : SLOTMAP_NONE;
}

uint64_t placed__age_ms(const struct placed *e)
{
    uint64_t now_ms = (uint64_t)clock_wall_us(&clock_real) / 1000;
    return now_ms > e->at_ms ? now_ms - e->at_ms : e->at_ms - now_ms; /* Clocks may differ. */
}

bool placed__is_moving(const struct placed *e)
{
    return placed__age_ms(e) < MOVE_MS;
}

bool placed__has_rules(const struct placed *e, const struct tags *s)
{
    for (struct bytes rest = means_rules(&e->means); rest.len > 0;)
        if (tag_rules_find(&s->active, tag_rules_next(&rest)).reach < SLOT_COUNT) return false;
    return true;
}

struct db_slot_stats placed__added_max(void)
{
    struct db_slot_stats limit = crowding_limit();
    return (struct db_slot_stats){limit.keys / ADDED_SHARE, limit.bytes / ADDED_SHARE};
}

/* No slot gets a weaker mode, and no group far more than its share of the slots. */
void placed__choose_target(struct placed *e)
{
    const struct slotmap *m = worker_self()->map;
    uint32_t best = 0, groups = 0;
    for (uint32_t g = 0; g < m->groups_count; g++)
        groups += m->groups[g].slots_count > 0;
    for (uint32_t i = 0; i < e->means.slots_count; i++) {
        uint16_t g = m->group_of[e->means.slots[i]];
        if (g == SLOTMAP_NONE) continue;
        bool has_room = m->groups[g].slots_count * groups < SLOT_COUNT + SLOT_COUNT / 4;
        uint32_t score = (m->groups[g].mode * 2u + has_room) * 2 * MEANS_SLOTS_MAX;
        for (uint32_t j = 0; j < e->means.slots_count; j++)
            score += m->group_of[e->means.slots[j]] == g;
        if (score > best) e->target = placed__mark(g);
        best = score > best ? score : best;
    }
}

uint32_t placed__leaving(const struct placed *e, uint16_t slots[MEANS_SLOTS_MAX], uint16_t *to)
{
    const struct slotmap *m = worker_self()->map;
    uint16_t own = placed__own_group();
    uint32_t count = 0;
    if (own == SLOTMAP_NONE || (e->is_lifted && e->target != placed__mark(own))) return 0;
    for (uint32_t i = 0; i < e->means.slots_count; i++) {
        if (m->group_of[e->means.slots[i] % SLOT_COUNT] != own) continue;
        uint16_t group = group_with(e->is_lifted ? e->homes[i] : e->target);
        if (group == own || group == SLOTMAP_NONE || (count > 0 && group != *to)) continue;
        slots[count++] = e->means.slots[i];
        *to = group;
    }
    return count < m->groups[own].slots_count ? count : 0;
}

bool placed__are_heavy(const uint16_t *slots, uint32_t count)
{
    struct db_slot_stats size = {0};
    for (uint32_t i = 0; i < count; i++)
        crowding_add_slot(&size, slots[i]);
    return size.bytes > placed__added_max().bytes;
}

void placed__move_slots(const struct tags *s)
{
    static uint64_t again_ms;
    uint16_t slots[MEANS_SLOTS_MAX], to;
    struct placed e;
    EACH_PLACED (d, &e, catalog__wanted) {
        uint32_t count = placed__is_moving(&e) ? placed__leaving(&e, slots, &to) : 0;
        if (count == 0 ||
            (!e.is_lifted && (!placed__has_rules(&e, s) || placed__are_heavy(slots, count))))
            continue;
        catalog__wake_in(RETRY_MS);
        /* A move would wait for a running checkpoint or dump, while its target evicts nothing. */
        if (catalog__now_ms() < again_ms || tags__are_hindered() || saving_now() != NULL) return;
        again_ms = catalog__now_ms() + max_u64(RETRY_MS, placed__age_ms(&e) / 4);
        placement_move_slots(worker_self(), slots, count, to);
        return;
    }
}

/* ---- What CLUSTER TAGRULES LIST shows */

static const char *state_of(const struct placed *e, const struct tags *s)
{
    const struct slotmap *m = worker_self()->map;
    if (e->is_lifted) return "undone";
    if (!placed__has_rules(e, s))
        return s->change.phase != PLACEMENT_IDLE ? "being placed" : "refused or removed";
    for (uint32_t i = 1; i < e->means.slots_count; i++)
        if (m->group_of[e->means.slots[i] % SLOT_COUNT] !=
            m->group_of[e->means.slots[0] % SLOT_COUNT])
            return placed__is_moving(e) ? "being placed" : "apart";
    return "placed";
}

void placed__reply(struct reply *r, const struct defs *list, const struct tags *s)
{
    const struct slotmap *m = worker_self()->map;
    struct placed e;
    int64_t count = 0;
    reply_bulk_text(r, "placed");
    struct reply_later later = reply_later(r, '*');
    EACH_PLACED (d, &e, list) {
        uint16_t group = e.is_lifted ? SLOTMAP_NONE : group_with(e.target);
        char node_text[300] = "";
        if (group != SLOTMAP_NONE) {
            const struct topo_node_info *n = &m->nodes[m->groups[group].primary].info;
            (void)snprintf(node_text, sizeof node_text, "%.*s:%u", (int)n->ip.len,
                           (const char *)n->ip.data, n->port != 0 ? n->port : n->tls_port);
        }
        reply_map(r, 7);
        reply_pair(r, "key", rule_bytes(&e.means.name));
        reply_pair(r, "state", bytes_of(state_of(&e, s)));
        reply_pair(r, "rules", means_rules(&e.means));
        reply_pair_u64(r, "slots", e.means.slots_count);
        reply_pair(r, "node", bytes_of(node_text));
        reply_pair_u64(r, "crossed-per-minute", e.means.per_minute);
        reply_pair_u64(r, "microseconds-each", e.means.spent_us);
        count++;
    }
    reply_later_done(r, later, count);
}
