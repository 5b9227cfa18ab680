/* Connection commands that ask one worker or all of them: worker_everywhere(), worker_ask() and
 * worker_ask_all() (node/core/worker.h). The call is one struct everywhere, which is passed by address.
 * Each worker writes to its own output buffer, and the last answer runs the join function, which
 * merges the outputs, on the connection's worker. */
#include "node/requests/dispatch/backpressure.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "shard/base/memory/account.h"
#include "shard/exec/engines.h"

/* Per-worker state for follow-up calls. A join function may ask all workers again; the last join
 * then writes the reply. Mailbox space was checked only before the first call, so a follow-up call
 * may have to wait for it. */
struct again {
    const struct everywhere *joins; /* The call whose join function is running, or NULL. */
    bool asked;
    /* This worker is starting a call on borrowed shards, so no other call may start. */
    bool borrowing;
    /* Follow-up calls that wait for mailbox space. `tail` is NULL until the first one. */
    struct everywhere *waits, **tail;
    /* `open` is the unanswered call that the running command has started, and `follows` the one
     * that the running join function has started. Either may be NULL. */
    struct everywhere *open, *follows;
    /* The last batch in which calls have borrowed shards, and when the first of them began. */
    uint64_t batch_id, batch_ticks;
};

/* A copy of a command whose call is unanswered, for the slow log. Its argv follows, and then the
 * arguments' bytes. */
struct open_call {
    struct request rq;
    size_t bytes;
    uint64_t ticks;
    struct bytes argv[];
};

/* ---- timing: a command's duration includes the work done for it after it has returned */

void everywhere__call_begins(struct worker *w)
{
    struct again *a = module_state(w, again);
    a->open = NULL;
}

bool everywhere__call_goes_on(struct worker *w, const struct request *rq, uint64_t ticks)
{
    struct again *a = module_state(w, again);
    struct everywhere *e = a->open;
    a->open = NULL;
    if (e == NULL || e->begin == NULL || (rq->spec->flags & CMD_SKIP_SLOWLOG)) return false;
    assert(e->call == NULL && e->asker == w->index);
    size_t bytes = sizeof(struct open_call) + rq->argc * sizeof(struct bytes) +
                   message__args_bytes(rq->argv, rq->argc);
    struct open_call *call = e->call = mem_alloc(MEM_REPLY, bytes);
    uint8_t *args = (uint8_t *)(call->argv + rq->argc);
    *call = (struct open_call){.rq = *rq, .bytes = bytes, .ticks = ticks};
    message__write_args(args, rq->argv, rq->argc);
    message__read_args(args, call->argv, rq->argc);
    call->rq.argv = call->argv;
    call->rq.key.name = bytes_view(NULL, 0);
    return true;
}

void worker_answer_took(struct everywhere *e, uint64_t ticks)
{
    atomic_fetch_add_explicit(&e->ticks, ticks, memory_order_relaxed);
}

/* Adds the command to the statistics after e's join function has run. If that function started a
 * follow-up call, `follows` inherits the command instead. */
static void count_join(struct worker *w, const struct everywhere *e, struct everywhere *follows,
                       uint64_t ticks, const struct reply *reply)
{
    struct open_call *call = e->call;
    if (call == NULL) return;
    assert(worker_is_held(w));
    call->ticks += ticks + atomic_load_explicit(&e->ticks, memory_order_relaxed);
    if (follows != NULL) {
        follows->call = call;
        return;
    }
    const struct conn *running = w->running;
    struct for_conn running_for = w->running_for;
    worker_runs_for(
        w, (struct for_conn){.id = e->conn_id, .index = e->conn_index, .home = (uint16_t)w->index});
    dispatch__count_call(w, &call->rq, call->ticks, reply->out->len, reply->errored);
    w->running = running;
    w->running_for = running_for;
    mem_free(MEM_REPLY, call, call->bytes);
}

/* ---- Starting a call, on the connection's worker */

