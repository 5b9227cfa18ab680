/* Workspace quotas. KEYS and BYTES are checked on the shard that runs the command, because only
 * it knows whether a key is new. OPS is checked on the connection's worker. */
#include <stdio.h>

#include "cluster/topology/slotmap.h"
#include "engines/search/records.h"
#include "node/access/workspace/workspace_priv.h"
#include "node/core/commands.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/base/minmax.h"
#include "shard/exec/evict.h"
#include "shard/exec/job.h"
#include "shard/exec/links.h"
#include "shard/exec/meter.h"
#include "shard/resp/fields.h"
#include "shard/types/cold.h"

/* Slack for the test whether a workspace is far over its quota. A value takes more memory than its
 * arguments, so a full workspace may exceed its quota by this much. */
#define OVER_BYTES 4096
#define SPARED_MAX 2048u /* A command with more arguments than this never causes eviction. */
/* The most that an element takes in a value beyond its bytes, for each of its arguments. */
#define ARGUMENT_BYTES 32
#define LARGE_WRITE_BYTES (256 << 10)
#define DEFINED_PARTS 10
#define MODEST_DEFINED_BYTES (32 << 10) /* On each shard. */
#define SECOND_NS UINT64_C(1000000000)

/* Takes one operation from a token bucket that holds one second's operations. The bucket is stored
 * as a timestamp: the time up to which its tokens are spent. */
bool workspace__take_operation(const struct workspace *ws, uint64_t now_ns)
{
    uint64_t cost_ns = SECOND_NS / (uint64_t)ws->def.quota[QUOTA_OPS];
    uint64_t until_ns = ws->totals->ops_until_ns, next_ns;
    do {
        next_ns = (until_ns > now_ns ? until_ns : now_ns) + cost_ns;
        if (next_ns > now_ns + SECOND_NS) {
            ws->totals->refusals++;
            return false;
        }
    } while (!atomic_compare_exchange_weak(&ws->totals->ops_until_ns, &until_ns, next_ns));
    return true;
}

/* ---- The KEYS and BYTES quotas */

/* Returns the database of the key that the command writes. COPY may name another one. */
static uint8_t target_db(const struct exec *x)
{
    uint64_t db = x->key.db, named;
    for (uint32_t i = 3; (x->spec->traits & TRAIT_DB_OPTION) && i + 1 < x->argc; i++)
        if (bytes_is(x->argv[i], "DB") && num_parse_u64(x->argv[i + 1], &named) &&
            named < x->databases)
            db = named;
    return (uint8_t)db;
}

static void look_at_key(struct exec *x, uint32_t arg, uint32_t flags,
                        struct workspace_usage *growth)
{
    flags = spec_call_key_flags(x->spec, flags, x->argv, x->argc);
    if (!(flags & (KEY_INSERT | KEY_UPDATE))) return;
    struct db_key key = exec_key_db(x, x->argv[arg], target_db(x));
    /* BLMOVE first waits on its source's shard, and is checked again when it holds both. */
    if (x->cross == NULL && !exec_owns_slot(x, key.slot)) return;
    const struct record *r = exec_peek(x, &key);
    if (r == NULL)
        growth->keys++;
    else if (flags & KEY_OW)
        growth->bytes -= (int64_t)value_stored_bytes(r);
}

/* Counts the keys that the command would create, and subtracts the values that it would replace. */
static void look_at_keys(struct exec *x, uint32_t *at, struct workspace_usage *growth)
{
    const struct cmd_spec *spec = x->spec;
    growth->keys = 0;
    if (spec->find_keys != NULL) {
        for (uint32_t n = spec->find_keys(x->argv, x->argc, at); n-- > 0;)
            look_at_key(x, at[n], spec_found_key(spec, n).flags, growth);
        return;
    }
    for (uint32_t i = 0; i < spec_key_specs(spec); i++) {
        const struct cmd_key_spec k = spec_key_spec_at(spec, i);
        const struct cmd_spec one = {.key_specs = &k, .key_specs_count = 1};
        for (uint32_t n = spec_key_positions(&one, x->argv, x->argc, at); n-- > 0;)
            look_at_key(x, at[n], k.flags, growth);
    }
}

/* Counts the keys that a setting creates together with a missing first key, such as the
 * destinations of ts-compaction-policy. */
