/* raftlog/core.c: implements the calls of raftlog.h around one struct raft. This is the only file
 * that translates libraft's RAFT_… codes into Moon's. */
#include "raftlog/raftlog_priv.h"

#include <stdio.h>

#include "shard/base/assert.h"
#include "shard/base/log.h"
#include "shard/base/memory/budget.h"
#include "shard/base/minmax.h"

#define HEARTBEAT_MS 100u
#define ELECTION_MS 600u
#define SNAPSHOT_ENTRIES 4096u
#define SNAPSHOT_BYTES (8u << 20)
#define SNAPSHOT_PARTS                                                                             \
    128u /* Entries are held twice, so a small process keeps only this part of its limit. */
#define TRAILING_ENTRIES 4096u
/* After this long without a write, a mark record is written to show that the last records are
 * synced. */
#define MARK_AFTER_MS 1000u
#define RETRY_MS 200u /* The pause between attempts to write to a full disk. */

/* ---- Results of calls. */

static void push_call(struct rl_call **first, struct rl_call **last, struct rl_call *call)
{
    call->next = NULL;
    if (*last != NULL)
        (*last)->next = call;
    else
        *first = call;
    *last = call;
}

static struct rl_call *pop_call(struct rl_call **first, struct rl_call **last)
{
    struct rl_call *call = *first;
    *first = call->next;
    if (*first == NULL) *last = NULL;
    return call;
}

/* Queues a call whose result is set. rl__pump() runs its `done` callback later. */
static void call_done(struct rl *rl, struct rl_call *call)
{
    if (call->entry != NULL) raft_free(call->entry);
    call->entry = NULL;
    push_call(&rl->done_first, &rl->done_last, call);
}

static void call_end(struct rl *rl, struct rl_call *call, enum rl_outcome outcome)
{
    call->result = (struct rl_result){.outcome = outcome};
    call_done(rl, call);
}

void rl__proposal_applied(struct rl *rl, const struct rl_result *result)
{
    struct rl_call *call = rl->flight_first;
    /* Check the term too: the libraft call that ends our leadership may already apply the next
     * leader's entries. */
    if (call == NULL || call->result.index != rl->applied ||
        rl__term_of(rl, rl->applied) != rl->lead_term)
        return;
    (void)pop_call(&rl->flight_first, &rl->flight_last_call);
    call->result = *result;
    call_done(rl, call);
}

uint64_t rl_leader(const struct rl *rl)
{
    if (rl->failed) return 0;
    return rl->state == RAFT_LEADER ? rl->opts.id : rl->state == RAFT_FOLLOWER ? rl->leader : 0;
}

static void hand_out(struct rl *rl)
{
    while (rl->done_first != NULL) {
        struct rl_call *call = pop_call(&rl->done_first, &rl->done_last);
        struct rl_result result = call->result;
        result.leader = rl_leader(rl);
        call->done(call, &result); /* The callback may free the call. */
    }
}

/* ---- The leader's work. */

static void change_end(struct rl *rl, enum rl_outcome outcome)
{
    if (rl->change_call == NULL) return;
    rl->change_call->result = (struct rl_result){.outcome = outcome, .index = rl->members.index};
    call_done(rl, rl->change_call);
    rl->change_call = NULL;
}

static void transfer_end(struct rl *rl, enum rl_outcome outcome)
{
    if (rl->transfer_call != NULL) call_end(rl, rl->transfer_call, outcome);
    rl->transfer_call = NULL;
}

static void leading_end(struct rl *rl)
{
    while (rl->flight_first != NULL)
        call_end(rl, pop_call(&rl->flight_first, &rl->flight_last_call), RL_UNKNOWN);
    while (rl->queue_first != NULL)
        call_end(rl, pop_call(&rl->queue_first, &rl->queue_last), RL_NOT_LEADER);
    change_end(rl, RL_UNKNOWN);
    rl->queue_count = 0;
    rl->lead_term = rl->lead_from = rl->flight_last = 0;
    memset(rl->followers, 0, sizeof rl->followers);
}

/* Takes from the queue the proposals for one libraft call. *bytes is the running size of the whole
 * batch. */
