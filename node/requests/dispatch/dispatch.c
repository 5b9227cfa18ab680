/* Runs a worker's batch, and decides where each request runs: on this shard, on the one shard
 * that owns its keys, or on several. The command's spread (enum cmd_spread) selects the way. */
#include "node/requests/dispatch/dispatch.h"
#include "node/requests/dispatch/ask_held.h"

#include <stdio.h>

#include "node/core/cluster_hooks.h"
#include "node/core/memory_wait.h"
#include "node/core/oversized.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/admit.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/claims.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "node/requests/dispatch/recess.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/veto.h"
#include "shard/base/planted.h"
#include "shard/exec/links.h"
#include "shard/exec/meter.h"
#include "shard/exec/shapes.h"

const struct effect_feed *dispatch_feed;
struct receipt_hooks receipt_hooks;

/* ---- Running a request of one of this worker's connections */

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

void dispatch__reply_end(struct conn *c, const struct shard *s, const struct reply *reply,
                         size_t start)
{
    assert_slow(start <= reply->out->len);
    if (unlikely(reply->errored))
        shard_count_error(&c->worker->shard, reply->out->data + start, reply->out->len - start);
    uint64_t lsn = commit_wait_of_reply(s, s->commit_lsn, reply->out, start);
    if (unlikely(lsn != 0)) commit_wait_begin(c, commit_wait_from(c, reply, start), s->index, lsn);
    conn_reply_end(c, reply, start);
}

void dispatch_conn_closes(struct conn *c)
{
    assert_slow(worker_is_held(c->worker) && c->worker->returned >= c->returned_count);
    commit_wait_forget(c);
    backpressure__leave(c);
    for (uint32_t i = 0; i < c->pends_count; i++) {
        struct pend *p = conn_pend_at(c, c->pends_head + i);
        if (p->join != NULL) multi__join_drop(p->join);
        if (p->returned != NULL) answer__drop_returned(p->returned);
    }
    c->worker->returned -= c->returned_count;
    c->returned_count = 0;
}

HOT_INLINE void run_and_reply(struct conn *c, const struct request *rq, struct shard *s,
                              bool may_be_forwarded)
{
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    shard_run(s, rq, &reply);
    if (may_be_forwarded)
        receipt_issue(receipt_ticket(c, rq->spec->flags), shard_bit(s->index), reply.out, start);
    dispatch__reply_end(c, s, &reply, start);
    if (shard_has_ready(s)) shard_serve_waiters(s);
}

/* Runs a request on this worker's shard or on a borrowed one. None of its keys is locked. */
HOT_INLINE void run_in_place(struct worker *w, struct conn *c, const struct request *rq,
                             struct worker *owner, bool may_be_forwarded)
{
    assert_slow(worker_is_self(w) && worker_is_held(owner) && !w->hold.on);
    if (likely(owner == w)) {
        run_and_reply(c, rq, &w->shard, may_be_forwarded);
        return;
    }
    struct slab *own = borrow__enter(w, owner);
    run_and_reply(c, rq, &owner->shard, may_be_forwarded);
    borrow__leave(w, owner, own);
    if (unlikely(owner->shard.awaits_commit)) borrow__keep(w);
}

/* ---- Choosing between taking a shard's token and sending it a message */

/* A command that takes this long on average is sent to its shard's own thread, despite the cost of
 * a wakeup. Running it on a borrowed shard would stall the clients of both threads. */
#define SLOW_COMMAND_NS 10000u

static bool is_left_to_owner(const struct worker *w, const struct request *rq, uint32_t shard)
{
    uint32_t active = atomic_load_explicit(&node.active, memory_order_relaxed);
    const struct shard_cmd_stats *s = &w->shard.cmd_stats[rq->spec->id];
    return active > 1 && shard < active && config.threads != THREADS_ALL &&
           clock_ticks_to_ns(s->ticks) > s->calls * SLOW_COMMAND_NS;
}

bool dispatch__borrows(struct worker *w, const struct request *rq, uint32_t shard)
{
    return !is_left_to_owner(w, rq, shard) && borrow__take(w, shard);
}