static int64_t companions_of(struct exec *x)
{
    struct bytes *names;
    uint32_t count = links_companions != NULL && (x->spec->flags & CMD_LINKED)
                         ? links_companions(x->spec, x->argv[1], x->scratch, &names)
                         : 0;
    if (count == 0) return 0;
    struct db_key key = exec_key(x, x->argv[1]);
    return exec_peek(x, &key) == NULL ? count : 0;
}

/* Returns the highest offset, in bits, at which a BITFIELD writes. */
static int64_t last_bit_of(const struct exec *x)
{
    int64_t last = 0, offset;
    for (uint32_t i = 2; i + 3 < x->argc; i++) {
        struct bytes word = x->argv[i + 2];
        if ((!bytes_is(x->argv[i], "SET") && !bytes_is(x->argv[i], "INCRBY")) ||
            x->argv[i + 1].len < 2)
            continue;
        int64_t width = 1;
        if (fields_skip(&word, "#") &&
            !num_parse_i64(bytes_view(x->argv[i + 1].data + 1, x->argv[i + 1].len - 1), &width))
            continue;
        if (num_parse_i64(word, &offset) && !__builtin_mul_overflow(offset, width, &offset) &&
            offset > last)
            last = offset;
    }
    return last;
}

/* Returns the block of a string that has one of its own in memory, or NULL. */
static const struct record_out *block_of(const struct record *r)
{
    bool has_one = r != NULL && record_type(r) == VALUE_STRING && (r->flags & RECORD_OUT) &&
                   !record_is_cold(r);
    return has_one ? record_out(r) : NULL;
}

/* Returns the spare room that a string gets if a write up to `end` outgrows its block. */
static int64_t spare_room(const struct record_out *block, size_t end)
{
    if (block == NULL || end <= block->cap || end > STRING_BYTES_MAX) return 0;
    return (int64_t)(slab_good_size(end) - end);
}

static bool may_pad(const struct cmd_spec *spec)
{
    return spec->opcode == OP_APPEND || spec->opcode == OP_SETRANGE ||
           spec->opcode == OP_BITFIELD || (spec->traits & TRAIT_BIT_OFFSET);
}

/* Returns the spare room and the zero padding that APPEND, SETRANGE, SETBIT or BITFIELD would add,
 * which may be far larger than the arguments. */
static int64_t padding_of(struct exec *x)
{
    if (x->spec->opcode == OP_APPEND) {
        const struct record_out *block = block_of(exec_peek(x, &x->key));
        return block != NULL ? spare_room(block, block->len + x->argv[2].len) : 0;
    }
    int64_t offset = 0;
    bool is_field = x->spec->opcode == OP_BITFIELD,
         bits = is_field || (x->spec->traits & TRAIT_BIT_OFFSET);
    if (is_field)
        offset = last_bit_of(x);
    else if (x->argc != 4 || (!bits && x->spec->opcode != OP_SETRANGE) ||
             !num_parse_i64(x->argv[2], &offset))
        return 0;
    if (offset < 0 || offset > INT64_MAX / 2) return 0;
    const struct record *r = exec_peek(x, &x->key);
    if (bits) offset /= 8;
    int64_t padding = offset - (r != NULL ? (int64_t)value_stored_bytes(r) : 0);
    size_t end = (size_t)offset + (bits ? 1 : x->argv[3].len);
    return (padding > 0 ? padding : 0) + spare_room(block_of(r), end);
}

/* Returns how much of an earlier excess one write may evict keys for. */
static int64_t slack_of(const struct workspace *ws)
{
    return ws->def.quota[QUOTA_BYTES] / 16 + OVER_BYTES;
}

/* Returns the size down to which a write that begins now evicts. Later writes work off the rest. */
static int64_t eviction_goal(const struct workspace *ws)
{
    int64_t quota = ws->def.quota[QUOTA_BYTES];
    return quota > 0 ? max_i64(quota, ws->totals->bytes - slack_of(ws)) : INT64_MAX;
}

/* Returns the bytes of the indexes that have grown with the documents, and may cost documents in turn.
 * Those of a graph do not shrink when other keys go. */
static int64_t evictable_index_bytes(const struct workspace_totals *t)
{
    return t->is_squeezed || t->graph_indexes > 0 ? 0 : t->index_bytes;
}

