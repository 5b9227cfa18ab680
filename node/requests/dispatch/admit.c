/* Admission of a request, on its connection's worker. The command must be known and well formed,
 * and then pass the modules' steps (enum admit_stage). A plain request skips all steps after a
 * few tests. */
#include "node/requests/dispatch/admit.h"

#include "node/core/commands.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "node/requests/dispatch/erasures.h"
#include "shard/base/log.h"

#define NO_DEBUG                                                                                   \
    "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you "  \
    "can run it from a local "                                                                     \
    "connection, otherwise you need to set this option in the configuration file, and then "       \
    "restart the server."

/* ---- Refusing a request */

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
    reply_errorf(&reply, "ERR unknown command '%.*s'%s%.*s", (int)name,
                 (const char *)rq->argv[0].data, args.len > 0 ? ", with args beginning with: " : "",
                 (int)args.len, args.len > 0 ? (const char *)args.data : "");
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
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    reply_errorf(&reply, "ERR wrong number of arguments for '%s' command",
                 commands_full_name(spec));
    dispatch__refusal_end(c, &reply, start);
}

/* DEBUG is the only command with CMD_PROTECTED, so enable-debug-command decides for that flag. */
static bool may_debug(const struct conn *c)
{
    if (config.enable_debug_command == DEBUG_LOCAL) return conn_is_local(c);
    return config.enable_debug_command == DEBUG_YES;
}

/* A web page can make a browser send HTTP to this port (cross-protocol scripting). As in Redis,
 * such a connection is closed without a reply, before any command hidden in the body can run. */
static void refuse_browser(struct conn *c)
{
    log_warning("net",
                "closing client id=%llu{client_id} addr=%s{peer}: it sent HTTP (POST or Host:), "
                "which may be a "
                "cross-protocol attack through a browser",
                (unsigned long long)c->id, c->peer);
    conn_close_now(c);
}

static void refuse_unknown(struct conn *c, const struct request *rq)
{
    if (bytes_is(rq->argv[0], "post") || bytes_is(rq->argv[0], "host:"))
        refuse_browser(c);
    else
        reply_unknown(c, rq);
}

enum admission dispatch_refuse(struct conn *c, const struct request *rq, const char *error)
{
    if (rq->spec->run_conn == multi__exec)
        multi__refuse_exec(c, strncmp(error, "ERR ", 4) == 0 ? error + 4 : error);
    else
        dispatch__reply_error(c, error);
    return ADMISSION_REFUSED;
}

/* ---- Running the admission steps that the modules supply */

const char *admit_call(const struct request *rq, bool wrote)
{
    const char *error = NULL;
    struct worker *w = worker_self();
    for (enum call_stage stage = 0; stage < CALL_STAGES && error == NULL; stage++)
        error = module_steps.admit_call[stage](w, rq, wrote);
    if (unlikely(erasures__may_be(rq->spec)) && error == NULL) erasures__note_call(w, rq);
    return error;
}

/* Runs a step if its condition holds, and returns from the caller unless the request is to
 * proceed. */
#define STEP(condition, stage)                                                                     \
    do {                                                                                           \
        enum admission outcome_ = unlikely(condition) ? admit_at(stage, c, rq) : ADMISSION_RUN;    \
        if (outcome_ != ADMISSION_RUN) return outcome_;                                            \
    } while (0)

enum admission admit_inspect(struct conn *c, struct request *rq)
{
    for (enum admit_stage stage = ADMIT_SUBSCRIBED; stage <= ADMIT_MONITOR; stage++)
        STEP(true, stage);
    if (c->inspected_for_now) conn_review(c);
    return ADMISSION_RUN;
}

enum admission admit_locally(struct conn *c, struct request *rq)
{
    STEP(role_is_limited(), ADMIT_ROLE);
    STEP(c->flags & CONN_OFFLOADS, ADMIT_OFFLOAD);
    return likely(!(c->flags & CONN_INSPECTED)) ? ADMISSION_RUN : admit_inspect(c, rq);
}

/* True for a well-formed request from an unrestricted user, on a primary outside a cluster. */
HOT_INLINE bool is_plain(const struct worker *w, const struct conn *c, const struct request *rq)
{
    return rq->spec != NULL && admit__is_open(w, c) && spec_fits_arity(rq->spec, rq->argc) &&
           !(rq->spec->flags & (CMD_PROTECTED | CMD_NEEDS_ID | CMD_NEEDS_FIELDS)) &&
           rq->spec->spread != SPREAD_EVERY_OK;
}

/* True if another node has checked the arity and then appended a workspace's prefix as an extra
 * argument. */
static bool was_rewritten(const struct conn *c, const struct request *rq)
{
    return (c->session.access & ACCESS_SCOPED) && (c->flags & CONN_PEER) &&
           (int64_t)rq->argc == rq->spec->arity + 1;
}

__attribute__((noinline)) static enum admission check_all(struct worker *w, struct conn *c,
                                                          struct request *rq)
{
    STEP(rq->spec == NULL, ADMIT_UNKNOWN);
    const struct cmd_spec *spec = rq->spec;
    if (unlikely(spec == NULL)) {
        refuse_unknown(c, rq);
        return ADMISSION_REFUSED;
    }
    /* As in Redis, the protection is checked before the subcommand's arity. A bare "DEBUG" gets
     * the arity error from any client. */
    STEP((spec->flags & CMD_NEEDS_ID) && rq->argc > 1, ADMIT_ADD_ID);
    if (unlikely(spec->flags & CMD_PROTECTED) && rq->argc > 1 && !may_debug(c))
        return dispatch_refuse(c, rq, NO_DEBUG);
    STEP(spec->flags & CMD_NEEDS_FIELDS, ADMIT_ADD_FIELDS);
    if (unlikely(!spec_fits_arity(rq->spec, rq->argc)) && !was_rewritten(c, rq)) {
        reply_arity(c, spec);
        return ADMISSION_REFUSED;
    }
    if (unlikely(spec->subs != NULL && spec->run_conn == NULL)) {
        reply_unknown_sub(c, rq);
        return ADMISSION_REFUSED;
    }
    STEP(c->session.access & ACCESS_SCOPED, ADMIT_WORKSPACE);
    STEP(!acl_may_all(c->session.user), ADMIT_RIGHTS);
    if (node_is_busy() && !busy_admits(c, rq)) return ADMISSION_REFUSED;
    return w->map != NULL ? admit_at(ADMIT_ROUTE, c, rq) : admit_locally(c, rq);
}

static COLD enum admission check_erasure(struct worker *w, struct conn *c, struct request *rq)
{
    const struct request sent = *rq;
    enum admission outcome = check_all(w, c, rq);
    if (outcome == ADMISSION_RUN || outcome == ADMISSION_TAKEN) erasures__note_request(c, &sent);
    return outcome;
}

enum admission admit__request(struct worker *w, struct conn *c, struct request *rq)
{
    assert_slow(worker_is_self(w) && c->worker == w && rq->argc > 0);
    if (likely(is_plain(w, c, rq) && rq->spec->subs == NULL &&
               !(c->flags & (CONN_INSPECTED | CONN_OFFLOADS))))
        return ADMISSION_RUN;
    enum admission outcome = unlikely(rq->spec != NULL && erasures__may_be(rq->spec))
                                 ? check_erasure(w, c, rq)
                                 : check_all(w, c, rq);
    assert_slow((outcome == ADMISSION_WAIT) == conn_is_postponed(c) || (c->flags & CONN_CLOSING));
    return outcome;
}
