/* cluster/control/meta.h: the messages of meta.proto as structs. Their numbers are on the wire: docs/internals/formats/bus.md. */
#ifndef MOON_CLUSTER_CONTROL_META_H
#define MOON_CLUSTER_CONTROL_META_H

#include "cluster/control/ctl.h"

enum meta_message_type {
    META_PROPOSE = 1,
    META_RESULT = 2,
    META_DELTAS = 3,
    META_PULL = 4,
    META_PIECE = 5,
    META_ASK_OFFER = 6, /* empty */
    META_OFFER = 7,
    META_INVITE = 8,       /* empty: join me */
    META_JOIN = 9,         /* the body of an ABSORB entry */
    META_WELCOME = 10,     /* empty: you are in my topology, pull it */
    META_REFUSE = 11,      /* a text */
    META_RETIRE = 12,      /* Name, to the leader: that node is about to be forgotten */
    META_BROADCAST = 13,   /* Piece */
    META_ASK_APPLIED = 40, /* node/catalog/log.c */
    META_HAS_APPLIED = 41,
    META_SENTINEL = 42, /* empty: clients ask me as a sentinel */
};
enum health_message_type {
    HEALTH_STATUS = 1,
    HEALTH_ASK = 2, /* empty: send me your status */
};

struct meta_propose {
    uint64_t incarnation, counter, done_below; /* the node is whoever sent it */
    struct bytes entry;
};
/* Numbers on the wire. */
enum meta_outcome { META_APPLIED = 1, META_NOT_LEADER = 2, META_UNKNOWN = 3, META_STALE = 4 };
struct meta_result {
    uint64_t incarnation, counter;
    uint32_t outcome;
    uint64_t index;
    uint32_t verdict;
    uint64_t value;
    struct bytes text;
};
#define META_DELTAS_MAX 1024u
struct meta_deltas {
    const struct ctl_delta *deltas;
    uint32_t deltas_count;
};
struct meta_pull {
    uint64_t offset, version;
};
struct meta_piece {
    uint64_t offset, total;
    struct bytes data;
};
struct meta_offer {
    uint32_t nodes, seeds;
    bool has_keys;
};
struct meta_name {
    struct topo_id node;
};
#define META_SUSPECTS_MAX 2048u /* a status fits one frame */
struct meta_status {
    uint64_t raft_id, version, offset, term;
    const struct meta_name *suspects, *voters;
    uint32_t suspects_count, voters_count;
    bool settled, log_failed;
};
extern const struct wire_type meta_propose_wire, meta_result_wire, ctl_delta_wire, meta_deltas_wire,
    meta_pull_wire, meta_piece_wire, meta_offer_wire, meta_name_wire, meta_status_wire;

#endif
