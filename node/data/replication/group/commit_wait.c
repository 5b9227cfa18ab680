/* node/data/replication/group/commit_wait.c: the commit wait of a primary, on the client's worker.
 * Just before replies are sent, they wait here until the writes they depend on are committed and
 * the lease is seen to be valid. Commands themselves do not wait, so pipelines and other clients
 * continue meanwhile.
 *
 * The offsets that replies need are read when they reach the commit wait, which is after their commands
 * have run on whichever shard. */
#include "node/cluster/member/handover.h"
#include "node/core/cluster_hooks.h"
#include "node/data/replication/group/client.h"
#include "node/data/replication/group/primary.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/claims.h"
#include "shard/base/log.h"
#include "shard/base/planted.h"

/* After waiting this long without enough replicas, the connection is closed. */
#define WAIT_MS_MAX 10000u

static _Atomic uint64_t lease_until_ms;
static _Atomic uint64_t waiting_workers; /* Bit mask of the workers that have waiting clients. */
static uint64_t term; /* Incremented whenever this node stops serving as primary. */
static struct commit_wait_worker {
    _Alignas(64) struct flow_client *waiting;
    uint64_t term;
    atomic_bool news;
} commit_waits[SHARDS_MAX];

/* This is enough for a reply, because its command has run before any successor was named. */
static bool lease_lasts(void)
{
    uint64_t until_ms = lease_until_ms;
    return until_ms == GROUP_LEASE_FOREVER || group_clock_ms() < until_ms;
}

/* The flag is read first, because a demotion ends the lease before it clears the flag. */
bool flow_has_lease(void)
{
    return !handover_has_successor && lease_lasts();
}

void flow_set_lease(uint64_t until_ms)
{
    assert(worker_is_self(NULL));
    lease_until_ms = until_ms;
    flow__wake_clients();
}

/* ---- The replication state of each client. */

static size_t client_bytes(void)
{
    return sizeof(struct flow_client) + node.shards * sizeof(uint64_t);
}

struct flow_client *flow__client(struct conn *c)
{
    assert_slow(worker_is_held(c->worker));
    struct flow_client *fc = c->module[CONN_MODULE(flow)];
    if (likely(fc != NULL)) return fc;
    fc = mem_zalloc(MEM_CONN, client_bytes());
    fc->conn = c;
    fc->durability = TOPO_ASYNC;
    return c->module[CONN_MODULE(flow)] = fc;
}

static void begin_wait(struct flow_client *fc)
{
    assert(worker_is_held(fc->conn->worker));
    uint32_t worker = fc->conn->worker->index;
    struct commit_wait_worker *g = &commit_waits[worker];
    if (fc->link != NULL) return;
    if (!(waiting_workers >> worker & 1)) waiting_workers |= UINT64_C(1) << worker;
    fc->next = g->waiting;
    fc->link = &g->waiting;
    if (fc->next != NULL) fc->next->link = &fc->next;
    g->waiting = fc;
}

static void end_wait(struct flow_client *fc)
{
    if (fc->link == NULL) return;
    assert(*fc->link == fc);
    *fc->link = fc->next;
    if (fc->next != NULL) fc->next->link = fc->link;
    fc->link = NULL;
}

void flow__client_closed(struct conn *c)
{
    struct flow_client *fc = c->module[CONN_MODULE(flow)];
    if (fc == NULL) return;
    assert(worker_is_held(c->worker) && fc->conn == c);
    end_wait(fc);
    mem_free(MEM_CONN, fc->after, sizeof *fc->after);
    mem_free(MEM_CONN, fc, client_bytes());
    c->module[CONN_MODULE(flow)] = NULL;
}

void flow__hold_request(struct conn *c)
{
    assert(worker_is_self(c->worker));
    struct flow_client *fc = flow__client(c);
    conn_postpone(c, WAIT_PAUSE);
    fc->held = true;
    begin_wait(fc);
}

/* ---- Holding replies back until their writes are committed. */

void flow__commit_wait_reply(struct conn *c, uint16_t slot)
{
    assert_slow(flows.leads && (slot < SLOT_COUNT || slot == JOURNAL_SLOT_ALL));
    struct flow_client *fc = flow__client(c);
    if (!(c->flags & CONN_COMMITS)) {
        c->flags |= CONN_COMMITS;
        c->may_send = flow_commit_wait;
        fc->open_end = fc->wait_end = c->out_begin;
        fc->term = term;
    }
    if (flow__level(fc) > fc->level) fc->level = flow__level(fc);
    if (slot != JOURNAL_SLOT_ALL && fc->slots_count < CLIENT_SLOTS_MAX)
        fc->slots[fc->slots_count++] = slot;
    else
        fc->slots_count = UINT32_MAX;
}

