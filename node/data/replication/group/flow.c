/* node/data/replication/group/flow.c: connects group replication to the node. It receives role
 * instructions ("orders", cluster/failover/orders.h) and connections from the control thread, and
 * pauses the workers so that worker 0 can act on them. On every worker it feeds the shard's effects
 * into its replication stream (its "flow") and drives the replication steps of each event-loop
 * iteration. */
#include "node/data/replication/group/flow.h"

#include "node/cluster/member/cluster.h"
#include "node/cluster/member/handover.h"
#include "node/data/replication/group/primary.h"
#include "node/data/replication/group/replica.h"
#include "node/data/replication/role.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"

#define STOP_WAIT_MS 2000u /* How long a primary waits for its replicas at shutdown. */

struct flow_node flows = {.lock = PTHREAD_MUTEX_INITIALIZER};
bool flow_alone[SHARDS_MAX];
void (*flow_on_role)(bool is_primary);

static struct group_orders next_orders; /* Guarded by flows.lock. */
/* Initially true, because the first pause of the workers recovers the replication position. */
static atomic_bool pause_wanted = true;
static bool pause_asked; /* Only worker 0 uses this. */
/* next_orders wait for a safety copy. This changes only while the workers are paused. */
static bool awaits_aside;
static atomic_bool diverged, damaged, following;
static _Atomic uint64_t office;
static atomic_bool has_led_recovery;
/* Bit mask of the workers that can be woken. The control thread may start before a worker and
 * outlive it. */
static _Atomic uint64_t open_workers;

void flow__wake(uint64_t workers)
{
    for (workers &= open_workers; workers != 0; workers &= workers - 1) {
        struct flow_worker *fw = flow__worker((uint32_t)__builtin_ctzll(workers));
        if (!atomic_exchange(&fw->woken, true)) reactor_wake(&fw->worker->shard.reactor);
    }
}

void flow__ask_pause(void)
{
    pause_wanted = true;
    flow__wake(1);
}

void flow__retry(struct flow_worker *fw)
{
    assert(worker_is_held(fw->worker));
    if (!timer_armed(&fw->retry)) reactor_arm(&fw->worker->shard.reactor, &fw->retry, 1);
}

void flow__want_output(struct flow_worker *fw)
{
    assert_slow(worker_is_held(fw->worker));
    if (!fw->output.queued && !timer_armed(&fw->gather))
        task_wake(&fw->worker->shard.reactor.tasks, &fw->output);
}

void flow__hold_keys(bool hold)
{
    assert(hold || workers_are_paused());
    static atomic_bool held;
    if (atomic_exchange(&held, hold) != hold)
        atomic_fetch_add(&node.shared.key_holds, hold ? 1 : UINT32_MAX);
}

void flow__diverge(bool is_damaged)
{
    if (is_damaged) damaged = true;
    diverged = true;
    flow__ask_pause();
}

/* ---- Functions that the control thread calls. */

void flow_obey(const struct group_orders *orders)
{
    assert(worker_is_self(NULL));
    (void)pthread_mutex_lock(&flows.lock);
    assert(orders->serial > next_orders.serial);
    next_orders = *orders;
    (void)pthread_mutex_unlock(&flows.lock);
    flow__ask_pause();
}

struct dial {
    struct loop_post post;
    struct topo_id primary;
    uint32_t first_flow, end_flow;
    uint64_t attempt;
};
struct arrival {
    struct inbox_link link;
    struct bus_bulk bulk;
};

static void run_dial(struct loop_post *post, struct loop *l)
{
    assert(worker_is_self(NULL));
    struct dial *d = container_of(post, struct dial, post);
    for (uint32_t i = d->first_flow; i < d->end_flow && !node.stopping && loop_bus(l) != NULL; i++)
        bus_dial_bulk(loop_bus(l), d->primary, BUS_KIND_FLOW + i, d->attempt);
    mem_free(MEM_CLUSTER, d, sizeof *d);
}

