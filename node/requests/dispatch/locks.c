/* Finds the key locks (shard/exec/key_locks.h) that conflict with a request. The calling thread
 * holds the shards of the request's keys. A request with a locked key is postponed, or sent back to
 * its connection, and holds nothing while it waits. */
#include "node/requests/dispatch/claims.h"
#include "node/requests/dispatch/dispatch_priv.h"

#define YIELD_MS 50u
#define SLOT_WAIT_MS 100u

struct claims claims;
/* The last lock that this thread has met belongs to a transaction that is in doubt. */
static _Thread_local bool is_in_doubt;
static _Thread_local uint64_t met_hash; /* Its hash. */

static struct shard *of_hash(const struct db_key *key, uint64_t hash)
{
    struct worker *owner = node.workers[slot_shard(key->slot, node.shards)];
    const struct key_locks *locks = &owner->shard.locks;
    assert_slow(worker_is_held(owner));
    if (likely(!key_locks_hold(locks, hash, key->name))) return NULL;
    uint64_t wide = key_locks_find_wide(locks, key->name);
    claims.met_ms[key->slot % COUNT_OF(claims.met_ms)] =
        reactor_mono_ms(&worker_self()->shard.reactor);
    met_hash = hash;
    is_in_doubt =
        claims.in_doubt > 0 && key_locks_has(locks, claim_in_doubt(wide != 0 ? wide : hash));
    return &owner->shard;
}

struct shard *locks__of_key(const struct db_key *key)
{
    return of_hash(key, key->hash);
}

struct shard *locks__any(uint64_t shards)
{
    assert_slow((shards & ~worker_holds(worker_self())) == 0);
    EACH_SHARD (i, shards)
        if (key_locks_any(&node.workers[i]->shard.locks)) return &node.workers[i]->shard;
    return NULL;
}

static struct gap *gap_of(uint32_t scope)
{
    return &claims.gaps[scope % COUNT_OF(claims.gaps)];
}

void claims_ask_for_gap(const struct worker *w, uint32_t scope)
{
    if (claims.parts == 0) return;
    claims.gaps_asked++;
    if (scope != 0) gap_of(scope)->scope = scope;
    *(scope != 0 ? &gap_of(scope)->until_ms : &claims.yield_until_ms) =
        reactor_mono_ms(&w->shard.reactor) + YIELD_MS;
}

void claims_end_gap(uint32_t scope)
{
    if (scope == 0)
        claims.yield_until_ms = 0;
    else if (gap_of(scope)->scope == scope)
        gap_of(scope)->until_ms = 0;
}

bool claims_want_gap_in(const struct worker *w, uint32_t scope)
{
    return gap_of(scope)->scope == scope &&
           reactor_mono_ms(&w->shard.reactor) < gap_of(scope)->until_ms;
}

static _Atomic uint64_t *awaited_since(uint32_t scope, uint16_t slot)
{
    return &claims.awaited_ms[(scope ^ slot) % SLOT_COUNT];
}

static struct shard *of_slot(const struct worker *w, const struct db_key *key)
{
    uint32_t scope = key_locks_scope(key->name);
    _Atomic uint64_t *since_ms = awaited_since(scope, key->slot);
    struct shard *met = of_hash(key, claim_of_slot(scope, key->slot));
    if (met != NULL && *since_ms == 0) *since_ms = reactor_mono_ms(&w->shard.reactor);
    return met;
}

bool claims_must_drain(const struct worker *w, const struct db_key *key)
{
    uint32_t scope = key_locks_scope(key->name);
    uint64_t since_ms = *awaited_since(scope, key->slot);
    const struct shard *owner = &node.workers[slot_shard(key->slot, node.shards)]->shard;
    if (claims_want_gap_in(w, scope)) return true;
    if (likely(since_ms == 0)) return false;
    if (key_locks_has(&owner->locks, claim_of_slot(scope, key->slot)))
        return since_ms + SLOT_WAIT_MS <= reactor_mono_ms(&w->shard.reactor);
    *awaited_since(scope, key->slot) = 0;
    return false;
}

static bool has_part_in(const struct shard *s, uint32_t scope)
{
    return key_locks_has(&s->locks, claim_of_presence(scope)) ||
           key_locks_has(&s->locks, key_locks_wide(scope)) ||
           key_locks_has(&s->locks, key_locks_wide(0));
}

bool claims_touch(const struct shard *s, uint32_t scope)
{
    if (scope == 0 || claims.parts == 0) return key_locks_any(&s->locks);
    return has_part_in(s, scope) || shard_keeps_for_waiters(s, scope);
}

/* Returns the workspace to which a write on all shards is confined, or 0. That of a definition, such as
 * an index, follows from its name, whoever sends it. */
