/* node/operator/http/upstream.c: a request reaches the data as an ordinary client. Its thread makes a
 * socket pair and hands one end to a worker. The worker opens a connection on it, logs it in,
 * and sends two integers: an enum http_admission, and the user's workspace (account.h). The thread then
 * works for that workspace. Its memory counts as that connection's, so the worker takes it back by closing the
 * connection (node/core/memory_wait.c). */
#include "node/operator/http/http_priv.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "node/access/acl/acl.h"
#include "node/access/workspace/workspace.h"
#include "node/core/conn_memory.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/rt/inbox.h"
#include "shard/rt/sock.h"

#define READ_BYTES (16u << 10)
#define WRITES_MAX 16u /* After so many, the replies are read. */
#define FREE_BYTES (1u << 20)
#define ESCAPE_BYTES 6u /* JSON writes a control character as \u0000. */
#define PEER_CHECK_MS 500
#define PARSED_BYTES_PER_MS (64u << 10)

struct handover { /* The message that hands a socket to a worker. The worker frees the message. */
    struct inbox_link link;
    int fd;
    const struct relay *relay;
    struct http_credentials who;
    bool needs_password;
    char peer[64], local[64];
};

/* ---- on the worker */

static enum http_admission log_in(struct conn *c, const struct handover *h)
{
    if (h->who.kind == HTTP_NODE) {
        c->session.user = ACL_NODE;
        c->session.authenticated = true;
        return HTTP_ADMITTED;
    }
    if (h->who.kind == HTTP_SECRET)
        return acl_become(&c->session, BYTES_LIT("default")) ? HTTP_ADMITTED : HTTP_DENIED;
    bool known = h->who.kind == HTTP_ANONYMOUS
                     ? c->session.authenticated
                     : acl_log_in_by_hash(c, bytes_of(h->who.user), h->who.password_hash);
    if (!known) return HTTP_DENIED;
    return h->needs_password && acl_has_no_password(c->session.user) ? HTTP_PROTECTED
                                                                     : HTTP_ADMITTED;
}

static enum http_admission seat_tenant(struct conn *c, const struct handover *h)
{
    c->relay = h->relay;
    conn_pace_early(c);
    return workspace_take_seat(c, acl_workspace(c->session.user)) == NULL ? HTTP_ADMITTED
                                                                          : HTTP_UNAVAILABLE;
}

/* Opens the connection even beyond maxclients, because metrics and the console are needed most when
 * a node is full. */
static void adopt(struct worker *w, const struct handover *h)
{
    if (w->stage != WORKER_RUNS) {
        (void)close(h->fd);
        return;
    }
    atomic_fetch_add_explicit(&node.clients, 1, memory_order_relaxed);
    struct conn *c = conn__open(w, h->fd, CONN_UNIX);
    if (c == NULL) return;
    /* From here on the connection has the address of the HTTP client. */
    c->flags &= ~(uint32_t)CONN_UNIX;
    c->flags |= CONN_ADMIN_PORT;
    memcpy(c->peer, h->peer, sizeof c->peer);
    memcpy(c->local, h->local, sizeof c->local);
    c->session.proto = 3;
    enum http_admission admission = log_in(c, h);
    uint64_t tenant =
        admission == HTTP_ADMITTED ? work_memory_for(acl_workspace(c->session.user)).tenant : 0;
    if (tenant != 0) admission = seat_tenant(c, h);
    char greeting[48];
    int len = snprintf(greeting, sizeof greeting, "*2\r\n:%d\r\n:%lld\r\n", (int)admission,
                       (long long)tenant);
    sock_try_send(h->fd, greeting, (size_t)len);
    if (admission != HTTP_ADMITTED) conn_close_now(c);
}

static void take_handovers(struct worker *w)
{
    for (struct inbox_link *link = inbox_take(module_state(w, http)); link != NULL;) {
        struct handover *h = container_of(link, struct handover, link);
        link = link->next;
        adopt(w, h);
        mem_free(MEM_CONN, h, sizeof *h);
    }
}

static bool has_handovers(const struct worker *w)
{
    return inbox_pending(module_state(w, http));
}

const struct worker_module http_module = {.on_demand = true,
                                          .state_bytes = sizeof(struct inbox),
                                          .go_on = take_handovers,
                                          .pending = has_handovers,
                                          .cron = http__take_sample,
                                          .bind = http_bind,
                                          .start = http_start,
                                          .stop = http_stop};

/* ---- on the thread of the HTTP connection */

static struct worker *next_worker(void)
{
    static _Atomic uint32_t turn;
    uint32_t index = atomic_fetch_add(&turn, 1) % atomic_load(&node.active);
    for (uint32_t i = 1; i < node.shards && worker_is_held_up(node.workers[index]); i++)
        index = (index + 1) % node.shards;
    return node.workers[index];
}

static enum http_admission refuse_crowd(struct exchange *x)
{
    buf_addf(&x->headers, "Retry-After: 1\r\n");
    (void)http__refuse(
        x, 503,
        "Too many requests, streams and WebSockets are open. Close some, or try again later.");
    return HTTP_UNAVAILABLE;
}

