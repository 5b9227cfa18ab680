/* Decides when a shard offloads values, and when maxmemory-policy takes over.
 *
 * Above the threshold every shard offloads in the background. Above maxmemory, clients' writes wait
 * for that. The policy evicts or refuses only when no shard can offload any more, because its disk
 * is full or it has nothing left to offload. Below the threshold, only workspaces with a surplus
 * (shard/exec/evict.h) lose values to the disk.
 *
 * Only lasting memory counts toward making writes wait and toward the policy. Evicting a cold key
 * frees so little that one large reply, or the values that a few readers have pinned, would
 * otherwise evict all keys. */
#include "shard/offload/tier.h"

#include <unistd.h>

#include "shard/base/log.h"
#include "shard/base/memory/aside.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/exec/evict.h"
#include "shard/offload/tier_priv.h"

#define TICK_MS 100u
#define RETRY_TICKS 10u
#define STEPS_PER_CLOCK 4u
/* An offloading slice is this many times longer when memory is at its limit. */
#define HURRY_FACTOR 10u
/* While data is being loaded, memory is checked after this much growth. */
#define KEEP_UP_BYTES (128 << 10)
/* Writes stop within about this part of maxmemory above it. */
#define OVERSHOOT_PART 64u
/* Surpluses are offloaded in a hurry once they take this part of maxmemory. */
#define SURPLUS_PART 32u
/* The disk-full warning is logged again only after this long without a full disk. */
#define WARN_AGAIN_MS (600 * 1000)
/* A wait for room ends when offloading has not gained this many bytes for this long. */
#define GAIN_BYTES (1u << 20)
#define GAIN_NS UINT64_C(2000000000) /* Each wait that is in vain halves it for the next. */
#define VAIN_WAITS_MAX 7u

/* Bit masks of the shards whose disk is full, and of those with nothing left to offload. */
static _Atomic uint64_t full_shards, drained_shards;
static _Atomic int64_t last_full_ms;
/* Totals over all shards; see tier__add_transient() and tier__add_missed(). */
static _Atomic int64_t transient_bytes, missed_bytes;

static _Atomic int64_t wanted_bytes; /* See tier__awaits_room(). */

_Atomic bool tier__takes_large;

static uint64_t bit_of(const struct tier *t)
{
    return UINT64_C(1) << t->shard->index;
}

const struct tier_stats *tier_stats(const struct tier *t)
{
    return &t->stats;
}

/* ---- Deciding whether offloading can free memory */

bool tier_disk_is_full(void)
{
    return atomic_load(&full_shards) != 0;
}

static void set_full(struct tier *t, bool full)
{
    if (full != ((atomic_load(&full_shards) & bit_of(t)) != 0))
        atomic_fetch_xor(&full_shards, bit_of(t));
    if (!full) return;
    tier__add_missed(t, -t->missed_bytes);
    t->spill.lap.missed_before = 0;
    int64_t now_ms = reactor_now_ms(&t->shard->reactor);
    if (now_ms - atomic_exchange(&last_full_ms, now_ms) < WARN_AGAIN_MS) return;
    log_warning(
        "offload",
        "no more values can be offloaded (%s{reason}): maxmemory-policy applies until there is "
        "room again. Free space in disk-offload-dir, or raise disk-offload-max-size",
        t->store.failed_count > 0 || t->store.fd < 0
            ? "the disk refuses writes"
            : "the size limit is reached or the disk is nearly full");
}

void tier__set_drained(struct tier *t)
{
    atomic_fetch_or(&drained_shards, bit_of(t));
}

void tier__add_transient(int64_t bytes)
{
    atomic_fetch_add(&transient_bytes, bytes);
}

void tier__add_missed(struct tier *t, int64_t bytes)
{
    t->missed_bytes += bytes;
    atomic_fetch_add(&missed_bytes, bytes);
}

