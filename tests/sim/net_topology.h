/* tests/sim/net_topology.h: runs cluster/topology on top of the simulated Raft log. It generates
 * entries as clients would, applies them on each node, and records what was decided.
 *
 * It checks that all nodes have the same state and result at each version. A slot must have exactly
 * the owner that the entries gave it, and an owner that lost a slot must have a new epoch. A
 * request must be applied once, however often it was proposed. A snapshot must restore the state
 * that it was made from. */
#ifndef MOON_TESTS_NET_TOPOLOGY_H
#define MOON_TESTS_NET_TOPOLOGY_H

#include "cluster/topology/topology.h"
#include "tests/sim/net_raft.h"

#define DRAW_NODES 8u /* The first NET_CLIENTS of these nodes make requests. */
#define DRAW_GROUPS 6u
#define DRAW_MIGRATIONS 64u

struct node;

/* The state of one proposing client: its node in the topology, and its requests so far. */
struct draw_request {
    uint32_t node;
    uint64_t counter;
    struct buf last; /* the newest entry that carried a request id */
};
/* Appends a random encoded entry to `out`. */
void draw_entry(struct rng *r, const struct topology *t, struct draw_request *request,
                struct buf *out);
struct topo_id draw_node_id(uint32_t n);
struct topo_id draw_group_id(uint32_t n);

struct world; /* A world records the decisions of one run. */
struct world *world_new(struct net *n);
void world_free(struct world *w);

void world_begin(struct world *w, struct node *node); /* Gives a starting node an empty state. */
/* Frees the state of a node that has stopped. */
void world_end(struct world *w, struct node *node);
/* Generates the client's next entry, based on the topology of the node at `place`. */
void world_draw(struct world *w, uint32_t client, uint32_t place, struct buf *out);
/* Applies an entry on one node, and returns a digest of the result, which must be equal on all
 * nodes. */
uint64_t world_apply(struct world *w, uint32_t place, uint64_t index, struct bytes entry);
void world_save(struct world *w, uint32_t place, struct buf *out);
/* Restores the node's topology from the start of *saved, and advances *saved past it. */
void world_restore(struct world *w, uint32_t place, struct bytes *saved);
/* The final check of every running node that has applied all entries. */
void world_check_all(struct world *w);

#endif