static void work_for_tenant(struct exchange *x, uint64_t tenant)
{
    const struct http_request *r = &x->request;
    x->is_charged = account_quota(tenant) != 0;
    (void)account_enter(tenant);
    account_set_charge(&x->head, tenant, r->head.cap + r->headers.cap + r->target.cap);
    work_memory_release(&x->memory);
    x->memory.tenant = tenant;
}

static enum http_admission read_greeting(struct exchange *x)
{
    struct resp_value greeting;
    if (!http__reply(x, &greeting)) return HTTP_UNAVAILABLE;
    enum http_admission admission = (enum http_admission)greeting.items[0].integer;
    uint64_t tenant = (uint64_t)greeting.items[1].integer;
    if (tenant == 0) return admission;
    if (admission != HTTP_ADMITTED || !http__enter_as_tenant(x)) return refuse_crowd(x);
    http__upstream_tidy(&x->upstream);
    work_for_tenant(x, tenant);
    return HTTP_ADMITTED;
}

enum http_admission http__connect(struct exchange *x)
{
    if (!http__may_try_login(x)) return HTTP_UNAVAILABLE;
    if (!http__enter(x->stream, x->who.kind == HTTP_ANONYMOUS ? "default" : x->who.user))
        return refuse_crowd(x);
    int ends[2], error = -sock_pair(ends);
    if (error != 0) {
        (void)http__refuse(x, 503, "The node cannot open another connection: %s.", strerror(error));
        return HTTP_UNAVAILABLE;
    }
    struct handover *h = mem_alloc(MEM_CONN, sizeof *h);
    *h = (struct handover){.fd = ends[0],
                           .relay = &x->stream->relay,
                           .who = x->who,
                           .needs_password = x->policy.auth_required ||
                                             (x->policy.protected_mode && !x->stream->loopback)};
    memcpy(h->peer, x->stream->peer, sizeof h->peer);
    memcpy(h->local, x->stream->local, sizeof h->local);
    x->upstream.fd = ends[1];
    struct worker *w = next_worker();
    module_use(MODULE_http);
    inbox_add(module_state(w, http), &h->link);
    reactor_wake(&w->shard.reactor);
    return read_greeting(x);
}

void http__upstream_tidy(struct link *l)
{
    buf_consume(&l->in, l->used);
    l->used = 0;
    buf_shrink(&l->in, 0);
    arena_free(&l->values);
    arena_init(&l->values);
}

struct pollfd http__upstream_events(const struct exchange *x)
{
    bool has_output = x->upstream.out.len > 0 || x->unsent.len > 0;
    return (struct pollfd){.fd = x->upstream.fd, .events = has_output ? POLLIN | POLLOUT : POLLIN};
}

static void send_some(struct exchange *x)
{
    struct buf *out = &x->upstream.out;
    for (uint32_t i = 0; i < WRITES_MAX; i++) {
        if (out->len == 0 && !http_pieces_take(&x->unsent, out)) return;
        ssize_t n = write(x->upstream.fd, out->data, out->len);
        if (n > 0) buf_consume(out, (size_t)n);
        if (out->len > 0) return;
        buf_free(out);
    }
}

/* A partial reply is parsed again from its start each time. To keep the total cost linear, this
 * reads until the input has doubled, or has paused for about as long as a parse takes. */
bool http__upstream_pump(struct exchange *x)
{
    struct link *l = &x->upstream;
    send_some(x);
    http__upstream_tidy(l);
    size_t before = l->in.len;
    struct pollfd more = {.fd = l->fd, .events = POLLIN};
    do {
        if (l->in.len > HTTP_REPLIES_BYTES_MAX) return l->in.len > before;
        uint8_t *room = buf_room(&l->in, READ_BYTES);
        ssize_t n = read(l->fd, room, l->in.cap - l->in.len);
        if (n <= 0) return l->in.len > before || (n < 0 && errno == EAGAIN);
        l->in.len += (size_t)n;
    } while (l->in.len < 2 * before &&
             http__poll(&more, 1, http__now_ms() + (int64_t)(before / PARSED_BYTES_PER_MS)) > 0);
    return true;
}

int http__upstream_take(struct link *l, struct resp_value *out)
{
    size_t used;
    do {
        arena_rewind(&l->values, l->empty);
        if (l->used == l->in.len) return 0;
        int found =
            resp_value_parse(&l->values, l->in.data + l->used, l->in.len - l->used, out, &used);
        if (found <= 0) return found;
        l->used += used;
    } while (out->type == RESP_ATTRIBUTE);
    return 1;
}

bool http__refuse_large_reply(struct exchange *x)
{
    return http__refuse(x, 422,
                        "The replies are larger than %u MiB. Read the data in parts (SCAN, "
                        "GETRANGE), or with a Redis client.",
                        HTTP_REPLIES_BYTES_MAX >> 20);
}

/* What all connections may be about to allocate. Their threads cannot see each other's plans. */
static _Atomic size_t promised_bytes;