static uint32_t take_proposals(struct rl *rl, struct raft_buffer *bufs, uint64_t *bytes)
{
    uint32_t n = 0;
    while (n < LIBRAFT_ENTRIES_PER_CALL && rl->queue_first != NULL &&
           *bytes + rl->queue_first->entry_bytes <= RAFT_BATCH_BYTES_MAX) {
        struct rl_call *call = pop_call(&rl->queue_first, &rl->queue_last);
        rl->queue_count--;
        *bytes += call->entry_bytes;
        bufs[n++] = (struct raft_buffer){.base = call->entry, .len = call->entry_bytes};
        call->entry = NULL; /* libraft owns the entry now. */
        call->result.index = rl__last_index(rl) + n;
        push_call(&rl->flight_first, &rl->flight_last_call, call);
    }
    return n;
}

static void start_batch(struct rl *rl)
{
    struct raft_buffer bufs[LIBRAFT_ENTRIES_PER_CALL];
    uint64_t bytes = 0;
    for (uint32_t i = 0, n; i < COUNT_OF(rl->batch) && (n = take_proposals(rl, bufs, &bytes)) > 0;
         i++) {
        int rv = raft_apply(&rl->raft, &rl->batch[i], bufs, n, NULL);
        /* The call cannot fail: this member leads and is not transferring leadership, and Moon's io
         * never refuses. */
        assert(rv == 0);
    }
}

/* Starts the next batch, and returns false if there is none to start. A new leader first appends a
 * barrier, which commits all earlier entries. After that, one batch is in flight at a time. */
static bool start_next(struct rl *rl)
{
    if (rl->state != RAFT_LEADER || rl->closing || rl__is_transferring(rl)) return false;
    if (rl->lead_from == 0) {
        int rv = raft_barrier(&rl->raft, &rl->barrier, NULL);
        assert(rv == 0);
        rl->lead_from = rl__last_index(rl);
    } else if (rl->queue_first != NULL && rl->applied >= rl->flight_last) {
        start_batch(rl);
    } else {
        return false;
    }
    rl->flight_last = rl__last_index(rl);
    rl__after_call(rl);
    return true;
}

/* For a membership change that libraft has not appended yet: true if it is waiting for the future
 * voter to catch up, false if it has given up. The probe assigns the member its current role, which
 * changes nothing and is refused with a different error in the two cases. */
static bool is_catching_up(struct rl *rl)
{
    const struct rl_member *m = rl__member(rl, rl->change_of);
    struct raft_change probe;
    return raft_assign(&rl->raft, &probe, m->id, members_role_to_raft(m->role), NULL) !=
           RAFT_BADROLE;
}

static void look_at_calls(struct rl *rl)
{
    if (rl->change_call != NULL && rl->members.index > rl->change_after) {
        if (rl->applied >= rl->members.index) change_end(rl, RL_APPLIED);
    } else if (rl->change_call != NULL && !is_catching_up(rl)) {
        change_end(rl, RL_REFUSED);
    }
    if (rl_leader(rl) == rl->transfer_to) transfer_end(rl, RL_APPLIED);
    if (rl->now_ms >= rl->transfer_until_ms) transfer_end(rl, RL_UNKNOWN);
}

/* Reacts to the changes in libraft's state since the last call. */
static void look(struct rl *rl)
{
    uint64_t lead_term = rl->state == RAFT_LEADER ? rl->term : 0, leader = rl_leader(rl);
    bool pending = rl->members.index > rl->applied;
    if (lead_term != rl->lead_term) leading_end(rl);
    rl->lead_term = lead_term;
    look_at_calls(rl);
    if (leader != rl->seen_leader || rl->state != rl->seen_state || pending != rl->seen_pending)
        rl->report_changed = true;
    rl->seen_leader = leader;
    rl->seen_state = rl->state;
    rl->seen_pending = pending;
}

/* ---- Stopping */

void rl__stop(struct rl *rl, const char *why)
{
    rl->awaits_space = false;
    if (rl->failed) return;
    rl->failed = true;
    (void)snprintf(rl->failure, sizeof rl->failure, "%s", why);
    log_warning("raftlog", "this member stops: %s{error}", rl->failure);
    leading_end(rl);
    transfer_end(rl, RL_UNKNOWN);
    rl->report_changed = true;
}

