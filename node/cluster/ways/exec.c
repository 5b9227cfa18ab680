/* node/cluster/ways/exec.c: forwards transactions, on the client's worker. MULTI queues commands
 * on the client's node, and EXEC sends the data commands to the primary of their keys. The others,
 * such as PUBLISH, then run here, as they run after the data commands on one node. WATCH is forwarded
 * at once. If its connection is lost or a slot moves, EXEC replies as if a watched key had
 * changed. */
#include "node/access/workspace/workspace.h"
#include "node/cluster/placement/families.h"
#include "node/cluster/ways/ways_priv.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/forward.h"
#include "shard/script/script.h"

/* A tag that matches no channel, so that EXEC finds the WATCH lost. */
#define WATCH_LOST UINT64_MAX
#define NO_SEARCHES "its keys are on other nodes, so it cannot hold searches"

static bool watches_widely(const struct conn *c)
{
    return proxy__of(c) != NULL && proxy__of(c)->watch.is_wide;
}

static bool watches_there(const struct conn *c)
{
    return proxy__of(c) != NULL && proxy__of(c)->watch.keys.slot != NO_SLOT;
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

enum proxy_verdict ways__watch(struct conn *c, const struct request *rq)
{
    /* WATCH's own handler refuses to run inside MULTI. */
    if (c->flags & CONN_MULTI) return PROXY_QUEUE;
    if (c->pends_count > 0) {
        conn_postpone(c, WAIT_ORDER);
        return PROXY_TAKEN;
    }
    struct whereabouts keys = watched_by(c);
    bool is_first = !watches_there(c);
    if (!proxy_watches(c)) transaction__unwatch(c);
    route__add_keys(c->worker, &keys, rq);
    if (watches_widely(c) || (keys.apart && across_is_on(c))) {
        if (route__may_start(c, rq, false)) across_watch(c, rq);
        return PROXY_TAKEN;
    }
    if (keys.apart) return route__refuse(c, rq, CROSS_SLOT_ERROR);
    bool is_here = is_first && route__is_local(c, keys, true);
    if (!is_here && !route__may_start(c, rq, false)) return PROXY_TAKEN;
    across_note_watch(c, rq, is_here);
    if (is_here) return PROXY_LOCAL;
    struct proxy_job *j = job__new(c, JOB_READS | (is_first ? JOB_UNWATCH : 0), note_watch);
    j->watches = true;
    fragment__add_command(job__add(j, keys), rq->argv, rq->argc);
    job__submit(j);
    return PROXY_TAKEN;
}

/* ---- EXEC */

struct survey { /* A summary of the queued commands. */
    struct whereabouts keys;
    bool writes;
    bool needs_data; /* A command without keys reads or writes data. */
    bool covers_all_keys, has_query;
    bool is_partial;  /* A command about all keys cannot be part of a transaction across nodes. */
    bool is_confined; /* Such a command goes to the slot of a workspace instead. */
    bool may_roam;    /* A script or SORT may name keys of any node. */
    bool
        has_keyless; /* A command may run on this node or change the connection, or EXEC has conditions. */
    bool has_own; /* A command runs on the connection, so this node assembles the reply. */
};

/* SCRIPT LOAD runs where its transaction does, and the other members get the text from here. */
static void spread_script(struct conn *c, struct bytes text)
{
    const struct slotmap *m = c->worker->map;
    const struct bytes argv[] = {BYTES_LIT("@LEARN"), text};
    script_learn(&c->worker->shard, text, workspace_scope(c));
    for (uint32_t i = 0; i < m->nodes_count; i++)
        if (i != c->worker->map_me && !m->nodes[i].down)
            upstream__tell(upstream__keep_reported(proxy__client(c), m->nodes[i].info.id), argv, 2);
}

static void survey_one(struct conn *c, const struct request *rq, void *ctx)
{
    struct survey *s = ctx;
    bool is_one_group = route__is_one_group(c->worker->map);
    if (!(rq->spec->flags & CMD_PUBSUB) ||
        !(proxy_is_one_address(c) || cluster_is_ruled_channel(rq)))
        route__add_keys(c->worker, &s->keys, rq);
    if (route__loads_script(rq->spec) && !conn_is_peer(c)) spread_script(c, rq->argv[2]);
    s->may_roam |= across_wants_script(c, rq) || across_wants_sort(c, rq);
    s->has_keyless |=
        rq->spec->run == NULL || !request_has_key(rq) || (rq->spec->flags & CMD_PUBSUB);
    s->has_own |= rq->spec->spread == SPREAD_CONN;
    s->writes |= route__writes(rq);
    if (route__is_confined(c, rq->spec)) {
        route__add_slot(c->worker->map, &s->keys, slot_of_key(workspace_scope(c)));
        s->is_confined = true;
        return;
    }
    s->has_query |= ask_is_query(rq->spec) && !is_one_group;
    s->covers_all_keys |= route__covers_all_keys(rq->spec);
    s->is_partial |= route__covers_all_keys(rq->spec) && !(across_is_on(c) && across_covers(c, rq));
    s->needs_data |= rq->spec->spread == SPREAD_SCRIPT || s->covers_all_keys ||
                     (ask_is_query(rq->spec) && is_one_group);
}

static void add_queued(void *fragment, const struct request *rq, uint8_t proto, const char *denied)
{
    (void)proto, (void)denied; /* The owner finds out both for itself. */
    fragment__add_request(fragment, rq);
}

/* Returns true if the EXEC can be part of a pipeline, like a command on its keys. */
static bool is_plain(const struct conn *c, const struct survey *s)
{
    return config.strict_order && !s->has_keyless && !s->keys.marked && !proxy_watches(c);
}

/* A reply that this node assembles cannot wait on the other one. Across nodes it arrives before the
 * commit, so a lack of memory for it changes nothing. */
static bool needs_reply_first(const struct conn *c, const struct survey *s)
{
    return s->has_own && s->writes && proxy__is_short(c);
}

/* Conditions travel like the keys of queued commands: with the prefix of their workspace. */
static void add_exec(struct fragment *f, struct conn *c, const struct request *rq)
{
    struct arena *arena = &c->worker->args;
    struct arena_mark mark = arena_mark(arena);
    struct bytes *argv =
        memcpy(arena_alloc(arena, rq->argc * sizeof *argv), rq->argv, rq->argc * sizeof *argv);
    argv[0] = BYTES_LIT("EXEC");
    for (uint32_t at = 1; at < rq->argc;
         at += 2 + condition_has_value(condition_at(argv, rq->argc, at)))
        if (!conn_is_peer(c)) argv[at + 1] = scope_add(workspace_scope(c), argv[at + 1], arena);
    fragment__add_command(f, argv, rq->argc);
    arena_rewind(arena, mark);
}

static void forward_exec(struct conn *c, const struct request *rq, const struct survey *s)
{
    uint32_t flags = proxy__of(c)->watch.keys.slot != NO_SLOT ? JOB_WATCHED : JOB_UNWATCH;
    if (is_plain(c, s)) flags |= JOB_PIPELINED | (s->writes ? 0 : JOB_READS);
    /* Without a key, no redirect would tell that the workspace has moved. */
    if (s->is_confined) flags |= JOB_SAME_LAYOUT;
    proxy__of(c)->writes = s->writes;
    proxy__count(c->worker, WAY_FORWARDED);
    struct proxy_job *j = job__new(c, flags | JOB_EXEC | JOB_HAS_RECEIPT, replies__first);
    struct fragment *f = job__add(j, s->keys);
    f->asking = (flags & JOB_WATCHED) && j->client->watch.asking;
    fragment__add_command(f, &BYTES_LIT("MULTI"), 1);
    multi_aim_at_one_node(c, !written__may_be_lost(c));
    j->pend = multi_send_away(c, add_queued, f);
    add_exec(f, c, rq);
    /* A queued SELECT or AUTH decides how later requests are admitted. */
    if (!(flags & JOB_PIPELINED)) conn_wait(c, WAIT_ORDER);
    job__submit(j);
}

static void reply_changed(struct conn *c)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    reply_null_array(&reply);
    conn_reply_end(c, &reply, start);
}

