/* node/cluster/proxy/scatter.c: sends an engine's request from the client's worker to the shards of all
 * primaries. The engine merges their answers just as it merges those of one node's shards, so a
 * search has the scores, order and groups of one index over all keys. TEMPORAL.SNAPSHOT_AT and
 * time-series queries by label work the same way.
 *
 * A search of an index whose keys are all in one group asks that group alone, and after READONLY any
 * member of a group may answer for it (node/cluster/proxy/DESIGN.md). */
#include <stdio.h>

#include "engines/engines.h"
#include "node/cluster/proxy/proxy_priv.h"
#include "node/data/replication/group/flow.h"
#include "node/requests/dispatch/ask_held.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/txn/txn.h"
#include "shard/db/hidden.h"
#include "shard/exec/ask_hints.h"

/* Each round gets this long beyond the query's deadline, to bring back what the shards have by then. */
#define GRACE_MS 1000u
#define REPLICA_LAG_MS_MAX                                                                         \
    1000u /* A replica that is further behind leaves searches to its primary. */
#define ASK_ONE "@ASKONE"

struct scatter {
    engine_join *join;
    void *arg;
    struct ask_hints hints;
    uint64_t begin_ticks;
    uint16_t slot; /* The request goes only to this slot's group, or with NO_SLOT to all. */
    bool spreads;  /* Replicas take part. */
};

/* The engines whose requests go to all primaries, and the internal command that carries each. */
enum { SEARCH, CLOCK, SERIES, LINKS, SCATTERED };
static const struct {
    const char *engine, *command;
} scattered[SCATTERED] = {
    {"search", "@ASK"}, {"temporal", "@CLOCK"}, {"timeseries", "@SERIES"}, {"graph", "@LINKS"}};

static const struct engine *engine_of(struct bytes word)
{
    const struct engine *const *e = engines;
    uint32_t which = 0;
    while (!bytes_equal(word, bytes_of(scattered[which].command)))
        which++;
    while (*e != NULL && strcmp((*e)->name, scattered[which].engine) != 0)
        e++;
    return *e;
}

static struct ask_reach reach_of(struct worker *w, const struct engine *engine,
                                 struct bytes question)
{
    return engine->indexes != NULL ? engine->indexes->reach(&w->shard, question)
                                   : (struct ask_reach){0};
}

/* Returns a slot of the one group that has all keys in question, or NO_SLOT. */
static uint16_t sole_slot(const struct slotmap *m, const struct ask_reach *reach)
{
    struct whereabouts keys = NOWHERE;
    for (uint32_t i = 0; i < reach->slots_count; i++)
        route__add_slot(m, &keys, reach->slots[i]);
    return keys.apart || keys.marked ? NO_SLOT : keys.slot;
}

/* ---- Answering a request, on a member of each group. */

/* A replica must have what its primary had when the slot map last changed. Otherwise it would lack
 * the keys of a slot that has just arrived, however old they are. */
static bool is_fit_replica(struct worker *w)
{
    const struct proxy_worker *pw = module_state(w, proxy);
    uint64_t now_ms = reactor_mono_ms(&w->shard.reactor);
    return pw->map_version == w->map_version && flow_has_all_until(pw->map_seen_ms) &&
           flow_has_all_until(now_ms > REPLICA_LAG_MS_MAX ? now_ms - REPLICA_LAG_MS_MAX : 0);
}

static bool is_for_replica(const struct conn *c)
{
    return c != NULL && conn_is_peer(c) && c->session.readonly && !cluster_is_primary(c->worker);
}

/* A replica may lack the index as yet, or have suspended it. A query that was killed stays so. */
static bool needs_second_opinion(const struct bytes *parts, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        if (bytes_begins(parts[i], "-")) return !bytes_begins(parts[i], "-" ERR_CANCELLED);
    return false;
}

static void reply_parts(struct call *c, void *foreign, const struct bytes *parts, uint32_t count)
{
    if (foreign != NULL) mem_free(MEM_REPLY, foreign, SLOT_COUNT);
    if (!peer__layout_held(c)) return;
    if (is_for_replica(call_conn(c)) && needs_second_opinion(parts, count)) {
        reply_error(c->reply, RESEND_ERROR);
        return;
    }
    reply_array(c->reply, count);
    for (uint32_t i = 0; i < count; i++)
        reply_bulk(c->reply, parts[i]);
}

/* Returns the slots to leave out. Another node gets results only for the slots that this group
 * answers for. */
static bool *foreign_for(const struct conn *c)
{
    return conn_is_peer(c) ? proxy_foreign_slots(c->worker) : NULL;
}

