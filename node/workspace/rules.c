/* How each command is kept inside a workspace. A command without a rule is refused. */
#include "engines/temporal/temporal.h"
#include "node/commands.h"
#include "node/config/config.h"
#include "node/workspace/workspace_priv.h"

#define ADDED_ARGS_MAX 3u

struct rewrite {
    const struct request *sent;
    struct bytes scope;
    struct arena *arena;
    struct bytes *argv; /* a copy, with room for ADDED_ARGS_MAX more */
    uint32_t argc;
    uint64_t wire_bytes;
    bool failed;
};

static void prefix(struct rewrite *r, uint32_t i)
{
    if (i >= r->sent->argc) return;
    r->argv[i] = scope_add(r->scope, r->sent->argv[i], r->arena);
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

/* ---- the ways to rewrite. No character of a prefix means anything in a pattern, so patterns are prefixed like names. */

static void keys(struct rewrite *r)
{
    r->failed = prefix_keys(r) == 0;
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

/* For commands that name nothing: the prefix travels as their last argument. */
static void scoped(struct rewrite *r)
{
    append(r, scope_add(r->scope, BYTES_LIT(""), r->arena));
}

/* Its keys decide where it runs. What it calls is rewritten call by call. */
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
    r->failed = r->argc % 2 != 0;
    append(r, BYTES_LIT("MATCH")); /* the last one counts */
    append(r, scope_add(r->scope, pattern, r->arena));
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

/* Clients ask for these sections when they connect. The others tell of other tenants. */
static void info(struct rewrite *r)
{
    r->argc = 1;
    append(r, BYTES_LIT("server"));
    append(r, BYTES_LIT("persistence"));
    append(r, BYTES_LIT("cluster"));
}

/* ---- which command takes which */

/* Commands of these groups that have keys touch no others. */
static const char data_groups[] = "string bitmap list set sorted-set hash hyperloglog geo stream "
                                  "generic vector_set graph search temporal queue";
static const char refused_data_commands[] = "migrate clusterscan pfdebug";

static const struct rule {
    const char *commands;
    void (*rewrite)(struct rewrite *r); /* NULL: it runs as it was sent */
    cmd_run *run;                       /* instead of its own function */
} rules[] = {
    {"watch memory|usage", .rewrite = keys},
    {"sort sort_ro", .rewrite = sort},
    {"eval eval_ro evalsha evalsha_ro fcall fcall_ro", .rewrite = script},
    {"scan", .rewrite = scan},
    {"keys", first, workspace_run_keys},
    {"dbsize", scoped, workspace_run_dbsize},
    {"randomkey", scoped, workspace_run_randomkey},
    {"flushdb flushall", scoped, workspace_run_flush},
    {"ft._list graph.list", .rewrite = scoped},
    {"temporal.rules", .rewrite = scoped},
    {"temporal.retain", .rewrite = first},
    {.commands = "temporal.snapshot_at"},
    {"publish spublish", .rewrite = first},
    {"subscribe psubscribe ssubscribe unsubscribe punsubscribe sunsubscribe", .rewrite = all},
    {"pubsub|numsub pubsub|shardnumsub", .rewrite = from_second},
    /* The name of an index puts it into the workspace; the search engine does the rest. */
    {"ft.aggregate ft.alter ft.cachesearch ft.create ft.dictadd ft.dictdel ft.dictdump "
     "ft.dropindex ft.expand ft.explain "
     "ft.explaincli ft.hybrid ft.info ft.navigate ft.profile ft.recommend ft.search ft.spellcheck "
     "ft.syndump ft.synupdate ft.tagvals",
     .rewrite = first},
    {"ft.aliasadd ft.aliasdel ft.aliasupdate", .rewrite = all},
    {"ft.cursor cluster|keyslot", .rewrite = second},
    {"info", .rewrite = info},
    /* These look at the connection's workspace themselves. */
    {.commands = "ws ws|auth ws|info ws|list pubsub|channels pubsub|shardchannels pubsub|numpat "
                 "client|tracking client|trackinginfo"},
    {.commands = "txn|begin txn|commit txn|abort txn|help txn.begin txn.commit txn.abort"},
    /* These touch no data. */
    {.commands = "auth hello ping echo quit reset select time lolwut wait waitaof asking readonly "
                 "readwrite multi exec discard unwatch "
                 "client|caching client|capa client|durability client|getname client|getredir "
                 "client|id client|info client|no-touch client|reply "
                 "client|setinfo client|setname client|token acl|whoami script|load script|exists "
                 "module|list mq mq|help command command|count command|docs "
                 "command|getkeys command|getkeysandflags command|info command|list cluster|info "
                 "cluster|myid cluster|nodes cluster|shards cluster|slots "
                 "client|help command|help object|help pubsub|help ws|help xgroup|help xinfo|help"},
};

static struct plan {
    const struct rule *rule; /* NULL: refused */
    struct cmd_spec spec;    /* with the rule's function, or behind the quota check */
} * plans;                   /* by the id of a command */

static struct cmd_spec slices[2]; /* of FLUSHDB and FLUSHALL */

struct cmd_spec *workspace__slice_spec(const struct cmd_spec *flush)
{
    return &slices[flush->opcode == OP_FLUSHALL];
}

static bool is_listed(const char *list, const char *word)
{
    size_t len = strlen(word);
    for (const char *at = list; (at = strstr(at, word)) != NULL; at++)
        if ((at == list || at[-1] == ' ') && (at[len] == ' ' || at[len] == '\0')) return true;
    return false;
}

static const struct rule *rule_of(const struct cmd_spec *spec)
{
    static const struct rule by_keys = {.rewrite = keys};
    const char *name = commands_full_name(spec);
    for (size_t i = 0; i < COUNT_OF(rules); i++)
        if (is_listed(rules[i].commands, name)) return &rules[i];
    bool confined = spec_key_specs(spec) > 0 && spec->any_key == NULL &&
                    is_listed(data_groups, spec->group) && !is_listed(refused_data_commands, name);
    return confined ? &by_keys : NULL;
}

static bool may_grow(const struct cmd_spec *spec)
{
    return spec->run != NULL && spec->spread != SPREAD_SCRIPT && spec_key_specs(spec) > 0 &&
           ((spec->flags & CMD_DENYOOM) || strcmp(spec->name, "SMOVE") == 0);
}

void workspace__init_rules(void)
{
    plans = mem_alloc(MEM_NODE, commands_count() * sizeof *plans);
    for (uint32_t id = 0; id < commands_count(); id++) {
        const struct cmd_spec *spec = commands_by_id(id);
        struct plan *p = &plans[id];
        *p = (struct plan){.rule = rule_of(spec), .spec = *spec};
        if (temporal_grows_by(spec)) p->spec.run = workspace__run_if_history_fits;
        if (may_grow(spec)) p->spec.run = workspace__run_within_quota;
        if (p->rule != NULL && p->rule->run != NULL) p->spec.run = p->rule->run;
        if (p->spec.run == workspace_run_flush) {
            *workspace__slice_spec(spec) = *spec;
            workspace__slice_spec(spec)->run = workspace_run_flush_slice;
        }
        /* No shard knows beforehand which others have keys of a workspace. */
        if (spec->spread == SPREAD_ANY) p->spec.spread = SPREAD_EVERY_OK;
        /* A quota refuses all of an MSET or nothing, so it does not run in parts. In a cluster its keys share a shard. */
        if ((spec->spread == SPREAD_ALL_OK || spec->spread == SPREAD_ALL_NEW) &&
            !config.cluster_enabled)
            p->spec.spread = SPREAD_KEY;
    }
}

bool workspace_allows(const struct cmd_spec *spec)
{
    return plans[spec->id].rule != NULL;
}

bool workspace__is_operation(const struct cmd_spec *spec)
{
    return spec->run != NULL || plans[spec->id].rule->rewrite != NULL;
}

const struct cmd_spec *workspace__spec(const struct workspace *ws, const struct cmd_spec *spec)
{
    const struct cmd_spec *other = &plans[spec->id].spec;
    bool has_quota = ws->def.quota[QUOTA_KEYS] > 0 || ws->def.quota[QUOTA_BYTES] > 0;
    return other->run == spec->run || (other->run == workspace__run_within_quota && !has_quota)
               ? spec
               : other;
}

bool workspace__rewrite(struct request *rq, struct bytes scope, struct arena *arena)
{
    const struct rule *rule = plans[rq->spec->id].rule;
    if (rule->rewrite == NULL) return true;
    struct rewrite r = {
        .sent = rq, .scope = scope, .arena = arena, .argc = rq->argc, .wire_bytes = rq->wire_bytes};
    r.argv = arena_alloc(arena, (rq->argc + ADDED_ARGS_MAX) * sizeof *r.argv);
    memcpy(r.argv, rq->argv, rq->argc * sizeof *r.argv);
    rule->rewrite(&r);
    rq->argv = r.argv;
    rq->argc = r.argc;
    rq->wire_bytes = r.wire_bytes > UINT32_MAX ? UINT32_MAX : (uint32_t)r.wire_bytes;
    uint32_t routed = (uint32_t)rq->spec->keys.first;
    if (routed > 0 && routed < r.argc) rq->key = db_key(rq->key.db, r.argv[routed]);
    return !r.failed;
}
