/* cluster/bus/bus.h: the cluster bus, which keeps links between the nodes and carries messages
 * over them. These links carry only control messages, which never wait behind bulk data (see
 * bulk.h). cluster/bus/FORMAT.md describes the protocol.
 *
 * A peer is a node that we want a link to. It is dialled, and redialled with back-off, until it
 * is removed; with bus_set_on_demand(), only while it is needed.
 * A node that dials us without being added is a guest for as long as its link lives.
 * A link counts only after its hello has shown the right cluster, a common protocol version, an
 * incarnation that is not outdated, and with TLS a certificate that names the node. Refused
 * connections cost bounded memory and rate-limited log lines. At most one link per node is used
 * for sending, regardless of which side dialled.
 *
 * Delivery is unreliable: a link that breaks loses its queue, and nothing is queued for a link
 * that is down. Over one link a message never arrives twice, or out of order within its channel.
 *
 * All calls and callbacks happen on the control thread, which runs the event loop of `io`.
 * Callbacks run inside io_turn() and bus_tick(), never inside bus_send() or bus_peer_*(). They
 * may call any function here except bus_close(). */
#ifndef MOON_CLUSTER_BUS_BUS_H
#define MOON_CLUSTER_BUS_BUS_H

#include "cluster/topology/entry.h"
#include "shard/base/limits.h"

struct io;
struct bus;
struct tls_context; /* Defined in shard/rt/tls.h. */

/* A channel selects the module that a message is for. The numbers are part of the protocol and
 * are never reused. */
enum bus_channel {
    BUS_LINK = 0, /* The bus itself: hello and ping. */
    BUS_RAFT = 1, /* Raft messages, up to BUS_MESSAGE_BYTES_MAX; long ones are fragmented. */
    BUS_META = 2, /* Topology deltas and forwarded proposals; sized and fragmented like BUS_RAFT. */
    /* Statuses and gossip. A message fits one frame and overtakes BUS_RAFT and BUS_META. */
    BUS_HEALTH = 3,
    BUS_GROUP = 4, /* Heartbeats within a group; sized and prioritised like BUS_HEALTH. */
    BUS_CHANNELS = 5,
};
/* The owner of a channel numbers its message types from 1. Raft messages carry their own type,
 * so BUS_RAFT needs only this one. */
#define BUS_RAFT_MESSAGE 1u

/* A node at the other end of a link. */
struct bus_node {
    struct topo_id id;
    /* Differs from ours only if admit() accepted a node of another cluster. */
    struct topo_cluster_id cluster;
    uint64_t incarnation;
    uint64_t meta_version; /* Its topology version at the time of the hello. */
    uint32_t version; /* The protocol version of this link, the highest that both sides speak. */
    /* The bus address that it announces; "" if it cannot be dialled. */
    char address[RAFT_ADDRESS_BYTES_MAX];
    char local_ip[48], remote_ip[48]; /* The IP addresses of the two ends of the link. */
    bool dialled;                     /* This node dialled the other one. */
    bool is_silent;                   /* Its link is open only because of bus_opts.patience_ms. */
    bool is_lossy;                    /* Its link has been losing packets for several seconds. */
};

struct bus_events {
    /* Delivers a message; `body` is borrowed for the call. Returns false for an unknown type,
     * which the bus only counts. */
    bool (*on_message)(void *ctx, const struct bus_node *from, uint16_t channel, uint8_t type,
                       struct bytes body);
    /* Reports that a link is up, so messages may be sent, or down, so queued ones are lost. A
     * new incarnation of the node appears as a down and an up. May be NULL. */
    void (*on_link)(void *ctx, const struct bus_node *node, bool up);
    /* Decides whether a guest may have a link. A guest is a node we have not added as a peer, or a
     * node of another cluster that takes part in a CLUSTER MEET. If NULL, only nodes of our cluster
     * are admitted. */
    bool (*admit)(void *ctx, const struct bus_node *node);
    /* Returns a reason to refuse a node, even a peer, or NULL to allow it. The callback may be
     * NULL. */
    const char *(*veto)(void *ctx, const struct bus_node *node);
    /* Returns true if a refused hello is no cause for a warning, because one end is just changing
     * clusters. `dialled` is the peer that this node dialled, or all zeros. May be NULL. */
    bool (*expects_refusal)(void *ctx, struct topo_id dialled, const char *why);
    /* Reports the outcome of a bus_meet() attempt. `node` is the node that answered. On failure
     * it is NULL and `why` says why the link was refused, or is "" if there was no answer. May
     * be NULL. */
    void (*on_meet)(void *ctx, const char *address, const struct bus_node *node, const char *why);
    void *ctx;
};

/* The reason that on_meet() gets in `why` when a node has dialled itself. */
#define BUS_WHY_SELF "that is this node itself"
/* The reason given when another node than the expected one answers a dial. */
#define BUS_WHY_OTHER "another node answers at this address"

