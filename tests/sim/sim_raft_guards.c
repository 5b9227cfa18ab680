/* tests/sim/sim_raft_guards.c: has one scripted schedule for each guard around libraft. The
 * schedule violates a Raft guarantee when its guard is off. Each runs in its own process. It must
 * pass with all guards on, and fail without its guard on the versions of libraft that have the
 * defect. The schedules drop or delay specific messages and force elections, because random seeds
 * rarely reach these cases. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "shard/base/assert.h"
#include "shard/base/log.h"
#include "tests/lib/draws.h"
#include "tests/sim/net_priv.h"

enum { A, B, C, D, E };
enum { V15 = 1, V22 = 2, BOTH = 3, THIS_VERSION = LIBRAFT_VERSION == 22 ? V22 : V15 };

/* ---- Decoding of the messages of raftlog/wire.c */

struct seen {
    uint8_t type;
    uint32_t from, to;
    uint64_t term, prev, count;
    uint8_t flags;
};

struct rules {
    struct net *net;
    enum net_verdict (*judge)(struct rules *r, const struct seen *m);
    uint64_t limit;
    uint64_t hits;
};

static uint64_t field64(struct bytes b, size_t at)
{
    uint64_t v = 0;
    if (b.len >= at + 8) memcpy(&v, b.data + at, 8);
    return v;
}

static enum net_verdict look(void *ctx, const struct net_message *m)
{
    struct rules *r = ctx;
    uint32_t count = 0;
    if (m->bytes.len >= 60) memcpy(&count, m->bytes.data + 56, 4);
    struct seen s = {.type = m->bytes.data[1],
                     .from = net_place(r->net, m->from),
                     .to = net_place(r->net, m->to),
                     .term = field64(m->bytes, 24),
                     .prev = field64(m->bytes, 32),
                     .count = count,
                     .flags = m->bytes.len == 33 ? m->bytes.data[32] : 0};
    return r->judge(r, &s);
}

static bool is_append(const struct seen *m)
{
    return m->type == WIRE_APPEND && m->count > 0;
}

/* ---- Setup and control of a schedule */

static struct net_opts calm(uint32_t voters, uint32_t spares)
{
    return (struct net_opts){.voters = voters,
                             .spares = spares,
                             .delay_us_min = 900,
                             .delay_us_max = 1100,
                             .disk_us_min = 100,
                             .disk_us_max = 200,
                             .snapshot_entries = 4096,
                             .trailing_entries = 1000,
                             .segment_bytes = 1u << 20,
                             .election_ms = 600,
                             .heartbeat_ms = 100};
}

static struct net *stage(uint64_t seed, const struct net_opts *o)
{
    struct net *n = net_new(seed, o);
    n->calm = true; /* Only the schedule causes faults. */
    return n;
}

static void rule(struct net *n, struct rules *r,
                 enum net_verdict (*judge)(struct rules *r, const struct seen *m))
{
    r->net = n;
    r->judge = judge;
    net_filter(n, judge == NULL ? NULL : look, r);
}

/* Makes the node behave as if it had not heard from a leader for a long time. */
static void forget(struct net *n, uint32_t place)
{
    if (net_rl(n, place) != NULL) net_rl(n, place)->leader_until_ms = 0;
}

static bool leads(struct net *n, void *ctx)
{
    uint32_t place = *(const uint32_t *)ctx;
    return net_rl(n, place) != NULL && net_rl(n, place)->state == RAFT_LEADER;
}

/* Lets only the node at `place` run for election, while the others know no leader. Returns true if
 * it was elected. */
static bool elect(struct net *n, uint32_t place)
{
    for (uint32_t i = 0; i < n->nodes; i++) {
        net_no_ticks(n, i, i != place);
        forget(n, i);
    }
    for (int round = 0; round < 8; round++) {
        net_rl(n, place)->stand_ms = 0;
        if (net_run_until(n, leads, &place, 400)) return true;
        for (uint32_t i = 0; i < n->nodes; i++)
            forget(n, i);
    }
    return false;
}

static void must_elect(struct net *n, uint32_t place)
{
    if (!elect(n, place)) net_fail(n, "node %u is not elected", place);
}

struct wanted {
    uint32_t place;
    uint64_t index;
};

static bool has_stored(struct net *n, void *ctx)
{
    const struct wanted *w = ctx;
    return net_rl(n, w->place) != NULL && net_rl(n, w->place)->stored >= w->index;
}

static bool has_applied(struct net *n, void *ctx)
{
    const struct wanted *w = ctx;
    return net_rl(n, w->place) != NULL && net_rl(n, w->place)->applied >= w->index;
}

