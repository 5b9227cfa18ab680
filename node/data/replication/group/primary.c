/* node/data/replication/group/primary.c: the primary's list of replicas, their handshakes and their
 * acknowledgements. Worker 0 changes the list and the resync plans while the other workers are
 * paused. Each worker reads the links of its own flow (its shard's replication stream). */
#include "node/data/replication/group/primary.h"

#include "cluster/topology/slotmap.h"
#include "node/data/persistence/dump.h"
#include "node/data/persistence/saving.h"
#include "node/data/replication/role.h"
#include "shard/base/log.h"

#define STRANGER_LOG_MS 10000u

struct flow_primary flow_primary;

/* The fork point: this node's position and per-slot offsets when it became primary. */
static uint64_t fork_slots[SLOT_COUNT];
static struct flow_changes fork_point;

/* ---- Updating the list of replicas from the control thread's instructions. */

/* Starts a new session with a replica. Each worker later closes its link of the old session. */
static void new_session(struct flow_feed *feed)
{
    assert(workers_are_paused());
    static uint64_t sessions;
    feed->session = ++sessions;
    feed->needs_snapshot = false;
    memset(&feed->lag, 0, sizeof feed->lag);
    for (uint32_t i = 0; i < node.shards; i++) {
        struct flow_lane *lane = &feed->lanes[i];
        flow__snapshot_cancel(i, lane);
        lane->stage = LANE_STREAMS;
        lane->planned = false;
        lane->since_ms = flow__now_ms(flow__worker(0));
        lane->keep_bytes = lane->fsync_sent = 0;
        lane->applied = lane->durable = lane->round.began_ns = 0;
        lane->online = lane->lacks_log = false;
    }
}

static struct flow_feed *find_feed(struct topo_id id)
{
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        struct flow_feed *feed = flow_primary.feeds[i];
        if (feed->member && topo_id_equal(feed->who.node, id)) return feed;
    }
    return NULL;
}

static struct flow_feed *unused_feed(void)
{
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++)
        if (!flow_primary.feeds[i]->member) return flow_primary.feeds[i];
    assert(flow_primary.feeds_count < COUNT_OF(flow_primary.feeds));
    struct flow_feed *feed = mem_zalloc(MEM_CLUSTER, sizeof *feed);
    feed->lanes = mem_alloc_aligned(MEM_CLUSTER, 64, node.shards * sizeof *feed->lanes);
    memset(feed->lanes, 0, node.shards * sizeof *feed->lanes);
    return flow_primary.feeds[flow_primary.feeds_count++] = feed;
}

uint64_t flow__pong_sent(struct topo_id replica, uint64_t stream)
{
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        const struct flow_feed *feed = flow_primary.feeds[i];
        if (feed->pong.stream == stream && topo_id_equal(feed->who.node, replica))
            return feed->pong.stamp;
    }
    return 0;
}

/* Only the newest feed of a node may speak of it, as an older PONG would look like a rollback. */
static void forget_pongs(struct flow_feed *fresh, struct topo_id replica)
{
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        struct flow_feed *feed = flow_primary.feeds[i];
        if (feed == fresh || topo_id_equal(feed->who.node, replica))
            feed->pong = (struct flow_echo){.stream = 0};
    }
}

static void add_member(const struct group_replica *r, bool may_continue)
{
    assert(flows.leads && !topo_id_equal(r->who.node, flows.orders.me.node));
    struct flow_feed *feed = find_feed(r->who.node);
    if (feed == NULL) {
        feed = unused_feed();
        forget_pongs(feed, r->who.node);
        for (uint32_t i = 0; i < node.shards; i++)
            feed->lanes[i].keep = may_continue ? FLOW_BEGIN : UINT64_MAX;
    }
    if (!feed->member || feed->who.incarnation != r->who.incarnation) new_session(feed);
    feed->member = true;
    feed->who = r->who;
    feed->awaited = r->awaited;
}

/* Removes from the group every replica that is not among the first `kept` in flows.orders, the
 * control thread's latest instructions. */
static void remove_members(uint32_t kept)
{
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        struct flow_feed *feed = flow_primary.feeds[i];
        bool stays = false;
        for (uint32_t k = 0; k < kept; k++)
            stays |= topo_id_equal(flows.orders.replicas[k].who.node, feed->who.node);
        if (stays || !feed->member) continue;
        feed->member = feed->awaited = false;
        new_session(feed);
    }
}

