/* node/data/replication/group/facts.c: describes keys, and checks such facts (see facts.h). A small slot
 * is described by one sum, a larger one key by key, and a large value part by part. An offloaded
 * value has its digest in memory unless it is large. Then a private copy is read (glance.h). */
#include "node/data/replication/group/facts.h"

#include "node/core/worker.h"
#include "node/data/replication/group/wire.h"
#include "node/data/replication/options.h"
#include "node/operator/admin/info.h"
#include "shard/base/xxh3.h"
#include "shard/db/reserved.h"
#include "shard/offload/glance.h"
#include "shard/types/cold.h"

#define SLICE_NS 200000u
#define NONSTOP_SLICE_NS 5000000u
#define SLICE_BYTES (32u << 10)
#define NAME_BYTES_MAX 4096u      /* In a slot without a sum, a longer key is only counted. */
#define SLICE_WEIGHT (256u << 10) /* The parts in a slice weigh about this much at most. */
#define LOADS_MAX 2u /* A cold value that keeps changing is left to the next round after so many. */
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

static bool needs_parts(const struct record *r)
{
    return record_is_cold(r) ? cold_digest(r) == 0 : value_is_large(r);
}

static uint64_t digest_of(const struct record *r)
{
    return record_is_cold(r) ? cold_digest(r) : value_whole_digest(r);
}

/* Returns what a key adds to a sum. */
static uint64_t term_of(const struct record *r, uint64_t word)
{
    const uint64_t words[] = {xxh3(record_key(r)), word};
    return xxh3(bytes_view(words, sizeof words));
}

struct sum {
    uint64_t values, weight, weight_max;
    uint32_t outlines;
    bool is_long; /* It adds whole digests, which cold records lack. */
    uint32_t left_out;
    const struct record *last_left_out;
};

static void add_to_sum(void *sum, struct record *r)
{
    struct sum *s = sum;
    s->outlines += (uint32_t)term_of(r, outline_of(r));
    s->weight += needs_parts(r)      ? SUM_WEIGHT_MAX + 1
                 : record_is_cold(r) ? KEY_WEIGHT
                                     : KEY_WEIGHT + value_digest_bytes(r);
    if (s->weight > s->weight_max || (record_is_cold(r) && (s->is_long || needs_parts(r)))) {
        s->left_out++;
        s->last_left_out = r;
    } else {
        s->values += term_of(r, s->is_long ? digest_of(r) : value_shorten(digest_of(r)));
    }
}

/* ---- Describing keys. */

struct slice {
    const struct keyspace *ks;
    struct facts_round *round;
    struct buf *out;
    bool by_key;
    const struct record *large; /* The next large value at the cursor, with the hash of its key. */
    uint64_t large_hash;
    uint64_t weight; /* The weight of the parts so far. */
    bool waits;      /* A value is being read from the disk. */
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
    bool is_whole = !needs_parts(r);
    s->round->is_in_large |= !is_whole;
    put(s,
        (struct flow_fact){.kind = is_whole ? FACT_DIGEST : FACT_KEY,
                           .outline = outline_of(r),
                           .value = is_whole ? digest_of(r) : 0},
        key);
}

static void find_large(void *slice, struct record *r)
{
    struct slice *s = slice;
    if (!needs_parts(r) || record_key(r).len > NAME_BYTES_MAX) return;
    uint64_t hash = xxh3(record_key(r)) >> 1;
    if (hash < s->round->large_hash || (s->large != NULL && hash > s->large_hash)) return;
    s->large = r;
    s->large_hash = hash;
}

/* Returns the large value in memory, or NULL while it is being read. */
static const struct record *large_value(struct slice *s)
{
    bool is_new = false;
    const struct record *value =
        record_is_cold(s->large) ? glance_read(s->ks, s->round, s->large, &is_new) : s->large;
    s->round->loads += is_new;
    s->waits = value == NULL;
    return value;
}

static void leave_large(struct slice *s)
{
    glance_end(s->ks, s->round);
    s->round->large_hash++;
    s->round->parts_left = s->round->loads = 0;
}

static void describe_part(struct slice *s)
{
    struct facts_round *round = s->round;
    struct value_section *p = &round->part;
    struct buf where = {.tag = MEM_JOURNAL};
    uint32_t places = VALUE_SECTION_PLACES;
    if (round->large_hash != s->large_hash) round->parts_left = round->loads = 0;
    round->large_hash = s->large_hash;
    const struct record *value = large_value(s);
    if (value == NULL && round->loads > LOADS_MAX) leave_large(s);
    if (value == NULL) return;
    if (round->parts_left == 0) {
        memset(p->at, 0, sizeof p->at);
        round->parts_left = (value_bytes(value) + value_len(value)) / BYTES_PER_PART_MIN + 1;
    }
    bool more = value_section_name(value, p, &where);
    p->names = buf_bytes(&where);
    if (record_type(value) != VALUE_HASH && record_type(value) != VALUE_SET) {
        while (places > 0 && p->at[places - 1] == 0)
            places--;
        buf_add(&where, p->at, places * sizeof *p->at);
    }
    more |= value_section_digest(value, p);
    s->weight += p->weight;
    put(s,
        (struct flow_fact){.kind = FACT_PART,
                           .outline = outline_of(s->large),
                           .part_bytes = (uint32_t)where.len,
                           .value = p->digest},
        record_key(s->large));
    buf_add_bytes(s->out, buf_bytes(&where));
    buf_free(&where);
    if (!more || --round->parts_left == 0) leave_large(s);
}