/* Returns true if the workspace may evict one of its own keys for a write. Under an eviction policy
 * a full workspace acts as its own cache, but may evict only about as much as the write needs. So
 * nothing is evicted for a write that can never fit, or if the workspace is already far over its
 * quota, as after a lowered quota or a new index. The command's own keys are spared. */
static bool may_evict(const struct exec *x, const struct workspace *ws,
                      struct workspace_usage growth)
{
    const struct workspace_totals *t = ws->totals;
    int64_t bytes = ws->def.quota[QUOTA_BYTES], keys = ws->def.quota[QUOTA_KEYS];
    int64_t evictable = evictable_index_bytes(t);
    int64_t fixed = t->index_bytes - evictable + t->history_bytes;
    if (bytes > 0 && (growth.bytes + fixed > bytes || t->bytes - evictable > bytes + slack_of(ws)))
        return false;
    if (keys > 0 && (growth.keys > keys || ws->totals->keys > keys + keys / 16 + x->shard->count))
        return false;
    return x->argc <= SPARED_MAX;
}

static bool evict_own_key(const struct exec *x, const struct workspace *ws)
{
    return shard_evict_from(x->shard, scope_bytes(&ws->def.scope), x->argv, x->argc);
}

/* True if the write may run first, with keys evicted afterwards for what it really added. That
 * suits a small write, which may store nothing, as SET XX of a missing key does. A large write
 * evicts before it runs, because this shard may not have enough keys to evict. */
static bool may_pay_later(const struct exec *x, const struct workspace *ws,
                          struct workspace_usage growth)
{
    int64_t bytes = ws->def.quota[QUOTA_BYTES], keys = ws->def.quota[QUOTA_KEYS];
    return (x->spec->spread != SPREAD_JOB || (x->spec->flags & CMD_SELDOM_JOB)) &&
           (bytes == 0 || growth.bytes <= bytes / 32) &&
           (keys == 0 || growth.keys <= 1 + keys / 32) && may_evict(x, ws, growth) &&
           shard_can_evict_from(x->shard, scope_bytes(&ws->def.scope), x->argv, x->argc);
}

static bool is_over_bytes(const struct workspace *ws)
{
    return ws->def.quota[QUOTA_BYTES] > 0 && ws->totals->bytes > ws->def.quota[QUOTA_BYTES];
}

static bool is_over_goal(const struct workspace *ws, int64_t goal, struct workspace_usage growth)
{
    int64_t keys = ws->def.quota[QUOTA_KEYS];
    return ws->totals->bytes + max_i64(growth.bytes, 0) > goal ||
           (keys > 0 && ws->totals->keys + growth.keys > keys);
}

/* Once a write is admitted near or below the quota, any further excess is due to writes. */
static void end_squeeze(const struct workspace *ws)
{
    struct workspace_totals *t = ws->totals;
    if (unlikely(t->is_squeezed) && (t->quota == 0 || t->bytes <= t->quota + slack_of(ws)))
        t->is_squeezed = false;
}

/* A vector index keeps the memory of evicted vectors, so all keys could go in vain. */
static bool may_fit_after_evicting(const struct shard *s, const struct workspace *ws, int64_t bytes)
{
    const struct workspace_totals *t = ws->totals;
    return t->quota == 0 || bytes + t->index_bytes + t->history_bytes <= t->quota ||
           !search_has_vectors(s, scope_bytes(&ws->def.scope));
}

static void evict_before(const struct exec *x, const struct workspace *ws,
                         struct workspace_usage growth)
{
    if (workspace_exceeded(ws, growth) == QUOTAS || !may_evict(x, ws, growth) ||
        !may_fit_after_evicting(x->shard, ws, growth.bytes))
        return;
    int64_t goal = eviction_goal(ws);
    while (workspace_exceeded(ws, growth) != QUOTAS && is_over_goal(ws, goal, growth) &&
           may_evict(x, ws, growth) && evict_own_key(x, ws))
        continue;
}

/* The arguments do not tell what a document adds to indexes, so even a write that seemed to fit may
 * owe keys. */
__attribute__((noinline)) static void evict_after(const struct exec *x, const struct workspace *ws,
                                                  int64_t goal, bool owes_keys)
{
    const struct workspace_usage none = {0};
    if (!owes_keys && (evictable_index_bytes(ws->totals) == 0 || !may_pay_later(x, ws, none)))
        return;
    while (!ws->totals->is_squeezed && is_over_goal(ws, goal, none) && evict_own_key(x, ws))
        continue;
}