/* A shared key. In the hello, both ends of a link prove that they know it. */
struct bus_secret {
    bool is_set;
    /* The key is derived from a password's hash, so the dialling node must also present the
     * password (vault.h). */
    bool is_of_hash;
    uint8_t key[32];
};
/* Derives a key; an empty password gives a key that is not set. */
struct bus_secret bus_secret_of(struct bytes password);
/* Two nodes get a link if they have one key in common. A key that is not set stands for "no
 * proof is needed". A hello offers proofs for the first BUS_PROOFS_MAX keys, or for only the
 * first key if the other side speaks protocol version 1. */
#define BUS_KEYS_MAX 64u
#define BUS_PROOFS_MAX 12u
struct bus_keys {
    uint32_t count; /* At least 1. */
    struct bus_secret at[BUS_KEYS_MAX];
    struct bus_vault *vault; /* Borrowed, or NULL. */
};

struct bus_opts {
    struct io *io;
    uint64_t now_ms; /* The monotonic clock of bus_tick(). */
    struct topo_cluster_id cluster;
    struct topo_id node;
    uint64_t incarnation;  /* The incarnation of this process, higher at every start. */
    uint64_t meta_version; /* See bus_set_meta_version(). */
    /* The "ip:port" that other nodes dial; NULL or "" if they cannot. Copied. */
    const char *announce;
    struct bus_events events;
    /* The numeric addresses to listen on, including "*" and "::*". A leading "-" marks one that
     * may be unavailable. With none, the bus only dials. */
    const char *const *binds;
    uint32_t binds_count;
    uint16_t port; /* 0 lets the kernel choose; see bus_port(). */
    /* NULL for plain text. It is borrowed. */
    struct tls_context *tls;
    /* A certificate with a name that matches this glob, such as "moon-*.example.net", is valid
     * for any node. If NULL or "", a certificate must carry the node's id (40 hex digits) as a
     * DNS name or URI. Copied. */
    const char *tls_name_pattern;
    struct bus_secret secret;
    bool plain_anywhere; /* Allows plain text beyond loopback (`tls-cluster no`). */
    /* For the following timeouts, 0 selects the default. */
    uint32_t hello_ms; /* The time a new connection has to complete its hello. Default 3,000. */
    uint32_t ping_ms;  /* A link that is silent for this long is pinged. Default 500. */
    /* A link is closed if it is silent, or accepts no data, for this long. Default 3,000. */
    uint32_t silence_ms;
    /* If not 0, the two timeouts above stretch to this while the other machine acknowledges all
     * that is sent. Its process is then paused or starved, and a new connection would only add to
     * its work. */
    uint32_t patience_ms;
    uint32_t retry_ms; /* The delay before the first redial; it doubles each time. Default 100. */
    /* The limit of that delay. Default 2,000. Jitter shortens each delay by up to half. */
    uint32_t retry_ms_max;
};

/* Opens the bus and binds its port, which may block. On RC_INVALID, RC_IO or RC_EXISTS (port in
 * use), why_out names the problem and the remedy. */
MUST_CHECK enum rc bus_open(const struct bus_opts *opts, struct bus **out, char *why_out,
                            size_t why_bytes);
/* Closes all links and runs the event loop until they are gone. No further callbacks are made. */
void bus_close(struct bus *b);
uint16_t bus_port(const struct bus *b); /* Returns the listening port, or 0 if there is none. */
/* Drives dialling, pings and timeouts. Call it about every 25 ms. */
void bus_tick(struct bus *b, uint64_t now_ms);

/* ---- Adding and removing peers, and sending messages to them. */

/* A bus address, "ip:port", with an IPv6 address in brackets. */
struct bus_address {
    char text[RAFT_ADDRESS_BYTES_MAX];
};
struct bus_address bus_address_of(struct bytes ip, uint16_t port);

/* Adds a peer, or changes its address. Returns RC_FULL beyond BUS_PEERS_MAX peers, and
 * RC_INVALID for our own id or an address that is not a numeric "ip:port" ("[::1]:7000" and
 * "::1:7000" are equivalent). */
MUST_CHECK enum rc bus_peer_add(struct bus *b, struct topo_id id, const char *address);
bool bus_peer_is_added(const struct bus *b, struct topo_id id);
/* Removes a peer and closes its link, if any. on_link() reports that later. */
void bus_peer_remove(struct bus *b, struct topo_id id);
/* From now on, dials a peer only for BUS_NEED_MS after each bus_peer_need(). */
void bus_set_on_demand(struct bus *b, bool on_demand);
#define BUS_NEED_MS 3000u
void bus_peer_need(struct bus *b, struct topo_id id);
/* Closes the link to a peer, which stays a peer. on_link() reports that later. */
void bus_hang_up(struct bus *b, struct topo_id id);
/* Dials an address whose node is not known (CLUSTER MEET), retrying for `give_up_ms`, or once if
 * that is 0. The node that answers is linked without being a peer, as if it had dialled us, with
 * the usual calls of admit() and on_link(). The two ends may be of different clusters; each asks
 * its own admit(). Returns RC_FULL beyond BUS_SEEDS_MAX addresses. */
