/* cli/copy/tracker.h: tracks which slots a follower of a Moon cluster may write, from the landmarks
 * in its stream (shard/rdb/landmark.h). The followers share a table in which each slot has at most
 * one holder. A slot that moves is handed from one follower to the next, so its writes keep their
 * order. If that fails, the slot becomes `wanted`, and is copied again on its own. */
#ifndef MOON_CLI_COPY_TRACKER_H
#define MOON_CLI_COPY_TRACKER_H

#include "cli/slot_set.h"
#include "shard/rdb/landmark.h"

struct tracker {
    struct tracker *next;
    /* The slots that the followed group owns according to its stream. Each is live, wanted or
     * pending. */
    struct slot_set owned;
    struct slot_set live; /* The slots whose commands in the stream are applied. */
    /* The slots for which the target has missed writes, so they must be copied again. */
    struct slot_set wanted;
    /* The slots that were copied again, and become live at stream offset `resume_at`. */
    struct slot_set pending;
    uint64_t resume_at;
    bool resumes; /* `resume_at` is set. It can be 0, since a new stream begins there. */
    uint64_t version, group, owner[SLOT_COUNT];

    /* The following fields record what has been applied, in offsets of the source group's internal
     * replication streams (flows). */
    /* The slots changed since the last position landmark of their replication stream. */
    struct slot_set touched;
    /* A mask of the replication streams with a change since their last position landmark that is
     * not confined to one slot. */
    uint64_t wide_flows;
    uint64_t stream, flows, at[LANDMARK_FLOWS_MAX], wide[LANDMARK_FLOWS_MAX];
    uint64_t changed_at[SLOT_COUNT];
};

/* Resets the tracker with the slot owners of a full snapshot. The caller must then copy the live
 * slots. */
void tracker_begin(struct tracker *t, struct bytes owners);
void tracker_end(struct tracker *t);
/* Applies the slot owners from a landmark. All earlier commands must have been answered. Returns
 * false if another follower has yet to hand over a slot; call it again, and finally with
 * `gives_up`. */
bool tracker_take_owners(struct tracker *t, struct bytes owners, bool gives_up);
void tracker_take_position(struct tracker *t, struct bytes position);
/* Marks for copying those of `slots` that are live. */
void tracker_spoil(struct tracker *t, const struct slot_set *slots);
/* Returns the slots that must be copied again and that no other follower holds. */
struct slot_set tracker_next_copy(const struct tracker *t);
/* Marks as pending those of `slots` that the group owns in a snapshot taken at `offset`. */
void tracker_begin_copy(struct tracker *t, const struct slot_set *slots, struct bytes owners,
                        uint64_t offset);
void tracker_undo_copy(struct tracker *t);
void tracker_reach(struct tracker *t, uint64_t offset);
/* After a failover, marks for copying the slots in which the promoted primary differs. Returns
 * false if a full copy is needed. */
bool tracker_take_fork(struct tracker *t, const struct landmark_fork *fork);

#endif
