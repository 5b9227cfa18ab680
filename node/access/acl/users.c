/* node/access/acl/users.c: the active users, indexed by name and by id, with authentication and the
 * permission checks. Any worker reads them; they change only while the other workers are paused. */
#include "engines/search/rights.h"
#include "node/access/acl/acl_priv.h"
#include "node/access/workspace/workspace.h"
#include "node/core/commands.h"
#include "node/core/conn_memory.h"
#include "node/core/worker.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/dispatch.h"

/* Three ids are reserved and belong to no user; see node/core/session.h. */
#define USERS_COUNT_MAX (ACL_USERS_MAX - 3)

static struct acl_user *by_id[ACL_USERS_MAX];
struct acl_users acl__users;

/* ---- a set of users */

/* Returns the index where `name` is, or would be inserted. */
static uint32_t place_of(const struct acl_users *all, struct bytes name, bool *found_out)
{
    uint32_t low = 0, high = all->count;
    *found_out = false;
    while (low < high && !*found_out) {
        uint32_t middle = (low + high) / 2;
        int order = bytes_compare(user_name(all->at[middle]), name);
        if (order < 0)
            low = middle + 1;
        else
            high = middle;
        *found_out = order == 0;
    }
    return high;
}

struct acl_user *users__find(const struct acl_users *all, struct bytes name)
{
    bool found;
    uint32_t at = place_of(all, name, &found);
    return found ? all->at[at] : NULL;
}

bool users__put(struct acl_users *all, struct acl_user *u)
{
    bool found;
    uint32_t at = place_of(all, user_name(u), &found);
    if (found) {
        user__free(all->at[at]);
        all->at[at] = u;
        return true;
    }
    if (all->count == USERS_COUNT_MAX) return false;
    if (all->count == all->cap) {
        uint32_t more = all->cap == 0 ? 8 : 2 * all->cap;
        all->at = mem_resize(MEM_NODE, all->at, all->cap * sizeof(void *), more * sizeof(void *));
        all->cap = more;
    }
    memmove(&all->at[at + 1], &all->at[at], (all->count - at) * sizeof(void *));
    all->at[at] = u;
    all->count++;
    return true;
}

void users__free(struct acl_users *all)
{
    for (uint32_t i = 0; i < all->count; i++)
        user__free(all->at[i]);
    mem_free(MEM_NODE, all->at, all->cap * sizeof(void *));
    *all = (struct acl_users){.at = NULL};
}

/* ---- The active users. */

const struct acl_user *users__by_id(uint16_t id)
{
    return by_id[id];
}

/* Picks an id for a new user. Ids are reused as late as possible, because requests of a deleted
 * user may still be in flight on other shards. */
static uint16_t new_id(struct bytes name)
{
    static uint32_t last = ACL_PEER;
    if (bytes_equal(name, BYTES_LIT("default"))) return ACL_DEFAULT;
    do
        last = last == ACL_USERS_MAX - 1 ? ACL_PEER + 1 : last + 1;
    while (by_id[last] != NULL);
    return (uint16_t)last;
}

static bool may_all(const struct acl_user *u)
{
    for (const struct acl_rights *r = &u->rights; r != NULL; r = r->next)
        if (rights__are_all(r)) return u->workspace.len == 0;
    return false;
}

static void put_rights_in_force(struct acl_user *u)
{
    user__follow_roles(u, &acl__users);
    acl_free[u->id] = may_all(u) && !user_is_role(u);
}

/* Gives the users of a role its rights as they are now. */
static void follow_role(struct bytes name)
{
    for (uint32_t i = 0; acl_is_role(name) && i < acl__users.count; i++)
        if (acl_lists_role(buf_bytes(&acl__users.at[i]->roles),
                           bytes_view(name.data + 1, name.len - 1)))
            put_rights_in_force(acl__users.at[i]);
}

bool acl__put(struct acl_user *u)
{
    const struct acl_user *old = users__find(&acl__users, user_name(u));
    if (old == NULL && acl__users.count == USERS_COUNT_MAX) return false;
    u->id = old != NULL ? old->id : new_id(user_name(u));
    by_id[u->id] = u;
    put_rights_in_force(u);
    (void)users__put(&acl__users, u);
    follow_role(user_name(u));
    return true;
}

bool acl__remove(struct bytes name)
{
    bool found;
    uint32_t at = place_of(&acl__users, name, &found);
    if (!found) return false;
    struct acl_user *u = acl__users.at[at];
    by_id[u->id] = NULL;
    acl_free[u->id] = false;
    acl__users.count--;
    memmove(&acl__users.at[at], &acl__users.at[at + 1],
            (acl__users.count - at) * sizeof *acl__users.at);
    follow_role(user_name(u));
    user__free(u);
    return true;
}

