/* What a request must pass before anything of it runs: known, well formed, allowed, served here. */
#include "node/dispatch/admit.h"

#include "node/acl/acl.h"
#include "node/admin/pause.h"
#include "node/cluster/cluster.h"
#include "node/commands.h"
#include "node/config/config.h"
#include "node/dispatch/dispatch_priv.h"
#include "node/migration/migration.h"
#include "node/offload/offload.h"
#include "node/proxy/proxy.h"
#include "node/pubsub/heed.h"
#include "node/replication/group/flow.h"
#include "node/replication/psync/failover_cmd.h"
#include "node/replication/role.h"
#include "node/txn/txn.h"
#include "node/workspace/workspace.h"
#include "shard/base/log.h"

#define NO_DEBUG                                                                                   \
    "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you "  \
    "can run it from a local "                                                                     \
    "connection, otherwise you need to set this option in the configuration file, and then "       \
    "restart the server."

/* ---- refusals */

static void reply_unknown(struct conn *c, const struct request *rq)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    struct buf args;
    buf_init(&args, MEM_REPLY);
    for (uint32_t i = 1; i < rq->argc && args.len < 128; i++) {
        size_t len = rq->argv[i].len < 128 - args.len ? rq->argv[i].len : 128 - args.len;
        buf_addf(&args, "'%.*s' ", (int)len, (const char *)rq->argv[i].data);
    }
    size_t name = rq->argv[0].len < 128 ? rq->argv[0].len : 128;
    reply_errorf(&reply, "ERR unknown command '%.*s', with args beginning with: %.*s", (int)name,
                 (const char *)rq->argv[0].data, (int)args.len,
                 args.len > 0 ? (const char *)args.data : "");
    buf_free(&args);
    dispatch__refusal_end(c, &reply, start);
}

static void reply_unknown_sub(struct conn *c, const struct request *rq)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    size_t len = rq->argv[1].len < 128 ? rq->argv[1].len : 128;
    reply_errorf(&reply, "ERR unknown subcommand '%.*s'. Try %s HELP.", (int)len,
                 (const char *)rq->argv[1].data, rq->spec->name);
    dispatch__refusal_end(c, &reply, start);
}

static void reply_arity(struct conn *c, const struct cmd_spec *spec)
{
    if (unlikely(spec->run_conn == multi__exec)) {
        multi__refuse_exec(c, "wrong number of arguments for 'exec' command");
        return;
    }
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    reply_errorf(&reply, "ERR wrong number of arguments for '%s' command",
                 commands_full_name(spec));
    dispatch__refusal_end(c, &reply, start);
}

/* DEBUG is the only protected command so far: its directive decides for all rows of that flag. */
static bool may_debug(const struct conn *c)
{
    if (config.enable_debug_command == DEBUG_LOCAL) return conn_is_local(c);
    return config.enable_debug_command == DEBUG_YES;
}

/* A page in somebody's browser can be made to send HTTP here (cross-protocol scripting): such a connection
 * ends before anything hidden in its body is run, without a word, as in Redis. */
static void refuse_browser(struct conn *c)
{
    log_warning("net",
                "closing client id=%llu addr=%s: it speaks HTTP (POST or Host:), perhaps an attack "
                "by way of a browser",
                (unsigned long long)c->id, c->peer);
    conn_close_now(c);
}

/* In cluster mode. False: replied, or it waits. */
static bool is_served_here(struct conn *c, const struct request *rq)
{
    if (unlikely(migration_moving[c->worker->index])) {
        enum migration_verdict verdict = migration_admit(c, rq);
        if (verdict != MIGRATION_ROUTE)
            return verdict == MIGRATION_ASKED && flow_admits(c->worker, c, rq);
    }
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    if (cluster_admits(c, rq, &reply)) return flow_admits(c->worker, c, rq);
    if (c->skip_batch != c->worker->batch_id) dispatch__refusal_end(c, &reply, start);
    return false;
}

