/* node/data/replication/group/apply.c: applies the received flows (one replication stream per shard of
 * the primary) on a replica. A record group that affects one shard, which in a cluster is nearly
 * every group, is applied by that shard's thread in parallel with the others.
 *
 * A shard stops reading a flow at any other record group (a script over several slots, FLUSHALL, an
 * index definition). When all flows of that transaction have reached it, one of those threads holds
 * the affected shards. It keeps them for a slice of time, and applies whatever else their flows
 * contain meanwhile. So many replicated transactions share one hold and one transaction in the
 * local WALs. */
#include "engines/engines.h"
#include "engines/rules/rules.h"
#include "engines/search/loading.h"
#include "node/cluster/member/cluster.h"
#include "node/data/replication/group/replica.h"
#include "node/requests/dispatch/ask.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/hold.h"
#include "shard/base/log.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/steady.h"
#include "shard/db/cold.h"
#include "shard/db/reserved.h"
#include "shard/exec/engines.h"
#include "shard/journal/ship.h"

#define SLICE_NS 500000u /* Time limit for applying in one event-loop iteration. */
/* Record groups per batch. They are prefetched together, and the clock is read once per batch. */
#define BATCH_GROUPS 32u
#define BATCH_STRINGS 128u
#define QUEUE_BYTES (4u << 20)
#define BLOCK_COPIES 6u /* A buffer that doubles, the value, and its reservation in the WAL. */
#define NO_FLOW UINT32_MAX
/* While a shard waits for an offloaded value, it also starts reading the values for this many later
 * record groups. */
#define READ_AHEAD_GROUPS 1024u

/* A queue block that holds complete record groups. It counts its remaining readers, and the last
 * reader to finish frees it. */
struct flow_block {
    struct flow_block *_Atomic next;
    _Atomic uint32_t readers;
    enum flow_type type;
    /* For FLOW_RECORDS blocks: the offset of the first byte in the replication stream. */
    uint64_t offset;
    struct buf bytes;
};
/* One local shard's read position in one flow (the replication stream of one primary shard). */
struct reader {
    struct flow_block *block;
    size_t at;
    size_t prefetched; /* The offset in `block` up to which keys are prefetched. */
    /* The reader has stopped at `group`, a record group that can be applied only while several
     * shards are held. */
    bool stands;
    struct flow_group group;
    uint64_t written; /* The offset applied and handed to the WAL. Other workers use stat_get(). */
};
static struct applier { /* The apply state of one shard. */
    _Alignas(64) struct reader readers[SHARDS_MAX];
    uint32_t turn;
    /* The next slot to check while a repair deletes the old keys of its slots. */
    uint32_t drop_slot;
    uint64_t drop_cursor, freeing_since_ms;
    int64_t grown_at_wait;   /* db_grown_bytes() when it last waited for the other readers. */
    int64_t freed_at_divide; /* See is_dividing(). */
    /* The shards of the last multi-shard apply, if it used up its time slice. */
    uint64_t busy_shards;
    struct buf args; /* Scratch array of struct bytes. */
} appliers[SHARDS_MAX];

/* The transaction at which each replication stream has stopped. Other threads read this without
 * holding the shards, to decide whether holding them is worthwhile. */
static struct stop {
    /* Mask of the shards that have stopped at that transaction. */
    _Alignas(64) _Atomic uint64_t readers;
    _Atomic uint64_t txid;
} stops[SHARDS_MAX];

/* The number of readers that have not reached the end of their snapshot. */
static _Atomic uint32_t snapshots_left;
static atomic_bool damaged;
static _Atomic uint32_t large_block_flow = NO_FLOW;

/* ---- The queue of received blocks. */

static void add_block(struct flow_inlet *in, enum flow_type type, struct buf bytes)
{
    assert(in->layout.readers != 0 && (in->newest == NULL || in->newest->next == NULL));
    struct flow_block *b = mem_alloc(MEM_JOURNAL, sizeof *b);
    *b = (struct flow_block){.readers = (uint32_t)__builtin_popcountll(in->layout.readers),
                             .type = type,
                             .offset = in->received,
                             .bytes = bytes};
    if (type == FLOW_RECORDS) in->received += bytes.len;
    in->queued_bytes += sizeof *b + bytes.len;
    if (in->newest != NULL) in->newest->next = b;
    in->newest = b;
}

void flow__apply_queue(struct flow_inlet *in, enum flow_type type)
{
    assert(flow_replica.stage == REPLICA_STREAMS);
    assert(worker_is_self(node.workers[in->layout.flow % node.shards]));
    bool large = in->partial.len > FLOW_BODY_MAX;
    add_block(in, type, in->partial);
    buf_init(&in->partial, MEM_JOURNAL);
    /* The newest block of the queue is never freed, so add an empty block after a large one. */
    if (large) add_block(in, FLOW_RECORDS, in->partial);
    flow__wake(in->layout.readers & ~(UINT64_C(1) << worker_self()->index));
}

/* In a small process, the queues of all flows together get a sixteenth of the memory, and at most half of
 * what is left. A queue keeps its newest block, so it must have room for more than one. */
