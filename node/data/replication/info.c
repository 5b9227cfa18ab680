/* node/data/replication/info.c: the replication fields of INFO, written on the client's worker. They
 * use Redis's names, because Sentinel and operators' tools parse them. */
#include "node/operator/admin/info.h"

#include "node/data/replication/options.h"
#include "node/data/replication/psync/apply.h"
#include "node/data/replication/psync/backlog.h"
#include "node/data/replication/psync/failover_cmd.h"
#include "node/data/replication/psync/feed.h"
#include "node/data/replication/role.h"

void sync_info(struct info_writer *w, const struct info_sums *t)
{
    (void)t;
    backlog_lock();
    info_u64(w, "sync_full", backlog.full_syncs);
    info_u64(w, "sync_partial_ok", backlog.partial_syncs);
    info_u64(w, "sync_partial_err", backlog.partial_refusals);
    backlog_unlock();
}

static void write_primary(struct info_writer *w)
{
    struct role_primary p = {.is_stopped = false};
    (void)role_primary(&p);
    bool up = p.link == ROLE_CONNECTED;
    info_str(w, "master_host", p.host);
    info_u64(w, "master_port", p.port);
    info_str(w, "master_link_status", up ? "up" : "down");
    info_i64(w, "master_last_io_seconds_ago", up ? p.idle_s : -1);
    info_i64(w, "master_sync_in_progress", p.link == ROLE_SYNC);
    info_u64(w, "slave_read_repl_offset", role_offset());
    info_u64(w, "slave_repl_offset", role_offset());
    if (p.link == ROLE_SYNC) {
        info_u64(w, "master_sync_read_bytes", p.sync_bytes);
        info_i64(w, "master_sync_last_io_seconds_ago", p.idle_s);
    }
    if (!up) info_i64(w, "master_link_down_since_seconds", p.down_s);
    info_u64(w, "slave_priority", replication_opts.priority);
    info_i64(w, "slave_read_only", replication_opts.read_only);
    info_i64(w, "replica_announced", replication_opts.announced);
    info_u64(w, "replica_refused_commands", apply_refusals());
    info_i64(w, "replica_stopped", p.is_stopped);
}

struct listing {
    struct buf lines;
    uint32_t count;
};

static void list_replica(void *ctx, const struct role_replica *r)
{
    static const char *const states[] = {"wait_bgsave", "send_bulk", "online"};
    struct listing *l = ctx;
    buf_addf(&l->lines, "slave%u:ip=%s,port=%u,state=%s,offset=%llu,lag=%lld\r\n", l->count++,
             r->host, r->port, states[r->state], (unsigned long long)r->offset,
             (long long)r->lag_s);
}

static void write_replicas(struct info_writer *w)
{
    struct listing l = {.count = 0};
    buf_init(&l.lines, MEM_REPLY);
    role_each_replica(list_replica, &l);
    info_u64(w, "connected_slaves", l.count);
    if (replication_opts.min_replicas > 0 && replication_opts.max_lag_s > 0)
        info_u64(w, "min_slaves_good_slaves", role_good_replicas());
    buf_add_bytes(w->out, buf_bytes(&l.lines));
    buf_free(&l.lines);
}

void replication_info(struct info_writer *w, const struct info_sums *t)
{
    bool is_alone = info_is_standalone(), replica = role_is_replica() && !is_alone;
    (void)t;
    info_str(w, "role", replica ? "slave" : "master");
    if (replica) write_primary(w);
    /* A client that is told of replicas may connect to them, past the one address. */
    if (is_alone)
        info_u64(w, "connected_slaves", 0);
    else
        write_replicas(w);
    uint64_t offset = role_offset();
    info_str(w, "master_failover_state", failover_state());
    backlog_lock();
    assert(backlog.ring.begin <= backlog.ring.end);
    info_str(w, "master_replid", backlog.id);
    info_str(w, "master_replid2", backlog.previous_id);
    info_u64(w, "master_repl_offset", offset);
    info_i64(w, "second_repl_offset", backlog.previous_end < 0 ? -1 : backlog.previous_end + 1);
    info_i64(w, "repl_backlog_active", dispatch_feed != NULL);
    info_u64(w, "repl_backlog_size", replication_opts.backlog_bytes);
    info_u64(w, "repl_backlog_first_byte_offset",
             dispatch_feed != NULL ? backlog.ring.begin + 1 : 0);
    info_u64(w, "repl_backlog_histlen", backlog.ring.end - backlog.ring.begin);
    backlog_unlock();
}
