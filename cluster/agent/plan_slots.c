/* cluster/agent/plan_slots.c: the planner's rules for slots. They are pure, and the control thread
 * runs them. Groups first get an even share of the slots. Then slots move from a group whose data
 * size or load stands out to the lightest group.
 *
 * The planner knows only the average over a group's slots. It decides how many should move, and the
 * source then picks them by their real sizes (agent_step_weighed_entry()). So that no slots are
 * passed around for ever, a group that has taken load gives none away for an hour, and no group
 * goes below half of its share. */
#include "cluster/agent/plan.h"

#define MOVE_SLOTS_MAX 2048u
#define LOAD_SLOTS_MAX 512u
/* One more concurrent migration is allowed for every this many groups. */
#define GROUPS_PER_MOVE 8u
/* Data size affects the balancing only if the average group has at least this much. */
#define BYTES_THAT_COUNT (64 << 20)
/* Slots move for balance if the heaviest and lightest group differ by this fraction of the
 * average weight. */
#define OUTSTANDING 0.25
#define NOTICEABLE 0.05

#define NOTHING ((struct agent_step){.action = AGENT_WAIT})

/* The factors that turn slots, bytes and load into a group's weight. The weights of all groups
 * add up to 1. Bytes and load count only above their thresholds. */
struct scales {
    double per_slot, per_byte, per_load;
    double average;
    uint32_t share; /* The even share of slots per group, rounded down. */
    bool by_data;
};

static struct scales scales_of(const struct agent_view *v)
{
    double bytes = 0, load = 0;
    EACH_GROUP (g, v) {
        bytes += g->bytes_per_slot * g->slots;
        load += g->load_per_slot * g->slots;
    }
    double bytes_part = bytes >= (double)BYTES_THAT_COUNT * v->wanted ? 6 : 0;
    double load_part = load >= (double)AGENT_LOAD_THAT_COUNTS * v->wanted ? 3 : 0;
    double parts = 1 + bytes_part + load_part;
    return (struct scales){.per_slot = 1 / parts / SLOT_COUNT,
                           .per_byte = bytes_part > 0 ? bytes_part / parts / bytes : 0,
                           .per_load = load_part > 0 ? load_part / parts / load : 0,
                           .average = 1.0 / v->wanted,
                           .share = SLOT_COUNT / v->wanted,
                           .by_data = parts > 1};
}

static double slot_weight(const struct scales *s, const struct agent_group *g)
{
    return s->per_slot + g->bytes_per_slot * s->per_byte + g->load_per_slot * s->per_load;
}

static double weight(const struct scales *s, const struct agent_group *g)
{
    return slot_weight(s, g) * g->slots;
}

static uint32_t least(uint32_t a, uint32_t b)
{
    return a < b ? a : b;
}

static uint32_t whole_slots(double count)
{
    return count >= SLOT_COUNT ? SLOT_COUNT : count > 0 ? (uint32_t)count : 0;
}

static bool can_give(const struct agent_group *g)
{
    return g->slots > 0 && !g->moving && g->primary->fit && g->primary->in_sync &&
           g->isr >= g->min_isr;
}

static bool is_ready(const struct agent_group *g)
{
    return g->wanted && !g->moving && g->primary->fit && g->primary->in_sync &&
           g->synced == g->staying && g->isr >= g->min_isr;
}

/* Returns true if g may receive slots from `source`. Normally it must have all its copies and
 * its mode. There are two exceptions: unowned slots cannot wait, and the nodes that g lacks may
 * be those of a source that is being drained, which are free only afterwards. */
static bool can_take(const struct agent_view *v, struct agent_group *g,
                     const struct agent_group *source)
{
    if (!is_ready(g)) return false;
    return source == NULL || !source->wanted ||
           (g->synced >= agent_copies(v) && agent_wanted_mode(v, g).action == AGENT_WAIT);
}

/* Returns the step that raises the target's durability mode to that of the source, or AGENT_WAIT if
 * none is needed. Moved slots must either get the declared mode or keep their durability. */
