/* node/operator/http/server.c: the listeners of the admin port, and the thread that accepts, watches and closes its
 * connections. A connection has a thread of its own only while it has a request. */
#include "node/operator/http/http_priv.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "engines/workspace/workspace.h"
#include "node/cluster/member/cluster.h"
#include "node/core/certificates.h"
#include "node/operator/admin/info.h"
#include "node/operator/config/tls.h"
#include "shard/base/hash.h"
#include "shard/base/log.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/minmax.h"
#include "shard/base/thread.h"
#include "shard/rt/sock.h"
#include "shard/rt/tls.h"

#define CONNECTIONS_MAX 256u
/* The most connections that may have a request in progress, a stream or a WebSocket. These cannot
 * be closed to admit a new connection, so they must never use up the connection limit. One user
 * gets only a part of them. */
#define HELD_MAX 224u
#define HELD_BY_ONE_MAX 128u
#define HELD_BY_TENANTS_MAX 208u
#define STACK_BYTES (2u << 20)
#define THREAD_BYTES (2 * RELAY_THREAD_BYTES) /* With the buffers of a small request. */
/* However short memory is, there are threads for so many requests of one user, and for twice as many that have not logged in. */
#define SPARE_THREADS 4u
#define UNPAID_PARTS 128u /* See trim_unpaid(). */
#define IDLE_MS 75000     /* This exceeds the usual scrape interval and the idle time of a proxy. */
#define LINGER_MS 5000
#define THREAD_GRACE_MS 50 /* A request has so long to log in before another may take its thread. */
#define UNPAID_GRACE_MS 500
#define MEMORY_CHECK_MS 10
#define TIMEOUT_CHECK_MS 1000
/* How long to retry binding, because a node that was just killed may still hold the port. */
#define BIND_WAIT_MS 2000u
#define ACCEPT_PAUSE_MS 100 /* The pause when no file descriptor is left. */

struct http_opts http_opts;

struct connection {
    /* A connection that has ended lingers, and its input is discarded. Closing with unread input would reset it, and a peer
     * that is still sending would never see its refusal. */
    enum { UNUSED, IDLE, HAS_THREAD, LINGERS } state;
    pthread_t thread;
    bool stays_open; /* The thread's result. */
    atomic_bool thread_is_done;
    struct http_stream stream;
};

/* The main thread writes this state before the start, and the accepting thread afterwards. */
static struct {
    struct pollfd listeners[CONFIG_BIND_MAX];
    uint32_t listener_count;
    /* signals[0] becomes readable when the node stops, and signals[1] when a thread is done. */
    int signals[2];
    pthread_t thread;
    bool runs;
    struct connection connections[CONNECTIONS_MAX];
} server;
#define EACH_CONNECTION(c)                                                                         \
    for (struct connection *c = server.connections; c < server.connections + CONNECTIONS_MAX; c++)

int64_t http__now_ms(void)
{
    return (int64_t)(clock_mono_ns(&clock_real) / 1000000);
}

int http__poll(struct pollfd *fds, uint32_t count, int64_t deadline_ms)
{
    struct pollfd all[3] = {{.fd = server.signals[0], .events = POLLIN}};
    for (uint32_t i = 0; i < count; i++)
        all[i + 1] = fds[i];
    int ready;
    do {
        int64_t left_ms = deadline_ms - http__now_ms();
        ready = poll(all, count + 1, left_ms > 0 ? (int)left_ms : 0);
    } while (ready < 0 && errno == EINTR);
    for (uint32_t i = 0; i < count; i++)
        fds[i] = all[i + 1];
    return ready < 0 || all[0].revents != 0 ? -1 : ready > 0;
}

/* ---- Admitting requests, on their own threads */

/* The threads leave as much free as they take, of address space and of resident memory. */
static bool has_room_for_threads(size_t count)
{
    return headroom_may_map(count * STACK_BYTES + headroom_reserve()) &&
           headroom_has(count * THREAD_BYTES + headroom_reserve() / 2);
}

struct held {
    uint32_t all, own, of_tenants;
};

static struct held count_held(const struct http_stream *s)
{
    struct held held = {0};
    EACH_CONNECTION (c) {
        uint64_t holder = c->stream.holder;
        held.all += holder != 0;
        held.own += holder == s->holder;
        held.of_tenants += holder != 0 && c->stream.of_tenant != NULL;
    }
    return held;
}

