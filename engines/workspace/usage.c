/* Counts the keys and bytes of each workspace. Usage is never logged: it is derived from the key
 * names on every write, including in replay and on replicas. */
#include "engines/workspace/workspace_priv.h"
#include "shard/base/limits.h"
#include "shard/base/memory/budget.h"
#include "shard/base/minmax.h"
#include "shard/db/cold.h"
#include "shard/db/upkeep.h"
#include "shard/exec/engines.h"
#include "shard/exec/evict.h"
#include "shard/exec/shard.h"
#include "shard/types/cold.h"

/* The sums over all workspaces move in these steps, so that few writes touch them. */
#define STEP_BYTES (16 << 10)
#define EXCESS_STEP_BYTES 512 /* What is rounded off adds up over thousands of workspaces. */
#define UNUSED_BYTES_MAX (INT64_C(1) << 42) /* Of one quota, so that the sum cannot overflow. */

static _Atomic int64_t unused_quotas;

static void set_part(_Atomic int64_t *sum, _Atomic int64_t *part, int64_t bytes, int64_t step)
{
    bytes = bytes > 0 ? bytes - bytes % step : 0;
    if (bytes != *part) *sum += bytes - atomic_exchange(part, bytes);
}

static bool has_surplus(const struct shard *s, struct bytes scope)
{
    const struct workspace *ws = workspace_find(s, scope);
    return ws != NULL && ws->totals->surplus > 0;
}

/* Offloading frees at most the last sixteenth of a quota. */
static void set_surplus(struct workspace_totals *t, int64_t bytes)
{
    int64_t quota = t->quota;
    bytes = min_i64(bytes, t->bytes - (quota - quota / 16));
    if (quota == 0 || bytes < 0) bytes = 0;
    int64_t was = atomic_exchange(&t->surplus, bytes);
    if (bytes > was) surpluses.has_one = has_surplus;
    if (bytes != was) surpluses.bytes += bytes - was;
    if (bytes > was) surpluses.rises++;
}

/* A start or a full sync loads all values. But if a tenant's own write made room by exceeding the
 * quota, it could go on writing without end. */
void workspace__note_growth(const struct shard *s, struct workspace_totals *t, bool is_replayed)
{
    if (is_replayed && t->credit_base != 0) t->credit_base = 0;
    if (likely(db_tier(s->ks) == NULL)) return;
    if (is_replayed != t->is_replayed) t->is_replayed = is_replayed;
    int64_t quota = t->quota;
    bool overflows =
        is_replayed && quota > 0 && (t->overflows || t->bytes - quota > quota / 32 + STEP_BYTES);
    if (overflows != t->overflows) t->overflows = overflows;
    if (overflows) set_surplus(t, INT64_MAX);
}

/* The replay of a full cache exceeds the quota a little all the time. So a small excess becomes a
 * surplus only when it stops a write. */
void workspace__note_refusal(struct workspace_totals *t)
{
    t->refusals++;
    if (t->is_replayed && t->bytes > t->quota) set_surplus(t, INT64_MAX);
}

void workspace_note_arrival(const struct shard *s, struct bytes key)
{
    const struct workspace *ws = workspace_find(s, scope_of(key));
    if (ws != NULL) workspace__note_growth(s, ws->totals, true);
}

int64_t workspace_leaving_bytes(const struct shard *s, struct bytes scope)
{
    if (!has_surplus(s, scope)) return 0;
    const struct workspace_totals *t = workspace_find(s, scope)->totals;
    int64_t over = t->bytes - t->index_bytes - t->history_bytes - t->quota;
    return over > 0 ? min_i64(over, t->surplus) : 0;
}

/* Keys are an excess only as far as a write may take them, and not if they are about to be offloaded. */
static void add_bytes(struct workspace_totals *t, int64_t bytes)
{
    int64_t quota = t->quota, used = atomic_fetch_add(&t->bytes, bytes) + bytes;
    int64_t over = quota > 0 && used >= 0 ? used - quota : 0;
    set_part(&unused_quotas, &t->unused, min_i64(-over, UNUSED_BYTES_MAX), STEP_BYTES);
    int64_t fixed = t->index_bytes + t->history_bytes, keys_over = over - fixed - t->surplus;
    set_part(&memory_budget.excess, &t->excess, min_i64(over, fixed), EXCESS_STEP_BYTES);
    set_part(&memory_budget.keys_excess, &t->keys_excess,
             keys_over <= quota / 4 + WORKSPACE_ALLOWANCE_BYTES ? keys_over : 0, EXCESS_STEP_BYTES);
    if (unlikely(t->surplus > 0)) set_surplus(t, t->surplus);
}

