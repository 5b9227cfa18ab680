/* node/replication/group/compare.c: compares a replica's keys with its primary's, all the time.
 *
 * Each shard of the primary walks its keys in short slices, and describes them in COMPARE messages.
 * It does so only when it has sent all of its flow, so a message describes the data at its own
 * position in the flow. The replica queues it among the records, and checks it when it gets there.
 * The messages have no offsets, and are in neither the backlog nor the WAL.
 *
 * A replica that differs sets its files aside, and asks for a repair of those slots. */
#include "cluster/topology/slotmap.h"
#include "node/admin/info.h"
#include "node/persistence/aside.h"
#include "node/replication/group/primary.h"
#include "node/replication/group/replica.h"
#include "node/replication/options.h"
#include "shard/base/log.h"
#include "shard/base/xxh3.h"
#include "shard/ds/hll.h"
#include "shard/types/str.h"
#include "shard/types/value.h"

#define SLICE_NS 200000u
#define SLICE_BYTES (32u << 10)
#define REST_FACTOR 100u     /* All comparisons of a primary together take 1 % of a core. */
#define NAME_BYTES_MAX 4096u /* A longer key is only counted. */
/* The digest of a larger value would hold up the shard, so its length is compared. */
#define VALUE_BYTES_MAX (1u << 20)
#define GATHER_MS 2000u       /* Further differences get this long to join a repair. */
#define REPAIR_REST_MS 10000u /* The pause after a repair. It doubles with each, up to two days. */
#define REPAIR_DOUBLINGS 14u

static uint32_t outline_of(const struct record *r)
{
    const int64_t words[] = {record_type(r), record_expire_ms(r)};
    return (uint32_t)xxh3(bytes_view(words, sizeof words));
}

/* The bytes of a HyperLogLog depend on each node's hll-sparse-max-bytes, but its registers do not. */
static uint64_t digest_of(const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    if (record_type(r) != VALUE_STRING || !hll_is_one(str_view(r, tmp))) return value_digest(r);
    uint8_t *registers = mem_zalloc(MEM_JOURNAL, HLL_REGISTERS);
    uint64_t digest = hll_merge(str_view(r, tmp), registers)
                          ? xxh3(bytes_view(registers, HLL_REGISTERS))
                          : value_digest(r);
    mem_free(MEM_JOURNAL, registers, HLL_REGISTERS);
    return digest;
}

static uint64_t measure(const struct record *r, enum flow_fact_kind kind)
{
    return kind == FACT_DIGEST ? digest_of(r) : kind == FACT_LENGTH ? value_len(r) : 0;
}

/* ---- The primary describes its keys. */

struct slice {
    struct buf facts;
    const struct flow_round *round;
};

static void describe_key(void *slice, struct record *r)
{
    struct slice *s = slice;
    struct bytes key = record_key(r);
    if (key.len > NAME_BYTES_MAX || s->facts.len > FLOW_BODY_MAX - 2 * NAME_BYTES_MAX) return;
    enum flow_fact_kind kind = record_is_cold(r)                   ? FACT_KEY
                               : value_bytes(r) <= VALUE_BYTES_MAX ? FACT_DIGEST
                               : record_type(r) <= VALUE_STREAM    ? FACT_LENGTH
                                                                   : FACT_KEY;
    const struct flow_fact f = {.kind = (uint8_t)kind,
                                .db = (uint8_t)s->round->db,
                                .slot = (uint16_t)(s->round->next_slot - 1),
                                .key_bytes = (uint32_t)key.len,
                                .outline = outline_of(r),
                                .value = measure(r, kind)};
    buf_add(&s->facts, &f, sizeof f);
    buf_add_bytes(&s->facts, key);
}

/* Describes the next slot that has keys, or else the end of the database. */
static void begin_slot(const struct keyspace *ks, struct flow_round *round, struct slice *s)
{
    uint8_t db = (uint8_t)round->db;
    uint32_t slot =
        round->next_slot < SLOT_COUNT ? db_next_slot(ks, db, round->next_slot) : SLOT_COUNT;
    round->is_in_slot = slot < SLOT_COUNT;
    const struct flow_fact f = {.kind = FACT_COUNT,
                                .db = db,
                                .slot = (uint16_t)slot,
                                .outline = round->next_slot,
                                .value =
                                    round->is_in_slot ? db_slot_count(ks, db, (uint16_t)slot) : 0};
    buf_add(&s->facts, &f, sizeof f);
    round->cursor = db_scan_from_slot((uint16_t)slot);
    round->next_slot = round->is_in_slot ? slot + 1 : 0;
    round->db += !round->is_in_slot;
}

