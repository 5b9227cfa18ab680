/* cluster/control/loop_priv.h: the state of the control thread's event loop, shared with the
 * files of cluster/membership. Only the control thread uses it, except for the fields behind
 * loop_post() and loop_stop(). */
#ifndef MOON_CLUSTER_CONTROL_LOOP_PRIV_H
#define MOON_CLUSTER_CONTROL_LOOP_PRIV_H

#include "cluster/control/backlog.h"
#include "cluster/control/ctl_halt.h"
#include "cluster/control/large.h"
#include "cluster/control/meta.h"
#include "cluster/membership/membership.h"
#include "cluster/topology/topology_priv.h"

#define LOOP_TICK_MS 25u
#define LOOP_REPEAT_MS 200u   /* An unanswered message is resent after this long. */
#define LOOP_VERDICTS_MAX 64u /* The leader marks at most this many nodes down or up at once. */
#define LOOP_WHY_CHANGING "this node is changing clusters"
#define LOOP_WHY_UNREGISTERED "the voters have not registered its restart yet"
#define LOOP_WHY_PROBING "its previous process may still run"
#define LINK_IDLE_MS 15000u /* A link that was opened on demand is closed after this long. */
#define LOOP_WHY_STRAY_KEYS                                                                        \
    "a node that has keys but no slots cannot join a cluster: empty it first"
#define LOOP_WHY_BYTES 400u

/* The measurements of the link to one peer (reach.c). */
struct reach {
    uint64_t stamp_us, stamp_came_us; /* The peer's newest stamp, and when it came. */
    uint64_t confirmed_ms;            /* The peer has answered what this node sent at this time. */
    /* When the oldest unanswered probe was sent, or 0, and when the newest was. */
    uint64_t probed_ms, probed_again_ms;
    uint64_t needed_ms;  /* When membership_probe() last named the peer. */
    uint64_t cut_ms;     /* When the link was first seen to be cut, or 0 if it is not. */
    uint64_t faulty_ms;  /* Since when it is slow, or cut although others reach the peer; or 0. */
    uint64_t vouched_ms; /* When another node last reported a link with the peer that this lacks. */
    uint64_t stalled_ms; /* When an answer last took much longer than usual, or 0. */
    struct topo_id detour; /* See link_view.detour. */
    uint32_t rtt_us;
    uint32_t late_answers; /* Rises with each slow round trip, and falls with each fast one. */
    bool is_slow, is_lossy;
    /* The peer is newly watched and has sent no status since. Its link counts as good for one
     * patience, but this node does not vouch for it. */
    bool is_presumed;
    /* The remaining fields are from the peer's last status. */
    bool measures, wants_leader, watches_all;
    uint32_t good_links;
    struct buf cut; /* struct meta_name, sorted by id. */
};

/* A process of a peer whose topology has another history than this node's (parting.c). */
struct parted {
    uint64_t incarnation;
    uint64_t leads_since_ms, leads_ms; /* Its statuses show it as leader from and until then. */
};
/* A second process with a peer's id, which has tried to link since since_us. */
struct rival {
    uint64_t incarnation, since_us;
    bool is_proven; /* The first process has answered since then. */
};
/* A node that gives way to another history goes through the first four stages. */
enum parting_stage {
    PARTING_NONE,
    PARTING_SETS_ASIDE,
    PARTING_PULLS,
    PARTING_OVER,
    PARTING_IS_CLONE,
    PARTING_CLONE_OVER,
};
struct parting {
    enum parting_stage stage;
    uint64_t met_ms;      /* When a status last came from a node with another history, or 0. */
    uint64_t began_ms;    /* When the loop first ticked. */
    uint64_t replaced_ms; /* Since when members say that this node was replaced, or 0. */
    /* The topology's version, since when it has that, and its checksum or 0. */
    uint64_t version, version_ms;
    uint32_t digest;
    struct buf snapshot; /* The topology of the other history, once it has arrived. */
};

