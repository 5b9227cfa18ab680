/* cluster/commit/round.c: the coordinator of one commit or recovery. It stores nothing, so any node
 * can be one, and its loss only makes the parts recover. */
#include "cluster/commit/commit.h"
#include "shard/base/assert.h"
#include "shard/base/planted.h"

#define EACH_MEMBER(m, r)                                                                          \
    for (struct commit_member *m = (r)->members; m < (r)->members + (r)->count; m++)

bool commit_may_wait(int32_t highest, int32_t rank)
{
    return rank > highest || !commit_keeps(ORDER);
}

bool commit_may_wait_after_all(int32_t highest, int32_t rank)
{
    return rank > highest || !commit_keeps(REFUSED);
}

bool commit_is_alone(uint32_t parts, bool names_several_groups)
{
    return parts == 1 && !(names_several_groups && commit_keeps(NAMES) && !planted(POP_ALONE));
}

void commit_round_begin(struct commit_round *r, struct commit_id id)
{
    *r = (struct commit_round){.id = id, .knows_all = true, .peers.tag = MEM_CLUSTER};
}

void commit_round_add(struct commit_round *r, uint16_t slot, bool writes, bool has_voted)
{
    assert(r->stage == ROUND_NEW && (!has_voted || (writes && r->home < r->count)));
    r->members = mem_resize(MEM_CLUSTER, r->members, r->count * sizeof *r->members,
                            (r->count + 1) * sizeof *r->members);
    r->members[r->count] =
        (struct commit_member){.slot = slot, .writes = writes, .has_voted = has_voted};
    r->home += r->home == r->count && !writes;
    r->count++;
}

void commit_round_recover(struct commit_round *r, const struct commit_part *p)
{
    assert(p->stage != COMMIT_OPEN);
    const uint16_t *peers = (const void *)p->peers.data;
    commit_round_begin(r, p->id);
    r->is_recovery = true;
    r->knows_all = p->stage == COMMIT_DECIDED;
    if (p->stage == COMMIT_PREPARED) commit_round_add(r, peers[0], true, false);
    commit_round_add(r, p->slot, true, false);
    for (size_t i = 0; p->stage == COMMIT_DECIDED && i < p->peers.len / sizeof *peers; i++)
        commit_round_add(r, peers[i], true, false);
    /* The outcome of an applied part is known, and only its replicas have to confirm it. */
    if (p->stage == COMMIT_APPLIED) r->home = r->count;
}

void commit_round_free(struct commit_round *r)
{
    mem_free(MEM_CLUSTER, r->members, r->count * sizeof *r->members);
    buf_free(&r->peers);
}

static bool is_home(const struct commit_round *r, const struct commit_member *m)
{
    return m == r->members + r->home;
}

static bool all_said_yes(const struct commit_round *r)
{
    EACH_MEMBER (m, r)
        if (m->verb != COMMIT_NOTHING && m->answer != COMMIT_YES) return false;
    return true;
}

/* The home of a recovery that a prepared part has begun is left to its own coordinator. */
static void give_up(struct commit_round *r, enum commit_outcome outcome)
{
    r->outcome = outcome;
    r->stage = ROUND_OVER;
    EACH_MEMBER (m, r)
        m->verb = r->is_recovery && (outcome == COMMIT_UNKNOWN || is_home(r, m)) ? COMMIT_NOTHING
                  : outcome == COMMIT_ABORTED                                    ? COMMIT_ABORT
                                                                                 : COMMIT_LEAVE;
}

static void begin_vote(struct commit_round *r)
{
    r->stage = ROUND_VOTES;
    if (r->home < r->count) buf_add(&r->peers, &r->members[r->home].slot, sizeof(uint16_t));
    EACH_MEMBER (m, r)
        if (m->writes && !is_home(r, m)) buf_add(&r->peers, &m->slot, sizeof m->slot);
    EACH_MEMBER (m, r)
        m->verb = is_home(r, m) || m->has_voted        ? COMMIT_NOTHING
                  : m->writes || commit_keeps(CONFIRM) ? COMMIT_VOTE
                                                       : COMMIT_ABORT;
}

static void turn_to_home(struct commit_round *r, enum commit_verb verb)
{
    r->stage = verb == COMMIT_ASK ? ROUND_ASKS : ROUND_DECIDES;
    r->peers.len = 0;
    EACH_MEMBER (m, r) {
        m->verb = is_home(r, m) ? verb : COMMIT_NOTHING;
        if (m->writes && !is_home(r, m)) buf_add(&r->peers, &m->slot, sizeof m->slot);
    }
}

/* A home that is the only part that writes gets COMMIT_END at once, which ends its claims too. */
static void begin_apply(struct commit_round *r)
{
    bool has_prepared = false;
    r->outcome = COMMIT_COMMITTED;
    r->stage = ROUND_APPLIES;
    EACH_MEMBER (m, r)
        has_prepared |= m->writes && !is_home(r, m);
    EACH_MEMBER (m, r)
        m->verb = m->writes && has_prepared ? COMMIT_APPLY : COMMIT_NOTHING;
}

static void take_votes(struct commit_round *r)
{
    EACH_MEMBER (m, r)
        if (!commit_has_answer(m->verb)) m->verb = COMMIT_NOTHING;
    if (!all_said_yes(r))
        give_up(r, COMMIT_ABORTED);
    else if (r->home < r->count)
        turn_to_home(r, COMMIT_DECIDE);
    else
        begin_apply(r);
}

/* COMMIT_DECIDE is sent only once, so a transaction is aborted if that has had no effect. */
static void take_decision(struct commit_round *r)
{
    enum commit_answer answer = r->members[r->home].answer;
    if (answer == COMMIT_YES)
        begin_apply(r);
    else if (answer == COMMIT_NO || (answer == COMMIT_LATER && r->stage == ROUND_DECIDES))
        give_up(r, COMMIT_ABORTED);
    else
        give_up(r, COMMIT_UNKNOWN);
}

/* DECIDED must stay for as long as some part may still ask for it. */
static void end_parts(struct commit_round *r)
{
    bool is_done = all_said_yes(r) && r->knows_all;
    enum commit_verb otherwise = r->is_recovery ? COMMIT_NOTHING : COMMIT_LEAVE;
    r->stage = ROUND_OVER;
    EACH_MEMBER (m, r)
        if (m->writes)
            m->verb = (is_home(r, m) ? is_done : m->answer == COMMIT_YES) ? COMMIT_END : otherwise;
}

bool commit_round_step(struct commit_round *r)
{
    switch (r->stage) {
    case ROUND_NEW:
        if (!r->is_recovery)
            begin_vote(r);
        else if (r->home < r->count)
            turn_to_home(r, COMMIT_ASK);
        else
            begin_apply(r);
        break;
    case ROUND_VOTES:
        take_votes(r);
        break;
    case ROUND_ASKS:
    case ROUND_DECIDES:
        take_decision(r);
        break;
    case ROUND_APPLIES:
        end_parts(r);
        break;
    case ROUND_OVER:
        return false;
    }
    EACH_MEMBER (m, r)
        m->answer = COMMIT_LOST;
    return true;
}

struct commit_message commit_round_message(const struct commit_round *r, uint32_t member)
{
    const struct commit_member *m = &r->members[member];
    bool has_peers = m->verb == COMMIT_VOTE || m->verb == COMMIT_DECIDE;
    return (struct commit_message){.verb = m->verb,
                                   .id = r->id,
                                   .slot = m->slot,
                                   .peers = has_peers ? buf_bytes(&r->peers) : BYTES_LIT("")};
}
