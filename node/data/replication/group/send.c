/* node/data/replication/group/send.c: the primary's output. Each worker sends its shard's replication
 * stream (its flow) to all replicas from one shared backlog, produces its shard's snapshot, and
 * computes how far the flow is committed. */
#include "node/data/persistence/saving.h"
#include "node/data/replication/group/primary.h"
#include "node/operator/config/config.h"
#include "shard/base/memory/headroom.h"
#include "shard/script/script.h"

#define SEND_BYTES (512u << 10)          /* The size at which a send buffer is full. */
#define SNAPSHOT_SEND_BYTES (128u << 10) /* Snapshot bytes gathered before they are sent. */
/* The snapshot pauses while this many bytes wait for the network. */
#define SNAPSHOT_AHEAD_BYTES (2u << 20)
#define KEPT_BYTES (256u << 10) /* Backlog kept even after all replicas have acknowledged it. */
#define ABSENT_MS 60000u        /* How long the backlog is kept for a disconnected replica. */
#define HURRY_FACTOR 20u
#define DENSE_RECORDS_PER_MS 8u
#define AWAITED_MS                                                                                 \
    1000u /* After a client has waited for a replica, no flow gathers for this long. */

/* Tuning of a snapshot that runs while clients are active. */
#define ACTIVE_NS 2000000u /* Clients count as active for this long after a command. */
#define SHORT_SLICE_US 10u
/* Replaces SNAPSHOT_SEND_BYTES and SNAPSHOT_AHEAD_BYTES while clients are active. */
#define SHORT_SEND_BYTES (16u << 10)
#define STARVED_NS 200000u /* A snapshot that has waited this long gets a full slice. */

static struct flow_source *source_of(const struct flow_worker *fw)
{
    return &flow_primary.sources[fw->worker->index];
}

static uint64_t backlog_limit(void)
{
    uint64_t limit = config.output_limit[CLIENT_REPLICA].hard;
    return limit == 0 ? UINT64_MAX : limit;
}

uint64_t flow__backlog_bytes(void)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        bytes += stat_get(&flow_primary.sources[i].backlog_bytes);
    return bytes;
}

/* ---- Snapshots. Only one runs at a time (node/data/persistence/saving.h). */

static struct flow_slots walked_slots;
static _Atomic uint32_t walks_left;

static void save_record(struct shard_tap *t, const struct journal_head *head, bool joined,
                        const struct bytes *args, uint32_t argc)
{
    struct flow_lane *lane = container_of(t, struct flow_source, walk.out)->walk_for;
    assert_slow(lane == NULL || lane->snapshot_due);
    (void)joined;
    if (lane != NULL) flow_backlog_add(&lane->snapshot, head, false, args, argc);
}

static void save_library(void *snapshot, struct bytes text)
{
    flow_backlog_add(snapshot, &(struct journal_head){.opcode = OP_FUNCTION_LOAD}, false, &text, 1);
}

void flow__snapshot_begin(struct flow_feed *feed, const struct flow_plan *plan)
{
    assert(workers_are_paused() && walks_left == 0 && plan->kind != FLOW_CONTINUE);
    walked_slots = plan->slots;
    walks_left = node.shards;
    if (plan->kind == FLOW_FULL) script_each_library(save_library, &feed->lanes[0].snapshot);
    for (uint32_t i = 0; i < node.shards; i++) {
        struct shard *s = &node.workers[i]->shard;
        struct flow_source *source = &flow_primary.sources[i];
        struct flow_lane *lane = &feed->lanes[i];
        assert(!source->walks && !lane->snapshot_due);
        lane->snapshot_due = true;
        /* Let the backlog grow by the size of the data. Dropping the replica sooner would only
         * cause a full sync that is larger than the backlog. */
        lane->keep_bytes = db_data_bytes(s->ks);
        source->walk = (struct snap_effects){.shard = s,
                                             .out.record = save_record,
                                             .slots = walked_slots.bits,
                                             .with_engines = plan->kind == FLOW_FULL};
        source->walk_for = lane;
        source->walks = true;
        snap_effects_begin(&source->walk);
        if (plan->kind == FLOW_FULL) snap_effects_restate(&source->walk);
    }
}