static bool stored(struct net *n, uint32_t place, uint64_t index, uint64_t ms)
{
    struct wanted w = {place, index};
    return net_run_until(n, has_stored, &w, ms);
}

static bool applied(struct net *n, uint32_t place, uint64_t index, uint64_t ms)
{
    struct wanted w = {place, index};
    return net_run_until(n, has_applied, &w, ms);
}

static uint64_t last_index(struct net *n, uint32_t place)
{
    return rl__last_index(net_rl(n, place));
}

/* ---- Proposals that the checker does not track */

static struct rl_call calls[1024];
static bool call_busy[1024];
static enum rl_outcome call_outcome[1024];

static void call_done(struct rl_call *call, const struct rl_result *result)
{
    call_busy[call - calls] = false;
    call_outcome[call - calls] = result->outcome;
}

/* Proposes an entry. `number` selects which of the call structs is used. */
static void propose_as(struct net *n, uint32_t place, uint32_t number, uint64_t counter,
                       size_t bytes)
{
    struct rl_request request = {.node = 1, .incarnation = 1, .counter = counter, .done_below = 1};
    struct buf payload;
    uint64_t head[3] = {0, counter, counter};
    if (call_busy[number]) return;
    buf_init(&payload, MEM_TEST);
    buf_add(&payload, head, sizeof head);
    memset(buf_room(&payload, bytes + 1), (int)(counter & 0xff), bytes);
    payload.len += bytes;
    calls[number].done = call_done;
    call_busy[number] =
        rl_propose(net_rl(n, place), &calls[number], &request, buf_bytes(&payload)) == RC_OK;
    buf_free(&payload);
}

static void propose(struct net *n, uint32_t place, uint32_t number, size_t bytes)
{
    propose_as(n, place, number, number, bytes);
}

static void propose_some(struct net *n, uint32_t place, uint32_t from, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        propose(n, place, from + i, 10);
    net_run_ms(n, 60);
}

static struct rl_call admin;
static bool admin_done;

static void on_admin(struct rl_call *call, const struct rl_result *result)
{
    (void)call;
    (void)result;
    admin_done = true;
}

static enum rc change(struct net *n, uint32_t leader, enum rl_change_kind kind, uint32_t place,
                      enum rl_role role)
{
    char address[32];
    (void)snprintf(address, sizeof address, "n%llu", (unsigned long long)net_id(n, place));
    struct rl_change c = {.kind = kind, .id = net_id(n, place), .address = address, .role = role};
    admin.done = on_admin;
    admin_done = false;
    return rl_change(net_rl(n, leader), &admin, &c);
}

static bool admin_over(struct net *n, void *ctx)
{
    (void)n;
    (void)ctx;
    return admin_done;
}

/* Heals all faults and waits until the nodes agree, which exposes any earlier violation. */
static void reunite(struct net *n)
{
    net_filter(n, NULL, NULL);
    memset(n->cut, 0, sizeof n->cut);
    for (uint32_t i = 0; i < n->nodes; i++) {
        net_no_ticks(n, i, false);
        (void)net_disk(n, i);
        io_sim_set_delay(n->node[i].sim, 100, 200);
        net_start(n, i);
    }
    if (!net_run_until(n, net_converged, NULL, 20000)) net_fail(n, "they do not agree again");
}

/* ---- Committing entries of an older term by counting replicas */

static enum net_verdict no_appends_at_all(struct rules *r, const struct seen *m)
{
    (void)r;
    return is_append(m) ? NET_DROP : NET_PASS;
}

static enum net_verdict up_to_limit(struct rules *r, const struct seen *m)
{
    if (m->type != WIRE_APPEND) return NET_PASS;
    /* Slow down the new leader's disk, so that the first entry of its new term is stored late. */
    if (m->from == A) io_sim_set_delay(r->net->node[A].sim, 900000, 900000);
    return m->prev + m->count > r->limit ? NET_DROP : NET_PASS;
}

static void old_term(struct net *n)
{
    struct rules r = {0};
    must_elect(n, A);
    net_run_ms(n, 200);
    rule(n, &r, no_appends_at_all);
    for (uint32_t i = 1; i <= RAFT_BATCH_ENTRIES_MAX; i++)
        propose(n, A, i, 10);
    uint64_t limit = last_index(n, A) + RAFT_BATCH_ENTRIES_MAX;
    if (!stored(n, A, limit, 2000)) net_fail(n, "the batch is not stored");
    net_crash(n, A);
    must_elect(n, C);
    if (!stored(n, C, 3, 1000)) net_fail(n, "no entry of the second leader");
    net_crash(n, C);
    net_start(n, A);
    r.limit = limit;
    rule(n, &r, up_to_limit);
    must_elect(n, A);
    (void)stored(n, B, limit, 1500);
    /* If the leader counted the replicas of the old entry, it would be committed by now. */
    net_run_ms(n, 300);
    net_crash(n, A);
    net_start(n, C);
    rule(n, &r, NULL);
    must_elect(n, C);
    reunite(n);
}

