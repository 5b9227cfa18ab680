/* node/data/replication/psync/upstream.c: the main loop of the link thread: it connects to the
 * primary, authenticates, negotiates PSYNC, and retries with backoff (see upstream.h). */
#include "node/data/replication/psync/upstream.h"

#include <stdarg.h>
#include <stdio.h>
#include <unistd.h>

#include "node/data/replication/hooks.h"
#include "node/data/replication/psync/failover_cmd.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/psync/staging.h"
#include "node/operator/config/config.h"
#include "node/operator/config/tls.h"
#include "shard/base/log.h"
#include "shard/resp/fields.h"
#include "shard/rt/tls.h"

#define POLL_MS 20
#define RETRY_MS_MIN 100
#define RETRY_MS_MAX 1000
#define LARGE_INPUT_BYTES (64u << 20)
#define KEEP_BYTES (4u << 20)

bool upstream_goes_on(const struct upstream *u)
{
    return !atomic_load(&u->cancelled) && !atomic_load(&node.stopping);
}

bool upstream_fail(struct upstream *u, const char *fmt, ...)
{
    va_list args;
    if (u->error[0] != 0) return false;
    va_start(args, fmt);
    (void)vsnprintf(u->error, sizeof u->error, fmt, args);
    va_end(args);
    for (char *at = u->error; *at != 0; at++) /* Sanitize the text, which may quote the peer. */
        if (*at < ' ' || *at > '~') *at = '?';
    return false;
}

/* ---- Reading from the primary. */

bool upstream_receive(struct upstream *u)
{
    assert(worker_is_self(NULL) && u->link.used <= u->link.in.len);
    struct link *l = &u->link;
    if (l->used > 0) buf_consume(&l->in, l->used);
    l->used = 0;
    buf_shrink(&l->in, KEEP_BYTES);
    size_t before = l->in.len;
    if (before > LARGE_INPUT_BYTES && !replication_memory_fits(before))
        return upstream_fail(u, "one value or transaction is larger than the free memory");
    if (!link_receive(l, POLL_MS)) return upstream_fail(u, "%s", l->error);
    if (l->in.len > before) {
        atomic_store(&u->heard_ms, replication_now_ms());
        return true;
    }
    config_lock();
    l->idle_ms_max = (int64_t)replication_opts.timeout_s * 1000;
    config_unlock();
    return replication_now_ms() - atomic_load(&u->heard_ms) <= l->idle_ms_max ||
           upstream_fail(u, "nothing came within repl-timeout");
}

bool upstream_line(struct upstream *u, char out[static 256])
{
    size_t len = 0;
    for (;;) {
        while (u->link.used == u->link.in.len)
            if (!upstream_receive(u)) return false;
        char ch = (char)u->link.in.data[u->link.used++];
        out[len] = 0;
        if (ch == '\n' && len > 0) return true;
        if (len == 255) return upstream_fail(u, "it answers \"%.200s...\"", out);
        if (ch != '\r' && ch != '\n') out[len++] = ch;
    }
}

/* ---- The handshake sends one command at a time, because Redis refuses PSYNC while replies are
 * pending. */

static bool exchange(struct upstream *u, char reply[static 256])
{
    if (!link_send(&u->link)) return upstream_fail(u, "%s", u->link.error);
    if (!upstream_line(u, reply)) return false;
    return reply[0] == '+' || reply[0] == '-' ||
           upstream_fail(u, "it does not speak the Redis protocol: \"%.60s\"", reply);
}

static bool open_link(struct upstream *u)
{
    char why[256] = "";
    struct tls_context *tls = NULL;
    config_lock();
    u->opts = replication_opts;
    if (u->opts.announce_port == 0)
        u->opts.announce_port =
            config.tls_replication && config.tls_port != 0 ? config.tls_port : config.port;
    struct tls_files files = tls_files_of(&tls_opts);
    const struct tls_clients rules = {.protocols = tls_opts.protocols, .ciphers = tls_opts.ciphers};
    char name[sizeof tls_opts.primary_name];
    memcpy(name, tls_opts.primary_name, sizeof name);
    enum rc rc =
        config.tls_replication ? tls_dialer_new(&files, &rules, &tls, why, sizeof why) : RC_OK;
    config_unlock();
    link_init(&u->link, (int64_t)u->opts.timeout_s * 1000);
    u->link.interrupted = &u->interrupted;
    if (rc != RC_OK) return upstream_fail(u, "tls-replication: %s", why);
    bool ok = link_connect(&u->link, u->host, (uint16_t)u->port) &&
              (tls == NULL || link_secure(&u->link, tls, name[0] != 0 ? name : NULL));
    tls_context_free(tls);
    atomic_store(&u->heard_ms, replication_now_ms());
    return ok || upstream_fail(u, "%s", u->link.error);
}