static struct agent_step raise_mode(const struct agent_view *v, const struct agent_group *source,
                                    struct agent_group *target)
{
    if (target->mode == v->shape.mode && target->min_isr == v->shape.min_in_sync) return NOTHING;
    if (target->mode >= source->mode && target->min_isr >= source->min_isr) return NOTHING;
    return (struct agent_step){.action = AGENT_SET_MODE,
                               .group = target,
                               .mode = source->mode > target->mode ? source->mode : target->mode,
                               .min_isr = source->min_isr > target->min_isr ? source->min_isr
                                                                            : target->min_isr,
                               .reason = "the slots that it will get have this mode"};
}

/* Returns how many of the source's slots fit into the free memory of every member of the target. */
static uint32_t slots_that_fit(const struct agent_view *v, const struct agent_group *source,
                               struct agent_group *target)
{
    struct agent_step raise = raise_mode(v, source, target);
    uint32_t count = source->slots;
    if (raise.action != AGENT_WAIT && !agent_mode_is_possible(&raise)) return 0;
    EACH_MEMBER_OF (m, target) {
        if (source->bytes_per_slot > 0 && !m->gone)
            count = least(count, whole_slots((double)m->room_bytes / source->bytes_per_slot));
    }
    return count;
}

/* Returns the lightest group that can receive slots and has fewer than `below` slots, or NULL. */
static struct agent_group *lightest_target(const struct agent_view *v, const struct scales *s,
                                           const struct agent_group *source, uint32_t below)
{
    struct agent_group *best = NULL;
    EACH_GROUP (g, v) {
        if (g == source || g->slots >= below || (best != NULL && weight(s, g) >= weight(s, best)))
            continue;
        if (can_take(v, g, source) && (source == NULL || slots_that_fit(v, source, g) > 0))
            best = g;
    }
    return best;
}

static struct agent_step move(const struct agent_view *v, struct agent_group *source,
                              struct agent_group *target, uint32_t slots, const char *reason)
{
    struct agent_step raise = raise_mode(v, source, target);
    slots = least(least(slots, MOVE_SLOTS_MAX), slots_that_fit(v, source, target));
    if (slots == 0) return NOTHING;
    if (raise.action != AGENT_WAIT) return raise;
    return (struct agent_step){.action = AGENT_MOVE_SLOTS,
                               .source = source,
                               .group = target,
                               .slots = slots,
                               .reason = reason};
}

static struct agent_step assign_unowned(const struct agent_view *v, const struct scales *s)
{
    struct agent_group *target = lightest_target(v, s, NULL, s->share);
    if (target == NULL && v->unowned_slots < v->wanted)
        target = lightest_target(v, s, NULL, s->share + 1);
    if (target == NULL) return NOTHING;
    uint32_t count =
        least(v->unowned_slots, target->slots < s->share ? s->share - target->slots : 1);
    return (struct agent_step){.action = AGENT_ASSIGN_SLOTS,
                               .group = target,
                               .slots = count,
                               .reason = "they have no owner"};
}

/* Returns true if all wanted groups are ready to receive slots. A group with too few nodes for its
 * min-in-sync is ignored, because it may be waiting for the nodes of the group that is being
 * drained. */
static bool all_are_ready(const struct agent_view *v)
{
    EACH_GROUP (g, v) {
        if (g->wanted && g->staying >= g->min_isr && !is_ready(g)) return false;
    }
    return true;
}

static struct agent_step drain(const struct agent_view *v, const struct scales *s,
                               struct agent_group *source)
{
    static const char reason[] = "the cluster shrinks";
    uint32_t ceiling = (SLOT_COUNT + v->wanted - 1) / v->wanted;
    struct agent_group *target = lightest_target(v, s, source, ceiling);
    if (target != NULL) return move(v, source, target, ceiling - target->slots, reason);
    /* The groups below their share cannot take any slots, so others take more than their share. */
    target = all_are_ready(v) ? lightest_target(v, s, source, SLOT_COUNT) : NULL;
    return target != NULL ? move(v, source, target, LOAD_SLOTS_MAX, reason) : NOTHING;
}