static void reset_sources(void)
{
    assert(!flows.leads);
    for (uint32_t i = 0; i < node.shards; i++) {
        struct flow_source *source = &flow_primary.sources[i];
        byte_window_reset(&source->backlog, FLOW_BEGIN);
        flow__worker(i)->last.is_open = false;
        source->backlog_bytes = 0;
        source->committed = source->committed_durable = FLOW_BEGIN;
    }
}

static void begin_stream(void)
{
    assert(flows.orders.role == GROUP_PRIMARY);
    struct flow_position begin = {.flows = node.shards};
    flow__changes(&fork_point);
    memcpy(fork_slots, flows.slot_offset, sizeof fork_slots);
    fork_point.slot = fork_slots;
    rng_secret(&begin.stream, sizeof begin.stream);
    begin.stream |= 1;
    for (uint32_t i = 0; i < node.shards; i++)
        begin.offset[i] = FLOW_BEGIN;
    reset_sources();
    flow__place(&begin, false);
    flows.leads = true;
}

void flow__primary_resign(void)
{
    if (!flows.leads) return;
    flows.leads = false;
    reset_sources();
}

/* Applies new instructions from the control thread. A primary that was told to stop serving
 * (fenced) keeps its stream, because it may be told to resume and its in-flight commands still
 * complete. */
void flow__primary_obey(const struct group_orders *before)
{
    assert(workers_are_paused() && before->serial < flows.orders.serial);
    const struct group_orders *o = &flows.orders;
    bool primary = o->role == GROUP_PRIMARY;
    bool needed = o->replicas_count > 0 || o->mode == TOPO_SYNC_FSYNC;
    bool same = o->history == flows.history && topo_id_equal(o->group, before->group);
    if (!same || o->role == GROUP_REPLICA || (primary && !needed)) flow__primary_resign();
    remove_members(primary && flows.leads ? o->replicas_count : 0);
    if (!primary) return;
    bool begins = needed && !flows.leads;
    if (begins) begin_stream();
    if (!needed) flow__place(NULL, false);
    flow__compare_forget(NULL);
    for (uint32_t i = 0; i < o->replicas_count; i++)
        add_member(&o->replicas[i], begins && fork_point.at.stream != 0);
}

/* ---- Planning a replica's resync and starting its snapshot. */

static bool asks(const struct flow_feed *feed)
{
    return feed->lanes[0].link != NULL && feed->lanes[0].stage == LANE_ASKED;
}

static void make_plan(const struct flow_feed *feed, struct flow_plan *out)
{
    assert(flows.leads && feed->member);
    struct flow_changes now;
    uint64_t oldest[SHARDS_MAX] = {0};
    flow__changes(&now);
    for (uint32_t i = 0; i < node.shards; i++)
        oldest[i] = flow_primary.sources[i].backlog.begin;
    flow_plan_make(&now, &fork_point, oldest, &feed->have, out);
}

static void join(const struct flow_feed *feed, struct flow_lane *lane)
{
    assert(lane->planned && lane->link != NULL);
    lane->stage = LANE_STREAMS;
    lane->session = feed->session;
    lane->planned = false;
}

static void begin_plan(struct flow_feed *feed, struct flow_plan *plan)
{
    assert(asks(feed) && plan->start.stream == flows.stream);
    static const char *const kinds[] = {"partial resync", "repair", "full sync"};
    new_session(feed);
    plan->session = feed->session;
    for (uint32_t i = 0; i < node.shards; i++) {
        struct flow_lane *lane = &feed->lanes[i];
        assert(plan->start.offset[i] >= flow_primary.sources[i].backlog.begin);
        assert(plan->cut[i] == flow_primary.sources[i].backlog.end);
        lane->sent = lane->keep = plan->start.offset[i];
        lane->cut = plan->cut[i];
        lane->planned = true;
    }
    if (plan->kind != FLOW_CONTINUE) flow__snapshot_begin(feed, plan);
    flow__restate_ledgers();
    join(feed, &feed->lanes[0]);
    flow_link_put(feed->lanes[0].link, FLOW_PLAN, plan, sizeof *plan);
    log_notice("flow", "replica %s{replica}: %s{kind}, %u{slots} slots are copied",
               topo_id_hex(feed->who.node).text, kinds[plan->kind], flow_slots_count(&plan->slots));
    flow__wake(UINT64_MAX);
}

