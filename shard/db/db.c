/* shard/db/db.c: finding, opening and committing keys, and maintaining the counters of keys and
 * bytes. */
#include "shard/db/db.h"

#include "shard/base/memory/veto.h"
#include "shard/db/db_priv.h"
#include "shard/db/loan.h"
#include "shard/db/upkeep.h"
#include "shard/types/cold.h"

#define GARBAGE_AT_ONCE 64u /* This many elements of a flushed value are freed at once. */

uint64_t db__hash_of(const void *item)
{
    return hash_bytes(record_key(item));
}

/* ---- databases */

const struct slot_block db__no_block;

static bool has_block(const struct database *db, uint32_t slot)
{
    return db->blocks[slot / SLOT_BLOCK] != &db__no_block;
}

static bool database_fill(struct database *db)
{
    db->blocks = mem_try_alloc(MEM_TABLE, BLOCKS * sizeof *db->blocks);
    db->groups = mem_try_zalloc(MEM_TABLE, GROUPS * sizeof *db->groups);
    if (db->blocks == NULL || db->groups == NULL) {
        mem_free(MEM_TABLE, db->blocks, BLOCKS * sizeof *db->blocks);
        mem_free(MEM_TABLE, db->groups, GROUPS * sizeof *db->groups);
        *db = (struct database){0};
        return false;
    }
    for (uint32_t i = 0; i < BLOCKS; i++)
        db->blocks[i] = (struct slot_block *)(uintptr_t)&db__no_block;
    return true;
}

/* Allocates the block of table heads that contains `slot`. Its memory belongs to no slot, so it is
 * excluded from what open entries count. Returns false if memory runs out. */
COLD static bool make_block(struct keyspace *ks, struct database *db, uint32_t slot)
{
    int64_t before = mem_thread_data_bytes();
    bool filled = db->blocks != NULL || database_fill(db);
    struct slot_block *b = filled ? mem_try_zalloc(MEM_TABLE, sizeof *b) : NULL;
    if (b != NULL) db->blocks[slot / SLOT_BLOCK] = b;
    db->blocks_count += b != NULL;
    ks->attributed += mem_thread_data_bytes() - before;
    return b != NULL;
}

/* Like make_block(), for changes that must not fail. It aborts without memory, as mem_alloc() does
 * for small fixed sizes. */
static void need_block(struct keyspace *ks, struct database *db, uint32_t slot)
{
    if (unlikely(!has_block(db, slot)) && !make_block(ks, db, slot))
        mem_die(sizeof(struct slot_block));
}

static size_t keyspace_bytes(uint32_t databases)
{
    return sizeof(struct keyspace) + databases * sizeof(struct database);
}

struct keyspace *keyspace_new(uint32_t databases)
{
    assert(databases > 0);
    assert(databases <= DATABASES_MAX);
    struct keyspace *ks = mem_zalloc(MEM_TABLE, keyspace_bytes(databases));
    ks->databases = databases;
    ks->epoch_ms = -1;
    return ks;
}

void keyspace_free(struct keyspace *ks)
{
    if (ks == NULL) return;
    db_walk_give_up(ks);
    for (uint32_t i = 0; i < ks->databases; i++) {
        struct db_garbage *g = db_detach(ks, (uint8_t)i);
        while (g != NULL && !db_garbage_free_slice(g, UINT32_MAX))
            continue;
    }
    mem_free(MEM_TABLE, ks, keyspace_bytes(ks->databases));
}

static struct database *database_of(struct keyspace *ks, const struct db_key *key)
{
    assert(key->db < ks->databases);
    assert(key->slot < SLOT_COUNT);
    return &ks->db[key->db];
}

/* Returns the table of the key's slot, or NULL if the database has no tables. */
static inline const struct table *slot_table(const struct keyspace *ks, const struct db_key *key)
{
    assert(key->db < ks->databases);
    const struct database *db = &ks->db[key->db];
    return likely(db->blocks != NULL) ? db__table(db, key->slot & (SLOT_COUNT - 1)) : NULL;
}

/* ---- find and commit */

void db_prefetch_slot(const struct keyspace *ks, const struct db_key *key)
{
    __builtin_prefetch(slot_table(ks, key));
}

