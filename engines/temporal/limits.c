/* Refuses commands whose history there is no memory to record. */
#include "engines/temporal/history_priv.h"
#include "engines/workspace/workspace.h"
#include "shard/base/budget.h"
#include "shard/base/headroom.h"
#include "shard/base/scope.h"
#include "shard/db/cold.h"
#include "shard/exec/log_value.h"
#include "shard/exec/long_names.h"

#define RULES_MAX 1024u /* Limited because a write to a key without history checks every rule. */
#define WORKSPACE_RULES_MAX 64u
#define PREFIX_BYTES_MAX 4096u
#define ELEMENT_BYTES 8u /* What an element takes in an image beyond its bytes in a value. */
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
    uint64_t bytes = value_bytes(value), limit = h->shard->shared->maxmemory;
    /* An image is logged in pieces, and each repeats the key. */
    bytes += record_key(value).len * (bytes / PIECE_BYTES);
    if (bytes < LARGE_BYTES) return true;
    struct memory_use use = budget_use();
    /* Like any write, a small copy may exceed maxmemory a little. */
    if (may_grow && limit != 0 && bytes > limit / 8 && use.lasting + bytes > limit) return false;
    /* Short elements take far more in an image than in the value. The WAL's buffers hold it too, and
     * so do those of another tap, which double. */
    size_t copies = h->tap.next != NULL || h->shard->taps.first != &h->tap ? 5 : 2;
    if (record_is_engine(value))
        bytes = exec_value_log_bytes(value);
    else if (record_type(value) != VALUE_STRING)
        bytes += ELEMENT_BYTES * value_len(value);
    return headroom_has(copies * bytes + headroom_reserve() / 2);
}

static bool lacks_room_for(const struct history *h, const struct request *rq, struct bytes name)
{
    struct db_key key = db_key(rq->key.db, name);
    if (slot_shard(key.slot, h->shard->count) != h->shard->index) return false;
    const struct record *value = db_peek(h->shard->ks, &key);
    return value != NULL && !record_is_cold(value) &&
           !history_has_room(h, value, rq->spec->flags & CMD_DENYOOM) &&
           !undo_is_certain(rq->spec, rq->argc, value) && history_lacks_image(h, &key);
}

/* Returns true if there is no memory to copy a key's value into its history. Checks the keys on this
 * shard: all those of a command that removes, and otherwise the first and the last. A transaction
 * meets this only in a workspace, and not with keys that another shard may have changed already. */
static bool lacks_room_for_image(const struct history *h, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (spec->temporal == HISTORY_NONE || spec->spread == SPREAD_SCRIPT) return false;
    struct arena *scratch = &h->shard->scratch;
    struct arena_mark mark = arena_mark(scratch);
    uint32_t *at = arena_alloc(scratch, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(spec, rq->argv, rq->argc, at);
    bool lacks = false,
         may_refuse = !h->shard->runs_to_end || (count == 1 && (rq->access & ACCESS_SCOPED));
    for (uint32_t i = 0; may_refuse && !lacks && i < count; i++)
        if (i == 0 || i == count - 1 || !(spec->flags & CMD_DENYOOM))
            lacks = lacks_room_for(h, rq, rq->argv[at[i]]);
    arena_rewind(scratch, mark);
    return lacks;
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
