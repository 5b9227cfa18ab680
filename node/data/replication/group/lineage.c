/* node/data/replication/group/lineage.c: finds the lineage of this node's data (its origin and extent,
 * cluster/failover/lineage.h) in the position markers of its WAL, whatever the number of shards
 * was. It also keeps a replica from replacing that data with a copy that has less. Each shard
 * replays on its own thread; the rest runs on worker 0. */
#include "node/cluster/member/cluster.h"
#include "node/data/persistence/aside.h"
#include "node/data/replication/group/primary.h"
#include "shard/base/log.h"

/* An offset that sets no limit, because this flow carries none of the slots in question. */
#define ANY_OFFSET UINT64_MAX
/* A lineage flag that exists only during replay: some slots have newer data than the lineage
 * states. */
#define UNEVEN (UINT32_C(1) << 31)

/* Each shard records the newest lineage that it has read in each WAL of the current generation. */
static struct sighting_of_shard {
    struct lineage *of_log;
    uint32_t logs;
} seen[SHARDS_MAX];

/* The node was removed from its data's group while it ran, so other nodes still have that data. */
static bool is_released;
static struct aside_job aside;
/* The stream of this node's data has two histories, so its offsets prove nothing. */
static bool is_split;
static struct flow_echo last_pong;

/* ---- Reading the lineage from the WAL. */

static bool is_newer(const struct lineage *a, const struct lineage *b)
{
    if (a->history != b->history) return a->history > b->history;
    return a->epoch != b->epoch ? a->epoch > b->epoch : a->stream != 0 && b->stream == 0;
}

/* Merges `part`, the lineage of further slots, into *all. The result is in the newer of the two
 * streams, and has the smaller offset for each flow. */
static void combine(struct lineage *all, const struct lineage *part)
{
    uint32_t kept = (all->flags | part->flags) & (LINEAGE_CUT | UNEVEN);
    if (all->stream == part->stream && all->history == part->history) {
        if (topo_id_is_none(all->group)) memcpy(all, part, offsetof(struct lineage, flows));
        for (uint32_t i = 0; i < all->flows; i++) {
            uint64_t a = all->offset[i], b = part->offset[i];
            if (a != b && a != ANY_OFFSET && b != ANY_OFFSET) kept |= UNEVEN;
            if (b < a) all->offset[i] = b;
        }
    } else {
        kept |= UNEVEN;
        if (is_newer(part, all)) *all = *part;
        /* Some slots are still in an older stream. Set an offset to 0, to show that the copy has
         * not reached the start of every flow of the newer one. */
        for (uint32_t i = 0; i < all->flows; i++)
            if (all->offset[i] == ANY_OFFSET) all->offset[i] = 0;
        if (all->flows > 0 && !lineage_is_torn(all)) all->offset[0] = 0;
    }
    all->flags |= kept;
}

static bool holds_slots_of(uint32_t log, uint32_t logs, uint32_t shard)
{
    return flow_layout_of(log, logs, node.shards).readers >> shard & 1;
}

/* Returns the combined lineage of the shard's slots, and frees what was recorded for each WAL. */
static struct lineage take_seen(uint32_t shard)
{
    assert(shard < node.shards);
    struct sighting_of_shard *s = &seen[shard];
    struct lineage all = {.flags = LINEAGE_BLANK};
    for (uint32_t log = 0, count = 0; log < s->logs; log++) {
        if (!holds_slots_of(log, s->logs, shard)) continue;
        if (count++ == 0)
            all = s->of_log[log];
        else
            combine(&all, &s->of_log[log]);
    }
    mem_free(MEM_CLUSTER, s->of_log, s->logs * sizeof *s->of_log);
    *s = (struct sighting_of_shard){.logs = 0};
    return all;
}