const struct table_bucket *db_prefetch_bucket(const struct keyspace *ks, const struct db_key *key)
{
    const struct table *t = slot_table(ks, key);
    return likely(t != NULL) ? table_prefetch_bucket(t, key->hash) : NULL;
}

void db_prefetch_counters(const struct keyspace *ks, const struct db_key *key)
{
    const struct database *db = &ks->db[key->db];
    if (likely(db->blocks != NULL)) __builtin_prefetch(db__bytes(db, key->slot), 1);
}

/* Records are aligned to 8 bytes only, so one of less than 128 bytes can lie in three cache lines.
 * Reaching further would fetch a third line for nearly every record, however small. */
#define RECORD_REACH 96u

void db_prefetch_records(const struct table_bucket **buckets, uint64_t *hashes, uint32_t count)
{
    uint32_t late = 0;
    for (uint32_t i = 0; i < count; i++) {
        if (buckets[i] == NULL) continue;
        const struct table_bucket *overflow =
            table_prefetch_in(buckets[i], hashes[i], RECORD_REACH);
        if (likely(overflow == NULL)) continue;
        buckets[late] = overflow;
        hashes[late++] = hashes[i];
    }
    for (uint32_t i = 0; i < late; i++)
        (void)table_prefetch_in(buckets[i], hashes[i], RECORD_REACH);
}

struct record *db_peek(const struct keyspace *ks, const struct db_key *key)
{
    const struct table *t = slot_table(ks, key);
    return likely(t != NULL) ? table_find(t, key->hash, key->name, db__key_of, NULL) : NULL;
}

COLD static void load_value(const struct keyspace *ks, const struct db_key *key, struct record *r)
{
    uint32_t veto = veto_lift();
    veto_begin_exemption();
    ks->tier->load(ks->tier, key, r);
    veto_end_exemption();
    veto_resume(veto);
}

static struct record *with_value(const struct keyspace *ks, const struct db_key *key,
                                 struct record *r)
{
    if (unlikely(r != NULL && record_is_cold(r))) load_value(ks, key, r);
    return r;
}

struct record *db_find(const struct keyspace *ks, const struct db_key *key)
{
    return with_value(ks, key, db_peek(ks, key));
}

/* Returns the flags that give a commit more to do. Most records have none. */
static inline uint8_t marks_of(const struct record *r)
{
    return r != NULL ? r->flags & (RECORD_TIMES | RECORD_BLESSED) : 0;
}

static inline void entry_settle(const struct keyspace *ks, struct db_entry *entry)
{
    const struct record *r = entry->record;
    entry->was = entry->record;
    entry->marks_before = marks_of(r);
    if (unlikely(entry->marks_before != 0)) {
        entry->expire_before = record_expire_ms(r);
        entry->due_before = record_due_ms(r);
    }
    entry->bytes_before = mem_thread_data_bytes() - ks->attributed;
}

static void prepare_change(struct keyspace *ks, const struct db_key *key, const struct record *r)
{
    if (ks->walk.open != 0) db__walk_before(ks, key);
    if (ks->walk.held != NULL) db__walk_release(ks, r);
    if (ks->tier != NULL) ks->tier->opened(ks->tier, key);
}

struct record *db_stand_in(struct keyspace *ks, const struct db_key *key, struct record *r)
{
    struct table *t = db__table(database_of(ks, key), key->slot);
    struct table_pos pos;
    struct record *was = table_find(t, key->hash, key->name, db__key_of, &pos);
    assert(was != NULL && r != NULL);
    prepare_change(ks, key, was);
    table_replace(t, &pos, r);
    return was;
}

COLD static void report_open(struct keyspace *ks, const struct db_key *key, struct db_entry *entry)
{
    const struct record *r = entry->record;
    prepare_change(ks, key, r);
    if (ks->on_open == NULL) return;
    /* The listener runs before entry->before is filled, because it may load a cold value. */
    ks->on_open(ks->on_open_ctx, key, r);
    entry->before = (struct db_before){.type = r != NULL ? record_type(r) : VALUE_NONE,
                                       .expire_ms = r != NULL ? record_expire_ms(r) : -1,
                                       .bytes = r != NULL ? value_stored_bytes(r) : 0};
}