void acl__replace(struct acl_users *with)
{
    for (uint32_t i = acl__users.count; i-- > 0;)
        if (users__find(with, user_name(acl__users.at[i])) == NULL)
            (void)acl__remove(user_name(acl__users.at[i]));
    for (uint32_t i = 0; i < with->count; i++)
        (void)acl__put(with->at[i]); /* This cannot fail, because `with` has the same size limit. */
    with->count = 0;
    users__free(with);
}

const char *acl_user_name(uint16_t user)
{
    const struct acl_user *u = by_id[user];
    return u != NULL ? u->name : user == ACL_NOBODY ? "default" : "";
}

void acl_digest(uint16_t user, char *text_out)
{
    struct buf rules = {.tag = MEM_REPLY};
    if (by_id[user] != NULL) user__print(by_id[user], &rules);
    for (const struct acl_rights *r = by_id[user] != NULL ? &by_id[user]->rights : NULL; r != NULL;
         r = r->next)
        if (r->is_of_role) rights__print(r, &rules);
    sha256_text(buf_bytes(&rules), text_out);
    buf_free(&rules);
}

bool acl_find_user(struct bytes name, uint16_t *user_out)
{
    const struct acl_user *u = users__find(&acl__users, name);
    if (u != NULL) *user_out = u->id;
    return u != NULL;
}

/* ---- Logging a session in */

bool acl_default_is_open(void)
{
    const struct acl_user *u = by_id[ACL_DEFAULT];
    return u->on && u->no_password;
}

struct bytes acl_workspace(uint16_t user)
{
    return by_id[user] != NULL ? scope_bytes(&by_id[user]->workspace) : BYTES_LIT("");
}

bool acl_has_no_password(uint16_t user)
{
    return by_id[user]->no_password;
}

static void become(struct session *s, uint16_t user)
{
    s->user = user;
    s->authenticated = user != ACL_NOBODY;
}

void acl_begin_session(struct session *s)
{
    become(s, acl_default_is_open() ? ACL_DEFAULT : ACL_NOBODY);
}

bool acl_become(struct session *s, struct bytes name)
{
    const struct acl_user *u = users__find(&acl__users, name);
    if (u == NULL || !u->on) return false;
    become(s, u->id);
    return true;
}

bool acl_try(struct session *s, struct bytes name, struct bytes password)
{
    const struct acl_user *u = users__find(&acl__users, name);
    if (u == NULL || !user__may_log_in(u, password)) return false;
    user__note_password(u, password);
    become(s, u->id);
    return true;
}

bool (*acl_is_job)(struct bytes name, struct bytes password);

bool acl_log_in(struct call *c, struct bytes name, struct bytes password)
{
    struct conn *conn = call_conn(c);
    if (acl_is_job != NULL && acl_is_job(name, password)) {
        become(&conn->session, ACL_PEER);
        return true;
    }
    if (acl_try(&conn->session, name, password)) {
        if (acl_workspace(conn->session.user).len > 0) conn_pace_early(conn);
        return true;
    }
    acl__note_login(conn, name, c->argv[0]);
    reply_error(c->reply, "WRONGPASS invalid username-password pair or user is disabled.");
    return false;
}

bool acl_log_in_by_hash(struct conn *c, struct bytes name, const char *hash)
{
    const struct acl_user *u = users__find(&acl__users, name);
    if (u != NULL && user__may_log_in_by_hash(u, hash)) return acl_become(&c->session, name);
    acl__note_login(c, name, BYTES_LIT("AUTH"));
    return false;
}

/* ---- permission checks */

bool users__may_plainly(uint16_t user, const struct cmd_spec *spec, struct bytes scope)
{
    const struct acl_user *u = by_id[user];
    return u != NULL && u->rights.all_keys && spec->rights == 0 && !(spec->flags & CMD_PUBSUB) &&
           rights__may_command(&u->rights, spec) && rights__may_all_databases(&u->rights) &&
           (u->workspace.len == 0 || (scope_equal(&u->workspace, scope) && workspace_allows(spec)));
}

struct acl_verdict acl_check(uint16_t user, const struct request *rq)
{
    const struct acl_user *u = by_id[user];
    struct acl_verdict worst = {ACL_DENIED_COMMAND, 0};
    if (u != NULL && u->workspace.len > 0 && !workspace_allows(rq->spec)) return worst;
    for (const struct acl_rights *r = u != NULL ? &u->rights : NULL; r != NULL; r = r->next) {
        struct acl_verdict v = rights__check(r, rq, &worker_self()->args);
        if (v.denied == ACL_OK) return v;
        /* Report the denial from the selector that passed the most checks. */
        if (v.denied > worst.denied || (v.denied == worst.denied && v.at > worst.at)) worst = v;
    }
    return worst;
}