/* q is a request for `shard`. If a later request of q's connection would have to wait for q's
 * answer, returns the shards of all remaining requests in the batch. Otherwise it returns 0. */
static uint64_t shards_of_pipelines(const struct worker *w, const struct queued *q, uint32_t shard)
{
    const struct conn *c = q->conn;
    uint64_t shards = shard_bit(shard);
    bool is_followed = false;
    while (++q < w->batch + w->batch_count && (is_followed || q->conn == c)) {
        bool has_key = q->conn != NULL && q->rq.spec != NULL && request_has_key(&q->rq);
        uint32_t other = worker_shard_of(w, q->rq.key.slot);
        is_followed |= !has_key || other != shard;
        if (has_key) shards |= shard_bit(other);
    }
    return is_followed ? shards : 0;
}

/* Under `pipeline-order strict` a pipeline would need a round trip at every change of shard.
 * Instead, the worker takes the shards once, for the rest of the batch. */
bool dispatch__takes(struct worker *w, struct conn *c, struct request *rq, uint32_t shard)
{
    assert_slow(shard != w->index && !w->hold.on);
    if (c->pends_count == 0 && (w->borrowed >> shard & 1)) return true;
    if (dispatch__borrows(w, rq, shard)) return true;
    if (!config.strict_order || planted(ORDER_IGNORED) || c->pends_count > 0 || node_loading() ||
        is_left_to_owner(w, rq, shard))
        return false;
    uint64_t shards = shards_of_pipelines(w, container_of(rq, struct queued, rq), shard);
    if (shards == 0 || hold_is_stalled(w, shard) || hold_begin_soon(w, shards) != HOLD_TAKEN)
        return false;
    hold_end(w);
    return w->borrowed >> shard & 1;
}

static void run_on(struct worker *w, struct conn *c, struct request *rq, uint32_t shard)
{
    assert_slow(shard < node.shards && c->worker == w);
    struct worker *owner = node.workers[shard];
    bool is_here = owner == w || dispatch__takes(w, c, rq, shard);
    if (unlikely(c->flags & CONN_CLOSING)) return;
    if (!is_here)
        message__send_request(c, rq, shard);
    else if (!claims_may_hold(&owner->shard, rq) || !locks__postpone(c, locks__met(w, rq)))
        run_in_place(w, c, rq, owner, true);
}

/* ---- Finding the shards of a request */

static bool reads_any_key(const struct request *rq)
{
    return rq->spec->any_key != NULL && rq->spec->any_key(rq->argv, rq->argc);
}

/* True if spec->keys describes all keys of the command. It does not with CMD_MOVABLE_KEYS: for
 * ZUNIONSTORE it covers only the first key. */
static bool has_key_range(const struct cmd_spec *spec)
{
    return spec->keys.first > 0 && likely(!(spec->flags & CMD_MOVABLE_KEYS));
}

uint64_t dispatch__shards_of(struct worker *w, const struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    uint64_t all = shards_all(), mask = links_shards(spec, rq->argv, rq->argc, &w->args);
    if (all == 1 || reads_any_key(rq)) return all;
    if (has_key_range(spec)) {
        int64_t last = spec->keys.last >= 0 ? spec->keys.last : (int64_t)rq->argc + spec->keys.last;
        for (int64_t i = spec->keys.first; i <= last && i < rq->argc && mask != all;
             i += spec->keys.step)
            mask |= shard_bit(worker_shard_of(w, slot_of_key(rq->argv[i])));
        return mask;
    }
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t n = spec_key_positions(spec, rq->argv, rq->argc, at);
    for (uint32_t i = 0; i < n && mask != all; i++)
        mask |= shard_bit(worker_shard_of(w, slot_of_key(rq->argv[at[i]])));
    return mask;
}

/* Returns the shards of a request that is routed by its keys, and fills in rq->key for its first
 * key. */
static uint64_t shards_by_keys(struct worker *w, struct request *rq)
{
    const struct cmd_spec *spec = rq->spec;
    if (!has_key_range(spec)) {
        uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
        /* Without keys, or with bad arguments, the command runs here. */
        if (spec_key_positions(spec, rq->argv, rq->argc, at) == 0) return shard_bit(w->index);
        rq->key = db_key(rq->key.db, rq->argv[at[0]]);
    } else if (spec->keys.first == spec->keys.last && !(spec->flags & CMD_LINKED)) {
        return shard_bit(worker_shard_of(w, rq->key.slot));
    }
    return dispatch__shards_of(w, rq) | shard_bit(worker_shard_of(w, rq->key.slot));
}