static struct everywhere *everywhere_new(const struct call *call, everywhere_join *join, void *arg,
                                         uint32_t answers)
{
    assert(worker_is_held(call_conn(call)->worker) && answers > 0);
    struct conn *c = call_conn(call);
    struct everywhere *e = mem_zalloc(MEM_REPLY, sizeof *e);
    e->join = join;
    e->arg = arg;
    e->asker = c->worker->index;
    e->spec = call->spec;
    e->conn_id = c->id;
    e->conn_index = c->index;
    e->left = answers;
    struct again *a = module_state(c->worker, again);
    if (a->joins != NULL) {
        a->follows = e;
        if (a->open == a->joins) a->open = e;
        a->asked = true;
        e->in_exec = a->joins->in_exec;
        e->element = a->joins->element;
        e->pend = a->joins->pend;
        return e;
    }
    a->open = e;
    e->in_exec = c->in_exec;
    if (e->in_exec)
        multi__element_due(c, &e->pend, &e->element);
    else
        e->pend = conn_pend(c);
    return e;
}

static void send_everywhere(struct worker *w, uint32_t to, struct everywhere *e)
{
    assert(to != w->index && e->asker == w->index);
    (void)message__put(w, to, &(struct msg_request){.kind = MSG_EVERYWHERE, .everywhere = e}, 0);
}

static struct everywhere *with_outputs(struct call *call, everywhere_join *join, void *arg)
{
    uint32_t count = call_conn(call)->worker->shard.count;
    struct everywhere *e = everywhere_new(call, join, arg, count);
    e->count = count;
    for (uint32_t i = 0; i < count; i++)
        buf_init(&e->out[i], MEM_REPLY);
    return e;
}

void everywhere_reply_ok(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    (void)arg, (void)parts, (void)count;
    reply_ok(c->reply);
}

void worker_everywhere(struct call *call, everywhere_task *task, everywhere_join *join, void *arg)
{
    struct worker *w = call_conn(call)->worker;
    struct everywhere *e = with_outputs(call, join, arg);
    e->task = task;
    atomic_fetch_add(&node.asking, 1);
    w->outstanding += w->shard.count - 1;
    for (uint32_t s = 0; s < w->shard.count; s++)
        if (s != w->index) send_everywhere(w, s, e);
    task(w, arg, &e->out[w->index]);
    everywhere__part_done(w, e);
}

void worker_ask(struct call *call, uint32_t to, ask_begin *begin, everywhere_join *join, void *arg)
{
    assert(to < node.shards);
    struct conn *c = call_conn(call);
    struct worker *w = c->worker;
    struct everywhere *e = everywhere_new(call, join, arg, 1);
    e->begin = begin;
    conn_wait(c, WAIT_ORDER);
    w->outstanding++; /* Makes shutdown wait for the answer. */
    if (to == w->index) {
        begin(w, e, arg);
        return;
    }
    send_everywhere(w, to, e);
}

/* Runs the call's `begin` function on a borrowed shard. Returns true if the shard has answered at
 * once. */
static bool visit(struct worker *w, uint32_t shard, struct everywhere *e)
{
    assert(worker_is_self(w) && e->asker == w->index);
    assert(w->peers[shard].outstanding == 0 && e->left > 1);
    struct worker *owner = w->peers[shard].worker;
    struct slab *own = borrow__enter(w, owner);
    uint32_t left = e->left;
    e->visits = true;
    e->begin(owner, e, e->arg);
    e->visits = false;
    borrow__leave(w, owner, own);
    /* The shard will answer later by message, so count a request as outstanding. */
    if (e->left == left) {
        w->peers[shard].outstanding++;
        w->in_touch |= shard_bit(shard);
    }
    bool has_answered = e->left < left;
    borrow__give_back(w);
    return has_answered;
}

/* Starts the call on each shard that can be borrowed, and returns the shards that need a message
 * instead. A shard is tried three times, because another borrower has it only for a moment. Once a
 * shard needs more than one slice, the rest are left to their own threads. */
static uint64_t visit_sleeping(struct worker *w, struct everywhere *e, uint64_t shards)
{
    for (uint32_t tries = 0; tries < 3; tries++)
        EACH_SHARD (s, shards) {
            if (!borrow__take(w, s)) continue;
            shards &= ~shard_bit(s);
            if (!visit(w, s, e)) return shards;
        }
    return shards;
}

