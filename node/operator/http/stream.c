/* node/operator/http/stream.c: reads and writes the socket of one connection, with or without TLS, on
 * that connection's thread. */
#include "node/operator/http/http_priv.h"

#include <errno.h>
#include <unistd.h>

#include "shard/base/log.h"
#include "shard/base/memory/account.h"
#include "shard/base/minmax.h"
#include "shard/rt/sock.h"
#include "shard/rt/tls.h"

#define READ_BYTES 8192
#define ENCRYPT_BYTES (16u << 10)
#define STALL_MS 30000 /* A peer that reads nothing for this long is dropped. */

static bool wait_for(int fd, short events, int64_t deadline_ms)
{
    struct pollfd p = {.fd = fd, .events = events};
    return http__poll(&p, 1, deadline_ms) > 0;
}

/* The allocator charges only a workspace with a quota. Any other pays from the work budget. */
void http__report_memory(struct http_stream *s)
{
    struct exchange *x = s->of_tenant;
    size_t bytes = (size_t)max_i64(mem_thread_bytes(), 0);
    s->relay.held_bytes = bytes;
    if (x == NULL || x->is_charged) return;
    /* What exceeds the budget is allocated already, so as much of it counts as fits. */
    while (bytes > x->memory.held && !work_memory_keep(&x->memory, bytes))
        bytes /= 2;
}

bool http__is_dismissed(const struct http_stream *s)
{
    const struct exchange *x = s->of_tenant;
    return x != NULL && sock_is_broken(x->upstream.fd);
}

/* The wait also ends when the request is dismissed. */
static bool wait_for_client(struct http_stream *s, short events, int64_t deadline_ms)
{
    const struct exchange *x = s->of_tenant;
    struct pollfd fds[] = {{.fd = s->fd, .events = events},
                           {.fd = x != NULL ? x->upstream.fd : -1}};
    http__report_memory(s);
    return http__poll(fds, 2, deadline_ms) > 0 && fds[0].revents != 0;
}

/* A dismissed request still sends its replies, as long as the client reads them. */
static bool wait_for_reader(struct http_stream *s)
{
    struct pollfd p = {.fd = s->fd, .events = POLLOUT};
    int64_t deadline_ms = http__now_ms() + STALL_MS;
    int ready = wait_for_client(s, POLLOUT, deadline_ms);
    while (ready == 0 && http__now_ms() < deadline_ms && sock_silent_ms(s->fd) < ACCOUNT_STALL_MS)
        ready = http__poll(&p, 1, http__now_ms() + STOPPED_READING_MS / 10);
    return ready > 0;
}

static bool write_all(struct http_stream *s, struct bytes data)
{
    for (size_t sent = 0; sent < data.len;) {
        ssize_t n = write(s->fd, data.data + sent, data.len - sent);
        if (n > 0)
            sent += (size_t)n;
        else if (errno != EAGAIN || !wait_for_reader(s))
            return false;
    }
    return true;
}

/* Encrypts and writes data, along with any pending messages of the TLS handshake. */
static bool write_encrypted(struct http_stream *s, struct bytes text)
{
    const char *why;
    struct buf wire;
    buf_init(&wire, MEM_CONN);
    bool ok = tls_send(s->tls, text, &wire, &why) == RC_OK;
    ok = write_all(s, buf_bytes(&wire)) && ok;
    buf_free(&wire);
    return ok;
}

bool http__send(struct http_stream *s, struct bytes data)
{
    if (s->tls == NULL) return write_all(s, data);
    for (size_t at = 0; at < data.len; at += ENCRYPT_BYTES) {
        size_t len = data.len - at < ENCRYPT_BYTES ? data.len - at : ENCRYPT_BYTES;
        if (!tls_ready(s->tls) || !write_encrypted(s, bytes_view(data.data + at, len)))
            return false;
    }
    return true;
}

static bool keep(void *in, struct bytes text)
{
    buf_add_bytes(in, text);
    return true;
}

bool http__receive(struct http_stream *s, int64_t deadline_ms)
{
    uint8_t wire[READ_BYTES];
    if (!wait_for_client(s, POLLIN, deadline_ms)) return false;
    ssize_t n = read(s->fd, wire, sizeof wire);
    if (n <= 0) return n < 0 && errno == EAGAIN;
    if (s->tls == NULL) return keep(&s->in, bytes_view(wire, (size_t)n));
    const char *why = "";
    enum rc rc = tls_receive(s->tls, bytes_view(wire, (size_t)n), keep, &s->in, &why);
    if (rc == RC_INVALID) log_verbose("admin", "TLS with %s{peer}: %s{reason}", s->peer, why);
    return write_encrypted(s, BYTES_LIT("")) && rc == RC_OK;
}

bool http__peer_left(const struct http_stream *s)
{
    return wait_for(s->fd, POLLRDHUP, 0);
}

void http__finish(struct http_stream *s)
{
    const char *why;
    struct buf wire = {.tag = MEM_CONN};
    if (s->tls != NULL && tls_ready(s->tls)) {
        tls_end(s->tls);
        if (tls_send(s->tls, BYTES_LIT(""), &wire, &why) == RC_OK)
            sock_try_send(s->fd, wire.data, wire.len);
    }
    buf_free(&wire);
    tls_free(s->tls);
    s->tls = NULL;
    sock_end_output(s->fd);
}

bool http__discard_input(const struct http_stream *s)
{
    uint8_t dropped[READ_BYTES];
    return read(s->fd, dropped, sizeof dropped) > 0;
}
