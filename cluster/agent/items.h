/* cluster/agent/items.h: the state that the agent keeps in the Raft log, as catalog items of
 * kind TOPO_CATALOG_AGENT: the declared shape of the cluster (how many primaries and replicas,
 * in which mode), the nodes that are to leave, and the latest jobs. The functions are pure; the
 * control thread calls them. */
#ifndef MOON_CLUSTER_AGENT_ITEMS_H
#define MOON_CLUSTER_AGENT_ITEMS_H

#include "cluster/topology/topology.h"

#define AGENT_JOBS_KEPT 64u
#define AGENT_REPLACE_AFTER_S 300u

struct agent_shape {
    /* 0 means that no operator has declared a shape. The shape then comes from
     * cluster-initial-replicas, and the agent only replaces lost nodes. */
    uint32_t primaries;
    uint32_t replicas; /* Replicas per primary. */
    uint8_t mode;      /* An enum topo_mode, or 0 if each group keeps its own mode. */
    uint32_t min_in_sync, replace_after_s;
    bool paused;
};

/* The actions that the agent can take. Their numbers are stored in the Raft log. */
enum agent_action {
    AGENT_WAIT = 0,
    AGENT_FORGET = 1, /* Remove a node that is gone. */
    AGENT_ADD_REPLICA = 2,
    AGENT_PROMOTE = 3, /* A replica asks its primary to hand over the primary role. */
    AGENT_RELEASE = 4, /* A replica leaves its group. */
    /* A node without a group becomes a spare: it gets an empty group and drops its data. */
    AGENT_MAKE_SPARE = 5,
    AGENT_LEAVE = 6, /* The node leaves the cluster by resetting itself. */
    AGENT_SET_MODE = 7,
    AGENT_ASSIGN_SLOTS = 8, /* Give unowned slots to a group. */
    AGENT_MOVE_SLOTS = 9,
    AGENT_MOVE_LOAD = 10, /* Move slots to balance data size or load. */
    AGENT_TAKE_OVER = 11, /* A replica replaces a lost primary, although it is not in sync. */
};

struct agent_job {
    uint64_t number;
    uint32_t action;
    struct topo_id node;
    uint64_t incarnation;
    struct topo_id group, source, migration;
    uint32_t failures;
    struct bytes text, error;
    /* The Raft index and clock of the entry that last wrote the job's item. */
    uint64_t version, hlc;
};
extern const struct wire_type agent_shape_wire, agent_job_wire;

struct agent_name {
    char text[64];
};
struct agent_name agent_leave_name(struct topo_id node);
struct agent_name agent_job_name(uint64_t number);
#define AGENT_SHAPE_NAME "shape"
#define AGENT_LEAVE_PREFIX "leave/"

/* Returns the agent's item of this name, or NULL. */
const struct topo_item *agent_item(const struct topology *t, const char *name);
/* Reads the declared shape. If there is none, it returns false and fills in the defaults. */
bool agent_shape_of(const struct topology *t, struct agent_shape *out);
/* Returns why no cluster can have this shape, or NULL if it is valid. */
const char *agent_shape_fault(const struct agent_shape *shape);
/* Like agent_shape_fault(), but also checks the shape against this cluster's groups. */
const char *agent_shape_conflict(const struct topology *t, const struct agent_shape *shape);
/* Returns the number of the newest job, or 0 if there has been none. */
uint64_t agent_last_job(const struct topology *t);
/* Reads a job; its texts are allocated from `pool`. Returns false if the job is not, or no
 * longer, stored. */
bool agent_job_of(const struct topology *t, uint64_t number, struct wire_pool *pool,
                  struct agent_job *out);

#endif