void flow__primary_paused(void)
{
    assert(workers_are_paused());
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        struct flow_feed *feed = flow_primary.feeds[i];
        struct flow_plan plan;
        if (!asks(feed) || feed->needs_snapshot) continue;
        make_plan(feed, &plan);
        feed->needs_snapshot = plan.kind != FLOW_CONTINUE;
        if (!feed->needs_snapshot) begin_plan(feed, &plan);
    }
}

/* Starts the snapshot for one waiting replica. Replicas take turns, so that one whose snapshots
 * keep failing cannot starve the others. */
static enum rc begin_snapshot(struct worker *w)
{
    assert(workers_are_paused());
    static uint32_t turn;
    (void)w;
    for (uint32_t i = 0; i < flow_primary.feeds_count && !atomic_load(&node.stopping); i++) {
        struct flow_feed *feed = flow_primary.feeds[turn++ % flow_primary.feeds_count];
        struct flow_plan plan;
        if (!asks(feed) || !feed->needs_snapshot) continue;
        make_plan(feed, &plan);
        (void)pthread_mutex_lock(&flows.lock);
        begin_plan(feed, &plan);
        (void)pthread_mutex_unlock(&flows.lock);
        if (plan.kind != FLOW_CONTINUE) return RC_OK;
    }
    return RC_NOTFOUND;
}

static void no_snapshot(enum rc rc)
{
    (void)rc; /* A replica that still needs a snapshot is retried in the next iteration. */
    saving_over();
}

static const struct saving snapshot = {.begin = begin_snapshot, .failed = no_snapshot};

/* ---- The links to the replicas and their messages. */

/* Closes the link that carries this shard's replication stream to one replica. If `why` is NULL, no
 * reason is logged or sent. */
void flow__lane_drop(struct flow_worker *fw, struct flow_feed *feed, const char *why)
{
    assert(worker_is_self(fw->worker));
    uint32_t flow = fw->worker->index;
    struct flow_lane *lane = &feed->lanes[flow];
    if (lane->link == NULL) return;
    if (flow__lane_streams(feed, lane)) {
        if (why != NULL)
            log_notice("flow", "flow %u{flow} to replica %s{replica} ends: %s{reason}", flow,
                       topo_id_hex(feed->who.node).text, why);
        flow__snapshot_cancel(flow, lane);
        lane->since_ms = flow__now_ms(fw);
        lane->keep_bytes = 0;
    }
    if (why != NULL)
        flow_link_refuse(lane->link, why);
    else
        flow_link_close(lane->link);
    lane->link = NULL;
    lane->linked = lane->online = false;
}

static void log_refusal(struct flow_worker *fw, struct topo_id from, const char *why)
{
    static _Atomic uint64_t next_ms;
    if (flow__now_ms(fw) < next_ms) return;
    next_ms = flow__now_ms(fw) + STRANGER_LOG_MS;
    log_notice("flow", "node %s{node} is not served: %s{reason}", topo_id_hex(from).text, why);
}

void flow__primary_accept(struct flow_worker *fw, struct flow_link *link, struct topo_id from)
{
    assert(worker_is_self(fw->worker));
    static const char stranger[] = "it is not a replica of this node";
    struct flow_feed *feed = find_feed(from);
    if (feed == NULL) {
        log_refusal(fw, from, stranger);
        flow_link_refuse(link, stranger);
        return;
    }
    struct flow_lane *lane = &feed->lanes[fw->worker->index];
    flow__lane_drop(fw, feed, NULL);
    lane->link = link;
    lane->stage = LANE_NEW;
    lane->session = lane->ping = 0;
    lane->heard_ms = flow__now_ms(fw);
    lane->linked = true;
}

/* The message handlers below return NULL, or the reason to close the link. */
static const char *on_msync(struct flow_feed *feed, const struct flow_msync *m)
{
    assert(flows.stream != 0 && flows.orders.role == GROUP_PRIMARY);
    const struct group_orders *o = &flows.orders;
    if (m->version != FLOW_VERSION) return "another version of the replication protocol";
    if (!topo_id_equal(m->group, o->group) || m->history != o->history ||
        m->primary_incarnation != o->me.incarnation ||
        m->replica_incarnation != feed->who.incarnation)
        return "primary and replica do not see the same topology yet";
    const struct flow_offer offer = {.stream = flows.stream,
                                     .fork = fork_point.at,
                                     .pong_sent = flow__pong_sent(feed->who.node, flows.stream),
                                     .pong_received = flow__pong_received(fork_point.at.stream)};
    flow_link_put(feed->lanes[0].link, FLOW_OFFER, &offer, sizeof offer);
    feed->lanes[0].stage = LANE_OFFERED;
    return NULL;
}

