/* The rewrites that keep each command inside a workspace, mostly by prefixing its arguments. The
 * `workspace` field of a command's spec selects the rule. The tables are built at startup, and
 * any worker reads them. */
#include "node/access/workspace/workspace_priv.h"
#include "node/core/commands.h"
#include "node/core/oversized.h"
#include "node/operator/config/config.h"
#include "shard/base/memory/veto.h"
#include "shard/cmd/store.h"

#define ADDED_ARGS_MAX 3u

struct rewrite {
    const struct request *sent;
    struct bytes scope;
    struct arena *arena;
    struct bytes *argv; /* A copy of the arguments, with space for ADDED_ARGS_MAX more. */
    uint32_t argc;
    uint64_t wire_bytes;
    size_t unasked_bytes; /* What has been copied since the process was last asked for room. */
    enum rewrite_result result;
};

static struct bytes with_prefix(struct rewrite *r, struct bytes name)
{
    if (likely((r->unasked_bytes += name.len) < FREE_REQUEST_BYTES))
        return scope_add(r->scope, name, r->arena);
    if (r->result == REWRITE_TOO_LARGE || !veto_keep_room(r->unasked_bytes)) {
        r->result = REWRITE_TOO_LARGE;
        return name;
    }
    name = scope_add(r->scope, name, r->arena);
    veto_drop_room(r->unasked_bytes);
    r->unasked_bytes = 0;
    return name;
}

static void prefix(struct rewrite *r, uint32_t i)
{
    if (i >= r->sent->argc) return;
    r->argv[i] = with_prefix(r, r->sent->argv[i]);
    r->wire_bytes += r->scope.len;
}

static void append(struct rewrite *r, struct bytes arg)
{
    r->argv[r->argc++] = arg;
    r->wire_bytes += arg.len + 8;
}

static uint32_t prefix_keys(struct rewrite *r)
{
    uint32_t *at = arena_alloc(r->arena, r->argc * sizeof *at);
    uint32_t count = spec_key_positions(r->sent->spec, r->sent->argv, r->sent->argc, at);
    for (uint32_t i = 0; i < count; i++)
        prefix(r, at[i]);
    return count;
}

/* ---- the rewrites. A prefix contains no glob characters, so patterns are prefixed like names. */

static void keys(struct rewrite *r)
{
    if (prefix_keys(r) == 0) r->result = REWRITE_NO_KEYS;
}

static void first(struct rewrite *r)
{
    prefix(r, 1);
}

static void second(struct rewrite *r)
{
    prefix(r, 2);
}

static void from_second(struct rewrite *r)
{
    for (uint32_t i = 2; i < r->argc; i++)
        prefix(r, i);
}

static void all(struct rewrite *r)
{
    first(r);
    from_second(r);
}

/* For commands without keys: appends the prefix as the last argument. */
static void scoped(struct rewrite *r)
{
    append(r, scope_add(r->scope, BYTES_LIT(""), r->arena));
}

/* Prefixes a script's keys, which decide where it runs. Its calls are rewritten one by one. */
static void script(struct rewrite *r)
{
    (void)prefix_keys(r);
    scoped(r);
}

static void scan(struct rewrite *r)
{
    struct bytes pattern = BYTES_LIT("*");
    for (uint32_t i = 2; i + 1 < r->argc; i += 2)
        if (bytes_is(r->argv[i], "MATCH")) pattern = r->argv[i + 1];
    if (r->argc % 2 != 0) r->result = REWRITE_NO_KEYS;
    append(r, BYTES_LIT("MATCH")); /* SCAN uses the last MATCH, so this overrides the client's. */
    append(r, with_prefix(r, pattern));
}

static void sort(struct rewrite *r)
{
    const struct bytes *argv = r->sent->argv;
    keys(r);
    for (uint32_t i = 2; i + 1 < r->argc; i++) {
        if (bytes_is(argv[i], "STORE"))
            i++;
        else if ((bytes_is(argv[i], "BY") || bytes_is(argv[i], "GET")) && !bytes_is(argv[++i], "#"))
            prefix(r, i);
    }
}

/* Limits INFO to the sections that clients need when they connect. The others would reveal other
 * tenants. */
static void info(struct rewrite *r)
{
    r->argc = 1;
    append(r, BYTES_LIT("server"));
    append(r, BYTES_LIT("persistence"));
    append(r, BYTES_LIT("cluster"));
}

