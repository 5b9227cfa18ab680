/* node/data/replication/group/report.c: reports the state of group replication to the control thread
 * (under flows.lock), and to ROLE, WAIT and INFO (on a worker). */
#include <stdio.h>

#include "node/cluster/member/group.h"
#include "node/data/persistence/notes.h"
#include "node/data/replication/group/primary.h"
#include "node/data/replication/group/replica.h"
#include "node/data/replication/role.h"
#include "node/operator/admin/info.h"

static bool is_online(const struct flow_feed *feed)
{
    bool online = feed->member;
    for (uint32_t i = 0; i < node.shards; i++)
        online &= feed->lanes[i].online;
    return online;
}

static void read_ends(uint64_t *ends_out)
{
    for (uint32_t i = 0; i < node.shards; i++)
        ends_out[i] = stat_get(&flow__worker(i)->applied[i]);
}

static bool has_reached(const struct flow_feed *feed, const uint64_t *ends, bool durable)
{
    for (uint32_t i = 0; i < node.shards; i++)
        if ((durable ? feed->lanes[i].durable : feed->lanes[i].applied) < ends[i]) return false;
    return true;
}

/* ---- The report for the failover state machine, built on the control thread. */

static uint32_t lag_ms(struct flow_feed *feed)
{
    uint64_t now_ms = group_clock_ms(), ends[SHARDS_MAX] = {0};
    bool durable = flows.orders.mode == TOPO_SYNC_FSYNC;
    if (!is_online(feed)) return GROUP_NO_STREAM;
    read_ends(ends);
    bool has_all = has_reached(feed, ends, durable);
    if (has_all || has_reached(feed, feed->lag.ends, durable)) {
        feed->lag.caught_ms = has_all ? now_ms : feed->lag.ends_ms;
        feed->lag.ends_ms = now_ms;
        memcpy(feed->lag.ends, ends, sizeof ends);
    }
    assert(feed->lag.caught_ms <= now_ms);
    uint64_t lag = has_all ? 0 : now_ms - feed->lag.caught_ms + 1;
    return feed->lag.caught_ms != 0 && lag < GROUP_NO_STREAM ? (uint32_t)lag : GROUP_NO_STREAM;
}

static bool is_stalled(void)
{
    uint64_t now_ms = group_clock_ms();
    for (uint32_t i = 0; i < node.shards; i++)
        if (now_ms > stat_get(&flow__worker(i)->ticked_ms) + FLOW_TICK_MS * 3 / 2) return true;
    return false;
}

static void report_started(struct group_report *out)
{
    out->serial = flows.orders.serial;
    for (uint32_t i = 0; i < node.shards; i++)
        if (flow__worker(i)->obeyed < out->serial) out->serial = flow__worker(i)->obeyed;
    out->intact = !flows.loading;
    out->disk_failed = atomic_load(&node.shared.refusing) != 0;
    out->disk_low = (atomic_load(&node.role_limits) & ROLE_DISK_LOW) != 0;
    out->stalled = is_stalled();
    if (out->intact) flow__lineage(&out->lineage);
    bool unlogged = note_unlogged(out->intact && (out->lineage.flags & LINEAGE_BLANK) == 0);
    out->persistent = stat_get(&node.workers[0]->shard.log_stats.is_on) != 0 && !unlogged;
    out->position = (struct group_position){out->lineage.history, lineage_offset(&out->lineage)};
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        struct flow_feed *feed = flow_primary.feeds[i];
        if (!feed->member) continue;
        assert(flows.leads);
        out->replicas[out->replicas_count++] =
            (struct group_progress){.who = feed->who, .lag_ms = lag_ms(feed)};
    }
}

void flow_report(struct group_report *out)
{
    assert(worker_is_self(NULL));
    *out = (struct group_report){.intact = false};
    (void)pthread_mutex_lock(&flows.lock);
    if (flows.started) report_started(out);
    (void)pthread_mutex_unlock(&flows.lock);
    cluster_set_offset(out->position.offset);
}

/* ---- ROLE, INFO replication, WAIT: on a worker */

static int64_t seconds_since(uint64_t then_ms)
{
    uint64_t now_ms = reactor_mono_ms(&worker_self()->shard.reactor);
    return now_ms > then_ms ? (int64_t)(now_ms - then_ms) / 1000 : 0;
}

