/* cluster/membership/voter_plan.h: computes the next step towards the set of Raft voters that
 * the cluster should have. It is a pure function, which the leader's control thread calls. */
#ifndef MOON_CLUSTER_MEMBERSHIP_VOTER_PLAN_H
#define MOON_CLUSTER_MEMBERSHIP_VOTER_PLAN_H

#include "cluster/membership/place.h"

/* A node's role in the Raft configuration. */
enum voter_role { VOTER_OUTSIDE, VOTER_LEARNER, VOTER_VOTES };
struct voter_node {
    uint64_t raft_id;
    struct place place;
    enum voter_role role;
    bool alive;
    /* The node has been silent for the voter timeout, or its Raft log has failed, so it should
     * be replaced. */
    bool failed;
    bool retiring; /* The node has been forgotten, or should give up its vote. */
    bool replica;
};

enum voter_action {
    VOTER_WAIT,
    VOTER_ADD,
    VOTER_PROMOTE,
    VOTER_DEMOTE,
    VOTER_REMOVE,
    VOTER_TRANSFER
};
struct voter_step {
    enum voter_action action;
    uint64_t raft_id;
    bool some_failed; /* At least one voter is not alive. */
};

/* Returns the next step. nodes[0] must be the leader. */
struct voter_step voter_plan(const struct voter_node *nodes, uint32_t count);

#endif
