/* raftlog/libraft.c: starts and ends the instance of libraft, and gives it messages and entries in its own forms.
 *
 * libraft has no call that takes back a configuration, or that replaces its log. When Moon has to do that, it changes its own copy
 * of the log and restarts the instance from that copy. Terms, votes and the state machine are Moon's, and outlast a restart. */
#include "raftlog/raftlog_priv.h"

#include <stdio.h>

#include "shard/base/assert.h"

#define INSTALL_TIMEOUT_MS 10000u

struct raft_entry *rl__entries_for_raft(const struct store_entry *entries, uint32_t count)
{
    if (count == 0) return NULL;
    /* libraft frees the entries through this shared block, so it must never be empty. */
    size_t total = 1;
    for (uint32_t i = 0; i < count; i++)
        total += entries[i].payload.len;
    uint8_t *batch = raft_malloc(total), *at = batch;
    struct raft_entry *out = raft_calloc(count, sizeof *out);
    for (uint32_t i = 0; i < count; i++) {
        size_t n = entries[i].payload.len;
        if (n > 0) memcpy(at, entries[i].payload.data, n);
        out[i] = (struct raft_entry){.term = entries[i].term,
                                     .type = entries[i].type,
                                     .buf = {.base = at, .len = n},
                                     .batch = batch};
        at += n;
    }
    return out;
}

struct raft_snapshot *rl__snapshot_for_raft(const struct rl *rl)
{
    struct raft_snapshot *out = raft_calloc(1, sizeof *out);
    out->index = rl->log.snapshot_index;
    out->term = rl->log.snapshot_term;
    out->configuration_index = rl->log.snapshot_members.index;
    int rv = members_to_raft(&rl->log.snapshot_members.list, &out->configuration);
    assert(rv == 0);
    out->n_bufs = 1;
    out->bufs = raft_malloc(sizeof *out->bufs);
    out->bufs[0] = (struct raft_buffer){.base = raft_malloc(1)};
    return out;
}

void rl__after_call(struct rl *rl)
{
    uint64_t applied = raft_last_applied(&rl->raft);
    if (applied > rl->applied) rl->applied = applied;
    rl->state = (int)raft_state(&rl->raft);
    assert(raft_last_index(&rl->raft) == rl__last_index(rl));
}

void rl__give_message(struct rl *rl, struct raft_message *m)
{
    /* The address is copied, because the call may change the members. */
    char address[RAFT_ADDRESS_BYTES_MAX];
    (void)snprintf(address, sizeof address, "%s", rl__address_of(rl, m->server_id));
    m->server_address = address;
    rl->recv(&rl->io, m);
    m->server_address = NULL;
    rl__after_call(rl);
}

bool rl__is_transferring(struct rl *rl)
{
    raft_id id;
    const char *address;
    raft_leader(&rl->raft, &id, &address);
    return rl->state == RAFT_LEADER && id == 0;
}

void rl__raft_start(struct rl *rl)
{
    struct raft *r = &rl->raft;
    rl__lone_term(rl);
    *r = (struct raft){0};
    int rv = raft_init(r, &rl->io, &rl->fsm, rl->opts.id, "self");
    assert(rv == 0);
    raft_set_election_timeout(r, rl->opts.election_ms);
    /* Make every tick send a heartbeat; election.c ticks a leader once per heartbeat interval. In
     * between, the leader may send whenever it has something new. */
    raft_set_heartbeat_timeout(r, 1);
    raft_set_install_snapshot_timeout(r, INSTALL_TIMEOUT_MS);
    raft_set_snapshot_threshold(r, rl->opts.snapshot_entries);
    raft_set_snapshot_trailing(r, rl->opts.trailing_entries);
    raft_set_pre_vote(r, true);
    libraft_ignore_capacity(r);
    rv = raft_start(r);
    /* This cannot fail, because libraft loads only data that Moon has validated. */
    assert(rv == 0);
    rl__after_call(rl);
}

static void closed(struct raft *r)
{
    (void)r;
}

void rl__raft_close(struct rl *rl)
{
    rl__io_finish(rl);
    rl->state = RAFT_UNAVAILABLE;
    raft_close(&rl->raft, closed);
    if (rl->closing) rl__io_cancel(rl);
    rl__io_finish(rl);
    rl->close_cb(&rl->io);
}

void rl__raft_restart(struct rl *rl)
{
    assert(!rl__disk_calls_back(rl));
    rl__raft_close(rl);
    rl__raft_start(rl);
}
