/* tests/sim/group/sockets.h: the stream calls of shard/rt/io.h between simulated nodes. As with TCP, bytes arrive in order,
 * in pieces of any size, late or never; a cut link holds them back. */
#ifndef MOON_TESTS_SIM_GROUP_SOCKETS_H
#define MOON_TESTS_SIM_GROUP_SOCKETS_H

#include "shard/base/buf.h"
#include "shard/rt/io.h"

struct world_node;

struct sim_socket {          /* A socket's descriptor is its index in the world. */
    struct world_node *node; /* NULL if the socket is free */
    struct sim_socket *peer, *next;
    struct io_stream *stream;
    struct buf incoming;
    uint64_t due_ms; /* when `incoming`, or the peer's shutdown, arrives */
    bool shut;       /* The socket sends nothing more. */
    bool sending, paused, end_reported, closing, closed;
};
struct socket_io { /* Each worker has its own socket_io. */
    struct io io;
    struct world_node *node;
    struct sim_socket *sockets;
};

void sockets_init(struct socket_io *io, struct world_node *n);
bool sockets_have_events(const struct socket_io *io);
/* Connects two nodes, and returns the descriptor on `from`. The descriptor on `to` is one higher.
 * Returns -1 if they cannot reach each other. */
int sockets_connect(struct world_node *from, struct world_node *to);
/* Breaks the node's connections. Some of what it has sent is lost, and its peers learn of it at `known_ms`. */
void sockets_break(struct world_node *n, uint64_t known_ms);

#endif
