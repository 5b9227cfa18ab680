/* Checks whether a workspace may grow. Its totals are shared by all shards, so any shard can
 * check. */
#include "engines/workspace/workspace_priv.h"
#include "shard/base/memory/budget.h"
#include "shard/base/minmax.h"
#include "shard/exec/engines.h"
#include "shard/exec/evict.h"
#include "shard/exec/shard.h"
#include "shard/resp/reply.h"
#include "shard/types/cold.h"

#define CREDIT_PARTS 64
#define CREDIT_BYTES_MAX (256 << 10)

bool (*workspace_takes_leases)(const struct shard *s, struct bytes scope, struct reply *reply);

enum workspace_quota workspace_exceeded(const struct workspace *ws, struct workspace_usage growth)
{
    const int64_t *quota = ws->def.quota;
    if (quota[QUOTA_KEYS] > 0 && growth.keys > 0 &&
        ws->totals->keys + growth.keys > quota[QUOTA_KEYS])
        return QUOTA_KEYS;
    /* With history, even an overwrite or delete uses memory, because the old value is kept. */
    bool has_history = ws->totals->history_bytes > 0;
    if (has_history && growth.bytes < 0) growth.bytes = 0;
    if (quota[QUOTA_BYTES] > 0 && (growth.bytes > 0 || has_history) &&
        ws->totals->bytes + growth.bytes > quota[QUOTA_BYTES])
        return QUOTA_BYTES;
    return QUOTAS;
}

bool workspace_admits(const struct workspace *ws, struct workspace_usage growth,
                      struct reply *reply)
{
    enum workspace_quota quota = workspace_exceeded(ws, growth);
    if (quota == QUOTAS) return true;
    workspace__note_refusal(ws->totals);
    if (quota == QUOTA_BYTES && ws->totals->history_bytes > 0) {
        reply_errorf(reply,
                     "ERR workspace quota of %lld bytes exceeded; history takes %lld. Shorten "
                     "TEMPORAL.RETAIN, delete data, or have it raised with WS QUOTA id BYTES n",
                     (long long)ws->def.quota[quota], (long long)ws->totals->history_bytes);
        return false;
    }
    reply_errorf(reply,
                 "ERR workspace quota of %lld %s exceeded. Delete data, or have it raised with WS "
                 "QUOTA id %s n",
                 (long long)ws->def.quota[quota], quota == QUOTA_KEYS ? "keys" : "bytes",
                 quota == QUOTA_KEYS ? "KEYS" : "BYTES");
    return false;
}

bool workspace_has_room(struct shard *s, struct bytes scope, int64_t keys, int64_t bytes,
                        struct reply *reply)
{
    const struct workspace *ws = workspace_find(s, scope);
    return ws == NULL ||
           workspace_admits(ws, (struct workspace_usage){.keys = keys, .bytes = bytes}, reply);
}

bool workspace_takes_late(struct shard *s, struct bytes scope, int64_t keys, struct reply *reply)
{
    const struct workspace *ws = workspace_find(s, scope);
    if (ws == NULL) return true;
    const int64_t *quota = ws->def.quota;
    const struct workspace_usage growth = {
        .keys = ws->totals->keys > quota[QUOTA_KEYS] + quota[QUOTA_KEYS] / 16 ? keys : 0,
        .bytes = ws->totals->bytes > quota[QUOTA_BYTES] + quota[QUOTA_BYTES] / 16};
    return (growth.keys == 0 && growth.bytes == 0) || workspace_admits(ws, growth, reply);
}

/* An eighth of maxmemory stays free for the writes of clients without a quota. */
static bool is_unclaimed(int64_t bytes)
{
    int64_t max = (int64_t)memory_budget.maxmemory,
            excess = memory_budget.excess + memory_budget.keys_excess;
    if (max == 0) return true;
    int64_t used = (int64_t)budget_use().lasting + (excess < max / 8 ? excess : max / 8);
    return workspace__unused_quotas() <= max - max / 8 - used - bytes;
}

