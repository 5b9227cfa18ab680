/* node/proxy/transaction.c: forwards transactions, on the client's worker. MULTI queues commands
 * on the client's node, and EXEC sends them all to the primary of their slot. WATCH is forwarded
 * at once. If its connection is lost or the slot moves, EXEC replies as if a watched key had
 * changed. */
#include "node/acl/acl.h"
#include "node/dispatch/forward.h"
#include "node/proxy/proxy_priv.h"

#define WATCH_LOST UINT64_MAX /* A tag that matches no upstream. */

static void add_word(struct fragment *f, const char *command)
{
    struct bytes word = bytes_of(command);
    fragment__add_command(f, &word, 1);
}

void transaction__unwatch(struct conn *c)
{
    if (proxy__of(c) != NULL) proxy__of(c)->watch.slot = NO_SLOT;
}

static void note_watch(struct proxy_job *j, struct reply *r)
{
    struct proxy_client *p = j->client;
    const struct upstream *u = upstream__find(p, j->fragments[0].node);
    bool holds = u != NULL && (p->watch.slot == NO_SLOT || p->watch.tag == u->tag);
    p->watch.tag = holds ? u->tag : WATCH_LOST;
    p->watch.slot = j->fragments[0].slot;
    p->watch.asking = j->fragments[0].asking;
    reply_ok(r);
}

enum proxy_verdict transaction__watch(struct conn *c, const struct request *rq)
{
    /* WATCH's own handler refuses to run inside MULTI. */
    if (c->flags & CONN_MULTI) return PROXY_QUEUE;
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    uint16_t slot = route__slot(c->worker, rq), watched = proxy__client(c)->watch.slot;
    if (slot == MANY_SLOTS || (watched != NO_SLOT && watched != slot))
        return route__refuse(c, rq, CROSS_SLOT_ERROR);
    struct proxy_job *j = job__new(c, watched == NO_SLOT ? JOB_UNWATCH : 0, note_watch);
    fragment__add_command(job__add(j, slot), rq->argv, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

/* ---- EXEC */

struct survey { /* A summary of the queued commands. */
    uint16_t slot, first_slot;
    uint32_t commands;
    uint32_t user_flags; /* Bits of enum job_flag. */
    bool writes, indivisible;
    const char *refusal; /* Why the commands cannot be forwarded, or NULL. */
};

static bool runs_anywhere(const struct cmd_spec *spec)
{
    return spec->spread != SPREAD_CONN || spec->proxy == VIA_ANY_NODE || spec->proxy == VIA_UNWATCH;
}

static void survey_one(struct conn *c, const struct request *rq, void *ctx)
{
    struct survey *s = ctx;
    uint16_t slot = route__slot(c->worker, rq);
    s->commands++;
    if (s->slot == NO_SLOT) s->first_slot = slot;
    s->indivisible |= slot == MANY_SLOTS;
    if (slot != NO_SLOT) s->slot = s->slot == NO_SLOT || s->slot == slot ? slot : MANY_SLOTS;
    s->user_flags |= peer__user_flags(rq->spec);
    s->writes |= (rq->spec->flags & MAY_WRITE) != 0;
    if (!runs_anywhere(rq->spec))
        s->refusal = "its keys are on another node, so it cannot hold searches or commands about "
                     "the connection or the server";
    if (!acl_may_all(c->session.user) && acl_check(c->session.user, rq).denied != ACL_OK)
        s->refusal = "NOPERM ACL rules were changed after its commands were queued";
}

static void add_queued(struct conn *c, const struct request *rq, void *fragment)
{
    (void)c;
    fragment__add_command(fragment, rq->argv, rq->argc);
}

static void forward_exec(struct conn *c, const struct request *rq, const struct survey *s)
{
    uint32_t flags = proxy__of(c)->watch.slot != NO_SLOT ? JOB_WATCHED : JOB_UNWATCH;
    struct proxy_job *j = job__new(c, flags | s->user_flags, replies__first);
    struct fragment *f = job__add(j, s->slot);
    f->asking = flags == JOB_WATCHED && j->client->watch.asking;
    add_word(f, "MULTI");
    multi_each_of_exec(c, rq, add_queued, f);
    add_word(f, "EXEC");
    j->client->wrote |= s->writes;
    job__submit(j);
}

struct dealer {
    struct proxy_job *job;
    uint32_t dealt;
    /* The last slot seen. A command without keys, such as PUBLISH, joins the one before it. */
    uint16_t slot;
};

static void distribute_queued(struct conn *c, const struct request *rq, void *ctx)
{
    struct dealer *d = ctx;
    uint16_t slot = route__slot(c->worker, rq);
    if (slot != NO_SLOT) d->slot = slot;
    struct fragment *f = split__distribute(d->job, d->dealt++, d->slot);
    if (f->commands == 0) add_word(f, "MULTI");
    fragment__add_command(f, rq->argv, rq->argc);
}

/* Runs one transaction per slot, as cluster-proxy-split-multi allows. */
static void split_exec(struct conn *c, const struct request *rq, const struct survey *s)
{
    struct proxy_job *j = job__new(c, JOB_UNWATCH | s->user_flags, replies__by_key);
    j->keys = s->commands;
    multi_each_of_exec(c, rq, distribute_queued, &(struct dealer){.job = j, .slot = s->first_slot});
    split__distributed(j);
    for (uint32_t i = 0; i < j->count; i++)
        add_word(&j->fragments[i], "EXEC");
    j->client->wrote |= s->writes;
    job__submit(j);
}

enum proxy_verdict transaction__exec(struct conn *c, const struct request *rq)
{
    if (!(c->flags & CONN_MULTI)) return PROXY_LOCAL;
    struct survey s = {.slot = proxy__client(c)->watch.slot};
    bool watches = s.slot != NO_SLOT;
    multi_each_of_exec(c, rq, survey_one, &s);
    bool aborted = multi__is_aborted(c);
    if (!aborted && !watches && route__is_local(c->worker, s.slot)) return PROXY_LOCAL;
    if (!route__may_start(c, rq, false)) return PROXY_TAKEN;
    if (aborted)
        dispatch__reply_error(c, "EXECABORT Transaction discarded because of previous errors.");
    else if (s.slot == MANY_SLOTS && (!cluster_opts.proxy_splits_multi || watches || s.indivisible))
        dispatch__reply_error(c, CROSS_SLOT_ERROR);
    else if (s.refusal != NULL)
        dispatch_refuse(c, rq, s.refusal);
    else if (s.slot == MANY_SLOTS)
        split_exec(c, rq, &s);
    else
        forward_exec(c, rq, &s);
    multi_reset(c);
    transaction__unwatch(c);
    return PROXY_TAKEN;
}
