/* node/cluster/catalog/tenants.c: the planners of WS CREATE, QUOTA and DROP, and of TEMPORAL.RETAIN.
 * They run on worker 0. */
#include "engines/temporal/temporal.h"
#include "engines/workspace/records.h"
#include "engines/workspace/workspace.h"
#include "node/cluster/catalog/catalog_priv.h"

static void put_record(void *plan, const struct engine_record *u)
{
    struct def *d = tenants__def_of(u);
    plan__put(plan, DEF_WORKSPACE, d->words, d->count);
    def_release(d);
}

struct def *tenants__def_of(const struct engine_record *u)
{
    struct bytes words[1 + WORKSPACE_RECORD_ARGS_MAX];
    struct scope scope = {0};
    assert(u->argc >= 3 && u->argc <= WORKSPACE_RECORD_ARGS_MAX);
    (void)scope_from_id(u->args[2], &scope);
    words[0] = scope_bytes(&scope);
    memcpy(words + 1, u->args, u->argc * sizeof *words);
    return def_new(def_key(DEF_WORKSPACE, words[0]), words, 1 + u->argc);
}

void tenants__create(struct plan *p)
{
    struct workspace_definition def;
    char id[SCOPE_ID_TEXT];
    const char *error = workspace_parse(p->argv + 2, p->argc - 2, &def);
    if (error != NULL || def.scope.len == 0) {
        reply_error(p->reply, error != NULL ? error : WORKSPACE_BAD_ID);
        return;
    }
    workspace_write(&def, WORKSPACE_RECORD_DEFINE, put_record, p);
    reply_bulk(p->reply, scope_id(scope_bytes(&def.scope), id));
}

/* Finds and parses the workspace that the command names. On NULL it has replied with an error. */
static const struct def *named(struct plan *p, struct workspace_definition *def_out)
{
    struct scope scope;
    if (!scope_from_id(p->argv[2], &scope)) {
        reply_error(p->reply, WORKSPACE_BAD_ID);
        return NULL;
    }
    const struct def *d = plan__find(p, DEF_WORKSPACE, scope_bytes(&scope));
    if (d != NULL && workspace_parse(d->words + 1, d->count - 1, def_out) == NULL) return d;
    reply_error(p->reply, WORKSPACE_NOT_FOUND);
    return NULL;
}

void tenants__quota(struct plan *p)
{
    struct workspace_definition def;
    if (named(p, &def) == NULL) return;
    const char *error = workspace_parse_quotas(p->argv + 3, p->argc - 3, &def);
    if (error != NULL) {
        reply_error(p->reply, error);
        return;
    }
    workspace_write(&def, WORKSPACE_RECORD_DEFINE, put_record, p);
    reply_ok(p->reply);
}

void tenants__drop(struct plan *p)
{
    static const enum def_kind owned[] = {DEF_INDEX, DEF_ALIAS, DEF_SYNONYMS, DEF_WORDS, DEF_RULE};
    struct workspace_definition def;
    const struct def *workspace = named(p, &def);
    if (workspace == NULL) return;
    plan__drop(p, workspace);
    for (size_t i = 0; i < COUNT_OF(owned); i++) {
        EACH_DEF(d, defs_of(p->base, owned[i]))
        {
            if (!scope_holds(workspace->words[0], d->words[0])) continue;
            if (owned[i] == DEF_INDEX)
                indexes__remove(p, d);
            else
                plan__drop(p, d);
        }
    }
    p->destroys = true;
    reply_ok(p->reply);
}

void tenants__retain(struct plan *p)
{
    struct bytes prefix = p->argv[1];
    const struct def *old = plan__find(p, DEF_RULE, prefix);
    char number[NUM_I64_TEXT_MAX];
    int64_t ms;
    const char *error = temporal_retain_fault(prefix, p->argv[2], &ms);
    if (error == NULL && old == NULL && ms == 0 &&
        !plan__excuses(p, plan__tombstone(p, def_key(DEF_RULE, prefix))))
        error = temporal_removal_fault(p->shard, 0, prefix);
    if (error != NULL) {
        reply_error(p->reply, error);
        return;
    }
    struct exec here = {.shard = p->shard, .reply = p->reply};
    if (ms > 0 && old == NULL && !temporal_rules_fit(&here, scope_of(prefix), &prefix, 1)) return;
    if (ms > 0)
        plan__put(p, DEF_RULE,
                  (const struct bytes[]){prefix, bytes_view(number, num_format_i64(number, ms))},
                  2);
    else if (old != NULL)
        plan__drop(p, old);
    reply_ok(p->reply);
}