/* ---- Connection commands */

void dispatch__count_call(struct worker *w, const struct request *rq, uint64_t ticks,
                          uint64_t reply_bytes, bool failed)
{
    assert_slow(worker_is_held(w));
    uint64_t ns = clock_ticks_to_ns(ticks);
    shard_count_call(&w->shard.cmd_stats[rq->spec->id], ticks, ns);
    worker_note_call(w, rq, ns, reply_bytes);
    if (rq->spec->preset == PRESET_SEARCH && !(rq->spec->flags & CMD_SKIP_SLOWLOG))
        shapes_note_query(rq->spec, rq->argv, rq->argc, ns, failed);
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
        dispatch__count_call(w, rq, spent, reply->out->len - start, reply->errored);
    w->shard.ticks = clock_ticks();
    if (reply->errored) stat_bump(&w->shard.cmd_stats[rq->spec->id].failed, 1);
}

/* True if a connection command need not wait for the shard's stuck WAL. Most show no keys, such as
 * PING and INFO. But the reply to another node's @ command may confirm an earlier write. */
COLD static bool passes_stuck_wal(const struct conn *c, const struct request *rq, bool has_replied)
{
    if (rq->spec->flags & CMD_READONLY) return shard_reads_past_wal(&c->worker->shard);
    if (bytes_begins(rq->argv[0], "@")) return !has_replied && c->pends_count == 0;
    return !(rq->spec->flags & CMD_WRITE) &&
           !(rq->spec->traits & (TRAIT_COUNTS_SLOT | TRAIT_SCANS_SLOT));
}

static void run_conn(struct worker *w, struct conn *c, struct request *rq)
{
    assert_slow(c->pends_count == 0 || (rq->spec->traits & TRAIT_BEGINS_MULTI) ||
                one_address.may_publish(c, rq));
    bool exec = rq->spec->run_conn == multi__exec;
    uint32_t full = backpressure__any_full(w);
    if (unlikely(full != SHARDS_MAX)) {
        backpressure__postpone(c, WAIT_MAILBOX, full);
        return;
    }
    /* A slow command must not keep other shards borrowed. */
    if (!exec && !(rq->spec->flags & CMD_FAST)) borrow__give_back(w);
    if (exec && !multi__prepare_exec(c, rq)) return;
    if (rq->spec->run_conn == watch__run && !watch__prepare(c, rq)) return;
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    dispatch__call(w, c, rq, &reply);
    assert(!w->hold.on && !w->script.has_right);
    if (c->flags & CONN_CLOSING) return;
    /* If the command called worker_everywhere(), its reply comes later through a placeholder, and
     * nothing was written here. */
    w->shard.commit_lsn = shard_commit_lsn(&w->shard);
    if (unlikely(w->refuses || w->shard.wal_failed) && !exec && shard_wal_is_stuck(&w->shard) &&
        passes_stuck_wal(c, rq, reply.out->len > start))
        w->shard.commit_lsn = 0;
    dispatch__reply_end(c, &w->shard, &reply, start);
    if (c->pends_count > 0 && !exec) everywhere__begin_for(w, c);
}

/* ---- Choosing where a request runs
 *
 * Under `pipeline-order strict`, a connection's requests take effect in order, as on a single
 * shard. Consecutive requests for one shard run there in order. Any other request waits until all
 * before it are answered. */

static void place_on(struct worker *w, struct conn *c, struct request *rq, uint64_t shards)
{
    assert_slow(shards != 0);
    uint32_t shard = (uint32_t)__builtin_ctzll(shards);
    if ((shards & (shards - 1)) != 0)
        cross__dispatch(w, c, rq, shards);
    else if (c->pends_count > 0 && c->pends_shard != shard && config.strict_order &&
             node.shards > 1 && !planted(ORDER_IGNORED))
        conn_postpone(c, WAIT_ORDER);
    else
        run_on(w, c, rq, shard);
}

