/* Input and replies of a connection, on its worker. Input is parsed in place in the receive
 * buffer, and leftovers are copied once. Replies are appended to `out`, or to `held` while an
 * earlier answer from another shard is outstanding. conn_send.c sends them. */
#include "node/core/conn.h"
#include "node/core/conn_memory.h"
#include "node/core/conn_priv.h"

#include <stdio.h>
#include <unistd.h>

#include "node/core/commands.h"
#include "node/core/memory_wait.h"
#include "node/core/oversized.h"
#include "node/core/push.h"
#include "node/core/secure.h"
#include "node/operator/config/config.h"
#include "node/requests/dispatch/block.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/offload/stats.h"
#include "shard/rt/io_pace.h"
#include "shard/rt/sock.h"

/* Reading from the socket pauses when this much input is waiting to run. */
#define IN_PAUSE_BYTES (4 * ITERATION_CONN_BYTES_MAX)
#define MOVED_BYTES_MIN (256u << 10)   /* A reply of this size is not copied to `out`. */
#define UNBOUND_INPUT_BYTES (4u << 10) /* See bind_for_input(). */
#define CHUNK_BYTES_MAX (512u << 10)   /* It is below the least client-query-buffer-limit. */
#define LONG_ARGUMENT_BYTES 2048u
#define FEW_REQUESTS 4u
#define ERR_CLOSES                                                                                 \
    "-OOM the connections of this workspace take too much memory, so this one is closed. Read "    \
    "replies and messages sooner, or have the quota raised with WS QUOTA id BYTES n\r\n"
#define ERR_CLOSES_UNBOUND                                                                         \
    "-OOM the node has no memory for the messages of this connection, so it is closed. Read "      \
    "them sooner, or give the node more memory\r\n"

bool acl_free[ACL_USERS_MAX] = {[ACL_NODE] = true, [ACL_PEER] = true};
const struct authority *authority;

/* ---- Opening and closing a connection */

static void on_data(struct io_stream *s, const uint8_t *data, size_t len);
static void on_early_data(struct io_stream *s, const uint8_t *data, size_t len);
static void on_sealed(struct io_stream *s, const uint8_t *data, size_t len);
static void on_close(struct io_stream *s, int32_t err);
static void on_sealed_close(struct io_stream *s, int32_t err);
static void on_gone(struct io_stream *s);
static const struct io_stream_events conn_events = {
    .on_data = on_data, .on_close = on_close, .on_sent = conn__on_sent, .on_gone = on_gone};
static const struct io_stream_events early_events = {
    .on_data = on_early_data, .on_close = on_close, .on_sent = conn__on_sent, .on_gone = on_gone};
static const struct io_stream_events tls_events = {.on_data = on_sealed,
                                                   .on_close = on_sealed_close,
                                                   .on_sent = conn__on_sent,
                                                   .on_gone = on_gone};

static uint32_t take_index(struct worker *w)
{
    if (w->conns_free_count == 0) {
        uint32_t old = w->conns_cap, cap = old == 0 ? 64 : old * 2;
        w->conns = mem_resize(MEM_CONN, w->conns, old * sizeof *w->conns, cap * sizeof *w->conns);
        w->conns_free = mem_resize(MEM_CONN, w->conns_free, old * sizeof *w->conns_free,
                                   cap * sizeof *w->conns_free);
        memset(w->conns + old, 0, (cap - old) * sizeof *w->conns);
        for (uint32_t i = cap; i > old; i--)
            w->conns_free[w->conns_free_count++] = i - 1;
        w->conns_cap = cap;
    }
    return w->conns_free[--w->conns_free_count];
}

static void enlist(struct conn *c)
{
    struct worker *w = c->worker;
    c->index = take_index(w);
    w->conns[c->index] = c;
    stat_bump32(&w->conns_count, 1);
}

static void delist(const struct conn *c)
{
    struct worker *w = c->worker;
    w->conns[c->index] = NULL;
    w->conns_free[w->conns_free_count++] = c->index;
    stat_bump32(&w->conns_count, UINT32_MAX);
}

bool conn_is_local(const struct conn *c)
{
    /* Another node forwards for a client that may be on any machine. */
    if (c->flags & CONN_PEER) return false;
    return (c->flags & CONN_UNIX) || strncmp(c->peer, "127.", 4) == 0 ||
           strncmp(c->peer, "[::1]", 5) == 0;
}

struct conn_traits conn_traits(const struct conn *c)
{
    struct conn_traits t = {.user = ""};
    FOR_MODULES(p, conn_describe)
    p->conn_describe(c, &t);
    return t;
}

void conn_review(struct conn *c)
{
    if (c->flags & CONN_CLOSING) return;
    struct conn_traits t = conn_traits(c);
    bool is_bound = c->session.access & ACCESS_SCOPED,
         has_reason = t.all_inspected || t.subscriber || t.tracks;
    c->flags &= ~(uint32_t)(CONN_INSPECTED | CONN_ONLY_BOUND);
    if (is_bound || has_reason) c->flags |= CONN_INSPECTED;
    if (is_bound && !has_reason && !conn_is_peer(c)) c->flags |= CONN_ONLY_BOUND;
    c->inspected_for_now = t.all_inspected;
}

static void inspect_for_now(struct conn *c, void *unused)
{
    (void)unused;
    c->flags = (c->flags | CONN_INSPECTED) & ~(uint32_t)CONN_ONLY_BOUND;
    c->inspected_for_now = true;
}

void conn_inspect_all(struct worker *w)
{
    worker_each_conn(w, inspect_for_now, NULL);
}

