/* node/data/replication/psync/replicas.c: SYNC, PSYNC and REPLCONF, sending the stream, and the
 * timeouts and output limits of replicas. Each replica is served by its connection's worker,
 * under the backlog lock. */
#include "node/data/replication/psync/replicas.h"

#include <stdio.h>

#include "node/data/replication/hooks.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/failover_cmd.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/psync/snapshot.h"
#include "node/operator/config/config.h"
#include "shard/base/log.h"

/* The most bytes copied to a replica's connection at once. A connection buffers at most two such
 * pieces. */
#define SEND_BYTES (128u << 10)
#define REPLICAS_MAX 256u

static struct replica *replica_of(const struct conn *c)
{
    return c->module[CONN_MODULE(replication)];
}

/* Wakes the worker to send more once the connection's output has been written. */
static void replicas_sent(const struct conn *c)
{
    replication_wake(UINT64_C(1) << c->worker->index, WAKE_REPLICAS);
}

static struct replica *make_replica(struct conn *c)
{
    assert(worker_is_self(c->worker));
    if (replica_of(c) != NULL) return replica_of(c);
    struct replica *r = mem_alloc(MEM_CONN, sizeof *r);
    *r = (struct replica){.conn = c, .worker = c->worker->index, .synced = -1};
    const char *colon = strrchr(c->peer, ':');
    int bracket = c->peer[0] == '[', len = colon != NULL ? (int)(colon - c->peer) - 2 * bracket : 0;
    (void)snprintf(r->host, sizeof r->host, "%.*s", len, c->peer + bracket);
    c->module[CONN_MODULE(replication)] = r;
    c->on_sent = replicas_sent;
    return r;
}

bool replicas_has(const struct conn *c)
{
    return replica_of(c) != NULL && replica_of(c)->listed;
}

void replicas_forget(struct conn *c)
{
    struct replica *r = replica_of(c), **link = &backlog.replicas;
    if (r == NULL) return;
    assert(worker_is_held(c->worker) && r->conn == c);
    if (r->listed) {
        backlog_lock();
        while (*link != r)
            link = &(*link)->next;
        *link = r->next;
        backlog.used_ms = replication_now_ms();
        snapshot_trim();
        backlog_unlock();
        log_notice("replication", "replica %s{host}:%u{port} is gone", r->host, r->port);
        role_count_replicas();
    }
    c->module[CONN_MODULE(replication)] = NULL;
    c->on_sent = NULL;
    if (r->only_slots != NULL) mem_free(MEM_CONN, r->only_slots, SLOT_COUNT / 8);
    mem_free(MEM_CONN, r, sizeof *r);
}

/* ---- REPLCONF */

/* Handles REPLCONF ACK offset [FACK offset]. */
static void take_ack(const struct call *c, struct replica *r)
{
    assert(r->listed);
    uint64_t offset;
    int64_t synced = -1;
    if (!num_parse_u64(c->argv[2], &offset)) return;
    if (c->argc > 4 && bytes_is(c->argv[3], "fack") && !num_parse_i64(c->argv[4], &synced)) return;
    backlog_lock();
    if (r->state == REPLICA_LOADS) {
        backlog_set_state(r, REPLICA_ONLINE);
        backlog_wake(r);
    }
    if (r->state == REPLICA_ONLINE && offset <= r->sent) { /* Ignore an ACK beyond what was sent. */
        if (offset > r->acked) r->acked = offset;
        if (synced > r->synced && (uint64_t)synced <= offset) r->synced = synced;
        r->heard_ms = replication_now_ms();
    }
    backlog_unlock();
    if (role_is_limited()) role_count_replicas();
    role_acknowledged();
}

