/* node/operator/http/server.c: the listeners of the admin port, the thread that accepts, and a thread for
 * each connection. */
#include "node/operator/http/http_priv.h"

#include <errno.h>
#include <stdio.h>
#include <unistd.h>

#include "node/cluster/member/cluster.h"
#include "node/core/certificates.h"
#include "node/operator/admin/info.h"
#include "node/operator/config/tls.h"
#include "shard/base/hash.h"
#include "shard/base/headroom.h"
#include "shard/base/log.h"
#include "shard/base/thread.h"
#include "shard/rt/sock.h"
#include "shard/rt/tls.h"

#define CONNECTIONS_MAX 256u
/* The most connections that may have a request in progress, a stream or a WebSocket. These cannot
 * be closed to admit a new connection, so they must never use up the connection limit. One user
 * gets only a part of them. */
#define HELD_MAX 224u
#define HELD_BY_ONE_MAX 128u
#define STACK_BYTES (2u << 20)
#define THREAD_BYTES (320u << 10) /* About what a connection with TLS keeps resident. */
#define SPARE_THREADS 4u          /* When memory is short, requests leave these to probes. */
/* How long to retry binding, because a node that was just killed may still hold the port. */
#define BIND_WAIT_MS 2000u
#define ACCEPT_PAUSE_MS 100 /* The pause when no file descriptor is left. */

struct http_opts http_opts;

struct connection {
    pthread_t thread;
    bool joinable;
    atomic_bool busy;
    struct http_stream stream;
};

/* The main thread writes this state before the start, and the accepting thread afterwards. */
static struct {
    /* The extra entry, after the last listener, polls stop[0]. */
    struct pollfd listeners[CONFIG_BIND_MAX + 1];
    uint32_t listener_count;
    int stop[2]; /* stop[0] becomes readable when the node stops. */
    pthread_t thread;
    bool runs;
    struct connection connections[CONNECTIONS_MAX];
} server;
/* Keeps a connection's thread from closing its descriptor while the accepting thread shuts that
 * connection down. */
static pthread_mutex_t close_lock = PTHREAD_MUTEX_INITIALIZER;

int64_t http__now_ms(void)
{
    return (int64_t)(clock_mono_ns(&clock_real) / 1000000);
}