static uint64_t queue_bytes_max(void)
{
    uint64_t process = memory_budget.process_bytes;
    uint64_t part = min_u64(process / 16, headroom_gap() / 2) / (flows.count > 0 ? flows.count : 1);
    if (process == 0 || part > QUEUE_BYTES) return QUEUE_BYTES;
    return part > 2 * FLOW_BODY_MAX ? part : 2 * FLOW_BODY_MAX;
}

/* A block is received whole. Unless memory is plentiful, only one flow at a time takes one that exceeds
 * its queue. A flow that has stopped at a transaction needs the others to go on, so it has no turn. */
bool flow__may_receive(struct flow_worker *fw, uint32_t flow)
{
    const struct flow_inlet *in = &flow_replica.inlets[flow];
    uint64_t most = queue_bytes_max();
    uint32_t turn = large_block_flow;
    if (in->queued_bytes > most) return false;
    if (likely(in->partial.len <= most)) {
        if (turn == flow) (void)atomic_compare_exchange_strong(&large_block_flow, &turn, NO_FLOW);
        return true;
    }
    if (turn == flow || in->partial.len * BLOCK_COPIES * flows.count < headroom_left()) return true;
    if (stops[flow].readers == 0 && (turn == NO_FLOW || stops[turn].readers != 0) &&
        atomic_compare_exchange_strong(&large_block_flow, &turn, flow))
        return true;
    flow__retry(fw);
    return false;
}

static void leave_block(struct reader *r, uint32_t flow)
{
    struct flow_block *b = r->block;
    assert(b->readers > 0);
    r->block = b->next;
    r->at = r->prefetched = 0;
    if (atomic_fetch_sub(&b->readers, 1) > 1) return;
    assert(flow_replica.inlets[flow].queued_bytes >= sizeof *b + b->bytes.len);
    if (atomic_fetch_sub(&flow_replica.inlets[flow].queued_bytes, sizeof *b + b->bytes.len) >
        queue_bytes_max())
        flow__wake(UINT64_C(1) << flow % node.shards);
    buf_free(&b->bytes);
    mem_free(MEM_JOURNAL, b, sizeof *b);
}

/* Advances to the next block with unread data. Returns false if there is none. */
static bool has_records(struct reader *r, uint32_t flow)
{
    assert(r->at <= r->block->bytes.len);
    while (r->at == r->block->bytes.len) {
        if (r->block->next == NULL) return false;
        leave_block(r, flow);
        if (r->block->type == FLOW_SNAPSHOT_END && atomic_fetch_sub(&snapshots_left, 1) == 1)
            flow__ask_pause();
    }
    return true;
}

static bool scan(const struct reader *r, size_t at, uint32_t flow, struct flow_group *out)
{
    const struct buf *b = &r->block->bytes;
    return flow_group_scan(bytes_view(b->data + at, b->len - at), &flow_replica.inlets[flow].layout,
                           out);
}

/* ---- Applying single records. */

static COLD void damage(const char *what, const struct buf *detail)
{
    if (atomic_exchange(&damaged, true)) return;
    log_warning(
        "flow",
        "the primary's stream cannot be applied: %s{what} %.*s{reason}; a full sync follows", what,
        (int)detail->len, detail->len > 0 ? (const char *)detail->data : "");
    flow__diverge(true);
}

static void run_record(struct shard *s, const struct journal_record *u)
{
    assert_slow(flow__worker(s->index)->applying && worker_is_held(node.workers[s->index]));
    struct buf why = {.tag = MEM_CLUSTER};
    enum rc rc = shard_apply(s, u, &why);
    if (likely(rc == RC_OK)) return;
    damage(rc_text(rc), &why);
    buf_free(&why);
}

static void apply_record(struct shard *s, uint32_t flow, const struct journal_record_raw *raw)
{
    assert_slow(flow < flows.count);
    struct buf *args = &appliers[s->index].args;
    struct bytes rest = raw->args;
    args->len = 0;
    while (rest.len > 0 && journal_record_arg(&rest, (void *)buf_room(args, sizeof rest)))
        args->len += sizeof rest;
    struct journal_record u = {.args = (const void *)args->data,
                               .argc = (uint32_t)(args->len / sizeof rest),
                               .opcode = raw->opcode,
                               .slot = raw->slot,
                               .db = raw->db,
                               .engine = raw->engine,
                               .log = (uint16_t)flow,
                               .logs = (uint16_t)flows.count};
    if (unlikely(u.engine != 0 && u.slot == JOURNAL_SLOT_ALL)) {
        /* Every replication stream carries a copy of an engine definition. Each shard applies it
         * from just one stream, as if it were its own record. But the tag rules at the start of a
         * snapshot must precede its keys, whichever stream comes first. */
        bool begins_snapshot = u.engine == ENGINE_ID(rules) &&
                               appliers[s->index].readers[flow].block->type == FLOW_SNAPSHOT;
        if (s->index % flows.count != flow && !begins_snapshot) return;
        u.log = (uint16_t)s->index;
        u.logs = (uint16_t)s->count;
    }
    if (likely(rest.len == 0 && u.db < s->databases) ||
        (rest.len == 0 && u.db == RESERVED_DB &&
         (u.engine != 0 || (u.argc > 0 && key_is_reserved(u.db, u.args[0])))))
        run_record(s, &u);
    else if (rest.len == 0)
        damage("a database that this node lacks; raise `databases`", &(struct buf){.len = 0});
    else
        damage("a malformed record", &(struct buf){.len = 0});
}

