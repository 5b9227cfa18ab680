#include "shard/db/hidden.h"

#include "shard/db/db_priv.h"

void db_hide_slots(struct keyspace *ks, const bool *by_slot)
{
    ks->hidden = by_slot;
}

const bool *db_hidden_slots(const struct keyspace *ks)
{
    return ks->hidden;
}

bool db_is_hidden(const struct keyspace *ks, uint16_t slot)
{
    return ks->hidden != NULL && ks->hidden[slot];
}

uint64_t db_count_in(const struct keyspace *ks, uint8_t db, const bool *by_slot)
{
    uint64_t keys = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        const bool *next = memchr(by_slot + slot, true, SLOT_COUNT - slot);
        if (next == NULL) break;
        slot = db_next_slot(ks, db, (uint32_t)(next - by_slot));
        if (slot < SLOT_COUNT && by_slot[slot]) keys += db_slot_count(ks, db, (uint16_t)slot);
    }
    return keys;
}

bool db_has_keys_in(const struct keyspace *ks, const bool *by_slot)
{
    for (uint32_t db = 0; db < ks->databases; db++)
        if (db_count(ks, (uint8_t)db) > 0 && db_count_in(ks, (uint8_t)db, by_slot) > 0) return true;
    return false;
}

uint64_t db_count_visible(const struct keyspace *ks, uint8_t db)
{
    return db_count(ks, db) - (ks->hidden != NULL ? db_count_in(ks, db, ks->hidden) : 0);
}

static uint32_t next_visible(const struct keyspace *ks, uint8_t db, uint32_t slot)
{
    while ((slot = db_next_slot(ks, db, slot)) < SLOT_COUNT && ks->hidden[slot])
        slot++;
    return slot;
}

uint64_t db_scan_visible(const struct keyspace *ks, uint8_t db, uint64_t cursor,
                         void (*each)(void *ctx, struct record *r), void *ctx)
{
    if (ks->hidden != NULL) {
        uint32_t slot = next_visible(ks, db, db_scan_slot(cursor));
        if (slot == SLOT_COUNT) return 0;
        if (slot != db_scan_slot(cursor)) cursor = db_scan_from_slot((uint16_t)slot);
    }
    return db_scan(ks, db, cursor, each, ctx);
}

struct record *db_random_visible(const struct keyspace *ks, uint8_t db, struct rng *rng)
{
    if (ks->hidden == NULL) return db_random(ks, db, rng);
    uint64_t keys = db_count_visible(ks, db);
    if (keys == 0) return NULL;
    const struct database *d = &ks->db[db];
    uint32_t slot = next_visible(ks, db, 0);
    for (uint64_t n = rng_below(rng, keys); n >= db__table(d, slot)->count;
         slot = next_visible(ks, db, slot + 1))
        n -= db__table(d, slot)->count;
    return table_random(db__table(d, slot), rng);
}