void flow__dial(uint32_t first_flow, uint32_t end_flow, uint64_t attempt)
{
    assert(worker_is_self(node.workers[0]) && flows.orders.role == GROUP_REPLICA);
    assert(first_flow <= end_flow && end_flow <= SHARDS_MAX);
    struct dial *d = mem_alloc(MEM_CLUSTER, sizeof *d);
    *d = (struct dial){.post.run = run_dial,
                       .primary = flows.orders.primary.node,
                       .first_flow = first_flow,
                       .end_flow = end_flow,
                       .attempt = attempt};
    if (!cluster_post(&d->post)) mem_free(MEM_CLUSTER, d, sizeof *d);
}

void flow_take_bulk(const struct bus_bulk *bulk)
{
    assert(worker_is_self(NULL));
    uint32_t worker = (bulk->kind - BUS_KIND_FLOW) % node.shards;
    struct arrival *a = mem_alloc(MEM_CLUSTER, sizeof *a);
    a->bulk = *bulk;
    inbox_add(&flow__worker(worker)->arrivals, &a->link);
    flow__wake(UINT64_C(1) << worker);
}

/* ---- the tap, which receives each effect of a shard */

static void on_record(struct shard_tap *t, const struct journal_head *head, bool joined,
                      const struct bytes *args, uint32_t argc)
{
    struct flow_worker *fw = container_of(t, struct flow_worker, tap);
    assert_slow(worker_is_held(fw->worker) && flows.stream != 0);
    if (unlikely(head->txid != 0)) stat_bump(&fw->tx_records, 1);
    if (!flows.leads) {
        if (likely(fw->applying)) return;
        /* An OP_TX record changes no data. It only shows that a script has read several shards. */
        if (head->engine == 0 && head->opcode == OP_TX)
            fw->moved = true;
        else
            flow__diverge(false); /* This write was in flight when the node was demoted. */
        return;
    }
    uint32_t flow = fw->worker->shard.index;
    struct byte_window *backlog = &flow_primary.sources[flow].backlog;
    assert_slow(fw->applied[flow] == backlog->end);
    flow_backlog_add(backlog, head, joined, args, argc);
    flow__note(fw, flow, head, backlog->end);
    stat_set(&fw->applied[flow], backlog->end);
    fw->moved = true;
    fw->records++;
    fw->last.txid = head->txid;
    fw->last.slot = head->slot;
    fw->last.is_open = true;
    flow__want_output(fw);
}

static void on_log_moved(void *fw)
{
    flow__want_output(fw);
}

void flow__tap_shards(void)
{
    assert(workers_are_paused());
    for (uint32_t i = 0; i < node.shards; i++) {
        struct flow_worker *fw = flow__worker(i);
        if (fw->tapped == (flows.stream != 0)) continue;
        fw->tapped = !fw->tapped;
        (fw->tapped ? shard_tap_add : shard_tap_remove)(&fw->worker->shard, &fw->tap);
        (fw->tapped ? shard_on_log : shard_off_log)(&fw->worker->shard, &fw->listener);
    }
}

/* ---- The work that worker 0 does while the other workers are paused. */

static bool same_term(const struct group_orders *a, const struct group_orders *b)
{
    return a->role == b->role && a->history == b->history && topo_id_equal(a->group, b->group) &&
           flow__same_member(a->me, b->me) && flow__same_member(a->primary, b->primary);
}

/* Drops the data of a node that becomes the primary of another group, as a spare or after CLUSTER
 * RESET. Unless it has followed its last primary, it may have the only copy of some writes, and sets
 * its files aside first. Returns false while it waits for that. */
