/* node/data/replication/group/position.c: tracks this node's position in its replication stream and
 * preserves it across restarts. After each event-loop iteration that advanced it, a shard's thread
 * appends a marker with its offsets to its WAL.
 *
 * Replay assigns every change the offset of the next marker. Changes after the last marker have no
 * known offset, so their slots are copied again from the primary. */
#include "node/data/replication/group/flow_priv.h"

uint64_t flow__applied(uint32_t flow)
{
    assert(flow < flows.count && flows.readers[flow] != 0);
    uint64_t least = UINT64_MAX;
    for (uint64_t left = flows.readers[flow]; left != 0; left &= left - 1) {
        uint64_t applied = stat_get(&flow__worker((uint32_t)__builtin_ctzll(left))->applied[flow]);
        if (applied < least) least = applied;
    }
    return least;
}

uint64_t flow__offset(void)
{
    uint64_t sum = 0;
    for (uint32_t i = 0; i < flows.count && !flows.loading; i++)
        sum += flow__applied(i);
    return sum;
}

void flow__lineage(struct lineage *out)
{
    *out = flows.lineage;
    if (flows.stream == 0) return;
    out->history = flows.history;
    out->stream = flows.stream;
    out->flows = flows.count;
    for (uint32_t i = 0; i < flows.count; i++)
        out->offset[i] = flow__applied(i);
}

void flow__changes(struct flow_changes *out)
{
    assert(flows.started);
    *out = (struct flow_changes){.slot = flows.slot_offset};
    if (flows.loading) return;
    out->at.stream = flows.stream;
    out->at.flows = flows.count;
    for (uint32_t i = 0; i < flows.count; i++) {
        out->at.offset[i] = flow__applied(i);
        for (uint32_t shard = 0; shard < node.shards; shard++) {
            uint64_t wide = stat_get(&flow__worker(shard)->wide[i]);
            if (wide > out->wide[i]) out->wide[i] = wide;
        }
    }
}

uint64_t flow_copies(bool *copying_out)
{
    *copying_out = flows.loading;
    return flows.resyncs[FLOW_REPAIR] + flows.resyncs[FLOW_FULL];
}

static void set_stream(uint64_t stream, uint64_t history, uint32_t count)
{
    assert((stream == 0) == (count == 0) && count <= SHARDS_MAX);
    flows.stream = stream;
    flows.history = history;
    flows.count = count;
    for (uint32_t i = 0; i < count; i++)
        flows.readers[i] = flow_layout_of(i, count, node.shards).readers;
}

/* Returns true if this node has become primary, and the lineage of its data does not record that
 * promotion yet. */
static bool is_new_term(void)
{
    const struct group_orders *o = &flows.orders;
    return o->role == GROUP_PRIMARY &&
           (flows.lineage.history != o->history || !topo_id_equal(flows.lineage.group, o->group));
}

void flow__place(const struct flow_position *at, bool loading)
{
    assert(workers_are_paused() && flows.started && !flows.leads);
    static const struct flow_position nowhere;
    if (at == NULL && flows.stream == 0 && flows.loading == loading && !is_new_term()) return;
    if (at != NULL || flows.orders.role == GROUP_PRIMARY) {
        flow__lineage_enter(at != NULL ? at->stream : 0);
        /* The data has diverged from its stream. Keep its origin in the lineage, but clear its
     * position. */
    } else {
        flows.lineage.stream = flows.lineage.flows = flows.lineage.epoch = 0;
        flows.lineage.history = flows.history;
    }
    if (at == NULL) at = &nowhere;
    bool other_stream = at->stream != flows.stream;
    if (other_stream) memset(flows.slot_offset, 0, sizeof flows.slot_offset);
    set_stream(at->stream, at->stream != 0 ? flows.orders.history : 0, (uint32_t)at->flows);
    flows.loading = loading;
    flows.unplaced = false;
    flows.unmarked &= at == &nowhere;
    for (uint32_t i = 0; i < SHARDS_MAX; i++)
        atomic_store(&flows.fsync_wanted[i], 0);
    for (uint32_t shard = 0; shard < node.shards; shard++) {
        struct flow_worker *fw = flow__worker(shard);
        memcpy(fw->applied, at->offset, sizeof fw->applied);
        memset(fw->durable, 0, sizeof fw->durable);
        if (other_stream) memset(fw->wide, 0, sizeof fw->wide);
        fw->fsync.lsn = 0;
    }
    flow__log_positions();
}

