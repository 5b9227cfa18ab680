/* cluster/failover/failover_priv.h: between failover.c (what every member does), primary.c and replica.c. */
#ifndef MOON_CLUSTER_FAILOVER_FAILOVER_PRIV_H
#define MOON_CLUSTER_FAILOVER_FAILOVER_PRIV_H

#include "cluster/failover/failover.h"

#ifdef MOON_TEST
#define guard(name) ((group_guards_off >> GROUP_GUARD_##name & 1u) == 0)
#else
#define guard(name) true
#endif

extern const struct wire_type group_beat_wire;

/* Numbers of the next two are on the wire. */
enum beat_flag {
    BEAT_DISK_FAILED = 1,
    BEAT_DOES_NOT_STAND = 2,
    BEAT_RESIGNS = 4, /* the primary cannot do its work: whoever is in sync may take over */
    BEAT_ASKS_HANDOVER = 8,
    BEAT_STOPS = 16, /* the replica waits to be taken out of the in-sync set, and then ends */
};
/* What a member can offer as the next primary; higher is better. */
enum claim {
    CLAIM_NONE = 0,
    CLAIM_EMPTY = 1,     /* the primary, restarted without a log */
    CLAIM_BEHIND = 2,    /* a whole copy, but commits went on without it */
    CLAIM_ON_DISK = 3,   /* was in sync or eligible, and has restarted from its log */
    CLAIM_IN_MEMORY = 4, /* is in sync or eligible */
};

/* Another member, in the incarnation that the topology has for its node. */
struct peer {
    struct topo_member who;
    struct group_beat beat; /* its last of this history */
    bool beat_is_new;
    uint64_t heard_ms; /* 0: never */
    /* At the primary: */
    uint64_t granted_ms, lease_until_ms; /* begin and end of its newest lease */
    uint64_t synced_ms;                  /* it has all that was written before */
    /* The part of the time since synced_ms in which the primary itself was stalled. */
    uint64_t excused_ms;
    uint64_t stops_ms; /* since when its beats say BEAT_STOPS; 0: they do not */
};

/* A change that the primary prepares with one replica: its entry into the in-sync set, or a handover. */
struct attempt {
    enum {
        ATTEMPT_NONE,
        ATTEMPT_ORDERED,  /* the data plane has new orders */
        ATTEMPT_CATCH_UP, /* it obeys them since obeyed_ms: the replica needs what came before */
        ATTEMPT_BOUND,    /* the entry may be applied at any time, until the group leaves `epoch` */
    } stage;
    struct topo_member with;
    uint64_t began_ms, obeyed_ms, epoch;
};

/* All that is forgotten when the group gets another primary. */
struct tenure {
    uint64_t began_ms;
    uint64_t unserved_ms; /* since when commands are held; 0: they are not */
    uint32_t peers_count;
    struct peer peers[TOPOLOGY_MEMBERS_MAX];
    /* Of the primary: */
    uint64_t opens_ms; /* before it, the former primary may still have a lease */
    bool opened;       /* all that it had at its promotion is committed */
    struct attempt join, handover;
    struct topo_id successor; /* see group_status */
    /* Of the others: */
    uint64_t gone_ms; /* since when the primary counts as gone; 0: it does not */
    bool bound; /* its promotion may be applied at any time, until the group leaves bound_epoch */
    uint64_t bound_epoch, bound_ms;
    enum topo_cause cause;
    bool was_in_sync;
};

struct group {
    struct group_outputs out;
    /* Of the step under way: */
    struct group_inputs in;
    uint64_t step_ms; /* since the step before */
    const struct topo_group *topo;
    struct group_orders next;
    struct group_beat beat;
    uint64_t next_lease_ms;
    bool hurry;

    struct group_orders orders; /* as last given, and so the next two */
    uint64_t lease_until_ms;
    struct group_beat sent;
    uint64_t sent_ms;
    const char *state;
    uint64_t started_ms;
    uint64_t awake_ms;         /* end of this node's last pause: silence before it says nothing */
    uint64_t promised_ms;      /* until then a primary may rely on a lease of this member */
    uint32_t primary_lease_ms; /* the length last asked for */
    struct tenure tenure;
    struct {
        bool busy, answered;
        uint32_t type;
        uint64_t asked_ms;
        /* Of the last proposal that was decided: when it was made, and when the answer came. */
        uint64_t confirmed_ms, answered_ms;
    } log;
    struct {
        enum group_request kind;
        uint64_t since_ms;
        const char *error;
    } request;
    uint64_t lost_bytes;
    struct group_position promoted_at;
};

/* So many tenths of a lease: the unit of all times here. */
static inline uint64_t tenths(const struct group *g, uint32_t n)
{
    return (uint64_t)g->in.settings.lease_ms * n / 10;
}
#define SUSPECT_TENTHS 6u /* of silence, after which a member counts as gone */

static inline uint64_t later(uint64_t a, uint64_t b)
{
    return a > b ? a : b;
}

static inline bool same_life(struct topo_member a, struct topo_member b)
{
    return a.incarnation == b.incarnation && topo_id_equal(a.node, b.node);
}

/* How long to wait for the certain end of a lease that another node's clock measures. */
static inline uint64_t grace_ms(uint64_t lease_ms)
{
    return lease_ms + (guard(CLOCK_MARGIN) ? lease_ms / 10 + 2 : 0);
}

/* failover.c */
const struct topo_group_member *group__member(const struct group *g, struct topo_id node);
struct peer *group__peer(struct group *g, struct topo_id node); /* NULL: none */
/* Time since then, as far as this node was awake and the primary the same. */
uint64_t group__since(const struct group *g, uint64_t then_ms);
bool group__hears(const struct group *g, const struct peer *p);
bool group__obeyed(const struct group *g); /* the data plane follows the orders last given */
/* False: not now; the caller comes to the same conclusion at a later step. */
bool group__propose(struct group *g, uint32_t type, const void *body);
/* Whether the control log has decided something for this node lately. While it is asked, it keeps finding out. */
bool group__log_answers(struct group *g);

/* Each fills next, next_lease_ms, beat and state. */
void group__lead(struct group *g);
void group__follow(struct group *g);
/* Why a request has not made this member primary so far. */
const char *group__request_obstacle(struct group *g);

#endif
