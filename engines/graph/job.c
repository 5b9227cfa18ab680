/* Runs a graph command as a job. The first slice runs inside the command, and most jobs end there.
 * A longer one is deferred (shard/exec/job.h) and gets more slices between event-loop iterations.
 * The key is accessed only while the command itself runs: to begin the transaction, and to commit
 * it.
 *
 * The writers of a graph form a queue. A writer that cannot wait (in EXEC or a script) goes first,
 * and the writer that it overtakes restarts. A writer also restarts if its key was deleted or
 * replaced. A reader keeps its version whatever happens to the key, so its slices can run on any
 * shard's thread (engines/paced/shared_job.h). */
#include "engines/graph/job.h"

#include "engines/graph/store/valid.h"
#include "engines/temporal/temporal.h"
#include "engines/workspace/workspace.h"
#include "shard/base/clock.h"
#include "shard/base/memory/account.h"
#include "shard/cmd/store.h"
#include "shard/exec/images.h"
#include "shard/exec/shapes.h"

#define FIRST_SLICE_US 250u
#define COSTLY_US 40u /* A read that takes longer than this is worth handing to another thread. */
#define FREES_PER_SLICE 256u

/* A reference to a graph that needs background cleanup or freeing before the reference is
 * dropped. */
struct gchore {
    struct gchore *next;
    struct graph *graph;
};

void (*graph_offer_ids)(const struct exec *x, struct bytes key, struct graph_txn *t);

static struct gjob *job_at(struct engine_link *link)
{
    return container_of(link, struct gjob, link);
}

/* Moves the job to the end of a ring, or out of its ring if `ring` is NULL. */
static void move_to(struct gjob *j, struct engine_link *ring)
{
    if (j->ring != NULL) {
        j->link.next->prev = j->link.prev;
        j->link.prev->next = j->link.next;
    }
    j->ring = ring;
    if (ring == NULL) return;
    j->link = (struct engine_link){.next = ring, .prev = ring->prev};
    j->link.prev->next = ring->prev = &j->link;
}

void gjob_drop_graph(struct engine_state *e, struct graph *g)
{
    bool needs_chore = graph_needs_upkeep(g);
    for (const struct gchore *c = e->chores; needs_chore && c != NULL; c = c->next)
        needs_chore = c->graph != g;
    if (!needs_chore && graph_release(g, FREES_PER_SLICE)) return;
    struct gchore *chore = mem_alloc(MEM_EXEC, sizeof *chore);
    *chore = (struct gchore){.next = e->chores, .graph = g};
    e->chores = chore;
    engine_wake(e->host);
}

/* ---- One attempt to run a statement. */

uint64_t gjob_elapsed_ns(const struct gjob *j)
{
    return clock_ticks_to_ns(clock_ticks() - j->began_ticks);
}

bool gjob_arg_timeout(struct exec *x, uint32_t i, struct gjob_request *request)
{
    int64_t ms, max = graph_settings.timeout_max_ms;
    if (!exec_arg_range(x, i, 0, INT64_MAX,
                        "ERR Failed to parse query timeout value: it is a number of milliseconds",
                        &ms))
        return false;
    request->options.timeout_ms = (uint64_t)(ms < INT32_MAX ? ms : INT32_MAX);
    if (max == 0 || ms <= max) return true;
    reply_error(x->reply, "ERR The query TIMEOUT parameter value cannot exceed the TIMEOUT_MAX "
                          "configuration parameter value");
    return false;
}

static bool finish_on_stack(void *arg, struct gctx *c)
{
    struct gjob *j = arg;
    struct gargs args = {.c = c,
                         .argv = j->argv,
                         .argc = j->argc,
                         .command = j->spec->name,
                         .at = (uint32_t)j->spec->keys.first + 1};
    if (j->request.native != NULL && !j->request.native(&args, &j->out)) return false;
    return graph_check_constraints(c);
}

static void list_job(struct gjob *j, const struct exec *x)
{
    if (j->running.facts.spec != NULL) return;
    query_facts_init(&j->running.facts, x->spec, x->argv, x->argc, (uint32_t)x->spec->keys.first);
    j->running.facts.start_ns -= gjob_elapsed_ns(j);
    running_begin(&j->running);
}