static bool drop_old_copy(struct worker *w, const struct group_orders *o)
{
    static struct topo_id replica_in;
    static uint64_t last_history;
    if (topo_id_is_none(o->group) || topo_id_is_none(o->primary.node)) return true;
    bool primary = topo_id_equal(o->primary.node, o->me.node);
    bool was_replica = !topo_id_is_none(replica_in) && !topo_id_equal(replica_in, o->group);
    bool has_followed = was_replica && flows.lineage.history == last_history;
    bool is_leftover = primary && flow__lineage_is_leftover(o);
    if (is_leftover && !has_followed && !flow__lineage_keep_leftover()) return false;
    if (is_leftover || (primary && was_replica)) {
        flow__primary_resign();
        flow__apply_clear(w);
        flow__place(NULL, false);
    }
    replica_in = primary ? (struct topo_id){{0}} : o->group;
    last_history = o->history;
    return true;
}

static void take_orders(struct worker *w)
{
    assert(next_orders.serial > flows.orders.serial);
    assert(same_term(&flows.orders, &next_orders) || flow_replica.stage == REPLICA_IDLE);
    awaits_aside = !drop_old_copy(w, &next_orders);
    if (awaits_aside) return;
    const struct group_orders before = flows.orders, *o = &flows.orders;
    bool led = flows.leads;
    if (!topo_id_equal(before.group, next_orders.group) && !topo_id_is_none(before.group) &&
        topo_id_equal(before.group, flows.lineage.group))
        flow__lineage_release(true);
    flows.orders = next_orders;
    flow__receipts_obey();
    flow__primary_obey(&before);
    assert(!flows.leads || o->role != GROUP_REPLICA);
    bool primary = o->role == GROUP_PRIMARY;
    if (!primary || before.role != GROUP_PRIMARY) office = primary ? o->serial : 0;
    if (primary && o->source.recovered) has_led_recovery = true;
    role_set_replica(!primary && !topo_id_is_none(o->primary.node) &&
                     !topo_id_equal(o->primary.node, o->me.node));
    if (flow_on_role != NULL) flow_on_role(primary);
    flow__hold_keys(!primary || o->service != GROUP_SERVE || o->too_few);
    bool has_ended = !same_term(&before, o) || o->service == GROUP_REFUSE;
    flows.has_served = o->service == GROUP_SERVE || (flows.has_served && !has_ended);
    flow__clients_paused(flows.leads && !led && before.role != GROUP_REPLICA, has_ended);
}

static void while_paused(struct worker *w)
{
    assert(w->index == 0 && workers_are_paused());
    worker_runs_for_nobody(w);
    flow__apply_paused(w);
    (void)pthread_mutex_lock(&flows.lock);
    if (!flows.started) flow__recover();
    bool leave = diverged || !same_term(&flows.orders, &next_orders);
    bool idle = flow__replica_paused(leave);
    if (idle && atomic_exchange(&diverged, false)) {
        log_notice("flow", "this node's data has diverged from its primary's replication stream, "
                           "so it needs a full sync");
        flow__place(NULL, atomic_exchange(&damaged, false) || flows.loading);
    }
    if ((idle || !leave) && next_orders.serial != flows.orders.serial) take_orders(w);
    flow__primary_paused();
    flow__tap_shards();
    assert(!flows.leads || (flows.stream != 0 && !flows.loading && flows.count == node.shards));
    (void)pthread_mutex_unlock(&flows.lock);
    flow__align_paused(w);
    role_set_limit(ROLE_LINK_DOWN, role_is_replica() && flow_replica.stage != REPLICA_STREAMS);
    following = flow_replica.stage == REPLICA_STREAMS && !flows.loading;
    memset(flow_alone, 0, sizeof flow_alone);
}

uint64_t flow_office(void)
{
    return office;
}

bool flow_is_in_group_of_map(const struct worker *w)
{
    uint16_t group = w->map != NULL ? w->map->nodes[w->map_me].group : SLOTMAP_NONE;
    return group != SLOTMAP_NONE && topo_id_equal(w->map->groups[group].id, flows.orders.group);
}

bool flow_was_recovered(void)
{
    return flows.orders.source.recovered;
}

bool flow_has_led_recovery(void)
{
    return has_led_recovery;
}