void db_open_key(struct keyspace *ks, const struct db_key *key, struct db_entry *entry_out)
{
    const struct table *t = slot_table(ks, key);
    entry_out->record =
        likely(t != NULL) ? table_find(t, key->hash, key->name, db__key_of, &entry_out->pos) : NULL;
    entry_settle(ks, entry_out);
    if (unlikely(ks->reports)) report_open(ks, key, entry_out);
}

void db_load(struct keyspace *ks, const struct db_key *key, struct db_entry *entry)
{
    if (entry->record != NULL && record_is_cold(entry->record))
        entry->before.bytes = value_stored_bytes(with_value(ks, key, entry->record));
}

void db_open(struct keyspace *ks, const struct db_key *key, struct db_entry *entry_out)
{
    db_open_key(ks, key, entry_out);
    db_load(ks, key, entry_out);
}

void db_reopen(struct keyspace *ks, const struct db_key *key, struct db_entry *entry)
{
    struct db_before before = entry->before;
    bool reports = ks->reports;
    ks->reports = false;
    db_open_key(ks, key, entry);
    ks->reports = reports;
    entry->before = before;
}

void db_on_open(struct keyspace *ks, db_opened *fn, void *ctx)
{
    ks->on_open = fn;
    ks->on_open_ctx = ctx;
    db__settle_telling(ks);
}

/* ks->attributed stays unchanged: nothing is allocated or freed, so the baselines of open entries
 * remain valid. */
void db_move_bytes(struct keyspace *ks, const struct db_key *key, int64_t bytes)
{
    struct database *db = database_of(ks, key);
    assert(db->blocks != NULL);
    need_block(ks, db, key->slot);
    db->bytes += bytes;
    *db__bytes(db, key->slot) += bytes;
}

/* Adds `count` keys with a TTL, whose expiry times add up to `sum_ms`, to the statistics. Both may
 * be negative, modulo 2^64. */
static void add_expiries(struct database *db, uint64_t count, uint64_t sum_ms)
{
    if (db->expires == 0) {
        if (count == 0) return;
        stat_set(&db->expire_base_ms, sum_ms / count);
        stat_set(&db->expire_sum_ms, 0);
    }
    stat_bump(&db->expires, count);
    stat_bump(&db->expire_sum_ms, sum_ms - count * db->expire_base_ms);
}

static void count_expiry(struct database *db, int64_t before_ms, int64_t after_ms)
{
    if (before_ms != -1) add_expiries(db, UINT64_MAX, -(uint64_t)before_ms);
    if (after_ms != -1) add_expiries(db, 1, (uint64_t)after_ms);
}

static bool commit_insert(struct keyspace *ks, struct database *db, const struct db_key *key,
                          struct db_entry *entry)
{
    if (unlikely(db->blocks == NULL || !has_block(db, key->slot)) && !make_block(ks, db, key->slot))
        return false;
    struct table *t = db__table(db, key->slot);
    uint32_t buckets = t->buckets;
    bool inserted = table_insert(t, key->hash, entry->record, db__hash_of, &entry->pos);
    if (unlikely(db->deadlines != NULL)) db__deadlines_follow(db, key->slot, buckets);
    if (!inserted) return false;
    if (unlikely(buckets == 0)) db__walk_new(ks, t);
    stat_bump(&db->keys, 1);
    db->groups[key->slot / GROUP_SLOTS]++;
    return true;
}

static void commit_remove(struct database *db, const struct db_key *key,
                          const struct db_entry *entry)
{
    struct table *t = db__table(db, key->slot);
    uint32_t buckets = t->buckets;
    table_remove(t, &entry->pos, db__hash_of);
    if (unlikely(db->deadlines != NULL)) db__deadlines_follow(db, key->slot, buckets);
    stat_bump(&db->keys, UINT64_MAX);
    db->groups[key->slot / GROUP_SLOTS]--;
}