void conn_choose_cluster_ids(void)
{
    uint64_t bits;
    rng_secret(&bits, sizeof bits);
    atomic_store(&node.next_client_id, bits >> 13 | UINT64_C(1) << 51);
}

static struct conn *conn_new(struct worker *w, struct io *io, uint32_t kind)
{
    struct conn *c = mem_zalloc(MEM_CONN, sizeof *c);
    c->stream.events = kind == CONN_TLS ? &tls_events
                       : node_loading() ? &early_events
                                        : &conn_events;
    c->worker = w;
    c->io = io;
    c->flags = kind;
    c->id = atomic_fetch_add_explicit(&node.next_client_id, 1, memory_order_relaxed);
    c->session = (struct session){.proto = 2};
    buf_init(&c->in, MEM_CONN);
    buf_init(&c->out, MEM_CONN);
    buf_init(&c->sending, MEM_CONN);
    buf_init(&c->held, MEM_CONN);
    c->pieces_tail = &c->pieces;
    c->output_fits = OUT_PAUSE_BYTES;
    c->deal = w->deal - (w->index >= atomic_load_explicit(&node.active, memory_order_relaxed));
    c->created_ms = c->active_ms = reactor_now_ms(&w->shard.reactor);
    return c;
}

static void begin_service(struct conn *c)
{
    enlist(c);
    if (c->flags & CONN_TLS) secure_open(c);
    FOR_MODULES(p, conn_opened)
    p->conn_opened(c);
    conn_review(c);
    if (tier_settings.in_use) c->flags |= CONN_OFFLOADS;
}

struct conn *conn__open_carried(struct worker *w, struct io *io, const char *peer)
{
    struct conn *c = conn_new(w, io, 0);
    c->stream.fd = -1;
    c->pinned = true;
    (void)snprintf(c->peer, sizeof c->peer, "%s", peer);
    begin_service(c);
    return c;
}

struct conn *conn__open(struct worker *w, int fd, uint32_t kind)
{
    struct conn *c = conn_new(w, w->shard.io, kind);
    sock_peer_name(fd, c->peer, sizeof c->peer);
    sock_local_name(fd, c->local, sizeof c->local);
    if (kind != CONN_UNIX) {
        sock_set_nodelay(fd);
        if (headroom_unsent_max() > 0) sock_limit_unsent(fd, headroom_unsent_max());
        sock_set_keepalive(fd, config.tcp_keepalive_s);
    }
    enum rc rc = w->shard.io->ops->stream_open(w->shard.io, &c->stream, fd);
    if (rc != RC_OK) {
        log_warning("net", "cannot receive on an accepted connection: %s{error}", rc_text(rc));
        (void)close(fd);
        mem_free(MEM_CONN, c, sizeof *c);
        atomic_fetch_sub_explicit(&node.clients, 1, memory_order_relaxed);
        return NULL;
    }
    stat_bump(&w->shard.stats.connections_received, 1);
    begin_service(c);
    return c;
}

void conn__move(struct conn *c, struct worker *to)
{
    assert(worker_is_self(c->worker) && worker_is_held(to) && c->pends_count == 0);
    struct worker *from = c->worker;
    enum rc rc = io_stream_open(to->shard.io, &c->stream, c->stream.fd);
    if (rc != RC_OK) {
        rc = io_stream_open(from->shard.io, &c->stream, c->stream.fd);
        /* Reopening on the old worker cannot fail: the stream reuses the I/O slot that it has just
         * freed. */
        assert(rc == RC_OK);
        conn_pace(c);
        return;
    }
    delist(c);
    c->worker = to;
    c->io = to->shard.io;
    conn_pace(c);
    enlist(c);
    conn_review(c);
}

void conn__adopt_tls(struct conn *c, struct tls *tls)
{
    c->stream.events = &tls_events;
    c->flags |= CONN_TLS;
    secure_adopt(c, tls);
}

static void free_text(char *text)
{
    if (text != NULL) mem_free(MEM_CONN, text, strlen(text) + 1);
}

static void on_gone(struct io_stream *s)
{
    struct conn *c = container_of(s, struct conn, stream);
    secure_free(c);
    work_memory_release(&c->unread);
    buf_free(&c->in);
    buf_free(&c->out);
    while (c->pieces != NULL)
        conn__drop_piece(c);
    buf_free(&c->sending);
    buf_free(&c->held);
    buf_free(&c->preface);
    mem_free(MEM_CONN, c->pends, c->pends_cap * sizeof *c->pends);
    mem_free(MEM_CONN, c->far_bytes, node.shards * sizeof *c->far_bytes);
    free_text(c->session.name);
    free_text(c->session.lib_name);
    free_text(c->session.lib_ver);
    mem_free(MEM_CONN, c, sizeof *c);
}

void conn_close_now(struct conn *c)
{
    if (c->flags & CONN_CLOSING) return;
    struct worker *w = c->worker;
    for (struct conn **link = &w->dirty; c->flags & CONN_DIRTY; link = &(*link)->dirty_next) {
        if (*link != c) continue;
        *link = c->dirty_next;
        break;
    }
    dispatch_conn_closes(c);
    /* The worker may be walking its ready list or its batch, so c stays in them. Both walks skip a
     * closing connection, and settle() in worker.c unlinks it. */
    c->flags = (c->flags & (CONN_READY | CONN_UNIX | CONN_FIN)) | CONN_CLOSING;
    for (module_conn *const *closed = module_steps.conn_closed; *closed != NULL; closed++)
        (*closed)(c);
    c->pends_count = c->waits = 0;
    delist(c);
    if (c->io == w->shard.io) atomic_fetch_sub_explicit(&node.clients, 1, memory_order_relaxed);
    if (!(c->flags & CONN_READY)) io_stream_close(c->io, &c->stream);
}

