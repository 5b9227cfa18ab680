/* The stream of an inner connection (inner.h). A stream's events may not be raised from inside its own
 * calls, so those only note what has happened, and the next loop iteration goes on. */
#include "node/requests/inner/inner.h"

#include "node/access/workspace/workspace.h"
#include "node/data/replication/group/client.h"

struct inners { /* Per-worker state. */
    struct io io;
    struct inner *due;
    uint64_t count;
};

static struct inners *all_of(const struct worker *w)
{
    return module_state(w, inner);
}

struct inner *inner_of(const struct conn *c)
{
    struct inner *i = c->module[CONN_MODULE(inner)];
    return i != NULL && i->conn == c ? i : NULL;
}

void inner_tie(struct inner *i, struct conn *client)
{
    assert(client->module[CONN_MODULE(inner)] == NULL);
    client->module[CONN_MODULE(inner)] = i;
    i->client = client;
}

void inner_release(struct conn *client)
{
    struct inner *i = client->module[CONN_MODULE(inner)];
    if (i == NULL || i->client != client) return;
    client->module[CONN_MODULE(inner)] = NULL;
    i->client = NULL;
    if (i->conn != NULL) conn_close_now(i->conn);
}

static struct inner *make_due(struct io_stream *s)
{
    struct conn *c = container_of(s, struct conn, stream);
    struct inner *i = inner_of(c);
    if (!i->is_due) {
        i->next_due = all_of(c->worker)->due;
        all_of(c->worker)->due = i;
    }
    i->is_due = true;
    if (!worker_is_self(c->worker)) reactor_wake(&c->worker->shard.reactor);
    return i;
}

static void stream_send(struct io *io, struct io_stream *s, const uint8_t *data, size_t len)
{
    struct inner *i = make_due(s);
    (void)io;
    if (i->is_running) buf_add(&i->reply, data, len);
    s->send_left = 0;
    i->has_sent = true;
}

static void stream_close(struct io *io, struct io_stream *s)
{
    (void)io;
    make_due(s)->is_closed = true;
}

static void stream_ignore(struct io *io, struct io_stream *s)
{
    (void)io, (void)s;
}

const char *inner_open(struct inner *i, const struct conn *client)
{
    static const struct io_ops ops = {.stream_send = stream_send,
                                      .stream_close = stream_close,
                                      .stream_pause = stream_ignore,
                                      .stream_resume = stream_ignore};
    const struct flow_client *fc = client->module[CONN_MODULE(flow)];
    struct inners *all = all_of(client->worker);
    module_use(MODULE_inner);
    all->io.ops = &ops;
    all->count++;
    buf_init(&i->reply, MEM_CONN);
    struct conn *c = i->conn = conn__open_carried(client->worker, &all->io, client->peer);
    c->module[CONN_MODULE(inner)] = i;
    c->session = (struct session){.db = client->session.db,
                                  .proto = 2,
                                  .user = client->session.user,
                                  .authenticated = true,
                                  .access = client->session.access & ACCESS_NO_TOUCH,
                                  .readonly = client->session.readonly,
                                  .wants_proxy = true};
    if (fc != NULL) flow__client(c)->durability = fc->durability;
    const char *error =
        workspace_is_bound(client) ? workspace_bind(c, workspace_scope(client)) : NULL;
    if (error != NULL) conn_close_now(c);
    return error;
}

void inner_send(struct inner *i, struct bytes requests, uint64_t count)
{
    assert(!i->is_running && count > 0);
    i->is_running = true;
    i->scanned = i->reply.len = 0;
    i->scan = (struct resp_scan){.values_due = count};
    i->conn->stream.events->on_data(&i->conn->stream, requests.data, requests.len);
}

static bool has_all_replies(struct inner *i)
{
    if (!i->is_running || i->reply.len == i->scanned) return false;
    int64_t len =
        resp_scan(&i->scan, bytes_view(i->reply.data + i->scanned, i->reply.len - i->scanned));
    assert(len >= 0);
    i->scanned += (size_t)len;
    return resp_scan_is_done(&i->scan);
}

static void serve(struct worker *w, struct inner *i)
{
    struct io_stream *s = &i->conn->stream;
    while (i->has_sent && !(i->conn->flags & CONN_CLOSING)) {
        i->has_sent = false;
        s->events->on_sent(s, 0);
    }
    if (has_all_replies(i)) {
        i->is_running = false;
        i->heard(i);
    }
    if (!i->is_closed || i->is_due) return;
    s->events->on_gone(s);
    all_of(w)->count--;
    i->conn = NULL;
    i->closed(i);
}

static void close_if_inner(struct conn *c, void *ctx)
{
    (void)ctx;
    if (inner_of(c) != NULL) conn_close_now(c);
}

static void go_on(struct worker *w)
{
    struct inners *all = all_of(w);
    if (w->stage != WORKER_RUNS && all->count > 0) worker_each_conn(w, close_if_inner, NULL);
    for (struct inner *i; (i = all->due) != NULL;) {
        all->due = i->next_due;
        i->is_due = false;
        serve(w, i);
    }
}

static bool pending(const struct worker *w)
{
    return all_of(w)->due != NULL;
}

static bool has_pending_work(const struct worker *w)
{
    return all_of(w)->count > 0;
}

const struct worker_module inner_module = {.state_bytes = sizeof(struct inners),
                                           .on_demand = true,
                                           .conn_closed = inner_release,
                                           .go_on = go_on,
                                           .pending = pending,
                                           .has_pending_work = has_pending_work};