/* What lies above quotas is left out of maxmemory up to a limit for all workspaces (budget.h). More
 * would evict or refuse neighbours. */
static bool may_exceed(const struct workspace_totals *t, int64_t quota, int64_t bytes)
{
    int64_t over = t->bytes + bytes - quota, max = (int64_t)memory_budget.maxmemory;
    if (quota == 0 || over <= 0) return true;
    if (over <= quota / 4 &&
        memory_budget.excess + memory_budget.keys_excess + min_i64(over, bytes) <= max / 8)
        return true;
    return over - quota / 4 <= WORKSPACE_ALLOWANCE_BYTES && is_unclaimed(bytes);
}

bool workspace_totals_may_exceed(const struct workspace_totals *t, int64_t bytes)
{
    return may_exceed(t, t->quota, bytes);
}

bool workspace_may_exceed(const struct shard *s, struct bytes scope, int64_t bytes)
{
    const struct workspace *ws = workspace_find(s, scope);
    return ws == NULL || may_exceed(ws->totals, ws->def.quota[QUOTA_BYTES], bytes);
}

/* Keys above quotas take only what maxmemory leaves out (budget.h). More would evict or refuse neighbours. */
bool workspace_keys_may_exceed(const struct shard *s, struct bytes scope, int64_t bytes)
{
    const struct workspace *ws = workspace_find(s, scope);
    if (ws == NULL || ws->def.quota[QUOTA_BYTES] == 0) return true;
    int64_t over = ws->totals->bytes + bytes - ws->def.quota[QUOTA_BYTES];
    int64_t max = (int64_t)memory_budget.maxmemory;
    return workspace_may_exceed(s, scope, bytes) &&
           (over <= 0 || max == 0 || memory_budget.keys_excess + min_i64(over, bytes) <= max / 16);
}

bool workspace_is_overloaded(const struct shard *s, struct bytes scope)
{
    const struct workspace *ws = unlikely(surpluses.bytes > 0) ? workspace_find(s, scope) : NULL;
    return ws != NULL && ws->totals->surplus > 0 && !workspace_keys_may_exceed(s, scope, 0);
}

static bool may_outgrow_offloading(const struct shard *s, size_t loaded_bytes, size_t more)
{
    return loaded_bytes + 2 * (more + CREDIT_BYTES_MAX) > shard_offloaded_bytes_max(s);
}

bool workspace_may_grow_value(const struct shard *s, const struct record *r, size_t bytes)
{
    return !workspace_is_overloaded(s, scope_of(record_key(r))) ||
           !may_outgrow_offloading(s, value_bytes(r), bytes);
}

size_t workspace_room_to_load(const struct shard *s, const struct record *r, size_t bytes)
{
    return may_outgrow_offloading(s, cold_loaded_bytes(r), bytes) ? cold_loaded_bytes(r) : 0;
}

/* HEXPIRE shrinks a hash in time, but first adds a table of times. */
bool workspace_runs_when_full(const struct cmd_spec *spec)
{
    return (spec->traits & TRAIT_RUNS_WHEN_FULL) ||
           ((spec->flags & CMD_SHRINKS) &&
            !((spec->acl & ACL_HASH) && spec->temporal == HISTORY_GROWS));
}

/* ---- Credit. Indexes and loaded values grow without a write, and have limits of their own. */

static int64_t written_bytes(const struct workspace_totals *t)
{
    return t->bytes - t->index_bytes - t->surplus;
}

void workspace_renew_credit(struct workspace_totals *t)
{
    atomic_store_explicit(&t->credit_base, written_bytes(t), memory_order_relaxed);
}

bool workspace_has_credit(struct workspace_totals *t, int64_t bytes)
{
    if (t->credit_base == 0 || written_bytes(t) < t->credit_base) workspace_renew_credit(t);
    int64_t credit =
        t->quota == 0 ? CREDIT_BYTES_MAX : min_i64(t->quota / CREDIT_PARTS, CREDIT_BYTES_MAX);
    return written_bytes(t) + bytes - t->credit_base <= credit;
}