/* Returns true if the snapshot of a repair (a resync of the slots that differ) already includes
 * this record's effect. */
static bool is_superseded(uint32_t flow, const struct journal_record_raw *u, uint64_t end)
{
    const struct flow_plan *plan = &flow_replica.plan;
    return unlikely(end <= plan->cut[flow]) && !flow__is_wide(u->engine, u->opcode, u->slot) &&
           flow_slots_has(&plan->slots, u->slot);
}

/* Applies this shard's records of the record group at its reader's position. The caller has called
 * shard_tx_begin(). */
static void apply_group(struct flow_worker *fw, uint32_t flow, const struct flow_group *g)
{
    struct shard *s = &fw->worker->shard;
    const struct reader *r = &appliers[s->index].readers[flow];
    const uint8_t *data = r->block->bytes.data + r->at;
    bool live = r->block->type == FLOW_RECORDS;
    uint64_t end = r->block->offset + r->at + g->bytes;
    struct journal_record_raw u = g->first;
    assert_slow(r->at + g->bytes <= r->block->bytes.len);
    for (size_t at = 0; at < g->bytes; at += u.bytes) {
        if (at > 0 && journal_record_decode(data + at, g->bytes - at, &u) != RC_OK) return;
        if (u.slot != JOURNAL_SLOT_ALL && slot_shard(u.slot, s->count) != s->index) continue;
        if (unlikely(u.opcode == OP_TX) && u.engine == 0 && u.args.len > 0 &&
            flow__take_receipt(s->index, flow, u.args))
            continue;
        if (live && is_superseded(flow, &u, end)) continue;
        if (likely(!g->is_undone)) apply_record(s, flow, &u);
        const struct journal_head head = {
            .opcode = u.opcode, .slot = u.slot, .engine = u.engine, .txid = g->txid};
        if (live) flow__note(fw, flow, &head, end);
    }
}

static void pass_group(struct flow_worker *fw, uint32_t flow, const struct flow_group *g)
{
    struct reader *r = &appliers[fw->worker->index].readers[flow];
    r->at += g->bytes;
    if (r->stands) stops[flow].readers &= ~shard_bit(fw->worker->index);
    r->stands = false;
    if (r->block->type != FLOW_RECORDS || unlikely(damaged)) return;
    assert(fw->applied[flow] + g->bytes == r->block->offset + r->at);
    stat_set(&fw->applied[flow], r->block->offset + r->at);
    stat_bump(&fw->groups, 1);
    fw->moved = true;
}

/* ---- Record groups that one shard applies alone. */

static bool is_for_all(const struct reader *r, const struct flow_group *g)
{
    return r->block->type == FLOW_RECORDS &&
           ((g->shards & (g->shards - 1)) != 0 || (g->flows & (g->flows - 1)) != 0);
}

/* True if the record group needs a batch of its own, even on a node with one shard. That holds for
 * a record about all slots: it may be a position marker of change capture, which must fall between
 * two transactions of the local WAL. */
static bool goes_alone(const struct flow_group *g)
{
    return g->first.slot == JOURNAL_SLOT_ALL && (g->first.engine != 0 || g->first.opcode != OP_TX);
}

/* A repair leaves out the records of its slots, but applies the ticks of change capture. So a marker
 * follows each tick, or a reader would take the WAL up to the next one for all of its changes. */
static void mark_if_copying(struct flow_worker *fw)
{
    if (!flows.loading) return;
    flow__log_position(fw);
    fw->moved = true;
}

static void stand(uint32_t shard, uint32_t flow, const struct flow_group *g)
{
    struct reader *r = &appliers[shard].readers[flow];
    assert_slow(!r->stands && is_for_all(r, g));
    r->stands = true;
    r->group = *g;
    atomic_store_explicit(&stops[flow].txid, g->txid, memory_order_relaxed);
    stops[flow].readers |= shard_bit(shard);
}

/* Prefetches the keys of a batch. They come in random order and cost two or three cache misses
 * each, which this overlaps. */
static void prefetch(const struct shard *s, const struct flow_group *groups, uint32_t count)
{
    struct db_key keys[BATCH_GROUPS];
    const struct table_bucket *bucket[BATCH_GROUPS];
    uint64_t hash[BATCH_GROUPS];
    uint32_t n = 0;
    for (uint32_t i = 0; i < count; i++) {
        const struct journal_record_raw *u = &groups[i].first;
        struct bytes args = u->args, name;
        if (flow__is_wide(u->engine, u->opcode, u->slot) || u->db >= s->databases ||
            slot_shard(u->slot, s->count) != s->index || !journal_record_arg(&args, &name))
            continue;
        keys[n] =
            (struct db_key){.name = name, .hash = hash_bytes(name), .slot = u->slot, .db = u->db};
        db_prefetch_slot(s->ks, &keys[n++]);
        __builtin_prefetch(&flows.slot_offset[u->slot], 1);
    }
    for (uint32_t i = 0; i < n; i++) {
        bucket[i] = db_prefetch_bucket(s->ks, &keys[i]);
        hash[i] = keys[i].hash;
        db_prefetch_counters(s->ks, &keys[i]);
    }
    db_prefetch_records(bucket, hash, n);
}