static void begin_everywhere(struct worker *w, struct everywhere *e)
{
    assert(e->left == w->shard.count && e->count == e->left);
    struct again *a = module_state(w, again);
    ask_begin *lead = e->lead;
    if (lead != NULL) {
        e->lead = NULL;
        lead(w, e, e->arg);
        return;
    }
    uint64_t others = shards_all() & ~shard_bit(w->index);
    a->borrowing = e->borrows;
    if (e->borrows) others = visit_sleeping(w, e, others);
    a->borrowing = false;
    EACH_SHARD (s, others)
        send_everywhere(w, s, e);
    e->begin(w, e, e->arg);
}

void everywhere__led(struct worker *w, struct everywhere *e)
{
    assert(worker_is_held(w) && e->asker == w->index);
    assert(e->left == e->count);
    struct again *a = module_state(w, again);
    module_use(MODULE_again);
    if (a->waits == NULL) a->tail = &a->waits;
    e->next = NULL;
    *a->tail = e;
    a->tail = &e->next;
}

void everywhere__ask_all(struct call *call, ask_begin *lead, ask_begin *begin, bool borrows,
                         everywhere_join *join, void *arg)
{
    struct conn *c = call_conn(call);
    struct worker *w = c->worker;
    struct everywhere *e = with_outputs(call, join, arg);
    e->lead = lead;
    e->begin = begin;
    e->borrows = borrows && w->shard.count > 1 && !e->in_exec;
    conn_wait(c, WAIT_ORDER);
    w->outstanding += w->shard.count;
    const struct again *a = module_state(w, again);
    if (a->joins == NULL && (lead != NULL || !e->borrows))
        begin_everywhere(w, e);
    else
        everywhere__led(w, e);
}

void worker_ask_all(struct call *call, ask_begin *begin, everywhere_join *join, void *arg)
{
    everywhere__ask_all(call, NULL, begin, false, join, arg);
}

static bool may_go_on(const struct worker *w)
{
    const struct again *a = module_state(w, again);
    return unlikely(a->waits != NULL) && backpressure__any_full(w) == SHARDS_MAX;
}

static void begin_next(struct worker *w)
{
    struct again *a = module_state(w, again);
    struct everywhere *e = a->waits;
    a->waits = e->next;
    e->borrows = e->borrows && worker_is_self(w);
    begin_everywhere(w, e);
}

/* Starts the queued calls. A call that borrows shards starts only between two commands, where the
 * shards can be given back at once. */
static void begin_waiting(struct worker *w, bool may_borrow)
{
    const struct again *a = module_state(w, again);
    while (!a->borrowing && may_go_on(w) && (may_borrow || !a->waits->borrows))
        begin_next(w);
}

static bool batch_has_time(struct worker *w)
{
    struct again *a = module_state(w, again);
    if (a->batch_id != w->batch_id) a->batch_ticks = w->shard.ticks;
    a->batch_id = w->batch_id;
    return clock_ticks_to_ns(w->shard.ticks - a->batch_ticks) <
           ITERATION_BUDGET_US * UINT64_C(1000);
}

/* If the sleeping shards answer at once, c's pipeline goes on in the same batch. Otherwise each
 * query would cost an iteration, a send, and parsing the rest of the pipeline again. */
void everywhere__begin_for(struct worker *w, const struct conn *c)
{
    const struct again *a = module_state(w, again);
    const struct conn *running = w->running;
    assert(!a->borrowing);
    w->running = NULL; /* The command has returned, so the slices must report their own time. */
    while (may_go_on(w) && a->waits->conn_id == c->id && batch_has_time(w))
        begin_next(w);
    w->running = running;
}

static void go_on(struct worker *w)
{
    begin_waiting(w, true);
}

const struct worker_module again_module = {
    .on_demand = true, .state_bytes = sizeof(struct again), .go_on = go_on, .pending = may_go_on};

/* ---- Running the call, on each worker that is asked */

struct buf *worker_answer_out(struct worker *w, struct everywhere *e)
{
    assert(worker_is_held(w));
    return &e->out[w->index];
}