static bool may_hold(struct held held)
{
    if (held.all > HELD_MAX || held.own > HELD_BY_ONE_MAX) return false;
    return (held.own <= SPARE_THREADS && held.all - held.of_tenants <= 3 * SPARE_THREADS) ||
           has_room_for_threads(held.all + 2 * SPARE_THREADS);
}

bool http__enter(struct http_stream *s, const char *user)
{
    s->holder = s->serves_probe ? 0 : hash_bytes(bytes_of(user)) | 1;
    if (!s->serves_probe && !may_hold(count_held(s))) {
        s->holder = 0;
        return false;
    }
    /* A probe's connection stays closable, so that many /readyz requests waiting for a busy shard
     * cannot lock out /healthz. */
    s->idle_since_ms = s->serves_probe ? http__now_ms() : 0;
    return true;
}

/* What the data may still take. It is 0 if only the process limits them. */
static size_t room_for_data(void)
{
    uint64_t max = headroom_has_ceiling ? 0 : memory_budget.maxmemory;
    return max - min_u64(budget_use().lasting, max);
}

/* The C library keeps the stacks of ended threads, so their address space never returns to the data. */
bool http__enter_as_tenant(struct exchange *x)
{
    x->stream->of_tenant = x;
    struct held held = count_held(x->stream);
    if (held.of_tenants <= SPARE_THREADS) return true;
    return held.of_tenants <= HELD_BY_TENANTS_MAX &&
           has_room_for_threads(held.all + 2 * SPARE_THREADS) &&
           (held.own <= SPARE_THREADS || headroom_may_map(room_for_data() + headroom_reserve()));
}

void http__leave(struct http_stream *s)
{
    s->of_tenant = NULL;
    s->holder = 0;
}

static void *serve_input(void *arg)
{
    struct connection *c = arg;
    struct http_stream *s = &c->stream;
    mem_disable_thread_cache();
    c->stays_open = http__receive(s, 0);
    while (c->stays_open && s->in.len > 0)
        c->stays_open = http__exchange(s);
    buf_free(&s->in);
    c->thread_is_done = true;
    sock_try_send(server.signals[0], "", 1);
    return NULL;
}

/* ---- Closing connections, on the accepting thread */

static int64_t idle_ms(const struct connection *c)
{
    int64_t since_ms = c->stream.idle_since_ms;
    return since_ms != 0 ? http__now_ms() - since_ms : 0;
}

static void linger(struct connection *c)
{
    http__finish(&c->stream);
    c->stream.idle_since_ms = http__now_ms();
    c->state = LINGERS;
}

static void join_thread(struct connection *c)
{
    (void)pthread_join(c->thread, NULL);
    c->thread_is_done = false;
    c->state = IDLE;
    if (!c->stays_open) linger(c);
}

/* Returns how many threads are left. */
static uint32_t join_done_threads(void)
{
    uint32_t running = 0;
    EACH_CONNECTION (c) {
        if (c->thread_is_done) join_thread(c);
        running += c->state == HAS_THREAD;
    }
    return running;
}

static void drop(struct connection *c)
{
    if (c->state == HAS_THREAD) {
        sock_end_both(c->stream.fd);
        join_thread(c);
    }
    if (c->state == IDLE) http__finish(&c->stream);
    (void)close(c->stream.fd);
    c->state = UNUSED;
}

/* The connections that are idle or have not logged in, so that nobody pays for them. */
struct unpaid {
    struct connection *oldest;
    uint32_t count;
    size_t bytes;
};

/* Counts only those that keep at least `least_bytes`. */
static struct unpaid find_unpaid(size_t least_bytes)
{
    struct unpaid found = {0};
    int64_t oldest_ms = INT64_MAX;
    EACH_CONNECTION (c) {
        const struct http_stream *s = &c->stream;
        int64_t since_ms = s->idle_since_ms;
        size_t bytes =
            c->state == HAS_THREAD ? RELAY_THREAD_BYTES + s->relay.held_bytes : tls_bytes(s->tls);
        if (c->state == UNUSED || since_ms == 0 || bytes < least_bytes) continue;
        if (since_ms < oldest_ms) found.oldest = c;
        oldest_ms = min_i64(oldest_ms, since_ms);
        found.count++;
        found.bytes += bytes;
    }
    return found;
}

