#include "cli/peer.h"

#include <errno.h>
#include <poll.h>
#include <stdarg.h>
#include <stdio.h>
#include <sys/socket.h>
#include <unistd.h>

#include "cli/connect.h"
#include "shard/resp/reply.h"
#include "shard/rt/tls.h"

#define PARSED_BYTES_PER_MS (64u << 10)

static const struct resp_value no_reply = {
    .type = RESP_NULL, .null = true, .text.data = (const uint8_t *)""};

/* Always false. */
static bool PRINTF_LIKE(4, 5)
    fail(struct peer *p, enum cli_exit code, const char *next_step, const char *fmt, ...)
{
    if (p->failure != CLI_OK) return false;
    va_list args;
    va_start(args, fmt);
    vsnprintf(p->why, sizeof p->why, fmt, args);
    va_end(args);
    p->failure = code;
    p->next_step = next_step;
    return false;
}

enum cli_exit peer_check(const struct peer *p)
{
    return p->failure == CLI_OK ? CLI_OK
                                : cli_fail(p->failure, p->next_step, "%s: %s", p->verb, p->why);
}

/* ---- bytes */

static bool wait_for(struct peer *p, short events)
{
    struct pollfd wanted = {.fd = p->fd, .events = events};
    int ready = -1;
    bool limited =
        p->target.timeout_s > 0; /* else it looks each second: Ctrl-C may come just before poll() */
    while (ready < 0 && !cli_interrupted) {
        ready = poll(&wanted, 1, limited ? (int)(p->target.timeout_s * 1000) : 1000);
        if (ready == 0 && !limited) ready = -1;
    }
    if (ready < 0) return fail(p, CLI_FAILED, NULL, "interrupted");
    return ready > 0 ||
           fail(p, CLI_TIMEOUT, "--timeout gives it more time.",
                "%s did not answer within %g seconds", p->address, p->target.timeout_s);
}

static bool fail_closed(struct peer *p)
{
    return fail(p, CLI_FAILED,
                p->tls == NULL ? "If that port speaks TLS, add --tls."
                               : "If it wants a client certificate, add --cert and --key.",
                "%s closed the connection", p->address);
}

static bool fail_tls(struct peer *p, const char *why)
{
    return fail(p, CLI_FAILED, "See --cacert, --sni, --cert and --key.", "TLS with %s: %s",
                p->address, why);
}

static bool flush(struct peer *p)
{
    const char *why = "";
    struct buf wire = p->out;
    buf_init(&p->out, MEM_CONN);
    if (p->tls != NULL) {
        struct buf plain = wire;
        buf_init(&wire, MEM_CONN);
        if (tls_send(p->tls, buf_bytes(&plain), &wire, &why) != RC_OK) fail_tls(p, why);
        buf_free(&plain);
    }
    for (size_t sent = 0; sent < wire.len && p->failure == CLI_OK && wait_for(p, POLLOUT);) {
        ssize_t n = send(p->fd, wire.data + sent, wire.len - sent, MSG_NOSIGNAL);
        if (n > 0) sent += (size_t)n;
        if (n < 0 && errno != EAGAIN) fail_closed(p);
    }
    buf_free(&wire);
    return p->failure == CLI_OK;
}

static bool keep(void *in, struct bytes text)
{
    buf_add_bytes(in, text);
    return true;
}

static bool receive(struct peer *p)
{
    static uint8_t wire[64u << 10];
    const char *why = "";
    if (!wait_for(p, POLLIN)) return false;
    ssize_t n = read(p->fd, wire, sizeof wire);
    if (n <= 0) return (n < 0 && errno == EAGAIN) || fail_closed(p);
    if (p->tls == NULL) return keep(&p->in, bytes_view(wire, (size_t)n));
    enum rc rc = tls_receive(p->tls, bytes_view(wire, (size_t)n), keep, &p->in, &why);
    return rc == RC_OK || rc == RC_CLOSED || fail_tls(p, why);
}

/* A partial reply is parsed from its start each time: reading until it has doubled, or pauses, keeps that linear. */
static void receive_more(struct peer *p)
{
    struct pollfd more = {.fd = p->fd, .events = POLLIN | POLLRDHUP};
    buf_consume(&p->in, p->used);
    p->used = 0;
    for (size_t before = p->in.len; receive(p) && p->in.len < 2 * before;)
        if (poll(&more, 1, (int)(before / PARSED_BYTES_PER_MS)) <= 0 || more.revents != POLLIN)
            return;
}

/* ---- commands */

void peer_send(struct peer *p, const struct bytes *argv, size_t argc)
{
    struct reply writer = {.out = &p->out, .proto = 2};
    reply_array(&writer, (int64_t)argc);
    for (size_t i = 0; i < argc; i++)
        reply_bulk(&writer, argv[i]);
}

const struct resp_value *peer_read(struct peer *p)
{
    while (p->failure == CLI_OK && flush(p)) {
        int64_t len =
            p->used < p->in.len ? resp_value_skip(p->in.data + p->used, p->in.len - p->used) : 0;
        if (len < 0)
            fail(p, CLI_FAILED, "Is it the port for clients? One with TLS needs --tls.",
                 "%s is no Redis server, or its reply is nested over 64 deep", p->address);
        if (len == 0) receive_more(p);
        if (len <= 0) continue;
        size_t size = (size_t)len;
        struct resp_value *reply = arena_alloc(&p->arena, sizeof *reply + size);
        (void)resp_value_parse(&p->arena, memcpy(reply + 1, p->in.data + p->used, size), size,
                               reply, &size);
        p->used += size;
        if (reply->type != RESP_ATTRIBUTE) return reply;
    }
    return &no_reply;
}

