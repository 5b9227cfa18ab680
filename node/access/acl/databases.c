/* node/access/acl/databases.c: the rules that restrict which databases a user or selector may use, with
 * Valkey's syntax. The checks run on any worker. */
#include "node/access/acl/acl_priv.h"
#include "shard/base/num.h"
#include "shard/exec/shard.h"

static bool is_barred(const struct acl_rights *r, uint64_t db)
{
    return r->barred_databases[db / 64] >> db % 64 & 1;
}

void rights__set_all_databases(struct acl_rights *r, bool allow)
{
    memset(r->barred_databases, allow ? 0 : 0xff, sizeof r->barred_databases);
}

const char *rights__apply_databases(struct acl_rights *r, struct bytes list)
{
    rights__set_all_databases(r, false);
    for (size_t from = 0, end = 0; from <= list.len; from = ++end) {
        int64_t db;
        while (end < list.len && list.data[end] != ',')
            end++;
        if (!num_parse_i64(bytes_view(list.data + from, end - from), &db)) return "Syntax error";
        if (db < 0 || db >= DATABASES_MAX) return "The provided database ID is out of range";
        r->barred_databases[db / 64] &= ~(UINT64_C(1) << db % 64);
    }
    return NULL;
}

bool rights__may_all_databases(const struct acl_rights *r)
{
    uint64_t any = 0;
    for (size_t i = 0; i < COUNT_OF(r->barred_databases); i++)
        any |= r->barred_databases[i];
    return any == 0;
}

void rights__print_databases(const struct acl_rights *r, struct buf *out)
{
    size_t start = out->len;
    if (rights__may_all_databases(r)) {
        buf_addf(out, "alldbs");
        return;
    }
    for (uint32_t db = 0; db < DATABASES_MAX; db++)
        if (!is_barred(r, db)) buf_addf(out, "%s%u", out->len == start ? "db=" : ",", db);
}

/* ---- the databases that a request needs */

static bool uses_all(const struct cmd_spec *s)
{
    return s->opcode == OP_FLUSHALL || s->rights == NEEDS_CAPTURE || s->rights == NEEDS_RETAIN;
}

static bool uses_current(const struct cmd_spec *s)
{
    if (s->opcode == OP_SWAPDB || (s->flags & CMD_PUBSUB)) return false;
    return (s->flags & (CMD_WRITE | CMD_READONLY | CMD_MOVABLE_KEYS)) || (s->acl & ACL_KEYSPACE) ||
           s->keys.first > 0 || s->rights != 0;
}

static bool names_database(const struct request *rq, uint32_t at)
{
    const struct cmd_spec *s = rq->spec;
    return s->opcode == OP_SWAPDB || (s->traits & TRAIT_SELECTS_DB) ||
           ((s->traits & TRAIT_DB_ARGUMENT) && at == 2) ||
           ((s->traits & TRAIT_DB_OPTION) && at > 3 && bytes_is(rq->argv[at - 1], "DB"));
}

/* An argument that is not a valid database number is left for the command to refuse. */
struct acl_verdict rights__check_databases(const struct acl_rights *r, const struct request *rq)
{
    if (rights__may_all_databases(r)) return (struct acl_verdict){ACL_OK, 0};
    if (uses_all(rq->spec) || (uses_current(rq->spec) && is_barred(r, rq->key.db)))
        return (struct acl_verdict){ACL_DENIED_DATABASE, 0};
    for (uint32_t at = 1; at < rq->argc; at++) {
        int64_t db;
        if (names_database(rq, at) && num_parse_i64(rq->argv[at], &db) && db >= 0 &&
            db < DATABASES_MAX && is_barred(r, (uint64_t)db))
            return (struct acl_verdict){ACL_DENIED_DATABASE, at};
    }
    return (struct acl_verdict){ACL_OK, 0};
}