MUST_CHECK enum rc bus_meet(struct bus *b, const char *address, uint32_t give_up_ms);

/* Queues a copy of the message. Fails with RC_CLOSED if there is no link to the node, RC_FULL if
 * its queue is full, or RC_TOOBIG. The bus counts the first two as drops, so a sender that
 * retries unanswered messages may ignore the result. */
enum rc bus_send(struct bus *b, struct topo_id to, uint16_t channel, uint8_t type,
                 struct bytes body);
/* Returns the number of queued messages that a new one on this channel would wait behind. */
uint32_t bus_queued(const struct bus *b, struct topo_id to, uint16_t channel);
/* Returns the node if it has a link, or NULL. The result is valid until the next io_turn() or
 * bus_tick(). */
const struct bus_node *bus_find(const struct bus *b, struct topo_id id);

/* ---- Settings that may change while the bus is open. */
void bus_set_meta_version(struct bus *b, uint64_t version);
/* Changes this node's identity or cluster, which closes all links. */
void bus_set_self(struct bus *b, struct topo_cluster_id cluster, struct topo_id node,
                  uint64_t incarnation);
/* Sets the shared keys for links opened from now on. They replace opts.secret. */
void bus_set_keys(struct bus *b, const struct bus_keys *keys);

/* ---- Statistics about links, refusals and dropped messages. */

/* Why a link was refused or closed. Functions return BUS_REFUSALS to mean "not refused". */
enum bus_refusal {
    BUS_REFUSED_TLS,         /* No TLS, or a certificate that our CA has not signed. */
    BUS_REFUSED_NAME,        /* The certificate names another node. */
    BUS_REFUSED_CLUSTER,     /* The node is of another cluster. */
    BUS_REFUSED_VERSION,     /* No common protocol version, or a frame of the wrong version. */
    BUS_REFUSED_REPLAY,      /* The hello answers another challenge, or uses another secret. */
    BUS_REFUSED_INCARNATION, /* A later incarnation of the node is already known. */
    BUS_REFUSED_NODE,        /* The node was not admitted, or is this node itself. */
    BUS_REFUSED_OVERSIZED,   /* A frame or message exceeds its size limit. */
    BUS_REFUSED_FRAME,       /* Bad magic, checksum or fragment order, or a malformed hello. */
    BUS_REFUSED_SLOW,        /* No hello within hello_ms. */
    /* Too many connections without a hello, too many at once, or too many guests. */
    BUS_REFUSED_CROWD,
    BUS_REFUSED_SILENT,  /* The other node sent nothing, or accepted no data, for silence_ms. */
    BUS_REFUSED_MEMORY,  /* The partly received messages of all links exceed their limit. */
    BUS_REFUSED_BY_PEER, /* The other end sent HELLO_REJECT. */
    BUS_REFUSALS,
};
const char *bus_refusal_name(enum bus_refusal r); /* Returns a name such as "wrong-certificate". */

struct bus_stats {
    /* Current connections that have completed their hello (links) and that have not (strangers). */
    uint64_t links, strangers;
    uint64_t dialled, dial_failed, accepted, linked, lost, duplicates;
    uint64_t frames_in, frames_out, bytes_in, bytes_out, messages_in, messages_out;
    uint64_t unknown; /* Messages ignored for an unknown type or channel. */
    /* Messages dropped because there was no link, the queue was full, or the link broke. */
    uint64_t dropped_down, dropped_full, dropped_lost;
    uint64_t queued_messages, queued_bytes, assembly_bytes; /* Current values, not totals. */
    uint64_t refused[BUS_REFUSALS];
};
void bus_stats(const struct bus *b, struct bus_stats *out);

/* Describes one link, for CLUSTER LINKS. */
struct bus_link_info {
    const struct bus_node *node;
    uint64_t since_ms; /* When the link's hello completed, on the monotonic clock. */
    uint64_t queued_messages, queued_bytes;
    bool tls;
};
void bus_each_link(const struct bus *b, void (*each)(void *ctx, const struct bus_link_info *link),
                   void *ctx);

/* ---- Choosing between TLS and plain text, according to the setting `tls-cluster`. */

enum bus_tls_wish { BUS_TLS_UNSET, BUS_TLS_YES, BUS_TLS_NO };
enum bus_mode { BUS_MODE_TLS, BUS_MODE_PLAIN, BUS_MODE_REFUSED };
/* Decides whether the bus uses TLS. `has_files` means that certificate, key and CA are all
 * configured. For BUS_MODE_REFUSED, why_out says what is wrong and how to fix it. */
enum bus_mode bus_mode_of(enum bus_tls_wish wish, bool has_files, const char *const *binds,
                          uint32_t binds_count, char *why_out, size_t why_bytes);

#endif
