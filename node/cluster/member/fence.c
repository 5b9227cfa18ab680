/* node/cluster/member/fence.c: tests whether a request uses a key whose slot a pending change of the tag
 * rules would alter (fence.h). It runs on the request's worker. */
#include "node/cluster/member/fence.h"

#include "node/cluster/member/cluster.h"
#include "node/core/cluster_hooks.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/num.h"
#include "shard/resp/fields.h"

#define NEW_MS 10000u

struct cluster_fence cluster_fence;
void (*cluster_take_tag_rules)(void);
module_step *cluster_rules_loaded;
void (*cluster_show_crowd)(struct buf *info);

bool fence__moves(struct bytes key)
{
    bool moves = rules_state.is_fenced && rules_step_moves(&rules_state.last, key);
    uint16_t slot = slot_of_key(key);
    for (size_t i = 0; i < COUNT_OF(cluster_fence.rules) && cluster_fence.is_up; i++)
        moves |= slot_by_rules(&cluster_fence.rules[i], key) != slot;
    return moves;
}

static bool is_about_all_keys(const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    return (spec->proxy >= VIA_ALL && spec->proxy <= VIA_ALL_PICK) || spec->proxy == VIA_SCAN ||
           spec->opcode == OP_SWAPDB || ask_is_query(spec) ||
           (spec->traits & (TRAIT_COUNTS_SLOT | TRAIT_SCANS_SLOT | TRAIT_FLUSHES_SLOTS)) ||
           (spec->any_key != NULL && spec->any_key(rq->argv, rq->argc));
}

bool fence_holds(struct worker *w, const struct request *rq)
{
    if (!fence_is_up() || (rq->spec->flags & CMD_PUBSUB)) return false;
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    bool holds = is_about_all_keys(rq);
    for (uint32_t n = spec_key_positions(rq->spec, rq->argv, rq->argc, at); n > 0 && !holds; n--)
        holds = fence__moves(rq->argv[at[n - 1]]);
    arena_rewind(&w->args, mark);
    return holds;
}

/* A script may meet a fenced key halfway. Only across nodes can it then be undone. */
static void note_stop(struct conn *c, const struct request *rq, void *stops)
{
    *(bool *)stops |=
        fence_holds(c->worker, rq) || (rq->spec->spread == SPREAD_SCRIPT && !across.is_on(c));
}

/* A transaction across nodes may have claimed the keys of a forwarded request, and the fence closes
 * only after its end. */
bool fence_stops(struct conn *c, const struct request *rq)
{
    bool stops = false;
    if (conn_is_peer(c) && !fence_is_closed() && rq->spec->spread != SPREAD_SCRIPT &&
        request_has_key(rq) && rq->spec->spread != SPREAD_JOB)
        return false;
    note_stop(c, rq, &stops);
    multi_each_of_exec(c, rq, note_stop, &stops);
    return stops;
}

bool fence_is_new(const struct worker *w)
{
    return !cluster_fence.is_up ||
           reactor_mono_ms(&w->shard.reactor) < cluster_fence.since_ms + NEW_MS;
}

bool fence_is_redirect(const struct slotmap *map, struct bytes reply)
{
    uint64_t slot, port;
    if (!fields_skip(&reply, "-MOVED ") || !num_parse_u64(fields_cut(&reply, ' '), &slot) ||
        slot >= SLOT_COUNT)
        return false;
    const struct slotmap_group *owner = slotmap_owner(map, (uint16_t)slot);
    struct bytes address = fields_cut(&reply, '\r'), last = address;
    while (address.len > 0)
        last = fields_cut(&address, ':');
    if (owner == NULL || !num_parse_u64(last, &port)) return false;
    const struct topo_node_info *primary = &map->nodes[owner->primary].info;
    return port == primary->port || port == primary->tls_port;
}

void fence_follow_redirect(struct bytes reply, uint16_t *slot, bool *are_several)
{
    uint64_t number;
    *are_several |= fields_skip(&reply, "-CROSSSLOT ");
    if (fields_skip(&reply, "-MOVED ") && num_parse_u64(fields_cut(&reply, ' '), &number) &&
        number < SLOT_COUNT)
        *slot = (uint16_t)number;
}