enum cli_exit peer_exit_of(struct bytes error)
{
    struct bytes code = fields_cut(&error, ' ');
    if (bytes_is(code, "NOAUTH") || bytes_is(code, "WRONGPASS") || bytes_is(code, "NOPERM"))
        return CLI_AUTH;
    return bytes_is(code, "NOQUORUM") ? CLI_NO_QUORUM : CLI_REFUSED;
}

const struct resp_value *peer_expect(struct peer *p, const struct resp_value *reply)
{
    if (reply->type != RESP_ERROR) return reply;
    enum cli_exit code = peer_exit_of(reply->text);
    fail(p, code,
         code == CLI_AUTH ? "Set MOONCTL_AUTH to [user:]password, or use --askpass." : NULL, "%.*s",
         BYTES_ARG(reply->text));
    return &no_reply;
}

const struct resp_value *peer_try(struct peer *p, const char *const *words)
{
    struct reply writer = {.out = &p->out, .proto = 2};
    struct reply_later array = reply_later(&writer, '*');
    int64_t count = 0;
    for (; words[count] != NULL; count++)
        reply_bulk_text(&writer, words[count]);
    reply_later_done(&writer, array, count);
    return peer_read(p);
}

struct bytes peer_info(struct peer *p)
{
    struct bytes info = PEER_CALL(p, "INFO", "everything")->text;
    if (fields_number(info, "cluster_enabled") == 0 || fields_number(info, "loading") != 0)
        return info;
    struct bytes cluster = PEER_CALL(p, "CLUSTER", "INFO")->text;
    uint8_t *both = arena_alloc(&p->arena, info.len + cluster.len);
    memcpy(mempcpy(both, info.data, info.len), cluster.data, cluster.len);
    return bytes_view(both, info.len + cluster.len);
}

enum cli_exit peer_setting(struct peer *p, const char *name, char *out, size_t size)
{
    const struct resp_value *value = fields_get(PEER_CALL(p, "CONFIG", "GET", name), name);
    if (value->null) fail(p, CLI_FAILED, NULL, "the node has no %s", name);
    snprintf(out, size, "%.*s", BYTES_ARG(value->text));
    return peer_check(p);
}

/* ---- the connection */

static bool shake_hands(struct peer *p)
{
    char why[400] = "out of memory";
    const struct target *t = &p->target;
    const struct tls_files files = {.cert = t->cert_file,
                                    .key = t->key_file != NULL ? t->key_file : t->cert_file,
                                    .ca_file = t->ca_file,
                                    .ca_dir = t->ca_file == NULL ? "/etc/ssl/certs" : NULL};
    struct tls_context *context = NULL;
    if (tls_dialer_new(&files, &context, why, sizeof why) == RC_OK)
        p->tls = tls_new(context, false);
    tls_context_free(context);
    if (p->tls == NULL ||
        !tls_expect_name(p->tls, t->server_name != NULL ? t->server_name : t->host))
        return fail_tls(p, why);
    while (flush(p) && !tls_ready(p->tls))
        if (!receive(p)) return false;
    return p->failure == CLI_OK;
}

static void log_in(struct peer *p)
{
    const struct target *t = &p->target;
    char db[16];
    const struct resp_value *hello =
        t->password == NULL && t->user == NULL
            ? PEER_TRY(p, "HELLO", "3")
            : PEER_TRY(p, "HELLO", "3", "AUTH", t->user != NULL ? t->user : "default",
                       t->password != NULL ? t->password : "");
    struct bytes error = hello->text;
    if (fields_skip(&error, "NOAUTH")) /* HELLO's own text is about its syntax */
        peer_expect(p, &(struct resp_value){.type = RESP_ERROR,
                                            .text = BYTES_LIT("NOAUTH the node wants a password")});
    peer_expect(p, hello);
    snprintf(db, sizeof db, "%u", t->db);
    if (t->db != 0) PEER_CALL(p, "SELECT", db);
}

bool peer_connect(struct peer *p)
{
    const struct target *t = &p->target;
    const char *why = "";
    peer_close(p);
    p->failure = CLI_OK;
    if (t->socket != NULL)
        snprintf(p->address, sizeof p->address, "%s", t->socket);
    else
        snprintf(p->address, sizeof p->address, strchr(t->host, ':') != NULL ? "[%s]:%u" : "%s:%u",
                 t->host, t->port);
    p->fd = connect_open(t->host, (uint16_t)t->port, t->socket, t->timeout_s, &why);
    if (p->fd < 0)
        return fail(p, errno == ETIMEDOUT ? CLI_TIMEOUT : CLI_FAILED,
                    "Is the node running? -h, -p and -s say where.", "cannot connect to %s: %s",
                    p->address, why);
    if (!t->tls || t->socket != NULL || shake_hands(p)) log_in(p);
    return p->failure == CLI_OK;
}

enum cli_exit peer_open(struct peer *p)
{
    enum cli_exit code = target_resolve(&p->target);
    return code != CLI_OK || peer_connect(p) ? code : peer_check(p);
}

void peer_forget(struct peer *p)
{
    arena_free(&p->arena);
    arena_init(&p->arena);
}

void peer_close(struct peer *p)
{
    if (p->fd >= 0) (void)close(p->fd);
    tls_free(p->tls);
    buf_free(&p->in);
    buf_free(&p->out);
    peer_forget(p);
    p->fd = -1;
    p->tls = NULL;
    p->used = 0;
}