bool flow_is_following(void)
{
    return following;
}

void flow_ends(uint64_t *out)
{
    for (uint32_t i = 0; i < node.shards; i++)
        out[i] = flows.leads ? flow_primary.sources[i].backlog.end : 0;
}

bool flow_is_committed(const uint64_t *ends)
{
    if (flows.orders.role != GROUP_PRIMARY || flows.orders.too_few || !flow_has_lease())
        return false;
    for (uint32_t k = 0; flows.leads && k < flow_primary.feeds_count; k++)
        for (uint32_t i = 0; flow_primary.feeds[k]->awaited && i < node.shards; i++)
            if (flow_primary.feeds[k]->lanes[i].applied < ends[i]) return false;
    return true;
}

static void pause_shards(struct worker *w)
{
    assert(pause_asked);
    pause_asked = false;
    if (node.stopping || !barrier_begin(w)) return;
    pause_wanted = false;
    while_paused(w);
    barrier_end();
    flow__clients_begin_iteration(w);
    flow__wake(UINT64_MAX);
}

/* ---- The hooks that each worker calls. */

static void take_arrivals(struct flow_worker *fw)
{
    assert(worker_is_self(fw->worker) && !fw->stopped);
    for (struct inbox_link *at = inbox_take(&fw->arrivals), *next; at != NULL; at = next) {
        struct arrival *a = container_of(at, struct arrival, link);
        struct flow_link *link = flow_link_open(&fw->worker->shard.reactor, &a->bulk);
        uint32_t flow = a->bulk.kind - BUS_KIND_FLOW;
        next = at->next;
        if (link != NULL && a->bulk.node.dialled)
            flow__replica_accept(fw, link, flow, a->bulk.tag);
        else if (link != NULL && flow < node.shards)
            flow__primary_accept(fw, link, a->bulk.node.id);
        else
            flow_link_close(link);
        mem_free(MEM_CLUSTER, a, sizeof *a);
    }
}

static bool is_alone(const struct worker *w)
{
    const struct group_orders *o = &flows.orders;
    uint16_t group = w->map != NULL ? w->map->nodes[w->map_me].group : SLOTMAP_NONE;
    if (group == SLOTMAP_NONE || w->map->groups[group].members_count > 1 || awaits_aside)
        return false;
    return flows.stream == 0 && (o->serial == 0 || (o->role == GROUP_PRIMARY &&
                                                    o->service == GROUP_SERVE && !o->too_few));
}

bool flow_may_write(const struct worker *w)
{
    assert(worker_is_held(w));
    const struct group_orders *o = &flows.orders;
    return flows.started &&
           (is_alone(w) || (o->role == GROUP_PRIMARY && o->service == GROUP_SERVE));
}

static void iteration_begin(struct worker *w)
{
    bool alone = is_alone(w);
    if (flow_alone[w->index] != alone) flow_alone[w->index] = alone;
    flow__clients_begin_iteration(w);
}

static void iteration_end(struct worker *w)
{
    struct flow_worker *fw = module_state(w, flow);
    assert_slow(worker_is_self(w) && !fw->applying);
    bool woken = fw->woken && atomic_exchange(&fw->woken, false);
    if (fw->stopped || (flow_alone[w->index] && !woken && flows.started)) return;
    if (w->index == 0 && pause_wanted && !pause_asked && !node_loading() && !node.stopping) {
        pause_asked = true;
        worker_later(w, pause_shards);
    }
    if (w->stage != WORKER_RUNS && fw->stop_ms == 0) fw->stop_ms = flow__now_ms(fw) + STOP_WAIT_MS;
    if (woken) take_arrivals(fw);
    flow__primary_iteration(fw);
    if (w->stage == WORKER_RUNS && (!flows.leads || woken)) flow__replica_iteration(fw);
    if (woken || fw->moved) flow__want_output(fw);
    if (fw->moved) flow__log_position(fw);
    flow__clients_iteration(w);
    bool busy = w->outstanding > handover_exempt[w->index];
    if (fw->obeyed != flows.orders.serial && !(busy && flows.orders.service == GROUP_HOLD))
        fw->obeyed = flows.orders.serial;
    if (flow_alone[w->index] || timer_armed(&fw->tick)) return;
    stat_set(&fw->ticked_ms, group_clock_ms());
    reactor_arm(&w->shard.reactor, &fw->tick, FLOW_TICK_MS);
}

