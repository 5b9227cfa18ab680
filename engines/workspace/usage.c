/* Counts the keys and bytes of each workspace. Usage is never logged: it is derived from the key
 * names on every write, including in replay and on replicas. */
#include "engines/workspace/workspace_priv.h"
#include "shard/base/limits.h"
#include "shard/exec/engines.h"
#include "shard/exec/evict.h"
#include "shard/types/cold.h"

static struct workspace_usage usage_in(const struct workspace *ws, uint32_t db)
{
    return ws != NULL && db < ws->databases ? ws->usage[db] : (struct workspace_usage){0};
}

int64_t workspace_keys_in(const struct workspace *ws, uint32_t db)
{
    return usage_in(ws, db).keys;
}

static void set_usage(struct workspace *ws, uint32_t db, struct workspace_usage now)
{
    struct workspace_usage was = usage_in(ws, db);
    if (now.keys == was.keys && now.bytes == was.bytes) return;
    if (db >= ws->databases) {
        ws->usage =
            mem_resize(MEM_ENGINE, ws->usage, ws->databases * sizeof now, (db + 1) * sizeof now);
        memset(ws->usage + ws->databases, 0, (db + 1 - ws->databases) * sizeof now);
        ws->databases = db + 1;
    }
    ws->usage[db] = now;
    if (now.keys != was.keys) ws->totals->keys += now.keys - was.keys;
    ws->totals->bytes += now.bytes - was.bytes;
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

static void add_usage(struct engine_state *e, struct bytes key, uint32_t db, int64_t keys,
                      int64_t bytes)
{
    struct bytes scope = scope_of(key);
    if (scope.len == 0) return;
    struct workspace *ws = workspace__get(e, scope);
    struct workspace_usage u = usage_in(ws, db);
    u.keys += keys;
    u.bytes += bytes;
    /* Reset the usage when the last key is deleted. The byte count can drift, because a command
     * that changes nothing may still resize a value without notifying the engines. */
    set_usage(ws, db, u.keys > 0 ? u : (struct workspace_usage){0});
    if (bytes > 0 && is_overdrawn(ws))
        shard_note_overdrawn(engine_shard(e->host), scope, is_scope_overdrawn);
}

void workspace__resized(struct engine_state *e, const struct db_key *key, int64_t bytes)
{
    add_usage(e, key->name, key->db, 0, bytes);
}

void workspace__on_change(struct engine_state *e, const struct engine_change *c)
{
    if (c->bytes == c->bytes_before) return;
    add_usage(e, c->key->name, c->key->db, (c->record != NULL) - (c->type_before != VALUE_NONE),
              (int64_t)c->bytes - (int64_t)c->bytes_before);
}

void workspace_count_history(const struct shard *s, struct bytes key, int64_t bytes)
{
    struct bytes scope = scope_of(key);
    if (scope.len == 0) return;
    struct workspace *ws = workspace__get(engine_state_on(s, &workspace_engine), scope);
    ws->totals->bytes += bytes;
    ws->totals->history_bytes += bytes;
}

void workspace_count_index(const struct shard *s, struct bytes name, int64_t bytes)
{
    struct bytes scope = scope_of(name);
    if (scope.len == 0 || bytes == 0) return;
    struct workspace *ws = workspace__get(engine_state_on(s, &workspace_engine), scope);
    ws->totals->bytes += bytes;
    ws->totals->index_bytes += bytes;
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
    if (t->to >= 0) add_usage(t->e, key, (uint32_t)t->to, 1, (int64_t)value_stored_bytes(r));
    if (t->from >= 0) add_usage(t->e, key, (uint32_t)t->from, -1, -(int64_t)value_stored_bytes(r));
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
        struct workspace_usage was = usage_in(ws, db);
        set_usage(ws, db, with < 0 ? (struct workspace_usage){0} : usage_in(ws, (uint32_t)with));
        if (with >= 0) set_usage(ws, (uint32_t)with, was);
    }
}
