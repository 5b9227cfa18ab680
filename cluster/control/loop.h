/* cluster/control/loop.h: the event loop of the control thread. It owns an io instance, the Raft
 * log and the cluster bus, and runs membership and the features that register a loop_module.
 *
 * The owner provides the thread. Only the thread that called loop_open() may use the loop,
 * except for loop_post() and loop_stop(), which any thread may call. */
#ifndef MOON_CLUSTER_CONTROL_LOOP_H
#define MOON_CLUSTER_CONTROL_LOOP_H

#include "cluster/bus/bus.h"
#include "cluster/control/ctl.h"
#include "shard/rt/inbox.h"
#include "shard/rt/io.h"

struct loop;

/* A part is a module that runs on the control thread. Any callback may be NULL. The callbacks
 * report only nodes of this cluster. */
struct loop_module {
    void (*open)(struct loop *l);
    void (*tick)(struct loop *l); /* Called every 25 ms. */
    /* Called when the topology has changed. After CLUSTER MEET or RESET it may be that of
     * another cluster. */
    void (*on_topology)(struct loop *l);
    /* Called in every event-loop iteration, after its messages and posts. */
    void (*on_turn)(struct loop *l);
    /* Handles a message. Returns false if it is not for this module. */
    bool (*on_message)(struct loop *l, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body);
    void (*on_link)(struct loop *l, const struct bus_node *node, bool up);
    /* Called last: the bus and the ctl are closed, and all calls have ended. */
    void (*close)(struct loop *l);
};

struct loop_opts {
    enum io_kind io;
    /* The loop fills in net and now_ms, and also io and seed if they are not set. */
    struct ctl_opts ctl;
    /* A fixed set of voters, each with the address "<node id>@<ip:port of its bus>". If NULL,
     * cluster/membership/membership.h manages the voters. */
    const struct rl_members *members;
    uint64_t id; /* This node's Raft id in `members`. */
    /* Callbacks through which the membership code learns whether this node has any keys, and its
     * replication offset (0 for a replica without data). */
    bool (*has_keys)(void);
    uint64_t (*offset)(void);
    /* The options of the bus, whose pointers are borrowed until loop_close(). The loop fills in
     * io, now_ms, cluster, node, incarnation and events. */
    struct bus_opts bus;
    const struct loop_module *const *modules; /* The modules to run. Borrowed until loop_close(). */
    uint32_t modules_count;
    /* Called at the end of every event-loop iteration. May be NULL. */
    void (*on_turn)(void *ctx, struct loop *l);
    void *ctx;
};

/* Opens the Raft log and the bus, blocking. Fails like ctl_open_*() and bus_open(). */
MUST_CHECK enum rc loop_open(const struct loop_opts *opts, struct loop **out, char *why_out,
                             size_t why_bytes);
void loop_run(struct loop *l); /* Runs the event loop until loop_stop() is called. */
void loop_close(struct loop *l);

struct ctl *loop_ctl(struct loop *l);
struct bus *loop_bus(struct loop *l); /* Returns NULL while the loop is closing. */
uint64_t loop_now_ms(const struct loop *l);
/* Makes the next event-loop iteration begin within `ms`. */
void loop_wake_in(struct loop *l, uint32_t ms);
/* Returns the Raft leader as far as this node knows, or all zeros if there is none. */
struct topo_id loop_leader(const struct loop *l);

/* ---- Links to other nodes. A large cluster opens them on demand (cluster/membership/links.c). */

/* Returns true if a message can be sent to the node now. Otherwise the node is dialled, and a
 * later call may succeed. Either way the link is kept for a while. */
bool loop_link(struct loop *l, struct topo_id node);
/* Returns true if the node has a link, or lacks one only because none was needed. */
bool loop_may_reach(const struct loop *l, struct topo_id node);
/* Returns true if a link to the node is needed and there is none. */
bool loop_misses_link(const struct loop *l, struct topo_id node);

/* ---- Functions that any thread may call. Call loop_stop() once, after the last loop_post(). */
void loop_stop(struct loop *l);
/* A post is a callback that another thread queues for the control thread. The posts of one
 * thread run in order. loop_close() runs those that are still queued. */
struct loop_post {
    struct inbox_link link;
    void (*run)(struct loop_post *post, struct loop *l);
};
void loop_post(struct loop *l, struct loop_post *post);

#endif