static int64_t last_excess(const struct tier *t)
{
    uint64_t all = UINT64_MAX >> (64 - t->shard->count);
    if (!tier_settings.enabled) return t->over_limit;
    if ((atomic_load(&full_shards) | atomic_load(&drained_shards)) != all) return 0;
    return t->over_limit - atomic_load(&missed_bytes);
}

bool tier_is_behind(const struct tier *t)
{
    return t->over_limit > 0 && last_excess(t) <= 0;
}

/* Returns the node's memory use without the buffers of clients, replies, scripts, snapshots and
 * replicas. */
static int64_t lasting_bytes(const struct shard_shared *shared)
{
    static const enum mem_tag tags[] = {MEM_DATA, MEM_TABLE, MEM_ENGINE, MEM_RT};
    int64_t bytes = -atomic_load(&transient_bytes) - atomic_load(&shared->freeing) -
                    memory_budget.lasting_as_work - aside_bytes();
    for (size_t i = 0; i < COUNT_OF(tags); i++)
        bytes += (int64_t)mem_live_bytes(tags[i]);
    return bytes;
}

static void weigh(struct tier *t)
{
    struct shard_shared *shared = t->shard->shared;
    int64_t max = (int64_t)atomic_load_explicit(&shared->maxmemory, memory_order_relaxed);
    int64_t used = max == 0 ? 0 : (int64_t)mem_limited_bytes() - atomic_load(&shared->freeing);
    t->is_tight = used > max;
    t->over_limit = (t->is_tight ? lasting_bytes(shared) : used) - max;
    /* The buffers of the WAL and of the offload files cause no eviction. Offloading loses nothing, so
     * it makes room for them, up to half of the limit. */
    int64_t buffers = max == 0 ? 0 : (int64_t)mem_live_bytes(MEM_JOURNAL);
    t->over_threshold = used + wanted_bytes + (buffers < max / 2 ? buffers : max / 2) -
                        max / 100 * tier_settings.threshold;
    if (t->over_limit <= 0) t->spill.laps_over = 0;
    /* Clear the "nothing left to offload" marks only 2% below maxmemory, because eviction dips just
     * below the limit all the time. The highest allowed offload threshold is lower still. */
    if (t->over_limit <= -max / 50 && atomic_load(&drained_shards) != 0)
        atomic_store(&drained_shards, 0);
}

static int64_t excess(struct db_tier *plug)
{
    weigh(tier__of(plug));
    return last_excess(tier__of(plug));
}

static bool is_behind(struct db_tier *plug)
{
    return tier_is_behind(tier__of(plug));
}

/* ---- Background work. */

static bool wants_to_spill(const struct tier *t)
{
    const struct spill *s = &t->spill;
    if (s->record != NULL) return true;
    if (!tier_settings.enabled) return false;
    if (spill__may_find_surplus(t)) return true;
    if (!tier__is_over_threshold(t)) return false;
    bool drained = (atomic_load(&drained_shards) & bit_of(t)) && t->missed_bytes == 0;
    if (t->over_limit > 0 && !drained) return true;
    return s->lap.is_open || (s->may_find && tier__now_ms(t) >= s->rest_until_ms);
}

/* A surplus was on disk before it was loaded, and a load cannot refuse a value. If they had to stay in
 * memory, they would take the neighbours' room or end the process. */
static bool may_overdraw(struct tier *t)
{
    if (t->is_short) return true;
    return !compact__is_due(t) &&
           (t->spill.record != NULL ? t->spill.is_surplus : spill__may_find_surplus(t));
}

/* The value being written did not fit in the remaining disk space, so do not retry at once. */
static void give_up_value(struct tier *t)
{
    if (t->spill.record == NULL) return;
    t->spill.rest_until_ms = tier__now_ms(t) + (uint64_t)TICK_MS * RETRY_TICKS;
    if (t->spill.is_surplus) t->spill.surplus_rest_until_ms = t->spill.rest_until_ms;
    spill__abandon(&t->spill);
}

