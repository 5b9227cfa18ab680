/* Chooses the values to offload. A clock hand sweeps over all keys, and of every 64 values in
 * memory it takes the less used half. Unlike random sampling, a full sweep (a lap) can tell that
 * nothing is left, and it writes values in the order in which a snapshot will read them. */
#include <stdlib.h>

#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/scope.h"
#include "shard/exec/evict.h"
#include "shard/offload/tier_priv.h"
#include "shard/types/value.h"

#define POOL_CANDIDATES 64u
#define VICTIM_SHARE 2u
/* If the node is still over maxmemory in this sweep over all keys, the sweep offloads every
 * eligible value. After that, maxmemory-policy applies. */
#define LAST_LAP 4u
/* If a sweep finds less than one offloadable value per this many keys, the next is delayed by one
 * millisecond per this many keys. */
#define POOR_LAP_KEYS 2000u

struct candidate {
    /* The record may have been freed since it was found, so check it with db_holds(). */
    struct record *record;
    uint64_t hash;
    uint32_t disuse;
    uint16_t slot;
    uint8_t db;
};

void spill__init(struct spill *s)
{
    buf_init(&s->pool, MEM_EXEC);
    buf_init(&s->chunk, MEM_EXEC);
    buf_init(&s->extents, MEM_EXEC);
}

/* ---- Writing one value */

static const struct extent *extents_of(const struct spill *s, uint32_t *count_out)
{
    *count_out = (uint32_t)(s->extents.len / sizeof(struct extent));
    return (const void *)s->extents.data;
}

void spill__abandon(struct spill *s)
{
    uint32_t count;
    const struct extent *extents = extents_of(s, &count);
    for (uint32_t i = 0; i < count; i++)
        extent_release(extents[i]);
    encoder_end(&s->encoder);
    s->extents.len = 0;
    s->record = NULL;
}

static void write_chunk(struct tier *t)
{
    struct spill *s = &t->spill;
    struct entry e = {.key = s->key.name,
                      .number = (uint32_t)(s->extents.len / sizeof(struct extent))};
    s->chunk.len = 0;
    bool more = encoder_next(&s->encoder, &s->chunk, ENTRY_CHUNK_BYTES);
    entry_pack(&t->store, &e, buf_bytes(&s->chunk));
    struct extent at = entry_append(&t->store, &e);
    buf_add(&s->extents, &at, sizeof at);
    stat_bump(&t->stats.spilled_bytes, at.bytes);
    if (more) return;
    encoder_end(&s->encoder);
    uint32_t count;
    const struct extent *extents = extents_of(s, &count);
    tier__make_cold(t, &s->key, s->record, stub_new(s->record, extents, count));
    stat_bump(&t->stats.spills, 1);
    s->extents.len = 0;
    s->record = NULL;
}

/* Writes the next chunk of the value being offloaded, if its key still exists. A change of the key
 * abandons the value at once, but a flush or swap of its database is noticed only here. */
static void go_on_writing(struct tier *t)
{
    struct spill *s = &t->spill;
    const struct keyspace *ks = t->shard->ks;
    if (db_holds(ks, s->key.db, s->key.slot, s->key.hash, s->record) &&
        hash_bytes(record_key(s->record)) == s->key.hash && !db_walk_holds(ks, s->record))
        write_chunk(t);
    else
        spill__abandon(s);
}

/* ---- Choosing the values to offload. */

/* A replica may learn the quotas only after the keys. */
static bool is_too_large(const struct tier *t, const struct record *r, size_t bytes)
{
    if (likely(bytes <= shard_offloaded_bytes_max(t->shard)) || tier__takes_large) return false;
    uint64_t tenant = work_memory_for(record_key(r)).tenant;
    return account_quota(tenant) != 0 || (tenant != 0 && shard_keeps_keys(t->shard->shared));
}

static bool may_go(const struct tier *t, const struct record *r)
{
    if (!codec_takes(r) || record_key(r).len > ENTRY_KEY_BYTES_MAX) return false;
    size_t bytes = record_is_full(r) ? value_bytes(r) : record_blob(r).len;
    return bytes >= tier_settings.min_value_bytes && !is_too_large(t, r, bytes);
}

static bool is_of_surplus(const struct tier *t, const struct record *r)
{
    if (likely(surpluses.bytes <= 0)) return false;
    struct bytes scope = scope_of(record_key(r));
    return scope.len > 0 && surpluses.has_one(t->shard, scope);
}

bool spill__strands(const struct tier *t, const struct record *r)
{
    return is_of_surplus(t, r) && !may_go(t, r);
}

static bool takes_any_owner(const struct tier *t)
{
    return tier__is_over_threshold(t) && !t->takes_only_surplus;
}

bool spill__may_find_surplus(const struct tier *t)
{
    return surpluses.bytes > 0 && t->shard->shared->maxmemory != 0 &&
           surpluses.rises != t->spill.settled_rises &&
           (t->keeps_up || reactor_mono_ms(&t->shard->reactor) >= t->spill.surplus_rest_until_ms);
}

