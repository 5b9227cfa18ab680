/* Requests whose keys lie on several shards and that do not split by key: the worker of the connection stops the
 * others at the begin of a pass (barrier.h), runs the request on their data (shard/exec/cross.h) and lets them go
 * on. It waits for all earlier replies of its connection.
 *
 * Its reply waits until what it did and saw on all these shards lies inside the cut (gate.h). */
#include "node/dispatch/barrier.h"
#include "node/dispatch/gate.h"
#include "node/dispatch/multishard_priv.h"

/* Its log is behind: an empty request is taken when it has caught up, and its answer lets the connection go on. */
static void wait_for_log(struct worker *w, struct conn *c, uint32_t shard)
{
    assert(!w->holds_barrier && shard != w->index);
    if (backpressure__must_wait(w, c)) return; /* for room */
    enum reply_mode mode = c->session.reply_mode;
    struct msg_request r = {.kind = MSG_PROBE};
    message__send(c, shard, &r);
    c->session.reply_mode = mode; /* the place is nobody's reply */
    dispatch__stall(w, c, CONN_WAIT_ORDER);
}

static bool logs_ready(struct worker *w, struct conn *c, uint64_t mask)
{
    assert(workers_are_paused());
    for (uint64_t left = mask & ~(UINT64_C(1) << w->index); left != 0; left &= left - 1) {
        uint32_t s = (uint32_t)__builtin_ctzll(left);
        if (!backpressure__behind(node.workers[s])) continue;
        barrier_end();
        wait_for_log(w, c, s);
        return false;
    }
    return true;
}

static void begin_on(struct worker *w, struct shard *home, uint64_t mask, bool alone)
{
    assert(workers_are_paused() && !w->cross.in_tx && home->run.cross == NULL);
    assert(mask >> (w->shard.count - 1) <= 1);
    struct cross *s = &w->cross;
    s->home = home;
    s->count = w->shard.count;
    s->mask = mask;
    s->alone = alone;
    for (uint32_t i = 0; i < s->count; i++)
        s->shard[i] = &node.workers[i]->shard;
    cross_begin(s);
}

void cross__begin_on(struct worker *w, struct shard *home)
{
    assert(!w->cross.inside);
    w->cross.inside = true;
    begin_on(w, home, 0, false);
}

static enum cross_ready refuse(const char *why, const char **why_out)
{
    *why_out = why;
    return CROSS_REFUSED;
}

enum cross_ready cross__begin(struct worker *w, struct conn *c, uint64_t mask, bool writes,
                              const char **why_out)
{
    assert(c->worker == w && c->pends_count == 0);
    if (!barrier_begin(w)) return refuse(STOPS_ERROR, why_out);
    if (!multishard__is_alone(w, c)) {
        barrier_end();
        if (c->alone_refused == c->commands) return refuse(ERR_WAIT_NOMEM, why_out);
        multishard__make_alone(w, c);
        return CROSS_WAITS;
    }
    if (writes && !logs_ready(w, c, mask)) return CROSS_WAITS;
    begin_on(w, &w->shard, mask, true);
    return CROSS_READY;
}

/* A reply leaves after the write of what it tells of. A paused shard writes when its pass ends, which may be long
 * after our reply, and may be in the middle of its batch: what concerns several shards waits for the cut, but not what
 * was logged on one, here or by its own thread before. */
static void write_log(const struct worker *w, struct shard *s)
{
    if (s != &w->shard && shard_gate(s) == 0) shard_pass_end(s);
}

void cross__hold(struct worker *w, uint64_t shards, struct gate *gate_out)
{
    assert(workers_are_paused());
    gate_out->shards = 0;
    for (uint64_t left = shards; left != 0; left &= left - 1) {
        struct shard *s = w->cross.shard[__builtin_ctzll(left)];
        write_log(w, s);
        gate_add(gate_out, s);
    }
}

/* A script writes to shards that it has not declared without asking their logs first, so the next one must wait instead. */
static void wait_for_logs_behind(struct worker *w, uint64_t shards)
{
    for (uint64_t left = shards; left != 0; left &= left - 1) {
        const struct journal *j = w->cross.shard[__builtin_ctzll(left)]->journal;
        if (j != NULL && unlikely(journal_behind(j))) w->behind_lsn = shard_gate(&w->shard);
    }
}

void cross__end(struct worker *w, uint64_t shards, struct gate *gate_out)
{
    assert(worker_is_self(w) && !w->cross.in_tx && !w->widened);
    cross_serve(&w->cross);
    cross__hold(w, shards, gate_out);
    wait_for_logs_behind(w, gate_out->shards);
    cross_end(&w->cross);
    barrier_end();
}

bool cross__serve_kept(struct worker *w)
{
    struct gate none;
    if (!barrier_begin(w)) return false;
    begin_on(w, &w->shard, 0, false);
    cross_serve_kept(&w->cross, &w->shard);
    cross__end(w, 0, &none);
    return true;
}

bool cross_take_all(struct worker *w)
{
    if (!barrier_begin(w)) return false;
    begin_on(w, &w->shard, UINT64_MAX >> (64 - node.shards), true);
    return true;
}

void cross_leave_all(struct worker *w)
{
    assert(workers_are_paused());
    cross_end(&w->cross);
    barrier_end();
}

/* ---- one command */

static void run_one(struct worker *w, const struct request *rq, struct reply *reply)
{
    assert(w->cross.alone && !w->cross.in_tx);
    bool writes = rq->spec->flags & MAY_WRITE;
    if (writes) cross_tx_begin(&w->cross, node_txid(w));
    cross_run(&w->cross, rq, reply);
    if (writes) cross_tx_end(&w->cross);
}

void cross__reply(struct worker *w, struct conn *c, struct reply *reply, size_t start)
{
    assert(start <= reply->out->len);
    struct gate hold;
    if (unlikely(reply->errored))
        shard_count_error(&w->shard, reply->out->data + start, reply->out->len - start);
    cross__end(w, w->cross.mask, &hold);
    gate_reply(c, &hold, reply, start);
}

static void run(struct worker *w, struct conn *c, struct request *rq)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    rq->key.db = c->session.db;
    rq->access = c->session.access;
    run_one(w, rq, &reply);
    cross__reply(w, c, &reply, start);
}

void cross__dispatch(struct worker *w, struct conn *c, struct request *rq, uint64_t shards)
{
    if (c->pends_count > 0) {
        dispatch__stall(w, c, CONN_WAIT_ORDER);
        return;
    }
    const char *why;
    switch (cross__begin(w, c, shards, rq->spec->flags & MAY_WRITE, &why)) {
    case CROSS_READY:
        run(w, c, rq);
        return;
    case CROSS_REFUSED:
        dispatch__reply_error(c, why);
        return;
    case CROSS_WAITS:
        return;
    }
}