static void check_health(struct rl *rl)
{
    if (rl->store.failed) {
        bool may_resume = !rl->failed || rl->awaits_space;
        rl__stop(rl, rl->store.why);
        rl->awaits_space = may_resume && rl->store.lacks_space;
    } else if (rl->state == RAFT_UNAVAILABLE && !rl->closing) {
        char why[RAFT_ERRMSG_BUF_SIZE + 64];
        (void)snprintf(why, sizeof why, "libraft gave up: %s", raft_errmsg(&rl->raft));
        rl__stop(rl, why);
    }
}

/* ---- The step that drives libraft. */

static bool pump_once(struct rl *rl)
{
    bool more = rl__io_finish(rl);
    check_health(rl);
    if (!rl->failed) look(rl);
    if (!rl->failed && start_next(rl)) more = true;
    if (rl__deliver_held(rl)) more = true;
    rl__send_ready(rl);
    if (rl->done_first != NULL) {
        hand_out(rl);
        more = true;
    }
    return more;
}

void rl__pump(struct rl *rl)
{
    if (rl->in_pump) return;
    rl->in_pump = true;
    while (pump_once(rl)) {
    }
    rl->in_pump = false;
    if (!rl->report_changed) return;
    rl->report_changed = false;
    if (rl->opts.link.changed != NULL && !rl->closing) rl->opts.link.changed(rl->opts.link.ctx);
}

static void disk_changed(struct store *s)
{
    rl__pump(s->owner);
}

void rl_run(struct rl *rl)
{
    rl__pump(rl);
}

/* Once the queued operations are on disk, the member goes on as it would after a restart. */
static void resume_if_room(struct rl *rl, uint64_t now_ms)
{
    rl->now_ms = now_ms;
    store_retry(&rl->store);
    if (rl->store.failed || !store_is_idle(&rl->store)) return;
    rl->failed = rl->awaits_space = false;
    rl->leader = 0;
    rl->report_changed = true;
    rl__reset_timer(rl);
    rl__raft_restart(rl);
}

void rl_rewrite(struct rl *rl)
{
    rl->wants_rewrite = true;
}

static void rewrite_if_applied(struct rl *rl)
{
    if (!store_is_idle(&rl->store) || rl->applied == 0 || rl->applied != rl__last_index(rl)) return;
    struct buf members = {.tag = MEM_RAFT}, data = {.tag = MEM_RAFT};
    rl->wants_rewrite = false;
    members_encode(&rl->members.list, &members);
    rl__machine_save(rl, &data);
    store_rewrite(&rl->store, (struct store_snapshot){.index = rl->applied,
                                                      .members_index = rl->members.index,
                                                      .members = buf_bytes(&members),
                                                      .data = buf_bytes(&data)});
    buf_free(&members);
    buf_free(&data);
}

void rl_tick(struct rl *rl, uint64_t now_ms)
{
    if (rl->awaits_space && !rl->closing && now_ms >= rl->now_ms + RETRY_MS)
        resume_if_room(rl, now_ms);
    if (rl->failed || rl->closing) {
        rl__pump(rl);
        return;
    }
    if (now_ms > rl->now_ms) rl->now_ms = now_ms;
    if (store_is_idle(&rl->store) || rl->store.ops != rl->disk_ops_seen || rl->disk_moved_ms == 0)
        rl->disk_moved_ms = rl->now_ms;
    rl->disk_ops_seen = rl->store.ops;
    rl__election_tick(rl);
    rl__pieces_tick(rl);
    if (rl->wants_rewrite) rewrite_if_applied(rl);
    if (!store_is_idle(&rl->store)) rl->last_mark_ms = rl->now_ms;
    if (rl->now_ms - rl->last_mark_ms >= MARK_AFTER_MS) {
        rl->last_mark_ms = rl->now_ms;
        store_mark(&rl->store);
    }
    rl__pump(rl);
}

