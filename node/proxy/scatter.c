/* node/proxy/scatter.c: sends an engine's request from the client's worker to the shards of all
 * primaries. The engine merges their answers just as it merges those of one node's shards, so a
 * search has the scores, order and groups of one index over all keys. TEMPORAL.SNAPSHOT_AT and
 * time-series queries by label work the same way. */
#include "engines/engines.h"
#include "node/dispatch/ask_held.h"
#include "node/dispatch/dispatch.h"
#include "node/proxy/proxy_priv.h"
#include "node/txn/txn.h"
#include "shard/db/hidden.h"
#include "shard/exec/ask_deadline.h"

/* Each round gets this long beyond the query's deadline, to bring back what the shards have by then. */
#define GRACE_MS 1000u

struct scatter {
    engine_join *join;
    void *arg;
    uint64_t begin_ticks;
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

/* ---- Answering a request, on each primary. */

static void reply_parts(struct call *c, void *foreign, const struct bytes *parts, uint32_t count)
{
    if (foreign != NULL) mem_free(MEM_REPLY, foreign, SLOT_COUNT);
    if (!peer__layout_held(c)) return;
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

void scatter__answer(struct call *c)
{
    bool *foreign = foreign_for(call_conn(c)), hides = false;
    if (!ask_is_held()) {
        dispatch_ask_engines(c, engine_of(c->argv[0]), c->argv[1], reply_parts, NULL, foreign);
        return;
    }
    EACH_SHARD (i, shards_all())
        hides |= db_has_keys_in(node.workers[i]->shard.ks, foreign);
    ask_held(engine_of(c->argv[0]), c->argv[1], reply_parts, foreign, hides ? foreign : NULL);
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

bool proxy_searches_other_nodes(const struct worker *w)
{
    return w->map != NULL && cluster_has_other_groups(w);
}

/* True if the request must go to the primaries instead of running only on this node. A replica's
 * data lags, so it answers a proxy-mode client itself only after READONLY. */
static bool needs_primaries(const struct conn *c, const struct cmd_spec *spec)
{
    return cluster_has_other_groups(c->worker) ||
           (!cluster_is_primary(c->worker) && !c->session.readonly &&
            route__is_proxied(c, &(struct request){.spec = spec}));
}

/* Gives c's TXN a share on every primary, in which the query is checked for conflicts. */
static void join_all(struct conn *c)
{
    const struct slotmap *m = c->worker->map;
    for (const struct slotmap_group *g = m->groups; g < m->groups + m->groups_count; g++)
        if (g->slots_count > 0)
            (void)away__join(c, m->nodes[g->primary].info.id, m->ranges[g->first_range].first);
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
        !needs_primaries(conn, c->spec)) {
        dispatch_ask_engines(c, engine, question, join, arg, foreign_for(conn));
        return;
    }
    bool is_in_txn = across_describe_query(conn).len > 0;
    const struct bytes argv[] = {bytes_of(scattered[which].command), question,
                                 across_describe_query(conn)};
    if (is_in_txn && !txn_reads_committed(conn)) join_all(conn);
    struct scatter *s = mem_alloc(MEM_REPLY, sizeof *s);
    struct proxy_job *j = job__new(conn, JOB_SAME_LAYOUT, NULL);
    uint64_t now_ns = clock_mono_ns(&clock_real), end_ns = engine_ask_deadline_ns;
    *(j->scatter = s) = (struct scatter){join, arg, clock_ticks()};
    job__add_primaries(j, argv, 2u + is_in_txn);
    if (end_ns != 0)
        job__set_deadline(j, (end_ns > now_ns ? (end_ns - now_ns) / 1000000 : 0) + GRACE_MS);
    worker_ask(c, w->index, job__submit_ask, join_nodes, j);
}
