#include "cli/peer.h"

#include <ctype.h>
#include <errno.h>
#include <math.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>

#include "cli/connect.h"
#include "shard/base/text_file.h"
#include "shard/resp/reply.h"
#include "shard/rt/tls.h"

static const struct resp_value no_reply = {
    .type = RESP_NULL, .null = true, .text.data = (const uint8_t *)""};

bool peer_fail(struct peer *p, enum cli_exit code, const char *next_step, const char *fmt, ...)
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

/* Records the link's error as the connection's failure. Always returns false. */
static bool fail_link(struct peer *p)
{
    switch (p->link.failure) {
    case LINK_INTERRUPTED:
        return peer_fail(p, CLI_FAILED, NULL, "interrupted");
    case LINK_TIMEOUT:
        return peer_fail(p, CLI_TIMEOUT, "--timeout gives it more time.",
                         "%s did not answer within %g seconds", p->address, p->target.timeout_s);
    case LINK_TLS:
        return peer_fail(p, CLI_FAILED, "See --cacert, --sni, --cert and --key.", "TLS with %s: %s",
                         p->address, p->link.error);
    case LINK_NOT_RESP:
        return peer_fail(p, CLI_FAILED, "Is it the port for clients? One with TLS needs --tls.",
                         "%s is no Redis server, or its reply is nested over 64 deep", p->address);
    case LINK_CLOSED:
    case LINK_REFUSED:
        break;
    }
    return peer_fail(p, CLI_FAILED,
                     p->has_answered ? "Check the network, and the log of that node."
                     : p->link.tls == NULL
                         ? "If that port speaks TLS, add --tls."
                         : "If it wants a client certificate, add --cert and --key.",
                     "%s closed the connection", p->address);
}

/* ---- Commands */

bool peer_flush(struct peer *p)
{
    /* Apply the timeout on every flush, because verbs may change it. */
    p->link.idle_ms_max = (int64_t)ceil(p->target.timeout_s * 1000);
    return p->failure == CLI_OK && (link_send(&p->link) || fail_link(p));
}

bool peer_read_bytes(struct peer *p, struct bytes *out)
{
    bool ok = p->failure == CLI_OK && (link_read_bytes(&p->link, out) || fail_link(p));
    p->has_answered |= ok;
    return ok;
}

bool peer_receive(struct peer *p, int wait_ms)
{
    if (p->link.used > 0) buf_consume(&p->link.in, p->link.used);
    p->link.used = 0;
    return p->failure == CLI_OK && (link_receive(&p->link, wait_ms) || fail_link(p));
}

