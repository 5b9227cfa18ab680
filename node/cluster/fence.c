/* node/cluster/fence.c: tests whether a request uses a key whose slot a pending change of the tag
 * rules would alter (fence.h). It runs on the request's worker. */
#include "node/cluster/fence.h"

#define NEW_MS 2000u

struct cluster_fence cluster_fence;
void (*cluster_take_tag_rules)(void);

bool fence_holds_key(struct bytes key)
{
    bool holds = false;
    for (size_t i = 0; i < COUNT_OF(cluster_fence.rules); i++)
        holds |= slot_by_rules(&cluster_fence.rules[i], key) != slot_of_key(key);
    return holds;
}

bool fence_holds(struct worker *w, const struct request *rq)
{
    if (!cluster_fence.is_up || (rq->spec->flags & CMD_PUBSUB)) return false;
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    bool holds = false;
    for (uint32_t n = spec_key_positions(rq->spec, rq->argv, rq->argc, at); n > 0 && !holds; n--)
        holds = fence_holds_key(rq->argv[at[n - 1]]);
    arena_rewind(&w->args, mark);
    return holds;
}

bool fence_is_new(const struct worker *w)
{
    return reactor_mono_ms(&w->shard.reactor) < cluster_fence.since_ms + NEW_MS;
}
