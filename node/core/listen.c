/* Listeners for the TCP addresses and the Unix socket. Worker 0 accepts connections and assigns
 * them to the active workers round robin. That spreads even a few connections evenly, which
 * SO_REUSEPORT's hashing would not. */
#include <errno.h>
#include <grp.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "node/core/conn_memory.h"
#include "node/core/worker_priv.h"
#include "node/operator/config/config.h"
#include "shard/base/file_mode.h"
#include "shard/base/log.h"
#include "shard/rt/sock.h"

struct door {
    struct io_listener listener;
    int fd;
    uint32_t kind; /* Kind of the accepted connections: 0, CONN_UNIX or CONN_TLS. */
    bool accepts;
};
static struct door doors[5 * CONFIG_BIND_MAX + 1];
static uint32_t doors_count;
static bool accepting; /* Worker 0 has started to accept. */
static uint32_t next_worker;

static const char max_clients_error[] = "-ERR max number of clients reached\r\n";
static const char protected_error[] = "-DENIED Moon is running in protected mode because protected "
                                      "mode is enabled and no password is set for the "
                                      "default user. In this mode connections are only accepted "
                                      "from the loopback interface. To connect from other "
                                      "computers either set a password (CONFIG SET requirepass, or "
                                      "in the configuration file), or name the "
                                      "addresses to listen on with 'bind' and set 'protected-mode "
                                      "no' if your network is trusted.\r\n";

/* Sends the error if possible, and closes the socket. A TLS client gets no text, since it could
 * not read it. */
static void refuse(const struct door *d, int fd, const char *text, size_t len)
{
    ssize_t ignored = d->kind == CONN_TLS ? 0 : write(fd, text, len);
    (void)ignored;
    (void)close(fd);
}

/* Applies maxclients and protected mode. Returns false if the socket was refused and closed. */
static bool admits(const struct door *d, int fd)
{
    struct worker *w = worker_self();
    bool full =
        atomic_fetch_add_explicit(&node.clients, 1, memory_order_relaxed) >= config.maxclients;
    bool is_protected =
        d->kind != CONN_UNIX && config.protected_mode && authority->default_is_open();
    if (!full && !(is_protected && !sock_peer_is_loopback(fd))) return true;
    atomic_fetch_sub_explicit(&node.clients, 1, memory_order_relaxed);
    stat_bump(&w->shard.stats.connections_rejected, 1);
    if (full)
        refuse(d, fd, max_clients_error, sizeof max_clients_error - 1);
    else
        refuse(d, fd, protected_error, sizeof protected_error - 1);
    return false;
}

struct dealt {
    struct inbox_link link;
    int fd;
    uint32_t kind;
};

void listen_take_assigned(struct worker *of)
{
    for (struct inbox_link *link = inbox_take(&of->sockets); link != NULL;) {
        struct dealt *d = container_of(link, struct dealt, link);
        link = link->next;
        worker_adopt(worker_self(), d->fd, d->kind);
        mem_free(MEM_CONN, d, sizeof *d);
    }
}

/* Picks the worker for a new connection. Clients of a proxy port cannot move later, so with such
 * a port all usable workers get connections, whatever the load. */
static struct worker *next_in_turn(void)
{
    uint32_t count = atomic_load_explicit(&node.active, memory_order_relaxed);
    uint32_t usable = node.cpus < node.shards ? node.cpus : node.shards;
    if ((config.proxy_port | config.proxy_tls_port) != 0 && count < usable) count = usable;
    return node.workers[next_worker++ % count];
}

static void on_accept(struct io_listener *l, int fd)
{
    struct door *d = container_of(l, struct door, listener);
    struct worker *w = worker_self();
    if (!admits(d, fd)) return;
    struct worker *to = next_in_turn();
    if (to == w || worker_is_held_up(to)) {
        worker_adopt(w, fd, d->kind);
        return;
    }
    struct dealt *dealt = mem_alloc(MEM_CONN, sizeof *dealt);
    *dealt = (struct dealt){.fd = fd, .kind = d->kind};
    inbox_add(&to->sockets, &dealt->link);
    reactor_wake(&to->shard.reactor);
}

/* While a script occupies this thread, new connections are not handed to other workers. Their
 * clients may want to kill the script, and the other workers may be stuck waiting for this
 * shard. */