/* Updates the expiry counters and deadlines at a commit, and keeps a blessed key blessed. */
static void commit_marks(struct keyspace *ks, struct database *db, const struct db_key *key,
                         const struct db_entry *entry)
{
    struct record *r = entry->record;
    uint8_t before = entry->marks_before & RECORD_TIMES, now = marks_of(r) & RECORD_TIMES;
    if (r != NULL) r->flags |= entry->marks_before & RECORD_BLESSED;
    int64_t expire_ms = r != NULL ? record_expire_ms(r) : -1,
            due_ms = r != NULL ? record_due_ms(r) : -1;
    int64_t before_ms = before != 0 ? entry->expire_before : -1;
    if (expire_ms != before_ms) count_expiry(db, before_ms, expire_ms);
    if ((now ^ before) & RECORD_TIMED) stat_bump(&db->timed, now & RECORD_TIMED ? 1 : UINT64_MAX);
    if (now != 0 && (before == 0 || due_ms != entry->due_before))
        db__deadline_add(ks, db, key->slot, entry->pos.home_index, due_ms);
}

bool db_commit(struct keyspace *ks, const struct db_key *key, struct db_entry *entry)
{
    struct database *db = database_of(ks, key);
    struct record *r = entry->record;
    if (entry->was != NULL) {
        assert(table__entry_item(entry->pos.bucket->entry[entry->pos.entry]) == entry->was);
        if (r == NULL)
            commit_remove(db, key, entry);
        else if (r != entry->was)
            table_replace(db__table(db, key->slot), &entry->pos, r);
    } else if (r != NULL) {
        if (!commit_insert(ks, db, key, entry)) return false;
    } else {
        return true;
    }
    if (unlikely((marks_of(r) | entry->marks_before) != 0)) commit_marks(ks, db, key, entry);
    int64_t bytes = mem_thread_data_bytes() - ks->attributed - entry->bytes_before;
    *db__bytes(db, key->slot) += bytes;
    db->bytes += bytes;
    ks->attributed += bytes;
    if (bytes < 0) ks->shrunk -= bytes;
    entry_settle(ks, entry);
    return true;
}

/* ---- counts */

uint64_t db_count(const struct keyspace *ks, uint8_t db)
{
    assert(db < ks->databases);
    return stat_get(&ks->db[db].keys);
}

uint64_t db_count_expires(const struct keyspace *ks, uint8_t db)
{
    assert(db < ks->databases);
    return stat_get(&ks->db[db].expires);
}

uint64_t db_count_timed(const struct keyspace *ks, uint8_t db)
{
    assert(db < ks->databases);
    return stat_get(&ks->db[db].timed);
}

int64_t db_average_ttl_ms(const struct keyspace *ks, uint8_t db, int64_t now_ms)
{
    assert(db < ks->databases);
    const struct database *d = &ks->db[db];
    uint64_t count = stat_get(&d->expires);
    if (count == 0) return 0;
    int64_t sum_ms = (int64_t)stat_get(&d->expire_sum_ms);
    int64_t left_ms = (int64_t)stat_get(&d->expire_base_ms) - now_ms + sum_ms / (int64_t)count;
    return left_ms > 0 ? left_ms : 0;
}

uint64_t db_slot_count(const struct keyspace *ks, uint8_t db, uint16_t slot)
{
    assert(db < ks->databases);
    assert(slot < SLOT_COUNT);
    return ks->db[db].blocks != NULL ? db__table(&ks->db[db], slot)->count : 0;
}

void db_list_used(const struct keyspace *ks, struct db_list *out)
{
    out->count = 0;
    for (uint32_t i = 0; i < ks->databases; i++)
        if (ks->db[i].blocks != NULL) out->db[out->count++] = (uint8_t)i;
}

void db_slot_stats_in(const struct keyspace *ks, const struct db_list *used, uint16_t slot,
                      struct db_slot_stats *out)
{
    assert(slot < SLOT_COUNT);
    *out = (struct db_slot_stats){0};
    int64_t bytes = 0;
    for (uint32_t i = 0; i < used->count; i++) {
        const struct database *db = &ks->db[used->db[i]];
        out->keys += db__table(db, slot)->count;
        bytes += *db__bytes(db, slot);
    }
    out->bytes = bytes > 0 ? (uint64_t)bytes : 0;
}

void db_slot_stats(const struct keyspace *ks, uint16_t slot, struct db_slot_stats *out)
{
    struct db_list used;
    db_list_used(ks, &used);
    db_slot_stats_in(ks, &used, slot, out);
}

/* Open entries do not count the bytes that are added to `attributed`. */
void db_grew_beside(struct keyspace *ks, int64_t bytes)
{
    ks->attributed += bytes;
}

