/* Sends an engine's query, such as a search, to all shards. Each worker computes its shard's
 * result in slices between loop iterations, and the connection's worker joins the results. If
 * the engine has a plan for the query, the connection's worker works on that first, and the engine
 * may ask for further rounds. */
#include "node/requests/dispatch/ask.h"

#include "engines/engines.h"
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"
#include "shard/db/hidden.h"
#include "shard/exec/engines.h"
#include "shard/exec/running.h"
#include "shard/script/script.h"

#define URGENT_WAIT_NS 100000000u
/* On a replica, a search fails once this many pauses of replay have ended before it finished. */
#define CUT_WAITS_MAX 3u
#define TOO_SLOW_FOR_REPLICA                                                                       \
    "-TRYAGAIN transactions kept overtaking this search, and a replica in a sync mode delays "     \
    "them "                                                                                        \
    "for 100 ms at most. Narrow the search, or send it to the primary"

struct question {
    const struct engine *engine;
    struct buf text;
    bool *foreign; /* NULL, or a flag for each slot whose data the query must leave out. */
    void *plan;    /* The engine's plan for the query, or NULL if it has none. */
    engine_join *join;
    void *arg;
    /* Links of the list of queries that the connection's worker has in flight. */
    struct question *next, **link;
    const struct conn *conn; /* NULL once the connection has closed. */
    uint64_t tenant;         /* The connection's workspace, which pays for all parts (account.h). */
    /* The global count of multi-document commits when the query started. */
    uint64_t commits;
    /* The global count of replay pauses that were cut short, when the query was first repeated. */
    uint64_t cut_waits;
    bool saw_eof, repeated;
    _Atomic bool overtaken, too_large;
    struct running_query running; /* running.killed is also set when the client has disconnected. */
    struct asked_shard {
        struct question *question;
        struct everywhere *ask;
        /* The next slice runs inside the command's own call, whose time is already measured. */
        bool in_call;
        struct work_memory memory; /* Accounts for the memory of this shard's answer. */
    } part[];                      /* One per shard. */
};

struct questions {
    struct question *first; /* The queries in flight. */
    /* The query whose shard results are being merged (its "join"). If the join starts another
     * query, QUERY LIST shows both as one. */
    const struct question *joining;
};

const struct engine_indexes *ask__indexes;
static _Atomic uint64_t commits, repeating, releases, cut_waits;

void ask_note_commit(void)
{
    commits++;
}

bool ask_holds_commits(void)
{
    return repeating > 0;
}

uint64_t ask_releases(void)
{
    return releases;
}

void ask_replay_begins(uint64_t shards)
{
    assert(shards != 0);
    if (ask__indexes == NULL) return;
    EACH_SHARD (i, shards)
        (void)ask__indexes->take_changed(&node.workers[i]->shard);
}

void ask_replay_ends(uint64_t shards)
{
    uint64_t documents = 0;
    assert(worker_is_held(node.workers[__builtin_ctzll(shards)]));
    if (ask__indexes == NULL) return;
    EACH_SHARD (i, shards)
        documents += ask__indexes->take_changed(&node.workers[i]->shard);
    if (documents > 1) ask_note_commit();
}

bool ask_holds_replay(bool is_urgent)
{
    static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
    static _Atomic uint64_t began_ns; /* When the current pause of replay began, or 0. */
    static uint64_t free_until_ns, held_at;
    if (likely(repeating == 0 && began_ns == 0)) return false;
    (void)pthread_mutex_lock(&lock);
    uint64_t now_ns = clock_mono_ns(&clock_real);
    if (began_ns == 0 && now_ns >= free_until_ns) {
        began_ns = now_ns;
        held_at = releases;
    }
    assert(began_ns <= now_ns);
    bool is_needed = repeating > 0 && held_at == releases;
    bool holds = began_ns != 0 && is_needed && !(is_urgent && now_ns - began_ns > URGENT_WAIT_NS);
    if (began_ns != 0 && !holds) {
        cut_waits += is_needed;
        free_until_ns = now_ns + (now_ns - began_ns);
        began_ns = 0;
    }
    (void)pthread_mutex_unlock(&lock);
    return holds;
}

