/* node/proxy/link.h: a link between two nodes, which carries many channels. It belongs to one
 * worker. link.c describes the frames. */
#ifndef MOON_NODE_PROXY_LINK_H
#define MOON_NODE_PROXY_LINK_H

#include "node/proxy/proxy_priv.h"

/* The numbers are part of the protocol. */
enum frame_type {
    FRAME_DATA,
    FRAME_OPEN,
    FRAME_CLOSE,
    FRAME_REFUSE,  /* Answers OPEN like CLOSE, and says that nothing of the channel has run. */
    FRAME_UNBLOCK, /* CLIENT UNBLOCK of the channel's peer. */
    FRAME_UNBLOCK_ERROR,
};
enum link_kind {
    LINK_SHARED,   /* This node has dialled it. Its channels end in upstreams. */
    LINK_PLAIN,    /* The link carries a single channel, without frames. */
    LINK_ACCEPTED, /* Its channels end in peer connections. */
};

struct proxy_link {
    struct io io; /* Must be first. The peer connections use it in place of the worker's. */
    struct proxy_link *next, *next_busy;
    struct worker *worker;
    struct topo_id node;
    enum link_kind kind;
    uint64_t tag;             /* Identifies the link in a dial request. */
    uint32_t dial_s;          /* How long it has been dialling. */
    struct flow_link *socket; /* NULL while dialling, and within one node. */
    struct proxy_link *twin;  /* The other end within one node, or NULL. */
    struct buf in, out;       /* They stand in for those of a missing socket. */
    bool was_up, is_lost;
    bool is_over;  /* It is lost, and its channels have been told. */
    bool is_busy;  /* It is on proxy_worker.busy_links. */
    bool has_news; /* links__poll() has work to do. */
    char address[64];
    /* For each channel a pointer to its upstream or connection, or NULL if this end has closed. */
    struct buf ends;
    struct buf free_channels; /* Numbers of type uint32_t. */
    size_t last_frame;        /* Where the output's last frame begins, if it may still grow. */
    size_t taken;             /* The bytes of input that were handed to the channels. */
    size_t frame_left;        /* The bytes that the frame being read still lacks. */
    uint32_t channel;         /* That frame's channel. */
    /* Quick requests that are yet to leave, and those of the last write if that is unanswered. */
    uint32_t quick_unsent, quick_sent;
    uint64_t sent_ns;       /* When the oldest unanswered write left, or 0. */
    uint64_t near_until_ns; /* Until then the other node counts as one that answers at once. */
    /* The streams of its peer connections: how many exist, and those that await an event. */
    uint32_t streams;
    struct io_stream *sending, *closed;
};

/* ---- Links and channels (link.c). */
/* Opens a channel to u->node, and a link if there is none. */
void link__attach(struct upstream *u);
void link__detach(struct upstream *u);
void link__write(struct proxy_link *l, uint32_t channel, struct bytes data);
void link__signal(struct proxy_link *l, uint32_t channel, enum frame_type type);
void **link__end(struct proxy_link *l, uint32_t channel);
size_t link__unsent_bytes(const struct proxy_link *l);
void link__wake(struct proxy_link *l);
/* These two take over the socket of `bulk`. Its fd is -1 if the dial has failed. */
void link__connected(struct proxy_link *l, const struct bus_bulk *bulk);
void link__accept(struct worker *w, const struct bus_bulk *bulk);
void links__poll(struct worker *w);  /* Hands the input to the channels, before requests run. */
void links__flush(struct worker *w); /* Sends the output, after the connections have sent theirs. */
void links__cron(struct worker *w);
void links__close(struct worker *w);

/* ---- The peer connections of an accepted link (carried.c). */
extern const struct io_ops carried__ops;
void carried__hear(struct conn *c, struct bytes data);
/* Returns false if the frame breaks the protocol. */
bool carried__take_signal(struct proxy_link *l, uint32_t channel, enum frame_type type);
void carried__finish(struct proxy_link *l); /* Reports the sends and closes that are complete. */
/* Returns true if some connection cannot go on before carried__finish(). */
bool carried__is_due(const struct proxy_link *l);

/* ---- Getting a socket for a link (dial.c). */
void dial__start(struct proxy_link *l);
void dial__listen(struct worker *w, bool on);
bool dial__pending(const struct worker *w);
void dial__take(struct worker *w);

#endif
