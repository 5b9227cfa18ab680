/* cluster/bus/bus_priv.h: the state shared by bus.c (peers, dialling, timers) and link.c (one
 * connection). Only the control thread uses it.
 *
 * Links are closed (bus__link_end) only inside io_turn() and bus_tick(), and freed by their
 * on_gone callback. The public functions merely mark a link for closing, so they are safe to
 * call from any callback. */
#ifndef MOON_CLUSTER_BUS_BUS_PRIV_H
#define MOON_CLUSTER_BUS_BUS_PRIV_H

#include "cluster/bus/bulk.h"
#include "cluster/bus/hello.h"
#include "cluster/bus/ping.h"
#include "shard/base/rng.h"
#include "shard/rt/io.h"
#include "shard/rt/tls.h"

#define BUS_WHY_CROSSED "both nodes dialled at once, and the other link stays"

enum { LANE_URGENT, LANE_RAFT, LANE_META, LANES };
struct bus_item {
    struct bus_item *next;
    uint16_t channel;
    uint8_t type;
    size_t len;
    uint8_t data[];
};
struct bus_lane {
    struct bus_item *head, **tail;
    /* How many bytes of the queue's first message have already been put into frames. */
    size_t done;
    size_t bytes;
    uint32_t messages;
};

struct bus_peer;
struct bus_link {
    struct io_stream stream;
    struct bus *bus;
    struct bus_link *older, *newer; /* The list of all open links. */
    struct bus_peer *peer; /* Set if we dial a known peer, and after the hello; otherwise NULL. */
    struct bus_talk talk;
    struct tls *tls; /* NULL for plain text. */
    struct buf out;  /* Frames that wait for the current send or the TLS handshake. */
    struct buf wire; /* The bytes of the send in flight. */
    struct bus_lane lanes[LANES];
    uint32_t turn; /* The send queue ("lane") whose frame goes next: LANE_RAFT or LANE_META. */
    bool sending, up, ended;
    bool goodbye; /* The link was refused, and closes once `out` has been sent. */
    bool broken;  /* The next tick closes the link. */
    /* If not 0, another link has replaced this one, which closes at this time. Until then it
     * delivers what is in flight. */
    uint64_t retire_at_ms;
    bool accepted;
    int bulk_fd; /* The socket to hand over once the link is gone, or -1. */
    uint64_t bulk_tag;
    uint64_t begun_ms, up_ms, send_ms;
    /* While the other process is silent: when its machine last had all that was sent. */
    uint64_t received_ms;
    struct bus_ping ping;
    struct {
        uint64_t sampled_ms;
        uint32_t sent, resent; /* The kernel's counts of packets at that time. */
        uint32_t score;
    } loss;
    size_t counted; /* This link's share of bus.assembly, the bytes of partly received messages. */
    char name[64];  /* The remote socket address. */
    char local_name[64]; /* The local socket address. */
};

/* A node that was added as a peer or that has a link. */
struct bus_peer {
    struct topo_id id;
    /* `wanted`: added by bus_peer_add(). `reported`: on_link() has reported it as up. */
    bool wanted, reported;
    bool close; /* The peer was removed; the next tick closes its links. */
    char address[RAFT_ADDRESS_BYTES_MAX];
    struct bus_link *link;    /* The link used for sending. */
    struct bus_link *dial;    /* Our outgoing link, until its hello completes. */
    struct bus_node node;     /* The node as it was reported to on_link(). */
    uint64_t incarnation;     /* The latest incarnation seen. */
    uint64_t needed_until_ms; /* See bus_peer_need(). */
    uint64_t retry_at_ms;
    uint32_t retry_ms;
};
struct bus_seed {
    char address[RAFT_ADDRESS_BYTES_MAX];
    uint64_t retry_at_ms, give_up_at_ms;
    uint32_t retry_ms;
    struct bus_link *dial;
    bool tried;
};

struct bus_listener {
    struct io_listener io;
    struct bus *bus;
};
struct bus_quiet { /* Rate-limits the log lines about one kind of refusal. */
    uint64_t since_ms;
    uint32_t lines, silenced;
};

struct bus {
    struct bus_opts opts; /* Pointers that were borrowed only for bus_open() are NULL here. */
    struct bus_self self;
    char pattern[256];
    uint64_t now_ms;
    struct rng rng;
    struct bus_listener listeners[BUS_BINDS_MAX];
    uint32_t listeners_count;
    uint16_t port;
    struct bus_link *oldest, *newest;
    uint32_t live, dying;
    bool closing, lazy_pings, on_demand;
    struct bus_peer **peers; /* Sorted by id. */
    uint32_t peers_count, peers_cap, guests;
    struct bus_seed seeds[BUS_SEEDS_MAX];
    uint32_t seeds_count;
    uint32_t accepts; /* Connections accepted from unknown addresses in this tick. */
    size_t assembly, queued_bytes;
    uint64_t queued_messages;
    bus_bulk_taker *bulk_taker;
    struct bus_stats stats;
    struct bus_quiet quiet[BUS_REFUSALS];
};

/* ---- Opening, using and closing one connection (link.c). */

/* Opens a link, which takes over fd. `expected` is the node that must answer; it is all zeros for
 * an incoming connection or a bus_meet() address. Returns NULL on failure, and the caller then
 * closes fd. */
MUST_CHECK struct bus_link *bus__link_open(struct bus *b, int fd, bool dialled,
                                           struct topo_id expected, bool meet);
/* Closes the link and updates its peer. The link must not be used afterwards. */
void bus__link_end(struct bus_link *l);
/* Counts and logs a refusal and closes the link: at once if it is up, otherwise after the
 * rejection has been sent. */
void bus__link_refuse(struct bus_link *l, enum bus_refusal refusal, const char *why);
void bus__link_tick(struct bus_link *l);
void bus__measure_loss(struct bus_link *l); /* Sets bus_node.is_lossy (loss.c). */
MUST_CHECK enum rc bus__link_send(struct bus_link *l, uint16_t channel, uint8_t type,
                                  struct bytes body);

/* ---- Calls by which a link reports to the bus (bus.c). */

void bus__refused(struct bus *b, enum bus_refusal refusal, const char *who, const char *why);
enum bus_refusal bus__check_peer(struct bus_link *l, const char **why_out);
/* If the link was dialled for bus_meet(), reports the failure to on_meet(). */
void bus__seed_failed(struct bus_link *l, const char *why);
void bus__link_up(struct bus_link *l);
/* Called after `l` was closed and taken off the list of links. */
void bus__link_over(struct bus_link *l);
/* Returns true if an added peer has the IP address of this socket name. */
bool bus__is_of_peer(const struct bus *b, const char *name);
const struct bus_peer *bus__peer(const struct bus *b, struct topo_id id);

/* ---- Handing a bulk connection over to another thread (bulk.c). */

void bus__bulk_up(struct bus_link *l);
void bus__bulk_gone(struct bus_link *l);

/* ---- Parsing bus addresses (address.c). */

/* Splits "ip:port". Returns false if the text is not such an address. */
MUST_CHECK bool bus__address_split(const char *address, char *ip_out, size_t ip_bytes,
                                   uint16_t *port_out);

#endif