int64_t db_grown_bytes(const struct keyspace *ks)
{
    return ks->attributed;
}

int64_t db_written_bytes(const struct keyspace *ks)
{
    return ks->attributed + ks->shrunk;
}

uint64_t db_data_bytes(const struct keyspace *ks)
{
    int64_t bytes = 0;
    for (uint32_t i = 0; i < ks->databases; i++)
        bytes += ks->db[i].bytes;
    return bytes > 0 ? (uint64_t)bytes : 0;
}

/* ---- The tables of sparse databases */

#define HEADS_BYTES (sizeof(struct slot_block) + GROUP_DEADLINES_BYTES)
#define SLOT_BYTES (sizeof(struct table_bucket) + SLOT_DEADLINES_BYTES)
static_assert(HEADS_BYTES + SLOT_BYTES == DB_KEY_TABLES_BYTES, "a key may be alone in its block");

uint64_t db_tables_bytes(const struct keyspace *ks, uint8_t db)
{
    assert(db < ks->databases);
    uint64_t blocks = ks->db[db].blocks_count, keys = ks->db[db].keys, slots = blocks * SLOT_BLOCK;
    return blocks * HEADS_BYTES + (keys < slots ? keys : slots) * SLOT_BYTES;
}

static void release_block(struct database *db, uint32_t slot)
{
    if (!has_block(db, slot)) return;
    struct slot_block **b = &db->blocks[slot / SLOT_BLOCK];
    for (uint32_t i = 0; i < SLOT_BLOCK; i++)
        db->bytes -= (*b)->bytes[i];
    mem_free(MEM_TABLE, *b, sizeof **b);
    *b = (struct slot_block *)(uintptr_t)&db__no_block;
    db->blocks_count--;
}

static void release_group(struct database *db, uint32_t group)
{
    for (uint32_t slot = 0; slot < GROUP_SLOTS; slot += SLOT_BLOCK)
        release_block(db, group * GROUP_SLOTS + slot);
    if (db->deadlines != NULL) db__deadlines_drop_group(db->deadlines, group);
}

void db_release_tables(struct keyspace *ks)
{
    int64_t before = mem_thread_data_bytes();
    for (struct database *db = ks->db + 1; db < ks->db + ks->databases; db++)
        for (uint32_t group = 0; group < GROUPS && db->blocks_count > 0; group++)
            if (db->groups[group] == 0) release_group(db, group);
    ks->attributed += mem_thread_data_bytes() - before;
}

bool db_can_release_tables(const struct keyspace *ks, const struct db_key *key)
{
    const struct database *db = &ks->db[key->db];
    return key->db != 0 && db->blocks != NULL && db->groups[key->slot / GROUP_SLOTS] <= 1;
}

/* ---- whole databases */

/* The former contents of a flushed database, while they are freed. */
struct db_garbage {
    struct keyspace *ks; /* The keyspace that the flushed database belonged to. */
    struct database db;
    uint32_t slot;
    /* A large value that was taken out of its table and is being freed in slices. */
    struct record *big;
};

/* Moves the fields one by one instead of copying the struct, because other threads may be reading
 * the counters. */
static void database_move(struct database *to, const struct database *from)
{
    to->blocks = from->blocks;
    to->blocks_count = from->blocks_count;
    to->groups = from->groups;
    to->deadlines = from->deadlines;
    to->bytes = from->bytes;
    to->walk = from->walk;
    stat_set(&to->keys, from->keys);
    stat_set(&to->expires, from->expires);
    stat_set(&to->timed, from->timed);
    stat_set(&to->expire_base_ms, from->expire_base_ms);
    stat_set(&to->expire_sum_ms, from->expire_sum_ms);
}

struct db_garbage *db_detach(struct keyspace *ks, uint8_t db)
{
    assert(db < ks->databases);
    struct database *d = &ks->db[db];
    if (d->blocks == NULL) return NULL;
    struct db_garbage *g = mem_alloc(MEM_TABLE, sizeof *g);
    *g = (struct db_garbage){.ks = ks, .db = *d};
    database_move(d, &(struct database){.keys = 0});
    return g;
}

static void garbage_item(void *ctx, void *item)
{
    struct db_garbage *g = ctx;
    if (value_free_cost(item) <= GARBAGE_AT_ONCE)
        record_free(item);
    else
        g->big = item;
}

