/* Runs a worker's batch, and decides where each request runs: on this shard, on the one shard
 * that owns its keys, or on several. The command's spread (enum cmd_spread) selects the way. */
#include "node/dispatch/dispatch.h"

#include <stdio.h>

#include "node/config/config.h"
#include "node/dispatch/admit.h"
#include "node/dispatch/block.h"
#include "node/dispatch/borrow.h"
#include "node/dispatch/drop.h"
#include "node/dispatch/multishard_priv.h"
#include "shard/exec/links.h"

const struct effect_feed *dispatch_feed;

/* ---- Running a request of one of this worker's connections */

void dispatch__stall(struct worker *w, struct conn *c, uint32_t flag)
{
    assert(c->worker == w && flag != 0 && (flag & ~(uint32_t)CONN_WAITS) == 0);
    c->flags |= flag;
    c->skip_batch = w->batch_id;
}

void dispatch__take_along(struct conn *c, struct queued *q, uint32_t calls)
{
    assert_slow(calls > 0 && q[calls - 1].conn == c && q[calls - 1].end >= q->end);
    size_t end = q[calls - 1].end;
    q->end = end;
    c->commands += calls - 1;
    for (uint32_t i = 1; i < calls; i++) {
        q[i].rq.argc = 0;
        q[i].end = end;
    }
}

void dispatch__refusal_end(struct conn *c, const struct reply *reply, size_t start)
{
    assert_slow(start <= reply->out->len);
    shard_count_error(&c->worker->shard, reply->out->data + start, reply->out->len - start);
    conn_reply_end(c, reply, start);
}

void dispatch__reply_error(struct conn *c, const char *error)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    reply_error(&reply, error);
    dispatch__refusal_end(c, &reply, start);
}

void dispatch__reply_end(struct worker *w, struct conn *c, const struct reply *reply, size_t start)
{
    assert_slow(start <= reply->out->len);
    if (unlikely(reply->errored))
        shard_count_error(&w->shard, reply->out->data + start, reply->out->len - start);
    if (unlikely(w->shard.commit_lsn > c->commit_lsn)) c->commit_lsn = w->shard.commit_lsn;
    conn_reply_end(c, reply, start);
}

/* Runs a request on this worker's shard, where none of its keys is locked. */
HOT_INLINE void run_unlocked(struct worker *w, struct conn *c, struct request *rq)
{
    assert_slow(worker_is_self(w) && !w->hold.on);
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    rq->key.db = c->session.db;
    rq->access = c->session.access;
    shard_run(&w->shard, rq, &reply);
    dispatch__reply_end(w, c, &reply, start);
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
}

HOT_INLINE void run_here(struct worker *w, struct conn *c, struct request *rq)
{
    if (unlikely(!sched_is_empty(&w->shard.sched))) {
        rq->key.db = c->session.db;
        rq->access = c->session.access;
        if (wait__here(w, c, rq)) return;
    }
    run_unlocked(w, c, rq);
}

void dispatch__run_there(struct worker *w, struct conn *c, struct request *rq, uint32_t shard)
{
    assert_slow(shard != w->index);
    if (!backpressure__has(w, shard)) {
        backpressure__stall(w, c, shard);
        return;
    }
    rq->key.db = c->session.db;
    rq->access = c->session.access;
    bool alone = c->pends_count == 0 || c->pends_shard == shard;
    uint32_t pend = conn_pend(c, 1, NULL);
    if (alone) c->pends_shard = (uint8_t)shard;
    message__send_request(w, shard, rq, c, pend, 0);
}

/* Runs a request on a borrowed shard. */
HOT_INLINE void run_borrowed(struct worker *w, struct conn *c, struct request *rq, uint32_t shard)
{
    struct shard *owner = borrow__core(w, shard);
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    rq->key.db = c->session.db;
    rq->access = c->session.access;
    borrow__run(w, shard, rq, &reply);
    if (unlikely(reply.errored))
        shard_count_error(owner, reply.out->data + start, reply.out->len - start);
    borrow__reply_end(w, c, owner, &reply, start);
}

