/* cluster/failover/recovery.c: chooses the member to promote after the primary is gone and no
 * member has all acknowledged writes in memory. Every member runs it on the control thread, on the
 * same heartbeats, and so comes to the same choice.
 *
 * A member cannot detect that its disk was rolled back. So the group waits for all members that
 * were in sync. Those without a sign of damage are called witnesses in this file. If even one of
 * them is intact, a copy that contains the data of all witnesses has every acknowledged write. */
#include "cluster/failover/failover_priv.h"

#include "cluster/membership/place.h"

/* A member must be silent for this many tenths of the lease time before a newer node with its host
 * and port counts as its replacement. */
#define REPLACED_TENTHS 20u

struct copy {
    struct topo_id node;
    enum rating rating;
    const struct lineage *lineage;
    bool is_primary, may_lead;
    /* This is the former primary's copy, and it lacks some of its own writes that another member
     * has. */
    bool lost_writes;
    bool is_witness;
    bool covers; /* This copy has all data of every witness (an undamaged copy that was in sync). */
    bool lags;   /* Some witness has all of this copy's data, and more. */
};
struct copies {
    struct copy at[TOPOLOGY_MEMBERS_MAX];
    uint32_t count, witnesses;
    bool parted; /* The witnesses have diverged: none has all data of the others. */
};
#define EACH_COPY(c, all) for (struct copy *c = (all)->at; c < (all)->at + (all)->count; c++)

/* ---- The members that the recovery waits for */

/* Returns true if a node with a new identity has taken this one's address, so that its data
 * directory is gone. An address that several other nodes share identifies none of them. */
static bool is_replaced(const struct group *g, const struct peer *p)
{
    const struct topology *t = g->in.topology;
    const struct topo_node *silent = topology_node_find(t, p->who.node);
    uint32_t namesakes = 0, newer = 0;
    assert(silent != NULL);
    if (group__since(g, p->heard_ms) < tenths(g, REPLACED_TENTHS)) return false;
    for (uint32_t i = 0; i < topology_nodes(t); i++) {
        const struct topo_node *n = topology_node_at(t, i);
        if (n == silent || !place_same_name(&n->info, &silent->info)) continue;
        namesakes++;
        newer += n->number > silent->number;
    }
    return namesakes == 1 && newer == 1;
}

static bool has_reported(const struct group *g, const struct peer *p)
{
    return group__hears(g, p) && p->heartbeat.epoch == g->topo->epoch && group__knows_lineage(p);
}

/* Returns true if the recovery must wait for this member. A member outside the in-sync set cannot
 * prove a copy complete, but can show that an in-sync one has lost data. It is awaited only until
 * the cluster marks it as down. */
static bool is_awaited(const struct group *g, const struct peer *p)
{
    if (has_reported(g, p) || is_replaced(g, p)) return false;
    return group__member(g, p->who.node)->standing != TOPO_OUTSIDE ||
           g->heartbeat.rating < RATING_ON_DISK ||
           !topology_node_find(g->in.topology, p->who.node)->down;
}

static bool waits_for_members(const struct group *g)
{
    bool any = false;
    for (uint32_t i = 0; i < g->tenure.peers_count; i++)
        any |= is_awaited(g, &g->tenure.peers[i]);
    if (g->topo->mode == TOPO_SYNC) return any && guard(RESTART_WAITS);
    if (g->topo->mode == TOPO_SYNC_FSYNC) return any && guard(FSYNC_WAITS);
    /* In async mode a member with data stops waiting for the others after restart_wait_ms. A member
     * that has lost its WAL keeps waiting. */
    bool lost_wal = g->heartbeat.rating == RATING_EMPTY && g->in.report->persistent;
    return any && (lost_wal || g->in.now_ms - g->tenure.gone_ms < g->in.settings.restart_wait_ms);
}

/* ---- Comparing the copies of the members that are back. */

static void add_copy(struct group *g, struct copies *all, struct topo_id node,
                     const struct group_heartbeat *h)
{
    if (h->rating == RATING_NONE) return;
    assert(all->count < COUNT_OF(all->at));
    struct copy *c = &all->at[all->count++];
    *c = (struct copy){.node = node,
                       .rating = (enum rating)h->rating,
                       .lineage = &h->lineage,
                       .is_primary = topo_id_equal(node, g->topo->primary)};
    /* A member that is behind may be promoted only if the primary's process has ended. A primary
     * that is merely silent needs no lease from that member, and may still be serving. */
    c->may_lead = (h->flags & HEARTBEAT_NOT_CANDIDATE) == 0 &&
                  (c->rating >= RATING_ON_DISK || group__primary(g) == NULL);
}

