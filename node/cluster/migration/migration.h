/* node/cluster/migration/migration.h: the interface of slot migration between groups. Each worker
 * derives the state of every slot from its slot map, and uses it to decide whether a request
 * runs, waits or is redirected.
 *
 * An atomic migration has these states in the Raft log (enum topo_mig_state). The source's driver
 * thread proposes each step, and any state before DONE can end in ABORTED.
 *
 *   PLANNED   The source serves the slots, and the target purges leftover keys from them.
 *   COPY      The source sends a snapshot. The target stores the keys, but hides them.
 *   CATCHUP   The source sends the changes that were made since the snapshot.
 *   SWITCH    Requests for the slots wait on both sides, while the last changes are sent.
 *   DONE      The target owns the slots, and the source purges its keys.
 *
 * Invariants:
 * - Only a commit or an abort in the Raft log ends SWITCH. No timeout reopens a slot.
 * - The source sends its last changes only after all its workers have run the requests that they
 *   admitted before SWITCH.
 * - The commit is proposed only once the target has every change on its disk and on its in-sync
 *   replicas. It is refused if either group has failed over since the plan. */
#ifndef MOON_NODE_CLUSTER_MIGRATION_MIGRATION_H
#define MOON_NODE_CLUSTER_MIGRATION_MIGRATION_H

#include "node/core/worker.h"

/* ---- Functions for any thread. */
/* Makes all workers run an event-loop iteration, in which they adopt the newest map. */
void migration_wake(void);

/* ---- Functions that workers use in cluster mode. */

/* For each worker: true while a slot is moving to or from this group, so that requests must pass
 * migration_admit(). */
extern bool migration_moving[SHARDS_MAX];
enum migration_verdict {
    MIGRATION_ROUTE,   /* Route the request by the slot map as usual. */
    MIGRATION_ASKED,   /* Run the request here, although this group does not own the slot yet. */
    MIGRATION_STOPPED, /* The request was answered or postponed. */
};
enum migration_verdict migration_admit(struct conn *c, const struct request *rq);
void migration_asking(struct conn *c); /* Records that the client has sent ASKING. */
/* Returns true if this group owns the slot and is not handing it over, so background work may
 * change its keys. */
bool migration_is_stable(const struct worker *w, uint16_t slot);
/* Returns true if nothing here keeps the slot any more, so that a newer map may name another owner. */
bool migration_may_have_left(const struct worker *w, uint16_t slot);
/* Returns true if all workers have adopted w's map, and so hide the same slots. */
bool migration_is_adopted(const struct worker *w);
/* migration_is_importing() and migration_is_migrating() return true if CLUSTER SETSLOT has marked
 * the slot that way. */
bool migration_is_importing(const struct worker *w, uint16_t slot);
bool migration_is_migrating(const struct worker *w, uint16_t slot);
/* A flush cannot run during a move. It waits for a short one, as the agent's are, and is then refused. */
bool migration_delays_flush(const struct worker *w);
/* Returns why a command called by a script may not run, or NULL. */
const char *migration_refuses_script(struct worker *w, const struct request *rq);

/* Validates a WAL record received from a client: an effect on a key, or a history entry. */
bool migration_is_well_formed(const struct shard *s, const struct journal_record *u);

#endif
