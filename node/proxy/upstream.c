/* node/proxy/upstream.c: one client's channel to one node, on the client's worker. Replies
 * come back in the order in which the fragments were sent. */
#include "node/cluster/cluster.h"
#include "node/dispatch/forward.h"
#include "node/proxy/link.h"
#include "node/pubsub/tracking.h"
#include "shard/base/sha.h"
#include "shard/resp/value.h"
#include "shard/script/script.h"

/* A timeout of last resort for a silent node. Without a majority of voters, the cluster never
 * declares a node failed. */
#define SILENT_S_MAX 300u
#define OPTIONAL_SILENT_S_MAX 1u
#define SCRIPTS_MAX 64u /* The number of script hashes that a channel remembers having sent. */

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
    struct proxy_worker *pw = part_state(p->worker, proxy);
    struct upstream *u = mem_alloc(MEM_CONN, sizeof *u);
    *u = (struct upstream){.next = p->upstreams,
                           .client = p,
                           .node = id,
                           .tag = ++pw->upstreams,
                           .in.tag = MEM_CONN,
                           .scripts.tag = MEM_CONN,
                           .sent_tail = &u->sent};
    p->upstreams = u;
    link__attach(u);
    return u;
}

void upstream__lose(struct upstream *u, bool was_delivered)
{
    if (!was_delivered && u->sent != NULL) u->client->waited_ms += u->silent_s * 1000;
    u->link = NULL;
    u->lost = true;
    u->was_delivered = was_delivered;
    proxy__wake(u->client);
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
    bool was_delivered = u->link != NULL ? u->link->was_up : u->was_delivered;
    /* Requests that wait for a shared link to connect will still be sent, so they count as
     * delivered. */
    was_delivered |= u->link != NULL && u->link->kind == LINK_SHARED;
    while (u->sent != NULL)
        (was_delivered && u->sent->was_written ? fragment__outcome_unknown
                                               : fragment__not_delivered)(take_oldest(u));
    struct conn *c = u->client->conn;
    if (was_delivered && u->tracking != 0 && c != NULL && tracking_of(c) != NULL)
        tracking_report(c, bytes_view(NULL, 0));
    link__detach(u);
    buf_free(&u->scripts);
    buf_free(&u->in);
    mem_free(MEM_CONN, u, sizeof *u);
}

/* ---- Sending fragments. */

/* Makes the other node track keys with the client's CLIENT TRACKING options. `is_late` means that
 * changes may already have gone unnoticed. That matters only for BCAST, since a read brings the
 * options along. */
static void write_tracking(struct upstream *u, bool is_late, struct buf *out)
{
    const struct conn *c = u->client->conn;
    const struct tracking *t = proxy_is_one_address(c) ? tracking_of(c) : NULL;
    /* A channel to this same node needs no BCAST tracking, because this node notifies the client
     * directly. */
    if (t != NULL && (t->how & TRACKING_BCAST) && u->link->twin != NULL) t = NULL;
    if (likely(u->tracking == (t != NULL ? t->version : 0))) return;
    u->tracking = t != NULL ? t->version : 0;
    u->session.is_set = false;
    tracking_write_for_peer(c, t, is_late && t != NULL && (t->how & TRACKING_BCAST), out);
}

static bool has_script(const struct upstream *u, const uint8_t *sha)
{
    for (size_t at = 0; at < u->scripts.len; at += SHA1_TEXT)
        if (memcmp(u->scripts.data + at, sha, SHA1_TEXT) == 0) return true;
    return false;
}

/* Sends the other node the text of the scripts that a forwarded request calls by hash, if this node
 * has them. */
static void write_scripts(struct upstream *u, const struct proxy_job *j, struct buf *out)
{
    for (size_t at = 0; at < j->scripts.len; at += SHA1_TEXT) {
        struct bytes sha = bytes_view(j->scripts.data + at, SHA1_TEXT);
        struct buf text = {.tag = MEM_CONN};
        if (has_script(u, sha.data) || !script_text_of(sha, &text)) continue;
        proxy_write_command(out, (struct bytes[]){BYTES_LIT("@LEARN"), buf_bytes(&text)}, 2);
        buf_free(&text);
        if (u->scripts.len == SCRIPTS_MAX * SHA1_TEXT) u->scripts.len = 0;
        buf_add_bytes(&u->scripts, sha);
    }
}

/* Writes the commands without a reply that must precede a fragment, and @ASKING. */
static void write_preamble(struct upstream *u, const struct fragment *f, struct buf *out)
{
    if (u->fenced && u->sent == NULL) {
        buf_add_bytes(out, BYTES_LIT("*1\r\n$7\r\n@RESUME\r\n"));
        u->fenced = false;
        /* After an error, send the session and the scripts again. The other node may have lacked
         * the user and have it now, or may have forgotten a script. */
        u->session.is_set = false;
        u->scripts.len = 0;
    }
    if (f->job->flags & JOB_UNWATCH) buf_add_bytes(out, BYTES_LIT("*1\r\n$8\r\n@UNWATCH\r\n"));
    write_tracking(u, false, out);
    peer__write_session(f->job, &u->session, out);
    write_scripts(u, f->job, out);
    if (f->job->flags & JOB_SELECTS) u->session.is_set = false;
    if (f->asking) buf_add_bytes(out, BYTES_LIT("*1\r\n$7\r\n@ASKING\r\n"));
}

