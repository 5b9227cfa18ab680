/* cluster/membership/voter_plan.c: plans the Raft voters: one, three or five by cluster size,
 * spread over zones and machines, and mostly replicas. It is pure, and the leader's control
 * thread calls it. */
#include "cluster/membership/voter_plan.h"

#include <stddef.h>

#include "shard/base/assert.h"
#include "shard/base/limits.h"

struct census {
    /* The numbers of voters: wanted, current, not retiring, and alive. */
    uint32_t wanted, voters, staying, alive;
    uint32_t candidates, voting_replicas;
    const struct voter_node *voter[RAFT_MEMBERS_MAX];
    const struct voter_node *candidate, *learner;
};

static uint32_t voters_beside(const struct census *c, const struct voter_node *n)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < c->voters; i++)
        count += c->voter[i] != n ? place_overlap(c->voter[i]->place, n->place) : 0;
    return count;
}

/* Ranks a candidate; lower is better. The best shares its zone, then its machine, with the
 * fewest voters. Among equals a learner wins, and is_better() then prefers the oldest node. */
static uint32_t cost_of(const struct census *c, const struct voter_node *n)
{
    return 2 * voters_beside(c, n) + (n->role != VOTER_LEARNER);
}

static bool is_better(const struct census *c, const struct voter_node *n,
                      const struct voter_node *than)
{
    uint32_t a = cost_of(c, n), b = cost_of(c, than);
    return a != b ? a < b : n->raft_id < than->raft_id;
}

static bool is_candidate(const struct voter_node *n)
{
    return n->role != VOTER_VOTES && n->alive && !n->retiring;
}

static struct census take_census(const struct voter_node *nodes, uint32_t count)
{
    struct census c = {0};
    uint32_t size = 0;
    for (const struct voter_node *n = nodes; n < nodes + count; n++) {
        size += !n->retiring;
        if (n->role == VOTER_LEARNER) c.learner = n;
        if (n->role != VOTER_VOTES) continue;
        assert(c.voters < RAFT_MEMBERS_MAX);
        c.voter[c.voters++] = n;
        c.staying += !n->retiring;
        c.alive += n->alive;
        c.voting_replicas += n->replica;
    }
    c.wanted = size < 3 ? 1 : size < 5 ? 3 : 5;
    for (const struct voter_node *n = nodes; n < nodes + count; n++) {
        if (!is_candidate(n)) continue;
        c.candidates++;
        if (c.candidate == NULL || is_better(&c, n, c.candidate)) c.candidate = n;
    }
    return c;
}

static struct voter_step step(const struct census *c, enum voter_action action,
                              const struct voter_node *n)
{
    /* A step that broke one of these rules could cost the Raft log its majority. */
    assert(action != VOTER_REMOVE || n->role != VOTER_VOTES || !n->alive);
    assert(action != VOTER_DEMOTE || 2 * (c->alive - 1) > c->voters - 1);
    assert((action != VOTER_PROMOTE && action != VOTER_TRANSFER) || (n->alive && !n->retiring));
    return (struct voter_step){
        .action = action, .raft_id = n->raft_id, .some_failed = c->alive < c->voters};
}

/* Returns a dead voter to remove, or NULL. It is removed before its successor is added, because
 * the other order would raise the majority that is needed. */
static const struct voter_node *dead_voter_to_remove(const struct census *c)
{
    for (uint32_t i = 1; i < c->voters; i++) {
        const struct voter_node *n = c->voter[i];
        bool replaced = n->failed && c->candidates > 0 && c->staying >= c->wanted;
        if (!n->alive && (n->retiring || replaced || c->staying > c->wanted)) return n;
    }
    return NULL;
}

/* Ranks a voter for losing its vote; higher goes first. That is the one that shares its zone or
 * machine with the most voters, and among equals a primary. */
static uint32_t demotion_rank(const struct census *c, const struct voter_node *n)
{
    return 2 * voters_beside(c, n) + !n->replica;
}

static const struct voter_node *live_follower(const struct census *c, bool retiring)
{
    const struct voter_node *found = NULL;
    for (uint32_t i = 1; i < c->voters; i++) {
        const struct voter_node *n = c->voter[i];
        if (!n->alive || n->retiring != retiring) continue;
        if (found == NULL || demotion_rank(c, n) > demotion_rank(c, found)) found = n;
    }
    return found;
}

static bool all_well(const struct census *c)
{
    return c->alive == c->voters && c->staying == c->voters && c->voters == c->wanted;
}

/* Returns true if the best candidate should get a vote, because voters are missing or because it
 * spreads the votes better. In the second case a later step demotes the surplus voter. */
static bool needs_candidate(const struct census *c)
{
    if (c->candidate == NULL) return false;
    /* Do not add a second voter if there is no third candidate: two voters are less available than
     * one. */
    if (c->voters == 1 && c->staying == 1 && c->candidates == 1) return false;
    if (c->staying != c->wanted) return c->staying < c->wanted;
    const struct voter_node *crowded = live_follower(c, false);
    return all_well(c) && crowded != NULL &&
           voters_beside(c, c->candidate) - place_overlap(c->candidate->place, crowded->place) <
               voters_beside(c, crowded);
}

/* Returns true if n could take over the vote of a primary without spreading the votes worse. */
static bool can_replace_primary(const struct census *c, const struct voter_node *n)
{
    for (uint32_t i = 1; i < c->voters; i++) {
        const struct voter_node *v = c->voter[i];
        if (!v->replica &&
            voters_beside(c, n) - place_overlap(n->place, v->place) <= voters_beside(c, v))
            return true;
    }
    return false;
}

/* Returns a replica that should get a vote, or NULL. Replicas should hold the majority, because
 * a failover needs it exactly when primaries are lost. */
static const struct voter_node *replica_to_add(const struct census *c,
                                               const struct voter_node *nodes, uint32_t count)
{
    const struct voter_node *best = NULL;
    if (!all_well(c) || 2 * c->voting_replicas > c->voters) return NULL;
    for (const struct voter_node *n = nodes; n < nodes + count; n++) {
        if (!n->replica || !is_candidate(n) || !can_replace_primary(c, n)) continue;
        if (best == NULL || is_better(c, n, best)) best = n;
    }
    return best;
}

struct voter_step voter_plan(const struct voter_node *nodes, uint32_t count)
{
    struct census c = take_census(nodes, count);
    const struct voter_node *n = dead_voter_to_remove(&c);
    if (n != NULL) return step(&c, VOTER_REMOVE, n);
    n = needs_candidate(&c) ? c.candidate : replica_to_add(&c, nodes, count);
    if (n != NULL) return step(&c, n->role == VOTER_LEARNER ? VOTER_PROMOTE : VOTER_ADD, n);
    if (c.learner != NULL) return step(&c, VOTER_REMOVE, c.learner);
    const struct voter_node *stays = live_follower(&c, false);
    if (nodes[0].retiring && stays != NULL) return step(&c, VOTER_TRANSFER, stays);
    /* A live voter becomes a learner before it is removed, so that it learns that it has no vote
     * and starts no elections. */
    n = live_follower(&c, true);
    if (n == NULL && c.staying > c.wanted) n = stays;
    bool majority_stays = 2 * (c.alive - 1) > c.voters - 1;
    return n != NULL && majority_stays ? step(&c, VOTER_DEMOTE, n) : step(&c, VOTER_WAIT, nodes);
}