static void refuse_apart(struct conn *c, const struct request *rq)
{
    families_note_refused(c, rq);
    dispatch__reply_error(c, CROSS_SLOT_ERROR);
}

static enum proxy_verdict exec_across(struct conn *c, const struct request *rq,
                                      const struct survey *s)
{
    if (s->has_query) {
        route__refuse(c, rq, NO_SEARCHES);
        transaction__unwatch(c);
    } else if (route__may_start(c, rq, route__only_applies(c))) {
        if (!proxy_watches(c)) transaction__unwatch(c);
        proxy__of(c)->writes = s->writes;
        across_start(c, rq);
    }
    return PROXY_TAKEN;
}

bool ways__exec_is_parted(struct conn *c, const struct request *rq)
{
    struct survey s = {.keys = NOWHERE};
    multi_each_of_exec(c, rq, survey_one, &s);
    return (s.keys.apart || proxy__of(c)->peer.coordinates) && !s.is_partial && !s.has_query;
}

enum proxy_verdict ways__exec(struct conn *c, const struct request *rq, bool may_stay)
{
    if (!(c->flags & CONN_MULTI)) return PROXY_LOCAL;
    struct survey s = {.keys = watched_by(c), .has_keyless = rq->argc > 1};
    bool watches_here = multi_watched(c) > 0;
    bool has_lost_watch = watches_here && (watches_there(c) || !route__is_local(c, s.keys, true));
    multi_each_of_exec(c, rq, survey_one, &s);
    if (s.keys.slot == NO_SLOT && s.needs_data) s.keys = route__home(c->worker, workspace_scope(c));
    bool aborted = multi__is_aborted(c);
    bool is_partial = s.is_partial && !route__is_one_group(c->worker->map);
    const struct needs n = {.keys = s.keys,
                            .writes = s.writes,
                            .roams = watches_widely(c) || s.may_roam ||
                                     (s.covers_all_keys && across_is_on(c)),
                            .may_commit = true,
                            .must_leave = !may_stay,
                            .needs_reply = needs_reply_first(c, &s)};
    enum way way = aborted || is_partial ? WAY_NONE : way__of(c, &n);
    if (way == WAY_ACROSS) return exec_across(c, rq, &s);
    if (way == WAY_HERE && !watches_there(c) && !has_lost_watch) {
        if (route__after_jobs(c, rq) == PROXY_TAKEN) return PROXY_TAKEN;
        proxy__count(c->worker, WAY_HERE);
        return PROXY_LOCAL;
    }
    if (!route__may_start(c, rq, is_plain(c, &s) && route__may_overlap(c))) return PROXY_TAKEN;
    if (aborted)
        dispatch__reply_error(c, "EXECABORT Transaction discarded because of previous errors.");
    else if (is_partial)
        dispatch_refuse(c, rq, NOT_IN_MULTI);
    else if (s.keys.apart && !has_lost_watch)
        refuse_apart(c, rq);
    else if (watches_here)
        reply_changed(c);
    else if (s.has_query)
        dispatch_refuse(c, rq, NO_SEARCHES);
    else
        forward_exec(c, rq, &s);
    multi_reset(c);
    transaction__unwatch(c);
    return PROXY_TAKEN;
}