/* True if a value should and can be offloaded now. That needs two free blocks, since one is kept
 * for compaction. */
static bool can_spill(struct tier *t)
{
    if (!wants_to_spill(t)) return false;
    bool room = store_has_granted(&t->store, 2);
    bool is_full = !room && t->store.writing == 0 && !compact__is_due(t);
    if (room || is_full) set_full(t, is_full);
    t->takes_only_surplus = !room && !t->is_short;
    if (room || (may_overdraw(t) && store_overdraw(&t->store, 2))) return true;
    if (is_full) give_up_value(t);
    return false;
}

/* Runs one step of compaction and offloading. Returns false if there is nothing to do, or the disk
 * is busy. */
static bool step(struct tier *t)
{
    if (store_is_busy(&t->store)) return false;
    bool compacts = compact__can_step(t);
    if (compacts) compact__step(t);
    bool spills = !store_is_busy(&t->store) && can_spill(t);
    if (spills) spill__step(t);
    return compacts || spills;
}

static bool is_large_surplus(const struct tier *t, int64_t bytes)
{
    return bytes > (int64_t)(t->shard->shared->maxmemory / SURPLUS_PART);
}

/* The nearer memory is to its limit, the longer the slice. */
static uint64_t slice_ns(const struct tier *t, uint32_t budget_us)
{
    int64_t factor = 1;
    if (t->is_tight || t->over_limit >= 0 ||
        (t->spill.victims > 0 && is_large_surplus(t, surpluses.bytes)))
        factor = HURRY_FACTOR;
    else if (t->over_threshold > 0)
        factor += HURRY_FACTOR * t->over_threshold / (t->over_threshold - t->over_limit);
    return (uint64_t)factor * budget_us * 1000;
}

static bool run(struct task *task, uint32_t budget_us)
{
    struct tier *t = container_of(task, struct tier, task);
    const struct clock *clock = t->shard->reactor.clock;
    uint64_t until_ns = clock_mono_ns(clock) + slice_ns(t, budget_us);
    do {
        for (uint32_t i = 0; i < STEPS_PER_CLOCK; i++)
            if (!step(t)) return false;
    } while (clock_mono_ns(clock) < until_ns);
    return true;
}

static void take_large_if_overfull(struct tier *t)
{
    int64_t overshoot = (int64_t)(t->shard->shared->maxmemory / OVERSHOOT_PART);
    if (t->loaded_now || !tier_settings.enabled || tier_is_behind(t) ||
        t->over_limit <= overshoot || atomic_exchange(&tier__takes_large, true))
        return;
    atomic_store(&drained_shards, 0);
}

/* Frees about so many bytes. Returns false if two laps do not find them. */
static bool spill_now(struct tier *t, int64_t bytes)
{
    struct slab *own = slab_use(t->shard->slab);
    int64_t goal = t->over_limit - bytes;
    t->keeps_up = true;
    for (uint32_t laps = 0; t->over_limit > goal && laps < 2;) {
        while (compact__can_step(t))
            compact__step(t);
        if (!can_spill(t)) break;
        spill__step(t);
        laps += !t->spill.lap.is_open;
    }
    t->keeps_up = false;
    (void)slab_use(own);
    return t->over_limit <= goal;
}

/* A surplus that waited for maxmemory would push the neighbours' values to disk, and those could
 * fill it. */
static void keep_up_with_surplus(struct tier *t, int64_t grown)
{
    int64_t bytes = surpluses.bytes;
    if (bytes < t->surplus_left) t->surplus_left = bytes;
    if (is_large_surplus(t, bytes - t->surplus_left) && !spill_now(t, 2 * grown))
        t->surplus_left = surpluses.bytes;
}

static bool has_room_for_wanted(void)
{
    return headroom_has((size_t)wanted_bytes + headroom_reserve() / 2);
}