void conn_close_after_reply(struct conn *c)
{
    c->flags |= CONN_CLOSE_AFTER_REPLY;
    conn__dirty(c);
}

/* ---- Growing a connection's buffers, at the cost of its workspace */

bool conn__try_room(const struct conn *c, struct buf *b, size_t more)
{
    uint64_t before = account_enter(c->unread.tenant);
    bool has_room = buf_try_room(b, more);
    (void)account_enter(before);
    return has_room;
}

__attribute__((noinline)) void conn__grow(const struct conn *c, struct buf *b, size_t more)
{
    uint64_t before = account_enter(c->unread.tenant);
    (void)buf_grow(b, more);
    (void)account_enter(before);
}

static void add_push(struct conn *c, bool is_behind, struct bytes head, struct bytes rest);

/* Closes c after its replies so far and an error. `what` is plural. */
static COLD void close_for_memory(struct conn *c, const char *what)
{
    static _Thread_local int64_t logged_s; /* A peer returns at once, so few of them are logged. */
    int64_t now_s = reactor_now_ms(&c->worker->shard.reactor) / 1000;
    bool is_bound = c->unread.tenant != 0;
    if (c->flags & CONN_CLOSE_AFTER_REPLY) return;
    if (!conn_is_peer(c) || logged_s != now_s)
        log_warning(
            "net",
            "closing client id=%llu{client_id} addr=%s{peer}: the %s{what} of %s{whom} take too "
            "much memory",
            (unsigned long long)c->id, c->peer, what, is_bound ? "its workspace" : "clients");
    logged_s = now_s;
    /* A peer's client would take the error for the reply to a request that may have run. */
    struct bytes error = is_bound ? BYTES_LIT(ERR_CLOSES) : BYTES_LIT(ERR_CLOSES_UNBOUND);
    if (!conn_is_peer(c)) add_push(c, c->pends_count > 0, error, BYTES_LIT(""));
    conn_close_after_reply(c);
}

/* ---- Receiving and parsing input */

void conn__ready(struct conn *c)
{
    if ((c->flags & (CONN_READY | CONN_CLOSING | CONN_CLOSE_AFTER_REPLY)) || c->waits != 0) return;
    c->flags |= CONN_READY;
    c->drained = false;
    c->ready_next = NULL;
    *c->worker->ready_tail = c;
    c->worker->ready_tail = &c->ready_next;
}

static bool is_blocked(const struct conn *c)
{
    return c->waits != 0 || (c->flags & CONN_CLOSE_AFTER_REPLY);
}

static bool blocks_elsewhere(const struct conn *c)
{
    return c->module[CONN_MODULE(proxy)] != NULL && conn_traits(c).blocks_elsewhere;
}

/* True if c's requests wait, and its client has replies to read. */
static bool awaits_reader(const struct conn *c)
{
    return c->waits != 0 && (c->flags & CONN_SENDING) && !conn_is_peer(c);
}

/* The oldest gives no memory back before its client has written the whole pipeline. So its input may
 * grow as one request may. A workspace's client gets that only once it has stopped reading. */
static bool affords_rest_of_pipeline(const struct conn *c)
{
    uint64_t tenant = c->unread.tenant;
    bool has_turn = memory_wait_has_turn(c);
    if (account_quota(tenant) == 0) return has_turn && !conn__memory_is_short(c);
    return (has_turn || !account_is_full(tenant, c->in.cap)) && !conn_is_read(c) &&
           account_takes_work(tenant, c->in.cap);
}

/* True if c's socket must still be read although its requests wait. A client in a blocking command
 * may write a lot before it reads, or plan to unblock itself from another connection. A client
 * whose replies exceed the work budget may read them only after it has written its whole
 * pipeline. */
static bool is_read_on(const struct conn *c)
{
    if (awaits_reader(c) && affords_rest_of_pipeline(c)) return true;
    return unlikely((c->waits & (WAIT_BLOCKED | WAIT_OUTPUT)) || blocks_elsewhere(c)) &&
           !conn__memory_is_short(c) && account_has_room(c->unread.tenant, (int64_t)c->in.cap);
}

/* While its account is full, a connection's pipeline waits with its client. */
static size_t pause_bytes(const struct conn *c)
{
    bool is_full = (c->waits & WAIT_MEMORY) || account_is_full(c->unread.tenant, 0);
    return unlikely(is_full) ? SMALL_OUTPUT_BYTES : IN_PAUSE_BYTES;
}

/* Pauses reading if much input is waiting. A single larger request is read to its end, since
 * none of it can run before that. */
static void pause_if_long(struct conn *c)
{
    size_t waiting = c->in.len - c->in_done;
    if (waiting < SMALL_OUTPUT_BYTES || (c->flags & CONN_RECV_PAUSED) || waiting < pause_bytes(c))
        return;
    if (!is_blocked(c) && waiting < c->parser.bytes_wanted) return;
    if (is_read_on(c)) return;
    c->flags |= CONN_RECV_PAUSED;
    io_stream_pause(c->io, &c->stream);
}

/* True if all earlier requests have been dispatched, and one of at least `bytes` is still arriving. */
static bool awaits_request(const struct conn *c, size_t bytes)
{
    return c->parser.bytes_wanted >= bytes && c->parsed == 0 && !is_blocked(c) &&
           c->in.len - c->in_done < c->parser.bytes_wanted;
}