static void answer(struct call *c, const struct engine *engine)
{
    if (is_for_replica(call_conn(c)) && !is_fit_replica(call_conn(c)->worker)) {
        reply_error(c->reply, RESEND_ERROR);
        return;
    }
    bool *foreign = foreign_for(call_conn(c)), hides = false;
    if (!ask_is_held()) {
        dispatch_ask_engines(c, engine, c->argv[1], reply_parts, NULL, foreign);
        return;
    }
    EACH_SHARD (i, shards_all())
        hides |= db_has_keys_in(node.workers[i]->shard.ks, foreign);
    ask_held(engine, c->argv[1], reply_parts, foreign, hides ? foreign : NULL);
}

void scatter__answer(struct call *c)
{
    answer(c, engine_of(c->argv[0]));
}

/* The client's node may have chosen this group by an outdated definition of the index. */
void scatter__answer_alone(struct call *c)
{
    struct worker *w = call_conn(c)->worker;
    const struct engine *engine = engine_of(bytes_of(scattered[SEARCH].command));
    struct ask_reach reach = reach_of(w, engine, c->argv[1]);
    uint16_t slot = sole_slot(w->map, &reach);
    if (slot != NO_SLOT && w->map->group_of[slot] == w->map->nodes[w->map_me].group)
        answer(c, engine);
    else
        reply_array(c->reply, 0);
}

/* ---- Sending the request and collecting the answers, on the client's node. */

/* Collects the shards' answers from one node's reply. There must be at least one, and none may
 * be empty, because each begins with a status byte. */
static void add_parts(struct buf *parts, struct fragment *f)
{
    int64_t count = fragment__next_count(f);
    f->job->malformed |= count == 0;
    for (; count > 0 && !f->job->malformed; count--) {
        struct bytes part = fragment__next_string(f);
        f->job->malformed |= part.len == 0;
        buf_add(parts, &part, sizeof part);
    }
}

static const char *copy_text(struct arena *arena, const char *text)
{
    return memcpy(arena_alloc(arena, strlen(text) + 1), text, strlen(text) + 1);
}

void scatter__note_time(const struct fragment *f)
{
    const struct scatter *s = f->job->scatter;
    const struct slotmap *m = f->job->map;
    struct ask_times *times = s->hints.times;
    uint16_t index = times != NULL ? slotmap_node_find(m, f->node) : SLOTMAP_NONE;
    if (index == SLOTMAP_NONE) return;
    const struct slotmap_node *n = &m->nodes[index];
    struct ask_time **link = &times->first;
    while (*link != NULL && strcmp((*link)->node, topo_id_hex(f->node).text) != 0)
        link = &(*link)->next;
    if (*link == NULL) {
        char address[80];
        (void)snprintf(address, sizeof address, "%.*s:%u", (int)n->info.ip.len,
                       (const char *)n->info.ip.data,
                       n->info.port != 0 ? n->info.port : n->info.tls_port);
        *link = arena_alloc(times->arena, sizeof **link);
        **link = (struct ask_time){.node = copy_text(times->arena, topo_id_hex(f->node).text),
                                   .address = copy_text(times->arena, address),
                                   .is_replica = slotmap_is_replica(m, index)};
    }
    (*link)->ns += clock_ticks_to_ns(clock_ticks() - s->begin_ticks);
    (*link)->rounds++;
}

static void ask_nodes(struct call *c, struct scatter *s, const struct bytes *argv, uint32_t argc);

static void ask_all_instead(struct call *c, const struct proxy_job *j)
{
    struct arena *arena = &j->client->worker->args;
    struct arena_mark mark = arena_mark(arena);
    const struct bytes argv[] = {bytes_of(scattered[SEARCH].command),
                                 fragment__parse(j->fragments, arena).argv[1]};
    j->scatter->slot = NO_SLOT;
    ask_nodes(c, j->scatter, argv, COUNT_OF(argv));
    arena_rewind(arena, mark);
}

static void join_nodes(struct call *c, void *arg, const struct bytes *none, uint32_t zero)
{
    struct proxy_job *j = arg;
    struct scatter *s = j->scatter;
    struct buf parts = {.tag = MEM_REPLY};
    struct bytes error = job__error(j);
    (void)none;
    (void)zero;
    /* For the slow log, the time of the primaries is the command's. */
    worker_answer_took(j->owner, clock_ticks() - s->begin_ticks);
    if (s->slot != NO_SLOT && error.len == 0 && c->conn != NULL &&
        !(call_conn(c)->flags & CONN_CLOSING) && reply_is(&j->fragments->reply, "*0\r")) {
        ask_all_instead(c, j);
        return;
    }
    for (uint32_t i = 0; error.len == 0 && i < j->count; i++)
        add_parts(&parts, &j->fragments[i]);
    if (j->malformed) error = BYTES_LIT(MALFORMED_ERROR "\r\n");
    if (error.len > 0) {
        error.len -= 2; /* Without its CRLF, the error has the form of a failed shard's answer. */
        parts.len = 0;
        buf_add(&parts, &error, sizeof error);
    }
    s->join(c, s->arg, (const void *)parts.data, (uint32_t)(parts.len / sizeof(struct bytes)));
    buf_free(&parts);
    mem_free(MEM_REPLY, s, sizeof *s);
}