/* Returns what history and indexes have grown on this thread since the last call. Values must make room for that too. */
static int64_t engines_growth(void)
{
    static _Thread_local int64_t seen_bytes;
    int64_t grown = mem_thread_engine_bytes() - seen_bytes;
    seen_bytes += grown;
    return grown;
}

/* Offloads synchronously while data is being loaded. It frees twice the memory that loading has
 * added, and blocks on the disk if necessary. */
static void keep_up(struct db_tier *plug, size_t built_bytes)
{
    struct tier *t = tier__of(plug);
    t->kept_up_to -= (int64_t)built_bytes + engines_growth();
    int64_t grown = db_grown_bytes(t->shard->ks) - t->kept_up_to;
    if (grown >= 0 && grown < KEEP_UP_BYTES) return;
    t->kept_up_to += grown;
    weigh(t);
    keep_up_with_surplus(t, grown);
    take_large_if_overfull(t);
    /* Blocks can take a fifth more pages than they count, so the process may fill before maxmemory. */
    t->is_short = t->shard->shared->maxmemory != 0 && !has_room_for_wanted();
    if (t->is_short && t->over_threshold < 2 * grown) t->over_threshold = 2 * grown;
    if (t->is_short || tier_is_behind(t)) (void)spill_now(t, 2 * grown);
    t->is_short = false;
}

/* Blocking reads bring cold values back faster than the background task offloads them. */
static void keep_up_with_loads(struct db_tier *plug)
{
    if (tier__of(plug)->loaded_now) keep_up(plug, 0);
}

/* Wakes the other shards, which may be asleep while they hold the values that should be
 * offloaded. */
static void wake_others(struct tier *t)
{
    const struct shard *s = t->shard;
    static _Atomic uint64_t woke_ms;
    uint64_t now_ms = reactor_mono_ms(&s->reactor);
    if (atomic_load(&woke_ms) >= now_ms) return;
    atomic_store(&woke_ms, now_ms + 1);
    for (uint32_t i = 0; i < s->count; i++) {
        struct shard *other = atomic_load(&s->shared->shards[i]);
        if (other != NULL && other != s) reactor_wake(&other->reactor);
    }
}

bool tier__awaits_room(struct tier *t, struct room_wait *w, size_t bytes)
{
    if (likely(bytes < GAIN_BYTES && w->bytes == 0)) return false;
    uint64_t now_ns = clock_mono_ns(&clock_real), left = headroom_left();
    if (w->bytes == 0 || left >= w->left + GAIN_BYTES) {
        if (w->bytes != 0) t->vain_waits = 0;
        w->left = left;
        w->until_ns = now_ns + (GAIN_NS >> t->vain_waits);
    }
    bool lacks = bytes >= GAIN_BYTES && tier_settings.enabled && t->shard->shared->maxmemory != 0 &&
                 !headroom_has(bytes + (size_t)(wanted_bytes - w->bytes));
    bool waits = lacks && now_ns < w->until_ns;
    if (!waits) t->vain_waits = lacks ? (uint8_t)min_u64(t->vain_waits + 1u, VAIN_WAITS_MAX) : 0;
    wanted_bytes -= w->bytes - (waits ? (int64_t)bytes : 0);
    w->bytes = waits ? (int64_t)bytes : 0;
    return waits;
}

/* Holes can fill the process while its data are below the threshold. */
static bool spill_for_room(struct tier *t)
{
    weigh(t);
    if (t->over_threshold < GAIN_BYTES) t->over_threshold = GAIN_BYTES;
    t->is_short = true;
    bool has_gained = spill_now(t, GAIN_BYTES);
    t->is_short = false;
    return has_gained;
}

