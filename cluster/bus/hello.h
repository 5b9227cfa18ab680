/* cluster/bus/hello.h: the handshake that opens a link: its messages, and the state machine (a
 * "talk") that both nodes run until each has authenticated the other. It does no I/O; the
 * control thread feeds it. cluster/bus/FORMAT.md describes the messages and their order. */
#ifndef MOON_CLUSTER_BUS_HELLO_H
#define MOON_CLUSTER_BUS_HELLO_H

#include "cluster/bus/frame.h"

/* The protocol versions that this program speaks. Those before 3 belong to Moon 0.1. Version 4
 * measures links with its statuses, and relays proposals. */
#define BUS_VERSION_MIN 3u
#define BUS_VERSION_MAX 4u
#define BUS_NONCE_BYTES 16u
#define BUS_KIND_CONTROL 0u

/* The message types of the BUS_LINK channel. */
enum bus_link_type {
    BUS_CHALLENGE = 1,
    BUS_HELLO = 2,
    BUS_HELLO_OK = 3,
    BUS_HELLO_REJECT = 4,
    BUS_PING = 5,
    BUS_PONG = 6,
};
/* The reasons in a HelloReject. These numbers are part of the protocol. */
enum bus_reject {
    BUS_REJECT_OTHER = 0,
    BUS_REJECT_CLUSTER = 1,
    BUS_REJECT_VERSION = 2,
    BUS_REJECT_REPLAY = 3,
    BUS_REJECT_INCARNATION = 4,
    BUS_REJECT_NODE = 5,
    BUS_REJECT_NAME = 6,
};

struct bus_nonce {
    uint8_t bytes[BUS_NONCE_BYTES];
};
struct bus_challenge {
    struct bus_nonce nonce;
    uint32_t version_min, version_max;
};
struct bus_hello {
    struct bus_nonce answer, nonce;
    uint32_t version_min, version_max, kind;
    struct topo_cluster_id cluster;
    struct topo_id node;
    uint64_t incarnation, meta_version;
    struct bytes address;
    bool meet;
    struct bytes proofs, passwords;
};
struct bus_hello_ok {
    struct bus_nonce answer;
    uint32_t version;
    struct topo_cluster_id cluster;
    struct topo_id node;
    uint64_t incarnation, meta_version;
    struct bytes address;
};
struct bus_hello_reject {
    uint32_t reason;
    struct bytes text;
};
extern const struct wire_type bus_challenge_wire, bus_hello_wire, bus_hello_ok_wire,
    bus_hello_reject_wire;

/* This node's side of the handshake. */
struct bus_self {
    struct topo_cluster_id cluster;
    struct topo_id node;
    uint64_t incarnation, meta_version;
    char address[RAFT_ADDRESS_BYTES_MAX];
    uint32_t version_min, version_max;
    /* The shared secrets. If keys.count is 0, keys.at[0] is still used, as an unset key. */
    struct bus_keys keys;
    bool takes_bulk; /* Bulk connections (bulk.h) are accepted. */
};

enum bus_phase {
    BUS_WAITS_CHALLENGE, /* This node dialled and awaits the challenge. */
    BUS_WAITS_HELLO,     /* The other node dialled. */
    BUS_WAITS_OK,        /* We dialled and have sent our hello. */
    BUS_UP,
    BUS_OVER, /* Refused or handed over; pending output may still be sent. */
};
/* The protocol state of one link. */
struct bus_talk {
    const struct bus_self *self; /* Borrowed. */
    enum bus_phase phase;
    bool dialled, meet;
    bool pong_due;
    uint32_t kind;
    struct topo_id expected; /* The node that must answer; all zeros accepts any. */
    struct bus_nonce nonce;  /* The nonce that the other end must answer. */
    struct bus_node node;    /* The other end, valid once it has identified itself. */
    struct bus_reader reader;
    char why[200]; /* The text of a refusal. */
};
struct bus_talk_events {
    /* Decides whether to accept the node in t->node, which has passed all checks that need no
     * knowledge of other links. Returns BUS_REFUSALS to accept it. Otherwise it sets *why_out to
     * a static text or to t->why. */
    enum bus_refusal (*judge)(void *ctx, struct bus_talk *t, const char **why_out);
    void (*up)(void *ctx, struct bus_talk *t); /* The handshake has completed. */
    /* Delivers a message. Returns false for an unknown type. */
    bool (*message)(void *ctx, struct bus_talk *t, uint16_t channel, uint8_t type,
                    struct bytes body);
    bool (*hold)(void *ctx, size_t more);
    void (*unknown)(void *ctx);
    void *ctx;
};

/* These start the handshake on an accepted or a dialled connection. `expected` is the node that
 * must answer, or all zeros for any. With `meet` it may be of another cluster, if judge()
 * agrees. */
void bus_talk_accept(struct bus_talk *t, const struct bus_self *self, struct bus_nonce nonce,
                     struct buf *out);
void bus_talk_dial(struct bus_talk *t, const struct bus_self *self, struct bus_nonce nonce,
                   struct topo_id expected, bool meet);
void bus_talk_free(struct bus_talk *t);
/* Consumes decrypted bytes and appends any answers to `out`. Returns BUS_REFUSALS to continue.
 * Any other value ends the handshake, with the reason for the server log in *why_out; `out`
 * should still be sent. */
enum bus_refusal bus_talk_feed(struct bus_talk *t, struct bytes in, struct buf *out,
                               const struct bus_talk_events *events, const char **why_out);
void bus_ping_put(struct buf *out, const struct bus_talk *t);
void bus_pong_put(struct buf *out, const struct bus_talk *t);

#endif