static bool authenticate(struct upstream *u)
{
    char reply[256];
    const struct replication_opts *o = &u->opts;
    LINK_ADD(&u->link, BYTES_LIT("PING"));
    if (!exchange(u, reply)) return false;
    if (o->password[0] == 0)
        return strncmp(reply, "-NOAUTH", 7) != 0 ||
               upstream_fail(u, "it wants a password: set masterauth");
    if (o->user[0] != 0)
        LINK_ADD(&u->link, BYTES_LIT("AUTH"), bytes_of(o->user), bytes_of(o->password));
    else
        LINK_ADD(&u->link, BYTES_LIT("AUTH"), bytes_of(o->password));
    return exchange(u, reply) &&
           (reply[0] == '+' || upstream_fail(u, "masterauth is refused: %s", reply + 1));
}

/* Sends one REPLCONF option. An error reply is ignored, because the primary may not know the
 * option. */
static bool offer(struct upstream *u, const char *name, const char *value)
{
    char reply[256];
    LINK_ADD(&u->link, BYTES_LIT("REPLCONF"), bytes_of(name), bytes_of(value));
    return exchange(u, reply);
}

/* Asks the primary for the versions of its modules, on which the behaviour of some commands
 * depends. A primary may refuse to report them. */
static bool ask_modules(struct upstream *u)
{
    char line[256];
    uint64_t bytes, version;
    LINK_ADD(&u->link, BYTES_LIT("INFO"), BYTES_LIT("modules"));
    if (!link_send(&u->link)) return upstream_fail(u, "%s", u->link.error);
    if (!upstream_line(u, line)) return false;
    if (line[0] != '$' || !num_parse_u64(bytes_of(line + 1), &bytes)) return true;
    if (bytes > KEEP_BYTES) return upstream_fail(u, "it answers INFO with %s", line);
    while (upstream_unread(u).len < bytes + 2)
        if (!upstream_receive(u)) return false;
    struct bytes rest = bytes_view(upstream_unread(u).data, bytes), name, module;
    while (fields_next(&rest, &name, &module))
        if (bytes_is(fields_item_text(module, "name"), "ReJSON") &&
            num_parse_u64(fields_item_text(module, "ver"), &version))
            u->writer = (struct import_writer){.deletes_empty_json = version >= 80000,
                                               .knows_modules = true};
    u->link.used += bytes + 2;
    return true;
}

static bool introduce(struct upstream *u)
{
    char port[NUM_I64_TEXT_MAX];
    (void)snprintf(port, sizeof port, "%u", u->opts.announce_port);
    /* Valkey chooses its RDB format by the "version" offered last. */
    return offer(u, "listening-port", port) &&
           (u->opts.announce_ip[0] == 0 || offer(u, "ip-address", u->opts.announce_ip)) &&
           offer(u, "capa", "eof") && offer(u, "capa", "psync2") && offer(u, "capa", "moon") &&
           offer(u, "capa", "moon-words") && offer(u, "version", "9.0.0");
}

/* A job for worker 0 that reads the stream position from which to continue. If this node was a
 * primary, its last in-flight writes are in the stream by now. */
static enum job_result take_position(struct worker *w, struct upstream *u, void *arg)
{
    assert(role_is_replica() && !node.load.syncs);
    (void)w;
    (void)arg;
    dispatch_flush_feed();
    backlog_lock();
    backlog.relays = true;
    (void)snprintf(u->id, sizeof u->id, "%s", dispatch_feed != NULL ? backlog.id : "");
    u->offset = backlog.ring.end;
    u->db = backlog.db;
    backlog_unlock();
    return JOB_DONE;
}

static bool read_id(struct upstream *u, const char *text, char then)
{
    if (strspn(text, "0123456789abcdefABCDEF") != REPL_ID_LEN || text[REPL_ID_LEN] != then)
        return false;
    memcpy(u->id, text, REPL_ID_LEN);
    return true;
}

