/* node/data/replication/group/facts.c: describes keys, and checks such facts (see facts.h). A small slot
 * is described by one sum, a larger one key by key, and a large value part by part. */
#include "node/data/replication/group/facts.h"

#include "node/core/worker.h"
#include "node/data/replication/group/wire.h"
#include "node/data/replication/options.h"
#include "node/operator/admin/info.h"
#include "shard/base/xxh3.h"
#include "shard/db/reserved.h"
#include "shard/ds/hll.h"
#include "shard/types/str.h"

#define SLICE_NS 200000u
#define SLICE_BYTES (32u << 10)
#define NAME_BYTES_MAX 4096u        /* In a slot without a sum, a longer key is only counted. */
#define WHOLE_BYTES_MAX (64u << 10) /* A larger value is described in parts. */
/* A slot has a sum if its keys weigh at most this much, and none is large. Each weighs its bytes
 * and KEY_WEIGHT. */
#define SUM_WEIGHT_MAX (256u << 10)
#define KEY_WEIGHT 128u
/* A value that grows faster than it is described is left after one part for so many of its bytes. */
#define BYTES_PER_PART_MIN 128u

static _Atomic uint64_t spent_ns;

static uint32_t outline_of(const struct record *r)
{
    const int64_t words[] = {record_type(r), record_expire_ms(r)};
    return (uint32_t)xxh3(bytes_view(words, sizeof words));
}

static bool is_hll(const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    return record_type(r) == VALUE_STRING && hll_is_one(str_view(r, tmp));
}

/* The bytes of a HyperLogLog depend on each node's hll-sparse-max-bytes, but its registers do not. */
static uint64_t digest_of(const struct record *r)
{
    char tmp[NUM_I64_TEXT_MAX];
    if (!is_hll(r)) return value_digest(r);
    uint8_t *registers = mem_zalloc(MEM_JOURNAL, HLL_REGISTERS);
    uint64_t digest = hll_merge(str_view(r, tmp), registers)
                          ? xxh3(bytes_view(registers, HLL_REGISTERS))
                          : value_digest(r);
    mem_free(MEM_JOURNAL, registers, HLL_REGISTERS);
    return digest;
}

static bool is_large(const struct record *r)
{
    return !record_is_cold(r) && value_bytes(r) > WHOLE_BYTES_MAX &&
           (record_is_full(r) || record_type(r) == VALUE_STRING);
}

struct sum {
    uint64_t values, weight, weight_max;
    uint32_t outlines;
    bool lacks_values; /* Some value is offloaded, or the slot is too heavy. */
};

static void add_to_sum(void *sum, struct record *r)
{
    struct sum *s = sum;
    uint64_t words[] = {xxh3(record_key(r)), outline_of(r)};
    s->outlines += (uint32_t)xxh3(bytes_view(words, sizeof words));
    s->lacks_values |= record_is_cold(r);
    if (s->lacks_values) return;
    s->weight += KEY_WEIGHT + value_bytes(r) + (is_hll(r) ? HLL_REGISTERS : 0) +
                 (is_large(r) ? SUM_WEIGHT_MAX : 0);
    s->lacks_values = s->weight > s->weight_max;
    if (s->lacks_values) return;
    words[1] = digest_of(r);
    s->values += xxh3(bytes_view(words, sizeof words));
}

/* ---- Describing keys. */

struct slice {
    const struct keyspace *ks;
    struct facts_round *round;
    struct buf *out;
    bool by_key;
    const struct record *large; /* The next large value at the cursor, with the hash of its key. */
    uint64_t large_hash;
};

static void put(struct slice *s, struct flow_fact f, struct bytes key)
{
    f.db = (uint8_t)s->round->db;
    f.slot = (uint16_t)(s->round->next_slot - 1);
    f.key_bytes = (uint32_t)key.len;
    buf_add(s->out, &f, sizeof f);
    buf_add_bytes(s->out, key);
}

static void describe_key(void *slice, struct record *r)
{
    struct slice *s = slice;
    struct bytes key = record_key(r);
    if (key.len > NAME_BYTES_MAX || s->out->len > FLOW_BODY_MAX - 2 * NAME_BYTES_MAX) return;
    bool is_whole = !record_is_cold(r) && !is_large(r);
    s->round->is_in_large |= is_large(r);
    put(s,
        (struct flow_fact){.kind = is_whole ? FACT_DIGEST : FACT_KEY,
                           .outline = outline_of(r),
                           .value = is_whole ? digest_of(r) : 0},
        key);
}