/* Applies one REPLCONF option. Returns false after replying with an error. */
static bool take_option(struct call *c, struct replica *r, struct bytes name, struct bytes value)
{
    assert(!r->listed);
    const char *error = NULL;
    if (bytes_is(name, "listening-port")) {
        if (!replication_read_port(value, &r->port)) error = ERR_NOT_INT;
    } else if (bytes_is(name, "ip-address")) {
        if (!replication_read_host(value, r->host))
            error = "ERR REPLCONF ip-address is not a host name or an address";
    } else if (bytes_is(name, "capa")) {
        r->takes_eof |= bytes_is(value, "eof");
        r->takes_psync2 |= bytes_is(value, "psync2");
        r->is_moon |= bytes_is(value, "moon");
        r->takes_words |= bytes_is(value, "moon-words");
        r->is_standby |= bytes_is(value, "moon-standby");
        r->is_old_import |= bytes_is(value, "moon-landmarks");
    } else if (bytes_is(name, "moon-slots") && value.len == SLOT_COUNT / 8) {
        if (r->only_slots == NULL) r->only_slots = mem_alloc(MEM_CONN, value.len);
        memcpy(r->only_slots, value.data, value.len);
        r->rdb_only = true;
    } else if (bytes_is(name, "rdb-only")) {
        r->rdb_only = bytes_is(value, "1");
    } else if (bytes_is(name, "rdb-filter-only")) {
        r->no_keys = value.len == 0 || bytes_is(value, "functions");
        if (!r->no_keys) error = "ERR Unsupported rdb-filter-only option";
    } else if (!bytes_is(name, "version") && !bytes_is(name, "rdb-no-compress") &&
               !bytes_is(name, "rdb-no-checksum")) {
        reply_errorf(c->reply, "ERR Unrecognized REPLCONF option: %.*s",
                     (int)(name.len < 128 ? name.len : 128), (const char *)name.data);
        return false;
    }
    if (error != NULL) reply_error(c->reply, error);
    return error == NULL;
}

void replicas_run_replconf(struct call *c)
{
    struct conn *conn = call_conn(c);
    if (c->argc % 2 == 0) {
        reply_error(c->reply, ERR_SYNTAX);
        return;
    }
    if (replicas_has(conn)) {
        if (c->argc > 1 && bytes_is(c->argv[1], "ack")) take_ack(c, replica_of(conn));
        return;
    }
    for (uint32_t i = 1; i < c->argc; i += 2)
        if (!take_option(c, make_replica(conn), c->argv[i], c->argv[i + 1])) return;
    reply_ok(c->reply);
}

/* ---- SYNC and PSYNC */

/* Returns true if a partial resync is possible. `next` is the first byte that the replica lacks,
 * counted from 1. */
static bool can_continue(struct bytes id, int64_t next)
{
    assert(backlog_is_locked());
    if (dispatch_feed == NULL || next < 1) return false;
    bool known = bytes_is(id, backlog.id) ||
                 (bytes_is(id, backlog.previous_id) && next - 1 <= backlog.previous_end);
    return known && (uint64_t)next > backlog.ring.begin && (uint64_t)next <= backlog.ring.end + 1;
}

static const char *refusal(struct call *c, int64_t *next_out)
{
    struct role_primary primary;
    if (call_conn(c)->in_exec) return "ERR Command not allowed inside a transaction";
    if (c->argc > 1 && !num_parse_i64(c->argv[2], next_out)) return ERR_NOT_INT;
    /* That would wait for marks in the stream that say which slots it may write. */
    if (config.cluster_enabled && make_replica(call_conn(c))->is_old_import &&
        !make_replica(call_conn(c))->rdb_only)
        return "ERR this moonctl is too old to follow this cluster: use that of the same release";
    if (failover_runs()) return "NOMASTERLINK Can't SYNC while failing over";
    if (c->argc > 3 && bytes_is(c->argv[3], "failover")) return failover_accept(c->argv[1]);
    if (!role_is_replica())
        return role_site.awaits_election() && !make_replica(call_conn(c))->rdb_only
                   ? "NOMASTERLINK Can't SYNC until this node's group has elected its primary"
                   : NULL;
    if (config.cluster_enabled && !make_replica(call_conn(c))->rdb_only)
        return "ERR a replica in a cluster takes no replicas: connect to its primary";
    if (role_primary(&primary) && primary.link == ROLE_CONNECTED) return NULL;
    return "NOMASTERLINK Can't SYNC while not connected with my master";
}

