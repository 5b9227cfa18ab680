/* Finds the key locks (shard/exec/key_locks.h) that conflict with a request. The calling thread
 * holds the shards of the request's keys. A request with a locked key is postponed, or sent back to
 * its connection, and holds nothing while it waits. */
#include "node/dispatch/dispatch_priv.h"

struct shard *locks__of_key(const struct db_key *key)
{
    struct worker *owner = node.workers[slot_shard(key->slot, node.shards)];
    assert_slow(worker_is_held(owner));
    return key_locks_has(&owner->shard.locks, key->hash) ? &owner->shard : NULL;
}

struct shard *locks__any(uint64_t shards)
{
    assert_slow((shards & ~worker_holds(worker_self())) == 0);
    EACH_SHARD (i, shards)
        if (key_locks_any(&node.workers[i]->shard.locks)) return &node.workers[i]->shard;
    return NULL;
}

struct shard *locks__met(struct worker *w, const struct request *rq)
{
    assert_slow(worker_is_self(w) && rq->spec->spread != SPREAD_CONN);
    if (spread_is_everywhere(rq->spec)) return locks__any(shards_all());
    struct arena_mark mark = arena_mark(&w->args);
    struct shard *met = NULL;
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    for (uint32_t i = 0; i < count && met == NULL; i++) {
        struct db_key key = db_key(0, rq->argv[at[i]]);
        met = locks__of_key(&key);
    }
    arena_rewind(&w->args, mark);
    return met;
}

bool locks__postpone(struct conn *c, struct shard *met)
{
    assert_slow(met == NULL || key_locks_any(&met->locks));
    if (met != NULL)
        backpressure__postpone(c, WAIT_KEY_LOCK, shard_await_unlock(met, c->worker->index));
    return met != NULL;
}
