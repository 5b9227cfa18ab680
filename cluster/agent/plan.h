/* cluster/agent/plan.h: the next step towards the declared shape. The planner is pure and remembers nothing, so every leader
 * goes on where the last one stopped, and every node can show what will happen. */
#ifndef MOON_CLUSTER_AGENT_PLAN_H
#define MOON_CLUSTER_AGENT_PLAN_H

#include "cluster/agent/view.h"
#include "shard/base/limits.h"

struct agent_step {
    enum agent_action action;
    struct agent_node *node;
    struct agent_group *group;  /* that is changed, or that gets the slots */
    struct agent_group *source; /* of the slots */
    uint32_t slots, min_isr;
    uint8_t mode;
    const char *reason; /* a static clause, such as "its group lacks a replica" */
};

struct agent_step agent_plan(const struct agent_view *v);
/* The part of the plan that concerns slots. */
struct agent_step agent_plan_slots(const struct agent_view *v);
/* The mode that a group should have; a step of AGENT_WAIT if it has it. */
struct agent_step agent_wanted_mode(const struct agent_view *v, struct agent_group *g);
bool agent_mode_is_possible(const struct agent_step *step);

/* ---- step.c */

/* Appends a sentence for people. */
void agent_step_describe(const struct agent_step *step, struct buf *out);
/* Changes the view as if the step had ended well, to show the steps after it. */
void agent_step_assume(struct agent_view *v, const struct agent_step *step);

/* The entry that carries a step out. */
struct agent_entry {
    uint32_t type; /* 0: the step is no single entry */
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
/* `fresh` names a new group or migration. */
void agent_step_entry(const struct agent_view *v, const struct agent_step *step,
                      struct topo_id fresh, struct agent_entry *out);

#endif