/* A command that takes this long on average is worth a wakeup. Borrowing would keep two threads
 * from their clients. */
#define SLOW_COMMAND_NS 10000u

bool dispatch__borrows(struct worker *w, const struct request *rq, uint32_t shard)
{
    uint32_t active = atomic_load_explicit(&node.active, memory_order_relaxed);
    if (active > 1 && shard < active && config.threads != THREADS_ALL) {
        const struct shard_cmd_stats *s = &w->shard.cmd_stats[rq->spec->id];
        if (clock_ticks_to_ns(s->ticks) > s->calls * SLOW_COMMAND_NS) return false;
    }
    return borrow__take(w, shard);
}

HOT_INLINE void run_on_inline(struct worker *w, struct conn *c, struct request *rq, uint32_t shard)
{
    assert_slow(rq->spec->spread != SPREAD_KEY || rq->spec->keys.first <= 0 ||
                (rq->spec->flags & CMD_MOVABLE_KEYS) ||
                shard == slot_shard(slot_of_key(rq->argv[rq->spec->keys.first]), node.shards));
    if (shard == w->index)
        run_here(w, c, rq);
    else if (dispatch__borrows(w, rq, shard))
        run_borrowed(w, c, rq, shard);
    else if (!write_batch__start(w, c, rq))
        dispatch__run_there(w, c, rq, shard);
}

static void run_on(struct worker *w, struct conn *c, struct request *rq, uint32_t shard)
{
    run_on_inline(w, c, rq, shard);
}

static bool reads_any_key(const struct request *rq)
{
    return rq->spec->any_key != NULL && rq->spec->any_key(rq->argv, rq->argc);
}

/* Finds the keys by their key specifications. Returns true, with *shard_out set, if they are all
 * on one shard. */
static bool one_shard_of_specs(struct worker *w, struct request *rq, uint32_t *shard_out)
{
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t n = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    *shard_out = w->index; /* Without keys, or with bad arguments, the command runs here. */
    if (n == 0) return true;
    rq->key = db_key(rq->key.db, rq->argv[at[0]]);
    if (reads_any_key(rq) && w->shard.count > 1) return false;
    *shard_out = slot_shard(rq->key.slot, w->shard.count);
    for (uint32_t i = 1; i < n; i++)
        if (slot_shard(slot_of_key(rq->argv[at[i]]), w->shard.count) != *shard_out) return false;
    return true;
}

static bool one_shard_of_many(struct worker *w, struct request *rq, uint32_t *shard_out)
{
    const struct cmd_spec *spec = rq->spec;
    if (unlikely(links_shards(spec, rq->argv, rq->argc, &w->args) != 0)) return false;
    /* `keys` describes all keys unless they are movable. For ZUNIONSTORE it covers only the
     * first. */
    if (spec->keys.first <= 0 || unlikely(spec->flags & CMD_MOVABLE_KEYS))
        return one_shard_of_specs(w, rq, shard_out);
    if (w->shard.count == 1) return true;
    int64_t last = spec->keys.last >= 0 ? spec->keys.last : (int64_t)rq->argc + spec->keys.last;
    if (last >= (int64_t)rq->argc) last = (int64_t)rq->argc - 1;
    for (int64_t i = spec->keys.first + spec->keys.step; i <= last; i += spec->keys.step)
        if (slot_shard(slot_of_key(rq->argv[i]), w->shard.count) != *shard_out) return false;
    return true;
}

/* Returns true, with *shard_out set, if all keys of the request are on one shard. */
HOT_INLINE bool one_shard(struct worker *w, struct request *rq, uint32_t *shard_out)
{
    const struct cmd_spec *spec = rq->spec;
    *shard_out = worker_shard_of(w, rq->key.slot);
    if (likely(spec->keys.first == spec->keys.last &&
               !(spec->flags & (CMD_MOVABLE_KEYS | CMD_LINKED))) &&
        spec->keys.first > 0)
        return true;
    return one_shard_of_many(w, rq, shard_out);
}

