/* node/data/replication/group/plan.c: chooses between a partial resync, a repair (copying only the slots
 * that differ) and a full sync by comparing per-slot offsets (see plan.h). Worker 0 calls these
 * pure functions. */
#include "node/data/replication/group/plan.h"

/* If more slots than this differ, a full sync is used: one flush is faster than deleting their keys
 * slot by slot. */
#define REPAIR_SLOTS_MAX (SLOT_COUNT / 4 * 3)

static bool same_stream(const struct flow_position *a, const struct flow_position *b)
{
    return a->stream != 0 && a->stream == b->stream && a->flows == b->flows;
}

/* Adds the slots that changed after `base` to `slots`. Returns false if there was also a change
 * not confined to one slot, or if `c` has not reached `base`. */
static bool add_changed(const struct flow_changes *c, const struct flow_position *base,
                        struct flow_slots *slots)
{
    assert(base->flows > 0 && base->flows <= SHARDS_MAX);
    for (uint32_t i = 0; i < base->flows; i++)
        if (c->wide[i] > base->offset[i] || c->at.offset[i] < base->offset[i]) return false;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (c->slot[slot] > base->offset[slot_shard((uint16_t)slot, (uint32_t)base->flows)])
            flow_slots_add(slots, slot);
    return true;
}

void flow_plan_have(const struct flow_changes *replica, const struct flow_offer *offer,
                    struct flow_have *out)
{
    *out = (struct flow_have){.base = replica->at};
    bool forked = same_stream(&replica->at, &offer->fork);
    bool current = replica->at.stream != 0 && replica->at.stream == offer->stream;
    for (uint32_t i = 0; forked && i < out->base.flows; i++)
        if (offer->fork.offset[i] < out->base.offset[i])
            out->base.offset[i] = offer->fork.offset[i];
    if (!(forked || current) || !add_changed(replica, &out->base, &out->differ))
        *out = (struct flow_have){.base.stream = 0};
}

/* Sets the plan's start and slots. Returns false if none of the replica's data can be reused. */
static bool find_start(const struct flow_changes *now, const struct flow_changes *fork,
                       const uint64_t *oldest, const struct flow_have *have, struct flow_plan *out)
{
    struct flow_position from = have->base;
    if (same_stream(&from, &fork->at)) {
        if (!add_changed(fork, &from, &out->slots)) return false;
        from = now->at;
        for (uint32_t i = 0; i < from.flows; i++)
            from.offset[i] = FLOW_BEGIN;
    }
    if (!same_stream(&from, &now->at)) return false;
    for (uint32_t i = 0; i < from.flows; i++)
        if (from.offset[i] < oldest[i] || from.offset[i] > now->at.offset[i])
            return add_changed(now, &from, &out->slots);
    out->start = from;
    return true;
}

void flow_plan_make(const struct flow_changes *now, const struct flow_changes *fork,
                    const uint64_t *oldest, const struct flow_have *have, struct flow_plan *out)
{
    assert(now->at.stream != 0 && now->at.flows > 0);
    *out = (struct flow_plan){.start = now->at, .slots = have->differ};
    memcpy(out->cut, now->at.offset, sizeof out->cut);
    bool usable = find_start(now, fork, oldest, have, out);
    uint32_t count = flow_slots_count(&out->slots);
    out->kind = count == 0 ? FLOW_CONTINUE : FLOW_REPAIR;
    if (usable && count <= REPAIR_SLOTS_MAX) return;
    out->kind = FLOW_FULL;
    out->start = now->at;
    memset(&out->slots, 0xff, sizeof out->slots);
}