static void find_witnesses(const struct group *g, struct copies *all)
{
    assert(all->witnesses == 0);
    EACH_COPY(c, all)
    {
        EACH_COPY(other, all)
        {
            c->lost_writes |= c->is_primary && !lineage_covers(c->lineage, other->lineage);
            /* A copy that has no more than one without an import lacks that import too. */
            c->may_lead &= (other->lineage->flags & LINEAGE_LACKS_IMPORT) == 0 ||
                           c->rating == RATING_IN_MEMORY ||
                           !lineage_covers(other->lineage, c->lineage);
        }
        /* Missing writes disqualify a copy only in sync mode. In sync-fsync mode a power failure
         * loses only writes that were not acknowledged. */
        bool shrunk = g->topo->mode == TOPO_SYNC && (c->lost_writes || lineage_is_torn(c->lineage));
        c->is_witness = c->rating == RATING_IN_MEMORY || (c->rating == RATING_ON_DISK && !shrunk &&
                                                          (c->lineage->flags & LINEAGE_CUT) == 0);
        all->witnesses += c->is_witness;
    }
}

static void compare_with_witnesses(struct copies *all)
{
    assert(all->witnesses <= all->count);
    all->parted = all->witnesses > 0;
    EACH_COPY(c, all)
    {
        c->covers = all->witnesses > 0 && c->rating > RATING_EMPTY;
        EACH_COPY(w, all)
        {
            if (!w->is_witness) continue;
            enum lineage_order order = lineage_compare(c->lineage, w->lineage);
            c->covers &= order <= LINEAGE_AHEAD;
            c->lags |= order == LINEAGE_BEHIND;
        }
        c->covers |= c->rating == RATING_IN_MEMORY;
        all->parted &= !(c->is_witness && c->covers);
    }
}

/* Returns true if the copy provably has all acknowledged writes. Undamaged in-sync copies can
 * diverge when each has in-flight writes of a different shard. Those writes were never
 * acknowledged, so any of these copies will do, and the other members set their files aside. */
static bool is_proven(const struct copies *all, const struct copy *c)
{
    return c->covers || (all->parted && c->is_witness && !c->lags);
}

static bool is_better(const struct copies *all, const struct copy *a, const struct copy *b)
{
    assert(a != b);
    const struct copy *both[] = {a, b};
    uint64_t ranks[2][9];
    for (uint32_t i = 0; i < 2; i++) {
        const struct copy *c = both[i];
        const uint64_t rank[] = {c->rating == RATING_IN_MEMORY,
                                 c->covers,
                                 is_proven(all, c),
                                 !(all->parted && c->lost_writes),
                                 c->rating > RATING_EMPTY,
                                 c->lineage->history,
                                 lineage_offset(c->lineage),
                                 c->rating,
                                 c->is_primary};
        static_assert(sizeof rank == sizeof ranks[0], "one number for each rule");
        memcpy(ranks[i], rank, sizeof rank);
    }
    for (uint32_t k = 0; k < COUNT_OF(ranks[0]); k++)
        if (ranks[0][k] != ranks[1][k]) return ranks[0][k] > ranks[1][k];
    return topo_id_compare(a->node, b->node) < 0;
}

/* Async mode promises less, so the best copy may be promoted without proof that it is complete.
 * Even so, an empty member is not promoted while another has data. */
static bool may_lead(const struct group *g, const struct copies *all, const struct copy *c)
{
    if (g->topo->mode != TOPO_ASYNC) return c->may_lead && is_proven(all, c);
    return c->may_lead && (c->rating > RATING_EMPTY || all->count == 1);
}

enum group_recovery group__recovery(struct group *g, bool *is_best_out)
{
    assert(g->tenure.gone_ms != 0 && g->heartbeat.rating != RATING_IN_MEMORY);
    struct copies all;
    const struct copy *best = NULL, *leader = NULL;
    all.count = all.witnesses = 0;
    add_copy(g, &all, g->in.me.node, &g->heartbeat);
    for (uint32_t i = 0; i < g->tenure.peers_count; i++) {
        const struct peer *p = &g->tenure.peers[i];
        if (group__hears(g, p)) add_copy(g, &all, p->who.node, &p->heartbeat);
    }
    find_witnesses(g, &all);
    compare_with_witnesses(&all);
    EACH_COPY(c, &all)
    {
        if (best == NULL || is_better(&all, c, best)) best = c;
        if (may_lead(g, &all, c) && (leader == NULL || is_better(&all, c, leader))) leader = c;
    }
    EACH_COPY(c, &all)
    {
        if (!guard(LINEAGE) && c->is_primary && c->lineage->stream == 0) best = leader = c;
    }
    *is_best_out = best != NULL && topo_id_equal(best->node, g->in.me.node);
    if (leader != NULL && leader->rating == RATING_IN_MEMORY) return RECOVERY_OTHER;
    if (waits_for_members(g)) return RECOVERY_WAITS;
    if (leader == NULL) return RECOVERY_UNPROVEN;
    return topo_id_equal(leader->node, g->in.me.node) ? RECOVERY_LEADS : RECOVERY_OTHER;
}