/* Does the index work of a command that deletes many keys in slices. The request is admitted again
 * before each slice, so ACLs, pauses and roles apply as to any write. When a slice leaves nothing
 * to do, the request itself runs (engines/search/DESIGN.md). */
bool ask__runs_in_slices(struct conn *c, struct request *rq)
{
    assert_slow(spread_is_everywhere(rq->spec) && !c->in_exec);
    static _Thread_local struct cmd_spec slice;
    if (ask__indexes == NULL || !ask__indexes->deletes_keys(rq)) return false;
    bool is_large = ask__indexes->is_building(&c->worker->shard, rq);
    for (uint32_t i = 0; i < node.shards; i++)
        is_large |= ask__indexes->has_many(&node.workers[i]->shard);
    if (!is_large) return false;
    uint64_t unfinished = ask__indexes->unfinished_slices();
    slice = *rq->spec;
    slice.run = ask__indexes->slice;
    if (dispatch_slice(c, rq, &slice) && ask__indexes->unfinished_slices() == unfinished)
        return false;
    conn_postpone(c, WAIT_TURN);
    return true;
}

static size_t question_bytes(void)
{
    return sizeof(struct question) + node.shards * sizeof(struct asked_shard);
}

static void cancel_closed(struct conn *c)
{
    assert(worker_is_held(c->worker));
    const struct questions *all = module_state(c->worker, questions);
    for (struct question *q = all->first; q != NULL; q = q->next) {
        if (q->conn != c) continue;
        q->conn = NULL;
        atomic_store_explicit(&q->running.killed, true, memory_order_relaxed);
    }
}

/* Kills a query about a second after its client's EOF. A closed socket looks the same as a
 * half-closed one whose client still reads, so it is not killed at once. */
static void cancel_after_eof(struct worker *w, int64_t now_ms)
{
    const struct questions *all = module_state(w, questions);
    (void)now_ms;
    for (struct question *q = all->first; q != NULL; q = q->next) {
        if (q->saw_eof) atomic_store_explicit(&q->running.killed, true, memory_order_relaxed);
        q->saw_eof = q->conn != NULL && (q->conn->flags & CONN_EOF);
    }
}

static uint64_t running_client(void)
{
    const struct worker *w = worker_self();
    return w->running != NULL ? w->running->id : w->running_for.id;
}

static bool init(void)
{
    for (const struct engine *const *e = engines; *e != NULL; e++)
        if ((*e)->indexes != NULL) ask__indexes = (*e)->indexes;
    running_host = (struct running_host){
        .client = running_client, .set_busy = busy_set, .listen = busy_listen};
    return true;
}

const struct worker_module questions_module = {.init = init,
                                               .state_bytes = sizeof(struct questions),
                                               .cron = cancel_after_eof,
                                               .conn_closed = cancel_closed};

/* Ends the query if the part, with `bytes` of answer, may not go on. */
static void check_memory(struct asked_shard *p, size_t bytes, bool last)
{
    if (work_memory_resize(&p->memory, bytes) && !account_must_stop(p->memory.tenant, 0) &&
        (last || !account_crowds_out_others(p->memory.tenant)))
        return;
    p->question->too_large = true;
    p->question->running.killed = true;
}

static void slice_done(struct shard *s, void *ctx, uint64_t ticks, bool last)
{
    assert(worker_is_held(node.workers[s->index]));
    struct asked_shard *p = ctx;
    if (!p->in_call) worker_answer_took(p->ask, ticks);
    p->in_call = false;
    struct buf *out = worker_answer_out(container_of(s, struct worker, shard), p->ask);
    check_memory(p, out->len, last);
    if (!last) return;
    /* Nobody will read a refused part, and a slower shard may take long. */
    if (p->question->too_large) {
        buf_free(out);
        work_memory_release(&p->memory);
    }
    if (p->question->commits != commits) p->question->overtaken = true;
    worker_answer_on_commit(container_of(s, struct worker, shard), p->ask, shard_commit_lsn(s));
}