static bool enlist(struct replica *r)
{
    assert(backlog_is_locked() && !r->listed && r->state == REPLICA_WAITS);
    struct replica **link = &backlog.replicas;
    for (uint32_t n = 1; *link != NULL; link = &(*link)->next)
        if (++n > REPLICAS_MAX) return false;
    *link = r;
    r->listed = true;
    r->heard_ms = replication_now_ms();
    return true;
}

void replicas_run_sync(struct call *c)
{
    struct conn *conn = call_conn(c);
    int64_t next = -1;
    if (replicas_has(conn)) return;
    const char *error = refusal(c, &next);
    if (error != NULL) {
        reply_error(c->reply, error);
        return;
    }
    struct replica *r = make_replica(conn);
    assert(r->sent == 0 && r->acked == 0 && r->copied == 0);
    r->old_sync = c->argc == 1;
    backlog_lock();
    if (!enlist(r)) {
        backlog_unlock();
        reply_errorf(c->reply, "ERR this node has %u replicas: follow one of them", REPLICAS_MAX);
        return;
    }
    bool partial = !r->old_sync && !r->rdb_only && can_continue(c->argv[1], next);
    if (partial) {
        backlog_set_state(r, REPLICA_ONLINE);
        r->sent = r->acked = (uint64_t)next - 1;
        backlog.partial_syncs++;
        backlog_wake(r);
    } else {
        backlog.full_syncs++;
        backlog.partial_refusals += !r->old_sync && !bytes_is(c->argv[1], "?");
    }
    backlog_unlock();
    conn->session.reply_mode = REPLY_OFF; /* A reply would corrupt the replication stream. */
    conn->session.no_evict = true;
    log_notice("replication", "replica %s{host}:%u{port}: %s{kind}", r->host, r->port,
               partial ? "partial resync" : "full sync");
    if (!partial) replication_wake(1, WAKE_CONTROL);
    role_count_replicas();
    role_acknowledged();
}

/* ---- Sending the snapshot and the stream to replicas. */

static void send_some(struct replica *r)
{
    assert(backlog_is_locked() && worker_is_self(r->conn->worker));
    struct conn *c = r->conn;
    if (c->out.len > 0 || c->pieces != NULL || (c->flags & CONN_FIN)) return;
    if (r->state == REPLICA_COPIES) {
        r->heard_ms = replication_now_ms();
        if (snapshot_read(r, SEND_BYTES, &c->out)) {
            backlog_set_state(r, r->takes_eof || r->rdb_only ? REPLICA_LOADS : REPLICA_ONLINE);
            if (r->rdb_only) conn_close_after_reply(c);
        }
        snapshot_trim();
    } else if (r->state == REPLICA_ONLINE) {
        if (!r->sent_reply)
            buf_addf(&c->out, "+CONTINUE%s%s\r\n", r->takes_psync2 ? " " : "",
                     r->takes_psync2 ? backlog.id : "");
        r->sent_reply = true;
        byte_window_read(&backlog.ring, &r->sent, SEND_BYTES, &c->out);
    }
    if (c->out.len > 0) conn__dirty(c);
}

void replicas_send(struct worker *w)
{
    assert(worker_is_self(w));
    struct conn *dropped[REPLICAS_MAX];
    uint32_t count = 0;
    backlog_lock();
    for (struct replica *r = backlog.replicas; r != NULL; r = r->next) {
        if (r->worker != w->index) continue;
        if (r->state == REPLICA_DROPPED)
            dropped[count++] = r->conn;
        else
            send_some(r);
    }
    backlog_unlock();
    while (count > 0)
        conn_close_now(dropped[--count]);
}

bool replicas_have_unsent(const struct worker *w)
{
    assert(worker_is_self(w));
    bool unsent = false;
    backlog_lock();
    for (const struct replica *r = backlog.replicas; r != NULL; r = r->next)
        unsent |= r->worker == w->index && r->state == REPLICA_ONLINE && r->sent < backlog.ring.end;
    backlog_unlock();
    return unsent;
}

/* ---- Timeouts and output limits, checked once a second. */