uint64_t dispatch__shards_of(struct worker *w, const struct request *rq)
{
    uint64_t mask = links_shards(rq->spec, rq->argv, rq->argc, &w->args);
    if (reads_any_key(rq)) return UINT64_MAX >> (64 - w->shard.count);
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t n = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    for (uint32_t i = 0; i < n; i++)
        mask |= UINT64_C(1) << slot_shard(slot_of_key(rq->argv[at[i]]), w->shard.count);
    return mask;
}

void dispatch__count_call(struct worker *w, const struct request *rq, uint64_t ticks,
                          uint64_t reply_bytes)
{
    assert_slow(worker_is_held(w));
    uint64_t ns = clock_ticks_to_ns(ticks);
    shard_count_call(&w->shard.cmd_stats[rq->spec->id], ticks, ns);
    worker_note_call(w, rq, ns, reply_bytes);
}

void dispatch__call(struct worker *w, struct conn *c, const struct request *rq, struct reply *reply)
{
    assert(worker_is_held(w) && c->worker == w);
    struct call call = {.spec = rq->spec,
                        .argv = rq->argv,
                        .argc = rq->argc,
                        .reply = reply,
                        .conn = c,
                        .db = c->session.db};
    stat_bump(&w->shard.stats.commands, 1);
    size_t start = reply->out->len;
    uint64_t ticks = clock_ticks();
    everywhere__call_begins(w);
    rq->spec->run_conn(&call);
    uint64_t spent = clock_ticks() - ticks;
    if (!everywhere__call_goes_on(w, rq, spent))
        dispatch__count_call(w, rq, spent, reply->out->len - start);
    w->shard.ticks = clock_ticks();
    if (reply->errored) stat_bump(&w->shard.cmd_stats[rq->spec->id].failed, 1);
}

static void run_conn(struct worker *w, struct conn *c, struct request *rq)
{
    /* A connection command, such as SELECT, runs only after all earlier requests are answered. */
    if (c->pends_count > 0) {
        dispatch__stall(w, c, CONN_WAIT_ORDER);
        return;
    }
    bool exec = rq->spec->run_conn == multi__exec;
    /* A slow command must not keep other shards borrowed. */
    if (!exec && !(rq->spec->flags & CMD_FAST)) borrow__give_back(w);
    if (unlikely(exec) ? !multi__prepare_exec(w, c) : backpressure__must_wait(w, c)) return;
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    dispatch__call(w, c, rq, &reply);
    assert(!w->hold.on && !w->script.has_right);
    if (reply.errored)
        shard_count_error(&w->shard, reply.out->data + start, reply.out->len - start);
    if (w->shard.waits && c->commit_lsn < shard_commit_lsn(&w->shard))
        c->commit_lsn = shard_commit_lsn(&w->shard);
    /* If the command called worker_everywhere(), it has a placeholder and wrote nothing here. */
    if (!(c->flags & CONN_CLOSING)) conn_reply_end(c, &reply, start);
}

/* If the request shares a key with one of c's transactions in flight, stalls c and returns true. */
static bool held_back(struct worker *w, struct conn *c, const struct request *rq)
{
    if (likely(c->txns == 0) || !multishard__holds_back(w, c, rq)) return false;
    dispatch__stall(w, c, CONN_WAIT_ORDER);
    return true;
}

/* ---- pipeline-order strict
 *
 * A connection's requests must take effect in order, as on a single shard. Requests for one
 * shard run there in order, and optimistic reads finish in order (gather.c). Any other request
 * waits until those before it have run.
 *
 * Requests parsed after a waiting one have to be parsed again. To limit that waste, a connection
 * that has had to wait is parsed in steps. Each step ends with the first request that will have
 * to wait if the other shards are busy. That request's data is then already in the CPU cache
 * when it is retried. */

