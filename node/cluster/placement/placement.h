/* node/cluster/placement/placement.h: moves keys to the slots that other tag rules give them. The Raft log
 * names the phase of a change (node/cluster/catalog/tags.c), and each primary does its share of that phase.
 * Worker 0 calls these functions, unless they say otherwise.
 *
 *   NOTE     Each primary finds its keys that will move, while it serves them.
 *   SEND     The fence goes up. The keys go to their new groups, which store them as parcels.
 *   PREPARE  Each primary logs RULES_PREPARED, and waits until its disk and replicas have that.
 *   MOVE     The change is committed. Each primary deletes the keys, switches to the new rules,
 *            and unpacks its parcels. The fence falls when all have.
 *
 * Invariants:
 * - Every stored key is in the slot that the node's current rules give it.
 * - No key is deleted before its parcel is on the disk and the in-sync replicas of its new group.
 * - A key that moves does not change between SEND and the end of MOVE.
 * - Before MOVE, a failover, a restart or a slot move begins a new attempt. MOVE always ends. */
#ifndef MOON_NODE_CLUSTER_PLACEMENT_PLACEMENT_H
#define MOON_NODE_CLUSTER_PLACEMENT_PLACEMENT_H

#include "node/core/worker.h"

enum placement_phase { /* These numbers are stored in the Raft log. */
                       PLACEMENT_IDLE,
                       PLACEMENT_WAITS, /* A primary is down, or slots are moving. */
                       PLACEMENT_NOTE,
                       PLACEMENT_SEND,
                       PLACEMENT_PREPARE,
                       PLACEMENT_MOVE,
};
struct placement_tick { /* A tick of a group's change stream after its last write to a moved key. */
    uint64_t time;
    uint32_t group, zero;
};
struct placement_order {
    enum placement_phase phase;
    uint64_t attempt;   /* The number of the latest attempt at a change. */
    uint64_t committed; /* The number of the last one that has reached MOVE. */
    const struct tag_rules *active, *wanted;
    struct bytes ticks; /* In MOVE, each is a struct placement_tick. */
    /* Before SEND, the keys wait that these rules would move. They are usually the active ones. */
    const struct tag_rules *fenced;
    bool is_unasked; /* The agent has begun the change. */
    bool is_awaited; /* This node is the primary of a group that has yet to finish the phase. */
};
struct placement_report {
    enum placement_outcome {
        PLACEMENT_WORKS,
        PLACEMENT_DONE,    /* This group has finished the phase. */
        PLACEMENT_AGAIN,   /* The change needs a new attempt. */
        PLACEMENT_REFUSED, /* The change cannot be made. */
    } outcome;
    uint64_t keys, bytes;       /* After NOTE, what this group will move. */
    struct placement_tick tick; /* After PREPARE. Its time is 0 without change capture. */
    const char *why;            /* For the last two outcomes, the error. */
};
/* Takes the next step. Returns after how many milliseconds to call again, or UINT32_MAX once this
 * node serves all keys by the active rules. */
uint32_t placement_go_on(struct worker *w, const struct placement_order *order,
                         struct placement_report *out);
extern void (*placement_wake)(void); /* Any thread calls this when a step is due. */
/* Returns how many keys this node has sent or deleted in the phase. Any thread may call it. */
uint64_t placement_progress(enum placement_phase phase);
/* Asks this primary to migrate some of its slots. Only the slot map tells whether it has. */
void placement_move_slots(struct worker *w, const uint16_t *slots, uint32_t count, uint16_t group);
/* Stores what another primary sends with CLUSTER TAGRULES PARCELS. Any worker may call it. */
cmd_run_conn placement_run_parcels;
/* Outside a cluster, finishes a prepared change if `committed` has its id. All shards are paused. */
void placement_finish(struct bytes committed);

#endif