bool dispatch_slice(struct conn *c, const struct request *rq, const struct cmd_spec *slice)
{
    assert_slow(spread_is_everywhere(slice));
    struct request instead = *rq;
    uint8_t reply_mode = c->session.reply_mode;
    instead.spec = slice;
    c->session.reply_mode = REPLY_OFF;
    cross__dispatch(c->worker, c, &instead, shards_all());
    c->session.reply_mode = reply_mode;
    return !conn_is_postponed(c) && !(c->flags & CONN_CLOSING);
}

static bool may_block(const struct conn *c, const struct request *rq)
{
    enum cmd_spread spread = rq->spec->spread;
    if (spread != SPREAD_WAIT_READ && spread != SPREAD_JOB)
        return spread == SPREAD_WAIT || spread == SPREAD_WAIT_MOVE;
    return block_may_wait(rq) && !((rq->spec->flags & CMD_SELDOM_JOB) && (c->flags & CONN_TXN));
}

/* MULTI need not wait for forwarded requests, so that its EXEC can follow them at once. */
static bool may_begin_multi(const struct conn *c, const struct request *rq)
{
    return (rq->spec->traits & TRAIT_BEGINS_MULTI) && conn_traits(c).runs_elsewhere;
}

static void place(struct worker *w, struct conn *c, struct request *rq)
{
    assert_slow(!conn_is_postponed(c) && !w->hold.on);
    enum cmd_spread spread = rq->spec->spread;
    bool blocks = may_block(c, rq);
    rq->key.db = c->session.db;
    rq->access = c->session.access;
    /* A connection command, such as SELECT, or a blocking one runs after all earlier replies. */
    if (c->pends_count > 0 && (spread == SPREAD_CONN || blocks) && !may_begin_multi(c, rq) &&
        !one_address.may_publish(c, rq))
        conn_postpone(c, WAIT_ORDER);
    else if (spread == SPREAD_CONN)
        run_conn(w, c, rq);
    else if (blocks)
        block__place(w, c, rq);
    else if (spread == SPREAD_SCRIPT)
        script__place(w, c, rq);
    else if (spread == SPREAD_CURSOR)
        place_on(w, c, rq, spread__scan_shards(rq, !(rq->access & ACCESS_SCOPED)));
    else if (spread == SPREAD_FIRST)
        place_on(w, c, rq, shard_bit(0));
    else if (!spread_is_everywhere(rq->spec))
        place_on(w, c, rq, shards_by_keys(w, rq));
    else if (admit_at(ADMIT_SLICES, c, rq) == ADMISSION_RUN && !ask__runs_in_slices(c, rq))
        place_on(w, c, rq, shards_all());
}

/* A refused TXN DO must keep the COMMIT behind it from applying the rest. */
COLD static void note_refused_step(struct conn *c, const struct cmd_spec *spec)
{
    if (spec == NULL || !spec->secrets.command || !(spec->acl & ACL_TRANSACTION) ||
        (c->flags & (CONN_TXN | CONN_CLOSING)))
        return;
    FOR_MODULES(p, conn_refused)
    p->conn_refused(c, spec);
}

static void admit_and_place(struct worker *w, struct conn *c, struct request *rq)
{
    assert_slow(c->waits == 0 && !((c->flags & CONN_MULTI) && (c->flags & CONN_TXN)));
    if (rq->spec != NULL && unlikely(rq->spec->traits & TRAIT_RUNS_MULTI) && rq->argc > 1 &&
        !multi__take_conditions(c, rq))
        return;
    enum admission outcome =
        unlikely(c->flags & CONN_TXN) ? admit_at(ADMIT_TXN, c, rq) : admit__request(w, c, rq);
    bool in_multi = c->flags & CONN_MULTI;
    if (outcome == ADMISSION_RUN && (!in_multi || (rq->spec->flags & CMD_AT_ONCE)))
        place(w, c, rq);
    else if (outcome == ADMISSION_RUN)
        multi__queue(c, rq);
    else if (outcome != ADMISSION_WAIT && in_multi)
        multi__abort(c);
    else if (outcome == ADMISSION_REFUSED)
        note_refused_step(c, rq->spec);
}