/* Returns the one shard on which the request runs, or PENDS_MIXED. */
static uint8_t kind_of(struct worker *w, struct request *rq)
{
    uint32_t shard;
    switch (rq->spec->spread) {
    case SPREAD_CONN:
        return (uint8_t)w->index;
    case SPREAD_WAIT_READ:
    case SPREAD_JOB:
        if (block_may_wait(rq)) break;
        __attribute__((fallthrough));
    case SPREAD_KEY:
    case SPREAD_SUM:
    case SPREAD_GATHER:
    case SPREAD_ALL_OK:
    case SPREAD_ALL_NEW:
        return one_shard(w, rq, &shard) ? (uint8_t)shard : PENDS_MIXED;
    case SPREAD_WAIT:
    case SPREAD_WAIT_MOVE:
    case SPREAD_SCRIPT:
    case SPREAD_EVERY_SUM:
    case SPREAD_EVERY_CONCAT:
    case SPREAD_EVERY_OK:
    case SPREAD_CURSOR:
    case SPREAD_FIRST:
    case SPREAD_ANY:
        break;
    }
    return PENDS_MIXED;
}

static uint8_t kind_of_pends(const struct conn *c)
{
    assert_slow(c->unran <= c->pends_count && c->gathers_count <= c->pends_count);
    return c->pends_count == c->gathers_count ? PENDS_GATHERS : c->pends_shard;
}

/* True if the request may be in flight together with requests of that enum pends_kind. */
static bool may_join(struct worker *w, struct request *rq, uint8_t kind)
{
    if (kind == PENDS_GATHERS) return gather__may(rq);
    if (kind == PENDS_TOGETHER) return write_batch__may(w, rq);
    return kind != PENDS_MIXED && kind == kind_of(w, rq);
}

COLD static bool waits_for_order(struct worker *w, struct conn *c, struct request *rq)
{
    if (!config.strict_order || w->shard.count == 1 || may_join(w, rq, kind_of_pends(c)))
        return false;
    c->steps = c->waits_runs = true;
    dispatch__stall(w, c, CONN_WAIT_ORDER);
    return true;
}

void dispatch_begin_step(struct conn *c)
{
    c->steps = config.strict_order;
    c->step_kind = c->unran == 0 ? PENDS_NONE : kind_of_pends(c);
}

__attribute__((noinline)) bool dispatch_ends_step(struct worker *w, struct conn *c,
                                                  struct request *rq)
{
    if (rq->spec == NULL) return false;
    if (c->step_kind != PENDS_NONE) {
        /* If the request cannot be in flight with the earlier ones, the step ends. Running the
         * request will show whether it has to wait. */
        c->steps = may_join(w, rq, c->step_kind);
        return !c->steps;
    }
    uint8_t kind = kind_of(w, rq);
    /* A request on this shard finishes before the next one starts, so it leaves step_kind
     * unchanged. */
    if (kind != w->index)
        c->step_kind = gather__may(rq)           ? PENDS_GATHERS
                       : write_batch__may(w, rq) ? PENDS_TOGETHER
                                                 : kind;
    return false;
}

/* Runs a single-key read that cannot be answered at once as an optimistic read, so that the
 * reads after it need not wait. Returns true if it did. */
static bool glances(struct worker *w, struct conn *c, struct request *rq, uint32_t shard)
{
    if (!config.strict_order || !gather__may(rq)) return false;
    if (c->gathers_count == 0 && (shard == w->index || dispatch__borrows(w, rq, shard)))
        return false;
    return gather__glance(w, c, rq);
}

void dispatch_everywhere(struct worker *w, struct conn *c, struct request *rq)
{
    if (!split__everywhere(w, c, rq)) run_here(w, c, rq);
}

