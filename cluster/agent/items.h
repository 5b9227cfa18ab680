/* cluster/agent/items.h: what the agent keeps in the Raft log, as catalog items of kind TOPO_CATALOG_AGENT: the declared
 * shape, the nodes that are to leave, and the latest jobs. These functions are pure. */
#ifndef MOON_CLUSTER_AGENT_ITEMS_H
#define MOON_CLUSTER_AGENT_ITEMS_H

#include "cluster/topology/topology.h"

#define AGENT_LEVEL 2u /* the feature level that the items need */
#define AGENT_JOBS_KEPT 64u
#define AGENT_REPLACE_AFTER_S 300u

struct agent_shape {
    /* 0: nobody has declared the shape. It comes from cluster-initial-replicas, and the agent only replaces lost nodes. */
    uint32_t primaries;
    uint32_t replicas; /* of each primary */
    uint8_t mode;      /* enum topo_mode; 0: each group keeps its own */
    uint32_t min_in_sync, replace_after_s;
    bool paused;
};

/* These numbers are in the Raft log. */
enum agent_action {
    AGENT_WAIT = 0,
    AGENT_FORGET = 1, /* a node that is gone */
    AGENT_ADD_REPLICA = 2,
    AGENT_PROMOTE = 3,    /* the node asks its primary to hand over */
    AGENT_RELEASE = 4,    /* a replica leaves its group */
    AGENT_MAKE_SPARE = 5, /* a node without a group gets an empty one, and drops its copy */
    AGENT_LEAVE = 6,      /* the node resets itself */
    AGENT_SET_MODE = 7,
    AGENT_ASSIGN_SLOTS = 8, /* which have no owner */
    AGENT_MOVE_SLOTS = 9,
    AGENT_MOVE_LOAD = 10, /* slots move because of their bytes or their load */
};

struct agent_job {
    uint64_t number;
    uint32_t action;
    struct topo_id node;
    uint64_t incarnation;
    struct topo_id group, source, migration;
    uint32_t failures;
    struct bytes text, error;
    uint64_t version, hlc; /* of its item */
};
extern const struct wire_type agent_shape_wire, agent_job_wire;

struct agent_name {
    char text[64];
};
struct agent_name agent_leave_name(struct topo_id node);
struct agent_name agent_job_name(uint64_t number);
#define AGENT_SHAPE_NAME "shape"
#define AGENT_LEAVE_PREFIX "leave/"

const struct topo_item *agent_item(const struct topology *t,
                                   const char *name); /* NULL: there is none */
/* False: there is none. */
bool agent_shape_of(const struct topology *t, struct agent_shape *out);
/* NULL, or why no cluster can have this shape. */
const char *agent_shape_fault(const struct agent_shape *shape);
/* The same for this cluster. */
const char *agent_shape_conflict(const struct topology *t, const struct agent_shape *shape);
/* The number of the newest job; 0: there was none. */
uint64_t agent_last_job(const struct topology *t);
/* The texts of the job are in the pool. False: it is not kept. */
bool agent_job_of(const struct topology *t, uint64_t number, struct wire_pool *pool,
                  struct agent_job *out);

#endif