static void add_bytes_beside_keys(struct workspace_totals *t, int64_t bytes)
{
    add_bytes(t, bytes);
    if (unlikely(t->overflows)) set_surplus(t, INT64_MAX);
}

void workspace__set_quota(struct workspace_totals *t, int64_t bytes)
{
    if (bytes != t->quota) t->is_squeezed = t->bytes > bytes;
    t->quota = bytes;
    t->credit_base = 0;
    add_bytes(t, 0);
}

int64_t workspace__unused_quotas(void)
{
    return unused_quotas;
}

static struct database_usage usage_in(const struct workspace *ws, uint32_t db)
{
    return ws != NULL && db < ws->databases ? ws->usage[db] : (struct database_usage){0};
}

int64_t workspace_keys_in(const struct workspace *ws, uint32_t db)
{
    return usage_in(ws, db).keys;
}

static void set_usage(struct workspace *ws, uint32_t db, struct database_usage now)
{
    struct database_usage was = usage_in(ws, db);
    if (db == 0) now.tables_bytes = 0; /* Another database may have been swapped into its place. */
    if (now.keys == was.keys && now.bytes == was.bytes && now.tables_bytes == was.tables_bytes)
        return;
    if (db >= ws->databases) {
        ws->usage =
            mem_resize(MEM_ENGINE, ws->usage, ws->databases * sizeof now, (db + 1) * sizeof now);
        memset(ws->usage + ws->databases, 0, (db + 1 - ws->databases) * sizeof now);
        ws->databases = db + 1;
    }
    ws->usage[db] = now;
    if (now.keys != was.keys) ws->totals->keys += now.keys - was.keys;
    add_bytes(ws->totals, now.bytes - was.bytes + now.tables_bytes - was.tables_bytes);
}

/* Returns true if the workspace is over its byte quota. A write whose size is not known in advance
 * can cause that. */
static bool is_overdrawn(const struct workspace *ws)
{
    int64_t quota = ws != NULL ? ws->def.quota[QUOTA_BYTES] : 0;
    return quota > 0 && ws->totals->bytes > quota + quota / 8;
}

static bool is_scope_overdrawn(const struct shard *s, struct bytes scope)
{
    return is_overdrawn(workspace_find(s, scope));
}

/* The tables of database 0 are the node's. Those of another are shared out by the number of keys.
 * A workspace's part rises only with a key that may have caused tables, so never by a neighbour. */
static int64_t tables_bytes_of(const struct keyspace *ks, uint8_t db, struct database_usage u,
                               bool may_rise)
{
    int64_t all = (int64_t)db_count(ks, db), bytes = (int64_t)db_tables_bytes(ks, db);
    int64_t part =
        min_i64(all > u.keys ? bytes * u.keys / all : bytes, u.keys * DB_KEY_TABLES_BYTES);
    return min_i64(part, u.tables_bytes + (may_rise ? DB_KEY_TABLES_BYTES : 0));
}

/* The key must be a workspace's. `opens_slot` says that it came to a slot that had none. */
static struct workspace_totals *add_usage(struct engine_state *e, struct bytes key, uint32_t db,
                                          int64_t keys, int64_t bytes, bool opens_slot)
{
    struct bytes scope = scope_of(key);
    struct workspace *ws = workspace__get(e, scope);
    struct database_usage u = usage_in(ws, db);
    u.keys += keys;
    u.bytes += bytes + keys * KEY_PLACE_BYTES;
    if (keys != 0 && db != 0 && !scope_is_tagged(scope))
        u.tables_bytes = tables_bytes_of(engine_shard(e->host)->ks, (uint8_t)db, u, opens_slot);
    /* Reset the usage when the last key is deleted. The byte count can drift, because a command
     * that changes nothing may still resize a value without notifying the engines. */
    set_usage(ws, db, u.keys > 0 ? u : (struct database_usage){0});
    if (bytes > 0 && is_overdrawn(ws))
        shard_note_overdrawn(engine_shard(e->host), scope, is_scope_overdrawn);
    return ws->totals;
}