/* ---- An answer that reports to a new leader what was stored for the old one */

static enum net_verdict a_to_b_only(struct rules *r, const struct seen *m)
{
    (void)r;
    return is_append(m) && m->from == A && m->to != B ? NET_DROP : NET_PASS;
}

static enum net_verdict c_to_d_only(struct rules *r, const struct seen *m)
{
    (void)r;
    return is_append(m) && m->from == C && m->to != D ? NET_DROP : NET_PASS;
}

static void false_answer(struct net *n, bool late)
{
    struct rules r = {0};
    must_elect(n, A);
    net_run_ms(n, 300);
    uint64_t next = last_index(n, A) + 1;
    rule(n, &r, a_to_b_only);
    if (late) io_sim_set_delay(net_disk(n, B), 120000, 120000);
    propose(n, A, 1, 10);
    if (!stored(n, A, next, 1000)) net_fail(n, "not stored at A");
    if (!late && !stored(n, B, next, 1000)) net_fail(n, "not stored at B");
    net_run_ms(n, 30);
    net_isolate(n, A, true);
    rule(n, &r, c_to_d_only);
    n->cut[B][C] = !late; /* B's vote must not reach C, but its later answers must. */
    must_elect(n, C);
    n->cut[B][C] = false;
    (void)applied(n, C, next, 4500); /* B lacks the entry, and C and D are only two of five. */
    net_crash(n, C);
    net_crash(n, D);
    rule(n, &r, NULL);
    net_isolate(n, A, false);
    io_sim_set_delay(net_disk(n, B), 100, 200);
    net_run_ms(n, 3000); /* B's disk finishes its pending writes. */
    net_stop(n, A);      /* This ends A's leadership. */
    net_start(n, A);
    must_elect(n, A);
    reunite(n);
}

static void stale_result(struct net *n)
{
    false_answer(n, true);
}
static void tail(struct net *n)
{
    false_answer(n, false);
}

/* ---- An uncommitted membership change in the log */

static enum net_verdict no_heartbeats_to_b(struct rules *r, const struct seen *m)
{
    (void)r;
    return m->type == WIRE_APPEND && m->count == 0 && m->to == B ? NET_DROP : NET_PASS;
}

static void pending_members(struct net *n, bool restart, bool later)
{
    struct rules r = {0};
    must_elect(n, A);
    net_run_ms(n, 300);
    propose_some(n, A, 1, 12);
    net_run_ms(n, 300);
    rule(n, &r, a_to_b_only);
    if (later) {
        /* B gets no heartbeats. So the message that carries the membership change also tells it
         * that enough entries for a snapshot are committed. */
        rule(n, &r, no_heartbeats_to_b);
        propose_some(n, A, 20, 12);
        rule(n, &r, a_to_b_only);
    }
    if (change(n, A, RL_ADD, 5, RL_SPARE) != RC_OK) net_fail(n, "the change is refused");
    if (!stored(n, B, last_index(n, A), 2000)) net_fail(n, "the change is not stored at B");
    net_run_ms(n, 20);
    net_crash(n, A);
    if (restart) {
        net_stop(n, B);
        net_start(n, B);
    }
    rule(n, &r, NULL);
    n->cut[B][C] = true;
    must_elect(n, C);
    n->cut[B][C] = false;
    propose_some(n, C, 40, 3);
    net_run_ms(n, 500);
    net_stop(n, B);
    net_start(n, B);
    if (net_rl(n, B)->members.list.count != 5)
        net_fail(n, "B has %u members", net_rl(n, B)->members.list.count);
    reunite(n);
}

static void start_members(struct net *n)
{
    pending_members(n, true, false);
}
static void rollback(struct net *n)
{
    pending_members(n, false, false);
}
static void save_members(struct net *n)
{
    pending_members(n, false, true);
}

/* B gets a command and a change in one message, and must be able to change the members once it leads. */
static void change_first(struct net *n)
{
    must_elect(n, A);
    net_run_ms(n, 300);
    net_isolate(n, B, true);
    propose_some(n, A, 1, 3);
    if (change(n, A, RL_ADD, D, RL_SPARE) != RC_OK) net_fail(n, "the change is refused");
    net_run_ms(n, 100);
    net_isolate(n, B, false);
    if (!applied(n, B, last_index(n, A), 2000)) net_fail(n, "B does not catch up");
    net_stop(n, A);
    net_start(n, A);
    must_elect(n, B);
    net_run_ms(n, 500);
    if (change(n, B, RL_REMOVE, D, RL_SPARE) != RC_OK) net_fail(n, "B cannot change the members");
    reunite(n);
}