static void refuse_unknown(struct conn *c, const struct request *rq)
{
    if (bytes_is(rq->argv[0], "post") || bytes_is(rq->argv[0], "host:"))
        refuse_browser(c);
    else
        reply_unknown(c, rq);
}

/* ---- rights */

/* Who wants a command run. */
struct asker {
    const struct conn *conn; /* NULL: it lives on another worker, which let its request pass */
    const struct for_conn *far;
    uint16_t user; /* session.user of it */
};

/* The one place that asks who may do what, before anything runs: of a command that was sent, that MULTI queues, that a
 * script calls. NULL: it may run; else the error, good until the next call. */
static const char *forbids(const struct asker *by, const struct request *rq,
                           enum acl_context context)
{
    if (acl_may_all(by->user)) return NULL;
    struct acl_verdict v = acl_check(by->user, rq);
    if (likely(v.denied == ACL_OK)) return acl_refuse_patterns(by->user, rq);
    acl_note(by->conn, by->far, v, rq, context);
    return acl_why(by->user, v, rq, context);
}

static const char *forbids_sent(struct conn *c, const struct request *rq)
{
    if (!c->session.authenticated)
        return rq->spec->flags & CMD_NO_AUTH ? NULL : "NOAUTH Authentication required.";
    c->last_spec = rq->spec; /* ACL LOG shows it */
    struct asker by = {.conn = c, .user = c->session.user};
    return forbids(&by, rq, c->flags & CONN_MULTI ? ACL_MULTI : ACL_TOPLEVEL);
}

void dispatch_refuse(struct conn *c, const struct request *rq, const char *error)
{
    if (rq->spec->run_conn == multi__exec)
        multi__refuse_exec(c, strncmp(error, "ERR ", 4) == 0 ? error + 4 : error);
    else
        dispatch__reply_error(c, error);
}

/* A user with the rule workspace=id is bound by the first request, which then comes again. False: not now. */
static bool is_in_own_workspace(struct conn *c, const struct request *rq)
{
    struct bytes scope = acl_workspace(c->session.user);
    if (scope_holds(scope, workspace_scope(c)) || (rq->spec->flags & CMD_NO_AUTH)) return true;
    const char *error = workspace_bind(c, scope);
    if (error != NULL)
        dispatch_refuse(c, rq, error);
    else
        c->skip_batch = c->worker->batch_id;
    return false;
}

static COLD bool is_allowed(struct conn *c, const struct request *rq)
{
    /* The default user may have lost his password since. */
    if (!c->session.authenticated) acl_begin_session(&c->session);
    if (!is_in_own_workspace(c, rq)) return false;
    const char *error = forbids_sent(c, rq);
    if (error == NULL) return true;
    dispatch_refuse(c, rq, error);
    return false;
}

static struct asker asker_of_script(void)
{
    const struct worker *w = worker_self();
    return (struct asker){.conn = w->running,
                          .far = &w->running_for,
                          .user =
                              w->running != NULL ? w->running->session.user : w->running_for.user};
}

bool admit_allows(const struct request *rq)
{
    uint16_t user = asker_of_script().user;
    return acl_may_all(user) || acl_check(user, rq).denied == ACL_OK;
}

const char *admit_call(const struct request *rq, bool wrote)
{
    struct asker by = asker_of_script();
    const char *error = forbids(&by, rq, ACL_SCRIPT);
    if (error == NULL) error = cluster_refuses(rq);
    if (error == NULL && by.conn != NULL && (by.conn->flags & CONN_TXN))
        error = txn_refuses_call(by.conn, rq);
    /* A replica may go at any moment, which must not cut a script in half. */
    if (error == NULL && role_is_limited() && !wrote) error = role_refusal(NULL, rq);
    if (error == NULL) heed_call(rq);
    return error;
}

/* ---- */

static bool fits_role(struct conn *c, const struct request *rq)
{
    if (failover_runs() && pause_holds(c->worker, c, rq)) return false; /* it may be given up */
    const char *error = role_refusal(c, rq);
    if (error != NULL) dispatch_refuse(c, rq, error);
    return error == NULL;
}