/* Short elements can take many times the bytes of their arguments. At worst, a write of many may
 * take a workspace as far above its quota as history may. */
static bool fits_at_worst(struct exec *x, const struct workspace *ws, int64_t bytes)
{
    if (likely(x->argc <= SPARED_MAX) ||
        workspace_keys_may_exceed(x->shard, scope_bytes(&ws->def.scope),
                                  bytes + (int64_t)x->argc * ARGUMENT_BYTES))
        return true;
    ws->totals->refusals++;
    reply_errorf(x->reply,
                 "ERR workspace quota of %lld bytes may be exceeded by far by so many elements. "
                 "Send fewer at once, or have it raised with WS QUOTA id BYTES n",
                 (long long)ws->def.quota[QUOTA_BYTES]);
    return false;
}

static const char *refuse_for_process(const struct workspace *ws)
{
    ws->totals->refusals++;
    return "OOM the node is nearly out of memory, so this workspace cannot grow. "
           "Delete data, retry later, or give the node more memory";
}

/* While it is work that fills the process, requests take turns. Refusing them would undo that. */
static bool fits_process(const struct workspace *ws, struct reply *reply)
{
    if (likely(!headroom_is_spent()) || account_all_are_full) return true;
    reply_error(reply, refuse_for_process(ws));
    return false;
}

/* Padding makes no room for a write that will answer WRONGTYPE. */
static bool may_be_padded(struct exec *x)
{
    enum value_type type = exec_peek_type(x, &x->key);
    return type == VALUE_NONE || type == VALUE_STRING;
}

/* Unlike the arguments, padding is not yet in memory. */
static bool padding_fits_process(struct exec *x, const struct workspace *ws, int64_t bytes)
{
    if (bytes < LARGE_WRITE_BYTES || headroom_has((size_t)bytes)) return true;
    reply_error(x->reply, refuse_for_process(ws));
    return false;
}

/* ---- Large writes on several shards may each fit alone. Together they may take a workspace only
 * as far above its quota as history may. */

static _Thread_local struct {
    bool is_running;                 /* This thread is in workspace__run_within_quota(). */
    struct workspace_totals *totals; /* Not NULL if `bytes` are part of its arriving_bytes. */
    int64_t bytes;
} arriving;

/* Announces what the running write will add. Returns that, with what those on other shards will. */
static int64_t announce(const struct workspace *ws, int64_t bytes)
{
    if (!arriving.is_running) return bytes;
    int64_t more = bytes - arriving.bytes;
    arriving.totals = ws->totals;
    arriving.bytes = bytes;
    return atomic_fetch_add(&ws->totals->arriving_bytes, more) + more;
}

static void end_arrival(void)
{
    if (unlikely(arriving.totals != NULL)) arriving.totals->arriving_bytes -= arriving.bytes;
    memset(&arriving, 0, sizeof arriving);
}

bool workspace__takes_result(const struct shard *s, struct bytes scope, int64_t bytes)
{
    const struct workspace *ws = workspace_find(s, scope);
    return ws == NULL || workspace_keys_may_exceed(s, scope, announce(ws, bytes));
}

static bool fits_beside_others(struct exec *x, const struct workspace *ws, int64_t bytes)
{
    if (bytes < LARGE_WRITE_BYTES || ws->def.quota[QUOTA_BYTES] == 0) return true;
    int64_t all = announce(ws, (int64_t)slab_good_size((size_t)min_i64(bytes, UINT32_MAX)));
    return workspace_keys_may_exceed(x->shard, scope_bytes(&ws->def.scope), all) ||
           workspace_admits(ws, (struct workspace_usage){.bytes = all}, x->reply);
}

/* ---- Admitting a write */

struct admitted {
    const struct workspace *workspace; /* NULL if the write runs on credit. */
    bool owes_keys;                    /* The workspace has to evict keys after the write. */
};

/* Returns the workspace of a small write of one key that fits even if the key is new, or else NULL. Most
 * writes are such, and fits() would come to the same result. */