/* Another node that is in the topology or has a link to this one. */
struct peer {
    struct topo_id id;
    bool listed; /* The peer is listed in the topology. */
    /* The peer's number in the topology and its Raft id. They are equal unless its status
     * message says otherwise; 0 if unknown. */
    uint64_t number, raft_id;
    /* When to give the peer's address to the bus, which then dials it. It is 0 once that is
     * done. */
    uint64_t dial_at_ms;
    uint64_t newcomer_until_ms; /* Until then the peer may still be joining. */
    uint64_t drop_at_ms;        /* When to drop the peer if it is not in the topology. */
    /* When the peer's last status message came, or when this node began to watch the peer. */
    uint64_t heard_ms;
    uint64_t used_ms; /* When a link to the peer was last needed, or brought a message. */
    bool has_link;
    bool released; /* This node has offered to close the link, and must not send on it. */
    /* The peer had no link when this node began to watch it, because none was needed, and has sent
     * no status since. */
    bool awaited;
    bool has_status, log_failed;
    bool status_due;      /* The peer has sent no status message since its link came up. */
    uint32_t address_crc; /* A checksum of the peer's address in the topology, to detect changes. */
    uint64_t offset;
    /* The nodes that the peer suspects of having failed: struct meta_name, sorted by id. */
    struct buf suspects;
    struct buf snapshot; /* The topology snapshot that the peer is pulling from this node. */
    /* On the leader: until this time the peer counts as retiring, which means that it should
     * lose its vote. */
    uint64_t retiring_until_ms;
    struct reach reach;
    struct parted parted;
    struct rival rival;
    /* The node through which the peer's last proposal came; all zeros if it came directly. */
    struct topo_id via;
    uint64_t relayed_until_ms; /* Until then this node passes committed entries on to the peer. */
    bool replica; /* The peer is a replica. Valid only while loop.roles.stable is set. */
};

/* The Raft leader and the voters, as the leader last reported them. */
struct quorum {
    struct topo_id leader; /* All zeros if the leader is unknown. */
    /* The node that reported this, because the link to the leader is bad; otherwise all zeros. */
    struct topo_id via;
    uint64_t term, heard_ms;
    struct meta_name voters[RAFT_MEMBERS_MAX];
    uint32_t voters_count;
    bool settled;
};

/* The nodes with which this node exchanges status messages, to detect their failure. */
struct watched {
    uint32_t count; /* The number of `ids`, or WATCH_ALL. */
    struct topo_id ids[RAFT_MEMBERS_MAX + TOPOLOGY_MEMBERS_MAX];
};
#define WATCH_ALL UINT32_MAX

/* A chore is a Raft proposal that the loop makes on its own initiative, one at a time. A failure
 * needs no handling, because a later tick finds the same need and proposes again. */
struct chore {
    struct ctl_call call;
    struct loop *loop;
    bool busy;
    uint64_t rest_until_ms;
};

struct pull {
    struct topo_id from; /* The node being pulled from; all zeros if no pull is in flight. */
    uint64_t asked_ms;
    struct buf snapshot;
    /* A peer that has a newer topology, its version, and when this node learned of it. */
    struct topo_id ahead;
    uint64_t ahead_version, ahead_ms;
};

struct joining {
    struct topo_id host; /* The node whose cluster this one is joining; all zeros if none. */
    uint64_t until_ms, send_at_ms;
    struct buf snapshot; /* The host's topology, once it has arrived. */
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
    /* After CLUSTER RESET, the cluster-join addresses are ignored until the next start. */
    bool off;
    bool meeting;
    bool expected; /* cluster-join is set, even if none of its names has an address yet. */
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
    bool changing; /* The node is changing clusters and refuses all links. */
    struct inbox posts;
    /* `stop` asks the loop to end. `stop_reported` means that loop_stop() no longer touches the
     * loop, so it may be freed. */
    atomic_bool stop, stop_reported;