/* Decides about an unfinished request, before `more` bytes of it are added to the input. */
static void admit_input(struct conn *c, size_t more)
{
    if (likely(!awaits_request(c, SMALL_OUTPUT_BYTES))) return;
    if (c->parser.bytes_wanted >= FREE_REQUEST_BYTES)
        oversized_check(c, more);
    else if (c->parser.bytes_wanted > c->in.cap)
        (void)memory_wait_admits(c, 0);
}

/* A workspace's client that is stuck in its pipeline needs a turn to be read on. Other clients need none. */
static void admit_rest_of_pipeline(struct conn *c)
{
    if (awaits_reader(c) && !(c->waits & WAIT_MEMORY) && account_quota(c->unread.tenant) != 0 &&
        !conn_is_read(c))
        (void)memory_wait_admits(c, c->in.cap);
}

void conn__throttle(struct conn *c)
{
    admit_input(c, 0);
    if (unlikely(c->flags & CONN_RECV_PAUSED)) admit_rest_of_pipeline(c);
    bool blocked = is_blocked(c) && !is_read_on(c);
    if ((blocked || (c->flags & CONN_READY)) && c->in.len - c->in_done >= pause_bytes(c) / 2) {
        pause_if_long(c);
        return;
    }
    if (!(c->flags & CONN_RECV_PAUSED) || blocked) return;
    c->flags &= ~(uint32_t)CONN_RECV_PAUSED;
    io_stream_resume(c->io, &c->stream);
}

static inline void copy_chunk(struct conn *c)
{
    if (c->chunk != NULL) conn__add(c, &c->in, c->chunk, c->chunk_len);
    c->chunk = NULL;
}

/* A large request fills receive buffers that mostly lie one behind the other, so it can run in place
 * too. Input that a limit may have to refuse is copied, because that is where it is judged. */
static bool continues_chunk(const struct conn *c, const uint8_t *data, size_t len)
{
    return c->chunk != NULL && data == c->chunk + c->chunk_len &&
           c->chunk_len + len <= CHUNK_BYTES_MAX && c->session.authenticated &&
           c->unread.tenant == 0 && !account_all_are_full;
}

/* Doubling could leave half of a large request's buffer empty, and that room would count as taken when the
 * request runs. Growing by at least a quarter keeps one of many arguments cheap. */
static bool try_room_for_input(struct conn *c, size_t more)
{
    size_t wanted = c->in_done + c->parser.bytes_wanted;
    size_t most = wanted > c->in.len ? max_u64(wanted + more, c->in.cap + c->in.cap / 4) : SIZE_MAX;
    uint64_t before = account_enter(c->unread.tenant);
    bool has_room = buf_try_room_up_to(&c->in, more, most);
    (void)account_enter(before);
    return has_room;
}

static void on_data(struct io_stream *s, const uint8_t *data, size_t len)
{
    struct conn *c = container_of(s, struct conn, stream);
    if (c->flags & (CONN_CLOSING | CONN_CLOSE_AFTER_REPLY)) {
        c->flags |= CONN_UNHEARD;
        return;
    }
    struct worker *w = c->worker;
    c->in_bytes += len;
    stat_bump(&w->shard.stats.net_in_bytes, len);
    c->active_ms = reactor_now_ms(&w->shard.reactor);
    if (c->in.len == 0 && c->chunk == NULL && likely(!(c->flags & (CONN_TLS | CONN_SKIPS)))) {
        c->chunk = data;
        c->chunk_len = len;
    } else if (continues_chunk(c, data, len)) {
        c->chunk_len += len;
    } else {
        copy_chunk(c);
        if (c->in.len - c->in_done + len > config.client_query_buffer_limit) {
            log_warning("net",
                        "closing client id=%llu{client_id} addr=%s{peer}: query buffer over "
                        "client-query-buffer-limit (%llu{limit_bytes})",
                        (unsigned long long)c->id, c->peer,
                        (unsigned long long)config.client_query_buffer_limit);
            conn_close_now(c);
            return;
        }
        admit_input(c, len);
        if (unlikely(c->in.len >= FREE_REQUEST_BYTES) && !try_room_for_input(c, len)) {
            log_warning("net", "closing client id=%llu{client_id}: no memory for its input",
                        (unsigned long long)c->id);
            conn_close_now(c);
            return;
        }
        conn__add(c, &c->in, data, len);
        if (unlikely(c->flags & CONN_SKIPS)) oversized_skip(c);
        if (unlikely(c->flags & CONN_SKIPS)) return;
        pause_if_long(c);
        /* A large bulk string is still arriving, so parsing would be futile. */
        if (c->consumed == 0 && c->in.len - c->in_done < c->parser.bytes_wanted) return;
    }
    conn__ready(c);
    /* conn__settle() does not run for a paused connection, so copy its input before the receive
     * buffer is reused. */
    if (unlikely(!(c->flags & CONN_READY))) copy_chunk(c);
}

/* A worker that opens its WAL polls for I/O several times without running requests, and each
 * poll reuses the receive buffers. So input is always copied until the node serves. */
static void on_early_data(struct io_stream *s, const uint8_t *data, size_t len)
{
    on_data(s, data, len);
    copy_chunk(container_of(s, struct conn, stream));
    if (!node_loading()) s->events = &conn_events;
}

static void on_sealed(struct io_stream *s, const uint8_t *data, size_t len)
{
    secure_hear(container_of(s, struct conn, stream), bytes_view(data, len));
}