/* Starts reading the offloaded values that a record group needs. Returns true if there are none. */
static bool fetch_values(struct shard *s, const uint8_t *data, const struct flow_group *g,
                         bool is_next)
{
    struct journal_record_raw u;
    bool resident = true;
    for (size_t at = 0; at < g->bytes && (g->shards >> s->index & 1); at += u.bytes) {
        if (journal_record_decode(data + at, g->bytes - at, &u) != RC_OK) break;
        resident &= shard_prefetch_for(s, &u, is_next);
    }
    return resident;
}

static void read_ahead(struct shard *s, struct reader r, uint32_t flow)
{
    struct flow_group g;
    for (uint32_t n = 0; n < READ_AHEAD_GROUPS && r.block != NULL; n++) {
        if (r.at == r.block->bytes.len || r.block->type == FLOW_COMPARE) {
            r = (struct reader){.block = r.block->next};
            continue;
        }
        if (!scan(&r, r.at, flow, &g)) return;
        (void)fetch_values(s, r.block->bytes.data + r.at, &g, false);
        r.at += g.bytes;
    }
}

/* Returns how many of the reader's next record groups can be applied without blocking on the disk.
 * If that is none, the shard serves other work and tries again soon. */
static uint32_t count_resident(struct flow_worker *fw, uint32_t flow,
                               const struct flow_group *groups, uint32_t count)
{
    struct shard *s = &fw->worker->shard;
    const struct reader *r = &appliers[s->index].readers[flow];
    uint32_t n = 0;
    for (size_t at = r->at;
         n < count && fetch_values(s, r->block->bytes.data + at, &groups[n], true);)
        at += groups[n++].bytes;
    if (n > 0) return n;
    read_ahead(s, *r, flow);
    flow__retry(fw);
    return 0;
}

static bool load_strings(struct shard *s, struct reader *r)
{
    assert(r->block->type == FLOW_SNAPSHOT && flows.loading);
    const struct buf *b = &r->block->bytes;
    shard_tx_begin(s, 0, 0);
    size_t done = shard_load_strings(s, bytes_view(b->data + r->at, b->len - r->at), BATCH_STRINGS);
    shard_tx_end(s);
    r->at += done;
    return done > 0;
}

static void apply_alone(struct flow_worker *fw, uint32_t flow, const struct flow_group *g)
{
    uint32_t shard = fw->worker->index;
    bool is_transaction =
        g->first.bytes < g->bytes && appliers[shard].readers[flow].block->type == FLOW_RECORDS;
    if (is_transaction) ask_replay_begins(shard_bit(shard));
    if (g->shards >> shard & 1) apply_group(fw, flow, g);
    if (is_transaction) ask_replay_ends(shard_bit(shard));
    pass_group(fw, flow, g);
}

/* A session that drains has little time, and a promotion would lose what it has not applied. So it
 * waits only where the process would end. */
static bool awaits_freeing(const struct shard *s)
{
    if (flow_replica.stage == REPLICA_DRAINS) return headroom_is_gone();
    if (unlikely(search_owes_memory())) return true;
    return shard_awaits_freeing(s, &appliers[s->index].freeing_since_ms);
}

/* A primary with one shard logs no alignments (align.c). So each time that a shard has grown, it lets the
 * other readers of that flow reach it. */
static bool waits_for_other_readers(struct flow_worker *fw)
{
    const struct shard *s = &fw->worker->shard;
    struct applier *a = &appliers[s->index];
    if (likely(flows.count > 1) || flow__step_bytes() == 0) return false;
    int64_t grown = db_grown_bytes(s->ks);
    if (grown < a->grown_at_wait) a->grown_at_wait = grown;
    if (grown - a->grown_at_wait < flow__step_bytes()) return false;
    for (uint32_t i = 0; i < node.shards; i++) {
        if (stat_get(&flow__worker(i)->applied[0]) >= fw->applied[0]) continue;
        flow__retry(fw);
        return true;
    }
    a->grown_at_wait = grown;
    return false;
}

/* Applies one batch from a replication stream. Returns false if there was nothing to do. The batch
 * is a single record group in the local WAL, so shard_apply() never returns RC_AGAIN for it. */
