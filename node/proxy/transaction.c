/* node/proxy/transaction.c: forwards transactions, on the client's worker. MULTI queues commands
 * on the client's node, and EXEC sends them all to the primary of their keys. WATCH is forwarded
 * at once. If its connection is lost or a slot moves, EXEC replies as if a watched key had
 * changed. */
#include "node/acl/acl.h"
#include "node/dispatch/ask_held.h"
#include "node/dispatch/forward.h"
#include "node/proxy/proxy_priv.h"
#include "shard/resp/value.h"

/* A tag that matches no channel, so that EXEC finds the WATCH lost. */
#define WATCH_LOST UINT64_MAX

static void add_word(struct fragment *f, const char *command)
{
    struct bytes word = bytes_of(command);
    fragment__add_command(f, &word, 1);
}

void transaction__unwatch(struct conn *c)
{
    if (proxy__of(c) != NULL) proxy__of(c)->watch.keys = NOWHERE;
    across_unwatch(c);
}

bool transaction__watches(const struct conn *c)
{
    return multi_watched(c) > 0 || across_watches(c) ||
           (proxy__of(c) != NULL && proxy__of(c)->watch.keys.slot != NO_SLOT);
}

/* Returns where c's watched keys are in the current slot map, judging only by their first slot. */
static struct whereabouts watched_by(const struct conn *c)
{
    struct whereabouts keys = NOWHERE,
                       there = proxy__of(c) != NULL ? proxy__of(c)->watch.keys : NOWHERE;
    if (multi_watched(c) > 0) there.slot = multi_watched_slot(c, &there.several);
    if (there.slot != NO_SLOT) route__add_slot(c->worker->map, &keys, there.slot);
    keys.several = there.several;
    return keys;
}

static void note_watch(struct proxy_job *j, struct reply *r)
{
    struct proxy_client *p = j->client;
    const struct fragment *f = j->fragments;
    const struct upstream *u = upstream__find(p, f->node);
    bool holds = u != NULL && multi_watched(p->conn) == 0 &&
                 (p->watch.keys.slot == NO_SLOT || p->watch.tag == u->tag);
    p->watch.tag = holds ? u->tag : WATCH_LOST;
    p->watch.keys = (struct whereabouts){.slot = f->slot, .several = f->several};
    p->watch.asking = f->asking;
    reply_ok(r);
}

