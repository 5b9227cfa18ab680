/* cli/copy/tracker.h: which slots a follower of a Moon cluster may write, by the landmarks in its
 * stream (shard/rdb/landmark.h). The followers share a ledger in which each slot has at most
 * one holder. A slot that moves is passed from one follower to the next, so its writes keep their
 * order. A slot that cannot be passed on whole is wanted, and is copied again by itself. */
#ifndef MOON_CLI_COPY_TRACKER_H
#define MOON_CLI_COPY_TRACKER_H

#include "cli/slot_set.h"
#include "shard/rdb/landmark.h"

struct tracker {
    struct slot_set owned;   /* By the stream. Each is live, wanted or pending. */
    struct slot_set live;    /* The stream's commands for these are applied. */
    struct slot_set wanted;  /* The target has missed writes. */
    struct slot_set pending; /* Copied again; they are live from the offset `resume_at` on. */
    uint64_t resume_at;
    uint64_t version, group, owner[SLOT_COUNT];

    /* What has been applied, in offsets of the group's own replication. */
    struct slot_set touched; /* Since the last position of their flow. */
    uint64_t wide_flows;     /* A mask of the flows with such a change that has no slot. */
    uint64_t stream, flows, at[LANDMARK_FLOWS_MAX], wide[LANDMARK_FLOWS_MAX];
    uint64_t changed_at[SLOT_COUNT];
};

/* Begins anew with the owners of a full snapshot. Its live slots are then to be copied. */
void tracker_begin(struct tracker *t, struct bytes owners);
void tracker_end(struct tracker *t);
/* Takes the owners of a landmark. All earlier commands must have been answered. Returns false if
 * another follower has yet to pass on a slot: call it again, in the end with `gives_up`. */
bool tracker_take_owners(struct tracker *t, struct bytes owners, bool gives_up);
void tracker_take_position(struct tracker *t, struct bytes position);
/* Returns the wanted slots that no other follower holds. */
struct slot_set tracker_next_copy(const struct tracker *t);
/* Makes those of `slots` pending that the group owns in a snapshot taken at `offset`. */
void tracker_begin_copy(struct tracker *t, const struct slot_set *slots, struct bytes owners,
                        uint64_t offset);
void tracker_undo_copy(struct tracker *t);
void tracker_reach(struct tracker *t, uint64_t offset);
/* Wants the slots in which a promoted primary differs. False means that only a full copy helps. */
bool tracker_take_fork(struct tracker *t, const struct landmark_fork *fork);

#endif
