/* node/cluster/mux/mux_priv.h: a link between two nodes, which carries many channels. It belongs to one
 * worker. link.c describes the frames. */
#ifndef MOON_NODE_CLUSTER_MUX_MUX_PRIV_H
#define MOON_NODE_CLUSTER_MUX_MUX_PRIV_H

#include "node/cluster/member/cluster.h"
#include "node/cluster/mux/mux.h"
#include "node/data/replication/group/link.h"

/* The kinds of frame on a link. The numbers are part of the protocol. */
enum frame_type {
    FRAME_DATA,
    FRAME_OPEN, /* Its length is the credit for the replies, or 0 for no limit. */
    FRAME_CLOSE,
    /* Ends a channel like FRAME_CLOSE, and also reports that no unanswered request has run. Its length is 0
     * if the node stops, and 1 if it lacks memory for this channel. */
    FRAME_REFUSE,
    FRAME_UNBLOCK, /* Applies CLIENT UNBLOCK to the connection at the far end of the channel. */
    FRAME_UNBLOCK_ERROR,
    FRAME_CREDIT, /* The other end may send as many more bytes as its length says. */
    FRAME_TUNNEL, /* Opens a channel that carries a whole link (tunnel.c). */
    FRAME_TICK, /* It has a time in place of a channel. The dialling node sends it back (lease.c). */
};

#define LEAST_INPUT_BYTES (16u << 10) /* A channel opens with this much credit for requests. */

enum link_kind {
    /* This node has dialled the link. Each of its channels is a struct mux_channel. */
    LINK_SHARED,
    /* Another node has dialled the link. Its channels end in connections on this node ("peers"). */
    LINK_ACCEPTED,
};

struct mux_link {
    /* Must be first. The connections on an accepted link use this I/O backend instead of the
     * worker's. */
    struct io io;
    struct mux_link *next, *next_busy;
    struct worker *worker;
    struct topo_id node;
    enum link_kind kind;
    uint64_t tag; /* Identifies the link in a dial request. */
    /* A random odd number from which the channels are named, and their shared counter. */
    uint64_t first_channel, serial;
    uint32_t dial_s;          /* Seconds for which the link has been dialling. */
    struct flow_link *socket; /* NULL while dialling, and for a link from this node to itself. */
    /* For a link from this node to itself: its other end. Otherwise NULL. */
    struct mux_link *twin;
    struct buf in, out; /* The input and output buffers, used while the link has no socket. */
    /* The link has no socket, and runs through a third node. `tunnel` is NULL once that has ended. */
    bool is_detour;
    struct tunnel *tunnel;
    bool peer_stops; /* The other node has sent a REFUSE, and so refuses every later channel. */
    bool is_retired; /* New channels take another way: a detour, or the direct one again. */
    /* Since when an answer has been awaited without any input, or 0, when the node was probed, and
     * when this link was pinged. */
    uint64_t awaited_ms, probed_ms, pinged_ms;
    uint32_t silent_ms;    /* If the link was ended for its silence: how long that had lasted. */
    uint64_t lease_end_ms; /* Until then the link's requests may run (lease.c). */
    uint32_t tick;         /* The last one that has come. */
    bool owes_tick;
    bool is_held;     /* The lease of this accepted link has ended, so its connections wait. */
    bool is_given_up; /* This node renews the lease no more, and closes the link at its end. */
    bool was_up, is_lost;
    bool is_over;  /* The link is lost, and its channels have been notified. */
    bool is_busy;  /* The link is on mux_worker.busy_links. */
    bool has_news; /* mux_poll() has work to do. */
    char address[64];
    /* For each channel, a pointer to its struct mux_channel or its connection, a marked tunnel, or NULL
     * if this end has closed. */
    struct buf ends;
    struct buf free_channels; /* The unused channel numbers, as an array of uint32_t. */
    size_t last_frame;        /* Where the output's last frame begins, if it may still grow. */
    size_t taken;             /* The bytes of input that were handed to the channels. */
    size_t frame_left;        /* The bytes that the frame being read still lacks. */
    uint32_t channel;         /* The channel of the frame being read. */
    /* Counts of pipelined requests: those not yet sent, and those in the last write if it is
     * unanswered. */
    uint32_t quick_unsent, quick_sent;
    uint64_t sent_ns;       /* When the oldest unanswered write was sent, or 0. */
    uint64_t near_until_ns; /* Until this time the other node counts as having low latency. */
    /* The number of connections on an accepted link. The two lists below hold their streams that
     * await a send or close event. */
    uint32_t streams;
    struct io_stream *sending, *closed;
};

