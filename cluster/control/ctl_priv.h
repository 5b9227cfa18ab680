/* cluster/control/ctl_priv.h: the internals of the ctl, shared by ctl.c (applying entries,
 * proposals), ctl_start.c (opening, joining and leaving), ctl_copy.c (topology from other
 * nodes), ctl_solo.c and ctl_raft.c (the drivers) and ctl_forward.c (forwarding to the leader).
 * Only the ctl's thread uses them. */
#ifndef MOON_CLUSTER_CONTROL_CTL_PRIV_H
#define MOON_CLUSTER_CONTROL_CTL_PRIV_H

#include "cluster/control/ctl.h"
#include "cluster/control/large.h"
#include "cluster/control/member_file.h"
#include "cluster/control/meta.h"
#include "cluster/topology/topology_priv.h"

/* The operations of a log driver. raftlog/raftlog.h documents their rl_*() counterparts. */
struct ctl_driver {
    enum rc (*propose)(void *log, struct rl_call *call, const struct rl_request *request,
                       struct bytes payload);
    void (*tick)(void *log, uint64_t now_ms);
    void (*close)(void *log);
    void (*rewrite)(void *log);
    const char *(*failure)(const void *log);
    uint64_t (*leader)(const void *log);
    void (*status)(const void *log, struct rl_status *out);
    /* Starts the queued proposals. NULL if the driver starts them immediately. */
    void (*run)(void *log);
    /* NULL for the standalone driver. */
    void (*receive)(void *log, uint64_t now_ms, struct bytes message);
};

enum call_place {
    CALL_WAITS,  /* The call waits for a leader, or for space in the log's queue. */
    CALL_IN_LOG, /* This node is the leader, and log_call is in flight. */
    CALL_SENT,   /* Forwarded to the leader `sent_to`. */
    CALL_KNOWN,  /* The leader has answered, but entry `index` is not yet applied here. */
};

/* How many results of recently applied entries are kept. Raft applies a whole batch before it
 * notifies the proposers, so this must exceed the number of entries in flight. */
#define CTL_KEPT 512u
static_assert(CTL_KEPT >= 2 * RAFT_BATCH_ENTRIES_MAX,
              "a batch, and what follows it in the same turn");
static_assert(CTL_TEXT_BYTES == sizeof((struct topology_result *)0)->text,
              "texts are copied whole");
struct ctl_kept {
    uint64_t index;
    struct topology_result result;
};
/* The limit on pending calls, which is below Raft's limit on unresolved requests per proposer. */
#define CTL_CALLS_MAX (RAFT_SESSION_WINDOW - 1)

struct ctl {
    const struct ctl_driver *driver;
    void *log; /* NULL while the node changes logs, or if the new one could not be opened. */
    int lock_fd;
    struct ctl_opts opts;
    struct topology *applied; /* The topology built by the local Raft log. */
    struct topology *t;       /* The topology in use: `applied`, or a newer copy of it. */
    bool is_member;           /* The node has a member file. */
    struct member_file file;
    /* The topology version of the last save that began (0 if it failed), that of the last save
     * that ended, and the earliest time of the next one. */
    uint64_t saved, stored, save_at_ms;
    uint64_t life;      /* For a member: the incarnation that the topology should list for it. */
    const char *frozen; /* Why proposals are refused for now, or NULL. */
    char found_ip[TOPOLOGY_ADDRESS_BYTES_MAX + 1];
    struct topo_id me;
    uint64_t raft_id, incarnation, counter, now_ms;
    struct ctl_call *first, *last; /* The pending calls, oldest first. */
    uint32_t calls;
    struct ctl_kept *kept; /* A ring of CTL_KEPT results, indexed by Raft index. */
    uint32_t kept_count;   /* The places of the ring that are allocated. */
    bool starting;         /* The log is being opened; no slot map is published yet. */
    bool ending, is_halted;
    bool log_has_parted;   /* `applied` has overtaken `t` by another history. */
    bool recovers, founds; /* Set only during ctl_recover(). */
    /* Build one slot map after all entries of the current message, not one per entry. */
    bool batching;
    uint64_t shown;   /* slotmap_changed() of the last published map. */
    const char *stop; /* Why an entry could not be applied, or NULL. */
    struct ctl_self self;
    char ip[TOPOLOGY_ADDRESS_BYTES_MAX + 1], hostname[TOPOLOGY_ADDRESS_BYTES_MAX + 1];
    char zone[TOPOLOGY_ADDRESS_BYTES_MAX + 1];
    struct ctl_call update;
    bool updating;
    uint64_t update_at_ms;     /* The earliest time to retry `update`. */
    struct ctl_remote *remote; /* Forwarded proposals of other members that are in flight. */
};

/* ---- Applying entries and tracking proposals (ctl.c). */
struct ctl *ctl__new(const struct ctl_opts *opts);
struct rl_machine ctl__machine(struct ctl *c);
/* Returns the result of the entry at `index`, or NULL if it is no longer kept. */
const struct topology_result *ctl__result_at(const struct ctl *c, uint64_t index);
void ctl__call_ends(struct ctl *c, struct ctl_call *call, enum ctl_outcome outcome, uint64_t value,
                    const char *text);
void ctl__show_map(struct ctl *c);
uint64_t ctl__done_below(const struct ctl *c);
struct topo_node_info ctl__info(const struct ctl *c, uint64_t incarnation);
bool ctl__says(const struct ctl *c, const struct topo_node_info *old);
struct topo_id ctl__find_me(const struct ctl *c);
void ctl__look_at_calls(struct ctl *c);
void ctl__close_log(struct ctl *c); /* Closes the log and ends all pending calls. */

/* ---- The topology copy that does not come from the local Raft log (ctl_copy.c). The setters
 * take ownership of the topology. */
void ctl__set_copy(struct ctl *c, struct topology *copy); /* NULL switches back to c->applied. */
void ctl__set_applied(struct ctl *c, struct topology *applied);
void ctl__use_newest(struct ctl *c);
/* Builds a topology from a snapshot. The reason for a failure goes to the server log. */
enum rc ctl__restore(struct bytes snapshot, struct topology **out);
enum rc ctl__clone(const struct topology *t, struct topology **out);
struct member ctl__member(const struct ctl *c);
void ctl__save_copy(struct ctl *c); /* Saves the member file if the topology has changed. */

/* ---- Startup (ctl_start.c). ctl__settle() makes a starting node a complete cluster of one,
 * with either driver. */
enum rc ctl__settle(struct ctl *c, char *why, size_t why_bytes);

/* ---- The log drivers (ctl_solo.c, ctl_raft.c). Each opens the log in the directory, which the
 * caller has locked. */
enum rc ctl__solo_open(struct ctl *c, char *why, size_t why_bytes);
enum rc ctl__raft_open(struct ctl *c, uint64_t id, const struct rl_members *first, char *why,
                       size_t why_bytes);

/* ---- Forwarding proposals to the Raft leader (ctl_forward.c). */
void ctl__forward(struct ctl *c, struct ctl_call *call, uint64_t leader);
bool ctl__forward_receive(struct ctl *c, uint64_t from, uint8_t type, struct bytes body);

#endif
