/* cluster/control/meta.h: the messages of meta.proto as structs. Control threads exchange them
 * on the META and HEALTH channels of the bus. The type numbers are part of the protocol; see
 * cluster/bus/FORMAT.md. */
#ifndef MOON_CLUSTER_CONTROL_META_H
#define MOON_CLUSTER_CONTROL_META_H

#include "cluster/control/ctl.h"

enum meta_message_type {
    META_PROPOSE = 1,
    META_RESULT = 2,
    META_DELTAS = 3,
    META_PULL = 4,
    META_PIECE = 5,
    META_ASK_OFFER = 6, /* No body. Asks for a META_OFFER. */
    META_OFFER = 7,
    META_INVITE = 8, /* No body. Asks the receiver to join the sender's cluster. */
    META_JOIN = 9,   /* The body of an ABSORB entry. */
    /* No body. The receiver is now in the sender's topology and should pull it. */
    META_WELCOME = 10,
    META_REFUSE = 11, /* The reason, as text. */
    META_RETIRE = 12, /* Asks the leader to take a node's vote away. The body is a Name message. */
    META_BROADCAST = 13, /* Part of a batch of published messages. The body is a Piece message. */
    META_ASK_ADDRESSES =
        14, /* No body. This and the next type belong to node/cluster/member/addresses.c. */
    META_ADDRESSES = 15, /* Lines of a node id, a space and that node's bus address. */
    META_RELAYED = 16,
    META_ASK_APPLIED = 40, /* This and the next type belong to node/cluster/catalog/log.c. */
    META_HAS_APPLIED = 41,
    /* Clients are using the sender as a sentinel. The body is its Sentinel port (u16), or empty. */
    META_SENTINEL = 42,
    /* No body. The sender is still applying the definitions that a META_ASK_APPLIED asked about. */
    META_IS_APPLYING = 43,
};
enum health_message_type {
    HEALTH_STATUS = 1,
    HEALTH_ASK = 2, /* No body. Asks the receiver for its status. */
    /* No body. The sender offers to close an idle link, and will not use it again unless it gets a
     * status. Types 3 to 5 belong to gossip. */
    HEALTH_RELEASE = 6,
};

struct meta_propose {
    /* The request id, whose node is the sender. The sender has the results of all counters below
     * done_below. */
    uint64_t incarnation, counter, done_below;
    struct bytes entry;
};
/* The outcome of a forwarded proposal. The numbers are part of the protocol. */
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
    uint64_t offset, version, era;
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
#define META_SUSPECTS_MAX 2048u /* With this limit a status fits in one frame. */
#define META_CUT_MAX 32u
struct meta_status {
    uint64_t raft_id, version, offset, term, stamp_us, echo_us, held_us, era;
    const struct meta_name *suspects, *voters, *cut;
    uint32_t suspects_count, voters_count, cut_count, reach, digest;
    bool settled, log_failed, wants_leader, watches_all, parted;
    struct topo_id leader;
};
struct meta_relayed {
    struct topo_id origin, target;
    uint8_t type;
    struct bytes body;
};
extern const struct wire_type meta_propose_wire, meta_result_wire, ctl_delta_wire, meta_deltas_wire,
    meta_pull_wire, meta_piece_wire, meta_offer_wire, meta_name_wire, meta_status_wire,
    meta_relayed_wire;

#endif