static void busy(struct net *n)
{
    must_elect(n, A);
    net_run_ms(n, 300);
    io_sim_set_delay(net_disk(n, B), 2000000, 2000000);
    n->cut[A][C] = true;
    if (change(n, A, RL_ADD, 3, RL_SPARE) != RC_OK) net_fail(n, "the change is refused");
    net_run_ms(n, 40);
    net_crash(n, A);
    for (uint32_t i = 0; i < n->nodes; i++)
        net_no_ticks(n, i, i != B);
    forget(n, C);
    net_rl(n, B)->stand_ms = 0;
    net_run_ms(n, 200);
    net_run_ms(n, 8000);
    reunite(n);
}

/* ---- An APPEND that starts before the follower's log */

static enum net_verdict copy_first(struct rules *r, const struct seen *m)
{
    bool first = is_append(m) && m->prev == 0 && m->to == 3;
    if (first) r->hits++;
    return first ? NET_COPY : NET_PASS;
}

static void overlap(struct net *n)
{
    struct rules r = {0};
    must_elect(n, A);
    net_run_ms(n, 300);
    if (change(n, A, RL_ADD, 3, RL_SPARE) != RC_OK) net_fail(n, "add is refused");
    (void)net_run_until(n, admin_over, NULL, 1000);
    net_run_ms(n, 300); /* Every voter must have this change before the next one. */
    rule(n, &r, copy_first);
    if (change(n, A, RL_ASSIGN, 3, RL_STANDBY) != RC_OK) net_fail(n, "assign is refused");
    (void)net_run_until(n, admin_over, NULL, 1000);
    net_run_ms(n, 1000);
    if (r.hits == 0) net_fail(n, "no first message was seen");
    rule(n, &r, NULL);
    for (uint32_t i = 1; i <= 60; i += 10)
        propose_some(n, A, i, 10);
    net_run_ms(n, 500);
    if (net_rl(n, 3)->log.first == 1) net_fail(n, "nothing was compacted");
    net_release(n);
    net_run_ms(n, 500);
    propose_some(n, A, 100, 10);
    reunite(n);
}

/* ---- A rejection that arrives after the follower has caught up */

static enum net_verdict copy_rejection(struct rules *r, const struct seen *m)
{
    if (is_append(m) && m->to == B && r->hits == 0) return NET_DROP;
    bool is_rejection = m->type == WIRE_APPEND_RESULT && m->from == B && m->prev != 0;
    return is_rejection && r->hits++ == 0 ? NET_COPY : NET_PASS;
}

/* The rejected entries must be compacted by then, or GUARD_LOST_ENTRIES would hide the fault. */
static void late_rejection(struct net *n)
{
    struct rules r = {0};
    must_elect(n, A);
    net_run_ms(n, 300);
    rule(n, &r, copy_rejection);
    propose_some(n, A, 1, 3);
    if (!applied(n, B, last_index(n, A), 1000) || r.hits == 0)
        net_fail(n, "B has not rejected and caught up");
    n->cut[B][A] = true; /* A goes back to probing B. */
    net_run_ms(n, 400);
    n->cut[B][A] = false;
    net_release(n);
    net_run_ms(n, 50);
    propose_some(n, A, 10, 3);
    if (!applied(n, B, last_index(n, A), 5000)) net_fail(n, "B gets no more entries");
    reunite(n);
}

/* ---- a failed write */

static void fail_stop(struct net *n)
{
    must_elect(n, A);
    net_run_ms(n, 300);
    net_disk_will_fail(n, B, -5);
    propose_some(n, A, 1, 10);
    net_run_ms(n, 300);
    (void)io_sim_heal(net_disk(n, B));
    propose_some(n, A, 20, 10);
    net_run_ms(n, 3000);
    reunite(n);
}

/* ---- a stream of proposals */

static void one_batch(struct net *n)
{
    must_elect(n, A);
    net_run_ms(n, 300);
    n->opts.delay_us_min = n->opts.delay_us_max = 20000;
    uint64_t before = net_rl(n, A)->applied;
    for (uint32_t i = 0; i < 1000; i++) {
        propose_as(n, A, i, 1 + i % 200, 10);
        net_run_ms(n, 2);
        rl_tick(net_rl(n, A), net_now_ms(n, A));
    }
    if (net_rl(n, A)->applied < before + 10)
        net_fail(n, "nothing is applied while proposals stream in");
    reunite(n);
}

/* ---- The size limit of a message */

