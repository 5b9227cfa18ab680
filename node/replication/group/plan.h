/* node/replication/group/plan.h: what a replica must be sent to become a copy of its primary. Pure.
 *
 * Every member knows for each slot the offset of its last change. Two members that agreed at some position still agree on
 * every slot that neither has changed since; the other slots are copied. None: a partial resync. All: a full sync. */
#ifndef MOON_NODE_REPLICATION_GROUP_PLAN_H
#define MOON_NODE_REPLICATION_GROUP_PLAN_H

#include "node/replication/group/wire.h"

#define FLOW_UNKNOWN UINT64_MAX /* the offset of a change that has no place in the stream */

/* A member's data, in offsets of one stream. An offset of a change may be too high, never too low. */
struct flow_changes {
    struct flow_position at;   /* everything before it is applied */
    uint64_t wide[SHARDS_MAX]; /* by flow: the last change that is not about the keys of one slot */
    const uint64_t *slot;      /* SLOT_COUNT: the last change of each */
};

/* The replica's answer to an offer. */
void flow_plan_have(const struct flow_changes *replica, const struct flow_offer *offer,
                    struct flow_have *out);
/* The primary's plan, but for its session. `fork`: its data when it became primary. `oldest`: where its backlogs begin. */
void flow_plan_make(const struct flow_changes *now, const struct flow_changes *fork,
                    const uint64_t *oldest, const struct flow_have *have, struct flow_plan *out);

#endif