void conn__hear(struct conn *c, struct bytes text)
{
    on_data(&c->stream, text.data, text.len);
}

void conn__recall(struct conn *c)
{
    const struct bytes error =
        conn_is_peer(c)
            ? BYTES_LIT("-OOM the node of the key needs its memory. Retry later\r\n")
            : BYTES_LIT("-OOM the connection closes, because the node needs its memory\r\n");
    if ((c->flags & CONN_DISMISSED) && !block_is_under_way(c)) (void)block_let_go(c, error);
    /* A WAIT could outlast the patience of those who need the memory. */
    if (!(c->flags & CONN_DISMISSED) && !conn_traits(c).blocks_elsewhere) return;
    FOR_MODULES(p, conn_unblock)
    (void)p->conn_unblock(c, error);
}

/* After EOF, the requests already received still run and are answered, as in Redis. Then the
 * connection closes. A blocked client that has left must not be served an element. */
void conn__close_if_drained(struct conn *c)
{
    if (block_outlasts_eof(c)) return;
    conn__recall(c);
    /* A paused request does not run, but the replies before it may hold popped elements. */
    bool is_paused = (c->waits & (WAIT_PAUSE | WAIT_BLOCKED | WAIT_ORDER)) == WAIT_PAUSE;
    if ((is_paused && (c->flags & CONN_OWES_WRITE)) || (!(c->flags & CONN_READY) && c->waits == 0))
        conn_close_after_reply(c);
    else if (c->waits & (WAIT_BLOCKED | WAIT_PAUSE))
        conn_close_now(c);
}

bool conn__outlasts_socket(struct conn *c)
{
    struct conn_traits t = conn_traits(c);
    /* In a recess, another shard sends a workspace's requests back unrun. */
    bool may_resend = c->unread.tenant != 0 && (c->due > 0 || c->returned_count > 0);
    bool has_requests = conn_input(c).len > 0 || t.runs_elsewhere || may_resend;
    if (!has_requests || t.replica || t.change_feed) {
        conn_close_now(c);
        return false;
    }
    c->flags |= CONN_GONE;
    io_stream_renew(c->io, &c->stream);
    return !(c->flags & CONN_CLOSING);
}

static void on_close(struct io_stream *s, int32_t err)
{
    struct conn *c = container_of(s, struct conn, stream);
    if (err != 0 && !conn__outlasts_socket(c)) return;
    c->flags |= CONN_EOF;
    conn__close_if_drained(c);
}

static void on_sealed_close(struct io_stream *s, int32_t err)
{
    if (err != 0 || !secure_hear_end(container_of(s, struct conn, stream))) on_close(s, err);
}

void conn__hear_end(struct conn *c)
{
    on_close(&c->stream, 0);
}

/* Computes a key's hash and slot without a call, which every request would pay for. */
__attribute__((flatten)) static inline struct db_key address(uint8_t db, struct bytes name)
{
    return db_key(db, name);
}

/* Addresses the name that a workspace's key is stored under, so that it is hashed once and can be
 * prefetched. Admission puts that name among the arguments. */
HOT_INLINE struct db_key address_in_scope(struct worker *w, const struct conn *c, struct bytes key)
{
    uint8_t *text = arena_alloc(&w->args, sizeof c->scope.text + key.len);
    memcpy(text, c->scope.text, sizeof c->scope.text);
    memcpy(text + c->scope.len, key.data, key.len);
    struct bytes name = bytes_view(text, c->scope.len + key.len);
    return (struct db_key){.name = name,
                           .hash = hash_bytes(name),
                           .slot = scope_is_tagged(scope_bytes(&c->scope)) ? c->scope_slot
                                                                           : slot_of_key(name),
                           .db = c->session.db};
}

/* Finds a request's command and addresses its first key. */
HOT_INLINE void prepare(struct worker *w, const struct conn *c, struct request *rq,
                        const struct resp_request *in, bool is_bound)
{
    const struct cmd_spec *spec = likely(in->argc > 0) ? commands_find(in->argv[0]) : NULL;
    if (spec != NULL && unlikely(spec->subs != NULL) && in->argc > 1) {
        const struct cmd_spec *sub = commands_find_sub(spec, in->argv[1]);
        if (sub != NULL) spec = sub;
    }
    rq->spec = spec;
    rq->argv = in->argv;
    rq->argc = in->argc;
    rq->wire_bytes = (uint32_t)(in->wire_bytes > UINT32_MAX ? UINT32_MAX : in->wire_bytes);
    rq->access = 0;
    if (spec == NULL || !request_has_key(rq)) {
        rq->key.slot = 0;
        return;
    }
    /* The copy of a long key must wait for admission, which can refuse it. */
    if (is_bound && spec_is_simple(spec, in->argc) && spec->workspace == IN_WS_KEYS &&
        likely(in->argv[spec->keys.first].len < FREE_REQUEST_BYTES))
        rq->key = address_in_scope(w, c, in->argv[spec->keys.first]);
    else
        rq->key = address(c->session.db, in->argv[spec->keys.first]);
    if (worker_shard_of(w, rq->key.slot) == w->index) db_prefetch_slot(w->shard.ks, &rq->key);
}

/* Copies the parser's error text, which another connection's error in this batch would
 * overwrite. */
__attribute__((noinline)) static const char *keep_text(struct arena *arena, const char *text)
{
    size_t bytes = strlen(text) + 1;
    return memcpy(arena_alloc(arena, bytes), text, bytes);
}

