/* cluster/control/loop_priv.h: the inside of the loop, shared by the files that make up membership. */
#ifndef MOON_CLUSTER_CONTROL_LOOP_PRIV_H
#define MOON_CLUSTER_CONTROL_LOOP_PRIV_H

#include "cluster/control/backlog.h"
#include "cluster/control/large.h"
#include "cluster/control/meta.h"
#include "cluster/membership/membership.h"
#include "cluster/topology/topology_priv.h"

#define LOOP_REPEAT_MS 200u   /* a message that is not answered is sent again */
#define LOOP_VERDICTS_MAX 64u /* nodes that the leader marks as down or up at once */
#define LOOP_WHY_CHANGING "this node is changing clusters"
#define LOOP_WHY_STRAY_KEYS                                                                        \
    "a node that has keys but no slots cannot join a cluster: empty it first"
#define LOOP_WHY_BYTES 400u

/* Another node: one of the topology, or one that has a link. */
struct peer {
    struct topo_id id;
    bool listed;              /* in the topology */
    uint64_t number, raft_id; /* the same, unless its status says otherwise; 0: not known */
    uint64_t dial_at_ms;      /* when the bus is given its address; 0: done */
    uint64_t drop_at_ms;      /* of one that is not listed */
    uint64_t heard_ms;        /* its last status, or since when it is watched */
    bool has_status, log_failed;
    bool owes_status;     /* none has come since its link came up */
    uint32_t address_crc; /* of its address in the topology */
    uint64_t offset;
    struct buf suspects;        /* struct meta_name, by rising ids */
    struct buf snapshot;        /* that it is pulling */
    uint64_t retiring_until_ms; /* at the leader: it is to lose its vote */
    bool replica;               /* valid while loop.roles.stable */
};

/* Who leads and votes, as the leader last said. */
struct quorum {
    struct topo_id leader; /* none: not known */
    uint64_t term, heard_ms;
    struct meta_name voters[RAFT_MEMBERS_MAX];
    uint32_t voters_count;
    bool settled;
};

/* The nodes with which this one exchanges statuses. */
struct watched {
    uint32_t count; /* WATCH_ALL, or of ids */
    struct topo_id ids[RAFT_MEMBERS_MAX + TOPOLOGY_MEMBERS_MAX];
};
#define WATCH_ALL UINT32_MAX

/* A change that the loop proposes by itself, one at a time. A failure needs no handling: the next tick sees the same need. */
struct chore {
    struct ctl_call call;
    struct loop *loop;
    bool busy;
    uint64_t rest_until_ms;
};

struct pull {
    struct topo_id from; /* none: no pull is under way */
    uint64_t asked_ms;
    struct buf snapshot;
    /* A newer version that a peer has, and since when. */
    struct topo_id ahead;
    uint64_t ahead_version, ahead_ms;
};

struct joining {
    struct topo_id host; /* none: this node is not joining */
    uint64_t until_ms, send_at_ms;
    struct buf snapshot; /* of the host's topology, once it is here */
};

struct seed {
    struct bus_address address;
    struct topo_id node;
    bool is_self, dialling, answered;
    struct meta_offer offer;
};
struct seeds {
    struct seed at[MEMBERSHIP_SEEDS_MAX];
    uint32_t count;
    bool complete;
    bool off; /* after CLUSTER RESET, until the next start */
    bool meeting;
    struct membership_call call;
    uint64_t rest_until_ms, log_at_ms;
};

struct loop {
    struct io *io;
    struct ctl *ctl;
    struct bus *bus;
    struct loop_opts opts;
    struct membership_settings settings;
    uint64_t now_ms, tick_at_ms, wake_at_ms, version;
    bool is_open, data_loaded;
    bool changing; /* clusters: no link is taken */
    struct inbox posts;
    atomic_bool stop, stop_told; /* the latter: loop_stop() touches nothing more */

    struct topology_list peers; /* by rising ids */
    bool peers_pending;         /* some are yet to be dialled or dropped */
    bool knows_ip;
    struct gossip *gossip; /* NULL: the voters are fixed */
    struct quorum quorum;
    uint64_t quorum_changed_ms; /* at the leader */
    uint64_t status_at_ms, health_tick_ms;
    struct watched watched;
    bool statuses_owed; /* by some peer */
    bool had_data;      /* the offset in its last status was not 0 */
    bool data_is_news;  /* that has changed, and not all nodes were told */
    uint32_t rotation;  /* counts the statuses sent to nodes that are not watched */
    struct chore verdicts[LOOP_VERDICTS_MAX], forming;
    uint32_t verdicts_count; /* of the last round */
    struct topo_id group;    /* in which this node was last found */
    uint64_t in_group_ms;    /* when this node last was in one */
    struct pull pull;
    struct delta_backlog backlog;
    uint64_t pushed_version, push_at_ms; /* what observers were sent; no more is before then */
    struct rl_call voter_change;
    bool voter_changing;
    uint32_t heir_turn; /* a leader that gives way asks the voters in turn */
    struct {
        uint64_t map_version, since_ms;
        bool stable, replica;   /* replica: this node */
    } roles;                    /* for the choice of voters */
    uint64_t retiring_until_ms; /* as in struct peer, of this node */
    struct meeting *meetings;
    struct admission *admissions;
    struct joining joining;
    struct removal *removals;
    struct seeds seeds;
};