#define TXN_COPIES 3u   /* The value, its effect, and the command. */
#define QUERY_COPIES 8u /* It is parsed, encoded, sent to the shards, and kept for the slow log. */

/* Returns how often the request's arguments may be copied in ways that cannot fail. Other data commands
 * and MULTI can be refused their copies, and a peer's own node has admitted its request. */
static size_t copies_of(const struct conn *c, const struct cmd_spec *spec)
{
    if (spec == NULL || (c->flags & (CONN_MULTI | CONN_PEER))) return 0;
    if (ask_is_query(spec)) return QUERY_COPIES;
    if ((c->flags & CONN_TXN) && (spec->flags & MAY_WRITE)) return TXN_COPIES;
    return spec->spread == SPREAD_CONN;
}

/* There was room for a copy when the request began to arrive, but others may have taken it since. */
COLD static void admit_large(struct worker *w, struct conn *c, struct request *rq)
{
    size_t bytes = copies_of(c, rq->spec) * rq->wire_bytes;
    if (!veto_keep_room(bytes)) {
        FOR_MODULES(p, conn_refused)
        p->conn_refused(c, rq->spec);
        dispatch__reply_error(c, ERR_REQUEST_TOO_LARGE);
        return;
    }
    admit_and_place(w, c, rq);
    veto_drop_room(bytes);
}

/* True if the request may write now. Inside MULTI only EXEC does, and a TXN checks for itself. */
static bool may_write(const struct conn *c, const struct cmd_spec *spec)
{
    if (c->flags & CONN_MULTI) return spec->run_conn == multi__exec && multi__writes(c);
    return (spec->flags & MAY_WRITE) && !(c->flags & CONN_TXN);
}

/* Handles protocol errors and output over its allowance. Returns true if the request must not
 * run now. */
HOT_INLINE bool may_not_run(struct queued *q)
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
        /* If there is memory for more output, c waits only until other clients have been served. */
        conn_postpone(c, conn__look_at_memory(c) ? WAIT_TURN : WAIT_OUTPUT);
        return true;
    }
    return false;
}

/* True for the requests that wait while their account is full. Those that manage a connection or the node do
 * not, nor those that free more than they take: a plain write its input, and DEL and its like their keys. */
static bool may_take_memory(const struct cmd_spec *spec)
{
    if (spec->run == NULL) return ask_is_query(spec) || spec->run_conn == multi__exec;
    if (spec->flags & CMD_SHRINKS) return !(spec->flags & CMD_NO_VALUE) && spec_key_specs(spec) > 0;
    return (spec->flags & (CMD_DENYOOM | CMD_BLOCKING)) != CMD_DENYOOM ||
           spec->spread == SPREAD_JOB;
}

static bool waits_for_memory(struct conn *c, const struct cmd_spec *spec)
{
    if (likely(!account_is_full(c->unread.tenant, 0) &&
               c->module[CONN_MODULE(memory_wait)] == NULL))
        return false;
    bool is_queued = (c->flags & CONN_MULTI) && !(spec->flags & CMD_AT_ONCE);
    return (is_queued || may_take_memory(spec)) && !memory_wait_admits(c, 0);
}

/* With one of these flags, a connection's remaining requests in the batch are skipped. */
#define CONN_STOPS (CONN_CLOSING | CONN_CLOSE_AFTER_REPLY)

static bool is_passed_over(const struct queued *q)
{
    struct conn *c = q->conn;
    const struct cmd_spec *spec = q->rq.spec;
    if ((c->flags & CONN_STOPS) || c->waits != 0) {
        /* Skip c's remaining requests in this batch, even if its wait ends before the batch
         * does. */
        conn_postpone(c, WAIT_TURN);
        return true;
    }
    /* A client that is gone has no use for a read. A peer's requests are numbered, so it skips none. */
    if (spec == NULL || (spec->flags & (CMD_READONLY | CMD_BLOCKING)) != CMD_READONLY ||
        (c->flags & (CONN_MULTI | CONN_TXN | CONN_PEER)))
        return false;
    c->consumed = q->end;
    return true;
}

