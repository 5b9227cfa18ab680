/* cluster/agent/view.h: the planner's view of the cluster, built from the topology and from each
 * node's liveness and vitals. The functions are pure; the control thread calls them. */
#ifndef MOON_CLUSTER_AGENT_VIEW_H
#define MOON_CLUSTER_AGENT_VIEW_H

#include "cluster/agent/items.h"
#include "cluster/membership/place.h"

struct agent_group;

struct agent_node {
    const struct topo_node *topo;
    /* The vitals (load and health figures) of the node's current incarnation, or NULL. */
    const struct node_vitals *vitals;
    struct place place;
    struct agent_group *group; /* NULL if the node is in no group. */
    /* If this node is silent: a newer node with the same host and port, or NULL. */
    struct agent_node *successor;
    /* If this node has the host and port of a silent primary: that primary's group, for which the
     * node is reserved. */
    const struct agent_group *kept_for;
    uint8_t standing; /* The node's enum topo_standing in the topology. */
    bool in_sync;     /* The node is in the in-sync set in its current incarnation. */
    bool alive;
    bool fit; /* The node is alive, has loaded its data, and reports no fault. */
    /* The node counts as lost for good: it has a successor, or it is down and is either leaving
     * or has been silent for the shape's replace-after time. */
    bool gone;
    bool overdue; /* The node has been silent for the shape's replace-after time. */
    bool leaving, witness;
    /* The node must stay in its group, because only it has changes that a CDC slot needs. */
    bool kept_for_consumer;
    uint64_t room_bytes;     /* The memory that the node has free below 90% of its maxmemory. */
    struct agent_node *next; /* The next member of the same group. */
};

struct agent_group {
    struct topo_id id;
    struct agent_node *primary; /* NULL if the group has been dissolved. */
    uint32_t slots, min_isr;
    uint8_t mode;
    double bytes_per_slot, load_per_slot; /* The load is in percent of one CPU. */
    bool moving;                          /* Slots are migrating to or from the group. */
    /* The group has taken load from another group within the last hour, so it gives none away. */
    bool rests;
    /* The group's primary has found that moving slots would not improve the balance. */
    bool keeps_slots;
    /* agent_view_count() derives the remaining fields. */
    struct agent_node *first;
    uint32_t members, leaving, lost;
    /* `staying` counts the members for which agent_stays() holds, and `synced` those of them
     * that are alive and in sync. */
    uint32_t staying, synced;
    uint32_t isr;
    bool wanted; /* The group is one of those that the shape asks for. */
};

struct agent_view {
    const struct topology *topology;
    /* The declared shape. Without one, `replicas` is the most common count in the cluster. */
    struct agent_shape shape;
    bool has_shape;
    struct agent_node *nodes; /* In the same order as in the topology. */
    struct agent_group *groups;
    uint32_t nodes_count, groups_count, groups_room;
    /* The number of groups that own slots, and the number that the shape asks for. */
    uint32_t serving, wanted;
    uint32_t unowned_slots;
    bool several_zones, several_machines;
    bool roles_are_new; /* See agent_senses. */
};
#define EACH_NODE(n, v)                                                                            \
    for (struct agent_node *n = (v)->nodes; n < (v)->nodes + (v)->nodes_count; n++)
#define EACH_GROUP(g, v)                                                                           \
    for (struct agent_group *g = (v)->groups; g < (v)->groups + (v)->groups_count; g++)
#define EACH_MEMBER_OF(n, g) for (struct agent_node *n = (g)->first; n != NULL; n = n->next)

struct agent_senses {
    struct sighting (*look)(void *ctx, struct topo_id node);
    void *ctx;
    uint64_t now_us;                 /* The wall-clock time. */
    const struct agent_shape *shape; /* A shape to try instead of the declared one, or NULL. */
    /* A promotion that the agent did not ask for is so recent that it should not be undone. */
    bool roles_are_new;
};

/* Builds a view. It points into the topology and the vitals, and must be freed before either
 * changes. */
void agent_view_build(struct agent_view *v, const struct topology *t,
                      const struct agent_senses *senses);
void agent_view_free(struct agent_view *v);
/* Recomputes the derived fields after the view was changed. */
void agent_view_count(struct agent_view *v);
/* Returns NULL for an unknown id. */
struct agent_node *agent_view_node(const struct agent_view *v, struct topo_id id);

static inline bool agent_stays(const struct agent_node *n)
{
    return !n->gone && !n->leaving && !n->witness;
}
/* Returns true if the node is alive and its vitals have one of these flags. */
static inline bool agent_says(const struct agent_node *n, uint32_t flags)
{
    return n->alive && n->vitals != NULL && (n->vitals->flags & flags) != 0;
}
/* Returns true if the group's slots are unserved and no failover will change that: its primary is
 * down, and no live member has all acknowledged writes. */
bool agent_is_stranded(const struct agent_group *g);
/* Returns true for a lone node with keys but no slots. They would reappear if it got slots. */
bool agent_has_leftovers(const struct agent_group *g);
/* Returns the group's live replica with the most data, or NULL. */
struct agent_node *agent_fullest_replica(const struct agent_group *g);
static inline uint32_t agent_copies(const struct agent_view *v)
{
    return v->shape.replicas + 1;
}

/* A node's address for messages: its host name or IP address, and its port. */
struct agent_address {
    char text[280];
};
struct agent_address agent_address_of(const struct topo_node_info *info);

#endif
