/* cluster/topology/slotmap.h: an immutable view of one topology version, with what routing and
 * the CLUSTER commands need. It is a single reference-counted allocation.
 *
 * The thread that applies Raft entries builds a new map whenever slotmap_changed() advances, and
 * hands it to every worker. A worker keeps its map until the next one arrives, and reads it
 * without a lock. */
#ifndef MOON_CLUSTER_TOPOLOGY_SLOTMAP_H
#define MOON_CLUSTER_TOPOLOGY_SLOTMAP_H

#include <stdatomic.h>

#include "cluster/topology/topology.h"

#define SLOTMAP_NONE 0xffffu /* An index that refers to no node or group. */

/* The name of the definition whose version is slotmap.rules_version. */
#define SLOTMAP_RULES_ITEM "t"

struct slotmap_node {
    struct topo_node_info info; /* Its strings are inside the map's allocation. */
    bool down;
    uint16_t group; /* The index of its group, or SLOTMAP_NONE. */
};

/* A group. Its members are in slotmap.members from first_member on, and its slot ranges are in
 * slotmap.ranges from first_range on. */
struct slotmap_group {
    struct topo_id id;
    uint64_t epoch, history;
    uint32_t lossless; /* See struct topo_group. */
    uint8_t mode;
    uint16_t primary; /* An index into slotmap.nodes. */
    uint16_t first_member, members_count;
    uint16_t first_range, ranges_count, slots_count;
};

struct slotmap {
    _Atomic uint32_t references;
    size_t bytes;
    uint64_t version, map_version;
    /* The Raft index at which a change of the tag rules last gave keys other slots, or 0. */
    uint64_t rules_version;
    struct topo_cluster_id cluster_id;
    uint32_t level; /* The cluster's feature level. */
    /* The index of the group that owns each slot, or SLOTMAP_NONE. */
    uint16_t group_of[SLOT_COUNT];
    uint32_t nodes_count, groups_count, ranges_count, marks_count, migrations_count;
    uint32_t slots_count; /* How many slots have an owner. */
    uint32_t slots_up;    /* How many slots have an owner whose primary is not down. */
    /* The node has restarted and the cluster has not confirmed its new incarnation. The map may
     * be stale, so the node must not serve by it. */
    bool unconfirmed;
    uint64_t epoch;                     /* The largest epoch of any group. */
    const struct slotmap_node *nodes;   /* Sorted by id. */
    const struct slotmap_group *groups; /* Sorted by id. */
    /* Node indexes, group by group: the primary first, then the replicas in ascending order. */
    const uint16_t *members;
    /* The slot ranges of group 0 in ascending order, then those of group 1, and so on. */
    const struct topo_range *ranges;
    const uint16_t *rising; /* Indexes into `ranges` that list all ranges in slot order. */
    const struct topo_slot_marks *marks;
    /* Open and recently finished migrations. Their `position` field is left empty. */
    const struct topo_migration *migrations;
};

/* Returns the Raft index of the last entry that changed anything a map shows, including the
 * steps of migrations. */
uint64_t slotmap_changed(const struct topology *t);
/* Builds a map and gives the caller its only reference. May return RC_NOMEM. */
MUST_CHECK enum rc slotmap_build(const struct topology *t, struct slotmap **out);
/* Any thread may take or release a reference. */
struct slotmap *slotmap_hold(struct slotmap *m);
void slotmap_release(struct slotmap *m); /* Accepts NULL. */

/* These return the index of the node or group with this id, or SLOTMAP_NONE. */
uint16_t slotmap_node_find(const struct slotmap *m, struct topo_id id);
uint16_t slotmap_group_find(const struct slotmap *m, struct topo_id id);
/* Returns the group that owns the slot, or NULL if it is unowned. */
static inline const struct slotmap_group *slotmap_owner(const struct slotmap *m, uint16_t slot)
{
    uint16_t group = m->group_of[slot];
    return group == SLOTMAP_NONE ? NULL : &m->groups[group];
}
/* Returns the lowest slot of a group that has slots. */
static inline uint16_t slotmap_first_slot(const struct slotmap *m, const struct slotmap_group *g)
{
    return m->ranges[g->first_range].first;
}
/* Returns true if that node is a member of a group, but not its primary. Accepts SLOTMAP_NONE. */
static inline bool slotmap_is_replica(const struct slotmap *m, uint16_t index)
{
    uint16_t group = index != SLOTMAP_NONE ? m->nodes[index].group : SLOTMAP_NONE;
    return group != SLOTMAP_NONE && m->groups[group].primary != index;
}
/* Returns how CLUSTER SETSLOT has marked the slot to move key by key, or NULL if it has not. */
static inline const struct topo_slot_marks *slotmap_marks(const struct slotmap *m, uint16_t slot)
{
    for (uint32_t i = 0; i < m->marks_count; i++)
        if (m->marks[i].slot == slot) return &m->marks[i];
    return NULL;
}

#endif