void flow__snapshot_cancel(uint32_t flow, struct flow_lane *lane)
{
    assert(worker_is_held(node.workers[flow]));
    if (flow_primary.sources[flow].walk_for == lane) flow_primary.sources[flow].walk_for = NULL;
    if (lane->snapshot_due) lane->keep = UINT64_MAX;
    byte_window_reset(&lane->snapshot, 0);
    lane->snapshot_sent = 0;
    lane->snapshot_due = false;
}

static bool must_hurry(const struct flow_source *source)
{
    return source->backlog_bytes > backlog_limit() / 4 / node.shards;
}

static bool yields_to_clients(const struct flow_source *source)
{
    return source->walk.shard->reactor.mono_ns < source->commands_ns + ACTIVE_NS &&
           !must_hurry(source);
}

static bool may_walk(const struct flow_source *source)
{
    const struct flow_lane *lane = source->walk_for;
    if (!source->walks || lane == NULL) return source->walks;
    assert(lane->snapshot_due && lane->snapshot_sent <= lane->snapshot.end);
    uint64_t most = yields_to_clients(source) ? SHORT_SEND_BYTES : SNAPSHOT_AHEAD_BYTES;
    return lane->snapshot.end - lane->snapshot_sent < snap_effects_ahead_bytes(&source->walk, most);
}

/* Returns the time that the snapshot may use in this event-loop iteration. A slice delays both
 * replies and new requests, so an iteration that ran commands normally gets none, and idle
 * iterations in between get short ones. Under heavy writes slices are long, so that the snapshot
 * ends before the backlog overflows. */
static uint32_t slice_us(struct flow_source *source, uint32_t budget_us)
{
    const struct shard *s = source->walk.shard;
    uint64_t now_ns = s->reactor.mono_ns;
    bool replies = source->commands != s->stats.commands;
    source->commands = s->stats.commands;
    if (replies) source->commands_ns = now_ns;
    if (must_hurry(source)) return budget_us * HURRY_FACTOR;
    if (!yields_to_clients(source)) return budget_us;
    if (!replies) return SHORT_SLICE_US;
    return now_ns >= source->walked_ns + STARVED_NS ? budget_us : 0;
}

static void walk(struct flow_source *source, uint32_t budget_us)
{
    assert(source->walks && walks_left > 0);
    if (budget_us == 0) return;
    source->walked_ns = source->walk.shard->reactor.mono_ns;
    if (source->walk_for == NULL) snap_effects_give_up(&source->walk);
    if (snap_effects_step(&source->walk, budget_us)) return;
    source->walks = false;
    source->walk_for = NULL;
    if (atomic_fetch_sub(&walks_left, 1) > 1) return;
    saving_over();
    flow__wake(1); /* Another replica may be waiting for a snapshot. */
}

/* ---- Sending the stream to the replicas. */

static void put_range(struct flow_link *link, enum flow_type type, struct byte_window *from,
                      uint64_t *sent, uint64_t end)
{
    assert(*sent <= end && end <= from->end);
    while (*sent < end && link->out.len < SEND_BYTES) {
        bool more;
        size_t max = end - *sent < FLOW_BODY_MAX ? (size_t)(end - *sent) : FLOW_BODY_MAX;
        struct bytes piece = byte_window_view(from, *sent, max, &more);
        *sent += piece.len;
        flow_message_put(&link->out, type, more && *sent < end, piece);
    }
}

static void put_snapshot(const struct flow_source *source, struct flow_lane *lane)
{
    assert(lane->snapshot_due && lane->sent == lane->cut);
    bool walked = source->walk_for != lane;
    uint64_t least = yields_to_clients(source) ? SHORT_SEND_BYTES : SNAPSHOT_SEND_BYTES;
    if (!walked && lane->snapshot.end - lane->snapshot_sent < least) return;
    put_range(lane->link, FLOW_SNAPSHOT, &lane->snapshot, &lane->snapshot_sent, lane->snapshot.end);
    byte_window_trim(&lane->snapshot, lane->snapshot_sent);
    if (!walked || lane->snapshot_sent < lane->snapshot.end) return;
    flow_link_put(lane->link, FLOW_SNAPSHOT_END, "", 0);
    lane->snapshot_due = false;
}