struct mux_worker {
    /* All links to other nodes, and those that have work for the next loop iteration. */
    struct mux_link *links, *busy_links;
    bool links_are_due; /* The thread must not sleep before it has served `busy_links`. */
    /* Unanswered pipelined requests on all links: the sum of mux_link.quick_sent. */
    uint32_t quick_sent;
    /* Ends the time in which new requests are held back until the unanswered ones have replied. */
    struct timer gather;
    struct timer watch;     /* Checks the links while an answer is due (watch.c). */
    uint64_t leases_due_ms; /* No lease of an accepted link ends before this time. */
    uint32_t dials;
};

/* ---- Links and channels (link.c). */
struct mux_link *link__new(struct worker *w, struct topo_id id, enum link_kind kind);
/* Returns the link to the node that has its own socket, and dials it if there is none. */
struct mux_link *link__direct(struct worker *w, struct topo_id id);
uint32_t link__take_channel(struct mux_link *l, void *end);
uint32_t link__channels_count(const struct mux_link *l);
bool link__is_unused(const struct mux_link *l);
void link__write(struct mux_link *l, uint32_t channel, struct bytes data);
void link__signal(struct mux_link *l, uint32_t channel, enum frame_type type, size_t credit);
void **link__end(struct mux_link *l, uint32_t channel);
size_t link__unsent_bytes(const struct mux_link *l);
void link__wake(struct mux_link *l);
/* Takes over the socket of `bulk`. Its fd is -1 if the dial has failed. */
void link__connected(struct mux_link *l, const struct bus_bulk *bulk);
/* Returns a new link that the node has dialled. It counts as a client. */
struct mux_link *link__accept(struct worker *w, struct topo_id from);

/* ---- Ending the links to nodes that are gone or cut off (watch.c). */
/* Notes that an answer is due on the link. */
void watch__await(struct mux_link *l);
/* Ends the link as soon as its lease allows, and notes how long its requests have waited for a silent node. */
void watch__give_up(struct mux_link *l);
void watch__links(struct worker *w);

/* ---- Keeping a request from running after its link was given up (lease.c). */
void lease__begin(struct mux_link *l); /* The link has come up, which counts as a first tick. */
void lease__send_tick(struct mux_link *l);
void lease__hear_tick(struct mux_link *l, uint32_t tick);
/* Returns a tick that has come, or makes the connections of an accepted link wait or go on. */
void lease__keep(struct mux_link *l);
/* Returns true if the other node may still begin a write that this one has sent on the link. */
bool lease__binds(const struct mux_link *l);

/* ---- Links that run through a third node (tunnel.c). A tunnel in link.ends has its lowest bit set. */
static inline struct tunnel *tunnel__of(void *end)
{
    return (uintptr_t)end & 1 ? (struct tunnel *)(void *)((char *)end - 1) : NULL;
}
void tunnel__dial(struct mux_link *l, struct topo_id via);
void tunnel__accept(struct mux_link *carrier, uint32_t channel);
void tunnel__hear(struct tunnel *t, struct bytes data);
/* Exchanges the input and output of the link that the tunnel carries. */
void tunnel__flush(struct tunnel *t);
/* Closes the channel, and ends what it carries. */
void tunnel__end(struct tunnel *t);

/* ---- The connections at the far end of a link's channels (carried.c). */
extern const struct io_ops carried__ops;
void carried__hear(struct conn *c, struct bytes data);
/* Returns false if the frame breaks the protocol. */
bool carried__take_signal(struct mux_link *l, uint32_t channel, enum frame_type type,
                          uint32_t credit);
/* Sends further pieces of long replies, and reports the sends and closes that are complete. */
void carried__finish(struct mux_link *l);
/* Returns true if some connection on the link is waiting for carried__finish(). */
bool carried__is_due(const struct mux_link *l);

/* ---- Getting a socket for a link (dial.c). */
void dial__start(struct mux_link *l);
void dial__listen(struct worker *w, bool on);

#endif
