/* cluster/failover/failover.h: the failover protocol as one member of a group (a primary and its
 * replicas) runs it: heartbeats, leases, the in-sync set and promotion.
 * docs/operating/failover.md describes it for users, and
 * cluster/failover/DESIGN.md explains why it is safe.
 *
 * It is a state machine without a clock, socket or disk, so the node and the simulator run the
 * same code. Its inputs are the topology, heartbeats, the data plane's report and the time. Its
 * outputs are heartbeats, proposals to the Raft log, and orders for the data plane (orders.h).
 * Runs on the control thread.
 *
 * The Raft log gives each member a standing (enum topo_standing):
 *
 *   in sync    Commits wait for it. A replica enters once it has caught up.
 *   eligible   It has left the in-sync set, but nothing has been committed since.
 *   outside    It may lack acknowledged writes. A promotion puts all other members here.
 *
 * A member is fenced, a replica or the primary (enum group_role). A replica that has lost its
 * primary fences itself, waits until its own promise has expired, and proposes its promotion.
 *
 * Invariants:
 * - The Raft log accepts one promotion for each epoch.
 * - In a sync mode, a member that can be promoted without an operator's consent has every
 *   committed write. The agent consents only for a group without keys whose primary lost its disk.
 * - A new primary does not serve before the previous one has stopped.
 * tests/sim/sim_group.c turns off each rule of GROUP_GUARDS, and must then find a violation. */
#ifndef MOON_CLUSTER_FAILOVER_FAILOVER_H
#define MOON_CLUSTER_FAILOVER_FAILOVER_H

#include "cluster/failover/orders.h"
#include "cluster/failover/reach.h"
#include "cluster/topology/topology.h"

#define GROUP_LEASE_MS_MIN 200u
#define GROUP_LEASE_MS_MAX 600000u

/* The heartbeat is the only message on the BUS_GROUP channel. failover.proto explains its
 * fields. */
#define GROUP_HEARTBEAT 1u
struct group_heartbeat {
    struct topo_id group;
    uint64_t history, epoch, incarnation, stamp_ms;
    uint32_t lease_ms, flags, rating, bad_links;
    struct group_position position;
    struct topo_id successor;
    bool has_lineage;
    struct lineage lineage;
    struct bytes encoded_lineage; /* Only wire.c uses this field. */
};
void group_heartbeat_encode(const struct group_heartbeat *heartbeat, struct buf *out);
MUST_CHECK bool group_heartbeat_decode(struct bytes body, struct group_heartbeat *out);

/* These callbacks are called only from within group_step(). */
struct group_outputs {
    /* Sends a heartbeat, which may be lost, duplicated or reordered. */
    void (*send)(void *ctx, struct topo_id to, const struct group_heartbeat *heartbeat);
    /* Proposes a Raft entry. There is one proposal at a time, and the owner answers each with
     * group_proposed(). Returns false if the proposal was not accepted; no answer follows then. */
    bool (*propose)(void *ctx, uint32_t type, const void *body);
    void (*obey)(void *ctx, const struct group_orders *orders);
    void (*set_lease)(void *ctx, uint64_t until_ms);
    void *ctx;
};

struct group_settings {
    /* The lease time. Most other timeouts of the protocol are derived from it. */
    uint32_t lease_ms;
    /* In async mode, how long a restarted member waits for others that may have more data. */
    uint64_t restart_wait_ms;
    bool no_failover; /* As a replica, this node is promoted only on request. */
    /* The setting cluster-async-lease. If it is on, the caller never sets
     * group_inputs.waives_lease. */
    bool async_lease;
};

struct group_inputs {
    /* The current time. It must be above 0, and read after the last group_receive(). */
    uint64_t now_ms;
    const struct topology *topology;
    struct topo_member me; /* The member is inactive until the topology lists this incarnation. */
    struct group_settings settings;
    /* The data plane's report, which must be fetched after now_ms was read. */
    const struct group_report *report;
    /* The node is about to stop: a primary hands over, and a replica does not run for promotion. */
    bool stopping;
    /* In async mode the primary may serve now without a lease, at the risk of stale answers. */
    bool waives_lease;
    struct group_reach reach;
    /* The shares of the last seconds in which this node was held up by its machine or its disk, and
     * in which it was held up by anything, including its clients' work. */
    uint32_t stalled_percent, strained_percent;
};

struct group;
struct group *group_new(const struct group_outputs *outputs);
void group_free(struct group *g);

/* Does everything that is due. Call it after group_receive(), group_proposed() or
 * group_request(), after a change of the topology, and about every 25 ms. Returns true if
 * clients are waiting on the data plane's next report; call again within a millisecond then. */
