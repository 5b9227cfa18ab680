/* shard/db/walk.c: the snapshot walk, which visits all keys as they were at one moment. Nothing is
 * copied when a walk begins. Each bucket is saved when the walk reaches it, or just before one of
 * its keys changes, whichever is first.
 *
 * Every bucket has a mark. Beginning a walk flips which mark means "saved" (`walk.mark`), so all
 * buckets become unsaved at once. A split gives both halves the old bucket's mark, and a merge
 * waits until both buckets have the same (ds/table.h). So no key moves between saved and unsaved
 * buckets. The walk takes buckets in index order. That is safe because a new bucket is split off
 * from a lower one, and a removed bucket is merged into a lower one with the same mark.
 *
 * A database that is flushed during the walk keeps its position (struct walk_place) and is saved as
 * it is freed. A swapped database keeps its position too, and is saved under its old number. */
#include "shard/db/db_priv.h"
#include "shard/types/value.h"

#define STEP_BYTES (256u << 10) /* A bucket that has saved this much ends its step. */

struct saving {
    size_t bytes;
    const struct db_walk *walk;
    struct db_tier *tier;
    uint8_t db;
    uint16_t slot;
};

static void save_record(void *ctx, void *item)
{
    struct saving *s = ctx;
    const uint64_t *slots = s->walk->slots;
    if (likely(!record_is_cold(item))) s->bytes += value_bytes(item);
    if (likely(!record_is_cold(item)))
        s->walk->save(s->walk->ctx, s->db, s->slot, item);
    else if (slots == NULL || (slots[s->slot / 64] >> s->slot % 64 & 1))
        s->tier->save_later(s->tier, s->db, s->slot, item);
}

/* Prefetches a bucket's records, which are scattered in memory. Inlining is forced, because gcc
 * drops calls of a function that only prefetches. */
HOT_INLINE void fetch_records(const struct table *t, uint32_t bucket)
{
    for (const struct table_bucket *b = table__bucket(t, bucket); b != NULL; b = table__next(b))
        for (uint32_t e = 0; e < TABLE__ENTRIES; e++) {
            const char *item = table__entry_item(b->entry[e]);
            if (item == NULL) break;
            __builtin_prefetch(item);
            __builtin_prefetch(item + 64);
        }
}

/* Under many writes, commands have saved most buckets before the walk reaches them. */
HOT_INLINE void fetch(const struct keyspace *ks, const struct table *t, uint32_t bucket)
{
    if (bucket + 1 < t->buckets) __builtin_prefetch(table__next(table__bucket(t, bucket + 1)));
    if (bucket < t->buckets && table_bucket_mark(t, bucket) != ks->walk.mark)
        fetch_records(t, bucket);
}

/* Returns the size of the values that were saved. */
static size_t save_bucket(struct keyspace *ks, const struct database *db, uint32_t slot,
                          uint32_t bucket)
{
    struct table *t = db__table(db, slot);
    if (table_bucket_mark(t, bucket) == ks->walk.mark) return 0;
    struct saving s = {
        .walk = &ks->walk, .tier = ks->tier, .db = db->walk.db, .slot = (uint16_t)slot};
    if (ks->walk.save != NULL) table_bucket_each(t, bucket, save_record, &s);
    table_bucket_set_mark(t, bucket, ks->walk.mark);
    return s.bytes;
}

void db__walk_before(struct keyspace *ks, const struct db_key *key)
{
    const struct database *db = &ks->db[key->db];
    if (!db->walk.open) return;
    const struct table *t = db__table(db, key->slot);
    if (t->buckets == 0) return;
    uint32_t bucket = table__index(t, key->hash);
    if (table_bucket_mark(t, bucket) == ks->walk.mark) return;
    fetch_records(t, bucket); /* The client waits for this, so its cache misses should overlap. */
    save_bucket(ks, db, key->slot, bucket);
}

void db__walk_slot(struct keyspace *ks, struct database *db, uint16_t slot)
{
    if (!db->walk.open) return;
    for (uint32_t i = 0; i < db__table(db, slot)->buckets; i++)
        save_bucket(ks, db, slot, i);
}