static bool apply_batch(struct flow_worker *fw, uint32_t flow)
{
    struct shard *s = &fw->worker->shard;
    struct reader *r = &appliers[s->index].readers[flow];
    struct flow_group groups[BATCH_GROUPS];
    uint32_t count = 0;
    assert(appliers[s->index].drop_slot == SLOT_COUNT);
    if (!flow__reads(fw, flow) || r->stands || !has_records(r, flow)) return false;
    if (r->block->type == FLOW_RECORDS && waits_for_other_readers(fw)) return false;
    if (r->block->type == FLOW_SNAPSHOT && load_strings(s, r)) return true;
    if (unlikely(r->block->type == FLOW_COMPARE)) {
        flow__compare_check(fw, flow, buf_bytes(&r->block->bytes));
        r->at = r->block->bytes.len;
        return true;
    }
    for (size_t at = r->at; count < BATCH_GROUPS && at < r->block->bytes.len; count++) {
        if (!scan(r, at, flow, &groups[count])) {
            damage("a malformed record", &(struct buf){.len = 0});
            return false;
        }
        if (is_for_all(r, &groups[count])) break;
        if (count > 0 && (goes_alone(&groups[count]) || goes_alone(&groups[0]))) break;
        at += groups[count].bytes;
    }
    if (count == 0) {
        stand(s->index, flow, &groups[0]);
        return false;
    }
    if (r->block->type == FLOW_RECORDS && count > 1) prefetch(s, groups, count);
    if (unlikely(db_tier(s->ks) != NULL)) count = count_resident(fw, flow, groups, count);
    if (count == 0) return false;
    shard_tx_begin(s, 0, 0);
    int64_t grown_max = db_grown_bytes(s->ks) + DB_KEEP_UP_BYTES;
    for (uint32_t i = 0; i < count && db_grown_bytes(s->ks) < grown_max && !awaits_freeing(s); i++)
        apply_alone(fw, flow, &groups[i]);
    shard_tx_end(s);
    if (goes_alone(&groups[0])) mark_if_copying(fw);
    return true;
}

#define DROP_BYTES (256u << 10) /* With long names, a bucket takes several steps. */

static void collect_key(void *names, struct record *r)
{
    struct bytes key = record_key(r);
    uint8_t length[10];
    if (((struct buf *)names)->len >= DROP_BYTES) return;
    buf_add(names, length, (size_t)(varint_put(length, key.len) - length));
    buf_add_bytes(names, key);
}

/* Deletes the keys in one hash bucket of a slot that is being copied again from the primary.
 * Returns false once all those slots are empty. */
static bool drop_keys(struct shard *s)
{
    struct applier *a = &appliers[s->index];
    while (a->drop_slot < SLOT_COUNT && (!flow_slots_has(&flow_replica.plan.slots, a->drop_slot) ||
                                         cluster_slot_keys(s, (uint16_t)a->drop_slot) == 0))
        a->drop_slot++;
    if (a->drop_slot == SLOT_COUNT) return false;
    assert(flows.loading && flow_replica.plan.kind == FLOW_REPAIR);
    uint16_t slot = (uint16_t)a->drop_slot;
    struct buf names = {.tag = MEM_CLUSTER};
    if (db_scan_slot(a->drop_cursor) != slot) a->drop_cursor = db_scan_from_slot(slot);
    uint8_t db = 0;
    while (db_slot_count(s->ks, db, slot) == 0)
        db++;
    uint64_t next = db_scan(s->ks, db, a->drop_cursor, collect_key, &names);
    if (names.len < DROP_BYTES) a->drop_cursor = next;
    const struct journal_record_raw del = {
        .opcode = OP_DEL, .slot = slot, .db = db, .args = buf_bytes(&names)};
    shard_tx_begin(s, 0, 0);
    if (names.len > 0) apply_record(s, slot_shard(slot, flows.count), &del);
    shard_tx_end(s);
    buf_free(&names);
    return true;
}

static bool apply_some(struct flow_worker *fw)
{
    struct applier *a = &appliers[fw->worker->index];
    if (drop_keys(&fw->worker->shard)) return true;
    for (uint32_t i = 0; i < flows.count; i++) {
        if (apply_batch(fw, a->turn % flows.count)) return true;
        a->turn++;
    }
    return false;
}

static bool is_keeping_up(const struct shard *s)
{
    return !key_locks_any(&s->locks) && !db_is_behind(s->ks) && !awaits_freeing(s) &&
           (s->journal == NULL || !journal_behind(s->journal));
}

static bool may_apply(struct flow_worker *fw)
{
    assert(!fw->applying);
    struct shard *s = &fw->worker->shard;
    if (damaged) return false;
    if (atomic_load(&node.shared.refusing) != 0) {
        flow__replica_fail("this node's WAL cannot be written");
        return false;
    }
    bool may = is_keeping_up(s) && (flow_replica.stage == REPLICA_DRAINS ||
                                    !ask_holds_replay(flows.orders.mode != TOPO_ASYNC));
    if (!may) flow__retry(fw);
    return may;
}

/* ---- Record groups that are applied while their shards are held. */

struct held {
    /* Masks of the held shards, and of the further shards that their pending transactions need. */
    uint64_t shards, wanted;
    uint64_t txid;    /* The id of the transaction in the local WALs. */
    bool has_begun;   /* The transaction in the local WALs is open. */
    int64_t data_max; /* The value of mem_thread_data_bytes() at which it ends. */
    bool is_over;     /* No more records may be added to the local transaction. */
    bool divides;     /* All later records get later timestamps. */
};

static uint64_t readers_of(uint64_t of_flows)
{
    uint64_t shards = 0;
    EACH_SHARD (i, of_flows)
        shards |= flows.readers[i];
    return shards;
}

/* True if all replication streams that are part of this transaction have stopped at it. */
static bool is_whole(const struct flow_group *g)
{
    EACH_SHARD (i, g->flows)
        if (stops[i].readers != flows.readers[i] || stops[i].txid != g->txid) return false;
    return true;
}