static void find_large(void *slice, struct record *r)
{
    struct slice *s = slice;
    if (!is_large(r) || record_key(r).len > NAME_BYTES_MAX) return;
    uint64_t hash = xxh3(record_key(r)) >> 1;
    if (hash < s->round->large_hash || (s->large != NULL && hash > s->large_hash)) return;
    s->large = r;
    s->large_hash = hash;
}

static void describe_part(struct slice *s)
{
    struct facts_round *round = s->round;
    struct value_part *p = &round->part;
    struct buf where = {.tag = MEM_JOURNAL};
    uint32_t places = VALUE_PART_PLACES;
    if (round->large_hash != s->large_hash || round->parts_left == 0) {
        memset(p->at, 0, sizeof p->at);
        round->large_hash = s->large_hash;
        round->parts_left = (value_bytes(s->large) + value_len(s->large)) / BYTES_PER_PART_MIN;
    }
    bool more = value_part_name(s->large, p, &where);
    p->names = buf_bytes(&where);
    if (record_type(s->large) != VALUE_HASH && record_type(s->large) != VALUE_SET) {
        while (places > 0 && p->at[places - 1] == 0)
            places--;
        buf_add(&where, p->at, places * sizeof *p->at);
    }
    more |= value_part_digest(s->large, p);
    put(s,
        (struct flow_fact){.kind = FACT_PART,
                           .outline = outline_of(s->large),
                           .part_bytes = (uint32_t)where.len,
                           .value = p->digest},
        record_key(s->large));
    buf_add_bytes(s->out, buf_bytes(&where));
    buf_free(&where);
    round->parts_left = more ? round->parts_left - 1 : 0;
    round->large_hash += round->parts_left == 0;
}

/* Returns false if the slot needs to be described key by key. */
static bool describe_sum(struct slice *s, uint16_t slot, uint64_t keys)
{
    struct sum sum = {.weight_max = SUM_WEIGHT_MAX};
    if (s->by_key || s->round->db == RESERVED_DB || keys > SUM_WEIGHT_MAX / KEY_WEIGHT)
        return false;
    db_slot_each(s->ks, (uint8_t)s->round->db, slot, add_to_sum, &sum);
    if (sum.lacks_values) return false;
    put(s, (struct flow_fact){.kind = FACT_SUM, .outline = sum.outlines, .value = sum.values},
        BYTES_LIT(""));
    return true;
}

/* Describes the next slot that has keys, or else the end of the database. */
static void begin_slot(struct slice *s)
{
    struct facts_round *round = s->round;
    uint8_t db = (uint8_t)round->db;
    uint32_t from = round->next_slot,
             slot = from < SLOT_COUNT ? db_next_slot(s->ks, db, from) : SLOT_COUNT;
    uint64_t keys = slot < SLOT_COUNT ? db_slot_count(s->ks, db, (uint16_t)slot) : 0;
    round->next_slot = slot + 1;
    put(s, (struct flow_fact){.kind = FACT_COUNT, .outline = from, .value = keys}, BYTES_LIT(""));
    round->is_in_slot = slot < SLOT_COUNT && !describe_sum(s, (uint16_t)slot, keys);
    round->is_in_large = false;
    round->cursor = db_scan_from_slot((uint16_t)slot);
    if (slot < SLOT_COUNT) return;
    round->next_slot = 0;
    round->db++;
}

static void step(struct slice *s)
{
    struct facts_round *round = s->round;
    uint16_t slot = (uint16_t)(round->next_slot - 1);
    uint8_t db = (uint8_t)round->db;
    if (!round->is_in_slot || db_slot_count(s->ks, db, slot) == 0) {
        begin_slot(s);
        return;
    }
    bool was_in_large = round->is_in_large;
    if (!was_in_large) round->large_hash = round->parts_left = 0;
    s->large = NULL;
    uint64_t next = db_scan(s->ks, db, round->cursor, was_in_large ? find_large : describe_key, s);
    if (s->large != NULL) describe_part(s);
    if (was_in_large) round->is_in_large = s->large != NULL;
    if (round->is_in_large) return;
    round->cursor = next;
    round->is_in_slot = next != 0 && db_scan_slot(next) == slot;
}

static void describe_slice(const struct shard *shard, struct slice *s, struct facts_style style)
{
    const struct clock *clock = shard->reactor.clock;
    bool hurries = replication_opts.compares_nonstop;
    uint64_t cpu_ns = clock_thread_cpu_ns(), end_ns = clock_mono_ns(clock) + SLICE_NS;
    do {
        step(s);
    } while (s->round->db < DATABASES_MAX &&
             (hurries ? s->out->len < FLOW_BODY_MAX / 2
                      : s->out->len < SLICE_BYTES && clock_mono_ns(clock) < end_ns));
    cpu_ns = clock_thread_cpu_ns() - cpu_ns;
    spent_ns += cpu_ns;
    uint64_t for_cpu_ns = cpu_ns * style.rest_factor,
             for_bytes_ns = s->out->len * style.byte_rest_ns;
    s->round->rest_ns =
        clock_mono_ns(clock) + (for_cpu_ns > for_bytes_ns ? for_cpu_ns : for_bytes_ns);
}

