/* node/access/acl/admit.c: the ACL hooks of the workers. They check the rights of a request that a
 * client sends, that MULTI has queued, or that a script calls. */
#include "engines/search/rights.h"
#include "engines/timeseries/commands.h"
#include "node/access/acl/acl_priv.h"
#include "node/access/workspace/workspace.h"
#include "node/core/conn_memory.h"
#include "node/core/oversized.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/erasures.h"
#include "shard/exec/links.h"

/* Returns NULL if the request is allowed, or else the error, which is valid until the next call.
 * `c` is NULL for a script whose client is on another worker. */
static const char *forbids(const struct conn *c, uint16_t user, const struct request *rq,
                           enum acl_context context)
{
    if (acl_may_all(user)) return NULL;
    struct acl_verdict v = acl_check(user, rq);
    if (likely(v.denied == ACL_OK)) return acl_refuse_patterns(user, rq);
    acl_note(c, &worker_self()->running_for, v, rq, context);
    return acl_why(user, v, rq, context);
}

static const char *forbids_sent(struct conn *c, const struct request *rq)
{
    if (!c->session.authenticated)
        return rq->spec->flags & CMD_NO_AUTH ? NULL : "NOAUTH Authentication required.";
    c->last_spec = rq->spec; /* ACL LOG shows the client's last command. */
    return forbids(c, c->session.user, rq, c->flags & CONN_MULTI ? ACL_MULTI : ACL_TOPLEVEL);
}

/* Another node's own commands serve a request that it has admitted. It has also queued a MULTI already,
 * and EXEC checks those commands again. */
static bool was_admitted(const struct conn *c, const struct request *rq)
{
    return conn_is_peer(c) &&
           (rq->argv[0].data[0] == '@' || (rq->spec->traits & TRAIT_BEGINS_MULTI) ||
            ((c->flags & CONN_MULTI) && !(rq->spec->flags & CMD_AT_ONCE)));
}

/* If this fails, is_allowed() tries again and replies the error. */
static void bind_early(struct conn *c)
{
    struct bytes scope = c->session.authenticated ? acl_workspace(c->session.user) : BYTES_LIT("");
    if (scope.len > 0) (void)workspace_bind(c, scope);
}

__attribute__((noinline)) static enum admission check_request(struct conn *c, struct request *rq)
{
    if (unlikely(was_admitted(c, rq))) return ADMISSION_RUN;
    /* The default user may have become passwordless since the connection was opened. */
    if (!c->session.authenticated) acl_begin_session(&c->session);
    /* A user with the rule workspace=id is bound to that workspace first. The request is then
     * admitted again. */
    struct bytes scope = acl_workspace(c->session.user);
    if (!scope_holds(scope, workspace_scope(c)) && !(rq->spec->flags & CMD_NO_AUTH)) {
        const char *refusal = workspace_bind(c, scope);
        return refusal != NULL ? dispatch_refuse(c, rq, refusal) : conn_postpone(c, WAIT_TURN);
    }
    rq->key.db = c->session.db;
    const char *error = forbids_sent(c, rq);
    return error == NULL ? ADMISSION_RUN : dispatch_refuse(c, rq, error);
}

static enum admission is_allowed(struct conn *c, struct request *rq)
{
    bool is_plain = c->session.authenticated &&
                    users__may_plainly(c->session.user, rq->spec, scope_bytes(&c->scope));
    if (unlikely(!is_plain)) return check_request(c, rq);
    rq->key.db = c->session.db;
    c->last_spec = rq->spec;
    return ADMISSION_RUN;
}

static uint16_t user_of_script(const struct worker *w)
{
    return w->running != NULL ? w->running->session.user : w->running_for.user;
}

static bool allows_call(const struct request *rq)
{
    uint16_t user = user_of_script(worker_self());
    return acl_may_all(user) || acl_check(user, rq).denied == ACL_OK;
}

static const char *forbids_call(struct worker *w, const struct request *rq, bool wrote)
{
    (void)wrote;
    return forbids(w->running, user_of_script(w), rq, ACL_SCRIPT);
}

static bool allows(const struct conn *c, const struct request *rq)
{
    if (workspace_is_bound(c) && !workspace_allows(rq->spec)) return false;
    if (rq->spec->flags & CMD_NO_AUTH) return true;
    return acl_may_all(c->session.user) || acl_check(c->session.user, rq).denied == ACL_OK;
}

static const char *recheck(const struct conn *c, uint16_t user, const struct request *rq)
{
    struct acl_verdict v = acl_check(user, rq);
    if (v.denied == ACL_OK) return acl_refuse_patterns(user, rq);
    acl_note(c, NULL, v, rq, ACL_MULTI);
    return acl_why_not_any_more(v.denied);
}

static bool caller_may_read(const struct call *c, struct bytes scope, struct bytes name)
{
    uint16_t user = c->conn != NULL ? call_conn(c)->session.user : user_of_script(worker_self());
    return users__may_read(user, scope, name);
}

static bool running_user_may_use(struct bytes key)
{
    return users__may_use(user_of_script(worker_self()), key);
}

static bool init(void)
{
    static const struct authority users = {.default_is_open = acl_default_is_open,
                                           .find_user = acl_find_user,
                                           .become = acl_become,
                                           .allows = allows,
                                           .recheck = recheck,
                                           .may_read = users__may_read,
                                           .reset_denials = acl_reset_denials};
    authority = &users;
    oversized_bind = bind_early;
    erasures_user_name = acl_user_name;
    search_caller_may_read = ts_caller_may_read = caller_may_read;
    script_host.allows = allows_call;
    links_user_may_use = running_user_may_use;
    return acl_start();
}

static void begin_session(struct conn *c)
{
    acl_begin_session(&c->session);
    if (acl_workspace(c->session.user).len > 0) conn_pace_early(c);
}

static void describe(const struct conn *c, struct conn_traits *t)
{
    t->user = acl_user_name(c->session.user);
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->index == 0 && !node_loading()) acl__keep_up();
}

const struct worker_module acl_module = {.init = init,
                                         .cron = cron,
                                         .admit[ADMIT_RIGHTS] = is_allowed,
                                         .admit_call[CALL_RIGHTS] = forbids_call,
                                         .conn_opened = begin_session,
                                         .conn_reset = begin_session,
                                         .conn_describe = describe};
