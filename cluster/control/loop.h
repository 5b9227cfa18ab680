/* cluster/control/loop.h: what the ctl thread of a node does: its own io, the control log with Raft's driver, and, if
 * there are others, the bus. Its owner lends it a thread: everything here is of the thread that called
 * loop_open(), but loop_post() and loop_stop(), which any thread may call. */
#ifndef MOON_CLUSTER_CONTROL_LOOP_H
#define MOON_CLUSTER_CONTROL_LOOP_H

#include "cluster/bus/bus.h"
#include "cluster/control/ctl.h"
#include "shard/rt/inbox.h"
#include "shard/rt/io.h"

struct loop;

/* A feature that runs on the loop's thread. Any callback may be NULL. They hear only of nodes of this cluster. */
struct loop_part {
    void (*open)(struct loop *l);
    void (*tick)(struct loop *l); /* every 25 ms */
    void (*on_topology)(
        struct loop *l); /* it has changed; after MEET or RESET it is another cluster's */
    void (*on_turn)(struct loop *l); /* after the messages and posts of each turn */
    /* False: not a message of this part. */
    bool (*on_message)(struct loop *l, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body);
    void (*on_link)(struct loop *l, const struct bus_node *node, bool up);
    void (*close)(struct loop *l); /* bus and ctl are gone, all calls have ended */
};

struct loop_opts {
    enum io_kind io;
    struct ctl_opts ctl; /* net and now_ms are the loop's; so are io and seed, unless set */
    /* Fixed voters, each with the address "<node id>@<ip:port of its bus>"; NULL: as cluster/membership/membership.h keeps them. */
    const struct rl_members *members;
    uint64_t id; /* of this node among them */
    /* For membership, of the node's data: whether there is any; its replication offset, 0 for a replica without data. */
    bool (*has_keys)(void);
    uint64_t (*offset)(void);
    /* Its pointers are borrowed for good. io, now_ms, cluster, node, incarnation and events are the loop's. */
    struct bus_opts bus;
    const struct loop_part *const *parts; /* borrowed */
    uint32_t parts_count;
    /* Once per turn, after everything else; may be NULL. */
    void (*on_turn)(void *ctx, struct loop *l);
    void *ctx;
};

/* Blocking. Errors as ctl_open_…() and bus_open(). */
MUST_CHECK enum rc loop_open(const struct loop_opts *opts, struct loop **out, char *why_out,
                             size_t why_bytes);
void loop_run(struct loop *l); /* until loop_stop() */
void loop_close(struct loop *l);

struct ctl *loop_ctl(struct loop *l);
struct bus *loop_bus(struct loop *l); /* NULL: the loop is closing */
uint64_t loop_now_ms(const struct loop *l);
/* The next turn begins by then at the latest. */
void loop_wake_in(struct loop *l, uint32_t ms);
/* The node that leads the control log, as far as is known here; none: nobody. */
struct topo_id loop_leader(const struct loop *l);

/* ---- any thread; loop_stop() once, when nobody posts any more */
void loop_stop(struct loop *l);
/* Runs on the loop's thread, in the order of posting by one thread. What was posted and not run when the loop
 * stops is run by loop_close(). */
struct loop_post {
    struct inbox_link link;
    void (*run)(struct loop_post *post, struct loop *l);
};
void loop_post(struct loop *l, struct loop_post *post);

#endif
