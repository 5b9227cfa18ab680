/* cluster/failover/failover.h: one member's part in keeping its group (a primary and its replicas) served: beats, leases, the
 * in-sync set, promotion. How it works for users: docs/operating/failover.md; why it is safe: docs/adr/0019-replicas-promote-themselves.md.
 *
 * A state machine without clock, socket or disk, so that the node and the simulator run the same code. In: the
 * topology, beats, the data plane's report, the time. Out: beats, proposals to the control log, and orders for the
 * data plane (orders.h). One thread. */
#ifndef MOON_CLUSTER_FAILOVER_FAILOVER_H
#define MOON_CLUSTER_FAILOVER_FAILOVER_H

#include "cluster/failover/orders.h"
#include "cluster/topology/topology.h"

#define GROUP_LEASE_MS_MIN 200u
#define GROUP_LEASE_MS_MAX 600000u

/* The only message of BUS_GROUP; failover.proto explains its fields. */
#define GROUP_BEAT 1u
struct group_beat {
    struct topo_id group;
    uint64_t history, epoch, incarnation, stamp_ms;
    uint32_t lease_ms, flags, claim;
    struct group_position position;
    struct topo_id successor;
};
void group_beat_encode(const struct group_beat *beat, struct buf *out);
MUST_CHECK bool group_beat_decode(struct bytes body, struct group_beat *out);

/* Called from within group_step() only. */
struct group_outputs {
    /* Beats may be lost, repeated and reordered. */
    void (*send)(void *ctx, struct topo_id to, const struct group_beat *beat);
    /* One at a time, each answered by group_proposed(). False: it was not taken, and no answer comes. */
    bool (*propose)(void *ctx, uint32_t type, const void *body);
    void (*obey)(void *ctx, const struct group_orders *orders);
    void (*set_lease)(void *ctx, uint64_t until_ms);
    void *ctx;
};

struct group_settings {
    uint32_t lease_ms; /* all other times of the protocol are multiples of it */
    /* async: so long restarted members wait for others that may have more data. */
    uint64_t restart_wait_ms;
    bool no_failover; /* as a replica it is promoted on request only */
};

struct group_inputs {
    uint64_t now_ms; /* above 0; read after the last group_receive() */
    const struct topology *topology;
    struct topo_member me; /* it does nothing until the topology knows this incarnation */
    struct group_settings settings;
    const struct group_report *report; /* fetched after now_ms was read */
    bool stopping; /* the node is about to stop: a primary hands over, a replica does not stand */
};

struct group;
struct group *group_new(const struct group_outputs *outputs);
void group_free(struct group *g);

/* Does all that is due. To be called after any of the calls below, after the topology has changed, and every 25 ms
 * or so. True: clients wait for the data plane's next report, so call again within a millisecond. */
bool group_step(struct group *g, const struct group_inputs *in);
void group_receive(struct group *g, struct topo_id from, const struct group_beat *beat);
/* `decided`: the entry was applied or refused, and this node's topology has come as far. Else it may still be. */
void group_proposed(struct group *g, bool decided);

/* ---- CLUSTER FAILOVER */

enum group_request {
    GROUP_NO_REQUEST,
    GROUP_HANDOVER, /* the primary holds its clients until this member has everything */
    GROUP_FORCE,    /* without the primary's help: waits for its lease to end */
    GROUP_TAKEOVER, /* the same, even if this member lacks acknowledged writes */
};
/* This member tries to become primary, until it is or group_status.request_error says why not. */
void group_request(struct group *g, enum group_request request);

/* ---- for people; as of the last step */

struct group_status {
    const struct group_orders *orders;
    const char *state; /* a word: the table in docs/operating/failover.md */
    uint64_t lease_until_ms;
    struct topo_id successor; /* of a primary, if it had to stop now; none: no replica is fit */
    bool promotion_due;       /* this member has proposed itself, less than a lease ago */
    bool request_pending;
    const char *request_error; /* of the last request; NULL: none */
    /* The most that another member is known to have had beyond this one, when it was last promoted. */
    uint64_t lost_bytes;
};
struct group_status group_status(const struct group *g);

/* ---- the rules that safety rests on. The simulator turns each off, and must then find a violation. */

// clang-format off
#define GROUP_GUARDS(X) \
    X(LEASE, "a primary needs a lease of every in-sync member") \
    X(LEASE_FROM_SENDING, "a lease counts from the sending of the beat, not from its answer") \
    X(LOG_LEASE, "with eligible members, a primary needs a lease of the control log too") \
    X(PROMISE, "a candidate waits for the end of the lease that it granted") \
    X(CLOCK_MARGIN, "it waits a tenth longer, for clocks of different speed") \
    X(FENCE, "it grants nothing while its promotion may still be applied") \
    X(ELIGIBLE_WAITS, "promoted from outside the in-sync set, it waits a lease before it serves") \
    X(INTACT, "a member with half a copy does not stand") \
    X(IN_SYNC_ONLY, "in sync modes a member that fell behind does not stand") \
    X(RESTART_WAITS, "in sync mode a restarted member waits for all that were in sync") \
    X(SHRINK_FIRST, "commits wait for a member until the control log has taken it out") \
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
extern uint32_t group_guards_off; /* a bit each */
#endif

#endif