static void step(const struct keyspace *ks, struct flow_round *round, struct slice *s)
{
    uint16_t slot = (uint16_t)(round->next_slot - 1);
    if (!round->is_in_slot || db_slot_count(ks, (uint8_t)round->db, slot) == 0) {
        begin_slot(ks, round, s);
        return;
    }
    round->cursor = db_scan(ks, (uint8_t)round->db, round->cursor, describe_key, s);
    round->is_in_slot = round->cursor != 0 && db_scan_slot(round->cursor) == slot;
}

void flow__compare_send(struct flow_worker *fw, struct flow_lane *lane)
{
    const struct shard *shard = &fw->worker->shard;
    const struct slotmap *map = fw->worker->map;
    struct flow_round *round = &lane->round;
    uint64_t interval_ns = replication_opts.compare_s * UINT64_C(1000000000);
    uint64_t now_ns = shard->reactor.mono_ns;
    bool hurries = replication_opts.compares_nonstop;
    assert(lane->sent == flow_primary.sources[shard->index].backlog.end && !lane->snapshot_due);
    if (interval_ns == 0 || map == NULL || map->level < LEVEL_0_3 || shard->tx.admitted) return;
    if (round->began_ns == 0) *round = (struct flow_round){.began_ns = now_ns, .db = DATABASES_MAX};
    if (round->db == DATABASES_MAX && (hurries || now_ns >= round->began_ns + interval_ns))
        *round = (struct flow_round){.began_ns = now_ns};
    if (round->db == DATABASES_MAX || (now_ns < round->rest_ns && !hurries)) return;
    struct slice s = {.facts.tag = MEM_JOURNAL, .round = round};
    uint64_t from_ns = clock_mono_ns(shard->reactor.clock), spent_ns = 0;
    while (round->db < DATABASES_MAX &&
           (hurries ? s.facts.len < FLOW_BODY_MAX / 2
                    : s.facts.len < SLICE_BYTES && spent_ns < SLICE_NS)) {
        step(shard->ks, round, &s);
        spent_ns = clock_mono_ns(shard->reactor.clock) - from_ns;
    }
    round->rest_ns = from_ns + spent_ns * REST_FACTOR * node.shards * flow_primary.feeds_count;
    if (s.facts.len > 0)
        flow_message_put(&lane->link->out, FLOW_COMPARE, false, buf_bytes(&s.facts));
    buf_free(&s.facts);
}

/* ---- The replica checks them, on the shards that have the slots. */

static _Atomic uint64_t differing[SLOT_COUNT / 64], found_slots, checked_keys;
static _Atomic uint64_t found_ms; /* When the oldest unrepaired difference was found, or 0. */
/* For each shard and flow, when a round last ended. */
static _Atomic uint64_t ended_ms[SHARDS_MAX][SHARDS_MAX];

static void note_difference(const struct flow_worker *fw, uint32_t slot)
{
    uint64_t bit = UINT64_C(1) << slot % 64, none = 0;
    found_slots += (atomic_fetch_or(&differing[slot / 64], bit) & bit) == 0;
    (void)atomic_compare_exchange_strong(&found_ms, &none, flow__now_ms(fw) | 1);
}

static void check_empty_slots(const struct flow_worker *fw, uint32_t flow,
                              const struct flow_fact *f)
{
    for (uint32_t slot = f->outline; slot < f->slot; slot++) {
        slot = db_next_slot(fw->worker->shard.ks, f->db, slot);
        if (slot < f->slot && slot_shard((uint16_t)slot, flows.count) == flow)
            note_difference(fw, slot);
    }
    if (f->slot == SLOT_COUNT && f->db == DATABASES_MAX - 1)
        ended_ms[fw->worker->index][flow] = flow__now_ms(fw) | 1;
}

static bool holds(const struct keyspace *ks, const struct flow_fact *f, struct bytes name)
{
    if (f->kind == FACT_COUNT) return db_slot_count(ks, f->db, f->slot) == f->value;
    const struct db_key key = {
        .name = name, .hash = hash_bytes(name), .slot = f->slot, .db = f->db};
    const struct record *r = db_peek(ks, &key);
    return r != NULL && outline_of(r) == f->outline &&
           (record_is_cold(r) || measure(r, f->kind) == f->value);
}

