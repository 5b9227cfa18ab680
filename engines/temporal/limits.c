/* What is refused because history has no room for it. */
#include "engines/temporal/history_priv.h"
#include "shard/base/scope.h"
#include "shard/db/cold.h"

#define RULES_MAX 1024u /* a write to a key without history looks at each */
#define WORKSPACE_RULES_MAX 64u
#define PREFIX_BYTES_MAX 4096u

bool temporal_rules_fit(struct exec *x, struct bytes scope, const struct bytes *prefixes,
                        uint32_t count)
{
    const struct history *h = history_of(x->shard);
    uint64_t in_workspace = count;
    for (uint32_t i = 0; i < count; i++) {
        if (prefixes[i].len <= PREFIX_BYTES_MAX) continue;
        reply_errorf(x->reply, "ERR a retained prefix has at most %u bytes: use a shorter one",
                     PREFIX_BYTES_MAX);
        return false;
    }
    for (const struct rule *r = h->rules; r != NULL; r = r->next)
        in_workspace += scope_holds(scope, r->prefix);
    if (h->stats.rules + count <= RULES_MAX &&
        (scope.len == 0 || in_workspace <= WORKSPACE_RULES_MAX))
        return true;
    reply_errorf(x->reply,
                 "ERR too many retention rules (%u a node, %u a workspace): use shorter prefixes, "
                 "or remove one with TEMPORAL.RETAIN prefix 0",
                 RULES_MAX, WORKSPACE_RULES_MAX);
    return false;
}

static bool names_database(struct bytes text, uint8_t db)
{
    int64_t n;
    return num_parse_i64(text, &n) && n == db;
}

static bool writes_retained_key(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    for (const struct rule *r = h->rules; r != NULL; r = r->next) {
        if (r->db != rq->key.db &&
            !((spec->traits & TRAIT_DB_ARGUMENT) && names_database(rq->argv[2], r->db)))
            continue;
        if (scope_holds(r->prefix, rq->argv[spec->keys.first]) ||
            scope_holds(r->prefix, rq->argv[spec->keys.last]))
            return true;
    }
    return false;
}

/* Judged by rules and settings alone, which all shards share. Values of workspaces are never on disk. */
static bool copies_from_disk(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    uint32_t op = spec->traits & TRAIT_FLUSHES_SLOTS ? OP_FLUSHDB : spec->opcode;
    if ((op != OP_FLUSHALL && op != OP_FLUSHDB && op != OP_SWAPDB) ||
        (rq->access & ACCESS_SCOPED) || db_tier(h->shard->ks) == NULL ||
        h->shard->shared->maxmemory == 0)
        return false;
    for (const struct rule *r = h->rules; r != NULL; r = r->next) {
        bool concerned = op == OP_SWAPDB ? names_database(rq->argv[1], r->db) ||
                                               names_database(rq->argv[2], r->db)
                                         : op == OP_FLUSHALL || r->db == rq->key.db;
        if (concerned && scope_of(r->prefix).len == 0) return true;
    }
    return false;
}

const char *history_refusal(struct engine_state *e, const struct request *rq)
{
    const struct history *h = history_from(e);
    if (!history_may_log(h)) return NULL;
    if (copies_from_disk(h, rq))
        return "ERR with disk offload, this would load all retained values into memory as history: "
               "first remove what TEMPORAL.RULES lists, with TEMPORAL.RETAIN prefix 0 or "
               "FT.DROPINDEX";
    if (h->shard->pressure != PRESSURE_NONE && rq->spec->temporal == HISTORY_GROWS &&
        writes_retained_key(h, rq) && !shard_make_room(h->shard))
        return ERR_OOM
            " It would add to the history of a key: raise maxmemory or shorten TEMPORAL.RETAIN";
    return NULL;
}