static bool is_killed(void *job)
{
    struct gjob *j = job;
    if (j->command != NULL && !exec_may_defer(j->command) &&
        gjob_elapsed_ns(j) > FIRST_SLICE_US * 1000) {
        list_job(j, j->command);
        if (!(j->command->access & ACCESS_SCOPED)) running_hold(&j->running, j->command->shard);
    }
    return j->running.killed;
}

static uint64_t lower_limit(uint64_t a_ms, uint64_t b_ms)
{
    return a_ms == 0 || (b_ms != 0 && b_ms < a_ms) ? b_ms : a_ms;
}

/* Returns the query's time limit. A workspace client cannot raise it for a query that blocks its
 * shard, as in EXEC or a script. */
static uint64_t time_limit_ms(const struct exec *x, uint64_t asked_ms)
{
    uint64_t usual_ms = (uint64_t)graph_settings.timeout_ms;
    uint64_t ms =
        lower_limit(asked_ms != 0 ? asked_ms : usual_ms, (uint64_t)graph_settings.timeout_max_ms);
    if (exec_may_defer(x) || !(x->access & ACCESS_SCOPED)) return ms;
    struct bytes scope = scope_of(x->argv[x->spec->keys.first]);
    return lower_limit(lower_limit(ms, usual_ms), running_tenant_limit_ms(x->shard, scope));
}

static void begin_attempt(struct exec *x, struct gjob *j, uint64_t used_ms)
{
    struct gquery_options o = j->request.options;
    o.timeout_ms = time_limit_ms(x, o.timeout_ms);
    o.memory = work_memory_for(x->argv[x->spec->keys.first]);
    o.is_killed = is_killed;
    o.may_read_files = !(x->access & ACCESS_SCOPED);
    if (o.timeout_ms != 0) o.timeout_ms = o.timeout_ms > used_ms ? o.timeout_ms - used_ms : 1;
    o.memory_bytes_max = (size_t)graph_settings.query_bytes;
    o.now_us = x->now_ms * 1000;
    o.seed = rng_next(x->rng);
    o.no_statement = j->request.native != NULL;
    o.finish = finish_on_stack;
    o.arg = j;
    j->query = gquery_new(j->engine->cache, o.no_statement ? BYTES_LIT("") : x->argv[2], &o);
    j->state = GQUERY_SUSPENDED;
    j->rows = 0;
    greply_init(&j->out, gquery_context(j->query), x->reply->proto, j->request.compact);
    j->out.iso_times = j->request.iso_times;
}

static void end_transaction(struct gjob *j, bool is_large)
{
    struct engine_state *e = j->engine;
    (j->has_paused ? graph_end : graph_end_in_one_step)(j->txn);
    j->txn = NULL;
    /* Above maxmemory, free a large transaction's garbage at once. If that took slices, keys would
     * be evicted meanwhile. */
    if (is_large && exec_job_above_maxmemory(&j->deferred)) graph_collect(j->graph);
    gjob_drop_graph(e, j->graph);
    if (!j->writes || e->queued.next == &e->queued) return;
    e->writer_ended = true;
    engine_wake(e->host);
}

static void end_attempt(struct gjob *j)
{
    struct gctx *c = gquery_context(j->query);
    int64_t counted = (int64_t)c->fresh_counted;
    /* Keep these bytes on the work budget until the uncommitted data is freed, below. */
    c->fresh_counted = 0;
    move_to(j, NULL);
    gquery_free(j->query);
    buf_free(&j->out.wire);
    if (j->txn != NULL) end_transaction(j, counted > 0);
    budget_count_as_work(-counted);
}

static void release(struct exec_job *deferred)
{
    struct gjob *j = (struct gjob *)deferred;
    shared_job_cancel(&j->shared);
    end_attempt(j);
    running_end(&j->running);
    if (j->past != NULL) gjob_drop_graph(j->engine, j->past);
    mem_free(MEM_EXEC, j, j->bytes);
}

static struct gjob *job_try_new(struct exec *x, const struct gjob_request *request)
{
    uint32_t argc = request->native != NULL ? x->argc : 0;
    size_t bytes = sizeof(struct gjob) + argc * sizeof(struct bytes);
    for (uint32_t i = 0; i < argc; i++)
        bytes += x->argv[i].len;
    struct gjob *j = mem_try_alloc(MEM_EXEC, bytes);
    if (j == NULL) return NULL;
    *j = (struct gjob){.deferred = {.release = release, .shard = x->shard},
                       .engine = engine_state_of(x, &graph_engine),
                       .request = *request,
                       .began_ticks = clock_ticks(),
                       .bytes = bytes,
                       .argc = argc,
                       .spec = x->spec};
    uint8_t *text = (uint8_t *)(j->argv + argc);
    for (uint32_t i = 0; i < argc; text += x->argv[i++].len) {
        j->argv[i] = bytes_view(text, x->argv[i].len);
        if (x->argv[i].len > 0) memcpy(text, x->argv[i].data, x->argv[i].len);
    }
    begin_attempt(x, j, 0);
    return j;
}

