/* node/proxy/upstream.c: one client's connection to one node, on the client's worker. Replies
 * come back in the order in which the fragments were sent. */
#include "node/cluster/cluster.h"
#include "node/dispatch/forward.h"
#include "node/proxy/proxy_priv.h"
#include "shard/resp/value.h"

/* A timeout of last resort: without a majority of voters, no node is ever declared failed. */
#define SILENT_S_MAX 300u
#define KEEP_BYTES 512u

struct upstream *upstream__find(const struct proxy_client *p, struct topo_id id)
{
    struct upstream *u = p->upstreams;
    while (u != NULL && !topo_id_equal(u->node, id))
        u = u->next;
    return u;
}

static struct upstream *upstream_open(struct proxy_client *p, struct topo_id id)
{
    assert(upstream__find(p, id) == NULL);
    struct upstream *u = mem_alloc(MEM_CONN, sizeof *u);
    *u = (struct upstream){.next = p->upstreams,
                           .client = p,
                           .node = id,
                           .early.tag = MEM_CONN,
                           .session.tag = MEM_CONN,
                           .sent_tail = &u->sent};
    p->upstreams = u;
    dial__start(u);
    return u;
}

void upstream__connected(struct upstream *u, const struct bus_bulk *bulk)
{
    assert(u->link == NULL && worker_is_held(u->client->worker));
    proxy__wake(u->client);
    u->link = bulk->fd < 0 ? NULL : flow_link_open(&u->client->worker->shard.reactor, bulk);
    u->lost = u->link == NULL;
    if (u->lost) return;
    u->link->notify = proxy__wake;
    u->link->owner = u->client;
    buf_add_bytes(&u->link->out, buf_bytes(&u->early));
    buf_free(&u->early);
}

static struct fragment *take_oldest(struct upstream *u)
{
    struct fragment *f = u->sent;
    assert(f->state == FRAGMENT_SENT && u->client->in_flight > 0);
    u->sent = f->next_sent;
    if (u->sent == NULL) u->sent_tail = &u->sent;
    u->client->in_flight--;
    return f;
}

static void upstream_close(struct upstream *u)
{
    while (u->sent != NULL)
        (u->link == NULL ? fragment__not_delivered : fragment__outcome_unknown)(take_oldest(u));
    if (u->link != NULL) u->link->notify = NULL;
    flow_link_close(u->link);
    buf_free(&u->early);
    buf_free(&u->session);
    mem_free(MEM_CONN, u, sizeof *u);
}

/* ---- Sending fragments. */

static void update_session(struct upstream *u, const struct proxy_job *j, struct buf *out)
{
    size_t start = out->len;
    peer__write_session(j, out);
    struct bytes session = bytes_view(out->data + start, out->len - start);
    if (bytes_equal(session, buf_bytes(&u->session))) {
        out->len = start;
        return;
    }
    u->session.len = 0;
    buf_add_bytes(&u->session, session);
}

void upstream__send(struct fragment *f)
{
    assert(f->state == FRAGMENT_UNSENT);
    struct proxy_client *p = f->job->client;
    struct upstream *u = upstream__find(p, f->node);
    if (u == NULL) u = upstream_open(p, f->node);
    struct buf *out = u->link != NULL ? &u->link->out : &u->early;
    if (u->fenced && u->sent == NULL) {
        buf_add_bytes(out, BYTES_LIT("*1\r\n$7\r\n@RESUME\r\n"));
        u->fenced = false;
        /* Resend @SESSION, because a user that the peer lacked may exist by now. */
        u->session.len = 0;
    }
    if (f->job->flags & JOB_UNWATCH) buf_add_bytes(out, BYTES_LIT("*1\r\n$8\r\n@UNWATCH\r\n"));
    update_session(u, f->job, out);
    if (f->asking) buf_add_bytes(out, BYTES_LIT("*1\r\n$7\r\n@ASKING\r\n"));
    buf_add_bytes(out, buf_bytes(&f->request));
    if (f->job->flags & JOB_SELECTS) u->session.len = 0;
    f->state = FRAGMENT_SENT;
    f->replies_due = f->commands + f->asking;
    f->reply.len = 0;
    f->next_sent = NULL;
    *u->sent_tail = f;
    u->sent_tail = &f->next_sent;
    p->in_flight++;
}

void upstreams__flush(struct proxy_client *p)
{
    for (struct upstream *u = p->upstreams; u != NULL; u = u->next)
        if (u->link != NULL && u->link->broken == NULL) flow_link_flush(u->link);
}

