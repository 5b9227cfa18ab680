/* A question of an engine to all shards: each worker answers its part in slices between passes. */
#include "node/dispatch/ask.h"

#include "node/dispatch/dispatch.h"
#include "shard/db/hidden.h"
#include "shard/exec/engines.h"

struct question {
    const struct engine *engine;
    struct buf text;
    bool *foreign; /* NULL, or the slots to leave out */
    engine_join *join;
    void *arg;
    struct question *next, **link; /* of the worker that asked */
    const struct conn *conn;       /* NULL: closed */
    uint64_t commits;              /* when it was asked */
    bool saw_eof, repeated;
    _Atomic bool cancelled, overtaken;
    struct asked_part {
        struct question *question;
        struct everywhere *ask;
        /* The next slice runs inside the command's own call, which is timed already. */
        bool in_call;
    } part[]; /* by shard */
};

struct questions {
    struct question *first; /* under way */
};

static _Atomic uint64_t commits, repeating, releases;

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

static size_t question_bytes(void)
{
    return sizeof(struct question) + node.shards * sizeof(struct asked_part);
}

static void cancel_closed(struct conn *c)
{
    assert(worker_is_held(c->worker));
    const struct questions *all = part_state(c->worker, questions);
    for (struct question *q = all->first; q != NULL; q = q->next) {
        if (q->conn != c) continue;
        q->conn = NULL;
        atomic_store_explicit(&q->cancelled, true, memory_order_relaxed);
    }
}

/* A client that has closed its socket looks like one that only sends no more and still reads. That one gets a second. */
static void cancel_after_eof(struct worker *w, int64_t now_ms)
{
    const struct questions *all = part_state(w, questions);
    (void)now_ms;
    for (struct question *q = all->first; q != NULL; q = q->next) {
        if (q->saw_eof) atomic_store_explicit(&q->cancelled, true, memory_order_relaxed);
        q->saw_eof = q->conn != NULL && (q->conn->flags & CONN_EOF);
    }
}

const struct worker_part questions_part = {.state_bytes = sizeof(struct questions),
                                           .cron = cancel_after_eof,
                                           .conn_closed = cancel_closed};

static void slice_done(struct shard *s, void *ctx, uint64_t ticks, bool last)
{
    assert(worker_is_held(node.workers[s->index]));
    struct asked_part *p = ctx;
    if (!p->in_call) worker_answer_took(p->ask, ticks);
    p->in_call = false;
    if (!last) return;
    if (p->question->commits != commits) p->question->overtaken = true;
    worker_answer_gated(container_of(s, struct worker, shard), p->ask, shard_gate(s));
}

static void begin_part(struct worker *w, struct everywhere *ask, void *arg)
{
    assert(worker_is_held(w));
    struct question *q = arg;
    bool hides = q->foreign != NULL && db_count_in(w->shard.ks, 0, q->foreign) > 0;
    q->part[w->index] =
        (struct asked_part){.question = q, .ask = ask, .in_call = w->running != NULL};
    engine_answer_begin(&w->shard, q->engine, buf_bytes(&q->text), hides ? q->foreign : NULL,
                        &q->cancelled, worker_answer_out(w, ask), slice_done, &q->part[w->index]);
}

static bool must_repeat(const struct question *q, const struct call *c)
{
    return q->overtaken && !q->cancelled && !c->reply->muted &&
           strcmp(q->engine->name, "search") == 0;
}

static void join_parts(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct question *q = arg;
    assert(count == node.shards);
    assert(*q->link == q && (!q->repeated || repeating > 0));
    if (must_repeat(q, c)) {
        if (!q->repeated) repeating++;
        q->repeated = true;
        q->overtaken = false;
        q->commits = commits;
        worker_ask_all(c, begin_part, join_parts, q);
        return;
    }
    if (q->repeated && --repeating == 0) releases++;
    *q->link = q->next;
    if (q->next != NULL) q->next->link = q->link;
    q->join(c, q->arg, parts, count);
    buf_free(&q->text);
    if (q->foreign != NULL) mem_free(MEM_REPLY, q->foreign, SLOT_COUNT);
    mem_free(MEM_REPLY, q, question_bytes());
}

void dispatch_ask_engines(struct call *c, const struct engine *engine, struct bytes question,
                          engine_join *join, void *arg, bool *foreign)
{
    assert(worker_is_held(call_conn(c)->worker));
    struct question *q = mem_alloc(MEM_REPLY, question_bytes());
    const struct conn *conn = call_conn(c);
    struct questions *all = part_state(conn->worker, questions);
    bool closed = (conn->flags & CONN_CLOSING) != 0;
    *q = (struct question){.engine = engine,
                           .foreign = foreign,
                           .join = join,
                           .arg = arg,
                           .next = all->first,
                           .link = &all->first,
                           .conn = closed ? NULL : conn,
                           .commits = commits,
                           .cancelled = closed};
    if (q->next != NULL) q->next->link = &q->next;
    all->first = q;
    buf_init(&q->text, MEM_REPLY);
    buf_add_bytes(&q->text, question);
    worker_ask_all(c, begin_part, join_parts, q);
}