static const struct workspace *fits_plainly(const struct exec *x)
{
    const struct cmd_spec *spec = x->spec;
    if (!spec_is_simple(spec, x->argc) || x->argc > SPARED_MAX || may_pad(spec)) return NULL;
    struct workspace_usage growth = {.keys = 1};
    for (uint32_t i = 1; i < x->argc; i++)
        growth.bytes += (int64_t)x->argv[i].len;
    const struct workspace *ws = workspace_find(x->shard, scope_of(x->argv[spec->keys.first]));
    bool has_room =
        ws != NULL && growth.bytes < LARGE_WRITE_BYTES && workspace_exceeded(ws, growth) == QUOTAS;
    return has_room && !headroom_is_spent() ? ws : NULL;
}

/* Returns true if the write fits the quotas. */
__attribute__((noinline)) static bool fits(struct exec *x, struct admitted *out)
{
    uint32_t *at = arena_alloc(x->scratch, x->argc * sizeof *at);
    struct workspace_usage growth = {.keys = spec_key_positions(x->spec, x->argv, x->argc, at),
                                     .bytes = padding_of(x)};
    if (unlikely(growth.bytes > 0) && !may_be_padded(x)) growth.bytes = 0;
    const struct workspace *ws =
        growth.keys > 0 ? workspace_find(x->shard, scope_of(x->argv[at[0]])) : NULL;
    int64_t padding = growth.bytes;
    for (uint32_t i = 1; i < x->argc; i++)
        growth.bytes += (int64_t)x->argv[i].len;
    if (ws == NULL) return true;
    if (unlikely(growth.bytes > ELEMENT_MAX_LEAST) && !workspace__takes_arguments(x, ws))
        return false;
    int64_t companions = companions_of(x);
    growth.keys += companions;
    growth.bytes *= 1 + companions; /* Each repeats the key and the labels. */
    if (!x->shard->runs_to_end && !fits_process(ws, x->reply)) return false;
    out->workspace = ws;
    /* Most writes fit even if all their keys are new. */
    if (likely(growth.bytes < LARGE_WRITE_BYTES) && workspace_exceeded(ws, growth) == QUOTAS)
        return fits_at_worst(x, ws, growth.bytes);
    int64_t added_bytes = growth.bytes;
    look_at_keys(x, at, &growth);
    growth.keys += companions;
    /* The old values make room only as far as the arguments tell what replaces them. */
    if (growth.bytes < added_bytes && is_over_bytes(ws)) {
        out->workspace = NULL;
        if (!workspace_has_credit(ws->totals, 0)) growth.bytes = added_bytes;
    }
    if (workspace_exceeded(ws, growth) != QUOTAS && may_pay_later(x, ws, growth)) {
        *out = (struct admitted){ws, true};
        return true;
    }
    evict_before(x, ws, growth);
    return workspace_admits(ws, growth, x->reply) && fits_at_worst(x, ws, growth.bytes) &&
           fits_beside_others(x, ws, growth.bytes) && padding_fits_process(x, ws, padding);
}

bool workspace_make_room(uint64_t shards, struct bytes scope, int64_t keys, int64_t bytes,
                         struct reply *reply)
{
    const struct workspace_usage growth = {.keys = keys, .bytes = bytes};
    const struct workspace *ws = NULL;
    struct slab *own = slab_use(NULL);
    EACH_SHARD (i, shards) {
        const struct exec x = {.shard = &node.workers[i]->shard};
        struct cross *cross = x.shard->run.cross;
        x.shard->run.cross = NULL; /* No command is running, so a key may go. */
        (void)slab_use(x.shard->slab);
        ws = workspace_find(x.shard, scope);
        if (ws != NULL) evict_before(&x, ws, growth);
        x.shard->run.cross = cross;
    }
    (void)slab_use(own);
    if (ws == NULL) return true;
    if (!workspace_admits(ws, growth, reply)) return false;
    if (bytes <= 0) return true;
    end_squeeze(ws);
    return fits_process(ws, reply);
}

/* The indexes of a graph can take a workspace over its quota, and only a statement drops them. */
static bool drops_graph_index(struct exec *x)
{
    return x->argc > 2 && x->argv[2].len > 5 && bytes_is(bytes_view(x->argv[2].data, 5), "DROP ") &&
           x->spec == commands_find(BYTES_LIT("GRAPH.QUERY")) && exec_peek(x, &x->key) != NULL;
}

