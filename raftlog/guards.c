/* raftlog/guards.c: works around defects in libraft's replication. Each guard has a number, a
 * reason in README.md, and a schedule in tests/sim/sim_raft_guards.c that fails without it. The
 * guards change only incoming and outgoing messages. The guards for votes are in election.c. */
#include "raftlog/raftlog_priv.h"

#include "shard/base/assert.h"

#ifdef MOON_TEST
uint32_t rl_guards_off;
#endif

/* ---- Entries that a follower receives */

static void skip_entries(struct wire_append *a, uint32_t count)
{
    if (count == 0) return;
    a->prev_index += count;
    a->prev_term = a->entries[count - 1].term;
    a->entries += count;
    a->count -= count;
}

/* Strips already applied entries from an APPEND. They are known to match the leader's, and libraft
 * may have compacted them away. */
static void skip_applied(struct rl *rl, struct wire_append *a)
{
    uint64_t applied = raft_last_applied(&rl->raft);
    if (a->prev_index >= applied) return;
    uint64_t known = applied - a->prev_index;
    skip_entries(a, known < a->count ? (uint32_t)known : a->count);
    a->prev_index = applied;
    a->prev_term = rl__term_of(rl, applied);
}

/* Returns the index at which this APPEND truncates the log, or UINT64_MAX. */
static uint64_t first_conflict(const struct rl *rl, const struct wire_append *a)
{
    if (a->term < rl->term || rl__term_of(rl, a->prev_index) != a->prev_term) return UINT64_MAX;
    for (uint32_t i = 0; i < a->count; i++) {
        uint64_t index = a->prev_index + 1 + i, term = rl__term_of(rl, index);
        if (term == 0) break;
        if (term != a->entries[i].term) return index;
    }
    return UINT64_MAX;
}

/* Returns how many entries to give libraft in one call, stopping before the next configuration
 * entry. libraft would record a configuration under the index of the call's first entry. */
static uint32_t run_of(const struct wire_append *a)
{
    uint32_t count = a->count > 0;
    while (count < a->count &&
           !(guard_on(GUARD_CHANGE_FIRST) && a->entries[count].type == RECORD_CHANGE))
        count++;
    return count;
}

static void give_entries(struct rl *rl, const struct wire_append *a, uint32_t count, uint64_t cap)
{
    uint64_t last = a->prev_index + count;
    struct raft_message m = {
        .type = RAFT_APPEND_ENTRIES,
        .server_id = a->from,
        .append_entries = {.term = a->term,
                           .prev_log_index = a->prev_index,
                           .prev_log_term = a->prev_term,
                           .leader_commit =
                               guard_on(GUARD_TAIL) && a->commit > last ? last : a->commit,
                           .entries = rl__entries_for_raft(a->entries, count),
                           .n_entries = count}};
    rl->cap = last < cap ? last : cap;
    rl__give_message(rl, &m);
    rl->cap = UINT64_MAX;
}

bool rl__receive_append(struct rl *rl, struct wire_append a)
{
    uint64_t last = a.prev_index + a.count;
    rl__heard_commit(rl, &a);
    if (guard_on(GUARD_STALE_RESULT) && rl__disk_other_term(rl, a.term)) return false;
    if (guard_on(GUARD_OVERLAP) && a.term >= rl->term) skip_applied(rl, &a);
    uint64_t conflict = first_conflict(rl, &a);
    if (guard_on(GUARD_ROLLBACK) && conflict <= rl->members.index && conflict > rl->applied) {
        if (rl__disk_calls_back(rl)) return false;
        rl__disk_truncate(rl, conflict);
        rl__raft_restart(rl);
    }
    do {
        uint32_t count = run_of(&a);
        give_entries(rl, &a, count, last);
        skip_entries(&a, count);
    } while (a.count > 0 && rl__term_of(rl, a.prev_index) == a.prev_term);
    if (a.term == rl->term) rl__heard_leader(rl, a.from);
    return true;
}

/* Returns the index to report in a rejection. It skips back over all entries of the conflicting
 * term: the leader either lacks them, or matches them again from an earlier index. */
static uint64_t back_track(const struct rl *rl, uint64_t rejected, uint64_t last)
{
    uint64_t term = rl__term_of(rl, rejected), index = rejected;
    if (term == 0) return last;
    while (index > rl->applied + 1 && rl__term_of(rl, index - 1) == term)
        index--;
    return index - 1;
}

void rl__amend_result(struct rl *rl, struct raft_append_entries_result *result)
{
    if (result->rejected != 0)
        result->last_log_index = back_track(rl, result->rejected, result->last_log_index);
    else if (guard_on(GUARD_TAIL) && result->last_log_index > rl->cap)
        result->last_log_index = rl->cap;
}