/* Shards that this thread holds cannot offload by themselves. */
static void make_room(struct db_tier *plug, size_t bytes)
{
    struct tier *t = tier__of(plug);
    const struct shard_shared *shared = t->shard->shared;
    for (struct room_wait w = {0}; tier__awaits_room(t, &w, bytes);) {
        wake_others(t);
        bool has_gained = spill_for_room(t);
        for (uint32_t i = 0; i < t->shard->count; i++) {
            const struct shard *s = shard_is_held_here(shared, i) ? shared->shards[i] : NULL;
            if (s != NULL && db_tier(s->ks) != NULL)
                has_gained |= spill_for_room(tier__of(db_tier(s->ks)));
        }
        if (!has_gained) (void)usleep(1000);
    }
}

void tier_poll(struct tier *t)
{
    fetch__poll(t);
    keep_up_with_loads(&t->plug);
    (void)engines_growth();
    if (!t->loaded_now && t->over_limit <= 0) t->kept_up_to = db_grown_bytes(t->shard->ks);
    t->loaded_now = false;
    weigh(t);
    if (t->over_threshold > 0 && tier_settings.enabled) wake_others(t);
    if (!store_is_busy(&t->store) && (can_spill(t) || compact__can_step(t)))
        task_wake(&t->shard->reactor.tasks, &t->task);
}

void tier__may_find(struct tier *t)
{
    t->spill.may_find = true;
    if (!tier__takes_all()) return;
    t->spill.rest_until_ms = 0;
    task_wake(&t->shard->reactor.tasks, &t->task);
}

static void opened(struct db_tier *plug, const struct db_key *key)
{
    struct tier *t = tier__of(plug);
    t->last_opened = key->hash;
    if (t->spill.record != NULL && t->spill.key.hash == key->hash) {
        tier__add_missed(t, t->spill.record_bytes);
        spill__abandon(&t->spill);
    }
    fetch__opened(t, key->hash);
    tier__may_find(t);
}

static bool reads(struct db_tier *plug, const struct record *r)
{
    const struct tier *t = tier__of(plug);
    return t->spill.record == r || fetch__is_pinned(t, hash_bytes(record_key(r)));
}

/* Periodic upkeep. The timer also wakes the event loop, which then calls tier_poll(). */
static void on_tick(struct timer *timer)
{
    struct tier *t = container_of(timer, struct tier, tick);
    reactor_arm(&t->shard->reactor, timer, TICK_MS);
    if (++t->ticks % RETRY_TICKS == 0) store_tend(&t->store);
    if (tier_settings.enabled) (void)store_has_file(&t->store);
    if (tier_disk_is_full() && store_has_granted(&t->store, 2)) set_full(t, false);
    if (t->min_value_bytes != tier_settings.min_value_bytes) tier__may_find(t);
    t->min_value_bytes = tier_settings.min_value_bytes;
}

bool tier_can_use(const char *dir)
{
    int fd = store_open_file(dir);
    if (fd >= 0) (void)close(fd);
    return fd >= 0;
}

struct tier *tier_open(struct shard *s)
{
    struct tier *t = mem_zalloc(MEM_EXEC, sizeof *t);
    t->store = (struct store){.io = s->io, .stats = &t->stats, .shards = s->count, .fd = -1};
    t->plug = (struct db_tier){.load = tier__load_now,
                               .copy = tier__copy_now,
                               .fetch = fetch__in_background,
                               .is_behind = is_behind,
                               .opened = opened,
                               .reads = reads,
                               .save_later = saving__add,
                               .save_step = saving__step,
                               .excess = excess,
                               .keep_up = keep_up,
                               .make_room = make_room,
                               .keep_up_with_loads = keep_up_with_loads};
    t->shard = s;
    t->task = (struct task){.run = run, .name = "offload"};
    t->tick = (struct timer){.fire = on_tick};
    if (s->count > 1) t->hints = mem_zalloc(MEM_EXEC, TIER_HINTS * sizeof *t->hints);
    t->fetches.sweep.fire = fetch__sweep;
    spill__init(&t->spill);
    t->spill.may_find = true;
    reactor_arm(&s->reactor, &t->tick, TICK_MS);
    db_set_tier(s->ks, &t->plug);
    reactor_wake(&s->reactor);
    return t;
}
