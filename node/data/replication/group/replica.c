/* node/data/replication/group/replica.c: a replica's session with its primary, which has one link per
 * flow (one shard's replication stream). Worker 0 runs the handshake and changes the stages; each
 * flow's worker reads its link. If any link fails, all are closed, and the next attempt begins with
 * a handshake on flow 0. */
#include "node/data/replication/group/replica.h"

#include <stdio.h>

#include "node/data/replication/role.h"
#include "shard/base/log.h"

#define RETRY_MS_MIN 25u
#define RETRY_MS_MAX 800u
/* Time limit for applying the data that was received before the links closed. Data not applied by
 * then is left to the next resync. */
#define DRAIN_MS 1000u
/* A repair or full sync waits for in-flight reads during at most this many pauses of the workers.
 * Reads need two or three; other commands must not delay it forever. */
#define READ_PAUSES_MAX 100u

struct flow_replica flow_replica;

static struct {
    uint64_t since_ms; /* When the current stage began. */
    uint64_t dial_ms;  /* Earliest time of the next connection attempt. */
    uint32_t retry_ms;
    /* The number of worker pauses during which the resync has waited for in-flight reads. */
    uint32_t read_pauses;
    atomic_bool failed;
    /* `why` is the failure reason, written by the worker that set `failed`. `logged` is the last
     * reason that was logged. */
    char why[160], logged[160];
} session = {.retry_ms = RETRY_MS_MIN};

/* Returns true if the stage transition is legal. Stages follow in order, except that dialing may
 * repeat and a session may end early. A streaming session ends by draining. */
static bool may_enter(enum replica_stage from, enum replica_stage to)
{
    if (to == REPLICA_IDLE) return from != REPLICA_IDLE && from != REPLICA_STREAMS;
    return to == from + 1 || (to == REPLICA_DIALS && from == REPLICA_DIALS);
}

static void enter(enum replica_stage stage)
{
    assert(worker_is_self(node.workers[0]) && may_enter(flow_replica.stage, stage));
    assert((stage >= REPLICA_DIALS && stage <= REPLICA_PLANNED) || workers_are_paused());
    session.since_ms = flow__now_ms(flow__worker(0));
    flow_replica.stage = stage;
}

void flow__replica_fail(const char *why)
{
    if (atomic_exchange(&session.failed, true)) return;
    (void)snprintf(session.why, sizeof session.why, "%s", why);
    for (char *c = session.why; *c != '\0'; c++)
        if (*c < ' ' || *c > '~') *c = '?';
    flow__ask_pause();
}

/* ---- Changing the session's stage while the workers are paused. */

/* Returns true if the resync must wait for in-flight reads. A repair or full sync begins by
 * deleting keys, which those reads would then miss. No new reads are admitted meanwhile. */
static bool wait_for_reads(void)
{
    assert(flow_replica.stage == REPLICA_PLANNED);
    bool under_way = false;
    for (uint32_t i = 0; i < node.shards; i++)
        under_way |= node.workers[i]->outstanding > 0;
    if (!under_way || !flow__copy_is_due() || ++session.read_pauses > READ_PAUSES_MAX) return false;
    flow__ask_pause();
    return true;
}

static void begin_streaming(void)
{
    assert(flows.orders.role == GROUP_REPLICA && !flows.leads);
    const struct flow_plan *plan = &flow_replica.plan;
    uint32_t slots = flow_slots_count(&plan->slots);
    for (uint32_t i = 0; i < plan->start.flows; i++) {
        struct flow_inlet *in = &flow_replica.inlets[i];
        in->received = plan->start.offset[i];
        in->snapshot_due = plan->kind != FLOW_CONTINUE;
        in->sent_ack = (struct flow_ack){.applied = 0};
        in->pong.stamp = 0;
        in->snapshot_bytes = 0;
        in->fresh_ms = 0;
    }
    flow__apply_begin(node.workers[0]);
    flow__compare_forget(&plan->slots);
    flows.resyncs[plan->kind]++;
    if (plan->kind == FLOW_REPAIR) flows.slots_repaired += slots;
    log_notice("flow",
               "following primary %s{primary} in %u{flows} flows; %u{slots} slots are copied first",
               topo_id_hex(flows.orders.primary.node).text, flows.count, slots);
    session.logged[0] = '\0';
    enter(REPLICA_STREAMS);
    flow__dial(1, flows.count, flow_replica.attempt);
}