/* ---- Receiving replies. */

/* Returns the length of the next RESP value, not counting an aggregate's elements. A script
 * controls the text of a status, error or big number, so those may have any length. */
static int64_t token_length(struct bytes in, int64_t *count_out)
{
    const uint8_t *line_end = memchr(in.data, '\n', in.len);
    uint8_t type = in.data[0];
    if (line_end == NULL) return 0;
    if (type == RESP_SIMPLE || type == RESP_ERROR || type == RESP_BIGNUM)
        return line_end + 1 - in.data;
    if (type == RESP_ARRAY || type == RESP_SET || type == RESP_MAP)
        return (int64_t)dispatch_wire_head(in, count_out);
    return resp_value_skip(in.data, in.len);
}

/* Works like resp_value_skip(), but resumes where the last call stopped, because a long reply
 * arrives in many pieces. */
static int64_t reply_length(struct upstream *u, struct bytes in)
{
    assert(u->scanned <= in.len);
    if (u->scanned == 0) u->values_due = 1;
    while (u->values_due > 0) {
        struct bytes rest = bytes_view(in.data + u->scanned, in.len - u->scanned);
        if (rest.len == 0) return 0;
        uint8_t type = rest.data[0];
        int64_t count = 0, used = token_length(rest, &count);
        if (used <= 0) return used;
        u->scanned += (size_t)used;
        u->values_due -= type != RESP_ATTRIBUTE;
        if (count > 0) u->values_due += (uint64_t)count * (type == RESP_MAP ? 2 : 1);
    }
    int64_t length = (int64_t)u->scanned;
    u->scanned = 0;
    return length;
}

static void take_reply(struct upstream *u, struct bytes wire)
{
    assert(u->sent->replies_due > 0 && wire.len > 0);
    struct fragment *f = u->sent;
    bool error = wire.data[0] == '-', last = --f->replies_due == 0;
    u->fenced |= error;
    u->silent_s = 0;
    if (f->reply.len == 0 && (error || last)) buf_add_bytes(&f->reply, wire);
    if (last) fragment__answered(take_oldest(u));
}

static void read_replies(struct upstream *u)
{
    struct buf *in = &u->link->in;
    size_t at = 0;
    while (at < in->len) {
        struct bytes rest = bytes_view(in->data + at, in->len - at);
        int64_t length = u->sent != NULL ? reply_length(u, rest) : -1;
        u->lost |= length < 0;
        if (length <= 0) break;
        take_reply(u, bytes_view(rest.data, (size_t)length));
        at += (size_t)length;
    }
    if (at > 0) buf_consume(in, at);
    u->lost |= u->link->broken != NULL;
}

void upstreams__poll(struct proxy_client *p)
{
    for (struct upstream **at = &p->upstreams; *at != NULL;) {
        struct upstream *u = *at;
        if (u->link != NULL) read_replies(u);
        if (u->lost || p->conn == NULL) {
            *at = u->next;
            upstream_close(u);
        } else {
            at = &u->next;
        }
    }
}

/* ---- Timeouts and redialing, checked once a second. */

static bool is_hopeless(const struct upstream *u)
{
    const struct slotmap *m = u->client->worker->map;
    uint16_t index = slotmap_node_find(m, u->node);
    if (node.stopping || index == SLOTMAP_NONE || m->nodes[index].down) return true;
    if (u->link == NULL) return u->silent_s > cluster_opts.node_timeout_ms / 1000 + 1;
    return u->silent_s > SILENT_S_MAX && !proxy_blocks(u->client->conn);
}

void upstreams__cron(struct proxy_client *p)
{
    /* As on a single node, cancel a search one second after its client has closed its sending
     * side. */
    bool cancelled = p->saw_eof && p->jobs != NULL && p->jobs->ask != NULL;
    p->saw_eof = (p->conn->flags & CONN_EOF) != 0;
    for (struct upstream *u = p->upstreams; u != NULL; u = u->next) {
        u->silent_s += u->sent != NULL;
        if (cancelled || is_hopeless(u)) {
            if (u->link == NULL) p->waited_ms += u->silent_s * 1000;
            u->lost = true;
            proxy__wake(p);
        } else if (u->link == NULL) {
            dial__start(u); /* Dial again, because the bus does not report a failed dial. */
        } else if (u->sent == NULL) {
            buf_shrink(&u->link->in, KEEP_BYTES);
            buf_shrink(&u->link->out, KEEP_BYTES);
            buf_shrink(&u->link->wire, KEEP_BYTES);
        }
    }
}