static void size(struct net *n)
{
    must_elect(n, A);
    net_run_ms(n, 300);
    net_isolate(n, B, true);
    for (uint32_t i = 1; i <= 3; i++) {
        propose(n, A, i, 600u << 10);
        net_run_ms(n, 300);
    }
    net_isolate(n, B, false);
    net_run_ms(n, 1500);
    reunite(n);
}

/* ---- A node with the best log and the lowest term */

static enum net_verdict no_votes(struct rules *r, const struct seen *m)
{
    (void)r;
    bool pre_vote = m->flags & 2;
    return m->type == WIRE_VOTE_RESULT && m->to == B && !pre_vote ? NET_DROP : NET_PASS;
}

static void pre_vote(struct net *n)
{
    struct rules r = {0};
    must_elect(n, A);
    net_run_ms(n, 300);
    rule(n, &r, no_appends_at_all);
    propose_some(n, A, 1, 3);
    if (!stored(n, A, last_index(n, A), 500)) net_fail(n, "not stored at A");
    net_stop(n, A);
    /* B runs for election repeatedly. C grants its vote in ever higher terms, but B does not
     * receive the votes. */
    rule(n, &r, no_votes);
    for (uint32_t i = 0; i < n->nodes; i++)
        net_no_ticks(n, i, i != B);
    forget(n, B);
    forget(n, C);
    for (int i = 0; i < 10; i++) {
        net_rl(n, B)->stand_ms = 0;
        net_run_ms(n, 150);
    }
    uint64_t high = net_rl(n, B)->term;
    net_stop(n, C);
    rule(n, &r, NULL);
    net_stop(n, B);
    net_start(n, B);
    net_start(n, A);
    if (high < net_rl(n, A)->term + 3) net_fail(n, "no high term: %llu", (unsigned long long)high);
    n->cut[A][C] = n->cut[C][A] = true;
    for (uint32_t i = 0; i < n->nodes; i++)
        net_no_ticks(n, i, false);
    uint32_t a = A;
    if (!net_run_until(n, leads, &a, 15000)) net_fail(n, "A and B refuse each other for ever");
    reunite(n);
}

/* ---- A leadership transfer */

static void timeout_now(struct net *n)
{
    must_elect(n, A);
    net_run_ms(n, 300);
    admin.done = on_admin;
    if (rl_transfer(net_rl(n, A), &admin, net_id(n, B)) != RC_OK) net_fail(n, "no transfer");
    net_run_ms(n, 300);
    reunite(n);
}

/* ---- Two majorities that do not overlap */

static enum net_verdict b_to_d_only(struct rules *r, const struct seen *m)
{
    (void)r;
    return m->type == WIRE_APPEND && m->from == B && m->to != D ? NET_DROP : NET_PASS;
}

static void change_rules(struct net *n)
{
    struct rules r = {0};
    must_elect(n, A);
    net_run_ms(n, 300);
    rule(n, &r, no_appends_at_all);
    if (change(n, A, RL_REMOVE, D, RL_SPARE) != RC_OK) net_fail(n, "the change is refused");
    if (!stored(n, A, last_index(n, A), 500)) net_fail(n, "not stored at A");
    net_isolate(n, A, true);
    rule(n, &r, b_to_d_only);
    must_elect(n, B); /* No entry of B's term is committed, because C does not receive it. */
    enum rc rc = change(n, B, RL_REMOVE, A, RL_SPARE);
    net_run_ms(n, 200);
    if (rc == RC_OK) {
        propose_some(n, B, 1, 3);
        net_run_ms(n, 500);
    }
    net_crash(n, B);
    net_crash(n, D);
    rule(n, &r, NULL);
    net_isolate(n, A, false);
    net_stop(n, A); /* This ends A's leadership. */
    net_start(n, A);
    (void)elect(n, A);
    reunite(n);
}

/* ---- A second vote for the target of a leadership transfer */

static enum net_verdict keep_now(struct rules *r, const struct seen *m)
{
    if (m->type == WIRE_TIMEOUT_NOW) r->hits++;
    return m->type == WIRE_TIMEOUT_NOW ? NET_KEEP : NET_PASS;
}

