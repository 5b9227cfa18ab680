/* Requests whose keys are on several shards. The connection's worker holds those shards (hold.h),
 * runs the request on their data (shard/exec/cross.h), and releases them. The request first waits
 * for all earlier replies of its connection.
 *
 * Its reply waits until everything that it read and wrote on those shards is before the cut, where
 * recovery would keep it (commit_wait.h). */
#include "node/core/push.h"
#include "node/requests/dispatch/barrier.h"
#include "node/requests/dispatch/borrow.h"
#include "node/requests/dispatch/dispatch_priv.h"
#include "shard/exec/evict.h"

/* Postpones c's request until a shard whose WAL lags has caught up. It sends that shard an empty
 * probe request. The shard reads no requests while it lags, so the probe's answer resumes c at the
 * right time. */
static void wait_for_log(struct conn *c, uint32_t shard)
{
    assert_slow(shard != c->worker->index && c->pends_count == 0);
    if (!backpressure__has(c->worker, shard)) {
        backpressure__postpone(c, WAIT_MAILBOX, shard);
        return;
    }
    uint8_t mode = c->session.reply_mode;
    (void)message__send(c, shard, &(struct msg_request){.kind = MSG_PROBE, .pend = conn_pend(c)},
                        0);
    /* The probe's placeholder is not a reply, so it must not use up CLIENT REPLY SKIP. */
    c->session.reply_mode = mode;
    conn_postpone(c, WAIT_ORDER);
}

static bool waits_for_logs(struct conn *c, uint64_t mask)
{
    assert_slow((mask & ~worker_holds(c->worker)) == 0);
    EACH_SHARD (s, mask & ~shard_bit(c->worker->index)) {
        if (likely(!backpressure__behind(node.workers[s]))) continue;
        wait_for_log(c, s);
        return true;
    }
    return false;
}

static void find_lock(struct conn *c, const struct request *rq, void *met)
{
    if (*(struct shard **)met == NULL && rq->spec->spread != SPREAD_CONN)
        *(struct shard **)met = locks__met(c->worker, rq);
}

static bool waits_for_locks(struct conn *c, const struct request *rq, uint64_t mask)
{
    assert_slow(c->worker->hold.on);
    struct shard *met = NULL;
    if (likely(locks__any(mask) == NULL)) return false;
    find_lock(c, rq, &met);
    multi_each_of_exec(c, rq, find_lock, &met);
    return locks__postpone(c, met);
}

static void begin_on(struct worker *w, struct shard *home, uint64_t mask)
{
    assert(w->hold.on && !w->cross.in_tx && home->run.cross == NULL);
    assert((mask & ~worker_holds(w)) == 0);
    struct cross *s = &w->cross;
    s->home = home;
    s->mask = mask;
    for (; s->count < node.shards; s->count++)
        s->shard[s->count] = &node.workers[s->count]->shard;
    cross_begin(s);
}

void cross__begin_inside(struct worker *w, struct shard *home)
{
    assert(!w->cross.inside);
    w->cross.inside = true;
    begin_on(w, home, shard_bit(home->index));
    cross__tx_begin(w, true);
    /* The script's reply may be sent through its first ("home") shard, and must then wait for the
     * whole transaction. */
    w->cross.binds_home = true;
}

void cross__tx_begin(struct worker *w, bool scripts)
{
    assert_slow(w->hold.on && !w->cross.in_tx);
    if (scripts)
        cross_tx_begin_open(&w->cross, node_txid(w));
    else
        cross_tx_begin(&w->cross, node_txid(w));
}

static bool is_behind(const struct shard *s)
{
    return s->journal != NULL && unlikely(journal_behind(s->journal));
}

/* Messages that a script has published wait until the replies of its first ("home") shard may be
 * sent. If the script left any WAL lagging, later writes wait just as long, because a script writes
 * to undeclared shards without checking their WALs first. */
void cross__tx_end(struct worker *w)
{
    assert(w->hold.on && w->cross.in_tx);
    struct cross *s = &w->cross;
    struct worker *home = node.workers[s->home->index];
    bool behind = false;
    EACH_SHARD (i, s->mask)
        behind |= is_behind(s->shard[i]);
    s->binds_home |= behind || push_waits(home);
    cross_tx_end(s);
    if (behind) home->behind_lsn = shard_commit_lsn(s->home);
}

bool cross__hold(struct conn *c, const struct request *rq, uint64_t mask)
{
    assert(c->pends_count == 0);
    enum hold_result held = hold_begin_for(c, mask);
    if (unlikely(c->flags & CONN_CLOSING)) {
        if (held == HOLD_TAKEN) hold_end(c->worker);
        return false;
    }
    if (held == HOLD_BUSY) dispatch_refuse(c, rq, script_busy());
    return held == HOLD_TAKEN;
}

bool cross__begin(struct conn *c, const struct request *rq, uint64_t mask, bool writes)
{
    struct worker *w = c->worker;
    if (!cross__hold(c, rq, mask)) return false;
    if (waits_for_locks(c, rq, mask) || (writes && waits_for_logs(c, mask))) {
        hold_end(w);
        return false;
    }
    begin_on(w, &w->shard, mask);
    if (writes) cross_make_room(&w->cross);
    return true;
}

static void count_hold(struct hold *h, uint64_t shards)
{
    uint64_t extra = (uint64_t)__builtin_popcountll(shards & (shards - 1));
    if (extra == 0) return;
    stat_bump(&h->commands, 1);
    stat_bump(&h->extra_ticks, (clock_ticks() - h->since_ticks) * extra);
}