uint64_t facts_describe(const struct shard *s, struct facts_round *round, struct facts_style style,
                        struct buf *out)
{
    uint64_t interval_ns = replication_opts.compare_s * UINT64_C(1000000000);
    uint64_t now_ns = s->reactor.mono_ns;
    bool hurries = replication_opts.compares_nonstop;
    assert(out->len == 0);
    if (interval_ns == 0) return 0;
    if (round->began_ns == 0)
        *round = (struct facts_round){.began_ns = now_ns, .db = DATABASES_MAX};
    if (round->db == DATABASES_MAX && (hurries || now_ns >= round->began_ns + interval_ns))
        *round = (struct facts_round){.began_ns = now_ns};
    if (round->db < DATABASES_MAX && !s->tx.admitted && (hurries || now_ns >= round->rest_ns))
        describe_slice(
            s, &(struct slice){.ks = s->ks, .round = round, .out = out, .by_key = style.by_key},
            style);
    if (round->db == DATABASES_MAX || hurries) return 0;
    return round->rest_ns > now_ns ? (round->rest_ns - now_ns) / 1000000 + 1 : 1;
}

/* ---- Checking facts. */

static _Atomic uint64_t differing[SLOT_COUNT / 64], found_slots, found_ms, checked_keys;
/* For each of the primary's slots, the second after the last round over it ended, or 0. */
static _Atomic uint32_t ended_s[SLOT_COUNT];

static bool is_followed(const struct facts_check *c, uint32_t slot)
{
    return c->slots == NULL || (c->slots[slot / 8] >> slot % 8 & 1);
}

static bool is_on_shard(const struct facts_check *c, uint16_t slot)
{
    return slot_shard(slot, c->shard->count) == c->shard->index &&
           (c->is_here == NULL || c->is_here(slot));
}

static void note_difference(const struct facts_check *c, uint16_t slot)
{
    uint64_t bit = UINT64_C(1) << slot % 64, none = 0;
    found_slots += (atomic_fetch_or(&differing[slot / 64], bit) & bit) == 0;
    (void)atomic_compare_exchange_strong(&found_ms, &none, reactor_mono_ms(&c->shard->reactor) | 1);
    if (c->differing_out != NULL) buf_add(c->differing_out, &slot, sizeof slot);
}

static void check_empty_slots(const struct facts_check *c, const struct flow_fact *f)
{
    for (uint32_t slot = f->outline; slot < f->slot; slot++) {
        slot = db_next_slot(c->shard->ks, f->db, slot);
        if (slot < f->slot && slot_shard((uint16_t)slot, c->flows) == c->flow &&
            is_followed(c, slot) && is_on_shard(c, (uint16_t)slot))
            note_difference(c, (uint16_t)slot);
    }
}

static void end_round(const struct facts_check *c)
{
    uint32_t now_s = (uint32_t)(reactor_mono_ms(&c->shard->reactor) / 1000) + 1;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++)
        if (is_followed(c, slot) && slot_shard((uint16_t)slot, c->flows) == c->flow &&
            slot_shard((uint16_t)slot, c->shard->count) == c->shard->index)
            atomic_store_explicit(&ended_s[slot], now_s, memory_order_relaxed);
}

static bool sum_holds(const struct keyspace *ks, const struct flow_fact *f)
{
    struct sum sum = {.weight_max = UINT64_MAX};
    uint64_t keys = db_slot_count(ks, f->db, f->slot);
    if (keys > SUM_WEIGHT_MAX / KEY_WEIGHT) return false;
    db_slot_each(ks, f->db, f->slot, add_to_sum, &sum);
    checked_keys += keys;
    return sum.outlines == f->outline && (sum.lacks_values || sum.values == f->value);
}

static uint64_t digest_of_part(const struct record *r, struct bytes where)
{
    struct value_part p = {.names = where};
    if (where.len > 0) memcpy(p.at, where.data, where.len < sizeof p.at ? where.len : sizeof p.at);
    (void)value_part_digest(r, &p);
    return p.digest;
}