int http__poll(struct pollfd *fds, uint32_t count, int64_t deadline_ms)
{
    struct pollfd all[3] = {{.fd = server.stop[0], .events = POLLIN}};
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

/* The threads leave as much free as they take, of address space and of resident memory. The first few
 * always fit. */
static bool has_room_for_threads(uint32_t more)
{
    uint32_t running = 0;
    for (uint32_t i = 0; i < CONNECTIONS_MAX; i++)
        running += atomic_load(&server.connections[i].busy);
    return running <= 2 * SPARE_THREADS ||
           (headroom_may_map((size_t)(running + more) * STACK_BYTES + headroom_reserve()) &&
            headroom_has((size_t)(running + more) * THREAD_BYTES + headroom_reserve() / 2));
}

bool http__enter(struct http_stream *s, const char *user)
{
    uint64_t holder = hash_bytes(bytes_of(user)) | 1;
    uint32_t all = 0, own = 0;
    s->holder = s->serves_probe ? 0 : holder;
    for (uint32_t i = 0; i < CONNECTIONS_MAX && !s->serves_probe; i++) {
        uint64_t other = server.connections[i].stream.holder;
        all += other != 0;
        own += other == holder;
    }
    if (all > HELD_MAX || own > HELD_BY_ONE_MAX ||
        (all > SPARE_THREADS && !has_room_for_threads(2 * SPARE_THREADS))) {
        s->holder = 0;
        return false;
    }
    /* A probe's connection stays closable, so that many /readyz requests waiting for a busy shard
     * cannot lock out /healthz. */
    s->idle_since_ms = s->serves_probe ? http__now_ms() : 0;
    return true;
}

void http__leave(struct http_stream *s)
{
    s->holder = 0;
}

static bool read_certificate(void)
{
    char why[400];
    bool loaded = certificates_load(CERTIFICATES_ADMIN, why, sizeof why);
    if (loaded && tls_seconds_left(certificates_of(CERTIFICATES_ADMIN)) > 0) return true;
    if (loaded) (void)snprintf(why, sizeof why, "the certificate %s has expired", tls_opts.cert);
    log_warning("admin", "admin-tls: %s{reason}", why);
    return false;
}

static void *serve_connection(void *arg)
{
    struct connection *c = arg;
    while (http__exchange(&c->stream))
        continue;
    http__finish(&c->stream);
    pthread_mutex_lock(&close_lock);
    (void)close(c->stream.fd);
    atomic_store(&c->busy, false);
    pthread_mutex_unlock(&close_lock);
    return NULL;
}

static void join_connection(struct connection *c)
{
    if (c->joinable) (void)pthread_join(c->thread, NULL);
    c->joinable = false;
}

/* Closes the connection that has been idle longest. Without this, silent connections would keep
 * the liveness probe out, and the node would be killed. Returns NULL if all are being served. */
static struct connection *drop_longest_idle(void)
{
    struct connection *oldest = NULL;
    int64_t oldest_ms = INT64_MAX;
    for (struct connection *c = server.connections; c < server.connections + CONNECTIONS_MAX; c++) {
        int64_t since_ms = c->stream.idle_since_ms;
        if (since_ms == 0 || since_ms >= oldest_ms || !atomic_load(&c->busy)) continue;
        oldest = c;
        oldest_ms = since_ms;
    }
    if (oldest == NULL) return NULL;
    pthread_mutex_lock(&close_lock);
    if (atomic_load(&oldest->busy)) sock_end_both(oldest->stream.fd);
    pthread_mutex_unlock(&close_lock);
    join_connection(oldest);
    return oldest;
}

static struct connection *free_connection(void)
{
    struct connection *first = NULL;
    for (struct connection *c = server.connections; c < server.connections + CONNECTIONS_MAX; c++) {
        if (atomic_load(&c->busy)) continue;
        join_connection(c);
        if (first == NULL) first = c;
    }
    return first != NULL && has_room_for_threads(1) ? first : drop_longest_idle();
}

static bool start_connection(int fd)
{
    struct connection *c = free_connection();
    if (c == NULL) return false;
    struct http_stream *s = &c->stream;
    s->fd = fd; /* The fields are set one by one, because other threads read `holder`. */
    s->tls = NULL;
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
    atomic_store(&c->busy, true);
    c->joinable = thread_start_with("admin", serve_connection, c, &c->thread,
                                    (struct thread_opts){.stack_bytes = STACK_BYTES}) == 0;
    if (c->joinable) return true;
    atomic_store(&c->busy, false);
    tls_free(s->tls);
    return false;
}

static void accept_one(int listener)
{
    static const char full[] =
        "HTTP/1.1 503 Service Unavailable\r\nContent-Type: " HTTP_JSON
        "\r\nConnection: close\r\n\r\n"
        "{\"error\":\"The admin port has too many connections. Try again later.\"}\n";
    int fd = sock_take_connection(listener);
    if (fd < 0) (void)http__poll(NULL, 0, http__now_ms() + ACCEPT_PAUSE_MS);
    if (fd < 0 || start_connection(fd)) return;
    if (!http_opts.tls) sock_try_send(fd, full, sizeof full - 1);
    sock_end_output(fd);
    (void)close(fd);
}

static void *accept_connections(void *unused)
{
    (void)unused;
    struct pollfd *stop = &server.listeners[server.listener_count];
    *stop = (struct pollfd){.fd = server.stop[0], .events = POLLIN};
    while (stop->revents == 0) {
        if (poll(server.listeners, server.listener_count + 1, -1) <= 0) continue;
        for (struct pollfd *l = server.listeners; l < stop; l++)
            if (l->revents != 0) accept_one(l->fd);
    }
    for (uint32_t i = 0; i < CONNECTIONS_MAX; i++)
        join_connection(&server.connections[i]);
    return NULL;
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
    int error = -sock_pair(server.stop);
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
    sock_end_output(server.stop[1]);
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