static void begin_held(struct held *h)
{
    if (h->has_begun) return;
    h->has_begun = true;
    h->data_max = mem_thread_data_bytes() + DB_KEEP_UP_BYTES;
    bool several = (h->shards & (h->shards - 1)) != 0;
    EACH_SHARD (i, h->shards) {
        flow__worker(i)->applying = true;
        shard_tx_begin(&node.workers[i]->shard, several ? h->txid : 0, several ? h->shards : 0);
    }
}

static int64_t freed_bytes(uint32_t shard)
{
    const struct keyspace *ks = node.workers[shard]->shard.ks;
    return db_grown_bytes(ks) - (int64_t)db_data_bytes(ks);
}

/* A start replays the local WALs in the order of their timestamps (pace.c). So these must show an alignment
 * (align.c), however fast the replica has caught up. */
static bool is_dividing(uint64_t shards)
{
    EACH_SHARD (i, shards == shards_all() && flow__step_bytes() > 0 ? shards : 0)
        if (freed_bytes(i) - appliers[i].freed_at_divide >= flow__step_bytes() / 2) return true;
    return false;
}

static void divide(void)
{
    int64_t now_us = steady_stamp_now();
    for (uint32_t i = 0; i < node.shards; i++) {
        struct journal *j = node.workers[i]->shard.journal;
        appliers[i].freed_at_divide = freed_bytes(i);
        if (j != NULL) journal_divide(j, now_us);
    }
}

static void end_held(const struct held *h)
{
    EACH_SHARD (i, h->has_begun ? h->shards : 0) {
        shard_tx_end(&node.workers[i]->shard);
        flow__worker(i)->applying = false;
        mark_if_copying(flow__worker(i));
    }
    if (h->divides) divide();
    (void)slab_use(worker_self()->shard.slab);
}

/* Neither offloading nor freeing can run while the shards are held. */
static bool must_rest(struct held *h, const struct shard *s)
{
    return h->is_over |= awaits_freeing(s) || (db_tier(s->ks) != NULL && h->has_begun &&
                                               mem_thread_data_bytes() > h->data_max);
}

static void prefetch_ahead(const struct shard *s, struct reader *r, uint32_t flow)
{
    struct flow_group groups[BATCH_GROUPS];
    uint32_t count = 0;
    for (r->prefetched = r->at; count < BATCH_GROUPS && r->prefetched < r->block->bytes.len &&
                                scan(r, r->prefetched, flow, &groups[count]);)
        r->prefetched += groups[count++].bytes;
    prefetch(s, groups, count);
}

/* Applies a held shard's record groups from one replication stream, up to one batch or until a
 * multi-shard transaction stops it. Anything unusual is left to the shard's own thread. Returns
 * true if the reader has advanced. */
static bool advance_held(struct held *h, uint32_t shard, uint32_t flow)
{
    struct flow_worker *fw = flow__worker(shard);
    struct shard *s = &fw->worker->shard;
    struct reader *r = &appliers[shard].readers[flow];
    struct flow_group g;
    uint32_t count = 0;
    assert_slow(worker_is_held(fw->worker));
    if (appliers[shard].drop_slot != SLOT_COUNT) return false;
    for (; count < BATCH_GROUPS && !r->stands && has_records(r, flow); count++) {
        if (r->block->type != FLOW_RECORDS || !scan(r, r->at, flow, &g)) break;
        if (r->at >= r->prefetched) prefetch_ahead(s, r, flow);
        if (is_for_all(r, &g)) {
            stand(shard, flow, &g);
            return true;
        }
        if (goes_alone(&g) || must_rest(h, s)) break;
        if (db_tier(s->ks) != NULL && !fetch_values(s, r->block->bytes.data + r->at, &g, true))
            break;
        begin_held(h);
        (void)slab_use(s->slab);
        apply_alone(fw, flow, &g);
    }
    return count > 0;
}

static void apply_parts(struct flow_worker *fw, uint64_t of_flows)
{
    (void)slab_use(fw->worker->shard.slab);
    EACH_SHARD (i, of_flows) {
        const struct reader *r = &appliers[fw->worker->index].readers[i];
        if (!flow__reads(fw, i)) continue;
        assert(r->stands);
        apply_group(fw, i, &r->group);
        pass_group(fw, i, &r->group);
    }
}

/* Applies the multi-shard transaction at which a replication stream has stopped, if possible.
 * Returns true if it did. */
static bool apply_whole(struct held *h, uint32_t flow)
{
    const struct reader *first = &appliers[__builtin_ctzll(flows.readers[flow])].readers[flow];
    if (!first->stands || !is_whole(&first->group)) return false;
    uint64_t of_flows = first->group.flows, shards = readers_of(of_flows);
    bool is_alone = false;
    h->wanted |= shards;
    if ((shards & ~h->shards) != 0) return false;
    EACH_SHARD (i, of_flows)
        is_alone |= goes_alone(&appliers[__builtin_ctzll(flows.readers[i])].readers[i].group);
    h->is_over = is_alone;
    if (is_alone && h->has_begun) return false;
    begin_held(h);
    ask_replay_begins(shards);
    EACH_SHARD (shard, shards)
        apply_parts(flow__worker(shard), of_flows);
    ask_replay_ends(shards);
    h->divides = is_dividing(shards);
    h->is_over |= h->divides;
    return true;
}