/* Frees the keys of the current slot, subtracting the work from *left. Returns true when the slot
 * is empty. */
static bool garbage_slot(struct db_garbage *g, uint32_t *left)
{
    struct table *t = db__table(&g->db, g->slot);
    if (t->root == 0 && g->big == NULL) return true;
    if (g->db.deadlines != NULL)
        db__deadlines_drop_slot(g->db.deadlines, (uint16_t)g->slot, t->buckets);
    for (; *left > 0; --*left) {
        if (g->big == NULL) {
            bool more = table_drain(t, 1, garbage_item, g);
            if (more || g->big != NULL) continue;
            --*left;
            return true;
        }
        if (!value_free_slice(g->big, *left)) {
            *left = 0;
            return false;
        }
        g->big = NULL;
    }
    return false;
}

int64_t db_garbage_bytes(const struct db_garbage *g)
{
    return g->db.bytes;
}

uint64_t db_garbage_keys(const struct db_garbage *g)
{
    return g->db.keys;
}

bool db_garbage_free_slice(struct db_garbage *g, uint32_t max_items)
{
    struct database *db = &g->db;
    if (unlikely(db->walk.open) && db__walk_step(g->ks, db, &max_items)) return false;
    /* Wait while the snapshot walk holds a value, because it may belong to this database. */
    if (unlikely(g->ks->walk.held != NULL)) return false;
    while (g->slot < SLOT_COUNT) {
        bool used = has_block(db, g->slot);
        if (used && !garbage_slot(g, &max_items)) return false;
        g->slot += used ? 1 : SLOT_BLOCK;
    }
    if (db->deadlines != NULL) db__deadlines_free(db->deadlines);
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot += SLOT_BLOCK)
        if (has_block(db, slot))
            mem_free(MEM_TABLE, db->blocks[slot / SLOT_BLOCK], sizeof(struct slot_block));
    mem_free(MEM_TABLE, db->blocks, BLOCKS * sizeof *db->blocks);
    mem_free(MEM_TABLE, db->groups, GROUPS * sizeof *db->groups);
    mem_free(MEM_TABLE, g, sizeof *g);
    return true;
}

void db_swap(struct keyspace *ks, uint8_t a, uint8_t b)
{
    assert(a < ks->databases);
    assert(b < ks->databases);
    struct database t = ks->db[a];
    database_move(&ks->db[a], &ks->db[b]);
    database_move(&ks->db[b], &t);
}

/* ---- Operations on selected slots of a database */

struct slot_totals {
    int64_t keys, bytes;
    uint64_t expires, expire_sum_ms, timed;
};

static void total_expiry(void *ctx, void *item)
{
    struct slot_totals *t = ctx;
    t->timed += (marks_of(item) & RECORD_TIMED) != 0;
    int64_t expire_ms = record_expire_ms(item);
    if (expire_ms == -1) return;
    t->expires++;
    t->expire_sum_ms += (uint64_t)expire_ms;
}

static struct slot_totals totals_of(const struct database *db, uint16_t slot)
{
    const struct table *t = db__table(db, slot);
    struct slot_totals sum = {.keys = t->count, .bytes = *db__bytes(db, slot)};
    if (db->expires + db->timed == 0) return sum;
    for (uint32_t i = 0; i < t->buckets; i++)
        table_bucket_each(t, i, total_expiry, &sum);
    return sum;
}

static void add_totals(struct database *db, uint16_t slot, const struct slot_totals *t, int sign)
{
    stat_bump(&db->keys, (uint64_t)(t->keys * sign));
    db->groups[slot / GROUP_SLOTS] += (uint64_t)(t->keys * sign);
    db->bytes += t->bytes * sign;
    stat_bump(&db->timed, t->timed * (uint64_t)(int64_t)sign);
    add_expiries(db, t->expires * (uint64_t)(int64_t)sign,
                 t->expire_sum_ms * (uint64_t)(int64_t)sign);
}