__attribute__((noinline)) static void run_queued_conn(struct worker *w, struct queued *q)
{
    struct conn *c = q->conn;
    const struct cmd_spec *spec = q->rq.spec;
    if (unlikely((c->flags & (CONN_STOPS | CONN_GONE)) || c->waits != 0) && is_passed_over(q))
        return;
    if (unlikely(may_not_run(q))) return;
    if (spec != NULL && unlikely(backpressure__behind(w)) && may_write(c, spec)) {
        backpressure__postpone(c, WAIT_LOG, 0);
        return;
    }
    if (spec != NULL && unlikely(waits_for_memory(c, spec))) {
        conn_postpone(c, WAIT_TURN);
        return;
    }
    if (likely(q->rq.argc > 0)) {
        c->commands++;
        w->running = c;
        if (spec != NULL) c->last_spec = spec;
        uint64_t before = account_enter(c->unread.tenant);
        if (likely(q->rq.wire_bytes < FREE_REQUEST_BYTES))
            admit_and_place(w, c, &q->rq);
        else
            admit_large(w, c, &q->rq);
        (void)account_enter(before);
        if (unlikely(conn_is_postponed(c))) {
            c->commands--;
            return;
        }
    }
    assert_slow(c->consumed <= q->end);
    c->consumed = q->end;
}

/* ---- The fast path. Most requests have one key and need not wait for anything. For them, all the
 * decisions of run_queued_conn() reduce to one test and the choice of a shard. */

#define CONN_SPECIAL (CONN_STOPS | CONN_GONE | CONN_MULTI | CONN_TXN | CONN_OFFLOADS | CONN_PEER)

HOT_INLINE bool need_not_wait(const struct worker *w, const struct conn *c,
                              const struct request *rq, uint32_t special)
{
    uint32_t is_full = atomic_load_explicit(&account_all_are_full, memory_order_relaxed);
    return ((c->flags & special) | c->pends_count | c->waits | is_full) == 0 && rq->spec != NULL &&
           spec_is_simple(rq->spec, rq->argc) && conn_output_bytes(c) <= c->output_fits &&
           !((rq->spec->flags & MAY_WRITE) && backpressure__behind(w));
}

/* Returns the worker of the key's shard, or NULL if that shard has key locks or cannot be borrowed. */
HOT_INLINE struct worker *free_owner(struct worker *w, const struct request *rq)
{
    uint32_t shard = worker_shard_of(w, rq->key.slot);
    struct worker *owner = w;
    if (shard != w->index) {
        if (!(w->borrowed >> shard & 1) && !dispatch__borrows(w, rq, shard)) return NULL;
        owner = w->peers[shard].worker;
    }
    return key_locks_any(&owner->shard.locks) ? NULL : owner;
}

HOT_INLINE void begin_request(struct worker *w, struct conn *c, struct queued *q)
{
    assert_slow(q->bad == NULL && c->consumed <= q->end);
    c->commands++;
    c->last_spec = q->rq.spec;
    w->running = c;
    q->rq.key.db = c->session.db;
    q->rq.access = c->session.access;
}

/* These two return false, with nothing done, if the request must go through run_queued_conn(). */
HOT_INLINE bool run_unhindered(struct worker *w, struct conn *c, struct queued *q)
{
    if (unlikely(!admit__is_open(w, c) ||
                 !need_not_wait(w, c, &q->rq, CONN_SPECIAL | CONN_INSPECTED)))
        return false;
    struct worker *owner = free_owner(w, &q->rq);
    if (unlikely(owner == NULL)) return false;
    begin_request(w, c, q);
    run_in_place(w, c, &q->rq, owner, false);
    c->consumed = q->end;
    return true;
}

