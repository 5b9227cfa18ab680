/* The table of locked keys (key_locks.h). It uses linear probing, and is at most half full. */
#include "shard/exec/key_locks.h"

#include "shard/base/assert.h"
#include "shard/base/hash.h"
#include "shard/base/mem.h"
#include "shard/base/memory/account.h"
#include "shard/base/scope.h"

#define SLOTS_MIN 16u

static uint32_t kinds_of(const struct key_lock *k)
{
    uint32_t kinds = 0;
    for (uint32_t kind = 0; kind < LOCK_KINDS; kind++)
        kinds |= (uint32_t)(k->holders[kind] != 0) << kind;
    return kinds;
}

/* Returns the key's entry in the table, or the free entry that it would take. */
static struct key_lock *find(const struct key_locks *l, uint64_t hash)
{
    uint32_t at = (uint32_t)hash & (l->cap - 1);
    while (kinds_of(&l->slots[at]) != 0 && l->slots[at].hash != hash)
        at = (at + 1) & (l->cap - 1);
    return &l->slots[at];
}

static void resize(struct key_locks *l, uint32_t cap)
{
    struct key_locks old = *l;
    if (cap < l->cap_min) cap = l->cap_min;
    if (cap == l->cap) return;
    /* A table of the least size stays for all workspaces, so none pays for it. */
    uint64_t payer = account_enter(cap > l->cap_min && cap > SLOTS_MIN ? account_payer() : 0);
    l->slots = mem_zalloc(MEM_EXEC, cap * sizeof *l->slots);
    (void)account_enter(payer);
    l->cap = cap;
    for (uint32_t i = 0; i < old.cap; i++)
        if (kinds_of(&old.slots[i]) != 0) *find(l, old.slots[i].hash) = old.slots[i];
    key_locks_free(&old);
}

void key_locks_add(struct key_locks *l, uint64_t hash, enum key_lock_kind kind)
{
    if (2 * l->count >= l->cap || l->cap < l->cap_min)
        resize(l, l->cap == 0 ? SLOTS_MIN : 2 * l->cap);
    struct key_lock *k = find(l, hash);
    l->count += kinds_of(k) == 0;
    k->hash = hash;
    k->holders[kind]++;
}

void key_locks_remove(struct key_locks *l, uint64_t hash, enum key_lock_kind kind)
{
    struct key_lock *k = find(l, hash);
    assert(k->holders[kind] > 0);
    k->holders[kind]--;
    if (kinds_of(k) != 0) return;
    l->count--;
    /* Reinsert the entries after the freed one, so that the gap does not end a later probe
     * early. */
    for (uint32_t at = (uint32_t)(k - l->slots); kinds_of(&l->slots[++at & (l->cap - 1)]) != 0;) {
        struct key_lock moved = l->slots[at & (l->cap - 1)];
        l->slots[at & (l->cap - 1)] = (struct key_lock){.hash = 0};
        *find(l, moved.hash) = moved;
    }
    if (l->cap > SLOTS_MIN && l->cap > l->cap_min && 8 * l->count < l->cap) resize(l, l->cap / 2);
}

uint32_t key_locks_kinds(const struct key_locks *l, uint64_t hash)
{
    return l->count == 0 ? 0 : kinds_of(find(l, hash));
}

uint32_t key_locks_scope(struct bytes name)
{
    struct bytes scope = scope_of(name);
    return scope.len == 0 ? 0 : (uint32_t)hash_bytes(scope) | UINT32_C(1) << 31;
}

uint64_t key_locks_find_wide(const struct key_locks *l, struct bytes name)
{
    if (likely(l->wide == 0)) return 0;
    uint64_t all = key_locks_wide(0), own = key_locks_wide(key_locks_scope(name));
    return key_locks_has(l, all) ? all : key_locks_has(l, own) ? own : 0;
}

void key_locks_free(struct key_locks *l)
{
    mem_free(MEM_EXEC, l->slots, l->cap * sizeof *l->slots);
    *l = (struct key_locks){.slots = NULL};
}