HOT_INLINE void place_by_keys(struct worker *w, struct conn *c, struct request *rq)
{
    uint32_t shard;
    if (unlikely(!one_shard(w, rq, &shard))) {
        if (!held_back(w, c, rq)) cross__dispatch(w, c, rq, dispatch__shards_of(w, rq));
        return;
    }
    if (unlikely(shard != w->index || c->pends_count > 0) && glances(w, c, rq, shard)) return;
    if (!held_back(w, c, rq)) run_on_inline(w, c, rq, shard);
}

static void place(struct worker *w, struct conn *c, struct request *rq)
{
    assert_slow(!(c->flags & CONN_WAIT_KEYS));
    uint32_t shard;
    if (unlikely(c->unran > 0) && waits_for_order(w, c, rq)) return;
    switch (rq->spec->spread) {
    case SPREAD_CONN:
        run_conn(w, c, rq);
        return;
    case SPREAD_WAIT_READ:
    case SPREAD_JOB:
        if (block_may_wait(rq) && !((rq->spec->flags & CMD_SELDOM_JOB) && (c->flags & CONN_TXN))) {
            block__place(w, c, rq);
            return;
        }
        __attribute__((fallthrough));
    case SPREAD_KEY:
        place_by_keys(w, c, rq);
        return;
    case SPREAD_SCRIPT:
        if (!held_back(w, c, rq)) script__place(w, c, rq);
        return;
    case SPREAD_WAIT:
    case SPREAD_WAIT_MOVE:
        block__place(w, c, rq);
        return;
    case SPREAD_SUM:
    case SPREAD_GATHER:
    case SPREAD_ALL_OK:
    case SPREAD_ALL_NEW:
        if (!split__keys(w, c, rq, &shard) && !held_back(w, c, rq)) run_on(w, c, rq, shard);
        return;
    case SPREAD_EVERY_SUM:
    case SPREAD_EVERY_CONCAT:
    case SPREAD_EVERY_OK:
        if (admit_passes(ADMIT_SLICES, c, rq) && !drop_in_slices(w, c, rq))
            dispatch_everywhere(w, c, rq);
        return;
    case SPREAD_CURSOR:
        if (held_back(w, c, rq)) return;
        if (w->shard.count == 1)
            run_here(w, c, rq);
        else
            scan__start(w, c, rq);
        return;
    case SPREAD_FIRST:
        if (!held_back(w, c, rq)) run_on(w, c, rq, 0);
        return;
    case SPREAD_ANY: /* It deletes the expired keys that it meets, which key locks would forbid. */
        if (w->shard.count == 1)
            run_here(w, c, rq);
        else
            cross__dispatch(w, c, rq, shards_all());
        return;
    }
}

/* Handles a request inside MULTI or TXN. */
static void run_in_multi(struct worker *w, struct queued *q)
{
    struct conn *c = q->conn;
    const struct cmd_spec *spec = q->rq.spec;
    assert_slow(!(c->flags & CONN_MULTI) != !(c->flags & CONN_TXN));
    if (backpressure__behind(w) && spec != NULL && spec->run_conn == multi__exec &&
        (c->flags & CONN_MULTI) && multi__writes(c)) {
        backpressure__stall(w, c, ROOM_LOG);
        return;
    }
    c->commands++;
    w->running = c;
    /* An earlier EXEC may have set this after its own turn, while it waited for a query. */
    c->flags &= ~(uint32_t)CONN_RAN;
    if (spec != NULL) c->last_spec = spec;
    if (c->flags & CONN_TXN) {
        if (admit_passes(ADMIT_TXN, c, &q->rq)) place(w, c, &q->rq);
    } else if (!admit__request(w, c, &q->rq)) {
        /* A stalled request was not refused. It is parsed again later. */
        if (c->skip_batch != w->batch_id) multi__abort(c);
    } else if (spec->flags & CMD_AT_ONCE)
        place(w, c, &q->rq);
    else
        multi__queue(c, &q->rq);
    if (c->skip_batch == w->batch_id && !(c->flags & CONN_RAN)) {
        c->commands--;
        return;
    }
    c->consumed = q->end;
}

/* Handles protocol errors and output over its allowance. Returns true if the request must not
 * run now. */
