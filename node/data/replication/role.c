/* node/data/replication/role.c: the node's role, the refusals that follow from it, and queries across
 * the registered replication sources (see role.h). The state is atomic, so any worker may read
 * it. */
#include "node/data/replication/role.h"

#include "engines/search/settings.h"
#include "engines/temporal/temporal.h"
#include "node/core/commands.h"
#include "node/data/persistence/disk.h"
#include "node/data/replication/hooks.h"
#include "node/data/replication/options.h"
#include "node/data/replication/psync/follow.h"
#include "node/requests/dispatch/dispatch.h"
#include "shard/base/log.h"

#define SOURCES_MAX 2u /* One replication source for PSYNC and one for cluster replication. */

struct role_site role_site;
static const struct role_source *_Atomic sources[SOURCES_MAX + 1]; /* NULL-terminated. */

void role_set_limit(enum role_limit limit, bool on)
{
    assert(limit != ROLE_REPLICA);
    if (((atomic_load(&node.role_limits) & limit) != 0) == on) return;
    if (on)
        atomic_fetch_or(&node.role_limits, limit);
    else
        atomic_fetch_and(&node.role_limits, ~(uint32_t)limit);
}

void role_set_replica(bool replica)
{
    assert(workers_are_paused() || node_loading());
    uint32_t before = replica ? atomic_fetch_or(&node.role_limits, ROLE_REPLICA)
                              : atomic_fetch_and(&node.role_limits, ~(uint32_t)ROLE_REPLICA);
    if (((before & ROLE_REPLICA) != 0) == replica) return;
    assert(replica || atomic_load(&node.shared.key_holds) > 0);
    atomic_fetch_add(&node.shared.key_holds, replica ? 1 : UINT32_MAX);
    temporal_set_replica(replica);
    search_settings.is_replica = replica;
    log_set_role(replica ? 'S' : 'M');
    if (replica && !node_loading()) replication_wake(UINT64_MAX, WAKE_DEMOTED);
}

/* ---- Refusing commands because of the node's role. */

struct needs {
    const struct conn *conn; /* NULL for a script. */
    bool copies;             /* It is part of a migration or an import, which no site refuses. */
    bool defines;            /* It changes a cluster's definitions, which a replica accepts too. */
    bool writes, grows, fresh_data, loaded_data;
};

static void add_needs(struct conn *c, const struct request *rq, void *ctx)
{
    struct needs *n = ctx;
    n->conn = c;
    n->copies = conn_is_peer(c) && (rq->spec->flags & CMD_ADMIN);
    n->writes |= (rq->spec->flags & CMD_WRITE) != 0;
    n->defines |=
        (rq->spec->flags & CMD_MAY_REPLICATE) && (commands_by_id(rq->spec->id)->flags & CMD_WRITE);
    n->grows |= (rq->spec->flags & CMD_WRITE) && (rq->spec->flags & CMD_DENYOOM);
    n->fresh_data |= !(rq->spec->flags & CMD_STALE);
    /* REPLICAOF is allowed during a full sync, so that the sync can be cancelled. */
    if (rq->spec->run_conn != follow_run_replicaof || node_loading())
        n->loaded_data |= !(rq->spec->flags & CMD_LOADING);
}

static const char *refusal(struct needs n)
{
    assert_slow(!worker_is_self(NULL));
    if (!node_loading()) role_set_limit(ROLE_STARTING, false);
    uint32_t limits = atomic_load(&node.role_limits);
    const char *fence = limits & ROLE_FENCED
                            ? role_site.refuses(n.conn, (n.writes || n.defines) && !n.copies)
                            : NULL;
    if (fence != NULL) return fence;
    if (limits & ROLE_REPLICA) {
        if (n.writes && (replication_opts.read_only || worker_self()->map != NULL))
            return "READONLY You can't write against a read only replica.";
        if (n.fresh_data && (limits & ROLE_LINK_DOWN) && !replication_opts.serve_stale)
            return "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to "
                   "'no'.";
    } else if (n.writes && (limits & ROLE_FEW_REPLICAS) && !(limits & ROLE_STARTING)) {
        return "NOREPLICAS Not enough good replicas to write.";
    }
    if (n.grows && (limits & ROLE_DISK_LOW) && !(limits & ROLE_STARTING)) return ERR_DISK_LOW;
    if (n.loaded_data && (limits & (ROLE_STARTING | ROLE_LOADING)))
        return "LOADING Redis is loading the dataset in memory";
    return NULL;
}