static void run_admitted(struct exec *x, const struct admitted *a)
{
    struct shard *s = x->shard;
    const struct workspace *ws = a->workspace;
    int64_t goal = ws != NULL ? eviction_goal(ws) : 0;
    if (ws != NULL) end_squeeze(ws);
    shard_note_tenant_write(s, true);
    exec_run_under_veto(x, x->spec->run);
    shard_note_tenant_write(s, false);
    if (ws == NULL) return;
    if (unlikely(is_over_goal(ws, goal, (struct workspace_usage){0})))
        evict_after(x, ws, goal, a->owes_keys);
    workspace_renew_credit(ws->totals);
}

__attribute__((flatten)) void workspace__run_within_quota(struct exec *x)
{
    x->spec = commands_by_id(x->spec->id);
    bool is_under_way =
        x->spec->spread == SPREAD_JOB && exec_may_defer(x) && exec_deferred(x) != NULL;
    struct admitted a = {fits_plainly(x), false};
    arriving.is_running = true;
    (void)veto_lift(); /* Keys may be evicted. */
    if (a.workspace != NULL || is_under_way || drops_graph_index(x) || fits(x, &a))
        run_admitted(x, &a);
    end_arrival();
}

static bool is_far_over(const struct shard *s, const struct workspace *ws, int64_t bytes)
{
    int64_t quota = ws->def.quota[QUOTA_BYTES], over = ws->totals->bytes + bytes - quota;
    return quota > 0 && over > OVER_BYTES &&
           (over - OVER_BYTES > quota / 4 ||
            !workspace_keys_may_exceed(s, scope_bytes(&ws->def.scope), bytes));
}

/* On credit, consumers can always work off the backlog that has filled their workspace. Credit leaves
 * out loaded values, which return to disk. So other writes get none meanwhile: they could keep such a
 * value in memory for good, as HEXPIRE and MQ DLQ REPLAY do. */
static bool fits_aside(const struct shard *s, const struct workspace *ws, int64_t bytes,
                       bool is_consumer, struct reply *reply)
{
    bool is_far = is_far_over(s, ws, bytes);
    if (likely(!is_far && (s->runs_to_end || !headroom_is_spent()))) {
        workspace_renew_credit(ws->totals);
        return true;
    }
    bool gets_credit = is_consumer || !is_far || ws->totals->surplus == 0;
    return (gets_credit && workspace_has_credit(ws->totals, bytes)) ||
           (is_far ? workspace_admits(ws, (struct workspace_usage){.bytes = bytes + 1}, reply)
                   : fits_process(ws, reply));
}

bool workspace__takes_leases(const struct shard *s, struct bytes scope, struct reply *reply)
{
    const struct workspace *ws = workspace_find(s, scope);
    return ws == NULL || ws->def.quota[QUOTA_BYTES] == 0 || fits_aside(s, ws, 0, true, reply);
}

bool workspace_takes_commit(const struct shard *s, struct bytes scope, int64_t keys, int64_t bytes,
                            struct reply *reply)
{
    const struct workspace *ws = workspace_find(s, scope);
    if (ws == NULL) return true;
    int64_t most = ws->def.quota[QUOTA_KEYS] + ws->def.quota[QUOTA_KEYS] / 4 + 1;
    return (ws->totals->keys + keys <= most ||
            workspace_admits(ws, (struct workspace_usage){.keys = keys}, reply)) &&
           (bytes <= 0 || ws->def.quota[QUOTA_BYTES] == 0 ||
            fits_aside(s, ws, bytes, false, reply));
}

/* True for XREADGROUP and its like, if their streams can return to disk afterwards. MQ has subcommands. */
static bool consumes_streams(struct exec *x, const uint32_t *at, uint32_t count)
{
    if (!(x->spec->acl & ACL_STREAM) || x->spec->container != NULL) return false;
    for (uint32_t i = 0; i < count && unlikely(surpluses.bytes > 0); i++) {
        struct db_key key = exec_key(x, x->argv[at[i]]);
        const struct record *r =
            x->cross != NULL || exec_owns_slot(x, key.slot) ? exec_peek(x, &key) : NULL;
        if (r != NULL && !workspace_may_grow_value(x->shard, r, 0)) return false;
    }
    return true;
}