static uint32_t scope_of_write(const struct request *rq)
{
    if (rq->spec->workspace == IN_WS_FLUSH && (rq->access & ACCESS_SCOPED))
        return key_locks_scope(rq->argv[rq->argc - 1]);
    bool has_name = rq->spec->workspace == IN_WS_FIRST || rq->spec->workspace == IN_WS_ALL;
    return has_name && rq->argc > 1 ? key_locks_scope(rq->argv[1]) : 0;
}

/* A read of one node's keys does not wait for transactions across nodes. */
static struct shard *met_everywhere(const struct worker *w, const struct request *rq)
{
    if (claims.parts > 0 && (rq->spec->flags & CMD_READONLY)) return NULL;
    uint32_t scope = scope_of_write(rq);
    is_in_doubt = claims.in_doubt > 0;
    met_hash = claim_of_presence(scope);
    EACH_SHARD (i, shards_all()) {
        if (!claims_touch(&node.workers[i]->shard, scope)) continue;
        claims_ask_for_gap(w, scope);
        return &node.workers[i]->shard;
    }
    if (scope != 0) claims_end_gap(scope);
    return NULL;
}

struct shard *locks__met(struct worker *w, const struct request *rq)
{
    assert_slow(worker_is_self(w) && rq->spec->spread != SPREAD_CONN);
    /* Scripts and links may lead to other keys of a slot. */
    bool takes_slots = rq->spec->spread == SPREAD_SCRIPT || (rq->spec->flags & CMD_LINKED);
    if (likely(spec_is_simple(rq->spec, rq->argc) && !takes_slots)) return locks__of_key(&rq->key);
    if (spread_is_everywhere(rq->spec)) return met_everywhere(w, rq);
    struct arena_mark mark = arena_mark(&w->args);
    struct shard *met = NULL;
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    uint32_t count = spec_key_positions(rq->spec, rq->argv, rq->argc, at);
    for (uint32_t i = 0; i < count && met == NULL; i++) {
        struct db_key key = db_key(0, rq->argv[at[i]]);
        met = locks__of_key(&key);
        if (met == NULL && takes_slots) met = of_slot(w, &key);
    }
    arena_rewind(&w->args, mark);
    return met;
}

bool locks__postpone(struct conn *c, struct shard *met)
{
    assert_slow(met == NULL || key_locks_any(&met->locks));
    if (met != NULL && is_in_doubt)
        (void)dispatch_refuse(c, &(struct request){.spec = c->last_spec}, CLAIM_IN_DOUBT_ERROR);
    else if (met != NULL)
        backpressure__postpone(c, WAIT_KEY_LOCK, shard_await_unlock(met, c->worker->index));
    if (met != NULL && !is_in_doubt && c->worker->map != NULL) claims.on_wait(c, met_hash);
    return met != NULL;
}

uint64_t claims_listen(const struct worker *w)
{
    uint64_t unlocks = node.shared.unlocks;
    claims.listeners |= shard_bit(w->index);
    return unlocks;
}

void claims_postpone(struct conn *c, uint64_t unlocks)
{
    backpressure__postpone(c, WAIT_KEY_LOCK, unlocks);
}

void claims_wake(void)
{
    if (likely(claims.listeners == 0)) return;
    uint64_t listeners = atomic_exchange(&claims.listeners, 0);
    node.shared.unlocks++;
    EACH_SHARD (i, listeners)
        reactor_wake(&node.workers[i]->shard.reactor);
}

bool locks__met_doubt(void)
{
    return is_in_doubt;
}

static bool may_write_everywhere(const struct request *rq)
{
    EACH_SHARD (i, shards_all())
        if (!worker_is_held(node.workers[i]) ||
            has_part_in(&node.workers[i]->shard, scope_of_write(rq)))
            return false;
    return true;
}

const char *claims_refuse_call(struct worker *w, const struct request *rq)
{
    const char *error = "Script attempted to access a key that it has not declared and that a "
                        "transaction across nodes holds";
    if (spread_is_everywhere(rq->spec))
        return (rq->spec->flags & CMD_READONLY) || may_write_everywhere(rq) ? NULL : error;
    struct arena_mark mark = arena_mark(&w->args);
    uint32_t *at = arena_alloc(&w->args, rq->argc * sizeof *at);
    bool is_claimed = false;
    for (uint32_t n = spec_key_positions(rq->spec, rq->argv, rq->argc, at); n > 0 && !is_claimed;
         n--) {
        struct db_key key = db_key(0, rq->argv[at[n - 1]]);
        const struct worker *owner = node.workers[slot_shard(key.slot, node.shards)];
        uint64_t hash = rq->spec->flags & CMD_LINKED
                            ? claim_of_slot(key_locks_scope(key.name), key.slot)
                            : key.hash;
        is_claimed = worker_is_held(owner) && key_locks_claim(&owner->shard.locks, hash, key.name);
    }
    arena_rewind(&w->args, mark);
    return is_claimed ? error : NULL;
}