/* Advances each replication stream of the held shards by one step. Returns false if none has
 * advanced. */
static bool step_held(struct held *h)
{
    bool moved = false;
    for (uint32_t i = 0; i < flows.count && !h->is_over && !damaged; i++) {
        if ((flows.readers[i] & ~h->shards) != 0) continue;
        EACH_SHARD (shard, flows.readers[i])
            moved |= advance_held(h, shard, i);
        if (!must_rest(h, &node.workers[__builtin_ctzll(h->shards)]->shard))
            moved |= apply_whole(h, i);
    }
    return moved;
}

/* Applies records on the held shards. Returns true if the time slice ran out before the work was
 * done. */
static bool apply_held(struct held *h, const struct clock *clock, uint64_t until_ns)
{
    EACH_SHARD (i, h->shards)
        if (!is_keeping_up(&node.workers[i]->shard)) return false;
    for (uint32_t steps = 1; step_held(h); steps++)
        if (steps % 8 == 0 && clock_mono_ns(clock) >= until_ns) return true;
    return false;
}

/* Holds those shards and applies their records, taking more shards as transactions turn out to need
 * them. The shards' own threads then send the acknowledgements, and continue with what is left. */
static void hold_and_apply(struct flow_worker *fw, uint64_t shards)
{
    struct worker *w = fw->worker;
    struct applier *a = &appliers[w->index];
    uint64_t until_ns = clock_mono_ns(w->shard.reactor.clock) + SLICE_NS;
    struct held h = {.wanted = shards | a->busy_shards};
    bool is_busy = false;
    while (!is_busy && h.wanted != h.shards) {
        h = (struct held){.shards = h.wanted, .wanted = h.wanted, .txid = node_txid(w)};
        if (hold_begin_soon(w, h.shards) != HOLD_TAKEN) break;
        /* Worker 0 may have ended the replication session while this thread waited for the
         * shards. */
        if (flow_replica.stage >= REPLICA_STREAMS)
            is_busy = apply_held(&h, w->shard.reactor.clock, until_ns);
        end_held(&h);
        hold_end(w);
    }
    borrow__give_back(w);
    a->busy_shards = is_busy ? h.shards : 0;
    flow__wake(h.has_begun ? h.shards : h.shards & ~shard_bit(w->index));
    if (!h.has_begun) flow__retry(fw);
}

/* Applies a multi-shard transaction once all its replication streams have stopped at it; the last
 * thread to stop sees that. If all streams have stopped, but at different transactions, it asks
 * worker 0 to pause the workers and check for a circular wait. */
static void look_at_stops(struct flow_worker *fw)
{
    uint64_t shards = 0;
    bool is_stuck = false;
    for (uint32_t i = 0; i < flows.count; i++) {
        const struct reader *r = &appliers[fw->worker->index].readers[i];
        if (!flow__reads(fw, i) || !r->stands) continue;
        if (is_whole(&r->group)) shards |= readers_of(r->group.flows);
        is_stuck = true;
    }
    for (uint32_t i = 0; is_stuck && i < flows.count; i++)
        is_stuck = stops[i].readers == flows.readers[i];
    if (shards != 0)
        hold_and_apply(fw, shards);
    else if (is_stuck)
        flow__ask_pause();
}

void flow__apply_iteration(struct flow_worker *fw)
{
    assert(worker_is_self(fw->worker) && flow_replica.stage >= REPLICA_STREAMS && !flows.leads);
    struct shard *s = &fw->worker->shard;
    if (!may_apply(fw)) return;
    uint64_t until_ns = clock_mono_ns(s->reactor.clock) + SLICE_NS;
    bool more = true;
    worker_runs_for_nobody(fw->worker);
    appliers[s->index].turn++;
    fw->applying = true;
    do
        more = apply_some(fw) && !damaged;
    while (more && is_keeping_up(s) && clock_mono_ns(s->reactor.clock) < until_ns);
    fw->applying = false;
    if (more || shard_has_ready(s)) flow__wake(UINT64_C(1) << s->index);
    if (!damaged) look_at_stops(fw);
}

bool flow__apply_publish(struct flow_worker *fw)
{
    bool moved = false;
    for (uint32_t i = 0; i < flows.count; i++) {
        struct reader *r = &appliers[fw->worker->index].readers[i];
        assert(r->written <= fw->applied[i]);
        moved |= r->written != fw->applied[i];
        stat_set(&r->written, fw->applied[i]);
    }
    return moved;
}

struct flow_ack flow__apply_ack(uint32_t flow)
{
    assert(!flows.loading && flow < flows.count);
    struct flow_ack ack = {UINT64_MAX, UINT64_MAX, worker_self()->shard.journal != NULL};
    for (uint64_t left = flows.readers[flow]; left != 0; left &= left - 1) {
        uint32_t shard = (uint32_t)__builtin_ctzll(left);
        uint64_t durable = stat_get(&flow__worker(shard)->durable[flow]);
        uint64_t written = stat_get(&appliers[shard].readers[flow].written);
        if (written < ack.applied) ack.applied = written;
        if (durable < ack.durable) ack.durable = durable;
    }
    if (ack.durable > ack.applied) ack.durable = ack.applied;
    return ack;
}