HOT_INLINE bool may_not_run(struct worker *w, struct queued *q)
{
    struct conn *c = q->conn;
    if (unlikely(q->bad != NULL)) {
        char text[256];
        (void)snprintf(text, sizeof text, "ERR %s", q->bad);
        dispatch__reply_error(c, text);
        conn_close_after_reply(c);
        return true;
    }
    /* Small requests can have huge replies. Of 512 GETs of a megabyte each, one runs per
     * iteration. */
    if (unlikely(conn_output_bytes(c) > c->output_fits)) {
        if (conn__look_at_memory(c))
            /* Serve other clients first, and continue in the next iteration. */
            c->skip_batch = w->batch_id;
        else
            dispatch__stall(w, c, CONN_WAIT_OUTPUT);
        return true;
    }
    return false;
}

/* With one of these flags, a connection's remaining requests in the batch are skipped. */
#define CONN_STOPS (CONN_CLOSING | CONN_CLOSE_AFTER_REPLY | CONN_WAIT_KEYS | CONN_WAIT_ORDER)

__attribute__((noinline)) static void run_queued_conn(struct worker *w, struct queued *q)
{
    struct conn *c = q->conn;
    if (unlikely((c->flags & (CONN_STOPS | CONN_MULTI | CONN_TXN)) ||
                 c->skip_batch == w->batch_id)) {
        if ((c->flags & CONN_STOPS) || c->skip_batch == w->batch_id) {
            /* The connection's wait may end before the batch does, but its later requests must
             * still be skipped. */
            c->skip_batch = w->batch_id;
            return;
        }
        if (q->rq.argc > 0) {
            if (!may_not_run(w, q)) run_in_multi(w, q);
            return;
        }
    }
    if (unlikely(may_not_run(w, q))) return;
    if (q->rq.argc > 0 && q->rq.spec != NULL && (q->rq.spec->flags & MAY_WRITE) &&
        unlikely(backpressure__behind(w))) {
        backpressure__stall(w, c, ROOM_LOG);
        return;
    }
    if (likely(q->rq.argc > 0)) {
        c->commands++;
        w->running = c;
        if (q->rq.spec != NULL) c->last_spec = q->rq.spec;
        if (likely(admit__request(w, c, &q->rq))) {
            if (likely(q->rq.spec->spread == SPREAD_KEY && c->unran == 0))
                place_by_keys(w, c, &q->rq); /* A shortcut that saves the call of place(). */
            else
                place(w, c, &q->rq);
        }
        /* Stalled: the request is parsed again later. */
        if (unlikely(c->skip_batch == w->batch_id)) {
            c->commands--;
            return;
        }
    }
    assert_slow(c->consumed <= q->end);
    c->consumed = q->end;
}

/* ---- The short path. Most requests have one key, and nothing stands in their way. For them,
 * all the decisions of run_queued_conn() come down to one test and the choice of a shard. */

HOT_INLINE bool is_unhindered(const struct worker *w, const struct conn *c,
                              const struct request *rq)
{
    const uint32_t special = CONN_STOPS | CONN_MULTI | CONN_TXN | CONN_INSPECTED | CONN_OFFLOADS;
    return admit__is_open(w, c) && ((c->flags & special) | c->pends_count | c->txns) == 0 &&
           rq->spec != NULL && spec_is_simple(rq->spec, rq->argc) && c->skip_batch != w->batch_id &&
           conn_output_bytes(c) <= c->output_fits && sched_is_empty(&w->shard.sched) &&
           !((rq->spec->flags & MAY_WRITE) && backpressure__behind(w));
}

