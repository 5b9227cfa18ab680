/* The ACL rights that the FT.* commands need. Querying an index needs read access to its keys.
 * Changing or dropping an index, or creating one that keeps history or is TEMPORARY, needs write
 * access to them. Dictionaries, settings and the list of indexes need read access to all keys. */
#include "engines/search/rights.h"

#include "engines/search/search.h"
#include "shard/exec/engines.h"

static bool allow_all(const struct call *c, struct bytes scope, struct bytes name)
{
    (void)c;
    (void)scope;
    (void)name;
    return true;
}

bool (*search_caller_may_read)(const struct call *c, struct bytes scope,
                               struct bytes name) = allow_all;

struct judge {
    const struct engine_state *e;
    uint8_t db;
    search_may *may;
    const void *ctx;
};

static bool may_definition(const struct judge *j, const struct definition *def, bool writes)
{
    if (def->prefixes.count == 0) return j->may(j->ctx, def->scope, writes);
    struct buf prefix = {.tag = MEM_EXEC};
    bool allowed = true;
    for (uint32_t i = 0; allowed && i < def->prefixes.count; i++) {
        prefix.len = 0;
        buf_add_bytes(&prefix, def->scope);
        if (!bytes_is(def->prefixes.v[i], "*")) buf_add_bytes(&prefix, def->prefixes.v[i]);
        allowed = j->may(j->ctx, buf_bytes(&prefix), writes);
    }
    buf_free(&prefix);
    return allowed;
}

static bool may_index(const struct judge *j, struct bytes name, bool writes)
{
    const struct index *ix = catalog_look(j->e, j->db, name);
    return ix == NULL || may_definition(j, ix->def, writes);
}

static bool may_create(const struct judge *j, const struct request *rq)
{
    struct buf why = {.tag = MEM_EXEC};
    struct definition *def = definition_new(j->db, 0, rq->argv + 1, rq->argc - 1, &why);
    buf_free(&why);
    if (def == NULL) return true; /* The definition is invalid, so the command itself will fail. */
    bool allowed = may_definition(j, def, def->retain_ms > 0 || def->idle_ms_max > 0);
    definition_free(def);
    return allowed;
}

bool search_allows(const struct shard *s, const struct request *rq, search_may *may,
                   const void *ctx)
{
    const struct judge j = {engine_state_on(s, &search_engine), rq->key.db, may, ctx};
    cmd_run *run = rq->spec->run;
    cmd_run_conn *run_conn = rq->spec->run_conn;
    if (run == search__run_list) return may(ctx, scope_of(rq->argv[rq->argc - 1]), false);
    if (run == search__run_create) return may_create(&j, rq);
    if (run == search__run_dict_add || run == search__run_dict_del ||
        run == search__run_dict_dump || run_conn == search__run_config)
        return may(ctx, scope_of(rq->argv[1]), false);
    if (run == search__run_alias_add || run == search__run_alias_update)
        return may_index(&j, rq->argv[1], true) && may_index(&j, rq->argv[2], true);
    return may_index(&j, rq->argv[run_conn == search__run_cursor ? 2 : 1],
                     rq->spec->flags & CMD_WRITE);
}