/* Returns false if the slot needs to be described key by key. */
static bool describe_sum(struct slice *s, uint16_t slot, uint64_t keys)
{
    struct sum sum = {.weight_max = SUM_WEIGHT_MAX};
    if (s->by_key || s->round->db == RESERVED_DB || keys > SUM_WEIGHT_MAX / KEY_WEIGHT)
        return false;
    db_slot_each(s->ks, (uint8_t)s->round->db, slot, add_to_sum, &sum);
    if (sum.left_out > 0) return false;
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
    if (!was_in_large) round->large_hash = round->parts_left = round->loads = 0;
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
    uint64_t cpu_ns = clock_thread_cpu_ns(),
             end_ns = clock_mono_ns(clock) + (hurries ? NONSTOP_SLICE_NS : SLICE_NS);
    do {
        step(s);
    } while (s->round->db < DATABASES_MAX && !s->waits &&
             (hurries ? s->out->len < FLOW_BODY_MAX / 2
                      : s->out->len < SLICE_BYTES && s->weight < SLICE_WEIGHT) &&
             clock_mono_ns(clock) < end_ns);
    cpu_ns = clock_thread_cpu_ns() - cpu_ns;
    spent_ns += cpu_ns;
    /* The copy may have to read those parts from its disk, so each byte counts as a nanosecond. */
    uint64_t for_cpu_ns = (cpu_ns > s->weight ? cpu_ns : s->weight) * style.rest_factor,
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
    struct slice slice = {.ks = s->ks, .round = round, .out = out, .by_key = style.by_key};
    if (round->db < DATABASES_MAX && !s->tx.admitted && (hurries || now_ns >= round->rest_ns))
        describe_slice(s, &slice, style);
    if (round->db == DATABASES_MAX || hurries) return slice.waits;
    return round->rest_ns > now_ns ? (round->rest_ns - now_ns) / 1000000 + 1 : 1;
}

/* ---- Checking facts. */

static _Atomic uint64_t differing[SLOT_COUNT / 64], found_slots, found_ms, checked_keys;
/* For each of the primary's slots, the second after the last round over it ended, or 0. */
static _Atomic uint32_t ended_s[SLOT_COUNT];
static _Atomic uint64_t forgets; /* The number of calls of facts_forget(). */

/* A fact about a large offloaded value is checked later, when that value has been read. */
struct late_fact {
    struct flow_fact fact;
    uint64_t forgets;
    bool tells; /* A difference must be passed on through `differing_out`. */
};
static struct late_checks {
    struct buf untold;      /* Array of uint16_t: the slots that have yet to be passed on. */
    uint64_t skipped_flows; /* The flows of which a fact found no room to wait in this round. */
} late[SHARDS_MAX];

static bool is_followed(const struct facts_check *c, uint32_t slot)
{
    return c->slots == NULL || (c->slots[slot / 8] >> slot % 8 & 1);
}

static bool is_on_shard(const struct facts_check *c, uint16_t slot)
{
    return slot_shard(slot, c->shard->count) == c->shard->index &&
           (c->is_here == NULL || c->is_here(slot));
}

static bool differs(uint16_t slot)
{
    return differing[slot / 64] >> slot % 64 & 1;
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
    bool is_whole = (late[c->shard->index].skipped_flows >> c->flow & 1) == 0;
    late[c->shard->index].skipped_flows &= ~(UINT64_C(1) << c->flow);
    for (uint32_t slot = 0; slot < SLOT_COUNT && is_whole; slot++)
        if (is_followed(c, slot) && slot_shard((uint16_t)slot, c->flows) == c->flow &&
            slot_shard((uint16_t)slot, c->shard->count) == c->shard->index)
            atomic_store_explicit(&ended_s[slot], now_s, memory_order_relaxed);
}

static bool value_holds(const struct record *r, const struct flow_fact *f, struct bytes where)
{
    if (f->kind == FACT_SUM) return f->value == term_of(r, value_shorten(digest_of(r)));
    if (f->kind == FACT_DIGEST) return value_shorten(f->value) == value_shorten(digest_of(r));
    struct value_section p = {.names = where};
    if (where.len > 0) memcpy(p.at, where.data, where.len < sizeof p.at ? where.len : sizeof p.at);
    (void)value_section_digest(r, &p);
    return f->value == p.digest;
}

