/* node/cluster/mux/watch.c: ends a worker's links to nodes that are gone or cut off, so that their
 * requests go to a successor, take a detour or fail. The control thread judges the silence
 * (node/cluster/member/silence.h), because a link is also quiet while a command blocks or computes.
 *
 * All links are checked once a second, and ten times a second while an answer is due or a link is cut. */
#include "node/cluster/member/silence.h"
#include "node/cluster/mux/mux_priv.h"

#define WATCH_MS 100u
#define OVERDUE_MS 300u /* An answer is overdue after this long, and the node is probed. */
#define PROBE_EVERY_MS 1000u
/* A primary that has no successor keeps its link while that has been cut for less than this. */
#define GONE_MS 2500u
#define SILENCE_BEFORE_CUT_MS 1500u
#define DETOUR_DIAL_S_MAX 2u

static void on_timer(struct timer *t)
{
    const struct mux_worker *mw = container_of(t, struct mux_worker, watch);
    if (mw->links != NULL) watch__links(mw->links->worker);
}

static void watch_soon(struct worker *w)
{
    struct mux_worker *mw = module_state(w, mux);
    if (timer_armed(&mw->watch)) return;
    mw->watch.fire = on_timer;
    reactor_arm(&w->shard.reactor, &mw->watch, WATCH_MS);
}

void watch__await(struct mux_link *l)
{
    if (l->awaited_ms != 0 || l->twin != NULL) return;
    l->awaited_ms = reactor_mono_ms(&l->worker->shard.reactor);
    watch_soon(l->worker);
}

void watch__give_up(struct mux_link *l)
{
    uint64_t cut_ms = cluster_cut(l->node).ms;
    if (l->is_lost) return;
    if (lease__binds(l)) {
        l->is_given_up = l->is_retired = true;
        watch_soon(l->worker);
        return;
    }
    if (l->awaited_ms != 0 && cut_ms > 0) {
        uint64_t waited_ms = reactor_mono_ms(&l->worker->shard.reactor) - l->awaited_ms;
        uint64_t most_ms = (cut_ms < GONE_MS ? cut_ms : GONE_MS) + SILENCE_BEFORE_CUT_MS;
        l->silent_ms = (uint32_t)(waited_ms < most_ms ? waited_ms : most_ms) + 1;
    }
    l->is_lost = true;
    link__wake(l);
}

/* The third node watches the rest of a detour's way, and ends it if that fails. */
static bool is_hopeless(const struct mux_link *l, struct cluster_cut cut, uint64_t waited_ms)
{
    const struct slotmap *m = l->worker->map;
    uint16_t index = slotmap_node_find(m, l->node);
    if (index == SLOTMAP_NONE) return true;
    if (l->is_detour)
        return (l->is_retired && link__is_unused(l)) ||
               (!l->was_up && l->dial_s > DETOUR_DIAL_S_MAX);
    if (cut.ms >= GONE_MS || (!topo_id_is_none(cut.detour) && !cut.is_only_slow)) return true;
    if (l->kind == LINK_ACCEPTED) return false;
    if (l->is_retired && (!l->was_up || waited_ms >= GONE_MS)) return true;
    return m->nodes[index].down || (cut.ms > 0 && (!l->was_up || slotmap_is_replica(m, index))) ||
           (!l->was_up && l->dial_s > cluster_opts.node_timeout_ms / 1000 + 1);
}

/* The other node confirms the end of every channel, also while all others block. */
static void ping(struct mux_link *l)
{
    uint32_t channel = link__take_channel(l, NULL);
    link__signal(l, channel, FRAME_OPEN, 0);
    link__signal(l, channel, FRAME_CLOSE, 0);
}

/* A lossy link stalls each connection on its own, so the control thread cannot tell when this one is
 * stuck. A direct link that a detour has replaced must therefore answer pings. */
static void review_way(struct mux_link *l, struct cluster_cut cut, uint64_t now_ms)
{
    bool has_detour = !topo_id_is_none(cut.detour);
    l->is_retired =
        l->kind == LINK_SHARED && (l->is_detour ? cut.ms == 0 && !has_detour : has_detour);
    if (!l->is_retired || l->is_detour || l->awaited_ms == 0) return;
    if (l->pinged_ms >= l->awaited_ms) return;
    l->pinged_ms = l->awaited_ms = now_ms;
    ping(l);
}

static void watch(struct mux_link *l, uint64_t now_ms)
{
    struct cluster_cut cut = cluster_cut(l->node);
    if (!l->is_given_up) review_way(l, cut, now_ms);
    uint64_t waited_ms = l->awaited_ms != 0 ? now_ms - l->awaited_ms : 0;
    if (l->is_given_up || is_hopeless(l, cut, waited_ms)) {
        watch__give_up(l);
        return;
    }
    if (waited_ms >= OVERDUE_MS && now_ms - l->probed_ms >= PROBE_EVERY_MS) {
        l->probed_ms = now_ms;
        cluster_probe(l->node);
    }
    /* Once the node has been probed for a while without a cut, the request simply takes long. */
    bool is_fresh = l->awaited_ms != 0 && waited_ms < GONE_MS;
    if (is_fresh || (cut.ms > 0 && !l->is_detour)) watch_soon(l->worker);
}

void watch__links(struct worker *w)
{
    const struct mux_worker *mw = module_state(w, mux);
    for (struct mux_link *l = mw->links; l != NULL && w->map != NULL; l = l->next)
        if (l->twin == NULL && !l->is_lost) watch(l, reactor_mono_ms(&w->shard.reactor));
}