/* Parses up to `most` requests into the batch, but begins none at or after offset `until` of the
 * input. Returns true if c must not be parsed further in this batch. */
HOT_INLINE bool parse_requests(struct worker *w, struct conn *c, uint32_t most, size_t until,
                               bool is_bound)
{
    const bool known = c->session.authenticated;
    const struct resp_limits limits = {
        .multibulk_max = known ? MULTIBULK_MAX : MULTIBULK_UNAUTH_MAX,
        .bulk_max = known ? (int64_t)config.proto_max_bulk_len : BULK_UNAUTH_MAX,
        .authenticated = known,
    };
    const struct bytes in = conn_input(c);
    struct queued *q = w->batch + w->batch_count, *const end = q + most;
    enum resp_result result = RESP_DONE;
    size_t at = c->parsed;
    bool stops = false;
    if (until > in.len) until = in.len;
    while (q < end && at < until && likely(!stops)) {
        struct resp_request request UNINITIALIZED;
        result = resp_parse(&c->parser, &limits, &w->args, in.data + at, in.len - at, &request);
        if (unlikely(result != RESP_DONE)) break;
        q->conn = c;
        q->bad = NULL;
        q->end = at += request.wire_bytes;
        prepare(w, c, &q->rq, &request, is_bound);
        /* Parse only one request at a time for an unauthenticated client. The command may log it
         * in, which changes the parser's limits for the next request. */
        stops = !known;
        q++;
    }
    if (unlikely(result == RESP_BAD)) /* The connection closes when the batch reaches this entry. */
        *q++ = (struct queued){.conn = c, .end = at, .bad = keep_text(&w->args, c->parser.error)};
    w->batch_count = (uint32_t)(q - w->batch);
    c->parsed = at;
    c->drained = result != RESP_DONE || at >= in.len;
    return stops || c->drained;
}

/* It is a function of its own, so that other clients pay nothing for it. */
__attribute__((noinline)) static bool parse_bound_requests(struct worker *w, struct conn *c,
                                                           uint32_t most, size_t until)
{
    return parse_requests(w, c, most, until, true);
}

/* Returns what the requests from `first` on count toward c's share of the iteration. If they are mostly
 * long values in a chunk, leaving the rest to the next iteration would take as long, for the copy. */
static uint32_t weigh(const struct worker *w, const struct conn *c, uint32_t first, size_t bytes)
{
    if (likely(bytes < LONG_ARGUMENT_BYTES)) return (uint32_t)bytes;
    size_t arguments = 0;
    for (uint32_t i = first; i < w->batch_count; i++)
        arguments += w->batch[i].rq.argc;
    if (c->chunk != NULL && bytes >= arguments * LONG_ARGUMENT_BYTES)
        bytes /= CHUNK_BYTES_MAX / ITERATION_CONN_BYTES_MAX;
    return (uint32_t)(bytes > UINT32_MAX / 2 ? UINT32_MAX / 2 : bytes);
}

static bool has_had_share(const struct conn *c)
{
    return c->iteration_bytes >= ITERATION_CONN_BYTES_MAX ||
           c->iteration_commands >= ITERATION_CONN_COMMANDS_MAX;
}

__attribute__((flatten)) bool conn__fill(struct worker *w, struct conn *c)
{
    /* The connection stalled in an earlier batch of this iteration. Its skipped requests must
     * run first, in the next iteration. */
    if (unlikely(c->parsed != c->consumed)) return true;
    if ((c->flags & CONN_CLOSING) || is_blocked(c) || has_had_share(c)) return true;
    if (w->batch_count == BATCH_MAX) return false;
    size_t from = c->parsed;
    uint32_t first = w->batch_count, share = ITERATION_CONN_COMMANDS_MAX - c->iteration_commands;
    bool few = unlikely(c->flags & CONN_PARSES_FEW);
    c->flags &= ~(uint32_t)CONN_PARSES_FEW;
    if (few && share > FEW_REQUESTS) share = FEW_REQUESTS;
    uint32_t most = share < BATCH_MAX - first ? share : BATCH_MAX - first;
    size_t until = from + (ITERATION_CONN_BYTES_MAX - c->iteration_bytes);
    bool done =
        few | (unlikely(c->flags & CONN_ONLY_BOUND) ? parse_bound_requests(w, c, most, until)
                                                    : parse_requests(w, c, most, until, false));
    c->iteration_bytes += weigh(w, c, first, c->parsed - from);
    c->iteration_commands += w->batch_count - first;
    return done || has_had_share(c);
}

/* A short request that waits must not keep the buffer of a long one. */
static COLD void trim_input(struct conn *c)
{
    struct buf rest = {.tag = MEM_CONN};
    if (c->in.cap / 4 < c->in.len + c->parser.bytes_wanted) return;
    conn__add(c, &rest, c->in.data, c->in.len);
    buf_free(&c->in);
    c->in = rest;
}

/* Drops consumed input. The remainder is moved only once as many bytes have been consumed, so a
 * backlog of 100 MB is not copied in every iteration. */
static void consume(struct conn *c)
{
    c->in_done += c->consumed;
    if (c->in_done < c->in.len - c->in_done) return;
    buf_consume(&c->in, c->in_done);
    c->in_done = 0;
    if (c->in.len > 0 && conn__is_too_large_to_keep(c, &c->in, SIZE_MAX)) trim_input(c);
}

/* None of it will run, and the close must not wait for a request that blocks on another node. */
static COLD void refuse_input(struct conn *c)
{
    close_for_memory(c, "waiting requests");
    buf_free(&c->in);
    c->in_done = 0;
    c->parser = (struct resp_parser){.resume_at = 0};
    conn__recall(c);
}