static void begin_slices(struct worker *w, struct everywhere *ask, struct question *q,
                         struct engine_answer answer, engine_answered *done)
{
    struct asked_shard *p = &q->part[w->index];
    *p = (struct asked_shard){
        .question = q, .ask = ask, .in_call = w->running != NULL, .memory.tenant = q->tenant};
    if (account_must_stop(q->tenant, 0)) q->running.killed = q->too_large = true;
    uint64_t before = account_enter(q->tenant);
    engine_answer_begin(&w->shard, q->engine, answer, &q->running.killed, done, p);
    (void)account_enter(before);
}

static void begin_part(struct worker *w, struct everywhere *ask, void *arg)
{
    assert(worker_is_held(w));
    struct question *q = arg;
    bool hides = q->foreign != NULL && db_has_keys_in(w->shard.ks, q->foreign);
    const struct engine_answer answer = {.question = buf_bytes(&q->text),
                                         .hidden_slots = hides ? q->foreign : NULL,
                                         .out = worker_answer_out(w, ask),
                                         .plan = q->plan,
                                         .is_borrowed = !worker_is_self(w)};
    begin_slices(w, ask, q, answer, slice_done);
}

static void plan_slice_done(struct shard *s, void *ctx, uint64_t ticks, bool last)
{
    assert(worker_is_held(node.workers[s->index]));
    struct asked_shard *p = ctx;
    if (!p->in_call) worker_answer_took(p->ask, ticks);
    p->in_call = false;
    check_memory(p, 0, last);
    if (last) everywhere__led(container_of(s, struct worker, shard), p->ask);
}

static void begin_plan(struct worker *w, struct everywhere *ask, void *arg)
{
    assert(worker_is_held(w));
    struct question *q = arg;
    const struct engine_answer answer = {
        .question = buf_bytes(&q->text), .plan = q->plan, .plans = true};
    begin_slices(w, ask, q, answer, plan_slice_done);
}

static everywhere_join join_parts;

static void begin_round(struct call *c, struct question *q)
{
    everywhere__ask_all(c, q->plan != NULL ? begin_plan : NULL, begin_part,
                        q->engine->answers_borrowed, join_parts, q);
}

static void begin_first_round(struct call *c, struct question *q)
{
    if (q->plan != NULL) q->engine->plan_free(q->plan);
    if (q->engine->plan_new != NULL)
        q->plan = q->engine->plan_new(buf_bytes(&q->text), node.shards);
    q->overtaken = false;
    q->commits = commits;
    begin_round(c, q);
}

static bool must_repeat(const struct question *q, const struct call *c)
{
    return q->overtaken && !q->running.killed && !c->reply->muted && q->engine->indexes != NULL;
}

/* Runs the engine's join, which merges the shards' answers. If `error` is not NULL, it replaces
 * each shard's answer. */
static void run_join(struct question *q, struct call *c, const struct bytes *parts, uint32_t count,
                     const char *error)
{
    struct questions *all = module_state(worker_self(), questions);
    const struct question *outer = all->joining;
    struct bytes refusals[SHARDS_MAX];
    for (uint32_t i = 0; error != NULL && i < count; i++)
        refusals[i] = bytes_of(error);
    all->joining = q;
    q->join(c, q->arg, error != NULL ? refusals : parts, count);
    all->joining = outer;
}

/* A crowd's queries end together, and a reply can be several times as large as its parts. */
static bool may_join(const struct question *q, const struct bytes *parts, uint32_t count)
{
    if (q->too_large) return false;
    if (likely(!account_crowds_out_others(q->tenant))) return true;
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++)
        bytes += parts[i].len;
    return bytes <= SMALL_OUTPUT_BYTES;
}

