/* Refuses the rules and writes that the limits on history do not allow. images.c judges the copies of
 * values. */
#include "engines/temporal/history_priv.h"
#include "shard/base/scope.h"
#include "shard/db/cold.h"
#include "shard/exec/evict.h"
#include "shard/exec/long_names.h"

#define RULES_MAX 1024u /* Limited because a write to a key without history checks every rule. */
#define WORKSPACE_RULES_MAX 64u
#define KEY_EXCESS_BYTES_MAX (64u << 20) /* For the repeats of one long key in a checkpoint. */

bool temporal_rules_fit(struct exec *x, struct bytes scope, const struct bytes *prefixes,
                        uint32_t count)
{
    const struct history *h = history_of(x->shard);
    uint64_t in_workspace = count;
    for (uint32_t i = 0; i < count; i++) {
        if (prefixes[i].len <= TEMPORAL_PREFIX_BYTES_MAX) continue;
        reply_errorf(x->reply, "ERR a retained prefix has at most %u bytes: use a shorter one",
                     TEMPORAL_PREFIX_BYTES_MAX);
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
    struct arena *scratch = &h->shard->scratch;
    struct arena_mark mark = arena_mark(scratch);
    uint32_t *at = arena_alloc(scratch, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(spec, rq->argv, rq->argc, at);
    bool writes = false;
    for (const struct rule *r = h->rules; r != NULL && !writes; r = r->next) {
        if (r->db != rq->key.db &&
            !((spec->traits & TRAIT_DB_ARGUMENT) && names_database(rq->argv[2], r->db)))
            continue;
        for (uint32_t i = 0; i < count && !writes; i++)
            writes = scope_holds(r->prefix, rq->argv[at[i]]);
    }
    arena_rewind(scratch, mark);
    return writes;
}

/* Returns true if a flush or SWAPDB might have to load offloaded values to record their history. It
 * looks only at rules and settings, so all shards agree. */
static bool copies_from_disk(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    uint32_t op = spec->traits & TRAIT_FLUSHES_SLOTS ? OP_FLUSHDB : spec->opcode;
    if ((op != OP_FLUSHALL && op != OP_FLUSHDB && op != OP_SWAPDB) ||
        db_tier(h->shard->ks) == NULL || h->shard->shared->maxmemory == 0)
        return false;
    /* A workspace's flush has its prefix as the last argument. */
    struct bytes scope =
        rq->access & ACCESS_SCOPED ? scope_of(rq->argv[rq->argc - 1]) : BYTES_LIT("");
    for (const struct rule *r = h->rules; r != NULL; r = r->next) {
        bool concerned = op == OP_SWAPDB ? names_database(rq->argv[1], r->db) ||
                                               names_database(rq->argv[2], r->db)
                                         : op == OP_FLUSHALL || r->db == rq->key.db;
        if (concerned && bytes_equal(scope_of(r->prefix), scope)) return true;
    }
    return false;
}

/* Returns true if the command changes a long key on this shard that a checkpoint already repeats too
 * often, once for each entry of its history. Deleting the key is always allowed. */
static bool repeats_key_too_often(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (spec->keys.first <= 0 || spec->temporal == HISTORY_NONE || (spec->key_flags & KEY_RM) ||
        (rq->access & ACCESS_FOREIGN))
        return false;
    /* A command with several keys may already have run on another shard. */
    if (h->shard->runs_to_end && spec->keys.last != spec->keys.first) return false;
    int32_t last = spec->keys.last < 0 ? (int32_t)rq->argc + spec->keys.last : spec->keys.last;
    for (int32_t i = spec->keys.first; i <= last && (uint32_t)i < rq->argc; i += spec->keys.step) {
        if (likely(rq->argv[i].len <= USUAL_NAME_BYTES)) continue;
        struct db_key key = db_key(rq->key.db, rq->argv[i]);
        const struct history *at = history_at(h, key.slot);
        const struct chain *c = at != NULL ? chain_find(at, &key) : NULL;
        if (c != NULL && (c->end - c->first) * name_excess(c->key_len) > KEY_EXCESS_BYTES_MAX)
            return true;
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
    if (repeats_key_too_often(h, rq))
        return "ERR the key is too long for its history: the log would repeat it for each change. "
               "Use a shorter key, or shorten TEMPORAL.RETAIN";
    const char *error = history_refuse_images(h, rq);
    if (error != NULL) return error;
    if (h->shard->pressure != PRESSURE_NONE && rq->spec->temporal == HISTORY_GROWS &&
        writes_retained_key(h, rq) && !shard_make_room(h->shard))
        return strcmp(shard_oom_error(), ERR_OOM) != 0 ? shard_oom_error()
                                                       : ERR_OOM
                   " It would add to the history of a key: raise maxmemory or shorten "
                   "TEMPORAL.RETAIN";
    return NULL;
}