/* ---- The steps that run inside the command. `v` is the key's current value, or NULL. */

static void fail(struct gjob *j, const char *error)
{
    gctx_fail(gquery_context(j->query), "%s", error);
    j->state = GQUERY_FAILED;
}

static uint64_t payer_of(const struct exec *x)
{
    return x->access & ACCESS_SCOPED ? work_memory_for(x->argv[x->spec->keys.first]).tenant : 0;
}

/* Begins the transaction. A writer that has to queue stays in GQUERY_PARSED. */
static void begin_transaction(struct exec *x, struct gjob *j, struct graph_value *v)
{
    bool may_write = (x->spec->flags & CMD_WRITE) != 0;
    j->writes = j->request.native != NULL
                    ? may_write
                    : gquery_writes(j->query) && j->request.options.mode != GQUERY_EXPLAIN;
    j->is_new = v == NULL;
    if (j->writes && (j->request.has_valid_at || j->request.has_as_of)) {
        fail(j, "ERR VALID_AT and AS_OF are for queries that only read; a write sets the "
                "properties valid_from and valid_to");
    } else if (j->writes && !may_write) {
        fail(j, "ERR graph.RO_QUERY is to be executed only on read-only queries: use GRAPH.QUERY");
    } else if (v == NULL && !j->request.creates) {
        fail(j, ERR_NO_GRAPH);
    } else if (v != NULL && j->request.must_create) {
        fail(j, "ERR Graph cannot be created, as that key already exists: delete it, or choose "
                "another name");
    } else if (v == NULL || !j->writes || !graph_has_writer(v->graph) || !exec_may_defer(x)) {
        j->graph = v == NULL ? graph_new() : v->graph;
        if (v != NULL) graph_retain(j->graph);
        j->txn = gquery_context(j->query)->txn = graph_begin(j->graph, j->writes);
        graph_charge_txn(j->txn, payer_of(x));
        if (j->writes && graph_offer_ids != NULL)
            graph_offer_ids(x, x->argv[x->spec->keys.first], j->txn);
        if (j->request.has_valid_at)
            graph_show_valid_at(gquery_context(j->query), j->request.valid_at_ms);
        j->state = GQUERY_SUSPENDED;
    }
}

static bool was_overtaken(const struct gjob *j, const struct graph_value *v)
{
    if (j->txn == NULL || !j->writes || j->state == GQUERY_FAILED) return false;
    return j->is_new ? v != NULL : v == NULL || v->graph != j->graph || !graph_can_commit(j->txn);
}

/* Checks the workspace's quota, since a short statement can create much data. Deletions and small
 * changes pass, so that a full workspace can free space, unless others have used the room meanwhile. Returns false after an error
 * reply. */
static bool fits_quota(struct exec *x, struct gjob *j, struct bytes key)
{
    size_t bytes = gquery_context(j->query)->fresh_bytes, effect = graph_effect(j->txn).len;
    bool deletes = graph_counter(j->txn, GRAPH_NODES_CREATED) +
                       graph_counter(j->txn, GRAPH_EDGES_CREATED) +
                       graph_counter(j->txn, GRAPH_PROPERTIES_SET) ==
                   0;
    /* New pages are partly copies of old ones, which the commit frees. So cap the estimate by the
     * size of the WAL effect. */
    if (bytes > 8 * effect) bytes = 8 * effect;
    if (!(x->access & ACCESS_SCOPED)) return true;
    /* The effect says nothing about the entries of property indexes and constraints. */
    int64_t growth = (int64_t)graph_net_bytes(j->txn);
    if (growth > 0 && !store_fits_quota(x, (uint64_t)growth, key, NULL)) return false;
    if (deletes) return true;
    if (bytes >= store_unchecked_bytes())
        return workspace_has_room(x->shard, scope_of(key), 0, (int64_t)bytes, x->reply);
    return exec_deferred(x) == NULL ||
           workspace_takes_late(x->shard, scope_of(key), j->is_new, x->reply);
}