static void put_stream(uint32_t flow, struct flow_lane *lane)
{
    struct flow_source *source = &flow_primary.sources[flow];
    assert(lane->applied <= lane->sent && lane->sent >= source->backlog.begin);
    uint64_t fsync = atomic_load(&flows.fsync_wanted[flow]);
    if (fsync > lane->fsync_sent) flow_link_put(lane->link, FLOW_FSYNC, &fsync, sizeof fsync);
    lane->fsync_sent = fsync;
    if (lane->snapshot_due && lane->sent == lane->cut) put_snapshot(source, lane);
    put_range(lane->link, FLOW_RECORDS, &source->backlog, &lane->sent,
              lane->snapshot_due ? lane->cut : source->backlog.end);
}

static COLD void answer_ping(struct flow_worker *fw, struct flow_feed *feed)
{
    struct flow_lane *lane = &feed->lanes[fw->worker->index];
    /* Without a lease this primary may have been replaced, so it must not confirm that the
     * replica is up to date. */
    const struct flow_pong pong = {.stamp = flow_has_lease() ? lane->ping : 0,
                                   .offset = source_of(fw)->backlog.end};
    flow_link_put(lane->link, FLOW_PONG, &pong, sizeof pong);
    if (lane == feed->lanes && lane->stage == LANE_STREAMS && pong.stamp != 0)
        feed->pong = (struct flow_echo){.stream = flows.stream, .stamp = pong.stamp};
    lane->ping = 0;
}

static void send_lane(struct flow_worker *fw, struct flow_feed *feed)
{
    struct flow_lane *lane = &feed->lanes[fw->worker->index];
    const struct byte_window *backlog = &source_of(fw)->backlog;
    assert_slow(!flow__lane_streams(feed, lane) || (flows.leads && lane->sent <= backlog->end));
    if (flow__lane_streams(feed, lane) && lane->sent < backlog->begin)
        flow__lane_drop(fw, feed,
                        "the replica is further behind than client-output-buffer-limit allows");
    if (source_of(fw)->walk_for == lane && source_of(fw)->walk.rc != RC_OK)
        flow__lane_drop(fw, feed,
                        "the primary has neither memory nor disk space for the values that change");
    if (lane->link == NULL || flow_link_busy(lane->link)) return;
    /* The replica's heartbeats begin a round of comparison, and a timer paces the rest of it. */
    bool compares = lane->ping != 0 || fw->compare_is_due;
    if (lane->ping != 0) answer_ping(fw, feed);
    if (flow__lane_streams(feed, lane)) put_stream(fw->worker->index, lane);
    if (compares && flow__lane_streams(feed, lane) && lane->online && lane->sent == backlog->end)
        flow__compare_send(fw, lane);
    flow_link_flush(lane->link);
}

bool flow__primary_has_output(const struct flow_worker *fw)
{
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        const struct flow_feed *feed = flow_primary.feeds[i];
        const struct flow_lane *lane = &feed->lanes[fw->worker->index];
        if (lane->link == NULL || flow_link_busy(lane->link)) continue;
        if (lane->link->out.len > 0 || lane->ping != 0) return true;
        if (flow__lane_streams(feed, lane) &&
            (lane->snapshot_due || lane->sent < source_of(fw)->backlog.end ||
             lane->fsync_sent < atomic_load(&flows.fsync_wanted[fw->worker->index])))
            return true;
    }
    return may_walk(source_of(fw));
}

/* Drops the backlog that no replica needs. The size limit is for the whole node, so one shard's
 * stream may exceed its share while the others use less. */