static void end_loading(uint64_t now_ms)
{
    assert(flows.loading && flows.stream == flow_replica.plan.start.stream);
    flows.loading = false;
    flow__apply_report_loading(false);
    flow__log_positions();
    log_notice("flow", "the copy is complete after %.1f{seconds} s",
               (double)(now_ms - session.since_ms) / 1000);
}

static void close_session(uint64_t now_ms)
{
    bool streamed = flow_replica.stage == REPLICA_STREAMS;
    if (session.failed && strcmp(session.why, session.logged) != 0) {
        log_notice("flow", "no stream from primary %s{primary}: %s{reason}; trying again",
                   topo_id_hex(flows.orders.primary.node).text, session.why);
        memcpy(session.logged, session.why, sizeof session.logged);
    }
    if (streamed) flow_replica.down_ms = now_ms;
    if (streamed && !flows.loading) session.retry_ms = RETRY_MS_MIN;
    session.dial_ms = now_ms + session.retry_ms;
    flow_replica.attempt++;
    enter(streamed ? REPLICA_DRAINS : REPLICA_IDLE);
}

bool flow__replica_paused(bool leave)
{
    assert(workers_are_paused() && flows.started);
    uint64_t now_ms = flow__now_ms(flow__worker(0));
    bool open = flow_replica.stage != REPLICA_IDLE && flow_replica.stage != REPLICA_DRAINS;
    if (open && (leave || session.failed)) close_session(now_ms);
    session.failed = false;
    if (flow_replica.stage == REPLICA_PLANNED && !wait_for_reads()) begin_streaming();
    if (flow_replica.stage >= REPLICA_STREAMS && flows.loading && flow__apply_loaded())
        end_loading(now_ms);
    if (flow_replica.stage == REPLICA_DRAINS &&
        (flow__apply_drained() || now_ms > session.since_ms + DRAIN_MS)) {
        flow__apply_end();
        enter(REPLICA_IDLE);
    }
    if (leave && !flows.loading) {
        session.dial_ms = 0;
        session.retry_ms = RETRY_MS_MIN;
    }
    return flow_replica.stage == REPLICA_IDLE;
}

/* ---- The links to the primary and their messages. */

static void close_inlet(struct flow_inlet *in)
{
    flow_link_close(in->link);
    in->link = NULL;
    buf_free(&in->partial);
}

/* Accepts a new link to the primary. If several dials are in flight, the first to arrive is
 * used. */
void flow__replica_accept(struct flow_worker *fw, struct flow_link *link, uint32_t flow,
                          uint64_t attempt)
{
    assert(flow < SHARDS_MAX && flow % node.shards == fw->worker->index);
    const struct group_orders *o = &flows.orders;
    struct flow_inlet *in = &flow_replica.inlets[flow];
    if (attempt != flow_replica.attempt ||
        flow_replica.stage != (flow == 0 ? REPLICA_DIALS : REPLICA_STREAMS)) {
        flow_link_close(link);
        return;
    }
    close_inlet(in);
    in->link = link;
    in->attempt = attempt;
    in->ping_ms = 0;
    in->heard_ms = flow__now_ms(fw);
    buf_init(&in->partial, MEM_JOURNAL);
    if (flow != 0) {
        flow_link_put(link, FLOW_JOIN, &flow_replica.plan.session, sizeof(uint64_t));
        return;
    }
    const struct flow_msync msync = {.version = FLOW_VERSION,
                                     .group = o->group,
                                     .history = o->history,
                                     .primary_incarnation = o->primary.incarnation,
                                     .replica_incarnation = o->me.incarnation};
    flow_link_put(link, FLOW_MSYNC, &msync, sizeof msync);
    enter(REPLICA_GREETS);
}