void listen_take_now(void)
{
    for (uint32_t i = 0; i < doors_count; i++) {
        if (!doors[i].accepts || doors[i].kind == CONN_TLS) continue;
        int fd;
        while ((fd = sock_take_connection(doors[i].fd)) >= 0)
            if (admits(&doors[i], fd)) worker_adopt(worker_self(), fd, doors[i].kind);
    }
}

/* At startup, wait this long for the listener of a just-killed node to go away. */
#define BIND_WAIT_MS 2000u

static bool bind_tcp(const char *address, uint32_t port, uint32_t kind, uint32_t wait_ms)
{
    if (port == 0) return true;
    /* As in Redis, a leading '-' ("-::*") makes the address optional. */
    bool optional = address[0] == '-';
    int fd =
        sock_listen_tcp_wait(address + optional, (uint16_t)port, (int)config.tcp_backlog, wait_ms);
    if (fd < 0) {
        if (optional) return true;
        log_warning("net",
                    "cannot listen on %s{address} port %u{port}: %s{error}. Is another server "
                    "using it? Choose another "
                    "with --port.",
                    address, port, strerror(-fd));
        return false;
    }
    doors[doors_count++] = (struct door){.fd = fd, .kind = kind};
    return true;
}

static bool bind_all_tcp(uint32_t wait_ms)
{
    for (uint32_t i = 0; i < config.bind_count; i++) {
        const char *address = config.bind[i];
        if (!bind_tcp(address, config.port, 0, wait_ms) ||
            !bind_tcp(address, config.tls_port, CONN_TLS, wait_ms) ||
            !bind_tcp(address, config.proxy_port, 0, wait_ms) ||
            !bind_tcp(address, config.sentinel_port, config.port != 0 ? 0 : CONN_TLS, wait_ms) ||
            !bind_tcp(address, config.proxy_tls_port, CONN_TLS, wait_ms))
            return false;
    }
    return true;
}

static uint32_t socket_group(void)
{
    const struct group *group =
        config.unixsocketgroup[0] != 0 ? getgrnam(config.unixsocketgroup) : NULL;
    return group != NULL ? group->gr_gid : SOCK_GROUP_SAME;
}

bool listen__bind(void)
{
    if (config.unixsocket[0] != 0) {
        uint32_t mode =
            config.unixsocketperm != 0 ? config.unixsocketperm : file_mode_shared(ACCESSPERMS);
        int fd = sock_listen_unix(config.unixsocket, mode, socket_group(), (int)config.tcp_backlog);
        if (fd < 0) {
            log_warning("net", "cannot listen on the Unix socket %s{path}: %s{error}",
                        config.unixsocket, strerror(-fd));
            if (fd == -EPERM && config.unixsocketgroup[0] != 0)
                log_warning("net",
                            "unixsocketgroup needs a user who is a member of %s{group}, and under "
                            "systemd SystemCallFilter=@chown",
                            config.unixsocketgroup);
            return false;
        }
        doors[doors_count++] = (struct door){.fd = fd, .kind = CONN_UNIX};
    }
    return bind_all_tcp(BIND_WAIT_MS);
}

bool listen__open(struct worker *w)
{
    accepting = true;
    for (uint32_t i = 0; i < doors_count; i++) {
        if (doors[i].accepts) continue;
        doors[i].listener.on_accept = on_accept;
        enum rc rc = w->shard.io->ops->listen(w->shard.io, &doors[i].listener, doors[i].fd);
        doors[i].accepts = rc == RC_OK;
        if (rc == RC_OK) continue;
        log_warning("net", "cannot accept connections: %s{error}", rc_text(rc));
        return false;
    }
    return true;
}

static void close_doors(struct worker *w, bool tcp_only)
{
    uint32_t kept = 0;
    /* The Unix socket was bound first, and stays open. */
    while (kept < doors_count && tcp_only && doors[kept].kind == CONN_UNIX)
        kept++;
    for (uint32_t i = kept; i < doors_count; i++)
        if (doors[i].accepts)
            w->shard.io->ops->unlisten(w->shard.io, &doors[i].listener);
        else
            (void)close(doors[i].fd);
    doors_count = kept;
}

void listen__close(struct worker *w)
{
    close_doors(w, false);
    if (config.unixsocket[0] != 0) (void)unlink(config.unixsocket);
}

/* The new addresses may overlap the old ones, so the old listeners close first. */
bool listen_again(struct worker *w)
{
    close_doors(w, true);
    return bind_all_tcp(0) && (!accepting || listen__open(w));
}