static void read_marker(struct lineage *l, struct bytes arg, uint32_t log, uint32_t logs)
{
    struct flow_marker m = {.stream = 0};
    memcpy(&m, arg.data, arg.len < sizeof m ? arg.len : sizeof m);
    if (m.flows > SHARDS_MAX) return;
    l->flags &= ~UNEVEN;
    size_t end = offsetof(struct flow_marker, offset) +
                 flow__marker_offsets(m.flows, log, logs) * sizeof *m.offset;
    bool stated = arg.len > end && lineage_parse(bytes_view(arg.data + end, arg.len - end), l);
    /* An older release wrote this marker without a lineage, and the marker names another stream or
     * none. Start a new lineage from the marker alone. */
    if (!stated && (m.stream == 0 || m.stream != l->stream || m.flows != l->flows))
        *l = (struct lineage){.history = m.history, .stream = m.stream, .flows = m.flows};
    if (m.stream == 0 || m.stream != l->stream || m.flows != l->flows) return;
    for (uint32_t i = 0, count = 0; i < m.flows; i++)
        l->offset[i] =
            flow_layout_of(i, m.flows, logs).readers >> log & 1 ? m.offset[count++] : ANY_OFFSET;
}

void flow__lineage_replay(uint32_t shard, const struct journal_record *u)
{
    assert(shard < node.shards && u->log < u->logs);
    struct sighting_of_shard *s = &seen[shard];
    if (s->logs != u->logs) {
        struct lineage before = take_seen(shard);
        s->logs = u->logs;
        s->of_log = mem_alloc(MEM_CLUSTER, s->logs * sizeof *s->of_log);
        for (uint32_t log = 0; log < s->logs; log++)
            s->of_log[log] = before;
    }
    read_marker(&s->of_log[u->log], u->args[0], u->log, u->logs);
}

void flow__lineage_recover(void)
{
    assert(workers_are_paused() && !flows.started);
    struct lineage *all = &flows.lineage;
    *all = take_seen(0);
    for (uint32_t shard = 1; shard < node.shards; shard++) {
        struct lineage part = take_seen(shard);
        combine(all, &part);
    }
    for (uint32_t i = 0; i < all->flows; i++)
        if (all->offset[i] == ANY_OFFSET) all->offset[i] = 0;
    flows.unmarked |= (all->flags & UNEVEN) != 0;
    all->flags &= ~UNEVEN;
    if (all->stream != 0 || !topo_id_is_none(all->group) || cluster_keys() > 0)
        all->flags &= ~(uint32_t)LINEAGE_BLANK;
    if (node.journal_set != NULL && journal_set_was_cut(node.journal_set))
        all->flags |= LINEAGE_CUT;
}

/* ---- Changing the lineage. */

void flow__lineage_enter(uint64_t stream)
{
    assert(workers_are_paused());
    const struct group_orders *o = &flows.orders;
    struct lineage *l = &flows.lineage;
    bool stays = stream != 0 && stream == l->stream && !topo_id_is_none(l->group);
    uint64_t recovered_in = o->source.recovered ? o->history : o->source.fork.recovered_in;
    *l = (struct lineage){.cluster = o->cluster,
                          .group = o->group,
                          .history = o->history,
                          .epoch = stays ? l->epoch : o->epoch,
                          .recovered_in = stays ? l->recovered_in : recovered_in,
                          .stream = stream};
    if (is_split) last_pong = (struct flow_echo){.stream = 0};
    is_split = false;
    flow__lineage_release(false);
}

void flow__lineage_release(bool released)
{
    is_released = released;
    if (aside.stage == ASIDE_DONE) aside.stage = ASIDE_IDLE;
}

/* ---- Noticing a primary that was resumed from a snapshot of its memory. It keeps its stream, and
 * writes other records at the same offsets. But it has forgotten the PONGs that it has sent since. */

void flow__note_pong(uint64_t stamp)
{
    if (stamp != 0) last_pong = (struct flow_echo){.stream = flows.stream, .stamp = stamp};
}

uint64_t flow__pong_received(uint64_t stream)
{
    return last_pong.stream == stream ? last_pong.stamp : 0;
}