static size_t promise(struct exchange *x, size_t bytes)
{
    size_t more = bytes - x->promised_bytes; /* It wraps around for a decrease. */
    size_t all = atomic_fetch_add(&promised_bytes, more) + more;
    x->promised_bytes = bytes;
    return all;
}

bool http__may_allocate(struct exchange *x, size_t bytes)
{
    size_t all = promise(x, bytes);
    if (bytes < SMALL_OUTPUT_BYTES ||
        (!account_must_stop(account_payer(), bytes) &&
         ((x->is_charged ? all : bytes) < FREE_BYTES || headroom_has(all + headroom_reserve()))))
        return true;
    http__release(x);
    return false;
}

bool http__affords(struct exchange *x)
{
    struct bytes in = buf_bytes(&x->upstream.in);
    size_t text_bytes = 0;
    for (size_t i = 0; i < in.len; i++)
        text_bytes += in.data[i] < ' ' ? ESCAPE_BYTES : 1;
    if (2 * text_bytes > x->body.cap - x->body.len) text_bytes += x->body.len;
    return http__may_allocate(x, 2 * (in.len + text_bytes)); /* Buffers grow by doubling. */
}

bool http__hold_input(struct exchange *x, size_t held_bytes, size_t more_bytes)
{
    if (!x->is_charged) return work_memory_resize(&x->memory, held_bytes + more_bytes);
    /* A thread cannot stand in a line, so its input is refused if the others have reached the limit. */
    return (held_bytes <= 4 * SMALL_OUTPUT_BYTES ||
            account_has_room(account_payer(), -mem_thread_bytes())) &&
           http__may_allocate(x, more_bytes);
}

void http__release(struct exchange *x)
{
    (void)promise(x, 0);
}

static bool wait_for_input(struct exchange *x)
{
    struct pollfd p = http__upstream_events(x);
    http__upstream_tidy(&x->upstream);
    http__report_memory(x->stream);
    int ready = http__poll(&p, 1, http__now_ms() + PEER_CHECK_MS);
    if (ready < 0) return http__refuse(x, 503, "The node is stopping.");
    /* The client has disconnected. Closing the connection to the worker then cancels a blocked
     * command. */
    if (ready == 0 && http__peer_left(x->stream)) return false;
    if (http__now_ms() > x->deadline_ms)
        return http__refuse(x, 504,
                            "The node did not answer in time; the commands may have run. Those "
                            "that wait long need the WebSocket.");
    bool is_open = http__upstream_pump(x);
    if (is_open && http__affords(x)) return true;
    bool is_large = x->upstream.in.len > HTTP_REPLIES_BYTES_MAX;
    x->must_pour = x->has_writes && (is_open || is_large);
    if (x->must_pour) return false;
    if (is_open) return http__refuse(x, 503, HTTP_NO_MEMORY);
    if (is_large) return http__refuse_large_reply(x);
    return http__refuse(x, 502,
                        "The node closed the connection before it had answered all commands.");
}

struct bytes http__unread(const struct exchange *x)
{
    const struct link *l = &x->upstream;
    return l->used < l->in.len ? bytes_view(l->in.data + l->used, l->in.len - l->used)
                               : BYTES_LIT("");
}

/* It has a deadline of its own, because a client may take longer than the request's to read. */
bool http__upstream_fill(struct exchange *x, size_t bytes)
{
    struct link *l = &x->upstream;
    if (http__unread(x).len >= bytes) return true;
    for (int64_t deadline_ms = http__now_ms() + HTTP_COMMANDS_MS; http__unread(x).len < bytes;) {
        if (l->used > 0) http__upstream_tidy(l);
        size_t wanted = max_u64(bytes, READ_BYTES) - l->in.len;
        send_some(x);
        ssize_t n = read(l->fd, buf_room(&l->in, wanted), wanted);
        if (n == 0 || (n < 0 && errno != EAGAIN)) return false;
        if (n > 0) {
            l->in.len += (size_t)n;
            continue;
        }
        struct pollfd p = http__upstream_events(x);
        http__report_memory(x->stream);
        int ready = http__poll(&p, 1, http__now_ms() + PEER_CHECK_MS);
        if (ready < 0 ||
            (ready == 0 && (http__peer_left(x->stream) || http__now_ms() > deadline_ms)))
            return false;
    }
    return true;
}

bool http__reply(struct exchange *x, struct resp_value *out)
{
    do {
        int found;
        while ((found = http__upstream_take(&x->upstream, out)) == 0)
            if (!wait_for_input(x)) return false;
        if (found < 0) return http__refuse(x, 422, HTTP_UNREADABLE);
    } while (out->type == RESP_PUSH);
    return true;
}

bool http__good_reply(struct exchange *x, struct resp_value *out)
{
    if (!http__reply(x, out)) return false;
    if (out->type != RESP_ERROR) return true;
    struct bytes rest = out->text, code = fields_cut(&rest, ' ');
    int status = bytes_is(code, "NOPERM")                              ? 403
                 : bytes_is(code, "LOADING") || bytes_is(code, "BUSY") ? 503
                                                                       : 400;
    return http__refuse(x, status, "%.*s", (int)out->text.len, (const char *)out->text.data);
}
