/* node/data/replication/group/plan.h: decides what a replica must be sent to become a copy of its
 * primary. These are pure functions.
 *
 * Every member knows the offset of each slot's last change. Two members that agreed at some
 * position still agree on every slot that neither has changed since, so only the other slots are
 * copied. That is a repair. If no slot differs, it is a partial resync; if most do, a full sync. */
#ifndef MOON_NODE_DATA_REPLICATION_GROUP_PLAN_H
#define MOON_NODE_DATA_REPLICATION_GROUP_PLAN_H

#include "node/data/replication/group/wire.h"

/* The offset of a change whose position in the stream is not known. */
#define FLOW_UNKNOWN UINT64_MAX

/* Describes a member's data by offsets in one stream. The offset of a change may be too high,
 * but never too low. */
struct flow_changes {
    struct flow_position at; /* Everything before this position is applied. */
    /* For each flow (one shard's stream), the offset of the last change that is not confined to the
     * keys of one slot. */
    uint64_t wide[SHARDS_MAX];
    const uint64_t *slot; /* The offset of each slot's last change; SLOT_COUNT entries. */
};

/* Computes the replica's answer (HAVE) to the primary's OFFER message. */
void flow_plan_have(const struct flow_changes *replica, const struct flow_offer *offer,
                    struct flow_have *out);
/* Computes the primary's resync plan, except its session number. `fork` describes the primary's
 * data when it was promoted, and `oldest` gives the start of each flow's backlog. */
void flow_plan_make(const struct flow_changes *now, const struct flow_changes *fork,
                    const uint64_t *oldest, const struct flow_have *have, struct flow_plan *out);

#endif