static inline const struct topology *loop__topology(const struct loop *l)
{
    return ctl_topology(l->ctl);
}
static inline bool loop__is_me(const struct loop *l, struct topo_id node)
{
    return topo_id_equal(node, ctl_me(l->ctl));
}
static inline bool loop__leads(const struct loop *l)
{
    return loop__is_me(l, l->quorum.leader);
}

/* ---- loop.c */
void loop__turn(struct loop *l);                          /* one round of loop_run() */
const struct topo_group *loop__own_group(struct loop *l); /* NULL: none */
bool loop__is_ours(const struct loop *l, const struct bus_node *node);
/* On the META channel; table NULL: an empty message. */
void loop__send(struct loop *l, struct topo_id to, uint8_t type, const struct wire_type *table,
                const void *message);
bool loop__propose(struct loop *l, struct chore *chore, uint32_t type,
                   const void *body); /* false: not now */
/* Around ctl_join() and ctl_leave(), from a tick. */
void loop__before_change(struct loop *l);
void loop__after_change(struct loop *l);

/* A decoded message, by its type. */
union meta_message {
    struct bytes text;
    struct meta_deltas deltas;
    struct meta_pull pull;
    struct meta_piece piece;
    struct meta_offer offer;
    struct topo_absorb join;
    struct meta_name name;
    struct meta_status status;
};
typedef void loop_handler(struct loop *l, struct peer *from, const union meta_message *m);

/* ---- peers.c */
struct peer *peers__find(const struct loop *l, struct topo_id id);
struct peer *peers__by_raft_id(const struct loop *l, uint64_t raft_id);
struct peer *peers__note(struct loop *l, struct topo_id id);    /* it has a link; NULL: no memory */
bool peers__is_linked(const struct loop *l, struct topo_id id); /* as a node of this cluster */
void peers__take_fixed(struct loop *l, const struct rl_members *members);
void peers__take_topology(struct loop *l, bool dial_now);
void peers__learn_ip(struct loop *l, struct topo_id by_link_with);
void peers__tick(struct loop *l);
void peers__drop_all(struct loop *l);

/* ---- health.c */
loop_handler health__on_status, health__on_ask;
void health__on_link(struct loop *l, struct peer *p);
void health__send_status(struct loop *l, const struct peer *to); /* NULL: to all that are watched */
void health__take_own_log(struct loop *l);
bool health__is_alive(const struct loop *l, const struct peer *p);
struct place health__place(const struct loop *l, struct topo_id node);
bool health__votes(const struct loop *l, struct topo_id node);
void health__tick(struct loop *l);

/* ---- observe.c */
loop_handler observe__on_deltas, observe__on_pull, observe__on_piece;
void observe__on_apply(void *loop, const struct ctl_delta *delta);
void observe__push(struct loop *l); /* what is due */
void observe__note_version(struct loop *l, const struct peer *p, uint64_t version);
void observe__pull(struct loop *l, struct topo_id from);
void observe__end_pull(struct loop *l);
void observe__tick(struct loop *l);

/* ---- voters.c */
loop_handler voters__on_retire;
void voters__retire(struct loop *l, struct topo_id node); /* to be repeated until it has no vote */
void voters__tick(struct loop *l);

/* ---- meet.c */
loop_handler meet__on_ask_offer, meet__on_offer;
void meet__on_dialled(void *loop, const char *address, const struct bus_node *node,
                      const char *why);
void meet__refused(struct loop *l, struct topo_id node, const char *why);
bool meet__can_join(struct loop *l);
void meet__tick(struct loop *l);
void meet__cancel(struct loop *l, const char *why);

/* ---- join.c */
loop_handler join__on_invite, join__on_join, join__on_welcome, join__on_refuse;
void join__begin(struct loop *l, struct topo_id host);
void join__tick(struct loop *l);
void join__close(struct loop *l); /* when all calls of ctl have ended */

/* ---- leave.c */
void leave__tick(struct loop *l);
void leave__close(struct loop *l); /* when all calls of ctl have ended */

/* ---- seeds.c */
void seeds__on_dialled(struct loop *l, const char *address, const struct bus_node *node,
                       const char *why);
void seeds__on_offer(struct loop *l, struct topo_id from, const struct meta_offer *offer);
uint32_t seeds__others(const struct loop *l);

/* ---- form.c */
void form__tick(struct loop *l);

#endif