/* Returns how many slots must move for the two groups to weigh the same. */
static uint32_t slots_to_level(const struct scales *s, const struct agent_group *source,
                               const struct agent_group *target)
{
    return whole_slots((weight(s, source) - weight(s, target)) / 2 / slot_weight(s, source));
}

static struct agent_step even_out(const struct agent_view *v, const struct scales *s,
                                  struct agent_group *source)
{
    /* A group that is within 1% of its even share of slots is not worth a migration. */
    struct agent_group *target = lightest_target(v, s, source, s->share - s->share / 100);
    if (target == NULL || source->slots <= s->share) return NOTHING;
    uint32_t count = least(source->slots - s->share, s->share - target->slots);
    if (s->by_data && target->slots >= s->share / 2) {
        if (source->rests) return NOTHING;
        if (weight(s, source) - weight(s, target) < NOTICEABLE * s->average) return NOTHING;
        count = least(count, slots_to_level(s, source, target));
    }
    return move(v, source, target, count, "the target has less than its share");
}

static struct agent_step shed_load(const struct agent_view *v, const struct scales *s,
                                   struct agent_group *source)
{
    struct agent_group *target = lightest_target(v, s, source, 2 * s->share);
    if (target == NULL || source->rests || source->slots <= s->share / 2 ||
        weight(s, source) - weight(s, target) < OUTSTANDING * s->average)
        return NOTHING;
    uint32_t count = least(least(slots_to_level(s, source, target), source->slots - s->share / 2),
                           LOAD_SLOTS_MAX);
    struct agent_step step = move(v, source, target, count, "the source has far more data or load");
    /* Skip the move if it first needs a change of the target's mode. Balancing load does not
     * justify that. */
    if (step.action != AGENT_MOVE_SLOTS) return NOTHING;
    step.action = AGENT_MOVE_LOAD;
    return step;
}

/* Returns the heaviest wanted group that can give away slots and has more than `above` slots, or
 * NULL. */
static struct agent_group *heaviest_source(const struct agent_view *v, const struct scales *s,
                                           uint32_t above, bool for_load)
{
    struct agent_group *best = NULL;
    EACH_GROUP (g, v) {
        if (g->wanted && g->slots > above && can_give(g) && (!for_load || !g->keeps_slots) &&
            (best == NULL || weight(s, g) > weight(s, best)))
            best = g;
    }
    return best;
}

struct agent_step agent_plan_slots(const struct agent_view *v)
{
    uint32_t moving = 0;
    if (v->wanted == 0) return NOTHING;
    struct scales s = scales_of(v);
    if (v->unowned_slots > 0) return v->shape.primaries != 0 ? assign_unowned(v, &s) : NOTHING;
    EACH_NODE (n, v) {
        /* Do not balance while a backup is being restored, because a restore fills the groups
         * unevenly. */
        if (agent_says(n, VITALS_RESTORING)) return NOTHING;
    }
    EACH_GROUP (g, v) {
        moving += g->moving;
    }
    if (moving / 2 > v->wanted / GROUPS_PER_MOVE) return NOTHING;
    EACH_GROUP (g, v) {
        struct agent_step step = !g->wanted && can_give(g) ? drain(v, &s, g) : NOTHING;
        if (step.action != AGENT_WAIT) return step;
    }
    if (v->serving > v->wanted) return NOTHING;
    struct agent_group *source = heaviest_source(v, &s, s.share, false);
    struct agent_step step = source != NULL ? even_out(v, &s, source) : NOTHING;
    if (step.action != AGENT_WAIT || !s.by_data || moving > 0) return step;
    source = heaviest_source(v, &s, s.share / 2, true);
    return source != NULL ? shed_load(v, &s, source) : NOTHING;
}
