/* Checks whether a workspace may grow. Its totals are shared by all shards, so any shard can
 * check. */
#include "engines/workspace/workspace_priv.h"
#include "shard/base/budget.h"
#include "shard/base/headroom.h"
#include "shard/resp/reply.h"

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
    ws->totals->refusals++;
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

/* An eighth of maxmemory stays free for the writes of clients without a quota. */
static bool is_unclaimed(int64_t bytes)
{
    int64_t max = (int64_t)memory_budget.maxmemory,
            excess = memory_budget.excess + memory_budget.keys_excess;
    if (max == 0) return true;
    int64_t used = (int64_t)budget_use().lasting + (excess < max / 8 ? excess : max / 8);
    return workspace__unused_quotas() <= max - max / 8 - used - bytes;
}

static bool may_exceed(const struct workspace_totals *t, int64_t quota, int64_t bytes)
{
    int64_t over = t->bytes + bytes - quota;
    return quota == 0 || over <= quota / 4 ||
           (over - quota / 4 <= WORKSPACE_ALLOWANCE_BYTES && is_unclaimed(bytes));
}

bool workspace_totals_may_exceed(const struct workspace_totals *t, int64_t bytes)
{
    return may_exceed(t, t->quota, bytes);
}

bool workspace_may_exceed(const struct shard *s, struct bytes scope, int64_t bytes)
{
    const struct workspace *ws = workspace_find(s, scope);
    if (ws == NULL || may_exceed(ws->totals, ws->def.quota[QUOTA_BYTES], bytes)) return true;
    /* The history of a dropped workspace is the operator's, so it may take whatever is free. */
    return ws->state == WORKSPACE_DROPPED && headroom_has((size_t)bytes + headroom_reserve()) &&
           is_unclaimed(bytes);
}