/* ---- writing markers to the WAL */

uint32_t flow__marker_offsets(uint32_t count, uint32_t log, uint32_t logs)
{
    uint32_t offsets = 0;
    for (uint32_t i = 0; i < count; i++)
        offsets += (flow_layout_of(i, count, logs).readers >> log & 1) != 0;
    return offsets;
}

/* Appends a position marker to the WAL. A marker without a stream always includes the lineage,
 * because otherwise it would be mistaken for a marker of an older release. */
static void append_marker(const struct flow_worker *fw, struct journal *log, bool with_lineage)
{
    assert_slow(!flows.unplaced || !flows.leads);
    struct { /* Not zeroed, because most of it is never written. */
        struct flow_marker m;
        uint8_t room_for_lineage[sizeof(struct lineage)];
    } out;
    struct flow_marker *m = &out.m;
    uint32_t count = 0;
    m->stream = flows.unplaced ? 0 : flows.stream;
    m->history = flows.history;
    m->flows = flows.unplaced ? 0 : flows.count;
    m->loading = flows.loading;
    for (uint32_t i = 0; i < m->flows; i++)
        if (flow__reads(fw, i)) m->offset[count++] = fw->applied[i];
    struct bytes arg =
        bytes_view(&out, offsetof(struct flow_marker, offset) + count * sizeof *m->offset);
    if (unlikely(with_lineage || m->stream == 0)) {
        struct lineage lineage;
        flow__lineage(&lineage);
        memcpy((uint8_t *)&out + arg.len, &lineage, lineage_bytes(&lineage).len);
        arg.len += lineage_bytes(&lineage).len;
    }
    journal_append(log, &(struct journal_head){.opcode = OP_TX, .slot = JOURNAL_SLOT_ALL}, &arg, 1);
}

static void log_position(struct flow_worker *fw, bool with_lineage)
{
    assert_slow(worker_is_held(fw->worker));
    struct journal *log = fw->worker->shard.journal;
    fw->moved = false;
    if (log != NULL) append_marker(fw, log, with_lineage);
}

void flow__log_position(struct flow_worker *fw)
{
    log_position(fw, false);
}

void flow__log_positions(void)
{
    assert(workers_are_paused());
    for (uint32_t shard = 0; shard < node.shards; shard++)
        log_position(flow__worker(shard), true);
}

/* Writes two position markers. The one in the checkpoint says whether the checkpoint is a
 * consistent copy. The one in the WAL after it assigns offsets to the checkpoint's keys. */
void flow_restate(struct worker *w, struct journal *checkpoint)
{
    assert(workers_are_paused());
    if (!flows.started) return;
    append_marker(flow__worker(w->index), checkpoint, true);
    flow__log_position(flow__worker(w->index));
}

/* ---- reading markers from the WAL */

bool flow_marks_copying(const struct journal_record *u)
{
    struct flow_marker m;
    if (u->engine != 0 || u->opcode != OP_TX || u->argc != 1 ||
        u->args[0].len < offsetof(struct flow_marker, offset))
        return false;
    memcpy(&m, u->args[0].data, offsetof(struct flow_marker, offset));
    return m.loading != 0;
}

static struct replay { /* The replay state of one shard. */
    struct flow_marker last;
    /* Bit mask of the flows (per-shard streams) in the last position marker that this shard
     * reads. */
    uint64_t reads;
    uint64_t loading; /* Bit mask of the WALs whose last position marker has `loading` set. */
    uint16_t logs;
    struct buf slots; /* Array of uint16_t: the slots changed since the last marker. */
    bool wide;        /* A change not confined to one slot was seen since the last marker. */
    /* Bit mask of the WALs that have changes after their last position marker. */
    uint64_t unmarked;
} replays[SHARDS_MAX];

