/* node/cluster/catalog/requests.c: decides which requests go to the catalog, on the connection's worker.
 * Such a request gets a copy of its command spec whose handler sends it to worker 0. The same
 * commands later come back on the catalog's own connection to take effect. They then get a copy
 * that `maxmemory` does not refuse, since the cluster has already decided. */
#include "engines/search/records.h"
#include "node/access/workspace/workspace.h"
#include "node/cluster/catalog/catalog_priv.h"
#include "node/core/commands.h"
#include "node/requests/dispatch/dispatch.h"

#define DATA(planner_) {.plan = (planner_), .is_data = true}

static const struct rule {
    const char *command, *sub;
    struct change_kind kind;
    bool lets_writes_follow;
} rules[] = {
    {"acl", "setuser", {.plan = users__set}, true},
    {"acl", "deluser", {.plan = users__delete}, true},
    {"acl", "setrole", {.plan = users__set_role}, true},
    {"acl", "delrole", {.plan = users__delete_roles}, true},
    {"acl", "load", {.plan = users__load, .then = users__loaded}, true},
    {"config", "set", {.plan = settings__set, .then = settings__set_rest}, false},
    {"function", "load", DATA(functions__load), true},
    {"function", "delete", DATA(functions__delete), true},
    {"function", "flush", DATA(functions__flush), true},
    {"function", "restore", DATA(functions__restore), true},
    /* The GRAPH.UDF commands have no planner, because they issue FUNCTION commands themselves. Any
     * member accepts them. */
    {"graph.udf", "load", {0}, false},
    {"graph.udf", "delete", {0}, false},
    {"graph.udf", "flush", {0}, false},
    {"ft.create", NULL, DATA(indexes__create), true},
    {"ft.alter", NULL, DATA(indexes__alter), true},
    {"ft.dropindex", NULL, DATA(indexes__drop), true},
    {"ft.drop", NULL, DATA(indexes__drop), true},
    {"ft._createifnx", NULL, DATA(indexes__create), true},
    {"ft._alterifnx", NULL, DATA(indexes__alter), true},
    {"ft._dropindexifx", NULL, DATA(indexes__drop), true},
    {"ft._dropifx", NULL, DATA(indexes__drop), true},
    {"ft._aliasaddifnx", NULL, DATA(indexes__alias_add), true},
    {"ft._aliasdelifx", NULL, DATA(indexes__alias_delete), true},
    {"ft.aliasadd", NULL, DATA(indexes__alias_add), true},
    {"ft.aliasupdate", NULL, DATA(indexes__alias_update), true},
    {"ft.aliasdel", NULL, DATA(indexes__alias_delete), true},
    {"ft.synupdate", NULL, DATA(indexes__synonyms), true},
    {"ft.dictadd", NULL, DATA(indexes__words_add), true},
    {"ft.dictdel", NULL, DATA(indexes__words_delete), true},
    {"ws", "create", DATA(tenants__create), false},
    {"ws", "quota", DATA(tenants__quota), false},
    {"ws", "drop", DATA(tenants__drop), false},
    {"temporal.retain", NULL, DATA(tenants__retain), false},
};
static struct cmd_spec sent[COUNT_OF(rules)], applied[COUNT_OF(rules)];
static uint8_t *rule_of; /* Indexed by command id: the command's index in `rules` plus 1, or 0. */

static const struct rule *rule_for(const struct cmd_spec *spec)
{
    return rule_of[spec->id] != 0 ? &rules[rule_of[spec->id] - 1] : NULL;
}

/* ---- Sending a client's request to the catalog. */

static void run_sent(struct call *c)
{
    const struct rule *rule = rule_for(c->spec);
    struct shard *s = &call_conn(c)->worker->shard;
    const struct cmd_spec *spec = commands_by_id(c->spec->id);
    enum rc rc = shard_may_run(s, spec->flags & CMD_DENYOOM, 0);
    const char *over_quota = workspace_is_bound(call_conn(c)) && workspace_is_definition(spec)
                                 ? workspace_refuse_definition(s, spec, c->argv, c->argc)
                                 : NULL;
    if (rc != RC_OK)
        shard_reply_refused(c->reply, rc);
    else if (over_quota != NULL)
        reply_error(c->reply, over_quota);
    else if (c->db != 0 && rule->sub == NULL)
        reply_error(c->reply, "ERR A cluster has indexes, dictionaries and retention rules only in "
                              "database 0: send SELECT 0 first");
    else if (rule->kind.plan != settings__set || settings__check(c))
        change__send(c, &rule->kind);
}