static bool output(struct task *t, uint32_t budget_us)
{
    struct flow_worker *fw = container_of(t, struct flow_worker, output);
    assert_slow(worker_is_self(fw->worker));
    if (fw->stopped) return false;
    fw->last.is_open = false;
    bool durable_rose = flow__fsync_step(fw);
    if (durable_rose) flow__commit(fw);
    if (!flows.leads) flow__replica_output(fw, durable_rose);
    return flow__primary_output(fw, budget_us);
}

static void on_gathered(struct timer *t)
{
    flow__want_output(container_of(t, struct flow_worker, gather));
}

static void on_compare(struct timer *t)
{
    struct flow_worker *fw = container_of(t, struct flow_worker, compare);
    fw->compare_is_due = true;
    flow__want_output(fw);
}

static void on_tick(struct timer *t)
{
    if (awaits_aside) flow__ask_pause();
    flow__clients_tick(container_of(t, struct flow_worker, tick)->worker);
}

static void on_retry(struct timer *t)
{
    flow__clients_tick(container_of(t, struct flow_worker, retry)->worker);
}

static bool pending(const struct worker *w)
{
    const struct flow_worker *fw = module_state(w, flow);
    return fw->woken;
}

static void enter_cluster(struct worker *w)
{
    struct flow_worker *fw = module_state(w, flow);
    assert(!(open_workers >> w->index & 1));
    fw->worker = w;
    fw->tap.record = on_record;
    fw->listener = (struct log_listener){.moved = on_log_moved, .ctx = fw};
    fw->output = (struct task){.run = output, .name = "flow"};
    fw->tick.fire = on_tick;
    fw->retry.fire = on_retry;
    fw->compare.fire = on_compare;
    fw->gather.fire = on_gathered;
    fw->woken = true;
    w->shard.on_replay = flow__on_replay;
    open_workers |= UINT64_C(1) << w->index;
    if (w->index == 0) flow__report_open();
}

static bool open_module(struct worker *w)
{
    if (config.cluster_enabled) enter_cluster(w);
    return true;
}

static bool has_pending_work(const struct worker *w)
{
    const struct flow_worker *fw = module_state(w, flow);
    return flows.leads && (fw->stop_ms == 0 || flow__now_ms(fw) < fw->stop_ms) &&
           (flow__primary_has_unsent(fw) || flow__clients_wait(w));
}

static void stop(struct worker *w)
{
    assert(worker_is_self(w));
    struct flow_worker *fw = module_state(w, flow);
    if (fw->worker == NULL) return;
    fw->stopped = true;
    open_workers &= ~(UINT64_C(1) << w->index);
    flow__primary_stop(fw);
    flow__replica_stop(fw);
    flow__clients_stop(w);
}

static void close_module(struct worker *w)
{
    flow__receipts_free(w->index);
}

const struct worker_module flow_module = {.state_bytes = sizeof(struct flow_worker),
                                          .cluster_only = true,
                                          .open = open_module,
                                          .enter_cluster = enter_cluster,
                                          .iteration_begin = iteration_begin,
                                          .iteration_end = iteration_end,
                                          .replies_sent = flow__clients_replies_sent,
                                          .pending = pending,
                                          .conn_closed = flow__client_closed,
                                          .has_pending_work = has_pending_work,
                                          .close_files = stop,
                                          .close = close_module,
                                          .conn_reset = flow_reset_client,
                                          .checkpoint = flow_restate};