/* Near its limit, the process leaves them a small part of its memory. Returns true if they have more than that part. */
static bool trim_unpaid(void)
{
    size_t most =
        max_u64(memory_budget.process_bytes / UNPAID_PARTS, (size_t)SPARE_THREADS * THREAD_BYTES);
    for (struct unpaid u; (u = find_unpaid(1)).bytes > most; drop(u.oldest))
        if (headroom_lately() >= 2 * (int64_t)headroom_reserve() ||
            idle_ms(u.oldest) < UNPAID_GRACE_MS)
            return true;
    return false;
}

/* ---- Accepting connections and giving them threads */

/* Requests that have logged in do not stand in the way, so a probe always gets a thread. */
static void make_room_for_thread(void)
{
    for (;;) {
        uint32_t running = join_done_threads();
        struct unpaid u = find_unpaid(RELAY_THREAD_BYTES);
        if (u.count < 2 * SPARE_THREADS || has_room_for_threads(running + 1)) return;
        if (idle_ms(u.oldest) >= THREAD_GRACE_MS)
            drop(u.oldest);
        else
            (void)http__poll(NULL, 0, http__now_ms() + 1);
    }
}

static void say_full(int fd)
{
    static const char full[] =
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: " HTTP_JSON
        "\r\nConnection: close\r\n\r\n"
        "{\"error\":\"The admin port has too many connections. Try again later.\"}\n";
    if (!http_opts.tls) sock_try_send(fd, full, sizeof full - 1);
}

static void start_thread(struct connection *c)
{
    make_room_for_thread();
    if (c->state != IDLE) return;
    c->state = HAS_THREAD;
    c->stream.idle_since_ms = http__now_ms();
    if (thread_start_with("admin", serve_input, c, &c->thread,
                          (struct thread_opts){.stack_bytes = STACK_BYTES}) == 0)
        return;
    say_full(c->stream.fd);
    linger(c);
}

/* At the limit, it closes the connection that has been idle longest. Otherwise silent connections would keep
 * the liveness probe out, and the node would be killed. Returns NULL if all are being served. */
static struct connection *free_connection(void)
{
    EACH_CONNECTION (c) {
        if (c->state == UNUSED) return c;
    }
    struct connection *oldest = find_unpaid(0).oldest;
    if (oldest != NULL) drop(oldest);
    return oldest;
}

static bool start_connection(int fd)
{
    struct connection *c = free_connection();
    if (c == NULL) return false;
    struct http_stream *s = &c->stream;
    s->fd = fd; /* The fields are set one by one, because other threads read `holder`. */
    s->relay.client_fd = fd;
    s->loopback = sock_peer_is_loopback(fd);
    s->idle_since_ms = http__now_ms();
    buf_init(&s->in, MEM_CONN);
    sock_peer_name(fd, s->peer, sizeof s->peer);
    sock_local_name(fd, s->local, sizeof s->local);
    sock_set_nodelay(fd);
    if (http_opts.tls) {
        s->tls = tls_new(certificates_of(CERTIFICATES_ADMIN), true);
        if (s->tls == NULL) return false;
    }
    c->state = IDLE;
    return true;
}

static void accept_one(int listener)
{
    int fd = sock_take_connection(listener);
    if (fd < 0) (void)http__poll(NULL, 0, http__now_ms() + ACCEPT_PAUSE_MS);
    if (fd < 0 || start_connection(fd)) return;
    say_full(fd);
    sock_end_output(fd);
    (void)close(fd);
}

static void attend(struct connection *c, bool has_input)
{
    if (c->state == IDLE && has_input)
        start_thread(c);
    else if (c->state == IDLE && idle_ms(c) > IDLE_MS)
        linger(c);
    else if (c->state == LINGERS &&
             (idle_ms(c) > LINGER_MS || (has_input && !http__discard_input(&c->stream))))
        drop(c);
}

/* Waits for the listeners and for the connections without a thread. Returns false when the node stops. */
static bool watch_sockets(int wait_ms)
{
    struct pollfd fds[2 + CONFIG_BIND_MAX + CONNECTIONS_MAX] = {
        {.fd = server.signals[0], .events = POLLIN}, {.fd = server.signals[1], .events = POLLIN}};
    struct pollfd *listeners = fds + 2, *clients = listeners + server.listener_count;
    struct connection *watched[CONNECTIONS_MAX];
    uint32_t count = 0;
    char done[CONNECTIONS_MAX];
    memcpy(listeners, server.listeners, server.listener_count * sizeof *listeners);
    EACH_CONNECTION (c) {
        if (c->state != IDLE && c->state != LINGERS) continue;
        clients[count] = (struct pollfd){.fd = c->stream.fd, .events = POLLIN};
        watched[count++] = c;
    }
    (void)poll(fds, 2 + server.listener_count + count, wait_ms);
    if (fds[0].revents != 0) return false;
    if (fds[1].revents != 0 && read(fds[1].fd, done, sizeof done) > 0) (void)join_done_threads();
    for (uint32_t i = 0; i < count; i++)
        attend(watched[i], clients[i].revents != 0);
    for (const struct pollfd *l = listeners; l < clients; l++)
        if (l->revents != 0) accept_one(l->fd);
    return true;
}