void workspace__run_unless_far_over(struct exec *x)
{
    x->spec = commands_by_id(x->spec->id);
    uint32_t *at = arena_alloc(x->scratch, x->argc * sizeof *at);
    uint32_t count = spec_key_positions(x->spec, x->argv, x->argc, at);
    const struct workspace *ws =
        count > 0 ? workspace_find(x->shard, scope_of(x->argv[at[0]])) : NULL;
    int64_t bytes = 0;
    for (uint32_t i = 1; i < x->argc; i++)
        bytes += (int64_t)x->argv[i].len;
    if (ws != NULL && !fits_aside(x->shard, ws, bytes, consumes_streams(x, at, count), x->reply))
        return;
    /* They may store the name of a key or a consumer, but never that of a field. */
    const char *refusal = ws != NULL && !(x->spec->acl & ACL_HASH)
                              ? workspace__refuse_elements(ws, x->argv + 2, x->argc - 2)
                              : NULL;
    if (refusal != NULL) {
        reply_error(x->reply, refusal);
        return;
    }
    /* These commands run where other writes are refused, but must not take the process's last pages. */
    if (!headroom_has(0) && headroom_is_gone()) {
        reply_error(x->reply, ERR_BUDGET);
        return;
    }
    (x->spec->temporal == HISTORY_GROWS ? workspace__run_if_history_fits : x->spec->run)(x);
}

void workspace__run_if_history_fits(struct exec *x)
{
    x->spec = commands_by_id(x->spec->id);
    if (workspace_has_room(x->shard, scope_of(x->argv[x->spec->keys.first]), 0, 0, x->reply))
        x->spec->run(x);
}

/* ---- Definitions. What earlier ones take is measured, so each can exceed the quota only once. */

#define DIMENSION_BYTES 16u
#define VECTOR_FIELD_BYTES 1024u
#define FIELD_BYTES 288u
#define STOP_WORD_BYTES 128u /* Each becomes a term of the index. */
#define PATH_BYTES 32u /* A compiled JSON path takes up to about this much for each of its bytes. */

/* Checkpoints repeat the name of an index for each synonym. A cluster repeats that of a dictionary for
 * each of its parts, and remembers those of dropped indexes. */
#define NAME_BYTES_MAX 256u

static bool is_field_type(struct bytes word)
{
    static const char *const types[] = {"TAG", "NUMERIC", "GEO", "GEOSHAPE", "VECTOR"};
    for (size_t i = 0; i < COUNT_OF(types); i++)
        if (bytes_is(word, types[i])) return true;
    return false;
}

/* Returns the least that a definition asks for. Every shard keeps a copy of its arguments and
 * compiles its paths, and a vector field needs a rotation that grows with its dimensions. */
static int64_t asked_bytes(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc)
{
    uint64_t bytes = 0, dimensions, words;
    /* A synonym is stored twice, each time with its group. */
    if (spec == commands_find(BYTES_LIT("FT.SYNUPDATE")))
        bytes = 4 * (uint64_t)argc * argv[2].len * node.shards;
    for (uint32_t i = 1; i < argc; i++) {
        bytes += 2 * (argv[i].len + sizeof *argv) * node.shards;
        if (argv[i].len > 0 && argv[i].data[0] == '$')
            bytes += PATH_BYTES * argv[i].len * node.shards;
        if (is_field_type(argv[i])) bytes += FIELD_BYTES * node.shards;
        if (bytes_is(argv[i - 1], "STOPWORDS") && num_parse_u64(argv[i], &words) &&
            words < argc - i)
            bytes += STOP_WORD_BYTES * words * node.shards;
        if (bytes_is(argv[i - 1], "DIM") && num_parse_u64(argv[i], &dimensions) &&
            dimensions <= UINT16_MAX)
            bytes += DIMENSION_BYTES * dimensions + VECTOR_FIELD_BYTES * node.shards;
    }
    return (int64_t)bytes;
}

/* The commands on aliases have only names as arguments, and an alias is never repeated. */
static bool has_long_name(const struct cmd_spec *spec, const struct bytes *argv)
{
    return spec->workspace != IN_WS_ALL && scope_strip(argv[1]).len > NAME_BYTES_MAX;
}

/* Every member of a cluster must take a definition, even one on which keys have used up the quota. So the definitions of all
 * workspaces stay within what may lie above quotas. A workspace takes as much of that as it leaves, and some is kept for modest ones. */
