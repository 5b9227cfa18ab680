/* node/data/replication/psync/backlog.c: the replication IDs and the buffer of recent stream bytes
 * (see backlog.h). Any thread may use them under the backlog lock. */
#include "node/data/replication/psync/backlog.h"

#include "node/data/replication/hooks.h"
#include "node/data/replication/options.h"
#include "shard/base/log.h"
#include "shard/base/memory/headroom.h"

#define LOOK_BYTES (1u << 20) /* The process's memory is checked after this much of the stream. */

struct backlog backlog;
/* The lock is held only briefly, so waiters spin before they sleep. */
static pthread_mutex_t lock = PTHREAD_ADAPTIVE_MUTEX_INITIALIZER_NP;
static uint64_t to_wake; /* Bit mask of the workers to wake on unlock. */
static _Thread_local bool locked;

bool backlog_is_locked(void)
{
    return locked;
}

void backlog_lock(void)
{
    assert(!locked);
    (void)pthread_mutex_lock(&lock);
    locked = true;
}

void backlog_unlock(void)
{
    assert(locked);
    uint64_t workers = to_wake;
    locked = false;
    to_wake = 0;
    (void)pthread_mutex_unlock(&lock);
    if (workers != 0) replication_wake(workers, WAKE_REPLICAS);
}

void backlog_wake(const struct replica *r)
{
    assert(backlog_is_locked());
    to_wake |= UINT64_C(1) << r->worker;
}

/* Appends to the stream. Replicas have no output buffers of their own, so the backlog keeps what
 * the slowest one still needs. */
void backlog_add(struct bytes b)
{
    assert(backlog_is_locked());
    byte_window_add(&backlog.ring, b);
    uint64_t end = backlog.ring.end, size = replication_opts.backlog_bytes;
    uint64_t keep = end > size ? end - size : 0;
    bool looks = end % LOOK_BYTES < b.len;
    for (struct replica *r = backlog.replicas; r != NULL; r = r->next) {
        if (r->state == REPLICA_WAITS || r->state == REPLICA_DROPPED || r->rdb_only) continue;
        assert(r->sent >= backlog.ring.begin && r->sent <= end);
        if (unlikely(looks) && end - r->sent > size && headroom_lacks_for_backlog(end - r->sent)) {
            backlog_drop(r, "it is further behind than the memory of this node allows");
            continue;
        }
        if (r->sent < keep) keep = r->sent;
        if (r->state == REPLICA_ONLINE) backlog_wake(r);
    }
    byte_window_drop_before(&backlog.ring, keep);
}

void backlog_set_state(struct replica *r, enum replica_state state)
{
    assert(locked && r->listed && state > r->state);
    assert(state != REPLICA_LOADS || r->state == REPLICA_COPIES);
    r->state = state;
}

void backlog_drop(struct replica *r, const char *why)
{
    assert(backlog_is_locked());
    if (r->state == REPLICA_DROPPED) return;
    log_notice("replication", "disconnecting replica %s{host}:%u{port}: %s{reason}", r->host,
               r->port, why);
    backlog_set_state(r, REPLICA_DROPPED);
    backlog_wake(r);
}

void backlog_rename(const char *id)
{
    assert(backlog_is_locked());
    memcpy(backlog.previous_id, backlog.id, REPL_ID_LEN);
    backlog.previous_end = (int64_t)backlog.ring.end;
    backlog.used_ms = replication_now_ms();
    if (id != NULL)
        memcpy(backlog.id, id, REPL_ID_LEN);
    else
        rng_hex(backlog.id, REPL_ID_LEN);
    for (struct replica *r = backlog.replicas; r != NULL; r = r->next)
        backlog_drop(r, "the replication ID has changed");
}

void backlog_restart(const char *id, uint64_t offset)
{
    assert(offset <= INT64_MAX);
    backlog_rename(id);
    memset(backlog.previous_id, '0', REPL_ID_LEN);
    backlog.previous_end = -1;
    backlog.db = 0;
    byte_window_reset(&backlog.ring, offset);
}