/* The message handlers below return NULL, or the reason to end the session. */
static const char *on_offer(struct flow_inlet *in, const struct flow_offer *offer)
{
    assert(in == &flow_replica.inlets[0]);
    struct flow_changes mine;
    struct flow_have have;
    flow__changes(&mine);
    const char *why = flow__lineage_guard(&mine, offer);
    if (why != NULL) return why;
    flow_plan_have(&mine, offer, &have);
    if (!flow__compare_amend(&have)) return "this node first sets its own files aside";
    flow_link_put(in->link, FLOW_HAVE, &have, sizeof have);
    enter(REPLICA_ASKS);
    return NULL;
}

static const char *on_plan(const struct flow_plan *plan)
{
    const char *why = flow__lineage_guard_plan(plan);
    if (why != NULL) return why;
    flow_replica.plan = *plan;
    session.read_pauses = 0;
    enter(REPLICA_PLANNED);
    flow__ask_pause();
    return NULL;
}

static const char *on_data(struct flow_inlet *in, const struct flow_message *m)
{
    assert(in == &flow_replica.inlets[in->layout.flow] && in->layout.flow < flows.count);
    bool in_snapshot = in->snapshot_due && in->received == flow_replica.plan.cut[in->layout.flow];
    bool compares = m->type == FLOW_COMPARE;
    if (compares ? in->snapshot_due || in->partial.len > 0
                 : in_snapshot == (m->type == FLOW_RECORDS))
        return "a message out of order";
    if (!buf_try_room(&in->partial, m->body.len)) return "out of memory";
    buf_add_bytes(&in->partial, m->body);
    if (in_snapshot) in->snapshot_bytes += m->body.len;
    if (m->type == FLOW_SNAPSHOT_END) in->snapshot_due = false;
    if (!m->more) flow__apply_queue(in, m->type);
    return NULL;
}

static const char *on_message(struct flow_inlet *in, const struct flow_message *m)
{
    uint32_t stage = flow_replica.stage;
    bool data = m->type == FLOW_RECORDS || m->type == FLOW_SNAPSHOT ||
                m->type == FLOW_SNAPSHOT_END || m->type == FLOW_COMPARE;
    if (data && stage == REPLICA_STREAMS) return on_data(in, m);
    if (m->type == FLOW_PONG) {
        if (in->pong.stamp == 0) in->pong = m->pong;
        if (in == flow_replica.inlets && stage == REPLICA_STREAMS) flow__note_pong(m->pong.stamp);
        in->heard_ms = in->link->heard_ms;
    } else if (m->type == FLOW_FSYNC && stage == REPLICA_STREAMS) {
        flow__want_fsync(in->layout.flow, m->number);
    } else if (m->type == FLOW_OFFER && stage == REPLICA_GREETS) {
        return on_offer(in, &m->offer);
    } else if (m->type == FLOW_PLAN && stage == REPLICA_ASKS) {
        return on_plan(&m->plan);
    } else if (m->type == FLOW_REFUSE) {
        char why[sizeof session.why];
        (void)snprintf(why, sizeof why, "it says: %.*s", (int)m->body.len,
                       (const char *)m->body.data);
        flow__replica_fail(why);
    } else {
        return "a message out of order";
    }
    return NULL;
}

static void read_inlet(struct flow_worker *fw, struct flow_inlet *in)
{
    assert(in->attempt == flow_replica.attempt && flows.orders.role == GROUP_REPLICA);
    struct flow_message m;
    const char *why = NULL;
    while (why == NULL && flow_replica.stage != REPLICA_PLANNED && flow_link_next(in->link, &m)) {
        why = on_message(in, &m);
        flow__want_output(fw);
    }
    if (why == NULL) why = in->link->broken;
    if (why == NULL) return;
    flow__replica_fail(why);
    close_inlet(in);
}

/* Connects to the primary when the retry delay is over. A replica whose WAL refuses writes does
 * not connect, because its primary would take snapshots for nothing. */
static void dial_if_due(struct flow_worker *fw)
{
    assert(fw->worker->index == 0);
    uint64_t now_ms = flow__now_ms(fw);
    if (flows.orders.role != GROUP_REPLICA || flow_replica.stage > REPLICA_DIALS ||
        now_ms < session.dial_ms || atomic_load(&node.shared.refusing) != 0)
        return;
    enter(REPLICA_DIALS);
    flow__dial(0, 1, flow_replica.attempt);
    if (session.retry_ms < RETRY_MS_MAX) session.retry_ms *= 2;
    session.dial_ms = now_ms + RETRY_MS_MAX / 2;
}