static bool ask_psync(struct upstream *u, bool *full_out)
{
    char reply[256], next[NUM_I64_TEXT_MAX];
    if (!upstream_call(u, take_position, NULL)) return false;
    assert(u->offset < INT64_MAX);
    bool known = u->id[0] != 0;
    const struct bytes argv[] = {
        BYTES_LIT("PSYNC"), bytes_of(known ? u->id : "?"),
        bytes_view(next, num_format_i64(next, known ? (int64_t)u->offset + 1 : -1)),
        BYTES_LIT("FAILOVER")};
    link_add(&u->link, argv, u->failover ? 4 : 3);
    if (!exchange(u, reply)) return false;
    *full_out = strncmp(reply, "+FULLRESYNC ", 12) == 0;
    if (*full_out && read_id(u, reply + 12, ' ') &&
        num_parse_u64(bytes_of(reply + 13 + REPL_ID_LEN), &u->offset) && u->offset < INT64_MAX / 2)
        return true;
    if (known && strncmp(reply, "+CONTINUE", 9) == 0 &&
        (reply[9] == 0 || read_id(u, reply + 10, 0)))
        return true;
    return upstream_fail(u, "it answers PSYNC with \"%s\"", reply);
}

/* ---- the reconnect loop */

static enum job_result end_failover(struct worker *w, struct upstream *u, void *accepted)
{
    assert(u->failover);
    (void)w;
    u->failover = false;
    failover_answered(*(const bool *)accepted);
    return JOB_DONE;
}

static enum job_result link_up(struct worker *w, struct upstream *u, void *arg)
{
    (void)w;
    (void)arg;
    backlog_lock();
    assert(backlog.relays && dispatch_feed != NULL && !node.load.syncs &&
           u->offset == backlog.ring.end);
    if (strcmp(backlog.id, u->id) != 0) backlog_rename(u->id);
    backlog_unlock();
    role_set_limit(ROLE_LINK_DOWN, false);
    atomic_store(&u->state, ROLE_CONNECTED);
    return JOB_DONE;
}

static enum job_result link_down(struct worker *w, struct upstream *u, void *arg)
{
    assert(role_is_replica());
    (void)w;
    (void)arg;
    role_set_limit(ROLE_LINK_DOWN, true);
    if (atomic_exchange(&u->state, ROLE_CONNECT) == ROLE_CONNECTED)
        atomic_store(&u->down_ms, replication_now_ms());
    staging_abandon();
    return JOB_DONE;
}

/* Runs one connection from start to end. Returns true if it reached the streaming state. */
static bool run_connection(struct upstream *u)
{
    assert(u->error[0] == 0 && atomic_load(&u->state) == ROLE_CONNECT);
    bool full = false;
    atomic_store(&u->state, ROLE_CONNECTING);
    bool ok =
        open_link(u) && authenticate(u) && ask_modules(u) && introduce(u) && ask_psync(u, &full);
    if (u->failover && !upstream_call(u, end_failover, &ok)) return false;
    if (!ok || (full && !upstream_load(u)) || !upstream_call(u, link_up, NULL)) return false;
    log_notice("replication", "following %s{host}:%u{port} after a %s{kind}", u->host, u->port,
               full ? "full sync" : "partial resync");
    u->logged[0] = 0;
    upstream_stream(u);
    return true;
}

void upstream_run(struct upstream *u)
{
    for (int64_t wait_ms = 0;;) {
        for (int64_t ms = 0;
             (ms < wait_ms || node_loading() || atomic_load(&u->is_stopped)) && upstream_goes_on(u);
             ms += POLL_MS)
            (void)usleep(POLL_MS * 1000);
        atomic_store(&u->interrupted, false);
        if (!upstream_goes_on(u)) return;
        wait_ms = run_connection(u) || wait_ms == 0 ? RETRY_MS_MIN : 2 * wait_ms;
        if (wait_ms > RETRY_MS_MAX) wait_ms = RETRY_MS_MAX;
        link_close(&u->link);
        bool is_new_error = strcmp(u->error, u->logged) != 0;
        memcpy(u->logged, u->error, sizeof u->logged);
        u->error[0] = 0;
        /* This comes before the warning, so that INFO agrees with the log. */
        if (!upstream_call(u, link_down, NULL)) return;
        if (is_new_error && upstream_goes_on(u))
            log_warning("replication", "primary %s{host}:%u{port}: %s{error}; %s{next}", u->host,
                        u->port, u->logged,
                        atomic_load(&u->is_stopped) ? "this replica has STOPPED. REPLICAOF starts "
                                                      "a full sync, and " IMPORT_NEXT_STEP
                                                    : "trying again");
    }
}
