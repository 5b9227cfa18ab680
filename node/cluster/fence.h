/* node/cluster/fence.h: the fence keeps requests away from the keys that a change of the tag rules
 * moves to other slots (node/catalog/tags.c). The fence is written while all shards are paused, and
 * workers read it. */
#ifndef MOON_NODE_CLUSTER_FENCE_H
#define MOON_NODE_CLUSTER_FENCE_H

#include "node/worker.h"

extern struct cluster_fence {
    bool is_up;
    bool was_ever_up;
    uint64_t since_ms;
    /* A key is fenced off if one of these rule sets gives it a different slot than the current
     * rules do. */
    struct tag_rules rules[3];
} cluster_fence;

#define FENCE_ERROR                                                                                \
    "TRYAGAIN The tag rules for this key are changing. CLUSTER TAGRULES LIST shows the change"
bool fence_holds_key(struct bytes key);
bool fence_holds(struct worker *w, const struct request *rq);
/* Returns true while the fence is recent enough that a request for a fenced key should wait rather
 * than fail. */
bool fence_is_new(const struct worker *w);

/* node/catalog sets this function. It applies the tag rules from the Raft log, on a node that is
 * starting and has no keys yet. */
extern void (*cluster_take_tag_rules)(void);

#endif