void flow_commit_wait_output(struct conn *c)
{
    if (flows.leads) flow__commit_wait_reply(c, JOURNAL_SLOT_ALL);
}

uint64_t flow_progress(uint32_t shard, bool committed)
{
    const struct flow_source *s = &flow_primary.sources[shard];
    if (!flows.leads) return 0;
    if (!committed || flows.orders.mode == TOPO_ASYNC)
        return stat_get(&flow__worker(shard)->applied[shard]);
    return flows.orders.mode == TOPO_SYNC ? s->committed : s->committed_durable;
}

static void read_needs(struct flow_client *fc)
{
    assert_slow(fc->wait_level >= flows.orders.mode);
    bool all = fc->slots_count > CLIENT_SLOTS_MAX;
    for (uint32_t i = 0; i < node.shards; i++)
        fc->needs[i] = all ? stat_get(&flow__worker(i)->applied[i]) : 0;
    for (uint32_t k = 0; !all && k < fc->slots_count; k++) {
        uint32_t i = slot_shard(fc->slots[k], node.shards);
        uint64_t offset = stat_get(&flows.slot_offset[fc->slots[k]]);
        if (fc->needs[i] == 0) fc->needs[i] = stat_get(&flow__worker(i)->wide[i]);
        if (offset > fc->needs[i]) fc->needs[i] = offset;
    }
    for (uint32_t i = 0; fc->wait_level == TOPO_SYNC_FSYNC && i < node.shards; i++)
        if (flows.orders.mode != TOPO_SYNC_FSYNC) flow__want_fsync(i, fc->needs[i]);
}

/* Starts the commit wait for the output up to `end`. */
static void take_replies(struct flow_client *fc, uint64_t end)
{
    assert_slow(fc->wait_end == fc->open_end && end > fc->open_end);
    struct conn *c = fc->conn;
    fc->wait_end = end;
    fc->wait_ms = reactor_mono_ms(&c->worker->shard.reactor);
    if (unlikely(claims.parts > 0) && across.may_leak(fc->names_no_key)) {
        if (fc->level == TOPO_ASYNC) fc->level = TOPO_SYNC;
        fc->slots_count = UINT32_MAX;
    }
    fc->wait_level = fc->level > flows.orders.mode ? fc->level : flows.orders.mode;
    if (fc->wait_level != TOPO_ASYNC && !planted(ACK_EARLY)) read_needs(fc);
    if (fc->wait_level != TOPO_ASYNC && flows.orders.mode == TOPO_ASYNC) flow__note_awaited();
    if (c->pends_count > 0 || end < c->out_begin + c->out.len) return;
    fc->slots_count = 0;
    fc->names_no_key = false;
    fc->level = TOPO_ASYNC;
}

static bool may_leave(const struct flow_client *fc)
{
    assert_slow(fc->open_end < fc->wait_end && fc->term <= term);
    if (fc->term != term) return false;
    for (uint32_t i = 0; fc->wait_level != TOPO_ASYNC && flows.leads && i < node.shards; i++) {
        const struct flow_source *s = &flow_primary.sources[i];
        if (fc->needs[i] > (fc->wait_level == TOPO_SYNC ? s->committed : s->committed_durable))
            return false;
    }
    return (flows.leads || fc->wait_level != TOPO_SYNC_FSYNC) && lease_lasts();
}

size_t flow_commit_wait(struct conn *c, size_t ready)
{
    assert_slow((c->flags & CONN_COMMITS) && ready <= c->out.len);
    struct flow_client *fc = c->module[CONN_MODULE(flow)];
    uint64_t end = c->out_begin + ready;
    assert_slow(fc->open_end >= c->out_begin);
    while (fc->open_end < end) {
        if (fc->wait_end == fc->open_end) take_replies(fc, end);
        if (!may_leave(fc)) {
            begin_wait(fc); /* Register before the final check, so that no wakeup is lost. */
            if (!may_leave(fc)) return (size_t)(fc->open_end - c->out_begin);
        }
        fc->open_end = fc->wait_end;
    }
    if (ready == c->out.len && (c->pends_count == 0 || one_address.has_all_pends(c)))
        c->flags &= ~(uint32_t)CONN_COMMITS;
    return ready;
}

