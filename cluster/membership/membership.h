/* cluster/membership/membership.h: adds nodes to the cluster, detects their failures, removes
 * them, and chooses the Raft voters. Everything here runs on the control thread.
 *
 * Nodes keep a link to each other and exchange status messages. Only a few of them vote; the
 * others are observers, to which the leader pushes committed entries.
 * cluster/DESIGN.md gives the reasons.
 *
 * A node is alone, joining (join.c), an observer, a learner, a voter or forgotten. It gains and
 * loses a vote by way of being a learner, unless it is dead.
 *
 * Invariants:
 * - Only a node that is alone joins another cluster, so two clusters are never merged.
 * - A node loses its vote before it loses its slots, its group and its place in the topology.
 * - Each step is chosen from the current state. A lost message or a new leader only causes a step
 *   to be repeated.
 * - Code that sends a message which is not an immediate answer asks loop_link() first. */
#ifndef MOON_CLUSTER_MEMBERSHIP_MEMBERSHIP_H
#define MOON_CLUSTER_MEMBERSHIP_MEMBERSHIP_H

#include "cluster/control/loop.h"
#include "cluster/failover/reach.h"
#include "cluster/membership/place.h"
#include "cluster/topology/show.h"

struct membership_settings {
    uint64_t node_timeout_ms;  /* A node that is silent for this long is suspected. */
    uint64_t voter_timeout_ms; /* A voter that is silent for this long is replaced. */
    uint64_t lease_ms;         /* The limits for slow and cut links are derived from this. */
    /* Once initial_nodes nodes have met and no slot has an owner, the leader distributes slots
     * and replicas among them, one time only. 0 disables this. */
    uint32_t initial_nodes, initial_replicas;
};
void membership_configure(struct loop *l, const struct membership_settings *settings);
/* Returns true if this node has recently heard from most of the primaries that have slots,
 * counting itself. In a large cluster only voters hear from all. */
bool membership_hears_most_primaries(const struct loop *l);
/* Returns the progress of the initial layout of cluster-initial-nodes. *replicas_out gets the
 * configured number of replicas per primary. */
enum membership_layout { LAYOUT_NONE, LAYOUT_BEGUN, LAYOUT_OVER };
enum membership_layout membership_layout(const struct loop *l, uint32_t *replicas_out);
/* Reports that the node has loaded its data. Until then it is unknown whether it has keys, so it
 * neither joins a cluster nor takes in another node. */
void membership_data_loaded(struct loop *l);

/* A pending membership request, which the caller embeds in its own state. `done` is called
 * exactly once, possibly before the request returns, with a NULL `error` on success. */
struct membership_call {
    void (*done)(struct membership_call *call, const char *error);
};
/* CLUSTER MEET: this node joins the cluster at that bus address, or the node there joins this
 * one. If the address does not answer, the call succeeds after a second and the node keeps
 * trying in the background for at least the node timeout, as Redis does. */
void membership_meet(struct loop *l, struct membership_call *call, const char *address);
void membership_forget(struct loop *l, struct membership_call *call, struct topo_id node);
/* CLUSTER RESET: removes this node from its cluster, if a majority can be reached, and makes it
 * a cluster of one. */
void membership_reset(struct loop *l, struct membership_call *call, bool new_id);

/* membership_try_seeds() runs one round of `cluster-join`. A node that is alone asks these
 * addresses and joins a cluster; a member looks there for peers that it has lost. `complete`
 * means that every seed name was resolved. */
#define MEMBERSHIP_SEEDS_MAX 32u
void membership_try_seeds(struct loop *l, const struct bus_address *seeds, uint32_t count,
                          bool complete);
/* Says that `cluster-join` is set. Call it before the loop runs. */
void membership_expect_seeds(struct loop *l);

/* These recover from a permanently lost majority: the node keeps its topology, under a new
 * cluster id (recover.c). One survivor founds the new Raft log and picks the id, and the others
 * follow with that id. On false, why_out has the reason. */
MUST_CHECK bool membership_found_anew(struct loop *l, char *why_out, size_t why_bytes);
MUST_CHECK bool membership_follow_anew(struct loop *l, struct topo_cluster_id cluster,
                                       char *why_out, size_t why_bytes);

/* Offers this node's vitals to gossip, which spreads them if they have changed enough. */
void membership_offer_vitals(struct loop *l, const struct node_vitals *vitals);
/* Returns what this node knows of another node apart from the topology. The vitals are valid
 * until the current callback returns. */
struct sighting membership_sighting(const struct loop *l, struct topo_id node);

/* Returns what this node observes of another node, for CLUSTER NODES. */
struct cluster_peer membership_peer(const struct loop *l, struct topo_id node);

/* ---- The state of this node's links (reach.c). */
enum link_state { LINK_GOOD, LINK_SLOW, LINK_CUT };
struct link_view {
    bool is_measured; /* In a large cluster most links are not, and count as good. */
    enum link_state state;
    uint32_t rtt_us;
    bool is_slow;  /* It is slow, or was so before it was cut. A lossy link alternates. */
    bool is_lossy; /* That is because it loses packets. */
    uint64_t cut_for_ms;
    /* The link has been slow for a while, or cut although other nodes reach the peer. */
    bool is_at_fault;
    /* A node that offers a way around a cut or slow link, or all zeros. */
    struct topo_id detour;
};
struct link_view membership_link(const struct loop *l, struct topo_id node);
/* Asks the node to answer at once, so that a cut link shows within a lease time. */
void membership_probe(struct loop *l, struct topo_id node);
void membership_probe_voters(struct loop *l);
struct group_reach membership_reach(struct loop *l);

/* True if this node has links to a majority of the voters, counting itself. */
bool membership_reaches_majority(const struct loop *l);
/* Returns true if the Raft majority can do without this node, which is about to stop. On false
 * it has asked the leader to move this node's vote to another node, and the caller should ask
 * again. */
bool membership_can_spare_vote(struct loop *l);
void membership_control(const struct loop *l, struct cluster_control *out);

#endif
