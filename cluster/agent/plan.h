/* cluster/agent/plan.h: the planner, which computes the next step towards the declared shape. It
 * is pure and keeps no state, so a new leader continues where the last one stopped, and any node
 * can show what will happen. The control thread calls it. */
#ifndef MOON_CLUSTER_AGENT_PLAN_H
#define MOON_CLUSTER_AGENT_PLAN_H

#include "cluster/agent/view.h"
#include "shard/base/limits.h"

/* Load affects the balancing only if the average group uses this percentage of a CPU. */
#define AGENT_LOAD_THAT_COUNTS 30

struct agent_step {
    enum agent_action action;
    struct agent_node *node;
    struct agent_group *group;  /* The group that is changed or that receives the slots. */
    struct agent_group *source; /* The group that gives up the slots. */
    uint32_t slots, min_isr;
    uint8_t mode;
    /* Why the step is taken, as static text such as "the group lacks a replica". */
    const char *reason;
};

struct agent_step agent_plan(const struct agent_view *v);
/* Computes the next step, using only the planner's rules for slots (plan_slots.c). */
struct agent_step agent_plan_slots(const struct agent_view *v);
/* Returns the step that gives a group the mode it should have, or AGENT_WAIT if it already has
 * it. */
struct agent_step agent_wanted_mode(const struct agent_view *v, struct agent_group *g);
bool agent_mode_is_possible(const struct agent_step *step);
/* Returns true if a group that no failover can recover may continue without its primary's data and
 * without an operator's consent, at the latest after the replace-after time. */
bool agent_may_revive(const struct agent_group *g);

/* ---- Describing a step and carrying it out (step.c). */

/* Appends a sentence that describes the step to an operator. */
void agent_step_describe(const struct agent_step *step, struct buf *out);
/* Changes the view as if the step had succeeded, so that the following steps can be shown. */
void agent_step_assume(struct agent_view *v, const struct agent_step *step);

/* The Raft entry that carries out a step. */
struct agent_entry {
    uint32_t type; /* 0 if the step is not carried out by a single entry. */
    union {
        struct topo_replica_add add;
        struct topo_replica_remove remove;
        struct topo_group_create create;
        struct topo_group_mode mode;
        struct topo_slot_assign assign;
        struct topo_mig_plan move;
    } body;
    struct topo_range ranges[TOPOLOGY_RANGES_MAX];
};
/* Builds the entry for a step. `fresh` is the id to use for a new group or migration. */
void agent_step_entry(const struct agent_view *v, const struct agent_step *step,
                      struct topo_id fresh, struct agent_entry *out);
/* Builds the entry for a slot move from the real sizes of the source's slots, skipping those that
 * do not fit into the target. Returns false if no useful move is possible. */
MUST_CHECK bool agent_step_weighed_entry(const struct agent_view *v, const struct agent_step *step,
                                         const uint64_t *slot_bytes, struct topo_id fresh,
                                         struct agent_entry *out);

#endif
