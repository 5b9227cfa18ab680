/* Limits the size of one element under a BYTES quota, because snapshots and replays must copy it whole
 * (node/access/workspace/DESIGN.md). It runs on the shard of the command. Graphs check their own nodes and edges. */
#include <stdio.h>

#include "engines/json/json.h"
#include "node/access/workspace/workspace_priv.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/exec/log_value.h"
#include "shard/exec/tap.h"
#include "shard/types/value.h"

/* A piece of a stream or of an engine's value can have this much beside its large element. */
#define PIECE_SLACK_BYTES (512u << 10)

static const char *refuse(const struct workspace *ws, size_t element_bytes)
{
    static _Thread_local char refusal[sizeof ERR_ELEMENT + 2 * NUM_I64_TEXT_MAX];
    if (ws->def.quota[QUOTA_BYTES] == 0 || element_bytes <= headroom_element_max()) return NULL;
    ws->totals->refusals++;
    (void)snprintf(refusal, sizeof refusal, ERR_ELEMENT, element_bytes, headroom_element_max());
    return refusal;
}

const char *workspace__refuse_elements(const struct workspace *ws, const struct bytes *elements,
                                       uint32_t count)
{
    size_t longest = 0;
    for (uint32_t i = 0; i < count; i++)
        longest = max_u64(longest, elements[i].len);
    return refuse(ws, longest);
}

static bool passes(struct exec *x, const char *refusal)
{
    return refusal == NULL || exec_refuse(x, refusal);
}

/* ---- Elements that a command's arguments make */

/* True if the arguments make one entry, message, vector or set of labels. */
static bool stores_one_element(const struct cmd_spec *spec)
{
    return (spec->acl & ACL_STREAM) || (spec->traits & TRAIT_ONE_ELEMENT);
}

/* True if only the keys are stored as they are. The rest is saved in pieces, or is checked later. */
static bool has_divisible_arguments(const struct cmd_spec *spec)
{
    return (spec->traits & (TRAIT_RESTORES | TRAIT_NO_ELEMENTS)) ||
           (spec->acl & (ACL_STRING | ACL_HYPERLOGLOG));
}

static size_t longest_json_name(struct bytes text)
{
    size_t longest = 0, last = 0;
    for (size_t i = 0; i < text.len; i++) {
        if (text.data[i] == ':') longest = max_u64(longest, last);
        if (text.data[i] != '"') continue;
        for (last = 0, i++; i < text.len && text.data[i] != '"'; last++)
            i += text.data[i] == '\\' ? 2 : 1;
    }
    return longest;
}

static size_t bytes_after(uint32_t key, const struct bytes *argv, uint32_t argc)
{
    size_t bytes = 0;
    for (uint32_t i = key + 1; i < argc; i++)
        bytes += argv[i].len;
    return bytes;
}

static size_t longest_element(const struct exec *x)
{
    const struct cmd_spec *spec = x->spec;
    uint32_t *at = arena_alloc(x->scratch, x->argc * sizeof *at);
    size_t longest = 0;
    for (uint32_t n = spec_key_positions(spec, x->argv, x->argc, at); n-- > 0;)
        longest = max_u64(longest, x->argv[at[n]].len);
    uint32_t key = (uint32_t)spec->keys.first;
    if (stores_one_element(spec)) return max_u64(longest, bytes_after(key, x->argv, x->argc));
    if (has_divisible_arguments(spec)) return longest;
    bool is_json = spec->traits & TRAIT_STORES_JSON;
    for (uint32_t i = key + 1; i < x->argc; i++)
        longest = max_u64(longest, is_json ? longest_json_name(x->argv[i]) : x->argv[i].len);
    return longest;
}

bool workspace__takes_arguments(struct exec *x, const struct workspace *ws)
{
    return passes(x, refuse(ws, longest_element(x)));
}

const char *workspace_refuse_part(const struct shard *s, const struct request *rq,
                                  struct arena *scratch)
{
    if (rq->wire_bytes <= ELEMENT_MAX_LEAST || !(rq->access & ACCESS_SCOPED) ||
        !request_has_key(rq) || !(rq->spec->flags & CMD_WRITE) ||
        workspace_runs_when_full(rq->spec))
        return NULL;
    const struct workspace *ws = workspace_find(s, scope_of(rq->key.name));
    const struct exec x = {
        .spec = rq->spec, .argv = rq->argv, .argc = rq->argc, .scratch = scratch};
    return ws != NULL ? refuse(ws, longest_element(&x)) : NULL;
}

const char *workspace_refuse_message(const struct shard *s, const struct request *rq)
{
    uint32_t key = (uint32_t)rq->spec->keys.first;
    const struct workspace *ws = workspace_find(s, scope_of(rq->argv[key]));
    return ws != NULL ? refuse(ws, bytes_after(key, rq->argv, rq->argc)) : NULL;
}

/* ---- Elements of a value that a command has built */

struct measure {
    struct shard_tap tap;
    size_t longest;
};

static void measure_record(struct shard_tap *t, const struct journal_head *head, bool joined,
                           const struct bytes *args, uint32_t argc)
{
    struct measure *m = container_of(t, struct measure, tap);
    (void)head, (void)joined;
    for (uint32_t i = 1; i < argc; i++)
        m->longest = max_u64(m->longest, args[i].len);
}

static size_t longest_name_in(json_ref v)
{
    size_t longest = 0;
    if (v == NULL || !json_is_container(v)) return 0;
    JSON_EACH (it, v)
        longest = max_u64(longest, max_u64(it.name.len, longest_name_in(it.value)));
    return longest;
}

bool workspace__takes_value(struct exec *x, const struct record *r, const struct db_key *key)
{
    const struct workspace *ws = workspace_find(x->shard, scope_of(key->name));
    bool has_slack = record_type(r) == VALUE_STREAM || record_is_engine(r);
    size_t most = headroom_element_max() + (has_slack ? PIECE_SLACK_BYTES : 0);
    if (ws == NULL || value_bytes(r) <= headroom_element_max()) return true;
    if (record_type(r) == json_type.id)
        return passes(x, refuse(ws, longest_name_in(json_of_record(r))));
    if (record_is_engine(r) && !engine_value_can_save(engine_value_of(r), 0)) {
        exec_reply_nomem(x);
        return false;
    }
    struct measure m = {.tap.record = measure_record};
    struct value_pieces pieces = {.begun = false};
    while (shard_save_piece(x->shard, &m.tap, key->db, key->slot, r, &pieces))
        continue;
    return m.longest <= most || passes(x, refuse(ws, m.longest));
}