static void enter_stream(struct replay *r, struct flow_worker *fw, const struct flow_marker *m)
{
    assert(m->flows > 0 && m->flows <= SHARDS_MAX);
    uint32_t shard = fw->worker->index;
    r->reads = 0;
    for (uint32_t i = 0; i < m->flows; i++)
        r->reads |= (flow_layout_of(i, m->flows, node.shards).readers >> shard & 1) << i;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (slot_shard((uint16_t)slot, node.shards) == shard) flows.slot_offset[slot] = 0;
    memset(fw->wide, 0, sizeof fw->wide);
    r->slots.len = 0;
    /* The changes before this marker are unknown, so assume that everything changed. */
    r->wide = true;
    flow__hold_keys(true);
}

static void read_marker(struct replay *r, struct flow_worker *fw, const struct journal_record *u)
{
    struct flow_marker m = {.stream = 0};
    memcpy(&m, u->args[0].data, u->args[0].len < sizeof m ? u->args[0].len : sizeof m);
    if (u->logs != r->logs) r->loading = 0;
    r->logs = u->logs;
    if (u->logs == node.shards && u->log != fw->worker->index) return;
    r->loading = (r->loading & ~(UINT64_C(1) << u->log)) | (uint64_t)(m.loading != 0) << u->log;
    if (u->logs != node.shards || m.loading != 0 || m.flows == 0 || m.flows > SHARDS_MAX) {
        r->last.stream = 0;
        return;
    }
    if (m.stream != r->last.stream) enter_stream(r, fw, &m);
    r->last = m;
    for (uint32_t i = 0, count = 0; i < m.flows; i++) {
        if (!(r->reads >> i & 1)) continue;
        fw->applied[i] = m.offset[count++];
        if (r->wide) fw->wide[i] = fw->applied[i];
    }
    for (size_t at = 0; at < r->slots.len; at += sizeof(uint16_t)) {
        uint16_t slot;
        memcpy(&slot, r->slots.data + at, sizeof slot);
        flows.slot_offset[slot] = fw->applied[slot_shard(slot, m.flows)];
    }
    r->slots.len = 0;
    r->wide = false;
}

void flow__on_replay(struct shard *s, const struct journal_record *u)
{
    assert(!flows.started);
    struct replay *r = &replays[s->index];
    r->unmarked |= UINT64_C(1) << u->log;
    if (u->engine == 0 && u->opcode == OP_TX && u->argc == 1) {
        r->unmarked &= ~(UINT64_C(1) << u->log);
        read_marker(r, flow__worker(s->index), u);
        flow__lineage_replay(s->index, u);
    } else if (u->txid != 0 || flow__is_wide(u->engine, u->opcode, u->slot)) {
        r->wide = true;
    } else if (r->last.stream != 0 && flows.slot_offset[u->slot] != FLOW_UNKNOWN) {
        flows.slot_offset[u->slot] = FLOW_UNKNOWN;
        buf_add(&r->slots, &u->slot, sizeof u->slot);
    }
}

void flow__recover(void)
{
    assert(workers_are_paused() && !flows.started && flows.stream == 0);
    const struct flow_marker *first = &replays[0].last;
    bool agree = first->stream != 0, unplaced = false;
    for (uint32_t shard = 0; shard < node.shards; shard++) {
        struct replay *r = &replays[shard];
        agree &= r->last.stream == first->stream;
        unplaced |= r->wide || r->slots.len > 0;
        flows.loading |= r->loading != 0;
        flows.unmarked |= r->unmarked != 0;
        if (r->wide) flow__worker(shard)->wide[0] = FLOW_UNKNOWN;
        buf_free(&r->slots);
        node.workers[shard]->shard.on_replay = NULL;
    }
    if (agree) set_stream(first->stream, first->history, first->flows);
    flows.unplaced = agree && unplaced;
    flow__lineage_recover();
    flows.started = true;
    /* That a repair has truncated the WAL is known only during this startup, so write it into the
     * WAL with the position. */
    if ((flows.lineage.flags & LINEAGE_CUT) != 0) flow__log_positions();
}