void upstream__report(struct upstream *u, struct bytes command)
{
    if (u == NULL || u->link == NULL || command.len == 0) return;
    link__write(u->link, u->channel, command);
    /* The number of commands is unknown here, and cannot exceed that of their bytes. */
    u->is_numbered = false;
    u->serial += command.len;
    if (u->serial > u->link->serial) u->link->serial = u->serial;
}

void upstream__keep_reported(struct proxy_client *p, struct topo_id id)
{
    struct buf *commands = &((struct proxy_worker *)part_state(p->worker, proxy))->scratch;
    struct upstream *u = upstream__find(p, id);
    if (u == NULL) u = upstream_open(p, id);
    if (u->link == NULL || u->sent != NULL) return;
    commands->len = 0;
    write_tracking(u, true, commands);
    peer__write_session(&(struct proxy_job){.client = p}, &u->session, commands);
    upstream__report(u, buf_bytes(commands));
}

static void write_fragment(struct upstream *u, struct fragment *f, bool has_successor)
{
    struct buf *preamble = &((struct proxy_worker *)part_state(u->client->worker, proxy))->scratch;
    preamble->len = 0;
    write_preamble(u, f, preamble);
    if (unlikely(f->inquires)) inquiry__write(f, preamble);
    upstream__report(u, buf_bytes(preamble));
    if (unlikely(f->inquires)) return;
    if (has_successor && (f->job->flags & JOB_HAS_RECEIPT) && f->job->map->marks_count == 0) {
        inquiry__number(u, f);
        link__write(u->link, u->channel, buf_bytes(&f->request));
    } else {
        upstream__report(u, buf_bytes(&f->request));
    }
    u->link->quick_unsent += (f->job->flags & JOB_PIPELINED) != 0;
}

void upstream__send(struct fragment *f, bool has_successor)
{
    assert(f->state == FRAGMENT_UNSENT);
    struct proxy_client *p = f->job->client;
    struct upstream *u = upstream__find(p, f->node);
    if (u == NULL) u = upstream_open(p, f->node);
    if (u->lost && u->sent == NULL) u->was_delivered = false;
    if (!f->inquires) f->question.ticket.channel = 0;
    f->was_written = u->link != NULL;
    if (f->was_written) write_fragment(u, f, has_successor);
    if (f->job->flags & JOB_BEGINS_TXN) away__find(p, f->node)->tag = u->tag;
    f->state = FRAGMENT_SENT;
    f->replies_due = f->inquires ? 1 : f->commands + f->asking;
    f->reply.len = 0;
    f->next_sent = NULL;
    *u->sent_tail = f;
    u->sent_tail = &f->next_sent;
    p->in_flight++;
}

bool upstreams__unblock(struct conn *c, struct bytes error)
{
    bool sent = false;
    if (!proxy_blocks(c)) return false;
    for (struct upstream *u = proxy__of(c)->upstreams; u != NULL; u = u->next) {
        if (u->sent == NULL || u->link == NULL) continue;
        link__signal(u->link, u->channel, error.len > 0 ? FRAME_UNBLOCK_ERROR : FRAME_UNBLOCK);
        proxy__of(c)->jobs->flags |= JOB_UNBLOCKED;
        sent = true;
    }
    return sent;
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
    if (type == RESP_ARRAY || type == RESP_SET || type == RESP_MAP || type == RESP_PUSH)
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

/* Passes an invalidation from another node on to the client. The push message holds the array of
 * the changed keys, or nothing if all may have changed. */
static void take_invalidation(struct upstream *u, struct bytes wire)
{
    size_t head = dispatch_wire_head(wire, &(int64_t){0});
    if (tracking_of(u->client->conn) != NULL)
        tracking_report(u->client->conn, bytes_view(wire.data + head, wire.len - head));
}

/* Returns the length of the whole replies at the start of `in`. */
static size_t read_replies(struct upstream *u, struct bytes in)
{
    size_t at = 0;
    while (at < in.len) {
        struct bytes rest = bytes_view(in.data + at, in.len - at);
        bool is_push = rest.data[0] == RESP_PUSH;
        int64_t length = u->sent != NULL || is_push ? reply_length(u, rest) : -1;
        u->lost |= length < 0;
        if (length <= 0) break;
        (is_push ? take_invalidation : take_reply)(u, bytes_view(rest.data, (size_t)length));
        at += (size_t)length;
    }
    return at;
}

void upstream__hear(struct upstream *u, struct bytes data)
{
    proxy__wake(u->client);
    if (u->lost || u->client->conn == NULL) return;
    if (u->in.len == 0) {
        size_t taken = read_replies(u, data);
        if (taken < data.len) buf_add(&u->in, data.data + taken, data.len - taken);
        return;
    }
    buf_add_bytes(&u->in, data);
    size_t taken = read_replies(u, buf_bytes(&u->in));
    if (taken > 0) buf_consume(&u->in, taken);
}

void upstreams__poll(struct proxy_client *p)
{
    for (struct upstream **at = &p->upstreams; *at != NULL;) {
        struct upstream *u = *at;
        if (u->lost || p->conn == NULL) {
            *at = u->next;
            upstream_close(u);
        } else {
            at = &u->next;
        }
    }
}

/* ---- Timeouts, checked once a second. */

static bool is_hopeless(const struct upstream *u)
{
    if (u->sent != NULL && u->sent->is_optional && u->silent_s > OPTIONAL_SILENT_S_MAX) return true;
    return node.stopping || (u->silent_s > SILENT_S_MAX && !proxy_blocks(u->client->conn));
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
            u->lost = true;
            proxy__wake(p);
        } else if (u->in.len == 0) {
            buf_free(&u->in);
        }
    }
}