/* A fragment with a slot goes to whichever member answers for that slot when it is sent. */
static void aim_at_groups(struct proxy_job *j)
{
    const struct slotmap *m = j->map;
    EACH_FRAGMENT (f, j)
        f->slot = slotmap_first_slot(m, &m->groups[m->nodes[slotmap_node_find(m, f->node)].group]);
}

static void ask_nodes(struct call *c, struct scatter *s, const struct bytes *argv, uint32_t argc)
{
    struct conn *conn = call_conn(c);
    bool spreads = s->spreads && conn->worker->map->marks_count == 0;
    struct proxy_job *j = job__new(conn, JOB_SAME_LAYOUT | (spreads ? JOB_NEARBY : 0), NULL);
    uint64_t now_ns = clock_mono_ns(&clock_real), end_ns = s->hints.deadline_ns;
    j->scatter = s;
    s->begin_ticks = clock_ticks();
    if (s->slot != NO_SLOT) {
        fragment__add_command(job__add(j, (struct whereabouts){.slot = s->slot}), argv, argc);
    } else {
        job__add_primaries(j, argv, argc);
        if (spreads) aim_at_groups(j);
    }
    if (end_ns != 0)
        job__set_deadline(j, (end_ns > now_ns ? (end_ns - now_ns) / 1000000 : 0) + GRACE_MS);
    worker_ask(c, conn->worker->index, job__submit_ask, join_nodes, j);
}

bool proxy_searches_other_nodes(const struct worker *w)
{
    return w->map != NULL && cluster_has_other_groups(w);
}

/* True if the request must go to other nodes instead of running only on this one. A replica's data
 * lags, so it answers a proxy-mode client itself only after READONLY. A primary then shares its
 * searches with its replicas. */
static bool needs_others(const struct conn *c, const struct cmd_spec *spec)
{
    const struct worker *w = c->worker;
    if (cluster_has_other_groups(w)) return true;
    uint16_t group = w->map->nodes[w->map_me].group;
    if (group == SLOTMAP_NONE || w->map->groups[group].members_count == 1) return false;
    bool shares = c->session.readonly && spec->preset == PRESET_SEARCH && !(c->flags & CONN_TXN);
    return (cluster_is_primary(w) ? shares : !c->session.readonly) &&
           route__is_proxied(c, &(struct request){.spec = spec});
}

/* Gives c's TXN a share on every primary, in which the query is checked for conflicts. */
static void join_all(struct conn *c)
{
    const struct slotmap *m = c->worker->map;
    EACH_OWNER (g, m)
        (void)away__join(c, m->nodes[g->primary].info.id, slotmap_first_slot(m, g));
}

void proxy_ask(struct call *c, const struct engine *engine, struct bytes question,
               engine_join *join, void *arg)
{
    if (unlikely(ask_is_held())) {
        ask_held(engine, question, join, arg, NULL);
        return;
    }
    struct conn *conn = call_conn(c);
    struct worker *w = conn->worker;
    uint32_t which = 0;
    while (w->map != NULL && which < SCATTERED &&
           strcmp(engine->name, scattered[which].engine) != 0)
        which++;
    /* Only the graph requests of searches go to all primaries. GRAPH.LIST uses the same engine, but
     * has its own routing rule. */
    if (which == LINKS && c->spec->preset != PRESET_SEARCH) which = SCATTERED;
    if (w->map == NULL || which == SCATTERED || (conn->flags & CONN_CLOSING) ||
        !needs_others(conn, c->spec)) {
        dispatch_ask_engines(c, engine, question, join, arg, foreign_for(conn));
        return;
    }
    bool is_in_txn = away__query(conn).len > 0;
    struct ask_reach reach =
        conn->flags & CONN_TXN ? (struct ask_reach){0} : reach_of(w, engine, question);
    struct scatter *s = mem_alloc(MEM_REPLY, sizeof *s);
    *s = (struct scatter){.join = join,
                          .arg = arg,
                          .hints = engine_ask_hints,
                          .slot = sole_slot(w->map, &reach),
                          .spreads = reach.spares_primaries && conn->session.readonly &&
                                     route__may_use_replica(conn)};
    const struct bytes argv[] = {bytes_of(s->slot != NO_SLOT ? ASK_ONE : scattered[which].command),
                                 question, away__query(conn)};
    if (is_in_txn && !txn_reads_committed(conn)) join_all(conn);
    ask_nodes(c, s, argv, 2u + is_in_txn);
}