static bool key_holds(const struct keyspace *ks, const struct flow_fact *f, uint16_t slot,
                      struct bytes name)
{
    const struct db_key key = {.name = name, .hash = hash_bytes(name), .slot = slot, .db = f->db};
    const struct record *r = db_peek(ks, &key);
    if (r == NULL || outline_of(r) != f->outline) return false;
    if (record_is_cold(r) || f->kind == FACT_KEY) return true;
    return f->value == (f->kind == FACT_PART
                            ? digest_of_part(r, bytes_view(name.data + name.len, f->part_bytes))
                            : digest_of(r));
}

/* A second site has its own reserved keys, and may keep a key in another slot than its source. */
static bool can_check(const struct facts_check *c, const struct flow_fact *f, struct bytes key)
{
    bool is_about_slot = f->kind == FACT_COUNT || f->kind == FACT_SUM;
    if (c->slots == NULL) return true;
    return is_about_slot ? !c->has_other_rules && f->db != RESERVED_DB
                         : !key_is_reserved(f->db, key);
}

void facts_check(const struct facts_check *c, struct bytes facts)
{
    const struct keyspace *ks = c->shard->ks;
    struct flow_fact f;
    struct bytes key;
    uint64_t keys = 0, cpu_ns = clock_thread_cpu_ns();
    while (flow_fact_take(&facts, &f, &key)) {
        if (f.slot == SLOT_COUNT && f.db == DATABASES_MAX - 1) end_round(c);
        if (!can_check(c, &f, key)) continue;
        if (f.kind == FACT_COUNT) check_empty_slots(c, &f);
        if (f.slot == SLOT_COUNT || !is_followed(c, f.slot)) continue;
        uint16_t slot = c->has_other_rules ? slot_of_key(key) : f.slot;
        if (!is_on_shard(c, slot)) continue;
        keys += f.kind == FACT_KEY || f.kind == FACT_DIGEST;
        if (!(f.kind == FACT_COUNT ? db_slot_count(ks, f.db, slot) == f.value
              : f.kind == FACT_SUM ? sum_holds(ks, &f)
                                   : key_holds(ks, &f, slot, key)))
            note_difference(c, f.slot);
    }
    checked_keys += keys;
    spent_ns += clock_thread_cpu_ns() - cpu_ns;
}

/* ---- What the checks have found. */

uint64_t facts_found_ms(void)
{
    return found_ms;
}

void facts_add_differing(uint64_t slots_out[static SLOT_COUNT / 64])
{
    for (uint32_t i = 0; i < COUNT_OF(differing); i++)
        slots_out[i] |= differing[i];
}

uint32_t facts_name_differing(struct buf *out)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < COUNT_OF(differing); i++)
        for (uint64_t left = differing[i]; left != 0; left &= left - 1)
            if (++count <= 32)
                buf_addf(out, "%s%u", count > 1 ? " " : "",
                         i * 64 + (uint32_t)__builtin_ctzll(left));
    buf_addf(out, "%s", count > 32 ? " ..." : "");
    return count;
}

void facts_forget(const uint8_t *slots)
{
    /* The time is reset first, because another shard may find a difference meanwhile. */
    uint64_t was_ms = atomic_exchange(&found_ms, 0), left = 0, bits = UINT64_MAX;
    for (uint32_t i = 0; i < COUNT_OF(differing); i++) {
        if (slots != NULL) memcpy(&bits, slots + i * sizeof bits, sizeof bits);
        left |= atomic_fetch_and(&differing[i], ~bits) & ~bits;
    }
    if (left != 0) found_ms = was_ms | 1;
    for (uint32_t slot = 0; slots == NULL && slot < SLOT_COUNT; slot++)
        if (ended_s[slot] != 0) ended_s[slot] = 0;
}

void facts_info(struct info_writer *w)
{
    struct buf slots = {.tag = MEM_CLUSTER};
    int64_t now_s = (int64_t)(reactor_mono_ms(&worker_self()->shard.reactor) / 1000) + 1;
    uint32_t oldest_s = UINT32_MAX;
    for (uint32_t slot = 0; slot < SLOT_COUNT && oldest_s > 0; slot++)
        if (ended_s[slot] < oldest_s) oldest_s = ended_s[slot];
    info_i64(w, "compare_age_seconds",
             oldest_s == 0      ? -1
             : now_s > oldest_s ? now_s - oldest_s
                                : 0);
    info_u64(w, "compare_keys", checked_keys);
    info_u64(w, "compare_cpu_milliseconds", spent_ns / 1000000);
    info_u64(w, "compare_slots_found", found_slots);
    info_u64(w, "compare_slots_left", facts_name_differing(&slots));
    buf_add_byte(&slots, '\0');
    info_str(w, "compare_slots", (const char *)slots.data);
    buf_free(&slots);
}
