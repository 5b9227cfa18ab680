/* raftlog/election.c: decides when a member starts an election, and for whom it votes.
 *
 * Moon keeps the election timer, because libraft has no call that shortens its own. A follower or
 * candidate is ticked only when Moon's timer has run out, and libraft's clock is then put forward
 * by its longest timeout. Safety depends on neither clock. */
#include "raftlog/raftlog_priv.h"

static void stand_within(struct rl *rl, uint32_t least_ms, uint32_t spread_ms)
{
    rl->stand_ms = rl->now_ms + least_ms + rng_below(&rl->rng, spread_ms + 1);
}

void rl__reset_timer(struct rl *rl)
{
    stand_within(rl, rl->opts.election_ms, rl->opts.election_ms);
}

void rl__heard_leader(struct rl *rl, uint64_t id)
{
    rl->leader = id;
    rl->heard.term = rl->term;
    rl->leader_until_ms = rl->now_ms + rl->opts.election_ms;
    rl__reset_timer(rl);
}

void rl__heard_commit(struct rl *rl, const struct wire_append *a)
{
    if (a->commit > rl->heard.commit_index) rl->heard.commit_index = a->commit;
    if (a->prev_index <= a->commit && a->prev_term > rl->heard.commit_term)
        rl->heard.commit_term = a->prev_term;
}

/* True if a log that ends with this entry lacks entries that a leader has called committed. */
static bool lacks_committed(const struct rl *rl, uint64_t last, uint64_t last_term)
{
    return guard_on(GUARD_LOST_PROMISES) &&
           (last < rl->heard.commit_index || last_term < rl->heard.commit_term);
}

/* Treats the leader as silent from now on, so this member may vote, and starts an election after a
 * random delay. If the leader is alive, the other members refuse the pre-vote, and its next
 * heartbeat resets the timer. */
void rl_link_lost(struct rl *rl, uint64_t id)
{
    if (rl->state != RAFT_FOLLOWER || id != rl->leader || rl->now_ms >= rl->leader_until_ms) return;
    rl->leader_until_ms = 0;
    stand_within(rl, rl->opts.heartbeat_ms, rl->opts.election_ms / 2);
}

/* ---- Starting an election. */

static bool is_lone_voter(const struct rl *rl)
{
    const struct rl_members *members = &rl->members.list;
    for (uint32_t i = 0; i < members->count; i++)
        if ((members->at[i].role == RL_VOTER) != (members->at[i].id == rl->opts.id)) return false;
    return rl__member(rl, rl->opts.id) != NULL;
}

/* Starts a new term if this member is the only voter. libraft would elect it without one, and it
 * sends entries before they are on its own disk. After a crash it could then write different
 * entries with the same index and term. */
void rl__lone_term(struct rl *rl)
{
    if (guard_on(GUARD_LONE_TERM) && is_lone_voter(rl)) rl__set_vote(rl, rl->term + 1, rl->opts.id);
}

static void stand(struct rl *rl)
{
    if (is_lone_voter(rl)) {
        if (!rl__disk_calls_back(rl)) rl__raft_restart(rl);
        return;
    }
    bool is_first = rl->state == RAFT_FOLLOWER;
    /* libraft asks for pre-votes only once. A candidate that is cut off afterwards would raise its
     * term with each attempt, and spoil the next election of the others. */
    if (rl->state == RAFT_CANDIDATE) {
        rl->raft.candidate_state.in_pre_vote = true;
        rl->raft.candidate_state.disrupt_leader = false;
    }
    rl->skew_ms += 2 * rl->opts.election_ms;
    rl->tick(&rl->io);
    rl__after_call(rl);
    rl__reset_timer(rl);
    if (rl->state != RAFT_CANDIDATE) return;
    rl->leader = 0;
    /* Two members that start an election in the same tick split the votes, and one that starts
     * before the other has given up the old leader is refused. So the first attempt is repeated
     * soon. Later attempts wait longer, in case votes are slower than that. */
    if (is_first) stand_within(rl, rl->opts.election_ms / 4, rl->opts.election_ms / 2);
}

void rl__election_tick(struct rl *rl)
{
    if (rl->state == RAFT_LEADER) {
        rl__reset_timer(rl);
        if (rl->now_ms - rl->ticked_ms < rl->opts.heartbeat_ms) return;
        rl->ticked_ms = rl->now_ms;
        rl->tick(&rl->io);
        rl__after_call(rl);
        return;
    }
    if (rl->now_ms < rl->stand_ms || rl->installing) return;
    uint64_t last = rl__last_index(rl);
    if (lacks_committed(rl, last, rl__term_of(rl, last))) return;
    /* Do not start an election while entries are being written, because it would advertise a log
     * that is not on disk yet. */
    if (!guard_on(GUARD_BUSY) || !rl__disk_appends(rl)) stand(rl);
}

/* ---- Voting */

static bool may_vote_for(const struct rl *rl, const struct raft_request_vote *v)
{
    return v->pre_vote || v->term > rl->term || rl->vote == 0 || rl->vote == v->candidate_id;
}

/* True if granting the request could break a promise that a rolled-back disk has forgotten. Just
 * after a start that holds for every request, because a living leader has not been heard yet. */
static bool may_break_promise(const struct rl *rl, const struct raft_request_vote *v)
{
    if (!guard_on(GUARD_LOST_PROMISES)) return false;
    if (rl->heard.term == 0 && rl->now_ms < rl->leader_until_ms) return true;
    return (!v->pre_vote && v->term == rl->heard.term) ||
           lacks_committed(rl, v->last_log_index, v->last_log_term);
}

void rl__receive_vote(struct rl *rl, struct raft_message *m)
{
    struct raft_request_vote *v = &m->request_vote;
    if (may_break_promise(rl, v)) return;
    if (guard_on(GUARD_ONE_VOTE) && v->term == rl->term && !may_vote_for(rl, v)) return;
    /* libraft refuses votes while it knows a leader, and forgets that leader only when it becomes a
     * candidate itself. */
    if (rl->now_ms >= rl->leader_until_ms) rl->leader = 0;
    if (rl->state != RAFT_LEADER && rl->leader == 0) v->disrupt_leader = true;
    rl->ballot = v;
    rl__give_message(rl, m);
    rl->ballot = NULL;
}

/* Applies Raft's voting rule, using the term after libraft has seen the request. It does not check
 * that this member is a voter: a new voter may not yet have the entry that promotes it, and without
 * its vote no leader could be elected to send that entry. */
static bool vote_due(const struct rl *rl, const struct raft_request_vote *v)
{
    uint64_t last = rl__last_index(rl), last_term = rl__term_of(rl, last);
    bool is_up_to_date = v->last_log_term > last_term ||
                         (v->last_log_term == last_term && v->last_log_index >= last);
    return v->disrupt_leader && v->term >= rl->term && may_vote_for(rl, v) && is_up_to_date &&
           rl__member(rl, rl->opts.id) != NULL;
}

void rl__amend_vote(struct rl *rl, struct raft_request_vote_result *result)
{
    const struct raft_request_vote *v = rl->ballot;
    if (guard_on(GUARD_NEW_VOTER) && !result->vote_granted && vote_due(rl, v)) {
        result->vote_granted = true;
        if (!v->pre_vote) rl__set_vote(rl, rl->term, v->candidate_id);
    }
    if (guard_on(GUARD_PRE_VOTE) && v->pre_vote && !result->vote_granted) result->term = rl->term;
}