/* Charges c's workspace for the input that arrived before c entered it. */
static COLD void charge_input(struct conn *c)
{
    c->owes_input = false;
    if (c->in.cap == 0) return;
    if (conn_input(c).len > SMALL_OUTPUT_BYTES && account_must_stop(c->unread.tenant, 0)) {
        /* It has been read already, so waiting would keep it. */
        refuse_input(c);
        return;
    }
    uint64_t before = account_enter(c->unread.tenant);
    uint8_t *charged = mem_try_resize(c->in.tag, c->in.data, c->in.cap, c->in.cap);
    (void)account_enter(before);
    if (charged != NULL)
        c->in.data = charged;
    else
        refuse_input(c);
}

/* A user's first request counts toward its workspace before it is complete. */
static void bind_for_input(struct conn *c)
{
    if (c->unread.tenant != 0 || conn_is_peer(c) || oversized_bind == NULL) return;
    if (awaits_request(c, UNBOUND_INPUT_BYTES)) oversized_bind(c);
}

void conn__settle(struct conn *c)
{
    if (c->flags & CONN_CLOSING) return;
    if (c->chunk != NULL) {
        if (c->consumed < c->chunk_len)
            conn__add(c, &c->in, c->chunk + c->consumed, c->chunk_len - c->consumed);
        c->chunk = NULL;
    } else if (c->consumed > 0) {
        consume(c);
    }
    if (c->in.len == 0 && conn__is_too_large_to_keep(c, &c->in, FREE_SLICE_BYTES) &&
        !conn__is_worth_keeping(c, &c->in, c->consumed))
        buf_shrink(&c->in, 0);
    c->parsed = c->consumed = 0;
    c->waits &= ~(uint32_t)WAIT_TURN;
    c->iteration_bytes = c->iteration_commands = 0;
    if (c->in.len > 0) bind_for_input(c);
    if (unlikely(c->owes_input)) charge_input(c);
}

void conn_resume(struct conn *c, uint32_t reasons)
{
    c->waits &= ~reasons;
    if (c->waits != 0 || (c->flags & CONN_CLOSING)) return;
    if ((c->flags & CONN_RECV_PAUSED) && c->in.len - c->in_done < pause_bytes(c)) {
        c->flags &= ~(uint32_t)CONN_RECV_PAUSED;
        io_stream_resume(c->io, &c->stream);
    }
    if (c->in.len > 0) conn__ready(c);
    if (c->flags & CONN_EOF) conn__close_if_drained(c);
}

/* ---- Keeping replies in the order of their requests */

static struct pend *push_pend(struct conn *c)
{
    if (c->pends_count == c->pends_cap) {
        uint32_t cap = c->pends_cap == 0 ? 16 : c->pends_cap * 2;
        struct pend *pends = mem_alloc(MEM_CONN, cap * sizeof *pends);
        for (uint32_t i = 0; i < c->pends_count; i++) {
            uint32_t number = c->pends_head + i;
            pends[number & (cap - 1)] = c->pends[number & (c->pends_cap - 1)];
        }
        mem_free(MEM_CONN, c->pends, c->pends_cap * sizeof *c->pends);
        c->pends = pends;
        c->pends_cap = cap;
    }
    struct pend *p = &c->pends[(c->pends_head + c->pends_count++) & (c->pends_cap - 1)];
    *p = (struct pend){.is_ready = true};
    return p;
}

/* Queues the bytes written to `held` from `start` on, after all earlier replies. */
__attribute__((noinline)) static void hold_back(struct conn *c, size_t start)
{
    struct pend *last = &c->pends[(c->pends_head + c->pends_count - 1) & (c->pends_cap - 1)];
    size_t len = c->held.len - start;
    c->held_bytes += len;
    if (last->is_ready && last->off + last->len == start) {
        last->len += len;
        return;
    }
    struct pend *p = push_pend(c);
    p->off = start;
    p->len = len;
}

void conn_push_first(struct conn *c, struct bytes wire)
{
    if (c->pends_count > 0 && c->preface.len == 0) {
        buf_add_bytes(&c->out, wire);
        conn__dirty(c);
        return;
    }
    /* The reply is being written to `out`, so the message has to wait for its end. */
    c->preface.tag = MEM_CONN;
    buf_add_bytes(&c->preface, wire);
    c->session.reply_mode = REPLY_AFTER_PUSHES;
}

static void add_preface(struct conn *c, struct buf *to, size_t start)
{
    size_t len = to->len - start;
    buf_add_bytes(to, buf_bytes(&c->preface));
    memmove(to->data + start + c->preface.len, to->data + start, len);
    memcpy(to->data + start, c->preface.data, c->preface.len);
    buf_free(&c->preface);
}

static inline void queue_reply(struct conn *c, const struct buf *to, size_t start)
{
    if (to->len == start) return;
    if (likely(to == &c->out))
        conn__dirty(c);
    else
        hold_back(c, start);
}

/* It is a function of its own, so that an ordinary reply saves no registers for it. */
__attribute__((noinline)) static void end_in_other_mode(struct conn *c, const struct reply *r,
                                                        size_t start)
{
    uint8_t mode = c->session.reply_mode;
    if (mode != REPLY_OFF)
        c->session.reply_mode = mode == REPLY_SKIP_NEXT ? REPLY_SKIP_THIS : REPLY_ON;
    if (mode == REPLY_AFTER_PUSHES)
        add_preface(c, r->out, start);
    else if (!r->pushed)
        r->out->len = start; /* CLIENT REPLY SKIP itself has no reply either. */
    queue_reply(c, r->out, start);
}

