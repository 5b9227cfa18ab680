/* node/cluster/mux/mux.h: channels between nodes. A channel is a stream of bytes in both directions, from
 * code on this node to a connection on another. All functions run on the channel's worker. */
#ifndef MOON_NODE_CLUSTER_MUX_MUX_H
#define MOON_NODE_CLUSTER_MUX_MUX_H

#include "cluster/topology/slotmap.h"
#include "node/core/worker.h"

#define MUX_CREDIT_BYTES (1u << 20)

struct mux_channel {
    struct mux_link *link; /* NULL once the channel is lost. */
    uint32_t number;
    bool is_late; /* It was opened after the other node had begun to stop, so nothing on it runs. */
    size_t window; /* At most MUX_CREDIT_BYTES. */
    size_t heard;  /* The bytes for which it has not been given new credit yet. */
    /* If its user sets `tenant`, what is written beyond the other node's credit waits in `held`, at that workspace's cost. */
    uint64_t tenant;
    int64_t may_send;
    struct buf held;
    size_t held_sent;
    /* A random name, which a later channel of the link may get again. To keep their messages apart,
     * the channels of a link share the counter *serial. */
    uint64_t name, *serial;
};

struct mux_loss {
    bool was_up;        /* The link had connected. */
    bool was_delivered; /* The other node may have acted on input that it has not answered. */
    bool lacks_memory;  /* The other node has refused the channel for that reason. */
    uint32_t silent_ms; /* If the link was ended for its silence: how long that had lasted. */
};

extern struct mux_hooks { /* node/cluster/proxy sets these functions. */
    void (*hear)(struct mux_channel *ch, struct bytes data);
    void (*lose)(struct mux_channel *ch, struct mux_loss loss);
    /* For the connection at the far end: it has opened, gets input, or gets mux_unblock(). */
    void (*opened)(struct conn *c), (*gets_input)(struct conn *c);
    void (*unblock)(struct conn *c, bool by_error);
    void (*gets_first_input)(struct conn *c, struct bytes data);
} mux_hooks;

/* Opens a channel to that member, which may be this node. It can be written at once. */
void mux_open(struct worker *w, struct mux_channel *ch, struct topo_id to, size_t window);
void mux_close(
    struct mux_channel *ch); /* The channel may be lost. For the others it must not be. */
void mux_write(struct mux_channel *ch, struct bytes data);
/* Notes that an answer is due, so that silence counts. A request that `is_quick` may wait a moment,
 * to share its write with others. */
void mux_await(struct mux_channel *ch, bool is_quick);
/* Lets the other node send up to `window` more bytes, unless it may still send more than that. */
void mux_give_credit(struct mux_channel *ch, size_t window);
/* Tells the other node that its output is still wanted, however long it has to wait. Call it once a second. */
void mux_keep_waiting(struct mux_channel *ch);
void mux_unblock(struct mux_channel *ch, bool by_error);
/* Returns true if a new channel would take a better way. */
bool mux_is_outdated(const struct mux_channel *ch);

/* Hands the links' input to the hooks. The user calls it in each event-loop iteration, before
 * requests run, and does not sleep while mux_is_due(). */
void mux_poll(struct worker *w);
bool mux_is_due(const struct worker *w);

/* Returns a hash of the id of the node whose channel ends in c. */
uint32_t mux_origin_of(const struct conn *c);

#endif