static const char *on_ack(struct flow_lane *lane, const struct flow_ack *ack)
{
    assert(lane->stage == LANE_STREAMS && lane->applied <= lane->sent);
    if (lane->snapshot_due || ack->applied > lane->sent || ack->applied < lane->applied)
        return "it acknowledged data that it was not sent";
    lane->keep = ack->applied;
    lane->applied = ack->applied;
    if (lane->durable != ack->durable) lane->durable = ack->durable;
    if (lane->lacks_log != !ack->has_log) lane->lacks_log = !ack->has_log;
    if (!lane->online) {
        lane->online = true;
        role_count_replicas();
    }
    role_acknowledged();
    return NULL;
}

static const char *on_message(struct flow_worker *fw, struct flow_feed *feed,
                              const struct flow_message *m)
{
    assert(feed->member && flows.leads);
    bool first = fw->worker->index == 0;
    struct flow_lane *lane = &feed->lanes[fw->worker->index];
    if (m->type == FLOW_ACK && lane->stage == LANE_STREAMS) return on_ack(lane, &m->ack);
    if (m->type == FLOW_MSYNC && lane->stage == LANE_NEW && first) return on_msync(feed, &m->msync);
    if (m->type == FLOW_PING && lane->stage != LANE_NEW) {
        lane->ping = m->number;
        lane->heard_ms = flow__now_ms(fw);
    } else if (m->type == FLOW_HAVE && lane->stage == LANE_OFFERED) {
        feed->have = m->have;
        feed->needs_snapshot = false;
        lane->stage = LANE_ASKED;
        flow__ask_pause();
    } else if (m->type == FLOW_JOIN && lane->stage == LANE_NEW) {
        if (!lane->planned || m->number != feed->session) return "its session is over";
        join(feed, lane);
    } else {
        return "a message out of order";
    }
    return NULL;
}

static void read_lane(struct flow_worker *fw, struct flow_feed *feed)
{
    struct flow_lane *lane = &feed->lanes[fw->worker->index];
    assert(lane->linked == (lane->link != NULL) && (lane->linked || !lane->online));
    struct flow_message m;
    const char *why = NULL;
    if (lane->stage == LANE_STREAMS && lane->session != feed->session)
        flow__lane_drop(fw, feed, NULL);
    if (lane->planned && flow__now_ms(fw) > lane->since_ms + FLOW_SILENCE_MS) {
        lane->planned = false;
        flow__snapshot_cancel(fw->worker->index, lane);
    }
    if (lane->link == NULL) return;
    while (why == NULL && flow_link_next(lane->link, &m))
        why = on_message(fw, feed, &m);
    if (why == NULL) why = lane->link->broken;
    if (why == NULL && lane->snapshot_due && dump_is_last()) why = "the primary is shutting down";
    if (why == NULL) return;
    if (lane->stage != LANE_STREAMS) log_refusal(fw, feed->who.node, why);
    flow__lane_drop(fw, feed, why);
}

void flow__primary_iteration(struct flow_worker *fw)
{
    assert_slow(worker_is_self(fw->worker));
    struct worker *w = fw->worker;
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        struct flow_feed *feed = flow_primary.feeds[i];
        read_lane(fw, feed);
        bool due = w->index == 0 && feed->needs_snapshot && asks(feed) && w->stage == WORKER_RUNS;
        if (due && !dump_is_last() && saving_begin(w, &snapshot)) flow__wake(1);
    }
    flow__commit(fw);
    if (flow__primary_has_output(fw)) flow__want_output(fw);
}

bool flow__primary_has_unsent(const struct flow_worker *fw)
{
    uint32_t flow = fw->worker->index;
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        const struct flow_lane *lane = &flow_primary.feeds[i]->lanes[flow];
        if (lane->online && lane->applied < fw->applied[flow]) return true;
    }
    return false;
}

void flow__primary_stop(struct flow_worker *fw)
{
    assert(fw->stopped);
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++)
        flow__lane_drop(fw, flow_primary.feeds[i], NULL);
}
