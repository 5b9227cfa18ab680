/* cluster/failover/failover_priv.h: the state shared by failover.c (what every member does),
 * primary.c, replica.c and recovery.c. Only the control thread uses it.
 *
 * In these files a member "stands" when it runs for promotion. A proposal is "bound" while its
 * entry may still be applied, which only a new epoch of the group can rule out. */
#ifndef MOON_CLUSTER_FAILOVER_FAILOVER_PRIV_H
#define MOON_CLUSTER_FAILOVER_FAILOVER_PRIV_H

#include "cluster/failover/failover.h"

#ifdef MOON_TEST
#define guard(name) ((group_guards_off >> GROUP_GUARD_##name & 1u) == 0)
#else
#define guard(name) true
#endif

extern const struct wire_type group_heartbeat_wire;

/* The numbers of enum heartbeat_flag and enum rating are part of the protocol. */
enum heartbeat_flag {
    HEARTBEAT_DISK_FAILED = 1,
    HEARTBEAT_NOT_CANDIDATE = 2,
    HEARTBEAT_RESIGNS = 4, /* The primary cannot serve; any in-sync replica may take over. */
    HEARTBEAT_ASKS_HANDOVER = 8,
    /* The replica is shutting down, and waits to be taken out of the in-sync set. */
    HEARTBEAT_STOPS = 16,
    HEARTBEAT_RECOVERED = 32, /* See lineage_source.recovered. */
    /* The sender needs the receiver's lineage (lineage.h). Without this flag it is not sent, to
     * save traffic. */
    HEARTBEAT_ASKS_LINEAGE = 64,
    /* The primary is isolated or slow, and its handover has not worked. A replica that is fit to
     * follow it stops granting leases. */
    HEARTBEAT_YIELDS = 128,
    HEARTBEAT_FIT = 256,     /* The replica has been neither isolated nor slow for a while. */
    HEARTBEAT_AT_EASE = 512, /* Nothing has held the replica up for a while. */
    /* The primary refuses writes, and its links to the replicas are too bad to change that. A fit
     * replica that has better ones takes over. */
    HEARTBEAT_LACKS_REPLICAS = 1024,
};
/* A rating rates a member's data for promotion. Higher is better. */
enum rating {
    RATING_NONE = 0,
    RATING_EMPTY = 1,     /* The former primary, restarted without a WAL. */
    RATING_BEHIND = 2,    /* The member has a complete copy, but commits went on without it. */
    RATING_ON_DISK = 3,   /* The member was in sync or eligible, and has restarted from its WAL. */
    RATING_IN_MEMORY = 4, /* The member is in sync or eligible, and has not restarted. */
};

/* Another member of the group, in the incarnation that the topology lists for it. */
struct peer {
    struct topo_member who;
    struct group_heartbeat
        heartbeat; /* The peer's last heartbeat since the group's last promotion. */
    bool heartbeat_is_new;
    uint64_t heard_ms; /* When the peer's last heartbeat came; 0 if none has. */
    uint64_t sent_ms;  /* When the peer was last sent one. */
    /* Only the primary uses the remaining fields. */
    /* The start and end of the newest lease that the peer granted. */
    uint64_t granted_ms, lease_until_ms;
    uint64_t synced_ms; /* The peer has everything that was written before this time. */
    /* How much of the time since synced_ms the primary itself was stalled. That time does not count
     * as the peer's lag. */
    uint64_t excused_ms;
    /* When the peer's heartbeats began to have HEARTBEAT_STOPS; 0 if they do not have it. */
    uint64_t stops_ms;
};

/* An attempt is a change that the primary prepares with one replica: the replica's entry into
 * the in-sync set, or a handover to it. */
struct attempt {
    enum {
        ATTEMPT_NONE,
        ATTEMPT_ORDERED, /* The workers have been given new orders (orders.h). */
        /* The workers have followed the new orders since obeyed_ms, and the replica must now get
         * all earlier writes. */
        ATTEMPT_CATCH_UP,
        /* The Raft entry was proposed, and may be applied at any time until the group leaves
         * `epoch`. */
        ATTEMPT_BOUND,
    } stage;
    struct topo_member with;
    uint64_t began_ms, obeyed_ms, epoch;
};

/* The state that belongs to one primary's term of office. It is reset when the group gets
 * another primary. */
struct tenure {
    uint64_t began_ms;
    uint64_t unserved_ms; /* When commands began to be held back; 0 if they are not. */
    struct lineage_source source;
    uint32_t peers_count;
    struct peer peers[TOPOLOGY_MEMBERS_MAX];
    /* These fields are used on the primary. */
    uint64_t opens_ms; /* Until this time the previous primary may still hold a lease. */
    /* The primary may serve, because everything that it had at its promotion is committed. */
    bool opened;
    struct attempt join, handover;
    struct topo_id successor; /* See group_status.successor. */
    /* The replica that is better placed than this primary, and since when there has been one. */
    struct topo_id better;
    uint64_t outdone_ms;
    bool yielded; /* This primary has tried to hand over for that reason. */
    /* These fields are used on the other members. */
    /* When this member began to consider the primary gone, or 0 if it does not. */
    uint64_t gone_ms;
    /* This member has proposed its promotion, and that entry may be applied at any time until the
     * group's epoch changes from bound_epoch. */
    bool bound;
    uint64_t bound_epoch, bound_ms;
    enum topo_cause cause;
    bool was_in_sync;
};

