/* A large FLUSHDB or FLUSHALL in a workspace, driven by the connection's worker. The request is
 * admitted repeatedly, and each time a short slice runs in its place. So rights, pauses, roles
 * and transactions apply as to any write. Finally the request itself runs and deletes the rest.
 * The workspace's other requests wait until it has replied, so they see all keys or none. */
#include "node/dispatch/dispatch.h"
#include "node/workspace/workspace_priv.h"

/* A flush that has to scan at most this many keys runs in one step, without slices. */
#define ONE_STEP_KEYS 4096
#define POLL_MS 10u

static void end_flush(struct conn *c)
{
    struct workspace *ws = workspace_find(&c->worker->shard, workspace_scope(c));
    if (ws != NULL) ws->totals->flushing = false;
    workspace__binding(c)->flush = 0;
}

void workspace__flush_closed(struct conn *c)
{
    if (workspace__binding(c)->flush != 0) end_flush(c);
}

static void poll_soon(struct worker *w)
{
    struct workspace_worker *own = part_state(w, workspace);
    if (!timer_armed(&own->poll)) reactor_arm(&w->shard.reactor, &own->poll, POLL_MS);
}

static void poll_conn(struct conn *c, void *worker)
{
    struct worker *w = worker;
    struct binding *b = workspace__binding(c);
    if (b == NULL || (b->flush == 0 && !b->waits)) return;
    /* A waiting client must not be closed as idle. */
    c->active_ms = reactor_now_ms(&w->shard.reactor);
    if (b->flush != 0 && c->commands >= b->flush && c->pends_count == 0) end_flush(c);
    const struct workspace *ws = workspace_find(&w->shard, workspace_scope(c));
    if (ws != NULL && ws->totals->flushing) {
        poll_soon(w);
    } else if (b->waits) {
        b->waits = false;
        conn_resume(c, WAIT_ORDER);
    }
}

void workspace__poll(struct timer *t)
{
    (void)t;
    worker_each_conn(worker_self(), poll_conn, worker_self());
}

void workspace__wait_for_flush(struct conn *c)
{
    workspace__binding(c)->waits = true;
    conn_postpone(c, WAIT_ORDER);
    poll_soon(c->worker);
}

/* True if the flush needs slices. A SPREAD workspace's keys are found by scanning all keys, and
 * every shard has about as many as this one. */
static bool is_large(const struct shard *s, const struct workspace *ws)
{
    uint64_t searched = 0;
    for (uint32_t db = 0; ws->def.spread && db < s->databases; db++)
        searched += db_count(s->ks, (uint8_t)db);
    return ws->totals->keys > (searched > ONE_STEP_KEYS ? 0 : ONE_STEP_KEYS);
}

/* Returns false if another connection is already flushing the workspace. */
static bool begin_flush(struct conn *c, struct workspace_totals *totals)
{
    if (atomic_exchange(&totals->flushing, true)) return false;
    totals->flushes++;
    totals->flush_has_more = true;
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
    if (workspace__binding(c)->flush == 0) {
        if (!is_large(&w->shard, ws)) return ADMISSION_RUN;
        if (!begin_flush(c, ws->totals)) {
            workspace__wait_for_flush(c);
            return ADMISSION_WAIT;
        }
    }
    if (!atomic_exchange(&ws->totals->flush_has_more, false)) return ADMISSION_RUN;
    if (!dispatch_slice(c, rq, workspace__slice_spec(rq->spec))) ws->totals->flush_has_more = true;
    return conn_postpone(c, WAIT_TURN);
}