/* A workspace's request needs only two of the steps of admission. */
__attribute__((noinline, flatten)) static bool run_bound(struct worker *w, struct conn *c,
                                                         struct queued *q)
{
    struct request *rq = &q->rq;
    if (w->map != NULL || role_is_limited() || !need_not_wait(w, c, rq, CONN_SPECIAL) ||
        !request_has_prefixed_key(rq) || !account_has_room(c->unread.tenant, 0))
        return false;
    struct worker *owner = free_owner(w, rq);
    if (unlikely(owner == NULL)) return false;
    begin_request(w, c, q);
    uint64_t before = account_enter(c->unread.tenant);
    enum admission outcome = admit_at(ADMIT_WORKSPACE, c, rq);
    if (outcome == ADMISSION_RUN && !acl_may_all(c->session.user))
        outcome = admit_at(ADMIT_RIGHTS, c, rq);
    if (likely(outcome == ADMISSION_RUN)) run_in_place(w, c, rq, owner, false);
    (void)account_enter(before);
    if (unlikely(outcome == ADMISSION_WAIT))
        c->commands--;
    else
        c->consumed = q->end;
    return true;
}

/* ---- Running the batch */

/* A request that was admitted before its account became full goes back to wait with its connection. Outside
 * workspaces only reads do, because a write must run even if its client leaves meanwhile. */
static bool meets_full_account(const struct queued *q, uint64_t tenant)
{
    if (likely(tenant == 0 && !account_all_are_full)) return false;
    return !account_may_run(tenant, q->conn_id) && may_take_memory(q->rq.spec) &&
           (tenant != 0 || (q->rq.spec->flags & CMD_READONLY));
}

static bool meets_recess(uint64_t tenant)
{
    recess_note_admission(tenant);
    return recess_is_on(tenant);
}

COLD static void return_unrun(struct worker *w, const struct queued *q, uint64_t payer_before)
{
    worker_runs_for_nobody(w);
    answer__give_back(w, q, NULL);
    (void)account_enter(payer_before);
}

__attribute__((noinline)) static void run_queued_peer(struct worker *w, struct queued *q)
{
    assert_slow(q->from != w->index && w->part_reply.len == 0);
    if (answer__gave_back(w, q)) return;
    struct reply reply = {.out = &w->part_reply, .proto = q->proto};
    worker_runs_for(w, asker_of(q));
    uint64_t tenant = unlikely(q->rq.access & ACCESS_SCOPED)
                          ? exec_tenant_of(q->rq.spec, q->rq.argv, q->rq.argc, &w->args)
                          : 0,
             before = account_enter(tenant);
    if ((unlikely(tenant != 0) && meets_recess(tenant)) ||
        unlikely(meets_full_account(q, tenant))) {
        return_unrun(w, q, before);
        return;
    }
    if (unlikely(q->rq.spec->spread == SPREAD_SCRIPT)) {
        if (!script__run_peer(w, &q->rq, tenant, message__ticket(q), &reply)) {
            return_unrun(w, q, before);
            return;
        }
    } else {
        shard_run(&w->shard, &q->rq, &reply);
        receipt_issue(message__ticket(q), shard_bit(w->index), reply.out, 0);
    }
    worker_runs_for_nobody(w);
    if (unlikely(reply.errored))
        shard_count_error(&w->shard, w->part_reply.data, w->part_reply.len);
    answer__send(w, q);
    if (shard_has_ready(&w->shard)) shard_serve_waiters(&w->shard);
    (void)account_enter(before);
}

/* The whole fast path is inlined here, up to the command's own function. Mark any large function
 * that it calls only now and then as `noinline`, or the loop's variables lose their registers. */
__attribute__((flatten)) static void run_group(struct worker *w, struct queued *q, uint32_t n)
{
    for (const struct queued *end = q + n; q < end; q++) {
        if (unlikely(w->shard.ticks > w->due_ticks)) worker_see_to_due(w);
        /* Lend this shard to threads that want it, unless other threads are paused because this one
         * has their shards. That borrowing has its own time limit. */
        if (hold_is_wanted(w) && w->paused == 0) {
            w->in_turn = NULL;
            hold_yield(w);
        }
        struct conn *c = q->conn;
        w->in_turn = c;
        if (unlikely(c == NULL))
            run_queued_peer(w, q);
        else if (unlikely(!run_unhindered(w, c, q)) &&
                 !((c->flags & CONN_ONLY_BOUND) && run_bound(w, c, q)))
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
    if (block_has_kept(w)) block_serve_kept(w);
    borrow__give_back(w);
    assert_slow(!w->hold.on && !w->script.widened);
}
