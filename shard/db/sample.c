/* shard/db/sample.c: samples keys for eviction. The hash is keyed, so the keys of a bucket are
 * unrelated, except perhaps for a hash tag. Neighbouring keys are therefore as good a sample as
 * scattered ones, and each saves a cache miss. */
#include "shard/db/db_priv.h"
#include "shard/db/upkeep.h"

/* The most buckets that one sample visits. */
#define LOOKS_MAX 64u

struct sample {
    const struct database *db;
    struct rng *rng;
    db_sampled *each;
    void *ctx;
    bool expiring;
    uint16_t slot;
    uint32_t want, found, looks;
};

static void load_item(void *ctx, void *item)
{
    (void)ctx;
    __builtin_prefetch(item);
}

static void take_item(void *ctx, void *item)
{
    struct sample *s = ctx;
    struct record *r = item;
    /* Skip a key without a TTL, which only shares its bucket with one that has a TTL. */
    if (s->expiring && !(r->flags & RECORD_EXPIRES)) return;
    s->found++;
    s->each(s->ctx, s->slot, r);
}

/* Samples the whole bucket, since otherwise its last keys would never be evicted. */
static void take_bucket(struct sample *s, const struct table *t, uint32_t bucket)
{
    s->looks++;
    table_bucket_each(t, bucket, load_item, NULL);
    table_bucket_each(t, bucket, take_item, s);
}

static bool is_enough(const struct sample *s)
{
    return s->found >= s->want || s->looks >= LOOKS_MAX;
}

static void take_buckets(struct sample *s, uint32_t slot, uint32_t from, uint32_t to)
{
    const struct table *t = db__table(s->db, slot);
    for (uint32_t at = from; at < to && !is_enough(s); at++) {
        if (s->expiring) at = db__deadlines_next_bucket(s->db->deadlines, slot, t->buckets, at);
        if (at >= to) return;
        take_bucket(s, t, at);
    }
}

/* Samples a slot's buckets, starting at a random one and wrapping around. */
static void take_slot(struct sample *s, uint32_t slot)
{
    uint32_t buckets = db__table(s->db, slot)->buckets;
    s->slot = (uint16_t)slot;
    s->looks++; /* The slot may have no key, if a stale deadline was left. */
    if (buckets == 0) return;
    uint32_t first = (uint32_t)rng_below(s->rng, buckets);
    take_buckets(s, slot, first, buckets);
    take_buckets(s, slot, 0, first);
}

static void take_slots(struct sample *s, uint32_t from, uint32_t to)
{
    for (uint32_t slot = from; slot < to && !is_enough(s); slot++) {
        slot = s->expiring ? db__deadlines_next_slot(s->db->deadlines, slot)
                           : db__slot_with_keys(s->db, slot);
        if (slot >= to) return;
        take_slot(s, slot);
    }
}

void db_sample(const struct keyspace *ks, uint8_t db, bool expiring, uint32_t want, struct rng *rng,
               db_sampled *each, void *ctx)
{
    assert(db < ks->databases);
    const struct database *d = &ks->db[db];
    if ((expiring ? d->expires : d->keys) == 0) return;
    struct sample s = {
        .db = d, .rng = rng, .each = each, .ctx = ctx, .expiring = expiring, .want = want};
    /* Picking a slot weighted by its number of keys favours full slots. Picking one uniformly also
     * finds keys with a TTL when another slot is full of keys without one. So the more keys lack a
     * TTL, the more often the pick is uniform. */
    bool by_chance = expiring && rng_below(rng, 2 * d->keys) < d->keys - d->expires;
    uint32_t first = by_chance ? (uint32_t)rng_below(rng, SLOT_COUNT) : db__random_slot(d, rng);
    take_slots(&s, first, SLOT_COUNT);
    take_slots(&s, 0, first);
}

/* A run of buckets favours the keys behind empty ones. Evicting those widens the gap, until a sample
 * that begins in it finds nothing. */
static void take_scattered(struct sample *s, uint16_t slot)
{
    const struct table *t = db__table(s->db, slot);
    s->slot = slot;
    while (!is_enough(s))
        take_bucket(s, t, (uint32_t)rng_below(s->rng, t->buckets));
}

void db_sample_slot(const struct keyspace *ks, uint8_t db, uint16_t slot, bool expiring,
                    uint32_t want, struct rng *rng, db_sampled *each, void *ctx)
{
    const struct database *d = &ks->db[db];
    if ((expiring ? d->expires : d->keys) == 0) return;
    struct sample s = {
        .db = d, .rng = rng, .each = each, .ctx = ctx, .expiring = expiring, .want = want};
    if (db_slot_count(ks, db, slot) > LOOKS_MAX) take_scattered(&s, slot);
    if (s.found > 0) return;
    s.looks = 0; /* The slot is small, or few of its keys have a TTL. */
    take_slots(&s, slot, slot + 1u);
}

bool db_holds(const struct keyspace *ks, uint8_t db, uint16_t slot, uint64_t hash,
              const struct record *r)
{
    const struct database *d = &ks->db[db];
    return d->blocks != NULL && table_holds(db__table(d, slot), hash, r);
}