/* Well formed, from a user who may do everything, on a primary outside a cluster. */
HOT_INLINE bool is_plain(const struct worker *w, const struct conn *c, const struct request *rq)
{
    return rq->spec != NULL && w->map == NULL && spec_fits_arity(rq->spec, rq->argc) &&
           !(rq->spec->flags & (CMD_PROTECTED | CMD_NEEDS_ID)) && acl_may_all(c->session.user) &&
           !role_is_limited();
}

bool admit__is_free(const struct worker *w, const struct conn *c, const struct request *rq)
{
    return is_plain(w, c, rq) && (!(c->flags & CONN_OFFLOADS) || offload_covers_batch(c));
}

HOT_INLINE bool may_run(struct worker *w, struct conn *c, const struct request *rq, bool heeded)
{
    if (unlikely(!acl_may_all(c->session.user)) && !is_allowed(c, rq)) return false;
    if (unlikely(w->map != NULL)) {
        enum proxy_verdict verdict = proxy_route(c, rq);
        if (verdict != PROXY_LOCAL) return verdict == PROXY_QUEUE;
        if (!is_served_here(c, rq)) {
            if (c->skip_batch != w->batch_id) proxy_fence(c); /* else it only waits */
            return false;
        }
    }
    if (role_is_limited() && !fits_role(c, rq)) return false;
    if (!heeded) return true;
    if ((c->flags & CONN_OFFLOADS) && !offload_admits(w, c, rq)) return false;
    return !(c->flags & CONN_HEEDED) || heed_request(w, c, rq);
}

/* Rights and routes are decided by the names that a workspace gives. */
__attribute__((noinline)) static bool admit_heeded(struct worker *w, struct conn *c,
                                                   struct request *rq)
{
    const char *error = workspace_is_bound(c) ? workspace_admit(c, rq) : NULL;
    if (error != NULL) dispatch_refuse(c, rq, error);
    return error == NULL && c->skip_batch != w->batch_id && may_run(w, c, rq, true);
}

/* Another node has checked the arity, and may then have appended the prefix of a workspace. */
static bool was_rewritten(const struct conn *c, const struct request *rq)
{
    return workspace_is_bound(c) && proxy_is_peer(c) && (int64_t)rq->argc == rq->spec->arity + 1;
}

__attribute__((noinline)) static bool check_all(struct worker *w, struct conn *c,
                                                struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (unlikely(spec == NULL)) {
        spec = rq->spec = proxy_peer_command(c, rq);
        if (spec == NULL) {
            refuse_unknown(c, rq);
            return false;
        }
    }
    /* Before the subcommand's arity, as in Redis, where DEBUG alone is looked at; bare "DEBUG" is wrong
     * for everyone. */
    if (unlikely(spec->flags & (CMD_PROTECTED | CMD_NEEDS_ID)) && rq->argc > 1) {
        if (spec->flags & CMD_NEEDS_ID) {
            workspace_add_id(w, rq);
        } else if (!may_debug(c)) {
            dispatch__reply_error(c, NO_DEBUG);
            return false;
        }
    }
    if (unlikely(!spec_fits_arity(rq->spec, rq->argc)) && !was_rewritten(c, rq)) {
        reply_arity(c, spec);
        return false;
    }
    if (unlikely(spec->subs != NULL && spec->run_conn == NULL)) {
        reply_unknown_sub(c, rq);
        return false;
    }
    if (unlikely(c->flags & (CONN_HEEDED | CONN_OFFLOADS))) return admit_heeded(w, c, rq);
    return may_run(w, c, rq, false);
}

bool admit__request(struct worker *w, struct conn *c, struct request *rq)
{
    assert_slow(worker_is_self(w) && c->worker == w && rq->argc > 0);
    if (likely(is_plain(w, c, rq) && rq->spec->subs == NULL &&
               !(c->flags & (CONN_HEEDED | CONN_OFFLOADS))))
        return true;
    return check_all(w, c, rq);
}