/* ---- Entries that a leader sends, and their results */

/* Shortens an oversized message. libraft believes that it has sent all entries, so its next message
 * is rejected, and it continues from the follower's position. */
void rl__amend_append(struct raft_append_entries *a)
{
    uint64_t bytes = 0;
    for (uint32_t n = 0; guard_on(GUARD_SIZE) && n < a->n_entries; n++) {
        bytes += a->entries[n].buf.len;
        if (n > 0 && (bytes > RAFT_BATCH_BYTES_MAX || n == RAFT_BATCH_ENTRIES_MAX))
            a->n_entries = n;
    }
}

struct follower *rl__follower(struct rl *rl, uint64_t id)
{
    struct follower *vacant = NULL;
    assert(rl__member(rl, id) != NULL);
    for (struct follower *f = rl->followers; f < rl->followers + RAFT_MEMBERS_MAX; f++) {
        if (f->id == id) return f;
        if (rl__member(rl, f->id) == NULL) *(vacant = f) = (struct follower){0};
    }
    assert(vacant != NULL);
    vacant->id = id;
    return vacant;
}

/* Sends a follower the entries after `prev`, or the snapshot if they are compacted. The follower
 * has rejected an entry that it had confirmed, so either its disk was rolled back, or the rejection
 * is late and the entries do no harm. libraft never sends confirmed entries again. */
static void send_again(struct rl *rl, const struct follower *f, uint64_t prev)
{
    struct raft_entry entries[RAFT_BATCH_ENTRIES_MAX];
    struct raft_message m = {.type = RAFT_APPEND_ENTRIES,
                             .server_id = f->id,
                             .append_entries = {.term = rl->term,
                                                .prev_log_index = prev,
                                                .prev_log_term = rl__term_of(rl, prev),
                                                .leader_commit = rl->applied,
                                                .entries = entries}};
    struct raft_append_entries *a = &m.append_entries;
    if (rl__entry(rl, prev + 1) == NULL || (prev > 0 && a->prev_log_term == 0)) {
        rl__pieces_send(rl, f->id);
        return;
    }
    while (a->n_entries < COUNT_OF(entries) && prev + a->n_entries < f->stored) {
        const struct store_entry *e = rl__entry(rl, prev + a->n_entries + 1);
        entries[a->n_entries++] = (struct raft_entry){
            .term = e->term,
            .type = e->type,
            .buf = {.base = (void *)(uintptr_t)e->payload.data, .len = e->payload.len}};
    }
    rl__amend_append(a);
    rl__send(rl, &m);
}

bool rl__receive_result(struct rl *rl, struct raft_message *m)
{
    struct raft_append_entries_result *r = &m->append_entries_result;
    if (rl->state == RAFT_LEADER && r->term == rl->term && rl__member(rl, m->server_id) != NULL) {
        /* Hold results back until the last stored entry is of the current term. Otherwise libraft
         * would commit entries of older terms by counting their copies. */
        if (guard_on(GUARD_OLD_TERM) && rl__term_of(rl, rl->stored) != rl->term) return false;
        struct follower *f = rl__follower(rl, m->server_id);
        if (r->rejected == 0 && r->last_log_index > f->stored)
            f->stored =
                r->last_log_index < rl__last_index(rl) ? r->last_log_index : rl__last_index(rl);
        if (guard_on(GUARD_LOST_ENTRIES) && r->rejected != 0 && r->rejected <= f->stored &&
            r->last_log_index < r->rejected)
            send_again(rl, f, r->last_log_index);
        /* A late rejection must not send libraft back below what the follower has confirmed. */
        if (guard_on(GUARD_LATE_REJECTION) && r->rejected != 0 && r->last_log_index < f->stored) {
            r->last_log_index = f->stored;
            if (r->rejected <= f->stored) r->rejected = 0;
        }
    }
    rl__give_message(rl, m);
    return true;
}

/* True if a membership change may start. A majority of the new members must overlap a majority of
 * the old. So the previous change must be committed, and should be known to every voter. */
bool rl__may_change(struct rl *rl, const struct rl_change *change)
{
    if (!guard_on(GUARD_CHANGE)) return true;
    if (rl->lead_from == 0 || rl->applied < rl__last_index(rl)) return false;
    /* With some_failed, skip this check. A failed voter that returns with an old member list still
     * votes, because of GUARD_NEW_VOTER. */
    for (uint32_t i = 0; i < rl->members.list.count && !change->some_failed; i++) {
        const struct rl_member *m = &rl->members.list.at[i];
        if (m->role == RL_VOTER && m->id != rl->opts.id &&
            rl__follower(rl, m->id)->stored < rl->members.index)
            return false;
    }
    return true;
}
