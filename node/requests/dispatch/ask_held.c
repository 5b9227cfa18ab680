/* Runs a query while its worker holds all shards (ask_held.h). The command's code is the same as
 * outside a transaction. Its call of engine_ask() only records the request. The loop in
 * ask_run_held() then computes every shard's answer and calls the engine's join function, which
 * merges them and may ask again. */
#include "node/requests/dispatch/ask_held.h"
#include "node/core/cluster_hooks.h"

#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/budget.h"
#include "shard/db/cold.h"
#include "shard/exec/engines.h"
#include "shard/exec/running.h"

/* Length of one slice of a query. The query's limits are checked after each slice. */
#define SLICE_US 1000u
#define TOO_SLOW                                                                                   \
    "-ERR a query inside a transaction of a workspace ran longer than busy-reply-threshold. Send " \
    "it outside the transaction"

struct round {
    const struct engine *engine; /* NULL if the command made no engine_ask() call. */
    struct buf text;
    engine_join *join;
    void *arg;
    const bool *hidden_slots;
};

struct held {
    struct worker *worker;
    struct round next;
    struct running_query running;
    uint64_t end_ns;   /* A workspace's query is cancelled at this time. 0 means never. */
    const char *error; /* If not NULL, this error replaces the answers of all shards. */
    struct engine_answer answer[SHARDS_MAX];
    struct buf out[SHARDS_MAX];
};

static _Thread_local struct held *held;

bool ask_is_held(void)
{
    return held != NULL;
}

void ask_held(const struct engine *engine, struct bytes question, engine_join *join, void *arg,
              const bool *hidden_slots)
{
    assert(held->next.engine == NULL);
    held->next = (struct round){engine, {.tag = MEM_REPLY}, join, arg, hidden_slots};
    buf_add_bytes(&held->next.text, question);
}

static void check_limits(struct held *h)
{
    if (h->running.facts.scope.len == 0)
        running_hold(&h->running, &h->worker->shard);
    else if (h->error == NULL && h->end_ns != 0 && clock_mono_ns(&clock_real) > h->end_ns)
        h->error = TOO_SLOW;
    if (h->error == NULL && account_must_stop(account_payer(), 0)) h->error = "-" ERR_BUDGET;
    /* The values that it loads from disk stay in memory until the transaction ends. */
    if (h->error == NULL && db_tier(h->worker->shard.ks) != NULL &&
        !allowance_takes_effects(account_payer()))
        h->error = "-" ERR_BUDGET;
    if (h->error != NULL) h->running.killed = true;
}

/* Returns true if the shard has more to do. */
static bool run_slice(struct held *h, const struct engine *engine, uint32_t shard,
                      struct engine_answer *a)
{
    assert(worker_is_held(node.workers[shard]));
    struct shard *s = &node.workers[shard]->shard;
    struct slab *own = slab_use(s->slab);
    a->cancelled = h->running.killed;
    bool more = engine_answer_held(s, engine, a, SLICE_US);
    (void)slab_use(own);
    check_limits(h);
    return more;
}

static void answer_all(struct held *h, const struct round *r, void *plan)
{
    assert(h->next.engine == NULL);
    const struct engine_answer blank = {
        .question = buf_bytes(&r->text), .hidden_slots = r->hidden_slots, .plan = plan};
    struct engine_answer first = blank;
    struct work_memory memory = work_memory_for(scope_bytes(&h->running.facts.scope));
    size_t bytes = 0;
    first.plans = true;
    while (plan != NULL && run_slice(h, r->engine, h->worker->index, &first))
        continue;
    EACH_SHARD (i, shards_all()) {
        h->out[i].len = 0;
        h->answer[i] = blank;
        h->answer[i].out = &h->out[i];
    }
    for (uint64_t left = shards_all(); left != 0;)
        EACH_SHARD (i, left) {
            bytes -= h->out[i].len;
            if (!run_slice(h, r->engine, i, &h->answer[i])) left &= ~shard_bit(i);
            bytes += h->out[i].len;
            if (!work_memory_resize(&memory, bytes)) h->error = "-" ERR_BUDGET;
        }
    work_memory_release(&memory);
}

static void answer_and_join(struct held *h, struct call *c)
{
    assert(h == held && h->next.engine != NULL);
    struct round r = h->next;
    const struct engine *engine = r.engine;
    struct bytes parts[SHARDS_MAX];
    void *plan =
        engine->plan_new != NULL ? engine->plan_new(buf_bytes(&r.text), node.shards) : NULL;
    bool is_partial;
    h->next.engine = NULL;
    do {
        answer_all(h, &r, plan);
        is_partial = plan != NULL && engine->plan_again(plan);
    } while (is_partial && !h->running.killed);
    if (plan != NULL) engine->plan_free(plan);
    if (is_partial && h->error == NULL) h->error = "-" ERR_CANCELLED;
    for (uint32_t i = 0; i < node.shards; i++)
        parts[i] = h->error != NULL ? bytes_of(h->error) : buf_bytes(&h->out[i]);
    r.join(c, r.arg, parts, node.shards);
    buf_free(&r.text);
}