bool group_step(struct group *g, const struct group_inputs *in);
void group_receive(struct group *g, struct topo_id from, const struct group_heartbeat *heartbeat);
/* Reports the end of a proposal. `decided` means that the entry was applied or refused and that
 * this node's topology includes it. Otherwise it may still be applied later. */
void group_proposed(struct group *g, bool decided);

/* ---- Promotion on request (CLUSTER FAILOVER). */

enum group_request {
    GROUP_NO_REQUEST,
    GROUP_HANDOVER, /* The primary pauses its clients until this member has every write. */
    GROUP_FORCE,    /* Without the primary's help: this member waits for the lease to expire. */
    GROUP_TAKEOVER, /* Like GROUP_FORCE, even if this member lacks acknowledged writes. */
};
/* Makes this member try to become primary, until it succeeds or group_status.request_error says
 * why it cannot. */
void group_request(struct group *g, enum group_request request);

/* ---- The member's status as of the last group_step(). */

/* The state of the group's recovery, when its primary is gone and this member does not have all
 * acknowledged writes in memory. */
enum group_recovery {
    RECOVERY_NONE,
    RECOVERY_LEADS, /* This member is to be promoted. */
    RECOVERY_OTHER, /* Another member is to be promoted. */
    RECOVERY_WAITS, /* A member that may have more data has not come back yet. */
    /* All members are back, but no candidate provably has all acknowledged writes. */
    RECOVERY_UNPROVEN,
};

struct group_status {
    const struct group_orders *orders;
    const char *state; /* One of the state names listed in deploy/manual/commands.md. */
    uint64_t lease_until_ms;
    /* On a primary: the replica that would take over if it stopped now; all zeros if none is
     * fit. */
    struct topo_id successor;
    bool promotion_due; /* This member proposed its own promotion less than a lease time ago. */
    /* A decision is near that needs a fresh group_reach.unconfirmed_ms: probe the voters. */
    bool needs_voters;
    bool is_fit; /* This member has been neither isolated nor slow for a while. */
    enum group_recovery recovery;
    /* During a recovery, CLUSTER FAILOVER TAKEOVER on this member would lose the least data. */
    bool has_best_copy;
    bool request_pending;
    const char *request_error; /* Why the last CLUSTER FAILOVER failed, or NULL. */
    /* An upper bound on the bytes by which another member was known to be ahead of this one at this
     * one's last promotion. */
    uint64_t lost_bytes;
};
struct group_status group_status(const struct group *g);

/* ---- Guards are the rules that the protocol's safety rests on. The simulator turns each one
 * off and must then find a violation. */

// clang-format off
#define GROUP_GUARDS(X) \
    X(LEASE, "a primary needs a lease of every in-sync member") \
    X(LEASE_FROM_SENDING, "a lease counts from the sending of the heartbeat, not from its answer") \
    X(LOG_LEASE, "with eligible members, a primary needs a lease of the Raft log too") \
    X(PROMISE, "a candidate waits for the end of the lease that it granted") \
    X(CLOCK_MARGIN, "it waits a tenth longer, for clocks of different speed") \
    X(FENCE, "it grants nothing while its promotion may still be applied") \
    X(ELIGIBLE_WAITS, "promoted from outside the in-sync set, it waits a lease before it serves") \
    X(INTACT, "a member with half a copy is no candidate") \
    X(IN_SYNC_ONLY, "in sync modes a member that fell behind is no candidate") \
    X(RESTART_WAITS, "in sync mode a restarted member waits for all that were in sync") \
    X(FSYNC_WAITS, "so it does in sync-fsync, for its disk may have been rolled back") \
    X(LINEAGE, "a former primary without a lineage does not pass for the best copy") \
    X(SHRINK_FIRST, "commits wait for a member until the Raft log has taken it out") \
    X(CATCH_UP, "a member enters the in-sync set only with all that was committed without it") \
    X(JOINER_STAYS, "commits wait for a member while its entry may still be applied") \
    X(TOO_FEW, "nothing is committed with fewer in sync than the group asks for") \
    X(HANDOVER_HOLDS, "a primary that has named a successor serves no more in that epoch")
// clang-format on

enum group_guard {
#define GROUP_GUARD_ENUM(name, rule) GROUP_GUARD_##name,
    GROUP_GUARDS(GROUP_GUARD_ENUM)
#undef GROUP_GUARD_ENUM
        GROUP_GUARD_COUNT,
};
#ifdef MOON_TEST
extern uint32_t group_guards_off; /* One bit per enum group_guard. */
#endif

#endif
