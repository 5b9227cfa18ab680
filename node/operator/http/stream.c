/* node/operator/http/stream.c: reads and writes the socket of one connection, with or without TLS, on
 * that connection's thread. */
#include "node/operator/http/http_priv.h"

#include <errno.h>
#include <unistd.h>

#include "shard/base/log.h"
#include "shard/rt/sock.h"
#include "shard/rt/tls.h"

#define READ_BYTES 8192
#define ENCRYPT_BYTES (64u << 10)
#define STALL_MS 30000 /* A peer that reads nothing for this long is dropped. */
#define LINGER_MS 5000

static bool wait_for(int fd, short events, int64_t deadline_ms)
{
    struct pollfd p = {.fd = fd, .events = events};
    return http__poll(&p, 1, deadline_ms) > 0;
}

static bool write_all(int fd, struct bytes data)
{
    for (size_t sent = 0; sent < data.len;) {
        ssize_t n = write(fd, data.data + sent, data.len - sent);
        if (n > 0)
            sent += (size_t)n;
        else if (errno != EAGAIN || !wait_for(fd, POLLOUT, http__now_ms() + STALL_MS))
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
    ok = write_all(s->fd, buf_bytes(&wire)) && ok;
    buf_free(&wire);
    return ok;
}

bool http__send(struct http_stream *s, struct bytes data)
{
    if (s->tls == NULL) return write_all(s->fd, data);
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
    if (!wait_for(s->fd, POLLIN, deadline_ms)) return false;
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

/* Drains the input first. Closing with unread input resets the connection, and a peer that is
 * still sending would never see its refusal. */
void http__finish(struct http_stream *s)
{
    uint8_t dropped[READ_BYTES];
    if (s->tls != NULL && tls_ready(s->tls) && wait_for(s->fd, POLLOUT, 0)) {
        tls_end(s->tls);
        (void)write_encrypted(s, BYTES_LIT(""));
    }
    tls_free(s->tls);
    buf_free(&s->in);
    sock_end_output(s->fd);
    int64_t deadline_ms = http__now_ms() + LINGER_MS;
    while (http__now_ms() < deadline_ms && wait_for(s->fd, POLLIN, deadline_ms))
        if (read(s->fd, dropped, sizeof dropped) <= 0) break;
}