static void trim_backlog(struct flow_worker *fw)
{
    assert(flows.leads && worker_is_self(fw->worker));
    struct flow_source *source = source_of(fw);
    struct byte_window *b = &source->backlog;
    uint64_t share = backlog_limit() / node.shards, kept = KEPT_BYTES;
    bool full = source->backlog_bytes > share && flow__backlog_bytes() > backlog_limit();
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        const struct flow_feed *feed = flow_primary.feeds[i];
        struct flow_lane *lane = &feed->lanes[fw->worker->index];
        bool gone = lane->link == NULL && flow__now_ms(fw) > lane->since_ms + ABSENT_MS;
        if (!feed->member || gone || (lane->keep < b->begin && !flow__lane_streams(feed, lane)))
            lane->keep = UINT64_MAX;
        if (lane->keep > b->end) continue;
        uint64_t wanted = b->end - lane->keep;
        if (lane->online && wanted < KEPT_BYTES) lane->keep_bytes = 0;
        if (full && wanted > share + lane->keep_bytes) wanted = share + lane->keep_bytes;
        if (wanted > kept) kept = wanted;
    }
    /* The shards with most of the backlog halve theirs before it ends the node. */
    if (unlikely(kept > 2 * KEPT_BYTES) && kept >= flow__backlog_bytes() / node.shards / 2 &&
        headroom_lacks_for_backlog(flow__backlog_bytes()))
        kept /= 2;
    if (b->end > kept) byte_window_trim(b, b->end - kept);
    stat_set(&source->backlog_bytes, b->end - b->begin);
}

void flow__note_awaited(void)
{
    uint64_t now_ms = reactor_mono_ms(&worker_self()->shard.reactor);
    if (now_ms > flows.awaited_ms + AWAITED_MS / 10) flows.awaited_ms = now_ms;
}

/* Each send wakes this thread and one of the replica, and the acknowledgement wakes this one again.
 * So a flow with many small writes, for which no client waits, sends once in a millisecond. */
static void gather_if_dense(struct flow_worker *fw)
{
    uint64_t now_ms = flow__now_ms(fw);
    if (now_ms > fw->counted_ms) {
        fw->is_dense = fw->records >= DENSE_RECORDS_PER_MS * (now_ms - fw->counted_ms);
        fw->records = 0;
        fw->counted_ms = now_ms;
    }
    if (!fw->is_dense || flows.orders.mode != TOPO_ASYNC || flows.orders.service != GROUP_SERVE ||
        now_ms < flows.awaited_ms + AWAITED_MS || source_of(fw)->walks)
        return;
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        const struct flow_lane *lane = &flow_primary.feeds[i]->lanes[fw->worker->index];
        if (lane->link != NULL && (lane->snapshot_due || lane->sent < source_of(fw)->backlog.end))
            return;
    }
    reactor_arm(&fw->worker->shard.reactor, &fw->gather, 1);
}

bool flow__primary_output(struct flow_worker *fw, uint32_t budget_us)
{
    assert_slow(worker_is_self(fw->worker));
    struct flow_source *source = source_of(fw);
    if (may_walk(source)) walk(source, slice_us(source, budget_us));
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++)
        send_lane(fw, flow_primary.feeds[i]);
    fw->compare_is_due = false;
    if (flows.leads) {
        trim_backlog(fw);
        gather_if_dense(fw);
        flow__align_if_shrunk(fw);
    }
    return may_walk(source);
}

/* ---- Computing the committed offset of the stream. */

void flow__commit(struct flow_worker *fw)
{
    struct flow_source *source = source_of(fw);
    uint32_t flow = fw->worker->index;
    if (!flows.leads || flows.orders.role != GROUP_PRIMARY || flows.orders.too_few) return;
    assert(worker_is_self(fw->worker) && source->backlog.end == fw->applied[flow]);
    uint64_t applied = source->backlog.end, durable = fw->durable[flow];
    assert(source->committed <= applied && durable <= applied);
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        const struct flow_lane *lane = &flow_primary.feeds[i]->lanes[flow];
        if (!flow_primary.feeds[i]->awaited) continue;
        if (lane->applied < applied) applied = lane->applied;
        if (lane->durable < durable) durable = lane->durable;
    }
    if (applied <= source->committed && durable <= source->committed_durable) return;
    if (applied > source->committed) source->committed = applied;
    if (durable > source->committed_durable) source->committed_durable = durable;
    flow__wake_clients();
}