void everywhere__here(struct worker *w, uint32_t from, struct everywhere *e)
{
    assert(worker_is_self(w) && from == e->asker);
    if (e->begin != NULL) {
        e->begin(w, e, e->arg);
        return;
    }
    e->task(w, e->arg, &e->out[w->index]);
    struct msg_answer a = {.kind = ANSWER_EVERYWHERE, .everywhere = e};
    answer__push(w, from, &a, bytes_view(NULL, 0));
}

void worker_answer(struct worker *w, struct everywhere *e)
{
    assert(worker_is_held(w));
    if (e->asker == w->index) {
        assert(w->outstanding > 0);
        w->outstanding--;
        everywhere__part_done(w, e);
        return;
    }
    if (worker_is_self(node.workers[e->asker]) && e->visits) {
        /* This cannot be the last answer, because the requesting worker starts its own share
         * last. */
        assert(e->left > 1 && node.workers[e->asker]->outstanding > 1);
        node.workers[e->asker]->outstanding--;
        e->left--;
        return;
    }
    struct msg_answer a = {.kind = ANSWER_EVERYWHERE, .everywhere = e};
    answer__push(w, e->asker, &a, bytes_view(NULL, 0));
}

void worker_answer_on_commit(struct worker *w, struct everywhere *e, uint64_t lsn)
{
    bool passes = unlikely(w->refuses) && e->spec != NULL && (e->spec->flags & CMD_READONLY) &&
                  shard_reads_past_wal(&w->shard);
    e->lsn[w->index] = passes ? 0 : commit_wait_needed(&w->shard, lsn);
    worker_answer(w, e);
}

/* ---- Joining the workers' answers into a reply */

/* Runs the join function, which merges the workers' answers. Returns true if it has started a
 * follow-up call. */
static bool run_join(struct worker *w, struct everywhere *e, struct call *call)
{
    struct again *a = module_state(w, again);
    struct bytes parts[SHARDS_MAX];
    for (uint32_t i = 0; i < e->count; i++)
        parts[i] = buf_bytes(&e->out[i]);
    a->joins = e;
    a->asked = false;
    a->follows = NULL;
    uint64_t begin_ticks = clock_ticks();
    engine_joined = (struct engine_joined){e->out, e->count};
    e->join(call, e->arg, parts, e->count);
    engine_joined.count = 0;
    uint64_t ticks = clock_ticks() - begin_ticks;
    a->joins = NULL;
    if (a->open == e) a->open = NULL;
    w->shard.ticks = clock_ticks(); /* Do not charge this time to the next command. */
    count_join(w, e, a->follows, ticks, call->reply);
    return a->asked;
}

void everywhere__part_done(struct worker *w, struct everywhere *e)
{
    assert(worker_is_held(w) && e->asker == w->index && e->left > 0);
    if (--e->left > 0) return;
    if (e->task != NULL) atomic_fetch_sub(&node.asking, 1);
    struct conn *c = dispatch__conn(w, e->conn_index, e->conn_id);
    struct buf joined;
    buf_init(&joined, MEM_REPLY);
    struct reply reply = {
        .out = &joined, .proto = c != NULL ? c->session.proto : 2, .muted = c == NULL};
    struct call call = {
        .spec = e->spec, .reply = &reply, .conn = c, .db = c != NULL ? c->session.db : 0};
    for (uint32_t i = 0; c != NULL && i < node.shards; i++)
        if (e->lsn[i] != 0) commit_wait_begin(c, c->out.len, i, e->lsn[i]);
    uint64_t before = account_enter(c != NULL ? c->unread.tenant : 0);
    bool asked = run_join(w, e, &call);
    (void)account_enter(before);
    if (c != NULL && !asked && !(c->flags & CONN_CLOSING)) {
        if (e->in_exec)
            multi__element(c, e->pend, e->element, buf_bytes(&joined));
        else
            conn_answer_from(c, e->pend, &joined);
    }
    buf_free(&joined);
    for (uint32_t i = 0; i < e->count; i++)
        buf_free(&e->out[i]);
    mem_free(MEM_REPLY, e, sizeof *e);
    if (asked) begin_waiting(w, false);
}
