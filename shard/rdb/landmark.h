/* shard/rdb/landmark.h: what a primary of a cluster adds to its PSYNC stream, so that
 * `moonctl import` can follow slot moves and failovers without copying again. A landmark is a PING
 * whose argument is a prefix and one of these structs, so other replicas ignore it. */
#ifndef MOON_SHARD_RDB_LANDMARK_H
#define MOON_SHARD_RDB_LANDMARK_H

#include "shard/base/slot.h"

#define LANDMARK_FLOWS_MAX 64u

/* A landmark that gives the owners of all slots, as runs that follow this struct in slot order. In
 * the stream it precedes every write that was admitted under that slot map. A snapshot has it as an
 * auxiliary field of the same name. */
#define LANDMARK_OWNERS "moon-owners:"
struct landmark_owners {
    uint64_t version, own_group;
};
struct landmark_run {
    uint64_t end;   /* The slot after the run. */
    uint64_t group; /* 0 if the slots have no owner, or move key by key. */
};

/* A landmark that gives a position: the PSYNC stream so far holds exactly the writes of the group's
 * replication stream `flow` up to `offset`. */
#define LANDMARK_POSITION "moon-position:"
struct landmark_position {
    uint64_t stream, flows, flow, offset;
};

/* A landmark that gives a step of a transaction across nodes, inside the MULTI that has the step's
 * writes. It has the slot of the part in two bytes, the transaction's id, and the part's new record
 * (shard/journal/part_record.h). The record is missing if it was deleted. */
#define LANDMARK_PART "moon-part:"

/* A landmark with facts about the keys of one shard at this position, which follow the struct
 * (node/data/replication/group/facts.h). A single node sends it too. `rules` is the XXH3 of the tag rules. */
#define LANDMARK_FACTS "moon-facts:"
struct landmark_facts {
    uint64_t flows, flow, rules, by_key;
};

/* The reply to SITE FORK: the node's offsets in the former primary's replication streams when it
 * was promoted, and the offset at which its own PSYNC stream begins. */
struct landmark_fork {
    char psync_id[40];
    uint64_t psync_offset, stream, flows;
    uint64_t offset[LANDMARK_FLOWS_MAX];
    uint64_t wide[LANDMARK_FLOWS_MAX]; /* The last change that is not confined to one slot. */
    uint64_t slot[SLOT_COUNT];         /* The last change of each slot. */
};

#endif