static void *accept_connections(void *unused)
{
    while (watch_sockets(trim_unpaid() ? MEMORY_CHECK_MS : TIMEOUT_CHECK_MS))
        continue;
    EACH_CONNECTION (c) {
        if (c->state == HAS_THREAD) join_thread(c);
        if (c->state != UNUSED) drop(c);
    }
    return unused;
}

/* ---- Starting and stopping, on the main thread */

static bool read_certificate(void)
{
    char why[400];
    bool loaded = certificates_load(CERTIFICATES_ADMIN, why, sizeof why);
    if (loaded && tls_seconds_left(certificates_of(CERTIFICATES_ADMIN)) > 0) return true;
    if (loaded) (void)snprintf(why, sizeof why, "the certificate %s has expired", tls_opts.cert);
    log_warning("admin", "admin-tls: %s{reason}", why);
    return false;
}

/* Returns true if clients can already connect over plain loopback TCP. A node that relies on Unix
 * socket permissions or client certificates must not get an admin port unless the user asks for
 * one. */
static bool serves_plain_loopback(void)
{
    for (uint32_t i = 0; i < config.bind_count && config.port != 0; i++) {
        const char *address = config.bind[i] + (config.bind[i][0] == '-');
        enum sock_scope scope = sock_scope_of(address);
        if (scope == SOCK_LOOPBACK || scope == SOCK_ANY || strcmp(address, "localhost") == 0)
            return true;
    }
    return false;
}

static bool listen_on(const char *address)
{
    bool optional = address[0] == '-';
    address += optional;
    int fd = sock_listen_tcp_wait(address, (uint16_t)http_opts.port, (int)config.tcp_backlog,
                                  http_opts.asked_for ? BIND_WAIT_MS : 0);
    if (fd >= 0) {
        char name[64];
        sock_local_name(fd, name, sizeof name);
        log_notice("admin", "Console and metrics at http%s://%s{name}/", http_opts.tls ? "s" : "",
                   name);
        server.listeners[server.listener_count++] = (struct pollfd){.fd = fd, .events = POLLIN};
    } else if (!http_opts.asked_for) {
        log_notice(
            "admin",
            "No console and no metrics: port %u{port} is taken. Choose another with --admin-port.",
            http_opts.port);
    } else if (!optional) {
        log_warning("admin",
                    "cannot listen on %s{address} port %u{port}: %s{error}. Choose another with "
                    "--admin-port, or 0 for none.",
                    address, http_opts.port, strerror(-fd));
        return false;
    }
    return true;
}

bool http_bind(void)
{
    bool left_to_bus = config.cluster_enabled && cluster_opts.port == http_opts.port;
    if (http_opts.port == 0 || (!http_opts.asked_for && (left_to_bus || !serves_plain_loopback())))
        return true;
    if (http_opts.tls && !read_certificate()) return false;
    for (uint32_t i = 0; i < http_opts.bind_count; i++)
        if (!listen_on(http_opts.bind[i])) return false;
    return true;
}

static void close_listeners(void)
{
    for (uint32_t i = 0; i < server.listener_count; i++)
        (void)close(server.listeners[i].fd);
}

void http_start(void)
{
    if (server.listener_count == 0) return;
    int error = -sock_pair(server.signals);
    if (error == 0) error = thread_start("admin", accept_connections, NULL, &server.thread);
    server.runs = error == 0;
    if (server.runs) return;
    log_warning("admin", "the admin port is closed: its thread did not start: %s{error}",
                strerror(error));
    close_listeners();
}

void http_stop(void)
{
    if (!server.runs) return;
    sock_end_output(server.signals[1]);
    (void)pthread_join(server.thread, NULL);
    http__end_operation();
    close_listeners();
}

void admin_port_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    info_u64(w, "admin_port", server.listener_count > 0 ? http_opts.port : 0);
    info_u64(w, "admin_tls", http_opts.tls);
}