/* True if the value must stay in memory for now. That includes the key opened last while data is
 * being loaded, because many consecutive WAL records may be building its value. */
static bool is_in_use(const struct tier *t, const struct candidate *c)
{
    const struct shard *s = t->shard;
    return fetch__is_pinned(t, c->hash) || db_walk_holds(s->ks, c->record) ||
           key_locks_hold(&s->locks, c->hash, record_key(c->record)) ||
           (t->keeps_up && c->hash == t->last_opened);
}

static bool takes_all(const struct spill *s)
{
    return s->laps_over >= LAST_LAP || tier_settings.threshold == 0;
}

static uint32_t disuse_of(const struct tier *t, const struct record *r)
{
    return db_disuse(r, reactor_now_ms(&t->shard->reactor));
}

static void take_victim(struct tier *t)
{
    struct spill *s = &t->spill;
    struct candidate c;
    s->pool.len -= sizeof c;
    memcpy(&c, s->pool.data + s->pool.len, sizeof c);
    if (--s->victims == 0) s->pool.len = 0;
    if (!db_holds(t->shard->ks, c.db, c.slot, c.hash, c.record) || !may_go(t, c.record)) return;
    s->is_surplus = is_of_surplus(t, c.record);
    if (!takes_any_owner(t) && !s->is_surplus) return;
    /* Skip a key that was used after it was selected. */
    if (!takes_all(s) && disuse_of(t, c.record) < c.disuse) return;
    struct bytes name = record_key(c.record);
    c.hash = hash_bytes(name); /* Hash again: another key may have reused the record's address. */
    if (is_in_use(t, &c)) {
        s->lap.met_busy = true;
        if (!fetch__is_pinned(t, c.hash)) tier__add_missed(t, (int64_t)value_bytes(c.record));
        return;
    }
    s->record = c.record;
    s->record_bytes = (int64_t)value_bytes(c.record);
    s->key = (struct db_key){.name = name, .hash = c.hash, .slot = c.slot, .db = c.db};
    encoder_begin(&s->encoder, c.record);
    write_chunk(t);
}

static void offer(void *ctx, uint16_t slot, struct record *r)
{
    struct tier *t = ctx;
    struct spill *s = &t->spill;
    s->lap.keys++;
    if (!may_go(t, r)) return;
    s->lap.candidates++;
    if (is_of_surplus(t, r))
        s->lap.met_surplus = true;
    else if (!takes_any_owner(t))
        return;
    struct candidate c = {r, hash_bytes(record_key(r)), disuse_of(t, r), slot, (uint8_t)s->hand.db};
    buf_add(&s->pool, &c, sizeof c);
}

static int by_disuse(const void *a, const void *b)
{
    const struct candidate *x = a, *y = b;
    return (x->disuse > y->disuse) - (x->disuse < y->disuse);
}

static void sweep(struct tier *t)
{
    struct spill *s = &t->spill;
    if (!s->lap.is_open) {
        s->lap = (struct lap){
            .is_open = true, .missed_before = t->missed_bytes, .rises = surpluses.rises};
        s->may_find = false;
        if (t->over_limit > 0 && s->laps_over < LAST_LAP) s->laps_over++;
    }
    s->lap.is_swept = !db_sweep(t->shard->ks, &s->hand, offer, t);
    uint32_t count = (uint32_t)(s->pool.len / sizeof(struct candidate));
    if (count == 0 || (count < POOL_CANDIDATES && !s->lap.is_swept)) return;
    qsort(s->pool.data, count, sizeof(struct candidate), by_disuse);
    s->victims = takes_all(s) ? count : (count + VICTIM_SHARE - 1) / VICTIM_SHARE;
}

static void end_lap(struct tier *t)
{
    struct spill *s = &t->spill;
    uint64_t now_ms = tier__now_ms(t);
    if (s->laps_over >= LAST_LAP && !s->lap.is_partial) {
        tier__add_missed(t, -s->lap.missed_before);
        if (t->over_limit > 0) tier__set_drained(t);
    }
    if (s->lap.candidates > 0) s->may_find = true;
    if (s->lap.candidates < s->lap.keys / POOR_LAP_KEYS)
        s->rest_until_ms = now_ms + s->lap.keys / POOR_LAP_KEYS;
    else if (s->lap.met_busy)
        s->rest_until_ms = now_ms + 1;
    if (!s->lap.met_surplus) s->settled_rises = s->lap.rises;
    s->surplus_rest_until_ms = now_ms + 1 + s->lap.keys / POOR_LAP_KEYS;
    if (tier_settings.threshold == 0) store_flush(&t->store);
    s->lap = (struct lap){.is_open = false};
}

void spill__step(struct tier *t)
{
    const struct spill *s = &t->spill;
    if (s->record != NULL)
        go_on_writing(t);
    else if (s->victims > 0)
        take_victim(t);
    else if (s->lap.is_swept)
        end_lap(t);
    else
        sweep(t);
    t->spill.lap.is_partial |= t->takes_only_surplus;
}
