/* shard/exec/key_locks.h: the locked keys of one shard. Only the thread that holds the shard may
 * use them.
 *
 * A request that names a locked key waits and holds nothing meanwhile (node/requests/dispatch/locks.c).
 * Expiry, eviction and compaction skip the key. A lock affects no other key, and other threads can
 * still borrow or pause the shard.
 *
 * A key is identified by its 64-bit hash, so a collision only causes an unneeded wait. The database
 * number is ignored, because MOVE and COPY use one name in two databases.
 *
 * A wide claim covers all keys of a workspace, or all keys. Only the functions that take a key's
 * name see it, so use those before a key is read, created or deleted. */
#ifndef MOON_EXEC_KEY_LOCKS_H
#define MOON_EXEC_KEY_LOCKS_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/attr.h"
#include "shard/base/bytes.h"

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
    uint32_t wide;    /* The number of wide claims. Each is in the table as key_locks_wide(). */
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
    return (holders[LOCK_CLAIM] | holders[LOCK_KEPT] | l->wide) != 0;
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
/* Identifies the workspace of a name, or returns 0 if it has none. Workspaces may collide too. */
uint32_t key_locks_scope(struct bytes name);
/* Returns the hash of the wide claim of a workspace, or for 0 of all keys. */
static inline uint64_t key_locks_wide(uint32_t scope)
{
    return (scope + UINT64_C(1)) * UINT64_C(0xd6e8feb86659fd93);
}
/* Returns the hash of a wide claim that covers the name, or 0. */
uint64_t key_locks_find_wide(const struct key_locks *l, struct bytes name);
/* True if the key has any lock, or a wide claim covers it. */
static inline bool key_locks_hold(const struct key_locks *l, uint64_t hash, struct bytes name)
{
    return key_locks_any(l) && (key_locks_kinds(l, hash) != 0 || key_locks_find_wide(l, name) != 0);
}
/* The same for claims alone. */
static inline bool key_locks_claim(const struct key_locks *l, uint64_t hash, struct bytes name)
{
    return key_locks_any(l) &&
           ((key_locks_kinds(l, hash) >> LOCK_CLAIM & 1) || key_locks_find_wide(l, name) != 0);
}
void key_locks_free(struct key_locks *l);

#endif
