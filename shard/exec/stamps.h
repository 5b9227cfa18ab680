/* shard/exec/stamps.h: approximate version stamps for a shard's keys, which let a multi-shard
 * read run without locks (node/dispatch/gather.c). Each shard reads its part when asked. The
 * coordinator then checks the shards' stamps to see whether any key has changed since. This is
 * the "double collect" of Afek et al. (Atomic Snapshots of Shared Memory, 1993), with the second
 * collect done by versions, as in Kung and Robinson (On Optimistic Methods for Concurrency
 * Control, 1981).
 *
 * A change stamps its key, and so does a transaction's write lock when it is queued (sched.h).
 * Keys share the STAMPS cells by hash, so an unchanged key may seem changed. A reader cannot see
 * half a transaction: if it read before the lock was queued, it finds the stamp, and if it reads
 * later, it finds the lock.
 *
 * The thread that holds the shard writes the stamps, and any thread may read them. A change that
 * happens before the check, through messages or a client's reply, is always seen. The C memory
 * model would let two readers see concurrent changes on two shards in different orders, but x86
 * and ARMv8 do not. Nothing is stamped until the first read. */
#ifndef MOON_EXEC_STAMPS_H
#define MOON_EXEC_STAMPS_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "shard/base/attr.h"
#include "shard/base/planted.h"

#define STAMPS 16384u /* The table takes 64 KB. */

/* A stamp is the low 32 bits of the counter `now`. When its high bits change, `all` is stamped. */
struct stamps {
    /* Stamping is enabled; there was a read since stamps_rest(). Private to the shard. */
    bool on, used;
    uint64_t now; /* Incremented by each read, and stored by each change. Private to the shard. */
    uint8_t apart[64]; /* Padding that keeps the shared fields on their own cache lines. */
    _Atomic uint32_t of[STAMPS];
    _Atomic uint64_t all; /* The stamp of the last change that affected all keys. */
};

static inline _Atomic uint32_t *stamp_of(struct stamps *s, uint64_t hash)
{
    return &s->of[hash >> 20 & (STAMPS - 1)];
}
/* Stamps a changed key. Call it before any reply or message can reveal the change. */
static inline void stamps_note(struct stamps *s, uint64_t hash)
{
    if (unlikely(s->on))
        atomic_store_explicit(stamp_of(s, hash), (uint32_t)s->now, memory_order_relaxed);
}
static inline void stamps_note_all(struct stamps *s)
{
    atomic_store_explicit(&s->all, s->now, memory_order_relaxed);
}

/* Starts a read. Every later change gets a stamp above the number returned. */
static inline uint64_t stamps_begin(struct stamps *s)
{
    s->on = s->used = true;
    return s->now++;
}

/* Stops stamping if there was no read since the last call. Call it once a second. Reads still in
 * flight then see every key as changed, as they do when the stamps are reset before their 32
 * bits overflow. */
void stamps_rest(struct stamps *s);

/* Prefetches the stamps of these keys. */
static inline void stamps_load(struct stamps *s, const uint64_t *hashes, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        __builtin_prefetch(stamp_of(s, hashes[i]));
}

/* True if one of these keys may have changed since stamps_begin() returned `since`. Any thread
 * may call it. */
static inline bool stamps_changed(struct stamps *s, uint64_t since, const uint64_t *hashes,
                                  uint32_t count)
{
    bool changed = false;
    for (uint32_t i = 0; i < count; i++)
        changed |=
            atomic_load_explicit(stamp_of(s, hashes[i]), memory_order_acquire) > (uint32_t)since;
    changed |= atomic_load_explicit(&s->all, memory_order_relaxed) > since;
    return changed && !planted(COLLECT_UNCHECKED);
}

#endif