static bool is_own(const struct conn *c)
{
    return c->session.user == ACL_NODE && (c->flags & CONN_LOCAL);
}

bool catalog_takes(const struct conn *c, const struct request *rq)
{
    const struct rule *rule = rule_for(rq->spec);
    if (likely(rule == NULL) || is_own(c)) return false;
    return rule->kind.plan != settings__set || settings__are_shared(rq);
}

void catalog_take(struct request *rq)
{
    rq->spec = &sent[rule_of[rq->spec->id] - 1];
}

/* ---- Checking the commands that MULTI queues after a definition. */

enum catalog_followers catalog_followers_of(const struct request *rq)
{
    const struct rule *rule = rule_for(rq->spec);
    bool deletes = false;
    if (rule->kind.plan == indexes__drop)
        (void)search_drop_fault(rq->spec, rq->argv, rq->argc, &deletes);
    if (deletes) return FOLLOWERS_DEFINITIONS;
    for (uint32_t i = 2; rule->kind.plan == indexes__create && i < rq->argc; i++)
        if (bytes_is(rq->argv[i], "SKIPINITIALSCAN") || bytes_is(rq->argv[i], "TEMPORAL"))
            return FOLLOWERS_DEFINITIONS;
    return rule->lets_writes_follow ? FOLLOWERS_WRITES : FOLLOWERS_DEFINITIONS;
}

const char *catalog_refuses_follower(enum catalog_followers allowed, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    bool ends =
        (spec->traits & TRAIT_RUNS_MULTI) || spec->proxy == VIA_DISCARD || spec->proxy == VIA_RESET;
    bool is_on_keys = spec->keys.first > 0 && spec->spread != SPREAD_SCRIPT;
    if (allowed == FOLLOWERS_ANY || ends || (allowed == FOLLOWERS_WRITES && is_on_keys))
        return NULL;
    return "ERR In a cluster a definition takes effect when its transaction has run, so this "
           "command would not see it. Send the definition before MULTI";
}

/* ---- Commands that arrive on the catalog's own connection. */

bool catalog_own_command(struct conn *c, struct request *rq)
{
    if (!is_own(c) || rq->argc < 3 || !bytes_is(rq->argv[0], "@APPLY") || !data__takes_commands())
        return false;
    for (uint32_t i = 0; i < COUNT_OF(rules); i++) {
        if (!bytes_is(rq->argv[1], rules[i].command) ||
            (rules[i].sub != NULL && !bytes_is(rq->argv[2], rules[i].sub)))
            continue;
        rq->spec = &applied[i];
        rq->argv++;
        rq->argc--;
        if (workspace_is_definition(commands_by_id(rq->spec->id)))
            workspace_note_definition(&worker_self()->shard, rq->argv[1]);
        return true;
    }
    return false;
}

void requests__init(void)
{
    rule_of = mem_zalloc(MEM_NODE, commands_count());
    for (uint32_t i = 0; i < COUNT_OF(rules); i++) {
        const struct cmd_spec *spec = commands_by_own_name(rules[i].command);
        if (spec == NULL) continue; /* The program was built without that engine. */
        if (rules[i].sub != NULL) spec = commands_find_sub(spec, bytes_of(rules[i].sub));
        rule_of[spec->id] = (uint8_t)(i + 1);
        sent[i] = applied[i] = *spec;
        applied[i].flags &= ~(uint32_t)CMD_DENYOOM;
        /* Drop CMD_WRITE so that a replica accepts it too. CMD_MAY_REPLICATE keeps it subject to
         * CLIENT PAUSE WRITE. */
        if (spec->flags & CMD_WRITE) sent[i].flags |= CMD_MAY_REPLICATE;
        sent[i].flags &= ~(uint32_t)(CMD_WRITE | CMD_DENYOOM);
        sent[i].spread = SPREAD_CONN;
        sent[i].run = NULL;
        if (rules[i].kind.plan != NULL) sent[i].run_conn = run_sent;
        sent[i].proxy = VIA_ANY_NODE;
    }
}