void rl_announce_commit(struct rl *rl)
{
    if (rl->failed || rl->state != RAFT_LEADER) return;
    for (uint32_t i = 0; i < rl->members.list.count; i++) {
        struct follower *f = rl__follower(rl, rl->members.list.at[i].id);
        /* A follower commits only what it has stored, so one that is slower than the majority is
         * notified again. */
        uint64_t commit = f->stored < rl->applied ? f->stored : rl->applied;
        if (commit == f->announced || rl__term_of(rl, commit) == 0) continue;
        f->announced = commit;
        rl__send(rl,
                 &(struct raft_message){.type = RAFT_APPEND_ENTRIES,
                                        .server_id = f->id,
                                        .append_entries = {.term = rl->term,
                                                           .prev_log_index = commit,
                                                           .prev_log_term = rl__term_of(rl, commit),
                                                           .leader_commit = commit}});
    }
    rl__send_ready(rl);
}

/* ---- Queries about the state. */

static enum rc call_start(struct rl *rl, struct rl_call *call)
{
    assert(call->done != NULL);
    call->next = NULL;
    call->entry = NULL;
    call->entry_bytes = 0;
    call->result = (struct rl_result){0};
    return rl->failed || rl->closing ? RC_CLOSED : RC_OK;
}

static bool leads(const struct rl *rl)
{
    return rl->state == RAFT_LEADER;
}

enum rc rl_propose(struct rl *rl, struct rl_call *call, const struct rl_request *request,
                   struct bytes payload)
{
    assert(request->node != 0);
    assert(request->counter != 0);
    enum rc rc = call_start(rl, call);
    if (rc != RC_OK) return rc;
    if (payload.len > RAFT_ENTRY_BYTES_MAX) return RC_TOOBIG;
    if (rl->queue_count >= RAFT_QUEUE_MAX) return RC_FULL;
    if (!leads(rl)) {
        call_end(rl, call, RL_NOT_LEADER);
        return RC_OK;
    }
    call->entry = rl__envelope(request, payload, &call->entry_bytes);
    push_call(&rl->queue_first, &rl->queue_last, call);
    rl->queue_count++;
    return RC_OK;
}

static bool change_is_sane(const struct rl *rl, const struct rl_change *c)
{
    if (c->kind == RL_ADD) {
        bool fits = c->address != NULL && strlen(c->address) < RAFT_ADDRESS_BYTES_MAX;
        return fits && c->id != 0 && rl->members.list.count < RAFT_MEMBERS_MAX;
    }
    return c->id != rl->opts.id && rl__member(rl, c->id) != NULL;
}

static int change_start(struct rl *rl, const struct rl_change *c)
{
    switch (c->kind) {
    case RL_ADD:
        return raft_add(&rl->raft, &rl->change, c->id, c->address, NULL);
    case RL_ASSIGN:
        return raft_assign(&rl->raft, &rl->change, c->id, members_role_to_raft(c->role), NULL);
    case RL_REMOVE:
        return raft_remove(&rl->raft, &rl->change, c->id, NULL);
    }
    return RAFT_INVALID;
}

static enum rc rc_of(int rv)
{
    if (rv == 0) return RC_OK;
    return rv == RAFT_CANTCHANGE || rv == RAFT_NOTLEADER ? RC_AGAIN : RC_INVALID;
}

enum rc rl_change(struct rl *rl, struct rl_call *call, const struct rl_change *change)
{
    enum rc rc = call_start(rl, call);
    if (rc != RC_OK) return rc;
    if (!leads(rl)) {
        call_end(rl, call, RL_NOT_LEADER);
        return RC_OK;
    }
    if (!change_is_sane(rl, change)) return RC_INVALID;
    if (rl->change_call != NULL || rl__is_transferring(rl) || !rl__may_change(rl, change))
        return RC_AGAIN;
    rl->change_after = rl__last_index(rl);
    rl->change_of = change->id;
    rc = rc_of(change_start(rl, change));
    if (rc == RC_OK) rl->change_call = call;
    if (rl__last_index(rl) > rl->change_after) rl->flight_last = rl__last_index(rl);
    rl__after_call(rl);
    return rc;
}

enum rc rl_transfer(struct rl *rl, struct rl_call *call, uint64_t id)
{
    enum rc rc = call_start(rl, call);
    if (rc != RC_OK) return rc;
    if (!leads(rl)) {
        call_end(rl, call, RL_NOT_LEADER);
        return RC_OK;
    }
    if (rl->transfer_call != NULL || rl__is_transferring(rl) || rl->change_call != NULL)
        return RC_AGAIN;
    rc = rc_of(raft_transfer(&rl->raft, &rl->transfer, id, NULL));
    if (rc == RC_OK) {
        rl->transfer_call = call;
        rl->transfer_to = rl->transfer.id;
        rl->transfer_until_ms = rl->now_ms + 2 * rl->opts.election_ms;
    }
    rl__after_call(rl);
    return rc;
}