/* ---- What worker 0 does while the other workers are paused. */

void flow__apply_paused(struct worker *w)
{
    assert(workers_are_paused());
    uint64_t standing = 0, awaited = 0;
    struct held h = {.shards = shards_all(), .txid = node_txid(w)};
    if (flow_replica.stage < REPLICA_STREAMS || damaged) return;
    for (uint32_t i = 0; i < flows.count && !h.is_over; i++)
        (void)apply_whole(&h, i);
    end_held(&h);
    for (uint32_t i = 0; i < flows.count && !h.has_begun; i++) {
        if (stops[i].readers != flows.readers[i]) continue;
        standing |= shard_bit(i);
        awaited |= appliers[__builtin_ctzll(flows.readers[i])].readers[i].group.flows;
    }
    /* Transactions hold their shards on the primary, so all replication streams list them in the
     * same order. A circular wait therefore means that the stream is damaged. */
    if (standing != 0 && awaited == standing)
        damage("transactions that wait for each other", &(struct buf){.len = 0});
}

static void clear_shard(struct flow_worker *fw)
{
    struct shard *s = &fw->worker->shard;
    (void)slab_use(s->slab);
    engines_clear(s);
    run_record(s, &(struct journal_record){.opcode = OP_FLUSHALL,
                                           .slot = JOURNAL_SLOT_ALL,
                                           .log = (uint16_t)s->index,
                                           .logs = (uint16_t)s->count});
    rules_divide(s);
    if (s->index == 0)
        run_record(s, &(struct journal_record){.opcode = OP_FUNCTION_FLUSH, .logs = 1});
    memcpy(fw->wide, flow_replica.plan.cut, sizeof fw->wide);
}

void flow__apply_clear(struct worker *w)
{
    assert(workers_are_paused());
    struct held h = {.shards = shards_all(), .txid = node_txid(w)};
    /* A full sync may begin right after the start, before anything else has set this. */
    if (w->map != NULL && w->map->level >= LEVEL_0_3) rules_state.may_log = true;
    begin_held(&h);
    EACH_SHARD (i, h.shards)
        clear_shard(flow__worker(i));
    end_held(&h);
}

void flow__apply_report_loading(bool on)
{
    assert(workers_are_paused());
    for (uint32_t i = 0; i < node.shards; i++) {
        struct shard *s = &node.workers[i]->shard;
        struct slab *own = slab_use(s->slab);
        search_set_loading(s, on);
        (void)slab_use(own);
    }
}

void flow__apply_begin(struct worker *w)
{
    assert(flow_replica.stage == REPLICA_PLANNED && appliers[0].readers[0].block == NULL);
    const struct flow_plan *plan = &flow_replica.plan;
    flow__place(&plan->start, plan->kind != FLOW_CONTINUE);
    flow__tap_shards();
    damaged = false;
    snapshots_left = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (flow_slots_has(&plan->slots, slot))
            flows.slot_offset[slot] = plan->cut[slot_shard((uint16_t)slot, flows.count)];
    for (uint32_t shard = 0; shard < node.shards; shard++)
        appliers[shard] = (struct applier){.drop_slot = plan->kind == FLOW_REPAIR ? 0 : SLOT_COUNT,
                                           .args.tag = MEM_CLUSTER};
    for (uint32_t i = 0; i < flows.count; i++) {
        struct flow_inlet *in = &flow_replica.inlets[i];
        in->layout = flow_layout_of(i, flows.count, node.shards);
        in->newest = NULL;
        stops[i].readers = 0;
        add_block(in, FLOW_RECORDS, (struct buf){.tag = MEM_JOURNAL});
        snapshots_left += in->newest->readers;
        for (uint64_t left = in->layout.readers; left != 0; left &= left - 1)
            appliers[__builtin_ctzll(left)].readers[i] =
                (struct reader){.block = in->newest, .written = plan->start.offset[i]};
    }
    if (plan->kind != FLOW_FULL) return;
    flow__apply_clear(w);
    flow__apply_report_loading(true);
}

bool flow__apply_loaded(void)
{
    assert(flow_replica.stage >= REPLICA_STREAMS);
    return snapshots_left == 0 && !damaged;
}

bool flow__apply_drained(void)
{
    assert(workers_are_paused() && flow_replica.stage == REPLICA_DRAINS);
    if (damaged || atomic_load(&node.shared.refusing) != 0) return true;
    for (uint32_t shard = 0; shard < node.shards; shard++)
        for (uint32_t i = 0; i < flows.count; i++) {
            const struct reader *r = &appliers[shard].readers[i];
            if (r->block == NULL) continue;
            if (r->stands ? is_whole(&r->group)
                          : r->at < r->block->bytes.len || r->block->next != NULL)
                return false;
        }
    return true;
}

void flow__apply_end(void)
{
    assert(workers_are_paused());
    large_block_flow = NO_FLOW;
    for (uint32_t shard = 0; shard < node.shards; shard++) {
        for (uint32_t i = 0; i < flows.count; i++)
            while (appliers[shard].readers[i].block != NULL)
                leave_block(&appliers[shard].readers[i], i);
        buf_free(&appliers[shard].args);
    }
    if (flows.loading) flow__apply_report_loading(false);
}