static void check_late(const struct shard *s, const struct record *value, struct bytes note)
{
    struct late_fact l;
    memcpy(&l, note.data, sizeof l);
    /* A repair or a change of role since then has made the fact void. */
    if (l.forgets != forgets ||
        value_holds(value, &l.fact, bytes_view(note.data + sizeof l, note.len - sizeof l)))
        return;
    struct buf *untold = &late[s->index].untold;
    untold->tag = MEM_CLUSTER;
    note_difference(&(struct facts_check){.shard = s, .differing_out = l.tells ? untold : NULL},
                    l.fact.slot);
}

static void check_later(const struct facts_check *c, const struct record *cold, struct flow_fact f,
                        struct bytes where)
{
    struct buf note = {.tag = MEM_JOURNAL};
    buf_add(&note, &(struct late_fact){f, forgets, c->differing_out != NULL},
            sizeof(struct late_fact));
    buf_add_bytes(&note, where);
    /* Each flow reads one value after another, so its number serves as the reader. */
    if (!glance_later(c->shard->ks, &late[c->flow], cold, check_late, buf_bytes(&note)))
        late[c->shard->index].skipped_flows |= UINT64_C(1) << c->flow;
    buf_free(&note);
}

static void tell_late_differences(const struct facts_check *c)
{
    struct buf *untold = &late[c->shard->index].untold;
    const uint16_t *slots = (const void *)untold->data;
    for (size_t i = 0; i < untold->len / sizeof *slots && c->differing_out != NULL; i++)
        if (differs(slots[i])) buf_add(c->differing_out, &slots[i], sizeof *slots);
    buf_free(untold);
}

static bool sum_holds(const struct facts_check *c, struct flow_fact f)
{
    struct sum sum = {.weight_max = UINT64_MAX, .is_long = f.kind == FACT_LONG_SUM};
    uint64_t keys = db_slot_count(c->shard->ks, f.db, f.slot);
    if (keys > SUM_WEIGHT_MAX / KEY_WEIGHT) return false;
    db_slot_each(c->shard->ks, f.db, f.slot, add_to_sum, &sum);
    checked_keys += keys;
    f.value -= sum.values;
    if (sum.left_out == 1 && !sum.is_long) check_later(c, sum.last_left_out, f, BYTES_LIT(""));
    return sum.outlines == f.outline && (sum.left_out > 0 || f.value == 0);
}

static bool key_holds(const struct facts_check *c, const struct flow_fact *f, uint16_t slot,
                      struct bytes name)
{
    const struct db_key key = {.name = name, .hash = hash_bytes(name), .slot = slot, .db = f->db};
    const struct record *r = db_peek(c->shard->ks, &key);
    const struct bytes where = bytes_view(name.data + name.len, f->part_bytes);
    if (r == NULL || outline_of(r) != f->outline) return false;
    if (f->kind == FACT_KEY) return true;
    if (!record_is_cold(r) || (f->kind == FACT_DIGEST && !needs_parts(r)))
        return value_holds(r, f, where);
    check_later(c, r, *f, where);
    return true;
}

static bool is_sum(const struct flow_fact *f)
{
    return f->kind == FACT_SUM || f->kind == FACT_LONG_SUM;
}

/* A second site has its own reserved keys, and may keep a key in another slot than its source. */
static bool can_check(const struct facts_check *c, const struct flow_fact *f, struct bytes key)
{
    bool is_about_slot = f->kind == FACT_COUNT || is_sum(f);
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
    tell_late_differences(c);
    while (flow_fact_take(&facts, &f, &key)) {
        if (f.slot == SLOT_COUNT && f.db == DATABASES_MAX - 1) end_round(c);
        if (!can_check(c, &f, key)) continue;
        if (f.kind == FACT_COUNT) check_empty_slots(c, &f);
        if (f.slot == SLOT_COUNT || !is_followed(c, f.slot)) continue;
        uint16_t slot = c->has_other_rules ? slot_of_key(key) : f.slot;
        if (!is_on_shard(c, slot)) continue;
        keys += f.kind == FACT_KEY || f.kind == FACT_DIGEST;
        if (!(f.kind == FACT_COUNT ? db_slot_count(ks, f.db, slot) == f.value
              : is_sum(&f)         ? sum_holds(c, f)
                                   : key_holds(c, &f, slot, key)))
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
    forgets++;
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
    info_u64(w, "compare_cpu_milliseconds", (spent_ns + glance_cpu_ns) / 1000000);
    info_u64(w, "compare_slots_found", found_slots);
    info_u64(w, "compare_slots_left", facts_name_differing(&slots));
    buf_add_byte(&slots, '\0');
    info_str(w, "compare_slots", (const char *)slots.data);
    buf_free(&slots);
}