uint64_t rl_incarnation(const struct rl *rl, uint64_t node)
{
    return sessions_incarnation(&rl->sessions, node);
}

const char *rl_failure(const struct rl *rl)
{
    return rl->failed ? rl->failure : NULL;
}

const char *rl_state_name(enum rl_state s)
{
    static const char *const names[] = {[RL_STOPPED] = "stopped",
                                        [RL_FOLLOWER] = "follower",
                                        [RL_CANDIDATE] = "candidate",
                                        [RL_LEADER] = "leader"};
    return names[s];
}

void rl_status(const struct rl *rl, struct rl_status *out)
{
    static const enum rl_state states[] = {[RAFT_UNAVAILABLE] = RL_STOPPED,
                                           [RAFT_FOLLOWER] = RL_FOLLOWER,
                                           [RAFT_CANDIDATE] = RL_CANDIDATE,
                                           [RAFT_LEADER] = RL_LEADER};
    *out = (struct rl_status){
        .state = rl->failed ? RL_STOPPED : states[rl->state],
        .id = rl->opts.id,
        .leader = rl_leader(rl),
        .term = rl->term,
        .last_index = rl__last_index(rl),
        .stored_index = rl->stored,
        .commit_index = rl->applied,
        .applied_index = rl->applied,
        .snapshot_index = rl->log.snapshot_index,
        .members_index = rl->members.index,
        .members_pending = rl->members.index > rl->applied,
        .members = rl->members.list,
        .ready = rl->lead_from != 0 && rl->applied >= rl->lead_from,
        .queued = rl->queue_count,
        .disk_ops = rl->store.ops,
        .snapshots_taken = rl->snapshots_taken,
        .snapshots_installed = rl->snapshots_installed,
        .disk_wait_ms = rl->disk_moved_ms != 0 ? rl->now_ms - rl->disk_moved_ms : 0,
        .held = rl->held_total,
        .dropped = rl->dropped,
        .failure = rl->failed ? rl->failure : NULL,
    };
    for (const struct rl_call *c = rl->flight_first; c != NULL; c = c->next)
        out->queued++;
}

/* ---- open and close */

static void set_defaults(struct rl_opts *o)
{
    if (o->heartbeat_ms == 0) o->heartbeat_ms = HEARTBEAT_MS;
    if (o->election_ms == 0) o->election_ms = ELECTION_MS;
    if (o->snapshot_entries == 0) o->snapshot_entries = SNAPSHOT_ENTRIES;
    uint64_t part = memory_budget.process_bytes / SNAPSHOT_PARTS;
    if (o->snapshot_bytes == 0)
        o->snapshot_bytes = (uint32_t)(part > 0 ? min_u64(part, SNAPSHOT_BYTES) : SNAPSHOT_BYTES);
    if (o->trailing_entries == 0) o->trailing_entries = TRAILING_ENTRIES;
    if (o->segment_bytes == 0) o->segment_bytes = RAFT_SEGMENT_BYTES;
}

static struct store_ids ids_of(const struct rl_opts *o)
{
    struct store_ids ids = {.raft_id = o->id};
    memcpy(ids.cluster, o->cluster_id, sizeof ids.cluster);
    memcpy(ids.node, o->node_id, sizeof ids.node);
    return ids;
}

static void release(struct rl *rl)
{
    leading_end(rl);
    transfer_end(rl, RL_UNKNOWN);
    hand_out(rl);
    while (rl__deliver_held(rl)) {
    }
    rl->meta_done = UINT64_MAX;
    rl__send_ready(rl);
    rl__pieces_free(rl);
    rl__log_free(rl);
    sessions_free(&rl->sessions);
    mem_free(MEM_RAFT, rl, sizeof *rl);
}

/* Copies the loaded state, without the entries far below the snapshot. Returns false if it is
 * inconsistent. */
