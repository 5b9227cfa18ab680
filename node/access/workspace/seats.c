/* Counts the connections of each workspace. A connection takes its seat when it is bound, or earlier when
 * it logs in as a user of the workspace, because a pool may send nothing else for a long time. */
#include "node/access/workspace/workspace_priv.h"
#include "node/operator/config/config.h"

static void leave_seat(struct conn *c)
{
    struct scope *seat = c->module[CONN_MODULE(seat)];
    if (seat == NULL) return;
    const struct workspace *ws = workspace_find(&c->worker->shard, scope_bytes(seat));
    if (ws != NULL) ws->totals->connections--;
    mem_free(MEM_CONN, seat, sizeof *seat);
    c->module[CONN_MODULE(seat)] = NULL;
}

static bool has_too_many(const struct workspace *ws, int64_t in_use)
{
    int64_t most = config.maxclients;
    return ws->totals->connections >= (most + 1) / 2 && in_use > most - (most + 4) / 5;
}

bool workspace_has_too_many(const struct conn *c, int64_t in_use)
{
    const struct workspace *ws =
        workspace_is_bound(c) ? workspace_find(&c->worker->shard, workspace_scope(c)) : NULL;
    return ws != NULL && has_too_many(ws, in_use);
}

const char *workspace_take_seat(struct conn *c, struct bytes scope)
{
    struct scope *seat = c->module[CONN_MODULE(seat)];
    if (seat != NULL && bytes_equal(scope_bytes(seat), scope)) return NULL;
    leave_seat(c);
    /* Queue triggers use Unix sockets, and a peer's client has its seat on its own node. */
    if (c->flags & (CONN_UNIX | CONN_PEER)) return NULL;
    const struct workspace *ws = workspace_find(&c->worker->shard, scope);
    if (ws == NULL) return NULL;
    if (has_too_many(ws, (int64_t)node.clients)) {
        /* The pipeline behind a refused WS AUTH would run outside the workspace. */
        conn_close_after_reply(c);
        return "ERR max number of clients reached: this workspace has half of maxclients";
    }
    seat = c->module[CONN_MODULE(seat)] = mem_alloc(MEM_CONN, sizeof *seat);
    *seat = scope_copy(scope);
    ws->totals->connections++;
    return NULL;
}

const struct worker_module seat_module = {.conn_closed = leave_seat};