static bool fits_every_member(const struct shard *s, const struct workspace *ws, int64_t more)
{
    uint64_t max = memory_budget.maxmemory, limit = memory_budget.process_bytes / 5 * 4;
    int64_t memory = (int64_t)((max != 0 ? min_u64(max, limit) : limit) / node.shards);
    const struct slotmap *map = worker_self()->map;
    if (map == NULL || map->groups_count <= 1 || ws->def.quota[QUOTA_BYTES] == 0) return true;
    struct defined_bytes sum = search_defined_bytes(s, scope_bytes(&ws->def.scope));
    int64_t own = sum.own + more / node.shards, all = sum.all + more / node.shards;
    return own <= memory / DEFINED_PARTS - all ||
           (own <= MODEST_DEFINED_BYTES && all <= memory / DEFINED_PARTS);
}

void workspace_note_definition(const struct shard *s, struct bytes name)
{
    const struct workspace *ws = workspace_find(s, scope_of(name));
    if (ws != NULL) ws->totals->is_squeezed = true;
}

static const char *refuse_for_quota(const struct workspace *ws)
{
    static _Thread_local char refusal[256];
    ws->totals->refusals++;
    (void)snprintf(refusal, sizeof refusal,
                   "ERR workspace quota of %lld bytes exceeded; indexes take %lld. Delete data, or "
                   "have it raised with WS QUOTA id BYTES n",
                   (long long)ws->def.quota[QUOTA_BYTES], (long long)ws->totals->index_bytes);
    return refusal;
}

/* Each shard also logs the request, in a buffer that doubles. */
static bool fits_all_shards(const struct bytes *argv, uint32_t argc, size_t bytes)
{
    if (bytes < WORK_STEP_BYTES) return true;
    for (uint32_t i = 1; i < argc; i++)
        bytes += 2 * argv[i].len * node.shards;
    return headroom_has(bytes + headroom_reserve() / 2);
}

/* A quota may be larger than the process. */
static const char *refuse_defined_bytes(const struct workspace *ws, const struct bytes *argv,
                                        uint32_t argc, int64_t bytes)
{
    if (workspace_exceeded(ws, (struct workspace_usage){.bytes = bytes}) != QUOTAS)
        return refuse_for_quota(ws);
    if (ws->def.quota[QUOTA_KEYS] == 0 && ws->def.quota[QUOTA_BYTES] == 0) return NULL;
    if (headroom_is_spent()) return refuse_for_process(ws);
    if (fits_all_shards(argv, argc, (size_t)bytes)) return NULL;
    ws->totals->refusals++;
    return "OOM the node has no memory for a copy of this definition on each of its shards. Send "
           "a smaller one, or give the node more memory";
}

const char *workspace_refuse_definition(const struct shard *s, const struct cmd_spec *spec,
                                        const struct bytes *argv, uint32_t argc)
{
    const struct workspace *ws = workspace_find(s, scope_of(argv[1]));
    if (ws == NULL) return NULL;
    bool has_quota = ws->def.quota[QUOTA_BYTES] > 0;
    if (has_quota && has_long_name(spec, argv))
        return "ERR in a workspace with a quota, the name of an index or a dictionary has at most "
               "256 bytes";
    int64_t bytes = asked_bytes(spec, argv, argc);
    const char *refusal = refuse_defined_bytes(ws, argv, argc, bytes);
    /* Only what may fit is parsed. */
    if (refusal == NULL && has_quota) {
        bytes = max_i64(bytes, (int64_t)(search_parsed_bytes(spec, argv, argc) * node.shards));
        refusal = refuse_defined_bytes(ws, argv, argc, bytes);
    }
    if (refusal != NULL) return refusal;
    workspace_note_definition(s, argv[1]);
    return fits_every_member(s, ws, bytes) ? workspace__refuse_elements(ws, argv, argc)
                                           : WORKSPACE_DEFINES_TOO_MUCH;
}

/* One thread runs a definition on all shards in their order. They must agree, so the first one
 * decides. */
void workspace__run_definition(struct exec *x)
{
    static _Thread_local const char *refusal;
    x->spec = commands_by_id(x->spec->id);
    if (x->shard->index == 0)
        refusal = workspace_refuse_definition(x->shard, x->spec, x->argv, x->argc);
    if (refusal != NULL)
        reply_error(x->reply, refusal);
    else
        x->spec->run(x);
}