static bool take_load(struct rl *rl, const struct store_load *load)
{
    uint64_t first = load->start_index, keep = rl->opts.trailing_entries;
    struct rl_members members;
    rl->term = rl->store.meta.term;
    rl->vote = rl->store.meta.vote;
    rl->log.first = first;
    if (load->has_snapshot) {
        if (load->snapshot.index >= first + keep) first = load->snapshot.index - keep + 1;
        if (!rl__log_reset(rl, &load->snapshot, first) || !rl__machine_restore(rl, &load->snapshot))
            return false;
    }
    for (uint64_t i = first - load->start_index; i < load->count; i++) {
        const struct store_entry *e = &load->entries[i];
        if (e->type == RECORD_CHANGE && !members_decode(e->payload, &members)) return false;
        rl__log_add(rl, *e);
    }
    rl->stored = rl__last_index(rl);
    return true;
}

enum rc rl_open(const struct rl_opts *opts, struct rl **out, char *why_out, size_t why_bytes)
{
    assert(opts->id != 0);
    rl__heap_use();
    struct rl *rl = mem_zalloc(MEM_RAFT, sizeof *rl);
    rl->opts = *opts;
    set_defaults(&rl->opts);
    rl->now_ms = rl->last_mark_ms = opts->now_ms;
    rl->cap = UINT64_MAX;
    rng_seed(&rl->rng, opts->seed);
    struct store_ids ids = ids_of(opts);
    struct store_load load = {0};
    enum rc rc = store_open(&rl->store, opts->io, opts->dir, &ids, rl->opts.segment_bytes, &load);
    if (rc != RC_OK) {
        (void)snprintf(why_out, why_bytes, "%s", rl->store.why);
    } else if (!take_load(rl, &load)) {
        (void)snprintf(why_out, why_bytes, "%s: its snapshot or a list of members cannot be read",
                       opts->dir);
        rc = RC_CORRUPT;
    }
    store_load_free(&load);
    if (rc != RC_OK) {
        store_close(&rl->store);
        release(rl);
        return rc;
    }
    rl->store.on_done = disk_changed;
    rl->store.owner = rl;
    rl__io_init(rl);
    rl__fsm_init(rl);
    rl__reset_timer(rl);
    rl->leader_until_ms = rl->now_ms + rl->opts.election_ms;
    /* Keep rl__pump() from running before libraft has started, which an immediate disk failure
     * would otherwise cause. */
    rl->in_pump = true;
    rl__raft_start(rl);
    rl->in_pump = false;
    rl__pump(rl);
    *out = rl;
    return RC_OK;
}

enum rc rl_bootstrap(const struct rl_opts *opts, const struct rl_members *members,
                     const struct rl_origin *origin, char *why_out, size_t why_bytes)
{
    rl__heap_use();
    struct rl_opts o = *opts;
    set_defaults(&o);
    struct store_ids ids = ids_of(&o);
    struct raft_configuration conf;
    struct raft_buffer bytes;
    int rv = members_to_raft(members, &conf);
    if (rv == 0) rv = raft_configuration_encode(&conf, &bytes);
    raft_configuration_close(&conf);
    if (rv != 0) {
        (void)snprintf(why_out, why_bytes, "members: %s", raft_strerror(rv));
        return RC_INVALID;
    }
    struct store_snapshot first = {.members = bytes_view(bytes.base, bytes.len)};
    struct buf data = {.tag = MEM_RAFT};
    if (origin != NULL) {
        sessions_save(&(struct sessions){0}, &data);
        buf_add_bytes(&data, origin->saved);
        first.index = first.members_index = origin->index;
        first.term = 1;
        first.data = buf_bytes(&data);
    }
    enum rc rc = store_bootstrap(o.io, o.dir, &ids, o.segment_bytes, &first, why_out, why_bytes);
    buf_free(&data);
    raft_free(bytes.base);
    return rc;
}

void rl_close(struct rl *rl)
{
    rl->closing = true;
    while (!store_is_idle(&rl->store) && !rl->store.failed)
        (void)io_turn(rl->opts.io, -1);
    rl__raft_close(rl);
    store_close(&rl->store);
    release(rl);
}

void rl_abandon(struct rl *rl)
{
    rl->closing = true;
    rl__raft_close(rl);
    store_abandon(&rl->store);
    release(rl);
}
