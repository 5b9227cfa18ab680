#include "node/replication/part.h"

#include "node/dispatch/block.h"
#include "node/replication/role.h"
#include "node/replication/wait.h"

static _Atomic uint32_t *due_of(const struct worker *w)
{
    return part_state(w, replication);
}

void replication_wake(uint64_t workers, enum replication_wake why)
{
    for (workers &= UINT64_MAX >> (64 - node.shards); workers != 0; workers &= workers - 1) {
        struct worker *w = node.workers[__builtin_ctzll(workers)];
        if (atomic_fetch_or(due_of(w), why) == 0) reactor_wake(&w->shard.reactor);
    }
}

/* A pop that is served on a replica would be a write of its own. */
static void release_writer(struct conn *c, void *ctx)
{
    const struct request *rq = block_request(c);
    (void)ctx;
    if (rq != NULL && (rq->spec->flags & CMD_WRITE) && block_let_go(c, BYTES_LIT(WAIT_DEMOTED)))
        conn_close_after_reply(c);
}

static bool pending(const struct worker *w)
{
    return atomic_load(due_of(w)) != 0;
}

static void end_pass(struct worker *w)
{
    if (likely(!pending(w))) return;
    uint32_t due = atomic_exchange(due_of(w), 0);
    if (due & WAKE_DEMOTED) worker_each_conn(w, release_writer, NULL);
    if (due & (WAKE_DEMOTED | WAKE_WAITERS)) wait_check(w);
}

static void cron(struct worker *w, int64_t now_ms)
{
    (void)now_ms;
    if (w->index == 0) role_count_replicas();
}

const struct worker_part replication_part = {
    .state_bytes = sizeof(uint32_t), .pass_end = end_pass, .pending = pending, .cron = cron};