static const struct {
    void (*rewrite)(struct rewrite *r); /* NULL if the command runs as it was sent. */
    cmd_run *run; /* If set, this runs instead of the command's own function. */
} rules[IN_WS_KINDS] = {
    [IN_WS_KEYS] = {keys, NULL},
    [IN_WS_FIRST] = {first, NULL},
    [IN_WS_SECOND] = {second, NULL},
    [IN_WS_FROM_SECOND] = {from_second, NULL},
    [IN_WS_ALL] = {all, NULL},
    [IN_WS_SCOPED] = {scoped, NULL},
    [IN_WS_SCRIPT] = {script, NULL},
    [IN_WS_SORT] = {sort, NULL},
    [IN_WS_SCAN] = {scan, NULL},
    [IN_WS_INFO] = {info, NULL},
    [IN_WS_LIST] = {first, workspace_run_keys},
    [IN_WS_COUNT] = {scoped, workspace_run_dbsize},
    [IN_WS_PICK] = {scoped, workspace_run_randomkey},
    [IN_WS_FLUSH] = {scoped, workspace_run_flush},
};

/* By command id: a copy of its spec that runs the rule's function or the quota check. */
static struct cmd_spec confined[1280]; /* A static table takes nothing from `maxmemory`. */
static struct cmd_spec slices[2];      /* The specs for one slice of FLUSHDB and of FLUSHALL. */

struct cmd_spec *workspace__slice_spec(const struct cmd_spec *flush)
{
    return &slices[flush->opcode == OP_FLUSHALL];
}

static bool may_grow(const struct cmd_spec *spec)
{
    return spec->run != NULL && spec->spread != SPREAD_SCRIPT && spec_key_specs(spec) > 0 &&
           ((spec->flags & CMD_DENYOOM) || (spec->traits & TRAIT_ADDS_KEY));
}

/* True for the other writes of keys, which maxmemory does not refuse. They may store pending
 * entries, a longer name or whatever else. */
static bool may_grow_aside(const struct cmd_spec *spec)
{
    return spec->run != NULL && spec->spread != SPREAD_SCRIPT && spec_key_specs(spec) > 0 &&
           (spec->flags & CMD_WRITE) && !workspace_runs_when_full(spec);
}

void workspace__init_rules(void)
{
    assert(commands_count() <= COUNT_OF(confined));
    store_has_room = workspace__takes_result;
    workspace_takes_leases = workspace__takes_leases;
    store_takes_value = workspace__takes_value;
    for (uint32_t id = 0; id < commands_count(); id++) {
        const struct cmd_spec *spec = commands_by_id(id);
        struct cmd_spec *p = &confined[id];
        *p = *spec;
        if (spec->temporal == HISTORY_GROWS) p->run = workspace__run_if_history_fits;
        if (may_grow_aside(spec)) p->run = workspace__run_unless_far_over;
        if (may_grow(spec)) p->run = workspace__run_within_quota;
        if (workspace_is_definition(spec)) p->run = workspace__run_definition;
        if (rules[spec->workspace].run != NULL) p->run = rules[spec->workspace].run;
        if (p->run == workspace_run_flush) {
            *workspace__slice_spec(spec) = *spec;
            workspace__slice_spec(spec)->run = workspace_run_flush_slice;
        }
        /* A quota must refuse all of an MSET or none, so it is not split by shard. */
        if (spec->spread == SPREAD_ALL_OK || spec->spread == SPREAD_ALL_NEW) p->spread = SPREAD_KEY;
    }
}

bool workspace_allows(const struct cmd_spec *spec)
{
    return spec->workspace > IN_WS_REFUSED;
}

bool workspace__is_operation(const struct cmd_spec *spec)
{
    return spec->run != NULL || rules[spec->workspace].rewrite != NULL;
}

const struct cmd_spec *workspace__spec(const struct workspace *ws, const struct cmd_spec *spec)
{
    const struct cmd_spec *other = &confined[spec->id];
    bool has_quota = ws->def.quota[QUOTA_KEYS] > 0 || ws->def.quota[QUOTA_BYTES] > 0;
    bool checks_quota = other->run == workspace__run_within_quota ||
                        other->run == workspace__run_unless_far_over ||
                        other->run == workspace__run_definition;
    return other->run == spec->run || (checks_quota && !has_quota) ? spec : other;
}

enum rewrite_result workspace__rewrite(struct request *rq, struct bytes scope, struct arena *arena)
{
    if (rules[rq->spec->workspace].rewrite == NULL) return REWRITE_DONE;
    struct rewrite r = {
        .sent = rq, .scope = scope, .arena = arena, .argc = rq->argc, .wire_bytes = rq->wire_bytes};
    r.argv = arena_alloc(arena, (rq->argc + ADDED_ARGS_MAX) * sizeof *r.argv);
    memcpy(r.argv, rq->argv, rq->argc * sizeof *r.argv);
    rules[rq->spec->workspace].rewrite(&r);
    rq->argv = r.argv;
    rq->argc = r.argc;
    rq->wire_bytes = r.wire_bytes > UINT32_MAX ? UINT32_MAX : (uint32_t)r.wire_bytes;
    uint32_t routed = (uint32_t)rq->spec->keys.first;
    if (routed > 0 && routed < r.argc) rq->key = db_key(rq->key.db, r.argv[routed]);
    return r.result;
}