/* ---- waking clients */

void flow__wake_clients(void)
{
    uint64_t workers = waiting_workers;
    for (uint64_t left = workers; left != 0; left &= left - 1)
        commit_waits[__builtin_ctzll(left)].news = true;
    flow__wake(workers);
}

void flow__clients_tick(struct worker *w)
{
    assert(worker_is_self(w));
    commit_waits[w->index].news = true;
    flow__wake(UINT64_C(1) << w->index);
}

static void commit_wait_if_in_flight(struct conn *c, void *unused)
{
    (void)unused;
    if (c->pends_count > 0 && c->last_spec != NULL && !(c->last_spec->flags & CMD_ADMIN))
        flow__commit_wait_reply(c, JOURNAL_SLOT_ALL);
}

void flow__clients_paused(bool began, bool ended)
{
    assert(workers_are_paused() && (!began || flows.leads));
    if (ended) term++;
    for (uint32_t i = 0; i < node.shards; i++) {
        if (began) worker_each_conn(node.workers[i], commit_wait_if_in_flight, NULL);
        commit_waits[i].news = true;
    }
}

/* Closes a connection whose replies cannot be committed. Its writes may or may not survive, and
 * only a closed connection tells the client that the outcome is unknown. */
static void give_up(struct conn *c)
{
    log_verbose("flow",
                "closing client id=%llu{client_id} addr=%s{peer}: its replies cannot be committed",
                (unsigned long long)c->id, c->peer);
    conn_close_now(c);
}

static void end_term(struct conn *c, void *unused)
{
    const struct flow_client *fc = c->module[CONN_MODULE(flow)];
    (void)unused;
    if (!(c->flags & CONN_COMMITS) || fc->term == term) return;
    assert_slow(fc->open_end <= c->out_begin + c->out.len);
    bool answered = fc->open_end == c->out_begin + c->out.len;
    if (answered && (c->pends_count == 0 || one_address.has_all_pends(c) ||
                     (c->pends_count == 1 && flow__redirect_blocked(c))))
        c->flags &= ~(uint32_t)CONN_COMMITS;
    else
        give_up(c);
}

void flow__clients_begin_iteration(struct worker *w)
{
    if (likely(commit_waits[w->index].term == term)) return;
    assert(worker_is_self(w) && commit_waits[w->index].term < term);
    commit_waits[w->index].term = term;
    worker_each_conn(w, end_term, NULL);
}

static void look_at(struct flow_client *fc, uint64_t now_ms)
{
    assert(fc->link != NULL && *fc->link == fc);
    struct conn *c = fc->conn;
    bool held = fc->held;
    fc->held = false;
    if (fc->wait_end == fc->open_end || may_leave(fc)) {
        fc->open_end = fc->wait_end;
        end_wait(fc);
        conn__dirty(c);
    } else if (now_ms > fc->wait_ms + WAIT_MS_MAX && flow__write_refusal(fc->wait_level) != NULL) {
        give_up(c);
        return;
    }
    if (held) conn_resume(c, WAIT_PAUSE);
}

static void release_early(struct conn *c, void *unused)
{
    (void)unused;
    if ((c->flags & CONN_COMMITS) && !(c->flags & CONN_CLOSING)) (void)conn_release_output(c);
}

/* A handover is about to give up the lease. Replies that wait for later ones, or for the socket,
 * must pass their commit wait before that. */
void flow__clients_replies_sent(struct worker *w)
{
    if (unlikely(flows.orders.service == GROUP_HOLD) && flows.leads && lease_lasts())
        worker_each_conn(w, release_early, NULL);
}

void flow__clients_iteration(struct worker *w)
{
    struct commit_wait_worker *g = &commit_waits[w->index];
    if (!g->news) return;
    assert(worker_is_self(w));
    g->news = false;
    if (g->waiting == NULL) waiting_workers &= ~(UINT64_C(1) << w->index);
    for (struct flow_client *fc = g->waiting, *next; fc != NULL; fc = next) {
        next = fc->next;
        look_at(fc, reactor_mono_ms(&w->shard.reactor));
    }
}

bool flow__clients_wait(const struct worker *w)
{
    return commit_waits[w->index].waiting != NULL;
}

void flow__clients_stop(struct worker *w)
{
    assert(worker_is_self(w));
    while (commit_waits[w->index].waiting != NULL)
        give_up(commit_waits[w->index].waiting->conn);
}