/* What loading adds to a nearly full workspace is a surplus, so reads use up no room for writes. */
void workspace__resized(struct engine_state *e, const struct db_key *key, int64_t bytes)
{
    struct bytes scope = scope_of(key->name);
    if (scope.len == 0) return;
    struct workspace_totals *t = workspace__get(e, scope)->totals;
    if (bytes < 0) set_surplus(t, t->surplus + bytes);
    add_usage(e, key->name, key->db, 0, bytes, false);
    if (bytes > 0) set_surplus(t, t->surplus + bytes);
}

__attribute__((noinline)) static void count_change(struct engine_state *e,
                                                   const struct engine_change *c)
{
    struct shard *s = engine_shard(e->host);
    const struct db_key *key = c->key;
    int64_t keys = (c->record != NULL) - (c->type_before != VALUE_NONE);
    struct workspace_totals *t =
        add_usage(e, key->name, key->db, keys, (int64_t)c->bytes - (int64_t)c->bytes_before,
                  keys > 0 && db_slot_count(s->ks, key->db, key->slot) == 1);
    if (c->bytes > c->bytes_before) workspace__note_growth(s, t, c->is_replayed);
    if (keys < 0) shard_release_tables(s, key);
}

void workspace__on_change(struct engine_state *e, const struct engine_change *c)
{
    if (c->bytes != c->bytes_before && scope_of(c->key->name).len > 0) count_change(e, c);
}

void workspace_count_history(const struct shard *s, struct bytes key, int64_t bytes)
{
    struct bytes scope = scope_of(key);
    if (scope.len == 0) return;
    struct workspace *ws = workspace__get(engine_state_on(s, &workspace_engine), scope);
    ws->totals->history_bytes += bytes;
    add_bytes_beside_keys(ws->totals, bytes);
}

void workspace_count_index(const struct shard *s, struct bytes name, int64_t bytes)
{
    struct bytes scope = scope_of(name);
    if (scope.len == 0 || bytes == 0) return;
    struct workspace *ws = workspace__get(engine_state_on(s, &workspace_engine), scope);
    workspace_totals_count_index(ws->totals, bytes);
}

void workspace_totals_count_index(struct workspace_totals *t, int64_t bytes)
{
    t->index_bytes += bytes;
    add_bytes_beside_keys(t, bytes);
}

/* ---- many keys at once */

struct transfer {
    struct engine_state *e;
    int32_t from, to; /* Database numbers, or -1 for none. */
    uint32_t slot;
};

static void transfer_key(void *ctx, struct record *r)
{
    const struct transfer *t = ctx;
    struct bytes key = record_key(r);
    if (scope_of(key).len == 0 || slot_of_key(key) != t->slot) return;
    if (t->to >= 0) add_usage(t->e, key, (uint32_t)t->to, 1, (int64_t)value_stored_bytes(r), true);
    if (t->from >= 0)
        add_usage(t->e, key, (uint32_t)t->from, -1, -(int64_t)value_stored_bytes(r), false);
}

/* Moves the usage of the keys in these slots (NULL: all). */
static void transfer(struct engine_state *e, int32_t from, int32_t to, const uint64_t *slots)
{
    struct transfer t = {.e = e, .from = from, .to = to};
    for (; t.slot < SLOT_COUNT; t.slot++) {
        if (slots != NULL && !(slots[t.slot / 64] >> t.slot % 64 & 1)) continue;
        uint64_t cursor = db_scan_from_slot((uint16_t)t.slot);
        do
            cursor =
                engine_scan(e->host, (uint8_t)(from >= 0 ? from : to), cursor, transfer_key, &t);
        while (cursor != 0 && db_scan_slot(cursor) == t.slot);
    }
}

static void note_key(void *found, struct record *r)
{
    (void)r;
    *(bool *)found = true;
}

void workspace__count_all(struct engine_state *e)
{
    for (uint32_t db = 0; db < DATABASES_MAX; db++) {
        bool found = false;
        if (engine_scan(e->host, (uint8_t)db, 0, note_key, &found) != 0 || found)
            transfer(e, -1, (int32_t)db, NULL);
    }
}

void workspace__flushed(struct engine_state *e, uint8_t db, int32_t with, const uint64_t *slots)
{
    struct workspace *ws;
    if (slots != NULL) {
        transfer(e, db, with, slots);
        if (with >= 0) transfer(e, with, db, slots);
        return;
    }
    for (uint32_t i = 0; (ws = workspace__at(e, i)) != NULL; i++) {
        struct database_usage was = usage_in(ws, db);
        set_usage(ws, db, with < 0 ? (struct database_usage){0} : usage_in(ws, (uint32_t)with));
        if (with >= 0) set_usage(ws, (uint32_t)with, was);
    }
}
