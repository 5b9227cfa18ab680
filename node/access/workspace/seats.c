/* Counts the connections of each workspace. A connection takes its seat when it is bound, or earlier when
 * it logs in as a user of the workspace, because a pool may send nothing else for a long time. A peer, which stands in
 * for a client of another node, counts only with its memory. A request of the admin port counts with its thread. */
#include "node/access/workspace/workspace_priv.h"
#include "node/core/secure.h"
#include "node/operator/config/config.h"
#include "shard/base/headroom.h"

#define PEER_BYTES 1024u /* Its channel, and its state in the proxy. */

struct seat {
    struct scope scope;
    int64_t bytes; /* Its part of the workspace's connections_bytes. */
};

_Atomic int64_t workspace__all_seats_bytes;

static void leave_seat(struct conn *c)
{
    struct seat *seat = c->module[CONN_MODULE(seat)];
    if (seat == NULL) return;
    const struct workspace *ws = workspace_find(&c->worker->shard, scope_bytes(&seat->scope));
    if (ws != NULL) {
        ws->totals->connections -= !conn_is_peer(c);
        ws->totals->connections_bytes -= seat->bytes;
    }
    workspace__all_seats_bytes -= seat->bytes;
    mem_free(MEM_CONN, seat, sizeof *seat);
    c->module[CONN_MODULE(seat)] = NULL;
}

/* When the node is nearly out of connections, a workspace that has half of maxclients gets no
 * more. */
static bool has_too_many(const struct workspace *ws)
{
    int64_t most = config.maxclients;
    return ws->totals->connections >= (most + 1) / 2 &&
           (int64_t)node.clients > most - (most + 4) / 5;
}

static const char *refuse_seat(const struct conn *c, const struct workspace *ws)
{
    if (!conn_is_peer(c) && has_too_many(ws))
        return "ERR max number of clients reached: this workspace has half of maxclients";
    if (headroom_is_share(ws->totals->connections_bytes) && workspace__may_add_seat(ws->totals))
        return NULL;
    return "OOM the node has no memory for more connections of this workspace. Close some";
}

const char *workspace_take_seat(struct conn *c, struct bytes scope)
{
    struct seat *seat = c->module[CONN_MODULE(seat)];
    bool keeps_seat = seat != NULL && bytes_equal(scope_bytes(&seat->scope), scope);
    leave_seat(c);
    if (scope.len > 0) module_use(MODULE_reclaim);
    /* Queue triggers use Unix sockets, so those do not count. */
    bool counts = scope.len > 0 && !(c->flags & CONN_UNIX);
    const struct workspace *ws = counts ? workspace_find(&c->worker->shard, scope) : NULL;
    if (ws == NULL) return NULL;
    const char *refusal = keeps_seat ? NULL : refuse_seat(c, ws);
    /* The pipeline behind a refused WS AUTH would run outside the workspace. */
    if (refusal != NULL && !conn_is_peer(c)) conn_close_after_reply(c);
    if (refusal != NULL) return refusal;
    size_t name_bytes = c->session.name != NULL ? strlen(c->session.name) : 0;
    seat = c->module[CONN_MODULE(seat)] = mem_alloc(MEM_CONN, sizeof *seat);
    *seat = (struct seat){.scope = scope_copy(scope),
                          .bytes = (int64_t)(mem_good_size(sizeof *c) + sizeof(struct binding) +
                                             secure_bytes(c) + name_bytes +
                                             (conn_is_peer(c) ? PEER_BYTES : 0) +
                                             (c->relay != NULL ? RELAY_THREAD_BYTES : 0))};
    ws->totals->connections += !conn_is_peer(c);
    ws->totals->connections_bytes += seat->bytes;
    workspace__all_seats_bytes += seat->bytes;
    workspace_list_as_holder(ws->totals, true);
    return NULL;
}

struct bytes workspace__seat_scope(const struct conn *c)
{
    const struct seat *seat = c->module[CONN_MODULE(seat)];
    return seat != NULL ? scope_bytes(&seat->scope) : BYTES_LIT("");
}

int64_t workspace__seat_bytes(const struct conn *c)
{
    const struct seat *seat = c->module[CONN_MODULE(seat)];
    return seat != NULL ? seat->bytes : 0;
}

const struct worker_module seat_module = {.conn_closed = leave_seat};
