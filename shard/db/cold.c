#include "shard/db/cold.h"

#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/db/db_priv.h"
#include "shard/types/cold.h"

#define WAVE_FREE_BYTES (4u << 20)
#define WAVE_PARTS 4u /* A wave takes one of so many parts of the process's free memory. */

#define SWEEP_BUCKETS 8u /* The records of this many buckets are prefetched together. */

void db_set_tier(struct keyspace *ks, struct db_tier *t)
{
    ks->tier = t;
    db__settle_telling(ks);
}

struct db_tier *db_tier(const struct keyspace *ks)
{
    return ks->tier;
}

void db_keep_up(const struct keyspace *ks, size_t built_bytes)
{
    if (unlikely(ks->tier != NULL)) ks->tier->keep_up(ks->tier, built_bytes);
}

void db_keep_up_with_loads(const struct keyspace *ks)
{
    if (unlikely(ks->tier != NULL)) ks->tier->keep_up_with_loads(ks->tier);
}

static _Thread_local struct {
    struct db_tier *tier;
    const struct db_key *key;
} changing;

static void make_room(size_t bytes)
{
    changing.tier->opened(changing.tier, changing.key);
    changing.tier->make_room(changing.tier, bytes);
}

bool db_begin_making_room(const struct keyspace *ks, const struct db_key *key)
{
    if (likely(ks->tier == NULL) || veto_make_room != NULL) return false;
    changing.tier = ks->tier;
    changing.key = key;
    veto_make_room = make_room;
    return true;
}

void db_end_making_room(void)
{
    veto_make_room = NULL;
}

void db_make_room(const struct keyspace *ks, const struct db_key *key, size_t bytes)
{
    if (likely(ks->tier == NULL)) return;
    if (key != NULL) ks->tier->opened(ks->tier, key);
    ks->tier->make_room(ks->tier, bytes);
}

bool db_prefetch_value(const struct keyspace *ks, const struct db_key *key)
{
    return ks->tier == NULL || ks->tier->fetch(ks->tier, key, true);
}

bool db_read_ahead(const struct keyspace *ks, const struct db_key *key)
{
    return ks->tier == NULL || ks->tier->fetch(ks->tier, key, false);
}

static bool is_wave_full(const struct db_key *key, size_t bytes)
{
    if (bytes < WAVE_FREE_BYTES) return false;
    uint64_t limit = account_limit(work_memory_for(key->name).tenant);
    return (limit != 0 && bytes >= limit) || !headroom_has(WAVE_PARTS * bytes);
}

bool db_prefetch_in_wave(const struct keyspace *ks, const struct db_key *key, size_t *wave_bytes)
{
    const struct record *r = ks->tier != NULL ? db_peek(ks, key) : NULL;
    if (r == NULL) return true;
    if (record_is_cold(r) && is_wave_full(key, *wave_bytes)) return false;
    *wave_bytes += record_is_cold(r) ? cold_loaded_bytes(r) : value_bytes(r);
    return db_prefetch_value(ks, key);
}

bool db_is_behind(const struct keyspace *ks)
{
    return ks->tier != NULL && ks->tier->is_behind(ks->tier);
}

void db_will_change(const struct keyspace *ks, const struct db_key *key)
{
    if (ks->tier != NULL) ks->tier->opened(ks->tier, key);
}

/* A load cannot fail, so nothing is refused to it. */
static struct record *copy_from_disk(const struct keyspace *ks, const struct record *r)
{
    uint32_t veto = veto_lift();
    veto_begin_exemption();
    struct record *copy = ks->tier->copy(ks->tier, r);
    veto_end_exemption();
    veto_resume(veto);
    return copy;
}

void db_with_value(const struct keyspace *ks, struct record *r,
                   void (*each)(void *ctx, struct record *r), void *ctx)
{
    struct record *shown = record_is_cold(r) ? copy_from_disk(ks, r) : r;
    each(ctx, shown);
    if (shown != r) record_free(shown);
}

void db_replace(struct keyspace *ks, const struct db_key *key, struct record *r)
{
    struct table *t = db__table(&ks->db[key->db], key->slot);
    struct table_pos pos;
    const void *old = table_find(t, key->hash, key->name, db__key_of, &pos);
    assert(old != NULL);
    table_replace(t, &pos, r);
}

struct sweep {
    db_sampled *each;
    void *ctx;
    uint16_t slot;
};

static void prefetch_item(void *ctx, void *item)
{
    (void)ctx;
    __builtin_prefetch(item);
}

static void show_item(void *ctx, void *item)
{
    const struct sweep *s = ctx;
    s->each(s->ctx, s->slot, item);
}

/* Advances the clock hand to a bucket that exists and returns its table, or NULL if no bucket is
 * left. */
static const struct table *table_at(const struct keyspace *ks, struct db_hand *hand)
{
    for (; hand->db < ks->databases; *hand = (struct db_hand){.db = hand->db + 1}) {
        const struct database *d = &ks->db[hand->db];
        if (d->keys == 0) continue;
        if (hand->bucket < db__table(d, hand->slot)->buckets) return db__table(d, hand->slot);
        hand->slot = db__slot_with_keys(d, hand->slot + 1);
        hand->bucket = 0;
        if (hand->slot < SLOT_COUNT) return db__table(d, hand->slot);
    }
    hand->db = 0;
    return NULL;
}

bool db_sweep(const struct keyspace *ks, struct db_hand *hand, db_sampled *each, void *ctx)
{
    const struct table *t = table_at(ks, hand);
    if (t == NULL) return false;
    struct sweep s = {.each = each, .ctx = ctx, .slot = (uint16_t)hand->slot};
    uint32_t end = hand->bucket + SWEEP_BUCKETS;
    if (end > t->buckets) end = t->buckets;
    /* The bucket's index can be passed as the hash, because that hash maps to this bucket. */
    for (uint32_t i = hand->bucket; i < end + SWEEP_BUCKETS && i < t->buckets; i++)
        table_prefetch_bucket(t, i);
    for (uint32_t i = hand->bucket; i < end; i++)
        table_bucket_each(t, i, prefetch_item, NULL);
    for (; hand->bucket < end; hand->bucket++)
        table_bucket_each(t, hand->bucket, show_item, &s);
    return true;
}