/* The graph may have come to be retained while the query ran. */
static bool fits_history(struct exec *x, struct bytes name)
{
    struct db_key key = exec_key(x, name);
    struct images image = {.bytes = 0};
    if (exec_deferred(x) != NULL) images_add(x, &key, &image);
    return images_admit(x, scope_of(name), image);
}

/* Returns NULL after an error reply. */
static struct graph_value *commit(struct exec *x, struct gjob *j)
{
    struct bytes key = x->argv[x->spec->keys.first], effect = graph_effect(j->txn);
    struct engine_key k;
    if (!exec_job_may_write(x) || !fits_quota(x, j, key) || !fits_history(x, key) ||
        !exec_reserve(x, key.len + effect.len) || !engine_key_open(x, key, &graph_type, &k) ||
        !engine_key_create(x, &k))
        return NULL;
    struct graph_value *v = (struct graph_value *)k.value;
    if (j->is_new) {
        graph_release(v->graph, UINT32_MAX);
        graph_retain(v->graph = j->graph);
    }
    graph_commit(j->txn);
    return engine_key_commit(x, &k, effect, "graph.modified") ? v : NULL;
}

static void answer(struct exec *x, struct gjob *j, struct graph_value *v)
{
    if (!exec_take_reply(x)) return;
    if (j->state == GQUERY_FAILED) {
        reply_error(x->reply, gquery_context(j->query)->error);
    } else {
        bool changes = graph_effect(j->txn).len > 0 || (j->is_new && v == NULL);
        if (changes) v = commit(x, j);
        if (changes && v == NULL) return;
        if (j->request.answer != NULL)
            j->request.answer(j, x->reply);
        else
            reply_raw(x->reply, buf_bytes(&j->out.wire));
    }
    if (j->request.native != NULL) return;
    if (v != NULL) gslowlog_note(v, x, gjob_elapsed_ns(j));
    shapes_note_query(x->spec, x->argv, x->argc, gjob_elapsed_ns(j), j->state == GQUERY_FAILED);
}

/* Returns true if the job has ended. */
static bool advance(struct exec *x, struct gjob *j, struct graph_value *v, bool first_run)
{
    uint32_t budget_us = exec_may_defer(x) ? FIRST_SLICE_US : 0;
    struct graph_value past = {.graph = j->past};
    if (j->past != NULL) v = &past;
    j->command = x;
    if (first_run) j->state = gquery_step(j->query, budget_us);
    if (was_overtaken(j, v)) {
        end_attempt(j);
        begin_attempt(x, j, gjob_elapsed_ns(j) / 1000000);
    }
    if (j->state == GQUERY_PARSED) {
        begin_transaction(x, j, v);
        if (budget_us > 0 && !j->writes && shared_jobs_are_wanted(x->shard)) budget_us = COSTLY_US;
        if (j->state == GQUERY_SUSPENDED && (first_run || exec_job_on_own_thread(&j->deferred)))
            j->state = gquery_step(j->query, budget_us);
    }
    j->command = NULL;
    return j->state == GQUERY_DONE || j->state == GQUERY_FAILED;
}

/* Returns a reference to the graph as it was at that time, or NULL after an error reply. */
static struct graph *read_past(struct exec *x, int64_t at_ms)
{
    struct past_value past;
    struct graph *g = NULL;
    if (account_must_stop(payer_of(x), 0)) {
        reply_error(x->reply, ERR_BUDGET);
        return NULL;
    }
    if (!temporal_read(x, x->argv[1], at_ms, &past)) return NULL;
    struct record *r = past.record;
    if (r != NULL && record_type(r) == graph_type.id)
        graph_retain(g = graph_of(engine_value_of(r)));
    else
        reply_error(x->reply, r == NULL ? ERR_NO_GRAPH : ERR_WRONGTYPE);
    if (g != NULL) graph_charge_unkeyed(g, payer_of(x));
    temporal_free(x, &past);
    return g;
}

static bool step_shared_job(struct shared_job *e, uint32_t budget_us)
{
    struct gjob *j = container_of(e, struct gjob, shared);
    j->state = gquery_step(j->query, budget_us);
    return j->state == GQUERY_SUSPENDED;
}

static void end_shared_job(struct shared_job *e)
{
    exec_job_wake(&container_of(e, struct gjob, shared)->deferred);
}

