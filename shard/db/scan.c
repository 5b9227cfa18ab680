/* shard/db/scan.c: iterating over slots: SCAN, reading one whole slot, and picking a random key.
 *
 * A cursor is slot << 32 | position in the slot's table. Clients see it in a shorter form
 * (cursor.h). */
#include "shard/db/db_priv.h"

#define POSITION_BITS 32u

struct each {
    void (*call)(void *ctx, struct record *r);
    void *ctx;
};

static void each_record(void *ctx, void *item)
{
    const struct each *e = ctx;
    e->call(e->ctx, item);
}

uint32_t db__slot_with_keys(const struct database *db, uint32_t slot)
{
    while (slot < SLOT_COUNT) {
        if (slot % GROUP_SLOTS == 0 && db->groups[slot / GROUP_SLOTS] == 0) {
            slot += GROUP_SLOTS;
        } else if (db__table(db, slot)->count == 0) {
            slot++;
        } else {
            return slot;
        }
    }
    return SLOT_COUNT;
}

uint32_t db_next_slot(const struct keyspace *ks, uint8_t db, uint32_t slot)
{
    return ks->db[db].blocks == NULL ? SLOT_COUNT : db__slot_with_keys(&ks->db[db], slot);
}

uint64_t db_scan(const struct keyspace *ks, uint8_t db, uint64_t cursor,
                 void (*each)(void *ctx, struct record *r), void *ctx)
{
    assert(db < ks->databases);
    const struct database *d = &ks->db[db];
    uint64_t slot = cursor >> POSITION_BITS, at = cursor & UINT32_MAX;
    if (d->blocks == NULL || slot >= SLOT_COUNT) return 0;
    struct each e = {each, ctx};
    if (db__table(d, (uint32_t)slot)->count == 0) {
        slot = db__slot_with_keys(d, (uint32_t)slot);
        at = 0;
        if (slot == SLOT_COUNT) return 0;
    }
    at = table_scan(db__table(d, (uint32_t)slot), at, each_record, &e);
    if (at == 0) slot = db__slot_with_keys(d, (uint32_t)slot + 1);
    return slot == SLOT_COUNT ? 0 : slot << POSITION_BITS | at;
}

uint16_t db_scan_slot(uint64_t cursor)
{
    /* The mask keeps the slot in range, since a client may send any cursor. */
    return (uint16_t)(cursor >> POSITION_BITS & (SLOT_COUNT - 1));
}

uint64_t db_scan_from_slot(uint16_t slot)
{
    return (uint64_t)slot << POSITION_BITS;
}

void db_slot_each(const struct keyspace *ks, uint8_t db, uint16_t slot,
                  void (*each)(void *ctx, struct record *r), void *ctx)
{
    assert(db < ks->databases);
    assert(slot < SLOT_COUNT);
    if (ks->db[db].blocks == NULL) return;
    const struct table *t = db__table(&ks->db[db], slot);
    struct each e = {each, ctx};
    for (uint32_t i = 0; i < t->buckets; i++)
        table_bucket_each(t, i, each_record, &e);
}

uint32_t db__random_slot(const struct database *d, struct rng *rng)
{
    /* Pick a random key number n, and find the slot that holds the n-th key. This weights each slot
     * by its number of keys. */
    uint64_t n = rng_below(rng, d->keys);
    uint32_t group = 0;
    while (n >= d->groups[group])
        n -= d->groups[group++];
    uint32_t slot = group * GROUP_SLOTS;
    while (n >= db__table(d, slot)->count)
        n -= db__table(d, slot++)->count;
    assert(slot < SLOT_COUNT);
    return slot;
}

struct record *db_random(const struct keyspace *ks, uint8_t db, struct rng *rng)
{
    assert(db < ks->databases);
    const struct database *d = &ks->db[db];
    if (d->keys == 0) return NULL;
    return table_random(db__table(d, db__random_slot(d, rng)), rng);
}
