/* node/cluster/mux/lease.c: keeps a request from running after its client has been told that it was lost, and has
 * gone on. It can lie for any time in the network, or in the socket of a paused node.
 *
 * The accepting node sends its time once a second, and the dialling node sends that tick back. Requests run only
 * until LEASE_MS after the last tick that has returned. The dialling node reports no loss until LEASE_MS after it
 * has returned its last one. So the two clocks need only run at the same rate. */
#include "node/cluster/mux/mux_priv.h"
#include "shard/base/minmax.h"

#define LEASE_MS 2500u
#define MARGIN_MS 100u /* The accepting node stops this much earlier. */

static uint64_t now_ms(const struct mux_link *l)
{
    return reactor_mono_ms(&l->worker->shard.reactor);
}

/* Nodes of 0.3.0 know no ticks. */
static bool needs_lease(const struct mux_link *l)
{
    const struct slotmap *m = l->worker->map;
    return l->kind == LINK_ACCEPTED && l->twin == NULL && m != NULL && m->level >= LEVEL_0_4;
}

static void renew(struct mux_link *l, uint64_t since_ms)
{
    l->lease_end_ms = since_ms + LEASE_MS - (l->kind == LINK_ACCEPTED ? MARGIN_MS : 0);
}

void lease__begin(struct mux_link *l)
{
    renew(l, now_ms(l));
}

/* Until the other node has opened a channel, its bus may still be reading the socket. */
void lease__send_tick(struct mux_link *l)
{
    if (needs_lease(l) && link__channels_count(l) > 0)
        link__signal(l, (uint32_t)now_ms(l), FRAME_TICK, 0);
}

void lease__hear_tick(struct mux_link *l, uint32_t tick)
{
    uint32_t age_ms = (uint32_t)now_ms(l) - tick;
    l->tick = tick;
    l->owes_tick = l->kind == LINK_SHARED;
    if (!l->owes_tick && age_ms < LEASE_MS) renew(l, now_ms(l) - age_ms);
}

/* A link that leaves its ping unanswered is about to be given up, which a new lease would delay. */
static void return_tick(struct mux_link *l)
{
    if (l->is_given_up || (l->awaited_ms != 0 && l->pinged_ms >= l->awaited_ms)) return;
    l->owes_tick = false;
    renew(l, now_ms(l));
    link__signal(l, l->tick, FRAME_TICK, 0);
}

static void set_held(struct mux_link *l, bool is_held)
{
    l->is_held = is_held;
    if (is_held) lease__send_tick(l);
    for (uint32_t i = 0; i < link__channels_count(l); i++) {
        void *end = *link__end(l, i);
        if (end != NULL && tunnel__of(end) == NULL)
            (is_held ? conn_wait : conn_resume)(end, WAIT_LINK);
    }
}

void lease__keep(struct mux_link *l)
{
    if (unlikely(l->owes_tick)) return_tick(l);
    if (l->is_lost || !needs_lease(l)) return;
    struct mux_worker *mw = module_state(l->worker, mux);
    bool has_ended = now_ms(l) >= l->lease_end_ms;
    if (has_ended != l->is_held) set_held(l, has_ended);
    if (!has_ended) mw->leases_due_ms = min_u64(mw->leases_due_ms, l->lease_end_ms);
}

/* What a replaced primary still writes is discarded, so a failover need not wait. */
bool lease__binds(const struct mux_link *l)
{
    if (l->kind != LINK_SHARED || now_ms(l) >= l->lease_end_ms || link__is_unused(l)) return false;
    const struct slotmap *m = l->worker->map;
    uint16_t index = slotmap_node_find(m, l->node);
    return index != SLOTMAP_NONE && !slotmap_is_replica(m, index);
}