static void transfer_vote(struct net *n)
{
    struct rules r = {0};
    must_elect(n, A);
    net_run_ms(n, 300);
    rule(n, &r, keep_now);
    /* A hears from no other node for a whole election period, and transfers its leadership just
     * before it would notice. */
    const struct rl *a = net_rl(n, A);
    uint64_t period = a->raft.election_timer_start;
    n->cut[B][A] = n->cut[C][A] = n->cut[A][C] = true;
    while (THIS_VERSION == V15 && a->raft.election_timer_start == period)
        net_run_ms(n, 5);
    while (net_now_ms(n, A) + a->skew_ms - a->raft.election_timer_start < 560)
        net_run_ms(n, 1);
    admin.done = on_admin;
    if (rl_transfer(net_rl(n, A), &admin, net_id(n, B)) != RC_OK) net_fail(n, "no transfer");
    for (uint32_t ms = 0; a->state == RAFT_LEADER; ms++) {
        if (ms == 300) net_fail(n, "A still leads");
        net_run_ms(n, 1);
    }
    /* C now runs for election, and B does not hear of it. */
    net_no_ticks(n, A, true);
    n->cut[C][A] = n->cut[A][C] = false;
    n->cut[C][B] = n->cut[B][C] = true;
    net_no_ticks(n, C, false);
    forget(n, A);
    forget(n, C);
    net_rl(n, C)->stand_ms = 0;
    uint32_t c = C;
    if (!net_run_until(n, leads, &c, 300)) net_fail(n, "C is not elected");
    n->cut[B][A] = n->cut[C][A] = false;
    if (r.hits == 0) net_fail(n, "no TIMEOUT_NOW was sent");
    rule(n, &r, NULL);
    n->cut[C][A] = true; /* Meanwhile A must not learn that C is the leader. */
    net_release(n);
    net_run_ms(n, 150);
    reunite(n);
}

/* ---- A sole voter that loses an entry which a standby has */

static void lone_term(struct net *n)
{
    net_run_ms(n, 300);
    if (change(n, A, RL_ADD, B, RL_SPARE) != RC_OK) net_fail(n, "add is refused");
    (void)net_run_until(n, admin_over, NULL, 1000);
    net_run_ms(n, 300);
    if (change(n, A, RL_ASSIGN, B, RL_STANDBY) != RC_OK) net_fail(n, "assign is refused");
    (void)net_run_until(n, admin_over, NULL, 1000);
    net_run_ms(n, 500);
    uint64_t next = last_index(n, A) + 1;
    io_sim_set_delay(net_disk(n, A), 500000, 500000);
    propose(n, A, 1, 10);
    if (!stored(n, B, next, 400)) net_fail(n, "B has not got it first");
    net_crash(n, A);
    io_sim_set_delay(net_disk(n, A), 100, 200);
    net_start(n, A);
    net_run_ms(n, 300);
    propose(n, A, 2, 20);
    net_run_ms(n, 500);
    reunite(n);
}

/* ---- A new voter that has not learned of its promotion */

static void old_copy(struct net *n)
{
    struct rules r = {0};
    net_run_ms(n, 300);
    if (change(n, A, RL_ADD, B, RL_SPARE) != RC_OK) net_fail(n, "add is refused");
    (void)net_run_until(n, admin_over, NULL, 1000);
    if (change(n, A, RL_ASSIGN, B, RL_STANDBY) != RC_OK) net_fail(n, "assign is refused");
    (void)net_run_until(n, admin_over, NULL, 1000);
    net_run_ms(n, 500);
    rule(n, &r, no_appends_at_all);
    if (change(n, A, RL_ASSIGN, B, RL_VOTER) != RC_OK) net_fail(n, "promotion is refused");
    if (!stored(n, A, last_index(n, A), 500)) net_fail(n, "not stored at A");
    net_stop(n, A);
    net_start(n, A);
    reunite(n);
}

/* ---- A voter whose disk is rolled back */

static struct io_sim *copy_disk(struct net *n, uint32_t place)
{
    return io_sim_crash_copy(net_disk(n, place), n->seed);
}

static void roll_back(struct net *n, uint32_t place, struct io_sim *copy)
{
    struct node *node = &n->node[place];
    net_crash(n, place);
    io_free(node->io);
    io_sim_free(node->sim);
    node->sim = copy;
    node->io = io_sim_open(copy);
    net_start(n, place);
}

/* The leader stays the same, and so remembers what B had confirmed. */
static void lost_entries(struct net *n)
{
    struct io_sim *old = copy_disk(n, B);
    must_elect(n, A);
    for (uint32_t i = 0; i < 10; i++)
        propose_some(n, A, 1 + 30 * i, 30);
    if (!applied(n, B, last_index(n, A), 1000)) net_fail(n, "B is behind");
    roll_back(n, B, old);
    propose_some(n, A, 301, 3);
    if (!applied(n, B, last_index(n, A), 2000)) net_fail(n, "B does not catch up");
    if (change(n, A, RL_REMOVE, C, RL_SPARE) != RC_OK) net_fail(n, "the change is refused");
    if (!net_run_until(n, admin_over, NULL, 1000)) net_fail(n, "the change does not end");
}