static void address_of(struct topo_id id, char host_out[static ROLE_HOST_BYTES], uint32_t *port_out)
{
    const struct slotmap *map = worker_self()->map;
    uint16_t at = map != NULL ? slotmap_node_find(map, id) : SLOTMAP_NONE;
    if (at == SLOTMAP_NONE) return;
    const struct topo_node_info *info = &map->nodes[at].info;
    if (info->ip.len > 0)
        (void)snprintf(host_out, ROLE_HOST_BYTES, "%.*s", (int)info->ip.len,
                       (const char *)info->ip.data);
    *port_out = info->port != 0 ? info->port : info->tls_port;
}

static bool describe_primary(struct role_primary *out)
{
    uint32_t stage = flow_replica.stage;
    if (!role_is_replica()) return false;
    address_of(flows.orders.primary.node, out->host, &out->port);
    if (stage == REPLICA_STREAMS)
        out->link = flows.loading ? ROLE_SYNC : ROLE_CONNECTED;
    else if (stage > REPLICA_DIALS && stage < REPLICA_STREAMS)
        out->link = ROLE_CONNECTING;
    out->idle_s = seconds_since(flow_replica.inlets[0].heard_ms);
    if (flow_replica.down_ms != 0) out->down_s = seconds_since(flow_replica.down_ms);
    for (uint32_t i = 0; i < flows.count; i++)
        out->sync_bytes += flow_replica.inlets[i].snapshot_bytes;
    return true;
}

static void each_replica(role_visit *visit, void *ctx)
{
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        const struct flow_feed *feed = flow_primary.feeds[i];
        if (!feed->member || !feed->lanes[0].linked) continue;
        struct role_replica r = {.state = is_online(feed) ? ROLE_ONLINE : ROLE_COPIES,
                                 .lag_s = seconds_since(feed->lanes[0].heard_ms)};
        address_of(feed->who.node, r.host, &r.port);
        for (uint32_t flow = 0; flow < node.shards; flow++)
            r.offset += feed->lanes[flow].applied;
        visit(ctx, &r);
    }
}

static void mark_ends(struct role_mark *mark)
{
    mark->flow_stream = flows.leads ? flows.stream : 0;
    read_ends(mark->flow_ends);
    flow__note_awaited();
}

/* Counts the replicas that have reached the position that WAIT waits for (the mark). If the stream
 * began after the mark was taken, its start already includes those writes. */
static uint32_t count_replicas(const struct role_mark *mark, bool durable)
{
    uint64_t ends[SHARDS_MAX] = {0};
    uint32_t count = 0;
    for (uint32_t i = 0; i < node.shards; i++)
        ends[i] = mark->flow_stream == flows.stream ? mark->flow_ends[i] : FLOW_BEGIN;
    /* Periodic syncs are not enough: under transactions over several shards they never coincide. */
    for (uint32_t i = 0; durable && flows.leads && i < node.shards; i++)
        flow__want_fsync(i, ends[i]);
    for (uint32_t i = 0; i < flow_primary.feeds_count; i++) {
        const struct flow_feed *feed = flow_primary.feeds[i];
        count += is_online(feed) && has_reached(feed, ends, durable);
    }
    return count;
}

void flow__report_open(void)
{
    static const struct role_source source = {.primary = describe_primary,
                                              .each_replica = each_replica,
                                              .offset = flow__offset,
                                              .kept_bytes = flow__backlog_bytes,
                                              .mark = mark_ends,
                                              .count = count_replicas};
    role_add_source(&source);
}

/* Returns the bytes that some in-sync replica has not acknowledged, which is the most that a
 * failover could lose. */
static uint64_t uncommitted_bytes(void)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; flows.leads && i < node.shards; i++) {
        uint64_t committed = flow_primary.sources[i].committed;
        assert(committed <= stat_get(&flow__worker(i)->applied[i]));
        bytes += stat_get(&flow__worker(i)->applied[i]) - committed;
    }
    return bytes;
}

void flow_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    facts_info(w);
    if (!config.cluster_enabled) return;
    info_u64(w, "failover_lost_bytes", cluster_group_lost_bytes);
    info_u64(w, "flows", flows.count);
    info_u64(w, "flow_backlog_bytes", flow__backlog_bytes());
    info_u64(w, "flow_uncommitted_bytes", uncommitted_bytes());
    info_u64(w, "flow_full_syncs", flows.resyncs[FLOW_FULL]);
    info_u64(w, "flow_partial_syncs", flows.resyncs[FLOW_CONTINUE]);
    info_u64(w, "flow_repairs", flows.resyncs[FLOW_REPAIR]);
    info_u64(w, "flow_repaired_slots", flows.slots_repaired);
}