void flow__compare_check(struct flow_worker *fw, uint32_t flow, struct bytes facts)
{
    const struct shard *s = &fw->worker->shard;
    struct flow_fact f;
    struct bytes key;
    uint64_t keys = 0;
    while (flow_fact_take(&facts, &f, &key)) {
        if (f.kind == FACT_COUNT) check_empty_slots(fw, flow, &f);
        if (f.slot == SLOT_COUNT || slot_shard(f.slot, s->count) != s->index) continue;
        keys += f.kind != FACT_COUNT;
        if (!holds(s->ks, &f, key)) note_difference(fw, f.slot);
    }
    checked_keys += keys;
}

/* ---- Repairing the slots that differ, on worker 0. */

static struct {
    bool is_wanted;
    uint32_t count;
    uint64_t not_before_ms;
    struct aside_job aside;
} repair;

/* Appends the first slots that differ, and returns the number of all. */
static uint32_t name_slots(struct buf *out)
{
    uint32_t count = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT && found_ms != 0; slot++)
        if ((differing[slot / 64] >> slot % 64 & 1) && ++count <= 32)
            buf_addf(out, "%s%u", count > 1 ? " " : "", slot);
    buf_addf(out, "%s", count > 32 ? " ..." : "");
    return count;
}

void flow__compare_review(uint64_t now_ms)
{
    if (likely(found_ms == 0) || now_ms < found_ms + GATHER_MS || now_ms < repair.not_before_ms ||
        repair.is_wanted)
        return;
    struct buf slots = {.tag = MEM_CLUSTER};
    uint32_t count = name_slots(&slots);
    log_warning("flow",
                "this replica differs from its primary in %u{count} slots, which are copied again: "
                "%.*s{slots}",
                count, (int)slots.len, (const char *)slots.data);
    buf_free(&slots);
    repair.is_wanted = true;
    if (repair.aside.stage == ASIDE_DONE) repair.aside.stage = ASIDE_IDLE;
    repair.not_before_ms = now_ms + ((uint64_t)REPAIR_REST_MS << repair.count);
    repair.count += repair.count < REPAIR_DOUBLINGS;
    flow__replica_fail("some slots differ");
}

bool flow__compare_amend(struct flow_have *have)
{
    struct lineage lineage;
    if (!repair.is_wanted) return true;
    flow__lineage(&lineage);
    if (node.workers[0]->shard.journal != NULL &&
        !aside_advance(&repair.aside, ASIDE_DIFFERS, &lineage)) {
        /* If the files cannot be set aside, the replica goes on as it is until the next try. */
        repair.is_wanted = repair.aside.stage != ASIDE_IDLE;
        return !repair.is_wanted;
    }
    for (uint32_t i = 0; i < COUNT_OF(differing); i++)
        have->differ.bits[i] |= differing[i];
    return true;
}

void flow__compare_forget(const struct flow_slots *slots)
{
    assert(workers_are_paused());
    uint64_t left = 0;
    for (uint32_t i = 0; i < COUNT_OF(differing); i++) {
        differing[i] &= slots != NULL ? ~slots->bits[i] : 0;
        left |= differing[i];
    }
    if (left == 0) found_ms = 0;
    repair.is_wanted = false;
    if (slots == NULL) memset(ended_ms, 0, node.shards * sizeof *ended_ms);
}

void flow__compare_info(struct info_writer *w)
{
    struct buf slots = {.tag = MEM_CLUSTER};
    uint64_t oldest_ms = flows.count > 0 ? UINT64_MAX : 0;
    uint64_t now_ms = reactor_mono_ms(&worker_self()->shard.reactor);
    for (uint32_t flow = 0; flow < flows.count; flow++)
        EACH_SHARD (i, flows.readers[flow])
            if (ended_ms[i][flow] < oldest_ms) oldest_ms = ended_ms[i][flow];
    info_i64(w, "compare_age_seconds", oldest_ms == 0 ? -1 : (int64_t)(now_ms - oldest_ms) / 1000);
    info_u64(w, "compare_keys", checked_keys);
    info_u64(w, "compare_slots_found", found_slots);
    info_u64(w, "compare_slots_left", name_slots(&slots));
    buf_add_byte(&slots, '\0');
    info_str(w, "compare_slots", (const char *)slots.data);
    buf_free(&slots);
}
