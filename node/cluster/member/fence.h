/* node/cluster/member/fence.h: the fence keeps requests away from the keys that a change of the tag rules
 * moves to other slots (node/cluster/placement). The fence is written while all shards are paused, and
 * workers read it. */
#ifndef MOON_NODE_CLUSTER_MEMBER_FENCE_H
#define MOON_NODE_CLUSTER_MEMBER_FENCE_H

#include "engines/rules/rules.h"
#include "node/core/worker.h"

extern struct cluster_fence {
    bool is_up;     /* New requests for fenced keys wait. */
    bool is_closed; /* The earlier ones have ended, so every use of such a key is refused. */
    uint64_t since_ms, lowered_ms;
    /* A key is fenced off if one of these rule sets gives it a different slot than the current
     * rules do. */
    struct tag_rules rules[3];
} cluster_fence;

#define FENCE_ERROR                                                                                \
    "TRYAGAIN The tag rules for this key are changing. CLUSTER TAGRULES LIST shows the change"

/* A step in the group's stream raises the fence too, so it is up from the moment of a promotion. */
static inline bool fence_is_up(void)
{
    return unlikely(cluster_fence.is_up ||
                    atomic_load_explicit(&rules_state.is_fenced, memory_order_relaxed));
}
static inline bool fence_is_closed(void)
{
    return fence_is_up() && (cluster_fence.is_closed || rules_state.stage != RULES_SETTLED);
}
/* Returns true while a request may still be under way that was routed by earlier rules. */
static inline bool fence_was_up(const struct worker *w)
{
    return unlikely(cluster_fence.since_ms != 0) &&
           (cluster_fence.is_up ||
            reactor_mono_ms(&w->shard.reactor) < cluster_fence.lowered_ms + 15000);
}

bool fence__moves(struct bytes key);
static inline bool fence_holds_key(struct bytes key)
{
    return fence_is_up() && fence__moves(key);
}
/* Returns true if the command names a fenced key, or is about all keys. */
bool fence_holds(struct worker *w, const struct request *rq);
/* Returns true if a client's request must wait while the fence is up. */
bool fence_stops(struct conn *c, const struct request *rq);
/* Returns true while the fence is recent enough that such a request should wait rather than fail. */
bool fence_is_new(const struct worker *w);
/* Returns true if the reply is a MOVED that names its slot's owner, and so is not a script's own. A
 * member that lags may get one by rules of which it has not heard yet. */
bool fence_is_redirect(const struct slotmap *map, struct bytes reply);
/* Corrects where a forwarded request's keys are, if the reply shows that other rules have placed
 * them. */
void fence_follow_redirect(struct bytes reply, uint16_t *slot, bool *are_several);

/* node/cluster/catalog sets this function. It applies the tag rules from the Raft log, on a node that is
 * starting and has no keys yet. */
extern void (*cluster_take_tag_rules)(void);
/* node/cluster/placement sets this function. Worker 0 calls it once the data is loaded. */
extern module_step *cluster_rules_loaded;
/* It sets this one too, which adds the fields of INFO about a rule that unbalances this node. */
extern void (*cluster_show_crowd)(struct buf *info);

#endif