static void note_split(const char *who)
{
    if (!is_split)
        log_warning("flow",
                    "%s{node} has forgotten a part of its own stream, as after a snapshot of its "
                    "memory was resumed, so this node needs a full sync",
                    who);
    is_split = true;
}

static void check_pongs(uint64_t stream, const struct flow_offer *offer)
{
    uint64_t sent = flow__pong_sent(flows.orders.primary.node, stream);
    if (stream == offer->stream && offer->pong_sent != 0 &&
        offer->pong_sent < flow__pong_received(stream))
        note_split("the primary");
    if (stream == offer->fork.stream && sent != 0 && sent < offer->pong_received)
        note_split("this former primary");
}

/* This also holds after a restart of this node, and with a primary of 0.2. */
const char *flow__lineage_guard_plan(const struct flow_plan *plan)
{
    if (is_split || flows.loading || flows.stream != plan->start.stream) return NULL;
    for (uint32_t i = 0; i < flows.count; i++)
        if (flow__applied(i) > plan->cut[i]) note_split("the primary");
    return is_split ? "it has less of its stream than this node" : NULL;
}

/* ---- Keeping the files of data that is about to be replaced. */

bool flow__lineage_is_leftover(const struct group_orders *o)
{
    return !o->has_slots && topo_cluster_equal(flows.lineage.cluster, o->cluster) &&
           lineage_is_foreign(&flows.lineage, o->group) && cluster_keys() > 0;
}

bool flow__lineage_keep_leftover(void)
{
    struct lineage lineage;
    flow__lineage(&lineage);
    return node.workers[0]->shard.journal == NULL || aside_advance(&aside, ASIDE_FOREIGN, &lineage);
}

static bool is_part_of_offer(const struct flow_position *own, const struct flow_offer *offer)
{
    bool forked = own->stream != 0 && own->stream == offer->fork.stream;
    for (uint32_t i = 0; forked && i < own->flows; i++)
        forked = own->offset[i] <= offer->fork.offset[i];
    return forked || (own->stream != 0 && own->stream == offer->stream);
}

const char *flow__lineage_guard(struct flow_changes *own, const struct flow_offer *offer)
{
    static const enum aside_kind kinds[] = {[LOSES_TAIL] = ASIDE_FAILOVER,
                                            [LOSES_ACKNOWLEDGED] = ASIDE_AHEAD,
                                            [LOSES_FOREIGN] = ASIDE_FOREIGN};
    assert(worker_is_self(node.workers[0]));
    const struct group_orders *o = &flows.orders;
    struct lineage lineage;
    check_pongs(own->at.stream, offer);
    if (is_split) own->at.stream = 0;
    bool is_covered = is_part_of_offer(&own->at, offer);
    if (is_released || (is_covered && !flows.unmarked) || cluster_keys() == 0 ||
        node.workers[0]->shard.journal == NULL)
        return NULL;
    if (!o->source.known) return "it has not said yet where its data comes from";
    flow__lineage(&lineage);
    enum lineage_loss loss =
        is_covered ? LOSES_NOTHING
                   : lineage_loss(&lineage, o->group, o->history, offer->stream, &o->source);
    if (is_split) loss = LOSES_ACKNOWLEDGED;
    /* Changes that the lineage does not cover were probably unacknowledged, so losing them is
     * harmless. That does not hold if the source came from a recovery, or in async mode. */
    if (loss == LOSES_NOTHING && flows.unmarked && (o->source.recovered || o->mode == TOPO_ASYNC) &&
        lineage.history < o->history)
        loss = LOSES_TAIL;
    /* An incomplete copy is normally worth nothing. But after a recovery it may be all that is left
     * of some keys. */
    if (flows.loading)
        loss = o->source.recovered && lineage.history < o->history ? LOSES_ACKNOWLEDGED
                                                                   : LOSES_NOTHING;
    if (loss == LOSES_NOTHING || aside_advance(&aside, kinds[loss], &lineage)) return NULL;
    return "this node first sets its own files aside";
}