enum proxy_verdict transaction__watch(struct conn *c, const struct request *rq)
{
    /* WATCH's own handler refuses to run inside MULTI. */
    if (c->flags & CONN_MULTI) return PROXY_QUEUE;
    if (c->pends_count > 0) {
        conn_postpone(c, WAIT_ORDER);
        return PROXY_TAKEN;
    }
    struct whereabouts keys = watched_by(c);
    bool is_first = proxy__of(c) == NULL || proxy__of(c)->watch.keys.slot == NO_SLOT;
    route__add_keys(c->worker, &keys, rq);
    if (across_watches(c) || (keys.apart && across_is_on(c))) {
        if (route__may_start(c, rq, false)) across_watch(c, rq, !transaction__watches(c));
        return PROXY_TAKEN;
    }
    if (keys.apart) return route__refuse(c, rq, CROSS_SLOT_ERROR);
    bool is_here = is_first && route__is_local(c, keys, true);
    if (!is_here && !route__may_start(c, rq, false)) return PROXY_TAKEN;
    across_note_watch(c, rq, !transaction__watches(c), is_here);
    if (is_here) return PROXY_LOCAL;
    struct proxy_job *j = job__new(c, JOB_READS | (is_first ? JOB_UNWATCH : 0), note_watch);
    fragment__add_command(job__add_for(j, keys), rq->argv, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

/* ---- EXEC */

struct survey { /* A summary of the queued commands. */
    struct whereabouts keys;
    uint32_t job_flags;     /* Bits of enum job_flag. */
    struct session session; /* The session as the commands will leave it. */
    bool writes;
    bool needs_data; /* A command without keys reads or writes data. */
    bool covers_all_keys, has_query;
    bool is_partial;   /* A command about all keys cannot be part of a transaction across nodes. */
    bool needs_client; /* A command must run on the client's node. */
    bool may_roam;     /* A script or SORT may name keys of any node. */
    bool publishes;    /* A command is PUBLISH or SPUBLISH. */
    const char *refusal; /* Why the commands cannot be forwarded, or NULL. */
};

static bool runs_anywhere(const struct cmd_spec *spec)
{
    return spec->spread != SPREAD_CONN || spec->proxy == VIA_ANY_NODE ||
           spec->proxy == VIA_UNWATCH || spec->proxy == VIA_WAIT;
}

static void survey_select(struct conn *c, const struct request *rq, struct survey *s)
{
    struct call call = {.spec = rq->spec, .argv = rq->argv, .argc = rq->argc, .conn = c};
    rq->spec->follow(&call, &s->session);
    if (s->session.db != c->session.db) s->job_flags |= JOB_SELECTS;
}

static void survey_one(struct conn *c, const struct request *rq, void *ctx)
{
    struct survey *s = ctx;
    bool asks_one_group = ask_is_query(rq->spec) && route__is_one_group(c->worker->map);
    if (!(rq->spec->flags & CMD_PUBSUB) || !proxy_is_one_address(c))
        route__add_keys(c->worker, &s->keys, rq);
    s->publishes |= (rq->spec->flags & CMD_PUBSUB) != 0;
    s->has_query |= ask_is_query(rq->spec);
    s->may_roam |= across_wants_script(c, rq) || across_wants_sort(c, rq);
    s->job_flags |= peer__user_flags(rq->spec);
    s->writes |= route__writes(rq);
    s->covers_all_keys |= route__covers_all_keys(rq->spec);
    s->is_partial |= route__covers_all_keys(rq->spec) && !(across_is_on(c) && across_covers(c, rq));
    s->needs_data |= rq->spec->spread == SPREAD_SCRIPT || asks_one_group || s->covers_all_keys;
    if (rq->spec->traits & TRAIT_SELECTS_DB) survey_select(c, rq, s);
    s->needs_client |= !runs_anywhere(rq->spec) && !asks_one_group;
    if (s->needs_client)
        s->refusal = "its keys are on another node, so it cannot hold searches or commands about "
                     "the connection or the server";
    if (!acl_may_all(c->session.user) && acl_check(c->session.user, rq).denied != ACL_OK)
        s->refusal = "NOPERM ACL rules were changed after its commands were queued";
}

static void add_queued(struct conn *c, const struct request *rq, void *fragment)
{
    (void)c;
    fragment__add_request(fragment, rq);
}

void transaction__explain(struct buf *reply)
{
    static const char *const codes[] = {"-OOM ", "-NOREPLICAS ", "-MISCONF ", "-READONLY "};
    struct buf whole = {.tag = reply->tag};
    for (size_t i = 0; i < COUNT_OF(codes) && whole.len == 0; i++)
        if (proxy__begins(buf_bytes(reply), codes[i]))
            buf_addf(&whole, "-EXECABORT Transaction discarded because of: %.*s",
                     (int)reply->len - 1, (const char *)reply->data + 1);
    if (whole.len == 0) return;
    buf_free(reply);
    *reply = whole;
}

static void take_exec(struct proxy_job *j, struct reply *r)
{
    struct bytes reply = buf_bytes(&j->fragments[0].reply);
    bool has_run = reply.data[0] == RESP_ARRAY && !proxy__begins(reply, "*-1");
    if ((j->flags & JOB_SELECTS) && has_run) j->client->conn->session.db = j->db;
    replies__first(j, r);
}

static void forward_exec(struct conn *c, const struct request *rq, const struct survey *s)
{
    uint32_t flags = proxy__of(c)->watch.keys.slot != NO_SLOT ? JOB_WATCHED : JOB_UNWATCH;
    struct proxy_job *j = job__new(c, flags | s->job_flags | JOB_EXEC | JOB_HAS_RECEIPT, take_exec);
    struct fragment *f = job__add_for(j, s->keys);
    j->db = s->session.db;
    f->asking = flags == JOB_WATCHED && j->client->watch.asking;
    add_word(f, "MULTI");
    multi_each_of_exec(c, rq, add_queued, f);
    add_word(f, "EXEC");
    j->client->wrote |= s->writes;
    job__submit(j);
}

static void reply_changed(struct conn *c)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    reply_null_array(&reply);
    conn_reply_end(c, &reply, start);
}

static void note_apart(struct conn *c, const struct request *rq)
{
    struct kinship kinship = {.keys = 0};
    multi_each_of_exec(c, rq, suggest__add_keys, &kinship);
    suggest__note(&kinship);
}

static void refuse_apart(struct conn *c, const struct request *rq)
{
    note_apart(c, rq);
    dispatch__reply_error(c, CROSS_SLOT_ERROR);
}

static enum proxy_verdict exec_across(struct conn *c, const struct request *rq,
                                      const struct survey *s)
{
    if (s->has_query) {
        route__refuse(c, rq, "its keys are on other nodes, so it cannot hold searches");
        transaction__unwatch(c);
    } else if (route__may_start(c, rq, false)) {
        if (!transaction__watches(c)) across_unwatch(c);
        proxy__of(c)->wrote |= s->writes;
        if (s->keys.apart) note_apart(c, rq);
        across_start(c, rq);
    }
    return PROXY_TAKEN;
}

enum proxy_verdict transaction__exec_parted(struct conn *c, const struct request *rq)
{
    struct survey s = {.keys = NOWHERE, .session = c->session};
    if (likely(!proxy__of(c)->peer.has_foreign_keys)) return PROXY_LOCAL;
    multi_each_of_exec(c, rq, survey_one, &s);
    /* With a WATCH, the transaction across nodes replies that a watched key has changed. */
    enum proxy_verdict verdict =
        s.keys.apart && !s.is_partial && across_is_on(c) ? exec_across(c, rq, &s) : PROXY_LOCAL;
    proxy__of(c)->peer.has_foreign_keys = conn_is_postponed(c);
    return verdict;
}

enum proxy_verdict transaction__exec(struct conn *c, const struct request *rq, bool may_stay)
{
    if (!(c->flags & CONN_MULTI)) return PROXY_LOCAL;
    struct survey s = {.keys = watched_by(c), .session = c->session};
    bool watches_here = multi_watched(c) > 0;
    bool watches_there = proxy__of(c) != NULL && proxy__of(c)->watch.keys.slot != NO_SLOT;
    bool has_lost_watch = watches_here && (watches_there || !route__is_local(c, s.keys, true));
    multi_each_of_exec(c, rq, survey_one, &s);
    if (s.keys.slot == NO_SLOT && s.needs_data) s.keys = route__home(c->worker);
    bool aborted = multi__is_aborted(c);
    bool is_partial = s.is_partial && !route__is_one_group(c->worker->map);
    bool stays = s.keys.slot == NO_SLOT || (may_stay && route__is_local(c, s.keys, s.writes));
    /* A receipt lacks the reply of a PUBLISH, so where a failover is possible that runs here. */
    s.needs_client |= s.publishes && !stays &&
                      inquiry__has_successor(c->worker->map, c->worker->map->group_of[s.keys.slot]);
    bool spans = s.keys.apart || s.may_roam || s.covers_all_keys || (s.needs_client && !stays);
    if (!aborted && !is_partial && (across_watches(c) || (spans && across_is_on(c))))
        return exec_across(c, rq, &s);
    if (stays && !aborted && !watches_there && !has_lost_watch && !is_partial) return PROXY_LOCAL;
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    if (aborted)
        dispatch__reply_error(c, "EXECABORT Transaction discarded because of previous errors.");
    else if (is_partial)
        dispatch_refuse(c, rq, NOT_IN_MULTI);
    else if (s.keys.apart && !has_lost_watch)
        refuse_apart(c, rq);
    else if (watches_here)
        reply_changed(c);
    else if (s.refusal != NULL)
        dispatch_refuse(c, rq, s.refusal);
    else
        forward_exec(c, rq, &s);
    multi_reset(c);
    transaction__unwatch(c);
    return PROXY_TAKEN;
}