const struct resp_value *peer_read(struct peer *p)
{
    for (struct bytes raw; peer_flush(p) && peer_read_bytes(p, &raw);) {
        struct resp_value *reply = arena_alloc(&p->arena, sizeof *reply + raw.len);
        (void)resp_value_parse(&p->arena, memcpy(reply + 1, raw.data, raw.len), raw.len, reply,
                               &raw.len);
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

/* Returns advice after a failed login. Whitespace in a password file is sent as part of the
 * password, but cmd.exe's echo and copying from a web page add unwanted blanks. */
static const char *login_advice(const struct target *t)
{
    struct bytes password = bytes_of(t->password != NULL ? t->password : "");
    if (t->password_file == NULL || password.len == 0)
        return t->auth_advice != NULL ? t->auth_advice
                                      : "Set MOONCTL_AUTH to [user:]password, or use --askpass.";
    if (isblank(password.data[0]) || isblank(password.data[password.len - 1]))
        return "The password in the file begins or ends with a blank: remove it unless it belongs "
               "to the password.";
    if (text_file_lookalike(password)[0] != 0)
        return "The password in the file holds a curly quote, a long dash or an invisible "
               "character: type it again.";
    return "Check the first line of the password file, and --user.";
}

const struct resp_value *peer_expect(struct peer *p, const struct resp_value *reply)
{
    if (reply->type != RESP_ERROR) return reply;
    enum cli_exit code = peer_exit_of(reply->text);
    peer_fail(p, code, code == CLI_AUTH ? login_advice(&p->target) : NULL, "%.*s",
              BYTES_ARG(reply->text));
    return &no_reply;
}

const struct resp_value *peer_try(struct peer *p, const char *const *words)
{
    struct reply writer = {.out = &p->link.out, .proto = 2};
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
    if (value->null) peer_fail(p, CLI_FAILED, NULL, "the node has no %s", name);
    snprintf(out, size, "%.*s", BYTES_ARG(value->text));
    return peer_check(p);
}

/* ---- Connecting */

/* SSL_CERT_FILE adds to the system's authorities. It may have been set for another program, so a
 * file that cannot be loaded is ignored, as OpenSSL does. */
static bool make_dialer(const struct target *t, struct tls_context **out, char *why, size_t size)
{
    const struct tls_clients rules = {.protocols = NULL};
    struct tls_files files = {.cert = t->cert_file,
                              .key = t->key_file != NULL ? t->key_file : t->cert_file,
                              .ca_file = t->ca_file,
                              .ca_dir = t->ca_dir,
                              .key_pass = getenv("MOONCTL_KEY_PASS"),
                              .known_cert = t->known_cert};
    if (t->ca_file == NULL && t->ca_dir == NULL) {
        files.ca_dir = "/etc/ssl/certs";
        files.ca_file = getenv("SSL_CERT_FILE");
        if (files.ca_file != NULL && tls_dialer_new(&files, &rules, out, why, size) == RC_OK)
            return true;
        files.ca_file = NULL;
    }
    return tls_dialer_new(&files, &rules, out, why, size) == RC_OK;
}

static bool shake_hands(struct peer *p)
{
    char why[400] = "out of memory";
    const struct target *t = &p->target;
    const char *name = t->server_name != NULL    ? t->server_name
                       : t->name_pattern == NULL ? t->host
                                                 : NULL;
    struct tls_context *context = NULL;
    p->link.failure = LINK_TLS;
    p->link.error = why;
    bool secured =
        make_dialer(t, &context, why, sizeof why) && link_secure(&p->link, context, name);
    tls_context_free(context);
    if (secured && t->name_pattern != NULL && !tls_is_named(p->link.tls, t->name_pattern)) {
        p->link.error = "no name in its certificate matches --name-pattern";
        secured = false;
    }
    return secured || fail_link(p);
}

static const struct resp_value *say_hello(struct peer *p, const struct target *t)
{
    return t->password == NULL && t->user == NULL
               ? PEER_TRY(p, "HELLO", "3")
               : PEER_TRY(p, "HELLO", "3", "AUTH", t->user != NULL ? t->user : "default",
                          t->password != NULL ? t->password : "");
}

/* A password file that has changed since it was read has the new password. A pipe gives it only once. */
static bool has_new_password(struct target *t)
{
    struct stat file;
    const char *before = t->password;
    return t->password_file != NULL && stat(t->password_file, &file) == 0 &&
           S_ISREG(file.st_mode) && target_read_password_file(t) &&
           strcmp(before, t->password) != 0;
}

static void log_in(struct peer *p)
{
    struct target *t = &p->target;
    char db[16];
    const struct resp_value *hello = say_hello(p, t);
    if (bytes_begins(hello->text, "WRONGPASS") && has_new_password(t)) hello = say_hello(p, t);
    struct bytes error = hello->text;
    /* Replace HELLO's NOAUTH message, which only explains HELLO's syntax. */
    if (fields_skip(&error, "NOAUTH"))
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
    p->has_answered = false;
    if (t->socket != NULL)
        snprintf(p->address, sizeof p->address, "%s", t->socket);
    else
        snprintf(p->address, sizeof p->address, strchr(t->host, ':') != NULL ? "[%s]:%u" : "%s:%u",
                 t->host, t->port);
    link_init(&p->link, (int64_t)ceil(t->timeout_s * 1000));
    p->link.interrupted = t->gives_up != NULL ? t->gives_up : &cli_interrupted;
    p->link.fd =
        connect_open(t->host, (uint16_t)t->port, t->socket, t->timeout_s, t->gives_up, &why);
    if (p->link.fd < 0)
        return peer_fail(p, errno == ETIMEDOUT ? CLI_TIMEOUT : CLI_FAILED,
                         "Is the node running? -h, -p and -s say where.",
                         "cannot connect to %s: %s", p->address, why);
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
    link_close(&p->link);
    peer_forget(p);
}