static void run_rounds(struct held *h, struct call *c)
{
    query_facts_init(&h->running.facts, c->spec, c->argv, c->argc, 1);
    if (c->conn != NULL) h->running.facts.client = call_conn(c)->id;
    struct bytes scope = scope_bytes(&h->running.facts.scope);
    uint64_t limit_ms = scope.len > 0 ? running_tenant_limit_ms(&h->worker->shard, scope) : 0;
    if (limit_ms > 0) h->end_ns = h->running.facts.start_ns + limit_ms * UINT64_C(1000000);
    running_begin(&h->running);
    EACH_SHARD (i, shards_all())
        buf_init(&h->out[i], MEM_REPLY);
    allowance_begin_effects();
    while (h->next.engine != NULL)
        answer_and_join(h, c);
    allowance_end_effects();
    EACH_SHARD (i, shards_all())
        buf_free(&h->out[i]);
    running_end(&h->running);
}

/* `c` is NULL for a script. */
static void run_query(struct worker *w, struct conn *c, const struct request *rq,
                      struct reply *reply)
{
    assert(worker_holds(worker_self()) == shards_all() && held == NULL && ask_is_query(rq->spec));
    struct held h = {.worker = w};
    /* An engine's join function expects a buffer that holds only its own reply. */
    struct buf out = {.tag = MEM_REPLY};
    struct reply own = {.out = &out, .proto = reply->proto};
    struct call call = {.spec = rq->spec,
                        .argv = rq->argv,
                        .argc = rq->argc,
                        .reply = &own,
                        .conn = c,
                        .db = rq->key.db};
    held = &h;
    rq->spec->run_conn(&call);
    if (h.next.engine != NULL) run_rounds(&h, &call);
    held = NULL;
    reply_raw(reply, buf_bytes(&out));
    reply->errored |= own.errored;
    buf_free(&out);
}

void ask_run_held(struct conn *c, const struct request *rq, struct reply *reply)
{
    struct worker *w = c->worker;
    uint64_t ticks = clock_ticks();
    size_t before = reply->muted ? 0 : reply->out->len;
    bool errored = reply->errored;
    assert(workers_are_paused());
    reply->errored = false;
    run_query(w, c, rq, reply);
    stat_bump(&w->shard.stats.commands, 1);
    dispatch__count_call(w, rq, clock_ticks() - ticks, reply->muted ? 0 : reply->out->len - before,
                         reply->errored);
    w->shard.ticks = clock_ticks();
    if (reply->errored) stat_bump(&w->shard.cmd_stats[rq->spec->id].failed, 1);
    reply->errored |= errored;
}

void ask_run_in_script(const struct request *rq, struct reply *reply)
{
    struct worker *w = worker_self();
    if (one_address.searches_other_nodes(w))
        reply_error(
            reply,
            "ERR a script cannot search or query by labels in a cluster of several primaries: "
            "send the query by itself");
    else
        run_query(w, NULL, rq, reply);
}

/* ---- Deciding whether a write can change the answer of a query */

/* False if the command is sure to leave the keys of engines, such as graphs and time series, alone. */
static bool may_change_engine_key(const struct cmd_spec *write)
{
    uint32_t core = ACL_STRING | ACL_HASH | ACL_LIST | ACL_SET | ACL_SORTEDSET | ACL_STREAM |
                    ACL_BITMAP | ACL_HYPERLOGLOG | ACL_GEO;
    return !(write->acl & core) || (write->acl & ACL_KEYSPACE) ||
           (write->key_flags & (KEY_OW | KEY_VARIABLE)) || spec_key_specs(write) > 1;
}

static bool is_query(const struct cmd_spec *spec)
{
    return ask__indexes != NULL && ask__indexes->is_query(spec);
}

bool ask_may_be_changed(struct worker *w, const struct request *query, const struct request *write)
{
    assert(ask_is_query(query->spec));
    const struct cmd_spec *spec = write->spec;
    if (spec->spread == SPREAD_SCRIPT) return spec->flags & MAY_WRITE;
    if (!(spec->flags & CMD_WRITE)) return false;
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *at = arena_alloc(&w->args, write->argc * sizeof *at);
    uint32_t keys = spec_key_positions(spec, write->argv, write->argc, at);
    bool searches = is_query(query->spec), changes = keys == 0;
    if (write->key.db != query->key.db && !(spec->traits & (TRAIT_DB_ARGUMENT | TRAIT_DB_OPTION)))
        keys = 0;
    for (uint32_t i = 0; searches && i < keys; i++)
        changes |= ask__indexes->reads_key(&w->shard, query, write->argv[at[i]]);
    if (keys > 0 && (!searches || ask__indexes->reads_engine_keys(query)))
        changes |= may_change_engine_key(spec);
    arena_rewind(&w->args, mark);
    return changes;
}

bool ask_awaits_index(struct worker *w, const struct request *query)
{
    return is_query(query->spec) && ask__indexes->is_building(&w->shard, query);
}
