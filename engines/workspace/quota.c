/* Checks whether a workspace may grow. Its totals are shared by all shards, so any shard can
 * check. */
#include "engines/workspace/workspace.h"
#include "shard/base/account.h"
#include "shard/base/budget.h"
#include "shard/base/headroom.h"
#include "shard/resp/reply.h"

/* An index can be built although it takes a workspace over its quota: by a quarter, and by up to
 * this much more while the node is below maxmemory. */
#define INDEX_ALLOWANCE_BYTES (8 << 20)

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

static int64_t unused_quotas(const struct shard *s)
{
    int64_t sum = 0;
    const struct workspace *ws;
    for (uint32_t i = 0; (ws = workspace_at(s, i)) != NULL; i++) {
        int64_t unused = ws->def.quota[QUOTA_BYTES] - ws->totals->bytes;
        if (ws->state != WORKSPACE_DROPPED && unused > 0 &&
            __builtin_add_overflow(sum, unused, &sum))
            return INT64_MAX;
    }
    return sum;
}

static bool has_room_above(const struct shard *s, const struct workspace *ws, int64_t bytes,
                           bool is_lasting)
{
    int64_t quota = ws != NULL ? ws->def.quota[QUOTA_BYTES] : 0;
    if (quota == 0) return true;
    int64_t over = ws->totals->bytes + bytes - quota, max = (int64_t)memory_budget.maxmemory;
    if (over <= quota / 4) return true;
    /* The history of a dropped workspace is the operator's, so it may take whatever is free. An
     * eighth of maxmemory stays free for the neighbours' writes. */
    return (over - quota / 4 <= INDEX_ALLOWANCE_BYTES ||
            (ws->state == WORKSPACE_DROPPED && headroom_has((size_t)bytes + headroom_reserve()))) &&
           (max == 0 || (is_lasting ? unused_quotas(s) : 0) <=
                            max - max / 8 - (int64_t)budget_use().lasting - bytes);
}

bool workspace_has_index_room(const struct shard *s, struct bytes scope, int64_t bytes)
{
    return has_room_above(s, workspace_find(s, scope), bytes, false);
}

bool workspace_totals_have_index_room(struct workspace_totals *t, int64_t bytes)
{
    const struct workspace ws = {.def.quota[QUOTA_BYTES] = (int64_t)account_quota(t->tenant),
                                 .totals = t};
    return has_room_above(NULL, &ws, bytes, false);
}

bool workspace_has_history_room(const struct shard *s, struct bytes scope, int64_t bytes)
{
    return has_room_above(s, workspace_find(s, scope), bytes, true);
}