static bool ack_is_due(const struct flow_inlet *in, struct flow_ack *ack_out)
{
    if (flow_replica.stage != REPLICA_STREAMS || flows.loading) return false;
    *ack_out = flow__apply_ack(in->layout.flow);
    return memcmp(ack_out, &in->sent_ack, sizeof in->sent_ack) != 0;
}

void flow__replica_iteration(struct flow_worker *fw)
{
    assert_slow(worker_is_self(fw->worker));
    bool streams = flow_replica.stage == REPLICA_STREAMS;
    struct flow_ack ack;
    if (fw->worker->index == 0) dial_if_due(fw);
    for (uint32_t i = fw->worker->index; i < SHARDS_MAX; i += node.shards) {
        struct flow_inlet *in = &flow_replica.inlets[i];
        if (in->link != NULL && in->attempt != flow_replica.attempt) close_inlet(in);
        if (in->link != NULL) read_inlet(fw, in);
        if (in->link != NULL) {
            flow_link_pause(in->link,
                            !flow__may_receive(fw, i) || flow_replica.stage == REPLICA_PLANNED);
            if (!flow_link_busy(in->link) && (in->link->out.len > 0 || ack_is_due(in, &ack)))
                flow__want_output(fw);
        } else if (streams && i < flows.count &&
                   flow__now_ms(fw) > session.since_ms + FLOW_SILENCE_MS) {
            flow__replica_fail("a flow could not be connected");
        }
    }
    if (flow_replica.stage >= REPLICA_STREAMS) flow__apply_iteration(fw);
    if (flow_replica.stage == REPLICA_DRAINS && fw->worker->index == 0) flow__ask_pause();
}

static void write_inlet(struct flow_inlet *in, uint64_t now_ms)
{
    struct flow_ack ack;
    if (flow_link_busy(in->link)) return;
    if (ack_is_due(in, &ack)) {
        assert(ack.applied >= in->sent_ack.applied && ack.applied <= in->received);
        in->sent_ack = ack;
        flow_link_put(in->link, FLOW_ACK, &ack, sizeof ack);
    }
    if (flow_replica.stage == REPLICA_STREAMS && in->pong.stamp != 0 &&
        in->sent_ack.applied >= in->pong.offset) {
        in->fresh_ms = in->pong.stamp;
        in->pong.stamp = 0;
    }
    if (now_ms >= in->ping_ms + FLOW_TICK_MS / 2) {
        in->ping_ms = now_ms;
        if (in == flow_replica.inlets && flow_replica.stage == REPLICA_STREAMS && !flows.loading)
            flow__compare_review(now_ms);
        flow_link_put(in->link, FLOW_PING, &now_ms, sizeof now_ms);
    }
    flow_link_flush(in->link);
}

void flow__replica_output(struct flow_worker *fw, bool durable_rose)
{
    assert(worker_is_self(fw->worker) && !flows.leads);
    uint32_t me = fw->worker->index;
    if (flow_replica.stage == REPLICA_STREAMS && (flow__apply_publish(fw) || durable_rose)) {
        uint64_t receivers = 0;
        for (uint32_t i = 0; i < flows.count; i++)
            if (flow__reads(fw, i)) receivers |= UINT64_C(1) << i % node.shards;
        flow__wake(receivers & ~(UINT64_C(1) << me));
        flow__wake_clients();
    }
    for (uint32_t i = me; i < SHARDS_MAX; i += node.shards) {
        struct flow_inlet *in = &flow_replica.inlets[i];
        if (in->link != NULL && in->attempt == flow_replica.attempt)
            write_inlet(in, flow__now_ms(fw));
    }
}

void flow__replica_stop(struct flow_worker *fw)
{
    assert(fw->stopped);
    for (uint32_t i = fw->worker->index; i < SHARDS_MAX; i += node.shards)
        close_inlet(&flow_replica.inlets[i]);
}