/* Commits entries on A and B alone, and then takes them from B, which gets no entries from now
 * on. */
static void leave_entries_to_a(struct net *n, struct rules *r)
{
    must_elect(n, A);
    net_run_ms(n, 300);
    struct io_sim *old = copy_disk(n, B);
    n->cut[A][C] = n->cut[C][A] = true;
    propose_some(n, A, 1, 5);
    if (!applied(n, A, last_index(n, A), 500)) net_fail(n, "A does not commit");
    rule(n, r, no_appends_at_all);
    roll_back(n, B, old);
}

static void vote_while_behind(struct net *n)
{
    struct rules r = {0};
    leave_entries_to_a(n, &r);
    net_run_ms(n, 300);
    net_isolate(n, A, true);
    (void)elect(n, C);
    (void)elect(n, B);
    reunite(n);
}

static void vote_at_start(struct net *n)
{
    struct rules r = {0};
    leave_entries_to_a(n, &r);
    n->cut[A][B] = true; /* The link from the leader takes a moment to come up. */
    net_no_ticks(n, C, false);
    net_rl(n, C)->stand_ms = 0;
    net_run_ms(n, 300);
    reunite(n);
}

static enum net_verdict keep_ballots_of_c(struct rules *r, const struct seen *m)
{
    bool is_real = net_rl(r->net, C)->vote == net_id(r->net, C);
    if (m->type == WIRE_VOTE && m->from == C && is_real) return m->to == B ? NET_KEEP : NET_DROP;
    return is_append(m) || (m->from == A && m->to == C) ? NET_DROP : NET_PASS;
}

/* A and C stand in one term. B votes for A, forgets that, and then gets the request of C. */
static void second_vote(struct net *n)
{
    struct rules r = {0};
    struct io_sim *old = copy_disk(n, B);
    rule(n, &r, keep_ballots_of_c);
    for (uint32_t i = A; i <= C; i++) {
        net_no_ticks(n, i, i != C);
        forget(n, i);
    }
    net_rl(n, C)->stand_ms = 0;
    net_run_ms(n, 60);
    must_elect(n, A);
    if (net_rl(n, C)->term != net_rl(n, A)->term) net_fail(n, "C stands in another term");
    roll_back(n, B, old);
    net_run_ms(n, 300);
    forget(n, B);
    net_release(n);
    net_run_ms(n, 50);
    reunite(n);
}

/* ---- Late votes, which violate nothing and must not alarm the checker */

static enum net_verdict keep_votes_of_b(struct rules *r, const struct seen *m)
{
    (void)r;
    bool pre_vote = m->flags & 2;
    return m->type == WIRE_VOTE_RESULT && m->to == B && !pre_vote ? NET_KEEP : NET_PASS;
}

static enum net_verdict b_is_away(struct rules *r, const struct seen *m)
{
    (void)r;
    return m->from == B || m->to == B ? NET_DROP : NET_PASS;
}

static void late_leader(struct net *n)
{
    struct rules r = {0};
    uint32_t b = B;
    rule(n, &r, keep_votes_of_b);
    net_no_ticks(n, A, true);
    net_no_ticks(n, C, true);
    forget(n, A);
    forget(n, C);
    net_rl(n, B)->stand_ms = 0;
    net_run_ms(n, 100);
    if (net_rl(n, B)->state != RAFT_CANDIDATE) net_fail(n, "B does not stand");
    uint64_t term = net_rl(n, B)->term;
    rule(n, &r, b_is_away);
    must_elect(n, C);
    propose_some(n, C, 1, 5);
    if (!applied(n, C, last_index(n, C), 500)) net_fail(n, "C does not commit");
    if (net_rl(n, C)->term <= term) net_fail(n, "C leads no later term");
    net_release(n);
    if (!net_run_until(n, leads, &b, 50)) net_fail(n, "B does not lead its old term");
    reunite(n);
}

/* ---- The table of schedules */