void cross__end(struct worker *w, struct conn *c, uint64_t shards, size_t from)
{
    assert(worker_is_self(w) && !w->cross.in_tx && !w->script.widened);
    script__drop_right(w);
    cross_serve(&w->cross);
    EACH_SHARD (i, shards) {
        const struct shard *s = w->cross.shard[i];
        uint64_t lsn = s->waits ? commit_wait_of_reply(s, shard_commit_lsn(s), &c->out, from) : 0;
        if (lsn != 0) commit_wait_begin(c, from, i, lsn);
    }
    cross_end(&w->cross);
    count_hold(&w->hold, w->cross.held);
    hold_end(w);
}

enum hold_result cross__serve_kept(struct worker *w, uint64_t sources, uint64_t shards)
{
    assert_slow(sources != 0 && (sources & ~shards) == 0);
    enum hold_result held = hold_begin(w, shards);
    if (held != HOLD_TAKEN) return held;
    begin_on(w, &w->shard, shards);
    EACH_SHARD (i, sources)
        cross_serve_kept(&w->cross, w->cross.shard[i]);
    cross__end(w, NULL, 0, 0);
    return held;
}

bool cross_take_all(struct worker *w)
{
    if (!barrier_begin(w)) return false;
    begin_on(w, &w->shard, shards_all());
    return true;
}

void cross_leave_all(struct worker *w)
{
    assert(workers_are_paused());
    cross_end(&w->cross);
    barrier_end();
}

/* Minimum time between two evictions that pause all shards. A cache can stay at maxmemory
 * permanently, so these pauses must be rare. */
#define EVICT_NOW_EVERY_MS 100u

bool dispatch_evict_now(struct worker *w)
{
    static _Atomic uint64_t next_ms;
    uint64_t now_ms = reactor_mono_ms(&w->shard.reactor);
    if (now_ms < next_ms || w->hold.on || node_is_busy() || !shard_node_must_evict(&w->shard))
        return false;
    next_ms = now_ms + EVICT_NOW_EVERY_MS;
    if (!cross_take_all(w)) return true;
    shard_evict_everywhere(&w->shard);
    cross_leave_all(w);
    return true;
}

/* ---- Running one request on held shards */

/* Sends the reply once the WALs of `shards` are safe. */
static void reply_after(struct worker *w, struct conn *c, uint64_t shards, struct reply *reply,
                        size_t start)
{
    assert(start <= reply->out->len);
    if (unlikely(reply->errored))
        shard_count_error(&w->shard, reply->out->data + start, reply->out->len - start);
    cross__end(w, c, shards, commit_wait_from(c, reply, start));
    if (likely(!w->script.again)) conn_reply_end(c, reply, start);
}

void cross__reply(struct worker *w, struct conn *c, struct reply *reply, size_t start)
{
    reply_after(w, c, w->cross.mask, reply, start);
}

/* Returns the held shards whose WALs the reply to rq waits for. */
static uint64_t awaited_by(const struct worker *w, const struct request *rq)
{
    uint64_t shards = w->cross.mask;
    if (likely(node.shared.refusing == 0) || !(rq->spec->flags & CMD_READONLY)) return shards;
    EACH_SHARD (i, w->cross.mask)
        if (shard_reads_past_wal(w->cross.shard[i])) shards &= ~shard_bit(i);
    return shards;
}

void cross__dispatch(struct worker *w, struct conn *c, struct request *rq, uint64_t shards)
{
    assert_slow(shards != 0 && c->worker == w);
    bool writes = rq->spec->flags & MAY_WRITE;
    if (c->pends_count > 0) {
        conn_postpone(c, WAIT_ORDER);
        return;
    }
    if (!cross__begin(c, rq, shards, writes)) return;
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    if (writes) cross__tx_begin(w, rq->spec->spread == SPREAD_SCRIPT);
    dispatch_run_held(&w->cross, rq, &reply);
    if (writes) cross__tx_end(w);
    receipt_issue(receipt_ticket(c, rq->spec->flags), w->cross.mask, reply.out, start);
    reply_after(w, c, awaited_by(w, rq), &reply, start);
}

static bool is_unlocked(void *met, const struct db_key *key)
{
    return (*(struct shard **)met = locks__of_key(key)) == NULL;
}

bool dispatch_step(struct conn *c, const struct request *rq, struct step *s)
{
    assert_slow(s->shards != 0 && c->worker->part_reply.len == 0);
    struct worker *w = c->worker;
    struct shard *met = NULL;
    if (s->writes && backpressure__behind(w)) {
        backpressure__postpone(c, WAIT_LOG, 0);
        return false;
    }
    if (!cross__begin(c, rq, s->shards, s->writes))
        return !conn_is_postponed(c) && !(c->flags & CONN_CLOSING);
    if (s->each_key != NULL && locks__any(s->shards) != NULL)
        (void)s->each_key(s, is_unlocked, &met);
    if (locks__postpone(c, met)) {
        cross__end(w, NULL, 0, 0);
        return !conn_is_postponed(c);
    }
    /* The step's run function expects a buffer that holds only its own reply. */
    struct reply own = {.out = &w->part_reply, .proto = c->session.proto};
    s->run(s, w, &own);
    w->shard.ticks = clock_ticks();
    size_t start;
    struct reply reply = conn__reply_begin(c, &start);
    reply_raw(&reply, buf_bytes(own.out));
    reply.errored = own.errored;
    own.out->len = 0;
    w->cross.mask = s->shards;
    cross__reply(w, c, &reply, start);
    return true;
}
