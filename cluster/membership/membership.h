/* cluster/membership/membership.h: nodes that come, fail and go. All on the loop's thread. Why it works as it does:
 * docs/adr/0016-membership.md. */
#ifndef MOON_CLUSTER_MEMBERSHIP_MEMBERSHIP_H
#define MOON_CLUSTER_MEMBERSHIP_MEMBERSHIP_H

#include "cluster/control/loop.h"
#include "cluster/membership/place.h"
#include "cluster/topology/show.h"

struct membership_settings {
    uint64_t node_timeout_ms;  /* a node that is silent for so long has failed */
    uint64_t voter_timeout_ms; /* a voter that is silent for so long is replaced */
    /* When so many nodes have met and no slot has an owner, slots and replicas are dealt out, once. 0: never. */
    uint32_t initial_nodes, initial_replicas;
};
void membership_configure(struct loop *l, const struct membership_settings *settings);
/* Whether cluster-initial-nodes has made the layout, and with how many replicas of each primary. */
bool membership_was_laid_out(const struct loop *l, uint32_t *replicas_out);
/* Until then nobody knows whether the node has keys: it joins nobody and takes nobody in. */
void membership_data_loaded(struct loop *l);

/* Embedded in what waits for it. `done` comes once, perhaps at once; `error` is NULL if all went well. */
struct membership_call {
    void (*done)(struct membership_call *call, const char *error);
};
/* This node joins the cluster at that bus address, or the node there joins this one. If nobody answers, the call
 * ends well after a second and the node keeps trying until the node timeout, as Redis does. */
void membership_meet(struct loop *l, struct membership_call *call, const char *address);
void membership_forget(struct loop *l, struct membership_call *call, struct topo_id node);
/* Has itself forgotten, if a majority can be reached, and becomes a cluster of one. */
void membership_reset(struct loop *l, struct membership_call *call, bool new_id);

/* One round of `cluster-join`: a node alone asks these addresses and joins; a member looks for lost peers there.
 * complete: every name could be resolved. */
#define MEMBERSHIP_SEEDS_MAX 32u
void membership_try_seeds(struct loop *l, const struct bus_address *seeds, uint32_t count,
                          bool complete);

/* The majority is lost for good: the node goes on with the topology that it has, under a new cluster id (recover.c).
 * One survivor founds the new Raft log, and the others follow with the id that it has drawn. False: why_out says why not. */
MUST_CHECK bool membership_found_anew(struct loop *l, char *why_out, size_t why_bytes);
MUST_CHECK bool membership_follow_anew(struct loop *l, struct topo_cluster_id cluster,
                                       char *why_out, size_t why_bytes);

/* Gossip spreads this node's vitals, if they are news. */
void membership_offer_vitals(struct loop *l, const struct node_vitals *vitals);
/* What is known of a node beside the topology. The vitals are valid until the end of the callback. */
struct sighting membership_sighting(const struct loop *l, struct topo_id node);

/* What this node sees of another one, and of the control log. */
struct cluster_peer membership_peer(const struct loop *l, struct topo_id node);
bool membership_reaches_majority(const struct loop *l); /* it has links to most voters */
/* For a node that is about to stop. False: the Raft majority needs its vote, which the leader is moving to another node;
 * ask again. */
bool membership_can_spare_vote(struct loop *l);
void membership_control(const struct loop *l, struct cluster_control *out);

#endif