struct scenario {
    uint32_t guard;
    uint32_t needed_by; /* The versions of libraft on which the schedule fails without its guard. */
    const char *name;
    uint32_t voters, spares;
    void (*run)(struct net *n);
    uint32_t snapshot_entries, trailing;
};
static const struct scenario scenarios[] = {
    {GUARD_OLD_TERM, V15, "old term", 3, 0, old_term, 0, 0},
    {GUARD_STALE_RESULT, V15, "stale result", 5, 0, stale_result, 0, 0},
    {GUARD_TAIL, V15, "tail", 5, 0, tail, 0, 0},
    {GUARD_ROLLBACK, V15, "members at a start", 5, 1, start_members, 0, 0},
    {GUARD_ROLLBACK, V15, "rollback", 5, 1, rollback, 5, 1},
    {GUARD_CHANGE_FIRST, V22, "change first", 3, 1, change_first, 0, 0},
    {GUARD_SAVE_MEMBERS, V15, "members in a snapshot", 5, 1, save_members, 20, 15},
    {GUARD_BUSY, V15, "busy disk", 3, 1, busy, 0, 0},
    {GUARD_OVERLAP, BOTH, "overlap", 3, 1, overlap, 20, 1},
    {GUARD_LATE_REJECTION, V22, "late rejection", 3, 0, late_rejection, 3, 1},
    {GUARD_SIZE, BOTH, "size", 3, 0, size, 0, 0},
    {GUARD_PRE_VOTE, BOTH, "pre-vote", 3, 0, pre_vote, 0, 0},
    {GUARD_CHANGE, BOTH, "change rules", 4, 0, change_rules, 0, 0},
    {GUARD_ONE_VOTE, V15, "transfer vote", 3, 0, transfer_vote, 0, 0},
    {GUARD_LONE_TERM, BOTH, "lone term", 1, 1, lone_term, 0, 0},
    {GUARD_NEW_VOTER, BOTH, "old copy of the members", 1, 1, old_copy, 0, 0},
    {GUARD_LOST_ENTRIES, BOTH, "lost entries", 3, 0, lost_entries, 0, 0},
    {GUARD_LOST_ENTRIES, BOTH, "lost compacted entries", 3, 0, lost_entries, 40, 5},
    {GUARD_LOST_PROMISES, BOTH, "vote while behind", 3, 0, vote_while_behind, 0, 0},
    {GUARD_LOST_PROMISES, BOTH, "vote at a start", 3, 0, vote_at_start, 0, 0},
    {GUARD_LOST_PROMISES, BOTH, "second vote", 3, 0, second_vote, 0, 0},
    /* These schedules have no guard to switch off, and must simply pass. */
    {0, 0, "fail-stop", 3, 0, fail_stop, 0, 0},
    {0, 0, "one batch", 3, 0, one_batch, 0, 0},
    {0, 0, "timeout now", 3, 0, timeout_now, 0, 0},
    {0, 0, "late leader", 3, 0, late_leader, 0, 0},
};
static const struct scenario *now;

static uint64_t run_one(uint64_t seed)
{
    struct net_opts o = calm(now->voters, now->spares);
    if (now->snapshot_entries != 0) o.snapshot_entries = now->snapshot_entries;
    if (now->trailing != 0) o.trailing_entries = now->trailing;
    struct net *n = stage(seed, &o);
    now->run(n);
    uint64_t steps = n->steps;
    net_free(n);
    return steps;
}

static uint64_t run_off(uint64_t seed)
{
    rl_guards_off = 1u << now->guard;
    return run_one(seed);
}

#define ROUNDS draws_usual_or_full(2, 6)

int main(int argc, char **argv)
{
    const char *only = argc > 1 ? argv[1] : NULL;
    uint32_t passed = 0, failed = 0;
    /* The arguments run one schedule in this process: its name, `on` or `off`, and a seed. */
    if (argc > 2) {
        for (uint32_t i = 0; i < COUNT_OF(scenarios); i++)
            if (strcmp(scenarios[i].name, only) == 0) now = &scenarios[i];
        uint64_t seed = argc > 3 ? strtoull(argv[3], NULL, 10) : 1;
        uint64_t steps = strcmp(argv[2], "off") == 0 ? run_off(seed) : run_one(seed);
        printf("passed in %llu steps\n", (unsigned long long)steps);
        return 0;
    }
    log_set_level(LOG_NOTHING);
    for (uint32_t i = 0; i < COUNT_OF(scenarios); i++) {
        struct net_counts with, without = {.failed = ROUNDS};
        now = &scenarios[i];
        if (only != NULL && strcmp(now->name, only) != 0) continue;
        bool is_needed = (now->needed_by & THIS_VERSION) != 0;
        net_fork_seeds(1, ROUNDS, run_one, false, &with);
        if (is_needed) net_fork_seeds(1, ROUNDS, run_off, true, &without);
        /* What survives a power loss is random, so a schedule does not fail in every round. */
        bool good = with.failed == 0 && without.failed >= ROUNDS / 2;
        printf("%s guard %2u %-23s on: %u of %u pass", good ? "ok  " : "FAIL", now->guard,
               now->name, with.passed, ROUNDS);
        if (is_needed) printf(", off: %u of %u fail", without.failed, ROUNDS);
        printf("\n");
        passed += good;
        failed += !good;
    }
    printf("sim: %u passed, %u failed\n", passed, failed);
    return failed > 0;
}
