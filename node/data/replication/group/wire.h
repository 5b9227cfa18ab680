/* node/data/replication/group/wire.h: the messages between a primary and a replica
 * (node/data/replication/group/FORMAT.md). The structs match the wire format exactly:
 * little-endian, without padding. The functions do no I/O, and any thread may call them. */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_WIRE_H
#define MOON_NODE_DATA_REPLICATION_GROUP_WIRE_H

#include "cluster/topology/entry.h"
#include "shard/base/slot.h"
#include "shard/ds/byte_window.h"
#include "shard/journal/record.h"

#define FLOW_VERSION 1u
#define FLOW_HEAD_BYTES 12u
#define FLOW_BODY_MAX (256u << 10)
#define FLOW_BEGIN 1u /* The first offset of every replication stream. Offset 0 means "nothing". */

enum flow_type {
    FLOW_MSYNC = 1,
    FLOW_OFFER = 2,
    FLOW_HAVE = 3,
    FLOW_PLAN = 4,
    FLOW_JOIN = 5,
    FLOW_REFUSE = 6,
    FLOW_RECORDS = 7,
    FLOW_SNAPSHOT = 8,
    FLOW_SNAPSHOT_END = 9,
    FLOW_ACK = 10,
    FLOW_FSYNC = 11,
    FLOW_PING = 12,
    FLOW_PONG = 13,
    FLOW_COMPARE = 14, /* It is sent from feature level 4 on. */
};

struct flow_slots {
    uint64_t bits[SLOT_COUNT / 64];
};
static inline bool flow_slots_has(const struct flow_slots *s, uint32_t slot)
{
    return s->bits[slot / 64] >> slot % 64 & 1;
}
static inline void flow_slots_add(struct flow_slots *s, uint32_t slot)
{
    s->bits[slot / 64] |= UINT64_C(1) << slot % 64;
}
uint32_t flow_slots_count(const struct flow_slots *s);

/* A position in one primary's stream: a byte offset in each of its flows (one per shard). */
struct flow_position {
    uint64_t stream; /* A random ID chosen by the primary. 0 means no position. */
    uint64_t flows;
    uint64_t offset[SHARDS_MAX];
};
struct flow_msync {
    uint32_t version;
    struct topo_id group;
    uint64_t history, primary_incarnation, replica_incarnation;
};
struct flow_offer {
    uint64_t stream;
    /* The position in the previous primary's stream at which the current stream began. */
    struct flow_position fork;
    /* The rest is sent from feature level 4 on. These are the stamps of two PONGs on flow 0, or 0 if
     * unknown: the last that the primary has sent to this replica, and the last that it got itself
     * in the stream of `fork`. */
    uint64_t pong_sent, pong_received;
};
#define FLOW_OFFER_BYTES_0_2 offsetof(struct flow_offer, pong_sent)
/* The replica's data equals the data at `base`, except for the slots in `differ`. */
struct flow_have {
    struct flow_position base;
    struct flow_slots differ;
};
enum flow_kind { FLOW_CONTINUE, FLOW_REPAIR, FLOW_FULL, FLOW_KINDS };
/* The resync plan. Each shard's stream (flow) carries its records from `start` to `cut`, then a
 * snapshot of `slots` as of `cut`, then the records after `cut`. */
struct flow_plan {
    uint64_t session, kind;
    struct flow_position start;
    uint64_t cut[SHARDS_MAX];
    struct flow_slots slots;
};
struct flow_ack {
    uint64_t applied, durable, has_log;
};
struct flow_pong {
    uint64_t stamp, offset;
};

/* The body of a COMPARE message is a list of facts about the primary's data. */
enum flow_fact_kind {
    /* The flow's slots from `outline` up to `slot` are empty, and `slot` has `value` keys. A `slot`
     * of SLOT_COUNT ends the database. */
    FACT_COUNT,
    /* The key that follows exists, and `outline` is a hash of its type and expiry. */
    FACT_KEY,
    /* Moreover `value` is the digest of a part of its value. The part's position follows the key. */
    FACT_PART,
    FACT_DIGEST,   /* Moreover `value` is the digest of its whole value. */
    FACT_LONG_SUM, /* Like FACT_SUM, but of whole digests. It is only read. */
    FACT_SUM,      /* `outline` and `value` are sums over all keys of the slot. */
};
struct flow_fact {
    uint8_t kind, db;
    uint16_t slot;
    uint32_t key_bytes, outline, part_bytes;
    uint64_t value;
};
/* Takes a fact and its key off *in. Returns false if no valid one begins there. */
bool flow_fact_take(struct bytes *in, struct flow_fact *out, struct bytes *key_out);

struct flow_message {
    enum flow_type type;
    /* For the message types that carry records or a snapshot: the body may end inside a record
     * group. */
    bool more;
    struct bytes body; /* Borrowed from the input. */
    union {
        struct flow_msync msync;
        struct flow_offer offer;
        struct flow_have have;
        struct flow_plan plan;
        struct flow_ack ack;
        struct flow_pong pong;
        /* The session of a JOIN, the offset of an FSYNC, or the timestamp of a PING. */
        uint64_t number;
    };
};
void flow_message_put(struct buf *out, enum flow_type type, bool more, struct bytes body);
/* Takes one message off *in. Returns RC_AGAIN if it is incomplete, or RC_CORRUPT with the reason
 * in *why_out. */
MUST_CHECK enum rc flow_message_take(struct bytes *in, struct flow_message *out,
                                     const char **why_out);

/* A record group: records that are applied atomically. */
struct flow_group {
    size_t bytes;
    uint64_t shards; /* Bit mask of the replica's shards that the record group affects. */
    uint64_t txid;   /* The cross-shard transaction that the record group is part of, or 0. */
    /* Bit mask of the flows (per-shard streams) that carry the transaction, or just of the record
     * group's own flow. */
    uint64_t flows;
    struct journal_record_raw first;
    bool is_undone; /* It has only effects, and they cancel out (shard/exec/undone.h). */
};
/* Which of a replica's shards (`readers`) hold slots of one flow, the stream of one primary
 * shard. */
struct flow_layout {
    uint32_t flow, flows, shards;
    uint64_t readers;
};
struct flow_layout flow_layout_of(uint32_t flow, uint32_t flows, uint32_t shards);
/* Describes the record group at the start of `records`. Returns false if the records are malformed
 * or belong to another shard's stream. */
MUST_CHECK bool flow_group_scan(struct bytes records, const struct flow_layout *layout,
                                struct flow_group *out);

/* Appends an encoded record to the backlog. The records of one record group stay in one chunk. */
void flow_backlog_add(struct byte_window *b, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc);

#endif
