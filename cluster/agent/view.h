/* cluster/agent/view.h: the cluster as the planner sees it, built from the topology and from what is known of each node.
 * These functions are pure. */
#ifndef MOON_CLUSTER_AGENT_VIEW_H
#define MOON_CLUSTER_AGENT_VIEW_H

#include "cluster/agent/items.h"
#include "cluster/membership/place.h"

struct agent_group;

struct agent_node {
    const struct topo_node *topo;
    const struct node_vitals *vitals; /* of its present incarnation; NULL: not known */
    struct place place;
    struct agent_group *group;    /* NULL: none */
    struct agent_node *successor; /* a newer node under the name of this silent one; NULL: none */
    uint8_t standing;             /* enum topo_standing, as the topology has it */
    bool in_sync;                 /* in its present incarnation */
    bool alive;
    bool fit;  /* it is alive, has loaded its data, and reports no fault */
    bool gone; /* it has a successor, or has been silent for replace-after */
    bool leaving, witness;
    uint64_t room_bytes;     /* below nine tenths of its maxmemory */
    struct agent_node *next; /* member of its group */
};

struct agent_group {
    struct topo_id id;
    struct agent_node *primary; /* NULL: the group has ended */
    uint32_t slots, min_isr;
    uint8_t mode;
    double bytes_per_slot, load_per_slot; /* the load is in percent of a CPU */
    bool moving;                          /* slots are on their way to or from it */
    bool rests;                           /* it has lately taken load from another group */
    /* agent_view_count() derives the rest. */
    struct agent_node *first;
    uint32_t members, leaving, lost;
    uint32_t staying,
        synced; /* members that neither leave nor are gone; those of them that are alive and in sync */
    uint32_t isr;
    bool wanted; /* it is one of the groups that the shape asks for */
};

struct agent_view {
    const struct topology *topology;
    /* Without a shape item, this is the shape that most of the cluster has. */
    struct agent_shape shape;
    bool has_shape;
    struct agent_node *nodes; /* in the order of the topology */
    struct agent_group *groups;
    uint32_t nodes_count, groups_count, groups_room;
    uint32_t serving, wanted; /* groups with slots; groups that are wanted */
    uint32_t unowned_slots;
    bool several_zones, several_machines;
};
#define EACH_NODE(n, v)                                                                            \
    for (struct agent_node *n = (v)->nodes; n < (v)->nodes + (v)->nodes_count; n++)
#define EACH_GROUP(g, v)                                                                           \
    for (struct agent_group *g = (v)->groups; g < (v)->groups + (v)->groups_count; g++)
#define EACH_MEMBER_OF(n, g) for (struct agent_node *n = (g)->first; n != NULL; n = n->next)

struct agent_senses {
    struct sighting (*look)(void *ctx, struct topo_id node);
    void *ctx;
    uint64_t now_us;                 /* of the wall clock */
    const struct agent_shape *shape; /* to try in place of the declared one; NULL: none */
};

/* The view points into the topology and the vitals, and must be freed before either changes. */
void agent_view_build(struct agent_view *v, const struct topology *t,
                      const struct agent_senses *senses);
void agent_view_free(struct agent_view *v);
/* Derives the counts again, after the view was changed. */
void agent_view_count(struct agent_view *v);
struct agent_node *agent_view_node(const struct agent_view *v, struct topo_id id); /* NULL: none */

static inline bool agent_stays(const struct agent_node *n)
{
    return !n->gone && !n->leaving && !n->witness;
}
static inline uint32_t agent_copies(const struct agent_view *v)
{
    return v->shape.replicas + 1;
}

/* For people: the host name or IP address, and the port. */
struct agent_address {
    char text[280];
};
struct agent_address agent_address_of(const struct topo_node_info *info);
bool agent_same_name(const struct topo_node_info *a, const struct topo_node_info *b);

#endif