static void defer(struct exec *x, struct gjob *j)
{
    struct engine_link *ring = j->state == GQUERY_PARSED ? &j->engine->queued : &j->engine->running;
    j->has_paused = true;
    list_job(j, x);
    exec_defer(x, &j->deferred);
    if (j->state == GQUERY_SUSPENDED && gquery_needs_only_version(j->query)) {
        move_to(j, NULL);
        j->shared = (struct shared_job){
            .step = step_shared_job, .done = end_shared_job, .counts_itself = true};
        shared_job_begin(x->shard, &j->deferred, &j->shared, true);
        return;
    }
    if (j->ring != ring) move_to(j, ring);
    engine_wake(j->engine->host);
}

void gjob_run(struct exec *x, const struct gjob_request *request)
{
    struct gjob *j = (struct gjob *)exec_deferred(x);
    struct engine_value *value = NULL;
    bool first_run = j == NULL;
    if (!first_run && shared_job_is_running(&j->shared)) {
        exec_defer(x, &j->deferred);
        return;
    }
    if (!request->has_as_of &&
        !engine_key_read(x, x->argv[x->spec->keys.first], &graph_type, &value))
        return;
    if (first_run) j = job_try_new(x, request);
    if (j == NULL) {
        exec_reply_nomem(x);
    } else if (first_run && request->has_as_of &&
               (j->past = read_past(x, request->as_of_ms)) == NULL) {
        release(&j->deferred);
    } else if (advance(x, j, (struct graph_value *)value, first_run)) {
        answer(x, j, (struct graph_value *)value);
        if (first_run && gjob_elapsed_ns(j) > COSTLY_US * UINT64_C(1000))
            shared_jobs_note_costly(x->shard);
        if (first_run) release(&j->deferred);
    } else {
        defer(x, j);
    }
}

/* ---- Slices between event-loop iterations. */

static void end_chore(struct engine_state *e)
{
    struct gchore *chore = e->chores;
    e->chores = chore->next;
    mem_free(MEM_EXEC, chore, sizeof *chore);
}

static void work_on_chore(struct engine_state *e, uint32_t budget_us)
{
    struct graph *g = e->chores->graph;
    if (graph_is_shared(g) && graph_upkeep(g, budget_us)) return;
    if (graph_release(g, FREES_PER_SLICE)) end_chore(e);
}

/* Wakes the queued writers that may proceed, were killed or have timed out. They need no timer,
 * because this runs in each slice of the writer ahead of them. */
static void wake_queued(struct engine_state *e)
{
    uint64_t now = clock_ticks();
    for (struct engine_link *l = e->queued.next; l != &e->queued; l = l->next) {
        struct gjob *j = job_at(l);
        if (j->running.killed) fail(j, "The query was cancelled by QUERY KILL");
        if (!gquery_check_timeout(j->query, now)) j->state = GQUERY_FAILED;
        if (e->writer_ended || j->state == GQUERY_FAILED) exec_job_wake(&j->deferred);
    }
    e->writer_ended = false;
}

bool gjob_work(struct engine_state *e, uint32_t budget_us)
{
    wake_queued(e);
    if (e->chores != NULL) work_on_chore(e, budget_us);
    if (e->savings != NULL) gtransfer_save_some(e, budget_us);
    if (e->running.next != &e->running) {
        struct gjob *j = job_at(e->running.next);
        j->state = gquery_step(j->query, budget_us);
        move_to(j, j->state == GQUERY_SUSPENDED ? &e->running : NULL);
        if (j->state != GQUERY_SUSPENDED) exec_job_wake(&j->deferred);
    }
    return gpostpone_work(e) || e->chores != NULL || e->savings != NULL ||
           e->running.next != &e->running;
}

struct engine_state *gjob_open(struct engine_host *host)
{
    struct engine_state *e = mem_alloc(MEM_ENGINE, sizeof *e);
    *e = (struct engine_state){.host = host,
                               .cache = gquery_cache_new(),
                               .running = {&e->running, &e->running},
                               .queued = {&e->queued, &e->queued}};
    return e;
}

void gjob_close(struct engine_state *e)
{
    gpostpone_close(e);
    while (e->savings != NULL)
        gtransfer_end_saving(e);
    while (e->chores != NULL)
        if (graph_release(e->chores->graph, UINT32_MAX)) end_chore(e);
    gquery_cache_free(e->cache);
    mem_free(MEM_ENGINE, e, sizeof *e);
}
