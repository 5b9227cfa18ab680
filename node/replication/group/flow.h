/* node/replication/group/flow.h: replication inside a cluster group, as the rest of the node sees it. README.md has the overview. */
#ifndef MOON_NODE_REPLICATION_GROUP_FLOW_H
#define MOON_NODE_REPLICATION_GROUP_FLOW_H

#include "cluster/failover/orders.h"
#include "node/worker.h"

/* ---- the ctl thread: cluster/failover/orders.h */
void flow_obey(const struct group_orders *orders);
void flow_set_lease(uint64_t until_ms);
void flow_report(struct group_report *out);
struct bus_bulk;
void flow_take_bulk(const struct bus_bulk *bulk); /* a link between the members of the group */

/* ---- a worker in cluster mode */

/* By worker: this node is the only member of its group and serves, so requests need no further look. */
extern bool flow_alone[SHARDS_MAX];
bool flow_admits_in_group(struct conn *c, const struct request *rq);
/* Of a request that the slot map sends to this node's group. False: it was refused, or will be parsed again later. */
static inline bool flow_admits(const struct worker *w, struct conn *c, const struct request *rq)
{
    return (flow_alone[w->index] && c->part[CONN_PART(flow)] == NULL) ||
           flow_admits_in_group(c, rq);
}
/* The request that is being admitted is parsed again in a moment. */
void flow_postpone(struct conn *c);
/* Whether a change that no client has asked for would reach the replicas. The slot map names this node as primary earlier than
 * that after a restart or a promotion, and longer in a handover. Workers are woken when the answer changes. */
bool flow_may_write(const struct worker *w);
/* What is added to c's output next may show any write so far: on a primary it waits until those are committed. */
void flow_gate_output(struct conn *c);
/* Of a connection with CONN_COMMITS: how many of the first `ready` bytes of c->out may be sent. It is flushed again
 * when more may. */
size_t flow_gate(struct conn *c, size_t ready);

/* How often this replica has begun to copy slots of its primary, and whether it is at that now. */
uint64_t flow_copies(bool *copying_out);

/* ---- for the ticks of the change stream */

/* Any thread: a number that stands for this node's present time as a primary; 0 if it is none. */
uint64_t flow_office(void);
bool flow_is_following(
    void); /* any thread: this replica has a whole copy, and gets its primary's changes */
void flow_ends(uint64_t *out); /* paused: where the flow of each shard ends */
/* Worker 0: does every replica that could be promoted have the flows up to there? */
bool flow_is_committed(const uint64_t *ends);
/* Is this unit of a replica's log a position that was logged while it copied hash slots? */
bool flow_marks_copying(const struct journal_unit *u);

/* A checkpoint begins, all shards are paused: the position goes into its log. */
void flow_restate(struct worker *w, struct journal *checkpoint);

void flow_reset_client(struct conn *c); /* RESET */

#endif