void db__settle_telling(struct keyspace *ks)
{
    ks->reports =
        ks->on_open != NULL || ks->walk.open != 0 || ks->walk.held != NULL || ks->tier != NULL;
}

void db_walk_hold(struct keyspace *ks, struct db_held *h)
{
    h->next = ks->walk.held;
    ks->walk.held = h;
    db__settle_telling(ks);
}

void db_walk_let_go(struct keyspace *ks, struct db_held *h)
{
    struct db_held **link = &ks->walk.held;
    while (*link != h)
        link = &(*link)->next;
    *link = h->next;
    db__settle_telling(ks);
}

static struct db_held *held_of(const struct keyspace *ks, const struct record *r)
{
    struct db_held *h = ks->walk.held;
    while (h != NULL && h->record != r)
        h = h->next;
    return h;
}

void db__walk_release(struct keyspace *ks, const struct record *r)
{
    struct db_held *h = held_of(ks, r);
    if (h == NULL) return;
    db_walk_let_go(ks, h);
    h->changes(h);
}

bool db__walk_step(struct keyspace *ks, struct database *db, uint32_t *buckets)
{
    struct walk_place *at = &db->walk;
    if (db__walk_is_ahead(ks)) return true;
    for (; at->slot < SLOT_COUNT; at->slot++, at->bucket = 0) {
        const struct table *t = db__table(db, at->slot);
        for (; at->bucket < t->buckets; at->bucket++, --*buckets) {
            if (*buckets == 0) return true;
            if (at->bucket == 0) fetch(ks, t, 0);
            fetch(ks, t, at->bucket + 1);
            if (save_bucket(ks, db, at->slot, at->bucket) >= STEP_BYTES) *buckets = 1;
        }
    }
    at->open = false;
    ks->walk.open--;
    db__settle_telling(ks);
    return false;
}

void db_walk_begin(struct keyspace *ks, db_saved *save, void *ctx)
{
    assert(ks->walk.open == 0);
    assert(ks->walk.held == NULL);
    ks->walk.save = save;
    ks->walk.ctx = ctx;
    ks->walk.slots = NULL;
    ks->walk.mark ^= TABLE__WALK_A;
    for (uint32_t i = 0; i < ks->databases; i++) {
        if (ks->db[i].blocks == NULL) continue;
        ks->db[i].walk = (struct walk_place){.open = true, .db = (uint8_t)i};
        ks->walk.open++;
    }
    db__settle_telling(ks);
}

bool db_walk_step(struct keyspace *ks, uint32_t buckets)
{
    bool saves_cold = ks->tier != NULL && ks->tier->save_step(ks->tier);
    for (uint32_t i = 0; i < ks->databases; i++)
        if (ks->db[i].walk.open && db__walk_step(ks, &ks->db[i], &buckets)) return true;
    if (saves_cold || (ks->tier != NULL && ks->tier->unsaved > 0)) return true;
    return ks->walk.open != 0; /* An emptied database is saved by the code that frees it. */
}

void db_walk_only(struct keyspace *ks, const uint64_t *slots)
{
    ks->walk.slots = slots;
}

bool db_walk_is_wanted(const struct keyspace *ks)
{
    return ks->walk.save != NULL;
}

bool db_walk_has_buckets(const struct keyspace *ks)
{
    return ks->walk.open != 0;
}

void db_walk_save(struct keyspace *ks, uint8_t db, uint16_t slot, const struct record *r)
{
    if (ks->walk.save != NULL) ks->walk.save(ks->walk.ctx, db, slot, r);
}

bool db_walk_holds(const struct keyspace *ks, const struct record *r)
{
    return held_of(ks, r) != NULL;
}

void db_walk_give_up(struct keyspace *ks)
{
    ks->walk.save = NULL;
    ks->walk.held = NULL;
    db__settle_telling(ks);
}

bool db__walk_check(const struct keyspace *ks, const struct table *t)
{
    for (uint32_t i = 0; i < t->buckets && ks->walk.open == 0; i++)
        if (table_bucket_mark(t, i) != ks->walk.mark) return false;
    return true;
}
