/* cluster/membership/voter_plan.h: the next step towards the voters that a cluster should have. Pure. */
#ifndef MOON_CLUSTER_MEMBERSHIP_VOTER_PLAN_H
#define MOON_CLUSTER_MEMBERSHIP_VOTER_PLAN_H

#include "cluster/membership/place.h"

enum voter_role { VOTER_OUTSIDE, VOTER_LEARNER, VOTER_VOTES }; /* in Raft's configuration */
struct voter_node {
    uint64_t raft_id;
    struct place place;
    enum voter_role role;
    bool alive;
    bool failed;   /* not alive for so long that it is to be replaced */
    bool retiring; /* forgotten, or about to be */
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
    bool some_failed; /* a voter is not alive */
};

/* nodes[0] is the leader. */
struct voter_step voter_plan(const struct voter_node *nodes, uint32_t count);

#endif