static bool may_with(uint16_t user, const struct request *rq,
                     bool (*may)(const struct acl_rights *r))
{
    const struct acl_user *u = by_id[user];
    for (const struct acl_rights *r = u != NULL ? &u->rights : NULL; r != NULL; r = r->next)
        if (rights__may_command(r, rq->spec) && rights__check_databases(r, rq).denied == ACL_OK &&
            may(r))
            return true;
    return false;
}

static const char *refuse_sort(const struct request *rq)
{
    for (uint32_t i = 2; i + 1 < rq->argc; i++) {
        struct bytes option = rq->argv[i], value = rq->argv[i + 1];
        if (bytes_is(option, "get"))
            return "ERR GET option of SORT denied due to insufficient ACL permissions.";
        if (bytes_is(option, "by") && value.len > 0 && memchr(value.data, '*', value.len) != NULL)
            return "ERR BY option of SORT denied due to insufficient ACL permissions.";
        if (bytes_is(option, "by") || bytes_is(option, "store")) i++;
        if (bytes_is(option, "limit")) i += 2;
    }
    return NULL;
}

static bool may_prefix(const void *rights, struct bytes prefix, bool writes)
{
    return rights__may_prefix(rights, prefix, writes ? KEY_MAY_ALL : KEY_MAY_READ);
}

static const char *refuse_search(uint16_t user, const struct request *rq)
{
    const struct acl_user *u = by_id[user];
    struct request plain = *rq;
    /* Check against the original command spec, because a workspace may have substituted its own. */
    plain.spec = commands_by_id(rq->spec->id);
    for (const struct acl_rights *r = u != NULL ? &u->rights : NULL; r != NULL; r = r->next)
        if (rights__may_request(r, rq) && rights__check_databases(r, rq).denied == ACL_OK &&
            search_allows(&worker_self()->shard, &plain, may_prefix, r))
            return NULL;
    return rq->spec->flags & CMD_WRITE
               ? "NOPERM User does not have the required permissions to change the index: its "
                 "prefixes must lie within the user's key patterns"
               : "NOPERM User does not have the required permissions to query the index: its "
                 "prefixes must lie within the user's key patterns";
}

static bool may_change_graph(uint16_t user, uint8_t db, struct bytes key)
{
    const struct cmd_spec *query = commands_by_own_name("GRAPH.QUERY");
    const struct bytes argv[] = {bytes_of(query->name), key, BYTES_LIT("")};
    const struct request rq = {.spec = query, .argv = argv, .argc = COUNT_OF(argv), .key.db = db};
    return acl_check(user, &rq).denied == ACL_OK;
}

bool users__may_read(uint16_t user, struct bytes scope, struct bytes name)
{
    const struct acl_user *u = by_id[user];
    struct arena *arena = &worker_self()->args;
    struct arena_mark mark = arena_mark(arena);
    bool may = acl_may_all(user);
    for (const struct acl_rights *r = u != NULL ? &u->rights : NULL; r != NULL && !may; r = r->next)
        may = name.data == NULL ? rights__may_prefix(r, scope, KEY_MAY_READ)
                                : rights__may_key(r, scope_add(scope, name, arena), KEY_MAY_READ);
    arena_rewind(arena, mark);
    return may;
}

bool users__may_use(uint16_t user, struct bytes key)
{
    const struct acl_user *u = by_id[user];
    bool may = acl_may_all(user);
    for (const struct acl_rights *r = u != NULL ? &u->rights : NULL; r != NULL && !may; r = r->next)
        may = rights__may_key(r, key, KEY_MAY_READ | KEY_MAY_WRITE);
    return may;
}

const char *acl_refuse_patterns(uint16_t user, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (spec->rights == NEEDS_SEARCH || spec->rights == NEEDS_SEARCH_DD)
        return refuse_search(user, rq);
    if (spec->rights == NEEDS_GRAPH_WRITE && rq->argc > 2 &&
        !may_change_graph(user, rq->key.db, rq->argv[1]))
        return "NOPERM RESET needs the right to run GRAPH.QUERY on that graph";
    if (spec->rights == NEEDS_RETAIN && !may_with(user, rq, rights__may_write_all))
        return "NOPERM TEMPORAL.RETAIN needs the right to change all keys";
    if (spec->rights == NEEDS_CAPTURE && !may_with(user, rq, rights__may_read_all))
        return "NOPERM change capture needs the right to read all keys";
    if (spec->rights != NEEDS_SORT || may_with(user, rq, rights__may_read_all)) return NULL;
    return refuse_sort(rq);
}

bool acl_may_channel(uint16_t user, struct bytes channel, bool is_pattern)
{
    const struct acl_user *u = by_id[user];
    for (const struct acl_rights *r = u != NULL ? &u->rights : NULL; r != NULL; r = r->next)
        if (rights__may_channel(r, channel, is_pattern)) return true;
    return false;
}