static void swap_slot(struct keyspace *ks, struct database *a, struct database *b, uint16_t slot)
{
    struct table table = *db__table(a, slot);
    if (table.root == 0 && db__table(b, slot)->root == 0) return;
    need_block(ks, a, slot);
    need_block(ks, b, slot);
    struct slot_totals of_a = totals_of(a, slot), of_b = totals_of(b, slot);
    add_totals(a, slot, &of_a, -1);
    add_totals(b, slot, &of_b, -1);
    add_totals(a, slot, &of_b, 1);
    add_totals(b, slot, &of_a, 1);
    *db__bytes(a, slot) = of_b.bytes;
    *db__bytes(b, slot) = of_a.bytes;
    *db__table(a, slot) = *db__table(b, slot);
    *db__table(b, slot) = table;
    db__deadlines_swap_slot(a, b, slot);
}

static void database_fill_or_die(struct database *db)
{
    bool filled = db->blocks != NULL || database_fill(db);
    assert(filled); /* The size is fixed, so this aborts as mem_alloc() does. */
}

struct db_garbage *db_detach_slots(struct keyspace *ks, uint8_t db, db_slot_chosen *chosen,
                                   const void *ctx)
{
    assert(db < ks->databases);
    if (ks->db[db].blocks == NULL) return NULL;
    struct db_garbage *g = mem_zalloc(MEM_TABLE, sizeof *g);
    g->ks = ks;
    database_fill_or_die(&g->db);
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        if (!chosen(ctx, (uint16_t)slot)) continue;
        db__walk_slot(ks, &ks->db[db], (uint16_t)slot);
        swap_slot(ks, &ks->db[db], &g->db, (uint16_t)slot);
    }
    return g;
}

void db_swap_slots(struct keyspace *ks, uint8_t a, uint8_t b, db_slot_chosen *chosen,
                   const void *ctx)
{
    assert(a < ks->databases);
    assert(b < ks->databases);
    struct database *da = &ks->db[a], *db = &ks->db[b];
    if (a == b || (da->blocks == NULL && db->blocks == NULL)) return;
    database_fill_or_die(da);
    database_fill_or_die(db);
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        if (!chosen(ctx, (uint16_t)slot)) continue;
        db__walk_slot(ks, da, (uint16_t)slot);
        db__walk_slot(ks, db, (uint16_t)slot);
        swap_slot(ks, da, db, (uint16_t)slot);
    }
}

/* ---- Checking the invariants. */

struct check {
    const struct keyspace *ks;
    uint16_t slot;
    uint64_t expires, expire_sum_ms, timed;
    bool ok;
};

static void check_record(void *ctx, void *item)
{
    struct check *c = ctx;
    const struct record *r = item;
    if (slot_of_key(record_key(r)) != c->slot) c->ok = false;
    c->timed += (marks_of(r) & RECORD_TIMED) != 0;
    if (!(r->flags & RECORD_EXPIRES)) return;
    c->expires++;
    c->expire_sum_ms += (uint64_t)record_expire_ms(r);
}

static bool check_database(const struct keyspace *ks, const struct database *db)
{
    if (db->blocks == NULL)
        return db->keys == 0 && db->expires == 0 && db->bytes == 0 && db->deadlines == NULL;
    struct check c = {.ks = ks, .ok = true};
    uint64_t keys = 0, group = 0;
    int64_t bytes = 0;
    for (uint32_t slot = 0; slot < SLOT_COUNT; slot++) {
        const struct table *t = db__table(db, slot);
        if (!table_check(t, db__key_of, db__hash_of) || !db__walk_check(ks, t)) return false;
        c.slot = (uint16_t)slot;
        for (uint32_t i = 0; i < t->buckets; i++)
            table_bucket_each(t, i, check_record, &c);
        keys += t->count;
        group += t->count;
        bytes += *db__bytes(db, slot);
        if ((slot + 1) % GROUP_SLOTS != 0) continue;
        if (group != db->groups[slot / GROUP_SLOTS]) return false;
        group = 0;
    }
    if (keys != db->keys || bytes != db->bytes) return false;
    if (c.expires != db->expires || c.timed != db->timed) return false;
    if (db->expires > 0 && c.expire_sum_ms - c.expires * db->expire_base_ms != db->expire_sum_ms)
        return false;
    return c.ok && db__deadlines_check(ks, db);
}

bool keyspace_check(const struct keyspace *ks)
{
    for (uint32_t i = 0; i < ks->databases; i++) {
        if (!check_database(ks, &ks->db[i])) return false;
    }
    return true;
}