/* Returns true if the replica exceeds client-output-buffer-limit. Lag within repl-backlog-size
 * never counts, since the backlog keeps those bytes anyway. Lag from a full sync does not count
 * while memory lasts, because dropping the replica would only start another sync. */
static bool is_over_limit(struct replica *r, int64_t now_ms)
{
    assert(r->state == REPLICA_DROPPED || r->sent <= backlog.ring.end);
    uint64_t behind = backlog.ring.end - r->sent;
    uint64_t hard = config.output_limit[CLIENT_REPLICA].hard;
    uint64_t soft = config.output_limit[CLIENT_REPLICA].soft;
    if (r->state != REPLICA_ONLINE || behind < r->excused) r->excused = behind;
    if (!replication_memory_fits(hard)) r->excused = 0;
    behind -= r->excused;
    if (behind <= replication_opts.backlog_bytes || r->rdb_only) behind = 0;
    if (soft == 0 || behind <= soft || r->within_limit_ms == 0) r->within_limit_ms = now_ms;
    return (hard != 0 && behind > hard) ||
           now_ms - r->within_limit_ms >
               (int64_t)config.output_limit[CLIENT_REPLICA].soft_seconds * 1000;
}

static void watch(struct replica *r, int64_t now_ms)
{
    assert(backlog_is_locked() && worker_is_self(r->conn->worker));
    struct conn *c = r->conn;
    bool waits = r->state == REPLICA_WAITS || (r->state == REPLICA_COPIES && !r->sent_length);
    if (waits) { /* An empty line tells the replica that the snapshot is still coming. */
        buf_add_byte(&c->out, '\n');
        conn__dirty(c);
        backlog_wake(r);
    }
    /* A replica that is loading the snapshot sends empty lines, which count as heartbeats. */
    bool loads = r->state != REPLICA_COPIES && r->acked == 0 && c->in_bytes != r->in_bytes;
    if (waits || loads || (r->old_sync && r->state == REPLICA_ONLINE)) r->heard_ms = now_ms;
    r->in_bytes = c->in_bytes;
    if (now_ms - r->heard_ms > (int64_t)replication_opts.timeout_s * 1000)
        backlog_drop(r, "no sign of life within repl-timeout");
    else if (r->state != REPLICA_WAITS && is_over_limit(r, now_ms))
        backlog_drop(r, "it is further behind than client-output-buffer-limit replica allows");
}

void replicas_cron(struct worker *w)
{
    assert(worker_is_self(w));
    backlog_lock();
    for (struct replica *r = backlog.replicas; r != NULL; r = r->next)
        if (r->worker == w->index) watch(r, replication_now_ms());
    backlog_unlock();
}

/* ---- The callbacks of struct role_source (node/data/replication/role.h). */

void replicas_each(role_visit *visit, void *ctx)
{
    backlog_lock();
    for (const struct replica *r = backlog.replicas; r != NULL; r = r->next) {
        struct role_replica shown = {.port = r->port,
                                     .state = r->state == REPLICA_WAITS ? ROLE_WAITS : ROLE_COPIES,
                                     .offset = r->acked,
                                     .lag_s = (replication_now_ms() - r->heard_ms) / 1000};
        if (r->state == REPLICA_ONLINE) shown.state = ROLE_ONLINE;
        memcpy(shown.host, r->host, sizeof shown.host);
        if (r->state != REPLICA_DROPPED) visit(ctx, &shown);
    }
    backlog_unlock();
}

uint64_t replicas_offset(void)
{
    dispatch_flush_feed();
    backlog_lock();
    uint64_t offset = backlog.ring.end;
    backlog_unlock();
    return offset;
}

uint32_t replicas_count(const struct role_mark *mark, bool durable)
{
    uint32_t count = 0;
    backlog_lock();
    for (const struct replica *r = backlog.replicas; r != NULL; r = r->next) {
        assert(r->acked <= r->sent && r->synced <= (int64_t)r->acked);
        if (r->state != REPLICA_ONLINE || r->old_sync || (durable && r->synced < 0)) continue;
        count += (durable ? (uint64_t)r->synced : r->acked) >= mark->ticket;
    }
    backlog_unlock();
    return count;
}