/* Returns false, with nothing done, if the key's shard is another's and cannot be borrowed. */
HOT_INLINE bool run_unhindered(struct worker *w, struct conn *c, struct queued *q)
{
    uint32_t shard = worker_shard_of(w, q->rq.key.slot);
    assert_slow(q->bad == NULL && c->unran == 0 && c->consumed <= q->end);
    if (unlikely(shard != w->index) && !dispatch__borrows(w, &q->rq, shard)) return false;
    c->commands++;
    c->last_spec = q->rq.spec;
    w->running = c;
    if (likely(shard == w->index))
        run_unlocked(w, c, &q->rq);
    else
        run_borrowed(w, c, &q->rq, shard);
    c->consumed = q->end;
    return true;
}

/* ---- Running requests from other workers */

void dispatch__run_peer(struct worker *w, struct queued *q)
{
    assert_slow(worker_is_held(w) && q->conn == NULL && w->part_reply.len == 0);
    struct reply reply = {.out = &w->part_reply, .proto = q->proto};
    worker_runs_for(w, asker_of(q));
    if (unlikely(q->rq.spec->spread == SPREAD_SCRIPT))
        script__run_peer(w, &q->rq, &reply);
    else
        shard_run(&w->shard, &q->rq, &reply);
    worker_runs_for_nobody(w);
    if (unlikely(reply.errored))
        shard_count_error(&w->shard, w->part_reply.data, w->part_reply.len);
    answer__send(w, q, &w->part_reply);
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
    if (unlikely(q->block != NULL)) {
        mem_free(MEM_REPLY, q->block, q->block_bytes);
        answer__took_block(w, q);
    }
}

/* True if a peer's write should be sent back because the WAL has fallen behind within this
 * batch. Short requests such as COPY or scripts may log much. Each connection's first request
 * still runs, so that a pipeline of such writes cannot starve other clients. */
static bool outruns_log(const struct worker *w, const struct queued *q)
{
    if (likely(!w->shard.awaits_commit) || !(q->rq.spec->flags & MAY_WRITE) || q == w->batch)
        return false;
    return q[-1].conn == NULL && q[-1].conn_id == q->conn_id && journal_behind(w->shard.journal);
}

__attribute__((noinline)) static void run_queued_peer(struct worker *w, struct queued *q)
{
    assert_slow(q->from != w->index);
    if (q->rq.argc == 0) {
        multishard__arrive(w, q);
        return;
    }
    if (q->known.hashes != NULL) {
        gather__serve(w, q);
        return;
    }
    if (unlikely(w->peers[q->from].over > 0) && answer__gave_back(w, q)) return;
    if (unlikely(outruns_log(w, q))) {
        answer__give_back_round(w, q);
        return;
    }
    if (unlikely(!sched_is_empty(&w->shard.sched)) && wait__peer(w, q)) return;
    dispatch__run_peer(w, q);
}

/* The whole short path is inlined here, up to the command's own function. */
__attribute__((flatten)) static void run_group(struct worker *w, struct queued *q, uint32_t n)
{
    for (const struct queued *end = q + n; q < end; q++) {
        if (unlikely(w->shard.ticks > w->due_ticks)) worker_see_to_due(w);
        if (hold_is_wanted(w)) {
            w->in_turn = NULL;
            hold_yield(w);
        }
        struct conn *c = q->conn;
        w->in_turn = c;
        if (unlikely(c == NULL))
            run_queued_peer(w, q);
        else if (unlikely(!is_unhindered(w, c, &q->rq) || !run_unhindered(w, c, q)))
            run_queued_conn(w, q);
    }
}

void dispatch_run(struct worker *w)
{
    assert_slow(worker_is_self(w) && w->batch_count <= BATCH_MAX);
    for (uint32_t at = 0; at < w->batch_count; at += PREFETCH_GROUP) {
        uint32_t n = w->batch_count - at < PREFETCH_GROUP ? w->batch_count - at : PREFETCH_GROUP;
        if (n > 1) prefetch__group(w, w->batch + at, n);
        run_group(w, w->batch + at, n);
    }
    /* The connection may be freed by the next iteration. Code outside a batch sets `running`
     * itself. */
    w->running = w->in_turn = NULL;
    borrow__give_back(w);
    assert_slow(!w->hold.on && !w->script.widened);
}