static void join_parts(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct question *q = arg;
    assert(count == node.shards);
    assert(*q->link == q && (!q->repeated || repeating > 0));
    for (uint32_t i = 0; i < count; i++)
        work_memory_release(&q->part[i].memory);
    if (!q->repeated) q->cut_waits = cut_waits;
    bool gives_up = must_repeat(q, c) && cut_waits - q->cut_waits >= CUT_WAITS_MAX;
    if (must_repeat(q, c) && !gives_up) {
        if (!q->repeated) repeating++;
        q->repeated = true;
        begin_first_round(c, q);
        return;
    }
    bool is_partial = q->plan != NULL && q->engine->plan_again(q->plan);
    if (is_partial && !gives_up && !q->running.killed && !c->reply->muted) {
        begin_round(c, q);
        return;
    }
    if (q->plan != NULL) q->engine->plan_free(q->plan);
    if (q->repeated && --repeating == 0) releases++;
    *q->link = q->next;
    if (q->next != NULL) q->next->link = q->link;
    running_end(&q->running);
    q->too_large = !may_join(q, parts, count);
    run_join(q, c, parts, count,
             q->too_large ? "-" ERR_BUDGET
             : gives_up   ? TOO_SLOW_FOR_REPLICA
             : is_partial ? "-" ERR_CANCELLED
                          : NULL);
    buf_free(&q->text);
    if (q->foreign != NULL) mem_free(MEM_REPLY, q->foreign, SLOT_COUNT);
    mem_free(MEM_REPLY, q, question_bytes());
}

/* Describes a query from another node for QUERY LIST. Its request carries only the encoded query,
 * so the engine has to recover the first arguments from that. */
static void describe_for_peer(struct question *q, const struct cmd_spec *spec)
{
    struct bytes args[3];
    uint32_t count = q->engine->first_args != NULL
                         ? q->engine->first_args(buf_bytes(&q->text), args, COUNT_OF(args))
                         : 0;
    query_facts_init(&q->running.facts, spec, args, count, 1);
}

static void list_query(struct question *q, const struct call *c)
{
    const struct questions *all = module_state(worker_self(), questions);
    const struct conn *conn = call_conn(c);
    if (all->joining != NULL && all->joining->running.facts.client == conn->id) {
        q->running.facts = all->joining->running.facts;
        if (all->joining->running.killed) q->running.killed = true;
        if (all->joining->too_large) q->too_large = true;
    } else {
        const struct cmd_spec *spec = c->spec != NULL ? c->spec : conn->last_spec;
        if (c->argc == 2 && bytes_equal(c->argv[1], buf_bytes(&q->text)))
            describe_for_peer(q, spec);
        else
            query_facts_init(&q->running.facts, spec, c->argv, c->argc, 1);
        if (q->running.facts.scope.len == 0 && worker_self()->running == conn)
            q->running.facts.scope = scope_copy(script_host.caller_scope());
        q->running.facts.client = conn->id;
    }
    if (q->running.facts.spec != NULL) running_begin(&q->running);
}

void dispatch_ask_engines(struct call *c, const struct engine *engine, struct bytes question,
                          engine_join *join, void *arg, bool *foreign)
{
    assert(worker_is_held(call_conn(c)->worker));
    struct question *q = mem_alloc(MEM_REPLY, question_bytes());
    const struct conn *conn = call_conn(c);
    struct questions *all = module_state(conn->worker, questions);
    bool closed = (conn->flags & CONN_CLOSING) != 0;
    *q = (struct question){.engine = engine,
                           .foreign = foreign,
                           .join = join,
                           .arg = arg,
                           .next = all->first,
                           .link = &all->first,
                           .conn = closed ? NULL : conn,
                           .tenant = conn->unread.tenant,
                           .running.killed = closed};
    buf_init(&q->text, MEM_REPLY);
    buf_add_bytes(&q->text, question);
    list_query(q, c);
    if (q->next != NULL) q->next->link = &q->next;
    all->first = q;
    begin_first_round(c, q);
}
