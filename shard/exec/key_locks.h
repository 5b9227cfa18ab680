/* shard/exec/key_locks.h: the locked keys of one shard. Only the thread that holds the shard may
 * use them.
 *
 * A request that names a locked key waits and holds nothing meanwhile (node/requests/dispatch/locks.c).
 * Expiry, eviction and compaction skip the key. A lock affects no other key, and other threads can
 * still borrow or pause the shard.
 *
 * A key is identified by its 64-bit hash, so a collision only causes an unneeded wait. The database
 * number is ignored, because MOVE and COPY use one name in two databases. */
#ifndef MOON_EXEC_KEY_LOCKS_H
#define MOON_EXEC_KEY_LOCKS_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/attr.h"

enum key_lock_kind {
    LOCK_CLAIM, /* Only the lock's owner may use the key. */
    /* The key is reserved for the clients blocked on it, and only they may use it (serve.c). */
    LOCK_KEPT,
    LOCK_KINDS
};

struct key_lock {
    uint64_t hash;
    uint32_t holders[LOCK_KINDS];
};
struct key_locks { /* A zeroed struct is an empty table. */
    struct key_lock *slots;
    uint32_t cap, count;
    uint32_t cap_min; /* A larger table makes key_locks_may_have() return false more often. */
    bool claims_all;  /* Every key counts as claimed. The table must not be empty meanwhile. */
    uint64_t waiters; /* Mask of the shards whose threads are woken at the next unlock. */
};

static inline bool key_locks_any(const struct key_locks *l)
{
    return unlikely(l->count != 0);
}
/* A quick test for hot paths. Returns false only if the key has no lock. */
static inline bool key_locks_may_have(const struct key_locks *l, uint64_t hash)
{
    if (!key_locks_any(l)) return false;
    const uint32_t *holders = l->slots[(uint32_t)hash & (l->cap - 1)].holders;
    return (holders[LOCK_CLAIM] | holders[LOCK_KEPT] | l->claims_all) != 0;
}
static inline void key_locks_prefetch(const struct key_locks *l, uint64_t hash)
{
    if (l->cap != 0) __builtin_prefetch(&l->slots[(uint32_t)hash & (l->cap - 1)], 1);
}
/* Locks are counted, so each key_locks_add() needs its own key_locks_remove(). */
void key_locks_add(struct key_locks *l, uint64_t hash, enum key_lock_kind kind);
void key_locks_remove(struct key_locks *l, uint64_t hash, enum key_lock_kind kind);
/* Returns a mask with a bit for each kind of lock that the key has. */
uint32_t key_locks_kinds(const struct key_locks *l, uint64_t hash);
static inline bool key_locks_has(const struct key_locks *l, uint64_t hash)
{
    return key_locks_any(l) && key_locks_kinds(l, hash) != 0;
}
void key_locks_free(struct key_locks *l);

#endif