bool role_admits(struct conn *c, struct request *rq)
{
    struct needs n = {.writes = false};
    add_needs(c, rq, &n);
    multi_each_of_exec(c, rq, add_needs, &n);
    const char *error = refusal(n);
    if (error != NULL) dispatch_refuse(c, rq, error);
    return error == NULL;
}

/* Checks a command called by a script. Once the script has written, nothing is refused: losing a
 * replica must not stop a script halfway. */
const char *role_refuses_call(struct worker *w, const struct request *rq, bool wrote)
{
    (void)w;
    if (wrote || !role_is_limited()) return NULL;
    bool writes = (rq->spec->flags & CMD_WRITE) != 0;
    /* Redis 4 replicates a script as its text, so an import may run one. */
    return refusal((struct needs){.writes = writes,
                                  .copies = (rq->access & ACCESS_EXPIRED) != 0,
                                  .grows = writes && (rq->spec->flags & CMD_DENYOOM),
                                  .fresh_data = !(rq->spec->flags & CMD_STALE)});
}

const char *role_script_refusal(bool writes, bool fresh_data)
{
    if (!role_is_limited()) return NULL;
    return refusal((struct needs){.writes = writes, .fresh_data = fresh_data});
}

/* ---- Registering the replication sources, and queries across them. */

void role_add_source(const struct role_source *source)
{
    assert(node_loading() || workers_are_paused());
    for (uint32_t i = 0; i < SOURCES_MAX; i++) {
        const struct role_source *found = NULL;
        if (atomic_compare_exchange_strong(&sources[i], &found, source) || found == source) return;
    }
    assert(false);
}

bool role_primary(struct role_primary *out)
{
    *out = (struct role_primary){.link = ROLE_CONNECT, .down_s = -1};
    for (uint32_t i = 0; sources[i] != NULL; i++)
        if (sources[i]->primary(out)) return true;
    return false;
}

void role_each_replica(role_visit *visit, void *ctx)
{
    for (uint32_t i = 0; sources[i] != NULL; i++)
        sources[i]->each_replica(visit, ctx);
}

uint64_t role_offset(void)
{
    uint64_t most = 0;
    for (uint32_t i = 0; sources[i] != NULL; i++) {
        uint64_t offset = sources[i]->offset();
        if (offset > most) most = offset;
    }
    return most;
}

uint64_t role_kept_bytes(void)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; sources[i] != NULL; i++)
        bytes += sources[i]->kept_bytes();
    return bytes;
}

static void count_good(void *count, const struct role_replica *r)
{
    *(uint32_t *)count += r->state == ROLE_ONLINE && r->lag_s <= replication_opts.max_lag_s;
}

uint32_t role_good_replicas(void)
{
    uint32_t count = 0;
    role_each_replica(count_good, &count);
    return count;
}

void role_count_replicas(void)
{
    const struct replication_opts *o = &replication_opts;
    role_set_limit(ROLE_FEW_REPLICAS, o->min_replicas > 0 && o->max_lag_s > 0 &&
                                          role_good_replicas() < o->min_replicas);
}

/* Reads each shard's WAL position into the mark. Another shard publishes its position before it
 * replies, so the mark covers all acknowledged writes. */
void role_mark_logs(struct role_mark *out)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct worker *w = node.workers[i];
        out->lsn[i] =
            w == worker_self() ? shard_newest_lsn(&w->shard) : stat_get(&w->shard.log_stats.lsn);
    }
}

void role_mark_replicas(struct role_mark *mark)
{
    assert(!worker_is_self(NULL));
    for (uint32_t i = 0; sources[i] != NULL; i++)
        if (sources[i]->mark != NULL) sources[i]->mark(mark);
}

bool role_is_durable(const struct role_mark *mark)
{
    for (uint32_t i = 0; i < node.shards; i++) {
        const struct shard_log_stats *log = &node.workers[i]->shard.log_stats;
        if (!stat_get(&log->is_on) || stat_get(&log->durable_lsn) < mark->lsn[i]) return false;
    }
    return true;
}

uint32_t role_count(const struct role_mark *mark, bool durable)
{
    assert(!worker_is_self(NULL));
    uint32_t count = 0;
    for (uint32_t i = 0; sources[i] != NULL; i++)
        count += sources[i]->count(mark, durable);
    return count;
}
