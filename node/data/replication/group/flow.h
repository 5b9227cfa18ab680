/* node/data/replication/group/flow.h: the interface of replication inside a cluster group. A primary
 * sends its effects as one replication stream, made of one flow (a byte stream on its own
 * connection) per shard, and holds replies until the group has committed them. The control
 * thread decides the roles and issues them as orders; the workers move the data.
 *
 * A replica goes through these stages (enum replica_stage), and begins again after any failure:
 *
 *   dials → sends MSYNC → gets OFFER, sends HAVE → gets PLAN → streams → drains
 *
 * The plan is a partial sync from the backlog, a repair of the slots that differ, or a full sync.
 *
 * Invariants:
 * - A reply that depends on data leaves a primary only while it holds the lease. Under `sync` and
 *   `sync-fsync`, every in-sync replica must also have acknowledged that data.
 * - A replica acknowledges an offset only after it has applied the records and handed them to its
 *   WAL, and never during a snapshot.
 * - The recorded offset of a slot's last change may be too high, which costs a needless repair,
 *   but never too low. */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_FLOW_H
#define MOON_NODE_DATA_REPLICATION_GROUP_FLOW_H

#include "cluster/failover/orders.h"
#include "node/core/worker.h"

/* ---- The control thread calls these functions; cluster/failover/orders.h describes the orders. */
void flow_obey(const struct group_orders *orders);
void flow_set_lease(uint64_t until_ms);
void flow_report(struct group_report *out);
struct bus_bulk;
/* Takes over a bus connection that will carry a replication stream. */
void flow_take_bulk(const struct bus_bulk *bulk);

/* ---- Called by workers in cluster mode. */

/* For each worker: true if this node is the only member of its group and is serving, so requests
 * need no further checks. */
extern bool flow_alone[SHARDS_MAX];
enum admission flow_admit_in_group(struct conn *c, const struct request *rq);
/* Admits a request that the slot map routes to this node's group. */
static inline enum admission flow_admit(const struct worker *w, struct conn *c,
                                        const struct request *rq)
{
    return flow_alone[w->index] && c->module[CONN_MODULE(flow)] == NULL
               ? ADMISSION_RUN
               : flow_admit_in_group(c, rq);
}
/* Postpones the request being admitted. It is parsed again within about a millisecond. */
void flow_postpone(struct conn *c);
/* Returns true if a background change, one that no client requested, would reach the replicas.
 * The slot map alone cannot tell: it names this node as primary earlier after a restart or
 * promotion, and for longer during a handover. Workers are woken when the answer changes. */
bool flow_may_write(const struct worker *w);
/* Declares that the next output of `c` may reveal any write so far. On a primary it then waits
 * until those writes are committed. */
void flow_commit_wait_output(struct conn *c);
/* Counts a question of w to all nodes, such as a search, when it begins (1) and ends (-1). */
void flow_count_question(const struct worker *w, int change);
/* The commit wait of a connection with CONN_COMMITS. Returns how many of the first `ready` bytes
 * of c->out may be sent now. The connection is flushed again when more may be sent. */
size_t flow_commit_wait(struct conn *c, size_t ready);

/* Returns how many repairs (resyncs of the slots that differ) and full syncs this replica has
 * begun, and in *copying_out whether one is in progress. */
uint64_t flow_copies(bool *copying_out);
/* Returns true if this replica has applied all that its primary had written by that time. */
bool flow_has_all_until(uint64_t mono_ms);

/* Returns true if this node's data is up to date with its group: it holds the primary's lease, or
 * has everything that its primary had written a moment ago. Call it on worker 0. */
bool flow_is_current(uint64_t now_ms, uint64_t lease_ms);
/* Returns true if this node is a replica for which its primary does not wait. Call it on worker 0. */
bool flow_is_async_replica(void);
/* Returns a counter that rises whenever this node applies changes of a primary. */
uint64_t flow_arrivals(void);

/* ---- Functions for change data capture, which logs position markers (node/data/cdc/ticker.h). */

/* Returns a number that identifies this node's current tenure as primary, or 0 if it is not the
 * primary. Any thread may call it. */
uint64_t flow_office(void);
/* Returns false while the worker's slot map has this node in another group than its data and its office
 * belong to. */
bool flow_is_in_group_of_map(const struct worker *w);
/* Returns true if this node holds the primary's lease. Without it, another member may have taken
 * over. Any thread may call it. */
bool flow_has_lease(void);
/* True if this primary was promoted by a recovery, and so may lack committed writes. For worker 0. */
bool flow_was_recovered(void);
/* True if that has been so at any time since the start. Any thread may call it. */
bool flow_has_led_recovery(void);
/* Returns true if this replica has a complete copy and receives its primary's changes. Any
 * thread may call it. */
bool flow_is_following(void);
/* Returns the end offset of each shard's replication stream. The workers must be paused. */
void flow_ends(uint64_t *out);
/* Returns true if every replica that could be promoted has applied the shards' replication streams
 * up to `ends`. Call it on worker 0. */
bool flow_is_committed(const uint64_t *ends);
/* Returns how far a shard's replication stream is written, or how far it is committed as the group's
 * mode demands. Both are 0 unless this node is a primary with replicas. Any worker may call it. */
uint64_t flow_progress(uint32_t shard, bool committed);
/* Returns true if this WAL record is a position marker that a replica logged during a repair or
 * full sync. */
bool flow_marks_copying(const struct journal_record *u);

/* Writes the replication position into a checkpoint's log as the checkpoint begins. All shards
 * are paused. */
void flow_restate(struct worker *w, struct journal *checkpoint);

/* If set, it is called in a pause whenever this node has taken new orders. */
extern void (*flow_on_role)(bool is_primary);

/* Resets the connection's replication options, for RESET. */
void flow_reset_client(struct conn *c);

#endif
