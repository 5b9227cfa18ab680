/* Refuses commands whose history there is no memory to record. */
#include "engines/temporal/history_priv.h"
#include "engines/workspace/workspace.h"
#include "shard/base/budget.h"
#include "shard/base/scope.h"
#include "shard/db/cold.h"
#include "shard/exec/long_names.h"

#define RULES_MAX 1024u /* Limited because a write to a key without history checks every rule. */
#define WORKSPACE_RULES_MAX 64u
#define PREFIX_BYTES_MAX 4096u
#define LARGE_BYTES (1u << 20)
#define KEY_EXCESS_BYTES_MAX (64u << 20) /* For the repeats of one long key in a checkpoint. */
#define PIECE_BYTES 2048u                /* About the smallest piece in which a value is logged. */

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

bool history_has_room(const struct history *h, const struct record *value, bool may_grow)
{
    uint64_t bytes = value_bytes(value), limit = h->shard->shared->maxmemory,
             process = memory_budget.process_bytes;
    /* An image is logged in pieces, and each repeats the key. */
    bytes += record_key(value).len * (bytes / PIECE_BYTES);
    if (bytes < LARGE_BYTES) return true;
    struct memory_use use = budget_use();
    /* Like any write, a small copy may exceed maxmemory a little. The second check counts the copy
     * twice, because the WAL's buffers hold it too. */
    if (may_grow && limit != 0 && bytes > limit / 8 && use.lasting + bytes > limit) return false;
    return process == 0 || use.lasting + use.work + 2 * bytes <= process / 8 * 7;
}

/* Returns true if there is no memory to copy a key's value into its history. Checks only the
 * command's first and last key, and only if they are on this shard. */
static bool lacks_room_for_image(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    const int32_t ends[] = {spec->keys.first, spec->keys.last < 0
                                                  ? (int32_t)rq->argc + spec->keys.last
                                                  : spec->keys.last};
    if (spec->keys.first <= 0 || spec->temporal == HISTORY_NONE || h->shard->runs_to_end)
        return false;
    for (uint32_t i = 0;
         i < 1u + (ends[1] > ends[0] && spec->keys.step == 1) && (uint32_t)ends[i] < rq->argc;
         i++) {
        struct db_key key = db_key(rq->key.db, rq->argv[ends[i]]);
        if (slot_shard(key.slot, h->shard->count) != h->shard->index) continue;
        const struct record *value = db_peek(h->shard->ks, &key);
        if (value == NULL || record_is_cold(value) ||
            history_has_room(h, value, spec->flags & CMD_DENYOOM))
            continue;
        if (!undo_is_certain(spec, rq->argc, value) && history_lacks_image(h, &key)) return true;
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
        const struct chain *c = chain_find(h, &key);
        if (c != NULL && (c->end - c->first) * name_excess(c->key_len) > KEY_EXCESS_BYTES_MAX)
            return true;
    }
    return false;
}

/* Returns true if the command would remove a part of a retained value in a workspace that is far
 * above its quota. Such commands pass the quota, but their history can be far larger than the value. */
static bool outgrows_workspace(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (likely(!(rq->access & ACCESS_SCOPED)) || (rq->access & ACCESS_FOREIGN) ||
        spec->keys.first <= 0 || spec->temporal == HISTORY_NONE || !(spec->flags & CMD_WRITE) ||
        (spec->flags & CMD_DENYOOM) ||
        (h->shard->runs_to_end && spec->keys.last != spec->keys.first))
        return false;
    /* Deleting a key only moves its bytes into its history, unless they were compressed on disk. */
    bool grows = db_tier(h->shard->ks) != NULL
                     ? writes_retained_key(h, rq)
                     : !(spec->key_flags & KEY_RM) && chain_find(h, &rq->key) != NULL;
    return grows && !workspace_has_index_room(h->shard, scope_of(rq->key.name), 0);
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
    if (outgrows_workspace(h, rq))
        return "ERR workspace quota exceeded by far, and this would add to the key's history. "
               "Shorten "
               "TEMPORAL.RETAIN, or have the quota raised with WS QUOTA id BYTES n";
    if (lacks_room_for_image(h, rq))
        return "OOM there is no room for the copy of this value that its history needs: raise "
               "maxmemory, or end its "
               "retention with TEMPORAL.RETAIN prefix 0";
    if (h->shard->pressure != PRESSURE_NONE && rq->spec->temporal == HISTORY_GROWS &&
        writes_retained_key(h, rq) && !shard_make_room(h->shard))
        return ERR_OOM
            " It would add to the history of a key: raise maxmemory or shorten TEMPORAL.RETAIN";
    return NULL;
}
