/* cluster/failover/fitness.c: decides whether a member is well placed to be the primary, on the
 * control thread. A primary that is isolated from the majority, or stays slow, gives way to a
 * replica that is neither. If there is none, it stays.
 *
 * These rules only choose when a handover or a promotion begins. They never shorten a lease, so
 * safety does not depend on them. cluster/failover/DESIGN.md gives the reasons. */
#include "cluster/failover/failover_priv.h"

#include "shard/base/planted.h"

#define SLOW_PERCENT 50u
#define STRAINED_PERCENT 10u
/* A replica is fit after this many tenths of the lease time without trouble. When a partition
 * heals, links come back one by one, and a primary must not lose its role for being last. */
#define FIT_TENTHS 50u
/* That time doubles with each role that the node has given up, at most this often. */
#define YIELDS_MAX 7u
#define FORGIVE_TENTHS 6000u
/* A primary yields after it has been slow for this many tenths of the lease time. */
#define SLOW_TENTHS 50u
/* When the voters fail, the members notice at different times. This delay covers that. */
#define OUTDONE_TENTHS 5u

static bool voters_answer(struct group *g)
{
    g->needs_voters = true;
    return g->in.reach.unconfirmed_ms < tenths(g, SUSPECT_TENTHS - 1);
}

/* A replica may notice its own bad links later than its primary does. So while the primary is in
 * trouble with its links, the replica is fit only if the voters answer its probes. */
static bool is_proven(struct group *g)
{
    const struct peer *p = group__primary(g);
    if (p == NULL || p->heartbeat.bad_links == 0 || (p->heartbeat.flags & HEARTBEAT_FIT) != 0)
        return true;
    return voters_answer(g);
}

void group__review_fitness(struct group *g)
{
    uint64_t now_ms = g->in.now_ms;
    bool is_slow = g->in.stalled_percent >= SLOW_PERCENT;
    if (!is_slow)
        g->fitness.slow_ms = 0;
    else if (g->fitness.slow_ms == 0)
        g->fitness.slow_ms = now_ms;
    if (!g->in.reach.isolated) g->fitness.connected_ms = now_ms;
    if (is_slow || g->in.reach.isolated) g->fitness.unfit_ms = now_ms;
    if (g->in.strained_percent >= STRAINED_PERCENT) g->fitness.strained_ms = now_ms;
    if (now_ms - g->fitness.yielded_ms > tenths(g, FORGIVE_TENTHS)) g->fitness.yields = 0;
    uint64_t calm_ms = tenths(g, FIT_TENTHS << g->fitness.yields);
    if (now_ms - later(g->fitness.unfit_ms, g->started_ms) >= calm_ms && is_proven(g))
        g->heartbeat.flags |= HEARTBEAT_FIT;
    if (now_ms - g->fitness.strained_ms >= calm_ms) g->heartbeat.flags |= HEARTBEAT_AT_EASE;
    g->heartbeat.bad_links = g->in.reach.bad_links;
}

void group__has_yielded(struct group *g)
{
    g->fitness.yielded_ms = g->in.now_ms;
    g->fitness.yields += g->fitness.yields < YIELDS_MAX;
}

/* Returns the willing in-sync replica with these flags that most voters reach, or NULL. */
static const struct peer *best_placed(const struct group *g, uint32_t flags)
{
    const struct peer *best = NULL;
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        const struct peer *p = &g->tenure.peers[i];
        if (group__member(g, p->who.node)->standing != TOPO_IN_SYNC || !group__hears(g, p) ||
            (p->heartbeat.flags & (flags | HEARTBEAT_NOT_CANDIDATE)) != flags)
            continue;
        if (best == NULL || p->heartbeat.bad_links < best->heartbeat.bad_links) best = p;
    }
    return best;
}

bool group__should_yield(struct group *g)
{
    struct tenure *t = &g->tenure;
    const struct peer *better = NULL;
    if (g->in.reach.isolated && !planted(TWO_VERDICTS))
        better = best_placed(g, HEARTBEAT_FIT);
    else if (g->fitness.slow_ms != 0 && g->in.now_ms - g->fitness.slow_ms >= tenths(g, SLOW_TENTHS))
        better = best_placed(g, HEARTBEAT_FIT | HEARTBEAT_AT_EASE);
    if (better == NULL) {
        t->outdone_ms = 0;
        return false;
    }
    t->better = better->who.node;
    if (t->outdone_ms == 0) t->outdone_ms = g->in.now_ms;
    return g->in.now_ms - t->outdone_ms >= tenths(g, OUTDONE_TENTHS);
}

bool group__may_blame(struct group *g, uint64_t silent_ms)
{
    return silent_ms >= tenths(g, DEFER_TENTHS) || (voters_answer(g) && !g->in.reach.is_shaky);
}