    struct topology_list peers; /* Sorted by id. */
    bool peers_pending;         /* Some peers have yet to be dialled or dropped. */
    bool knows_ip;
    bool on_demand;        /* Links are opened only when they are needed. */
    uint64_t sweep_at_ms;  /* When to look for idle links. */
    struct gossip *gossip; /* NULL if the voters are fixed. */
    struct quorum quorum;
    struct {
        /* At the last tick, the Raft log would have kept its majority without any one node. */
        bool spare;
        /* This node has become a Raft voter, or has seen that it is not needed as one. */
        bool taken_up;
    } votes;
    uint64_t quorum_changed_ms; /* On the leader: when the leadership or the voters last changed. */
    uint64_t status_at_ms, health_tick_ms;
    struct {
        uint64_t reviewed_ms;
        struct meta_name cut[META_CUT_MAX]; /* The first watched peers that it cannot vouch for. */
        uint32_t cut_count;
        uint32_t good_links; /* It is 0 while the links with most voters are not steady. */
        bool watches_all;
        bool wants_leader; /* This node has no steady link with a leader. */
        /* On the leader: since when another voter has more good links, or 0. */
        uint64_t outdone_ms;
    } reach;
    struct watched watched;
    bool statuses_due; /* Some peer has sent no status message since its link came up. */
    bool had_data;     /* This node's last status had a nonzero replication offset. */
    bool data_is_news; /* had_data has changed, and not all nodes have been notified. */
    /* The round-robin position for sending a status message to the next unwatched node. */
    uint32_t rotation;
    struct chore verdicts[LOOP_VERDICTS_MAX], forming;
    /* How many verdicts (a node is down, or up again) the last round proposed. */
    uint32_t verdicts_count;
    struct topo_id group; /* Caches the id of this node's group. */
    uint64_t in_group_ms; /* When this node was last a member of a group. */
    struct pull pull;
    struct delta_backlog backlog;
    /* The version last pushed to observers, and the earliest time of the next push. */
    uint64_t pushed_version, push_at_ms;
    uint64_t relays_until_ms; /* The latest peer.relayed_until_ms. */
    struct rl_call voter_change;
    bool voter_changing;
    uint32_t heir_turn; /* Picks the next voter to offer the leadership to, round-robin. */
    struct {
        uint64_t map_version, since_ms;
        /* `stable` means that the roles have been unchanged for long enough to count; `replica`
         * is this node's role. */
        bool stable, replica;
    } roles; /* Primary and replica roles, for choosing voters. */
    /* Like peer.retiring_until_ms: until this time, this node itself should give up its Raft
     * vote. */
    uint64_t retiring_until_ms;
    struct meeting *meetings;
    struct admission *admissions;
    struct joining joining;
    struct removal *removals;
    struct seeds seeds;
    struct parting parting;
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

/* ---- The event loop itself (loop.c). */
void loop__turn(struct loop *l); /* Runs one event-loop iteration. */
/* Returns NULL if this node is in no group. */
const struct topo_group *loop__own_group(struct loop *l);
uint64_t loop__clock_us(const struct loop *l); /* Reads the clock; now_ms is one iteration old. */
bool loop__is_ours(const struct loop *l, const struct bus_node *node);
/* Sends a message on the META channel. If `table` is NULL, the message has no body. */
void loop__send(struct loop *l, struct topo_id to, uint8_t type, const struct wire_type *table,
                const void *message);
/* Gives a message to the module that it is for, or to the Raft log. Returns false if none knows it. */
bool loop__deliver(struct loop *l, const struct peer *p, const struct bus_node *from,
                   uint16_t channel, uint8_t type, struct bytes body);
/* Proposes one of the loop's own Raft entries. Returns false if that is not possible now. */
bool loop__propose(struct loop *l, struct chore *chore, uint32_t type, const void *body);
/* Call these before and after ctl_join(), ctl_leave() or ctl_recover(), and not from a bus
 * callback. */
void loop__before_change(struct loop *l);
void loop__after_change(struct loop *l);

/* A decoded message. The message type selects the member. */
union meta_message {
    struct bytes text;
    struct meta_deltas deltas;
    struct meta_pull pull;
    struct meta_piece piece;
    struct meta_offer offer;
    struct topo_absorb join;
    struct meta_name name;
    struct meta_status status;
    struct meta_relayed relayed;
};
typedef void loop_handler(struct loop *l, struct peer *from, const union meta_message *m);

/* ---- The list of peers and their links (peers.c). */
struct peer *peers__find(const struct loop *l, struct topo_id id);
struct peer *peers__by_raft_id(const struct loop *l, uint64_t raft_id);
/* Finds or adds the peer for a linked node. Returns NULL if out of memory. */
struct peer *peers__note(struct loop *l, struct topo_id id);
/* True if the node has a link and belongs to this cluster. */
bool peers__is_linked(const struct loop *l, struct topo_id id);
void peers__take_fixed(struct loop *l, const struct rl_members *members);
void peers__take_topology(struct loop *l, bool dial_now);
void peers__learn_ip(struct loop *l, struct topo_id by_link_with);
void peers__tick(struct loop *l);
void peers__drop_all(struct loop *l);

/* ---- Links on demand (links.c). */
loop_handler links__on_release;
void links__choose_mode(struct loop *l);
bool links__awaits_registration(const struct loop *l, const struct bus_node *node);
void links__tick(struct loop *l);

/* ---- Status messages and failure detection (health.c). */
loop_handler health__on_status, health__on_ask;
void health__on_link(struct loop *l, struct peer *p);
/* Sends this node's status to `to`, or to all watched nodes if `to` is NULL. */
void health__send_status(struct loop *l, const struct peer *to);
void health__take_own_log(struct loop *l);
bool health__is_alive(const struct loop *l, const struct peer *p);
/* Returns true if the peer has not failed and is not expected to have a link, so a missing link is
 * no sign of failure. */
bool health__needs_no_link(const struct loop *l, const struct peer *p);
struct place health__place(const struct loop *l, struct topo_id node);
bool health__votes(const struct loop *l, struct topo_id node);
bool health__watches(const struct loop *l, struct topo_id node);
uint64_t health__period_ms(const struct loop *l); /* Returns the time between two statuses. */
void health__tick(struct loop *l);

/* ---- Measuring the links (reach.c). */
enum link_state reach__state(const struct loop *l, const struct peer *p);
/* Returns true if the link is good and has not stalled lately. The peer may be NULL. */
bool reach__is_steady(const struct loop *l, const struct peer *p);
/* Returns true if the peer's program reads the fields of a status that measure links. */
bool reach__is_understood(const struct loop *l, const struct peer *p);
/* Returns true if this node answers each status of the peer, instead of keeping its own period. A
 * voter of a large cluster does, so that the others notice a cut one period sooner. */
bool reach__answers_at_once(const struct loop *l, const struct peer *p);
/* Fills in those fields. */
void reach__describe(const struct loop *l, const struct peer *to, struct meta_status *s);
void reach__on_status(struct loop *l, struct peer *from, const struct meta_status *s);
void reach__excuse(const struct loop *l, struct peer *p, uint64_t since_ms, uint64_t pause_ms);
/* Returns true if some other node has had a link with the peer within the node timeout. */
bool reach__is_vouched_for(const struct loop *l, const struct peer *p);
/* Returns the voter that should lead instead of this node, or NULL. */
const struct peer *reach__better_leader(struct loop *l);
void reach__add_vitals(const struct loop *l, struct node_vitals *v);
void reach__tick(struct loop *l);

/* ---- Clones, and nodes with another history of the cluster (parting.c). */
bool parting__has_parted(const struct loop *l, const struct peer *p);
void parting__describe(const struct loop *l, const struct peer *to, struct meta_status *s);
/* Returns false if what the status says of the leader and the topology must be ignored. */
bool parting__on_status(struct loop *l, struct peer *from, const struct meta_status *s);
/* Returns true if a node at this version must not get the topology from this one yet. */
bool parting__withholds(const struct loop *l, uint64_t version);
bool parting__admits(const struct loop *l, const struct peer *from, uint16_t channel, uint8_t type);
/* These return why a link is refused. The first may return NULL, and its peer may be NULL. The
 * second is for a new process of a peer whose known process seems to be alive. */
const char *parting__veto(const struct loop *l, const struct peer *p, const struct bus_node *node);
const char *parting__doubt_newcomer(struct loop *l, struct peer *p, const struct bus_node *node);
void parting__on_refusal(struct loop *l, const char *why);
void parting__tick(struct loop *l);

/* ---- Messages that pass through a third node (relay.c). */
loop_handler relay__on_relayed;
void relay__send_via(struct loop *l, struct topo_id via, struct topo_id to, uint8_t type,
                     struct bytes body);
/* Sends a META_PROPOSE or META_RESULT through a third node, if it must. Returns false otherwise. */
bool relay__send(struct loop *l, const struct peer *to, uint8_t type, struct bytes body);

/* ---- Keeping the topology current on nodes without a vote (observe.c). */
loop_handler observe__on_deltas, observe__on_pull, observe__on_piece;
void observe__on_apply(void *loop, const struct ctl_delta *delta);
void observe__push(struct loop *l); /* Pushes new entries to observers, if a push is due. */
void observe__note_version(struct loop *l, const struct peer *p, uint64_t version);
void observe__pull(struct loop *l, struct topo_id from);
void observe__end_pull(struct loop *l);
void observe__tick(struct loop *l);

/* ---- Choosing the Raft voters (voters.c). */
loop_handler voters__on_retire;
/* Asks the leader to take away the node's vote. Repeat the call until the vote is gone. */
void voters__retire(struct loop *l, struct topo_id node);
void voters__tick(struct loop *l);

/* ---- CLUSTER MEET: deciding which of two nodes joins the other (meet.c). */
loop_handler meet__on_ask_offer, meet__on_offer;
void meet__on_dialled(void *loop, const char *address, const struct bus_node *node,
                      const char *why);
void meet__refused(struct loop *l, struct topo_id node, const char *why);
bool meet__can_join(struct loop *l);
void meet__tick(struct loop *l);
void meet__cancel(struct loop *l, const char *why);

/* ---- The protocol by which a node joins a cluster (join.c). */
loop_handler join__on_invite, join__on_join, join__on_welcome, join__on_refuse;
void join__begin(struct loop *l, struct topo_id host);
void join__tick(struct loop *l);
void join__close(struct loop *l); /* Call after all ctl calls have ended. */

/* ---- CLUSTER FORGET and CLUSTER RESET (leave.c). */
void leave__tick(struct loop *l);
void leave__close(struct loop *l); /* Call after all ctl calls have ended. */

/* ---- Joining through the seed addresses of `cluster-join` (seeds.c). */
void seeds__on_dialled(struct loop *l, const char *address, const struct bus_node *node,
                       const char *why);
void seeds__on_offer(struct loop *l, struct topo_id from, const struct meta_offer *offer);
uint32_t seeds__others(const struct loop *l);
/* True if the node is alone and a seed may be another node, which may be in a cluster. */
bool seeds__may_lead_to_cluster(const struct loop *l);

/* ---- Creating groups without a command from an operator (form.c). */
void form__tick(struct loop *l);

#endif
