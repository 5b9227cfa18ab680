/* node/requests/dispatch/claims.h: how the claims of transactions across nodes (node/cluster/across) appear in a
 * shard's key locks, where locks.c finds them. A `scope` is a value of key_locks_scope(). */
#ifndef MOON_NODE_REQUESTS_DISPATCH_CLAIMS_H
#define MOON_NODE_REQUESTS_DISPATCH_CLAIMS_H

#include "node/core/worker.h"

/* A claim also locks this hash, for requests that may use any key that its workspace has in the slot. */
static inline uint64_t claim_of_slot(uint32_t scope, uint16_t slot)
{
    return (((uint64_t)scope << 16) + slot + 1) * UINT64_C(0x9e3779b97f4a7c15);
}
/* A part locks this hash for 0, and for each workspace that it works in, on one shard at least. */
static inline uint64_t claim_of_presence(uint32_t scope)
{
    return claim_of_slot(scope, SLOT_COUNT);
}
/* This hash is locked beside one whose transaction has been undecided for too long. */
static inline uint64_t claim_in_doubt(uint64_t hash)
{
    return ~hash;
}

/* A quick test before locks__met(), for an admitted request whose keys are on s. */
static inline bool claims_may_hold(const struct shard *s, const struct request *rq)
{
    return key_locks_any(&s->locks) &&
           (key_locks_may_have(&s->locks, rq->key.hash) || rq->spec->simple_argc.count == 0);
}

#define CLAIM_IN_DOUBT_ERROR                                                                       \
    "TRYAGAIN A transaction across nodes holds this data, and its outcome is on a node that does " \
    "not answer. CLUSTER TRANSACTIONS names the slot"

extern struct claims {
    _Atomic uint32_t parts;    /* The parts of transactions on this node. */
    _Atomic uint32_t in_doubt; /* Those that have been undecided for too long. */
    /* Until this time on the monotonic clock no part begins beside others, so that a flush that
     * waits for all of them gets its turn. */
    _Atomic uint64_t yield_until_ms;
    struct gap { /* The same for the keys of one workspace, which may displace another. */
        _Atomic uint32_t scope;
        _Atomic uint64_t until_ms;
    } gaps[256];
    _Atomic uint32_t gaps_asked; /* Counts the requests for a gap of either kind. */
    /* When a request last met a lock in a slot. Slots share the entries. */
    _Atomic uint64_t met_ms[1024];
    /* Since when a request has been waiting for a claim_of_slot(), or 0. They share the entries. */
    _Atomic uint64_t awaited_ms[SLOT_COUNT];
    _Atomic uint64_t listeners;                     /* The workers that claims_wake() wakes. */
    void (*on_wait)(struct conn *c, uint64_t hash); /* Hears that c begins or goes on to wait. */
} claims;
/* These three make a request wait for something else than a lock, without holding a shard. Call the
 * first, check the condition, and pass its result to the second. Any thread may call the third. */
uint64_t claims_listen(const struct worker *w);
void claims_postpone(struct conn *c, uint64_t unlocks);
void claims_wake(void);
/* Makes new parts wait for a moment, so that the workspace, or for 0 the node, is soon without any. */
void claims_ask_for_gap(const struct worker *w, uint32_t scope);
void claims_end_gap(uint32_t scope);
bool claims_want_gap_in(const struct worker *w, uint32_t scope); /* It is false for 0. */
/* Returns true if no new part may claim the key, because a request waits for all claims in its
 * workspace to end, or has long done so in its slot. Those of different keys could overlap for ever. */
bool claims_must_drain(const struct worker *w, const struct db_key *key);
/* Returns true if a key that the workspace has on s may be locked. For 0 any lock counts. */
bool claims_touch(const struct shard *s, uint32_t scope);
/* Returns the error if a running script must not make this call, because it cannot wait for a claim
 * any more. Otherwise returns NULL. */
const char *claims_refuse_call(struct worker *w, const struct request *rq);

#endif
