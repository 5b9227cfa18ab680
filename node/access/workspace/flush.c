/* A large FLUSHDB or FLUSHALL in a workspace, driven by the connection's worker. The request is
 * admitted repeatedly, and each time a short slice runs in its place. So rights, pauses, roles
 * and transactions apply as to any write. Finally the request itself runs and deletes the rest.
 * The first slice waits for the workspace's requests that are under way, and later ones wait until
 * the flush has replied. So they all see all keys or none. */
#include "node/access/workspace/workspace_priv.h"
#include "node/core/push.h"
#include "node/requests/dispatch/dispatch.h"

/* A flush that has to scan at most this many keys runs in one step, without slices. */
#define ONE_STEP_KEYS 4096
#define POLL_MS 10u
#define YIELD_MS 25u

static void end_flush(struct conn *c)
{
    struct workspace *ws = workspace_find(&c->worker->shard, workspace_scope(c));
    workspace__binding(c)->flush = 0;
    if (ws == NULL) return;
    ws->totals->flushed_ms = reactor_mono_ms(&c->worker->shard.reactor);
    ws->totals->flushing = false;
}

void workspace__flush_closed(struct conn *c)
{
    if (workspace__binding(c)->flush != 0) end_flush(c);
}

static void poll_soon(struct worker *w)
{
    struct workspace_worker *own = module_state(w, workspace);
    if (!timer_armed(&own->poll)) reactor_arm(&w->shard.reactor, &own->poll, POLL_MS);
}

static void poll_conn(struct conn *c, void *worker)
{
    struct worker *w = worker;
    struct binding *b = workspace__binding(c);
    if (b == NULL || (b->flush == 0 && !(c->waits & WAIT_FLUSH))) return;
    /* A waiting client must not be closed as idle. */
    c->active_ms = reactor_now_ms(&w->shard.reactor);
    if (b->flush != 0 && c->commands >= b->flush && c->pends_count == 0) end_flush(c);
    const struct workspace *ws = workspace_find(&w->shard, workspace_scope(c));
    bool is_flushing = ws != NULL && ws->totals->flushing;
    if (is_flushing) poll_soon(w);
    if (ws != NULL && b->flush == 0 && (c->waits & WAIT_FLUSH) &&
        b->behind_ms < ws->totals->oldest_behind_ms)
        ws->totals->oldest_behind_ms = b->behind_ms;
    if (!(c->waits & WAIT_FLUSH) || (is_flushing && b->flush == 0)) return;
    conn_resume(c, WAIT_FLUSH);
    dispatch_resend(c);
}

void workspace__poll(struct timer *t)
{
    (void)t;
    worker_each_conn(worker_self(), poll_conn, worker_self());
}

/* Returns since when the current request has waited for flushes. */
static uint64_t note_wait(const struct conn *c)
{
    struct binding *b = workspace__binding(c);
    if (b->behind != c->commands) b->behind_ms = reactor_mono_ms(&c->worker->shard.reactor);
    b->behind = c->commands;
    return b->behind_ms;
}

void workspace__wait_for_flush(struct conn *c)
{
    (void)note_wait(c);
    conn_postpone(c, WAIT_FLUSH);
    poll_soon(c->worker);
}

/* True if the flush needs slices. A SPREAD workspace's keys are found by scanning all keys, and
 * every shard has about as many as this one. */
static bool is_large(const struct shard *s, const struct workspace *ws)
{
    uint64_t searched = 0;
    for (uint32_t db = 0; ws->def.spread && db < s->databases; db++)
        searched += db_count(s->ks, (uint8_t)db);
    return ws->totals->keys > (searched > ONE_STEP_KEYS ? 0 : ONE_STEP_KEYS) ||
           !workspace_may_flush_at_once(s, (size_t)ws->totals->bytes);
}

struct census {
    struct bytes scope;
    bool is_busy;
};

/* Requests that were sent back may wait for their client to read, so they run after the flush. */
static void note_if_busy(struct conn *c, void *ctx)
{
    struct census *census = ctx;
    if (!workspace_is_bound(c) || !bytes_equal(workspace_scope(c), census->scope)) return;
    census->is_busy |= c->due > 0;
    if (c->returned_count == 0) return;
    conn_wait(c, WAIT_FLUSH);
    poll_soon(c->worker);
}

static void settle(struct worker *w, struct bytes scope)
{
    const struct workspace *ws = workspace_find(&w->shard, scope);
    struct census census = {.scope = scope};
    if (ws == NULL || !ws->totals->flushing) return;
    worker_each_conn(w, note_if_busy, &census);
    if (!census.is_busy) ws->totals->unsettled &= ~shard_bit(w->index);
}

/* Returns true if no earlier request of the workspace is under way. Otherwise asks again. */
static bool has_settled(struct conn *c, const struct workspace_totals *totals)
{
    uint64_t unsettled = totals->unsettled;
    EACH_SHARD (i, unsettled)
        worker_post(i, settle, workspace_scope(c));
    return unsettled == 0;
}

/* After a flush, every worker gets the time to resume an older request. Otherwise a pipeline of
 * flushes would starve it. */
static bool must_yield(const struct conn *c, const struct workspace_totals *totals)
{
    return reactor_mono_ms(&c->worker->shard.reactor) < totals->flushed_ms + YIELD_MS &&
           totals->oldest_behind_ms < note_wait(c);
}

/* Returns false if another connection is already flushing the workspace, or comes first. */
static bool begin_flush(struct conn *c, struct workspace_totals *totals)
{
    if (must_yield(c, totals) || atomic_exchange(&totals->flushing, true)) return false;
    totals->oldest_behind_ms = UINT64_MAX;
    totals->flushes++;
    totals->flush_has_more = true;
    totals->unsettled = shards_all();
    workspace__binding(c)->flush = c->commands;
    poll_soon(c->worker);
    return true;
}

enum admission workspace__flush_in_slices(struct conn *c, struct request *rq)
{
    struct worker *w = c->worker;
    if (rq->spec->run != workspace_run_flush) return ADMISSION_RUN;
    if (c->pends_count > 0) { /* Wait for earlier requests, or for the previous slice. */
        conn_postpone(c, WAIT_ORDER);
        return ADMISSION_WAIT;
    }
    const struct workspace *ws = workspace_find(&w->shard, workspace_scope(c));
    bool has_begun = workspace__binding(c)->flush != 0;
    if (!has_begun && !is_large(&w->shard, ws)) return ADMISSION_RUN;
    if ((!has_begun && !begin_flush(c, ws->totals)) || !has_settled(c, ws->totals)) {
        workspace__wait_for_flush(c);
        return ADMISSION_WAIT;
    }
    if (!atomic_exchange(&ws->totals->flush_has_more, false)) return ADMISSION_RUN;
    if (!dispatch_slice(c, rq, workspace__slice_spec(rq->spec))) ws->totals->flush_has_more = true;
    return conn_postpone(c, WAIT_TURN);
}
