/* A lap of compaction goes through all buckets in order. It changes no content, so nothing is
 * notified. A bucket that is split or merged meanwhile may be missed until the next lap. The name
 * of a large value is queued, and the value is compacted later in separate steps. */
#include "shard/ds/compact.h"
#include "shard/db/db_priv.h"
#include "shard/db/upkeep.h"

/* A value that needs more compaction steps than this is treated as large. */
#define STEPS_AT_ONCE 4u

struct visit {
    struct keyspace *ks;
    struct db_lap *lap;
};

static bool must_stay(struct keyspace *ks, const struct db_lap *lap, const struct record *r)
{
    return (ks->walk.held != NULL && db_walk_holds(ks, r)) ||
           (ks->tier != NULL && ks->tier->reads(ks->tier, r)) ||
           (lap->is_held != NULL && lap->is_held(lap->ctx, r));
}

/* Compacts a few parts of a value. Returns true if more remain. */
static bool compact_some(struct record *r, struct value_cursor *cursor)
{
    for (uint32_t i = 0; i < STEPS_AT_ONCE; i++)
        if (!value_compact(r, cursor)) return false;
    return true;
}

static void *move_record(void *visit, void *item)
{
    const struct visit *v = visit;
    if (must_stay(v->ks, v->lap, item)) return item;
    struct record *r = record_compact(item);
    if (record_is_full(r) && compact_some(r, &(struct value_cursor){.at = {0}})) {
        struct bytes name = record_key(r);
        buf_add_bytes(&v->lap->later, name);
        buf_add(&v->lap->later, &name.len, sizeof name.len);
    }
    return r;
}

static void compact_large(const struct visit *v)
{
    struct db_lap *lap = v->lap;
    size_t len;
    memcpy(&len, lap->later.data + lap->later.len - sizeof len, sizeof len);
    size_t start = lap->later.len - sizeof len - len;
    struct db_key key = db_key((uint8_t)lap->db, bytes_view(lap->later.data + start, len));
    struct record *r = db_peek(v->ks, &key);
    if (r != NULL && !must_stay(v->ks, v->lap, r) && compact_some(r, &lap->cursor)) return;
    lap->later.len = start;
    lap->cursor = (struct value_cursor){.at = {0}};
}

bool db_compact_step(struct keyspace *ks, struct db_lap *lap)
{
    struct visit v = {ks, lap};
    lap->later.tag = MEM_EXEC;
    if (lap->later.len > 0) {
        compact_large(&v);
        return true;
    }
    for (; lap->db < ks->databases; lap->db++, lap->slot = lap->bucket = 0) {
        const struct database *d = &ks->db[lap->db];
        if (d->keys == 0) continue;
        if (lap->bucket >= db__table(d, lap->slot)->buckets) {
            lap->slot = db__slot_with_keys(d, lap->slot + 1);
            lap->bucket = 0;
        }
        if (lap->slot == SLOT_COUNT) continue;
        table_compact(db__table(d, lap->slot), lap->bucket++, move_record, &v);
        return true;
    }
    return false;
}

bool db_may_be_record(const void *block, size_t bytes)
{
    const struct record *r = block;
    size_t key_at = record__key_offset(r);
    return key_at <= bytes && record_key(r).len <= bytes - key_at && record_block_bytes(r) == bytes;
}

void db_compact_block(struct keyspace *ks, struct db_lap *lap, void *block, size_t bytes)
{
    struct table_pos pos;
    if (!db_may_be_record(block, bytes)) return;
    struct db_key key = db_key(0, record_key(block));
    for (const struct database *d = ks->db; d < ks->db + ks->databases; d++) {
        if (d->keys == 0 ||
            table_find(db__table(d, key.slot), key.hash, key.name, db__key_of, &pos) != block)
            continue;
        if (!must_stay(ks, lap, block))
            table_replace(db__table(d, key.slot), &pos, record_compact(block));
        return;
    }
}

void db_compact_record(struct keyspace *ks, const struct db_lap *lap, uint16_t slot, uint64_t hash,
                       struct record *r)
{
    struct table_pos pos;
    for (uint32_t db = 0; db < ks->databases; db++) {
        if (ks->db[db].keys == 0 || !db_holds(ks, (uint8_t)db, slot, hash, r)) continue;
        struct table *t = db__table(&ks->db[db], slot);
        if (must_stay(ks, lap, r) || table_find(t, hash, record_key(r), db__key_of, &pos) != r)
            return;
        r = record_compact(r);
        table_replace(t, &pos, r);
        if (record_is_full(r)) (void)compact_some(r, &(struct value_cursor){.at = {0}});
        return;
    }
}

void db_lap_free(struct db_lap *lap)
{
    buf_free(&lap->later);
}