struct group {
    struct group_outputs out;
    /* The fields from here to `hurry` belong to the current step. */
    struct group_inputs in;
    uint64_t step_ms; /* The time since the previous step. */
    const struct topo_group *topo;
    struct group_orders next;
    struct group_heartbeat heartbeat;
    uint64_t next_lease_ms;
    enum group_recovery recovery;
    bool has_best_copy;
    bool needs_voters;
    bool hurry;

    /* The orders (orders.h) last given to the data plane. The next two fields are the lease last
     * set and the heartbeat last sent. */
    struct group_orders orders;
    uint64_t lease_until_ms;
    struct group_heartbeat sent;
    uint64_t sent_ms;
    const char *state;
    uint64_t started_ms;
    /* When this process last resumed from a pause. Peers' silence before then is no sign that they
     * failed. */
    uint64_t awake_ms;
    /* Until this time a primary may rely on a lease granted by this member. */
    uint64_t promised_ms;
    uint32_t primary_lease_ms; /* The lease time that the primary last asked for. */
    struct tenure tenure;
    struct {
        bool busy, answered;
        uint32_t type;
        uint64_t asked_ms;
        /* When the last decided proposal was made, and when its answer came. */
        uint64_t confirmed_ms, answered_ms;
    } log;
    struct {
        enum group_request kind;
        uint64_t since_ms;
        const char *error;
    } request;
    struct {
        /* When this node was last isolated or slow, and last held up by anything. */
        uint64_t unfit_ms, strained_ms;
        uint64_t connected_ms; /* When it was last not isolated. */
        uint64_t slow_ms;      /* Since when it has been slow; 0 if it is not. */
        /* When it last gave up the primary's role for being unfit, and how often it did lately. */
        uint64_t yielded_ms;
        uint32_t yields;
    } fitness;
    uint64_t lost_bytes;
    struct group_position promoted_at;
};

/* Returns n tenths of the lease time, the unit of the protocol's timeouts. */
static inline uint64_t tenths(const struct group *g, uint32_t n)
{
    return (uint64_t)g->in.settings.lease_ms * n / 10;
}
/* A member that is silent for this many tenths of the lease time counts as gone. */
#define SUSPECT_TENTHS 6u
/* A member that the majority does not answer steadily leaves the first move to the others for this many
 * tenths of the lease time. */
#define DEFER_TENTHS 50u

static inline uint64_t later(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static inline bool same_incarnation(struct topo_member a, struct topo_member b)
{
    return a.incarnation == b.incarnation && topo_id_equal(a.node, b.node);
}

/* Returns how long to wait to be sure that a lease measured by another node's clock has expired. */
static inline uint64_t grace_ms(uint64_t lease_ms)
{
    return lease_ms + (guard(CLOCK_MARGIN) ? lease_ms / 10 + 2 : 0);
}

/* Returns true once the data plane has reported its position. After a restart it can do so only
 * after it has received its first orders. */
static inline bool group__has_reported(const struct group *g)
{
    return g->in.report->intact || g->in.report->serial != 0;
}

/* ---- Helpers that every member uses (failover.c). */
const struct topo_group_member *group__member(const struct group *g, struct topo_id node);
/* Returns NULL if there is no such peer. */
struct peer *group__peer(struct group *g, struct topo_id node);
/* Returns the primary, or NULL if the process that was made primary has ended, which shows in
 * its node having registered a new incarnation. */
struct peer *group__primary(struct group *g);
/* Returns the time since then_ms, counting only from this node's last pause and the last change
 * of primary. */
uint64_t group__since(const struct group *g, uint64_t then_ms);
bool group__hears(const struct group *g, const struct peer *p);
/* Returns true if the peer's last heartbeat included its lineage (lineage.h), or if its program is
 * too old to send one. */
bool group__knows_lineage(const struct peer *p);
/* Returns true if the data plane follows the orders (orders.h) that it was last given. */
bool group__obeyed(const struct group *g);
/* Proposes an entry. Returns false if that is not possible now; a later step will see the same
 * need and try again. */
bool group__propose(struct group *g, uint32_t type, const void *body);
/* Returns true if the Raft log has recently decided a proposal of this node. As long as this is
 * called, it keeps sending probes to find out. */
bool group__log_answers(struct group *g);

/* ---- Whether this member is well placed to be the primary (fitness.c). */
void group__review_fitness(struct group *g);
/* Notes that this node has lost the primary's role after it yielded. */
void group__has_yielded(struct group *g);
/* Returns true if the primary should give way, and sets tenure.better. */
bool group__should_yield(struct group *g);
/* Returns true if this member may act on a peer's silence of `silent_ms`, by expelling or replacing
 * it. Of two members that have lost each other, the one that the majority answers acts first. */
bool group__may_blame(struct group *g, uint64_t silent_ms);

/* The step of the primary and of every other member. Each fills in g->next, next_lease_ms, beat
 * and state. */
void group__lead(struct group *g);
void group__follow(struct group *g);
/* Decides whether a member that does not have all acknowledged writes in memory may be promoted
 * (recovery.c). README.md has these rules as a table. */
enum group_recovery group__recovery(struct group *g, bool *is_best_out);
/* Returns the error reply for a CLUSTER FAILOVER that has not made this member primary. */
const char *group__request_obstacle(struct group *g);

#endif