void conn_reply_end(struct conn *c, const struct reply *r, size_t start)
{
    if (likely(c->session.reply_mode == REPLY_ON))
        queue_reply(c, r->out, start);
    else
        end_in_other_mode(c, r, start);
}

void conn__offer(struct conn *c)
{
    balance_offer(c);
}

void conn__resend(struct conn *c)
{
    dispatch_resend(c);
}

/* A message cannot wait. So a connection that has left some unread gets it only if there is room. */
static bool affords_push(const struct conn *c, struct buf *b, size_t len)
{
    bool is_small = conn_output_bytes(c) + len <= SMALL_OUTPUT_BYTES;
    bool grows = b->cap - b->len < len;
    return (is_small || (!account_must_stop(c->unread.tenant, len) &&
                         (!grows || headroom_has(b->len + len)))) &&
           conn__try_room(c, b, len + sizeof ERR_CLOSES);
}

static void add_push(struct conn *c, bool is_behind, struct bytes head, struct bytes rest)
{
    struct buf *to = is_behind ? &c->held : &c->out;
    size_t start = to->len, len = head.len + rest.len;
    if (unlikely(to->cap - start < len)) conn__grow(c, to, len);
    buf_add_bytes(to, head);
    buf_add_bytes(to, rest);
    c->pushed += len;
    if (is_behind) hold_back(c, start);
    conn__dirty(c);
}

/* Replies in flight may be older than the push message, so the message is queued after them. A
 * client in a blocking command gets the message at once. */
void conn_push_parts(struct conn *c, struct bytes head, struct bytes rest)
{
    if (c->flags & (CONN_CLOSING | CONN_CLOSE_AFTER_REPLY)) return;
    bool is_behind = c->pends_count > 0 && !block_waits(c) && !blocks_elsewhere(c);
    struct buf *to = is_behind ? &c->held : &c->out;
    size_t len = head.len + rest.len;
    if (likely(c->unread.tenant == 0 && to->cap - to->len >= len) || affords_push(c, to, len))
        add_push(c, is_behind, head, rest);
    else
        close_for_memory(c, "unread messages");
}

uint32_t conn_pend(struct conn *c)
{
    struct pend *p = push_pend(c);
    c->pends_shard = PENDS_MIXED; /* The caller may overwrite this with a single shard. */
    p->is_ready = false;
    p->muted = c->session.reply_mode == REPLY_OFF || c->session.reply_mode == REPLY_SKIP_THIS;
    if (c->session.reply_mode == REPLY_SKIP_THIS) c->session.reply_mode = REPLY_ON;
    return c->pends_head + c->pends_count - 1;
}

struct pend *conn_pend_at(const struct conn *c, uint32_t number)
{
    if (number - c->pends_head >= c->pends_count) return NULL;
    return &c->pends[number & (c->pends_cap - 1)];
}

static void append_out(struct conn *c, const uint8_t *data, size_t len)
{
    if (len == 0) return;
    conn__add(c, &c->out, data, len);
    conn__dirty(c);
}

/* Pops the first placeholder, whose reply is already in `out`, and moves the ready replies after it
 * to `out`. */
static void leave_head(struct conn *c)
{
    c->pends_head++;
    c->pends_count--;
    while (c->pends_count > 0) {
        const struct pend *p = &c->pends[c->pends_head & (c->pends_cap - 1)];
        if (!p->is_ready) return;
        append_out(c, c->held.data + p->off, p->len);
        c->held_bytes -= p->len;
        c->pends_head++;
        c->pends_count--;
    }
    c->held.len = 0;
    /* A muted reply leaves nothing to send, so trigger the flush that closes the connection. */
    if (unlikely(c->flags & CONN_CLOSE_AFTER_REPLY)) conn__dirty(c);
    if (c->waits & WAIT_ORDER) conn_resume(c, WAIT_ORDER);
}

void conn_answer(struct conn *c, uint32_t number, struct bytes wire)
{
    struct pend *p = conn_pend_at(c, number);
    if (p == NULL) return;
    assert(!p->is_ready);
    if (unlikely(p->failed)) wire = BYTES_LIT(OUTCOME_UNKNOWN);
    p->is_ready = true;
    if (p->muted) wire.len = 0;
    if (number != c->pends_head) {
        p->off = c->held.len;
        p->len = wire.len;
        conn__add(c, &c->held, wire.data, wire.len);
        c->held_bytes += wire.len;
        return;
    }
    append_out(c, wire.data, wire.len);
    leave_head(c);
}

bool conn_is_next(struct conn *c, uint32_t number)
{
    return number == c->pends_head && !conn_pend_at(c, number)->muted;
}

void conn_answered(struct conn *c)
{
    conn__dirty(c);
    leave_head(c);
}

void conn_answer_from(struct conn *c, uint32_t number, struct buf *reply)
{
    const struct pend *p = conn_pend_at(c, number);
    if (reply->len < MOVED_BYTES_MIN || c->out.len > 0 || p == NULL || p->failed ||
        !conn_is_next(c, number)) {
        conn_answer(c, number, buf_bytes(reply));
        return;
    }
    assert(!p->is_ready);
    buf_free(&c->out);
    mem_retag(reply->tag, c->out.tag, (int64_t)reply->cap);
    reply->tag = c->out.tag;
    c->out = *reply;
    buf_init(reply, MEM_REPLY);
    conn__fit_output(c);
    conn_answered(c);
}
