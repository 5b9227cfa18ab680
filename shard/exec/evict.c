/* Eviction: above maxmemory, the keys that the policy values least make room for new ones. It runs
 * on the thread that holds the shard.
 *
 * When. All shards share one limit. At the start of a loop iteration each shard checks how far the
 * node is above it, and frees its share: some before each write that needs memory, and the rest in
 * a task. Both are bounded by slice_us. But bytes written above the limit become a debt, which
 * later writes pay even beyond that bound. Otherwise evicting small keys could not keep up with
 * writing large ones.
 *
 * Which key. Keys are sampled (db_sample()), and the least useful ones are kept in a pool, as in
 * Redis. That is nearly as good as a list of all keys, which would cost 16 bytes per key. A pooled
 * key may since have been used, moved or deleted, so it is checked again before it is evicted.
 *
 * The keys next to a victim in memory are evicted next, if they are about as useless
 * (neighbours.c). So eviction frees whole pages and leaves little to compact.
 *
 * Which shard. Each shard publishes its level: how useless the keys are that it would evict. A
 * shard whose level is clearly below another's spares its own keys and wakes that shard, so the
 * node's least useful keys are evicted first. A sparing shard evicts for its own writes only if the
 * node gets far above its limit.
 *
 * What counts. The limit applies to lasting memory (shard/base/memory/budget.h) plus a little working
 * memory, since idle connections and scratch buffers always exist. That allowance rises only on a
 * write, so a read never evicts a key.
 *
 * An evicted key is deleted like any other: a DEL is logged, and watchers and subscribers are
 * notified. */
#include "shard/exec/evict.h"

#include <math.h>
#include <stdio.h>

#include "shard/base/limits.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/veto.h"
#include "shard/base/scope.h"
#include "shard/db/cold.h"
#include "shard/db/upkeep.h"
#include "shard/exec/compaction.h"
#include "shard/exec/engines.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/neighbours.h"
#include "shard/exec/shard.h"
#include "shard/types/cold.h"

#define POOL_MAX 16u
/* Keys evicted between two readings of the clock. */
#define KEYS_PER_STEP 8u
/* The longest that one write may spend on eviction, however much remains to be freed. */
#define PAY_NS_MAX 10000000u
/* One eviction step counts as at most this long against PAY_NS_MAX, because a longer step has
 * usually been preempted. */
#define STEP_NS_MAX 1000000u
/* Give up for now after this many failed samplings, when keys are locked or hard to find. */
#define TRIES_MAX 8u
#define LEADER_SAMPLINGS 4u

#define LEVEL_FRESH_NS (100 * UINT64_C(1000000))
#define LEVEL_SAMPLES 24u
/* Reads allocate too, for statistics and the slow log. Exceeding maxmemory by up to this much
 * causes no eviction until the next write. */
#define FORGIVEN_BYTES (256 << 10)
#define GRACE_PART 128u /* Data may grow by this part of the limit above the ceiling. */
#define CEILING_LOOK_NS UINT64_C(1000000)
/* The maximum number of keys sampled to find keys of a workspace that is spread over all slots. */
#define SCOPE_SAMPLES_MAX 2048u

struct evict {
    struct shard *owner;
    bool started;
    int64_t over;          /* Bytes that this shard had to free when weighed_bytes was taken. */
    int64_t weighed_bytes; /* mem_thread_data_bytes() when `over` was computed. */
    /* Bytes evicted since `over` was computed that are still to be freed in the background. */
    int64_t deferred;
    uint64_t slice_ns;   /* Eviction time left for writes in this loop iteration. */
    int64_t grown_bytes; /* db_grown_bytes() at the last check. */
    int64_t debt_bytes;  /* The debt: bytes written above the limit and not yet evicted. */
    uint32_t databases;  /* Databases from this number on have no evictable keys. */
    bool drew_kept;      /* A sample included a key that is never evicted. */
    /* The last samples found only keys that are never evicted. Other shards read it. */
    atomic_bool starved;
    bool spares; /* Another shard has less useful keys, so this shard spares its own. */
    /* How useless this shard's eviction candidates are (level_of()). -INFINITY if it has none. */
    _Atomic double level;
    _Atomic uint64_t level_ns;
    uint64_t weighed_max; /* maxmemory at the last check. */
    uint64_t ceiling_ns;  /* When the container's memory limit is checked next. */
    bool at_ceiling;
    atomic_bool tenant_writes;
    struct scope overdrawn;
    shard_overdrawn *is_overdrawn;
    struct task task;
    struct neighbours neighbours;
    uint32_t pooled;
    struct candidate pool[POOL_MAX]; /* Sorted with the least useful key last. */
};

struct surpluses surpluses;

size_t shard_offloaded_bytes_max(const struct shard *s)
{
    return headroom_element_max() / s->count * 2;
}

/* A write took the node above maxmemory, and the node is still above it. */
static atomic_bool write_is_unpaid;

static const struct evict_policy *policy_of(const struct shard *s)
{
    return &s->shared->evict;
}

static uint64_t evictable(const struct keyspace *ks, uint32_t db, bool expiring)
{
    return expiring ? db_count_expires(ks, (uint8_t)db) : db_count(ks, (uint8_t)db);
}

/* ---- Deciding whether to evict */

static uint32_t databases_with_keys(const struct shard *s)
{
    for (uint32_t n = s->databases; n > 0; n--)
        if (evictable(s->ks, n - 1, policy_of(s)->expiring) != 0) return n;
    return 0;
}

/* Wakes the other shards that have evictable keys, when this one has none. Returns true if one
 * of them can evict. */
static bool wake_others(const struct shard *s)
{
    bool any = false;
    for (uint32_t i = 0; i < s->count; i++) {
        struct shard *other = atomic_load_explicit(&s->shared->shards[i], memory_order_acquire);
        if (other == NULL || other == s || databases_with_keys(other) == 0) continue;
        reactor_wake(&other->reactor);
        any |= !other->evict->starved;
    }
    return any;
}

static int64_t bytes_over(struct shard *s)
{
    struct evict *e = s->evict;
    uint64_t max = atomic_load_explicit(&s->shared->maxmemory, memory_order_relaxed);
    if (max == 0) return 0;
    struct memory_use use = budget_use();
    uint64_t resting = memory_budget.resting_work, now = budget_resting_work(use, s->count);
    bool wrote =
        db_grown_bytes(s->ks) > e->grown_bytes || e->debt_bytes > 0 || max != e->weighed_max;
    if (now < resting || (wrote && now > resting)) memory_budget.resting_work = resting = now;
    e->weighed_max = max;
    int64_t over = (int64_t)(use.lasting + resting) - s->shared->freeing - (int64_t)max;
    bool is_due = over > 0 && (wrote || write_is_unpaid);
    if (is_due != write_is_unpaid) write_is_unpaid = is_due;
    return is_due || over > FORGIVEN_BYTES ? over : 0;
}

/* While half of the margin above the ceiling is left, only growing data refuse writes. Working memory
 * does not, and neither do the WAL's buffers and the freed pages of another client's burst. */
static bool is_at_ceiling(const struct shard *s)
{
    static _Atomic uint64_t lasting_when_below;
    int64_t over = -headroom_below_ceiling() - s->shared->freeing;
    uint64_t limit = memory_budget.process_bytes;
    struct memory_use use = budget_use();
    if (over > (int64_t)(limit / 16)) return true;
    if (over <= (int64_t)use.work) lasting_when_below = use.lasting;
    return use.lasting > lasting_when_below + limit / GRACE_PART;
}

/* True if the kernel's limit leaves no room for writes. The kernel is watched at most once a millisecond. */
static bool is_process_full(struct shard *s)
{
    struct evict *e = s->evict;
    if (s->reactor.mono_ns >= e->ceiling_ns) {
        e->ceiling_ns = s->reactor.mono_ns + CEILING_LOOK_NS;
        veto_begin_turn();
        headroom_watch(s->reactor.mono_ns);
        e->at_ceiling = (headroom_has_ceiling && is_at_ceiling(s)) || headroom_is_gone();
    } else if (unlikely(e->at_ceiling) && headroom_has_ceiling && headroom_gap() > 0) {
        e->at_ceiling = is_at_ceiling(s); /* A deletion counts at once. */
    }
    return e->at_ceiling;
}

const char *shard_oom_error(void)
{
    static _Thread_local char error[256];
    bool is_at_maxmemory =
        memory_budget.maxmemory != 0 && !headroom_has_ceiling &&
        budget_use().lasting + memory_budget.resting_work > memory_budget.maxmemory;
    if (is_at_maxmemory || (!headroom_has_ceiling && headroom_lately() >= 0)) return ERR_OOM;
    (void)snprintf(error, sizeof error,
                   ERR_OOM_PREFIX
                   "what the process's limit of %llu MiB allows. Delete keys, or give the "
                   "container or process more memory",
                   (unsigned long long)memory_budget.process_bytes >> 20);
    return error;
}

static void take_share(struct shard *s, int64_t over);

/* Adds the bytes written since the last call to the eviction debt, plus 25% so that the excess over
 * maxmemory shrinks. */
static void take_debt(struct shard *s)
{
    struct evict *e = s->evict;
    int64_t grown = db_grown_bytes(s->ks);
    if (grown > e->grown_bytes) e->debt_bytes += (grown - e->grown_bytes) / 4 * 5;
    e->grown_bytes = grown;
}

static void weigh(struct shard *s)
{
    struct evict *e = s->evict;
    int64_t over = bytes_over(s);
    struct db_tier *tier = db_tier(s->ks);
    if (over > 0 && tier != NULL) over = tier->excess(tier);
    take_debt(s);
    if (over <= 0) e->debt_bytes = 0;
    if (over <= 0 && e->starved) e->starved = false;
    bool offloads = tier != NULL && (s->shared->key_holds & KEY_HOLD_STANDBY);
    s->pressure = offloads ? PRESSURE_OFFLOADS : PRESSURE_NONE;
    e->over = 0;
    if (is_process_full(s) && over <= 0 && e->started) s->pressure = PRESSURE_FULL;
    /* Nothing is evicted or refused during startup: existing data is loaded in full, whatever the
     * limit. */
    if (over <= 0 || !e->started) return;
    s->pressure = PRESSURE_FULL;
    if (policy_of(s)->order == EVICT_NOTHING) return;
    e->weighed_bytes = mem_thread_data_bytes();
    e->deferred = 0;
    e->slice_ns = (uint64_t)policy_of(s)->slice_us * 1000;
    e->databases = databases_with_keys(s);
    if (e->databases == 0) {
        e->level = -INFINITY;
        if (wake_others(s)) s->pressure = PRESSURE_EVICTS;
        return;
    }
    s->pressure = PRESSURE_EVICTS;
    take_share(s, over);
}

static int64_t left_over(const struct evict *e)
{
    return e->over + mem_thread_data_bytes() - e->weighed_bytes - e->deferred;
}

/* ---- Choosing which key to evict */

static uint64_t disuse_of(const struct shard *s, const struct record *r, int64_t now_ms)
{
    if (policy_of(s)->order == EVICT_SOONEST) return UINT64_MAX - (uint64_t)record_expire_ms(r);
    return db_disuse(r, now_ms);
}

struct draw {
    struct shard *s;
    int64_t now_ms;
    uint8_t db;
};

static bool is_pooled(const struct evict *e, const struct record *r)
{
    for (uint32_t i = 0; i < e->pooled; i++)
        if (e->pool[i].record == r) return true;
    return false;
}

static bool is_kept(const struct shard *s, uint8_t db, const struct record *r)
{
    if (r->flags & RECORD_BLESSED) return true;
    if (s->engines_listen > 0 && engines_keep(s, db, record_key(r))) return true;
    return record_is_engine(r) && engine_value_of(r)->type->never_evicted;
}

static void offer(void *ctx, uint16_t slot, struct record *r)
{
    const struct draw *d = ctx;
    struct evict *e = d->s->evict;
    if (is_kept(d->s, d->db, r)) {
        e->drew_kept = true;
        return;
    }
    uint64_t disuse = disuse_of(d->s, r, d->now_ms);
    if (e->pooled == POOL_MAX && disuse <= e->pool[0].disuse) return;
    if (is_pooled(e, r)) return;
    uint32_t at = e->pooled;
    if (e->pooled == POOL_MAX) {
        memmove(e->pool, e->pool + 1, (POOL_MAX - 1) * sizeof *e->pool);
        at--;
    } else {
        e->pooled++;
    }
    for (; at > 0 && e->pool[at - 1].disuse > disuse; at--)
        e->pool[at] = e->pool[at - 1];
    e->pool[at] = (struct candidate){.record = r,
                                     .hash = hash_bytes(record_key(r)),
                                     .disuse = disuse,
                                     .slot = slot,
                                     .db = d->db};
}

/* Picks a random database, weighted by its number of evictable keys. */
static uint8_t draw_database(struct shard *s)
{
    bool expiring = policy_of(s)->expiring;
    uint64_t sum = 0;
    for (uint32_t i = 0; i < s->evict->databases; i++)
        sum += evictable(s->ks, i, expiring);
    if (sum == 0) return 0;
    uint64_t n = rng_below(&s->rng, sum);
    uint32_t db = 0;
    for (uint64_t keys; n >= (keys = evictable(s->ks, db, expiring)); db++)
        n -= keys;
    return (uint8_t)db;
}

/* True if the key is locked, and so must not be evicted. */
static bool is_held(const struct shard *s, const struct candidate *c)
{
    return key_locks_hold(&s->locks, c->hash, record_key(c->record));
}

/* True if a key sampled earlier as an eviction candidate still exists, and has not become more
 * useful. */
static bool is_still_victim(const struct shard *s, const struct candidate *c, int64_t now_ms)
{
    const struct record *r = c->record;
    if (!db_holds(s->ks, c->db, c->slot, c->hash, r) || is_held(s, c)) return false;
    /* Check again that the key is evictable: another key may have reused the candidate's
     * address. */
    if (is_kept(s, c->db, r) || (policy_of(s)->expiring && !(r->flags & RECORD_EXPIRES)))
        return false;
    return policy_of(s)->order == EVICT_RANDOM || disuse_of(s, r, now_ms) >= c->disuse;
}

struct likeness {
    const struct shard *s;
    int64_t now_ms;
    uint64_t least_disuse;
};

static bool is_alike(void *ctx, const struct record *r, uint64_t *disuse_out)
{
    const struct likeness *l = ctx;
    if (policy_of(l->s)->expiring && !(r->flags & RECORD_EXPIRES)) return false;
    *disuse_out = disuse_of(l->s, r, l->now_ms);
    return *disuse_out >= l->least_disuse;
}

/* Queues for eviction the keys next to the victim in memory that are nearly as useless. A
 * neighbour's idle time may be 1/16 shorter than the victim's, or its TTL 1/64 longer. */
static void note_neighbours(struct shard *s, const struct candidate *victim, int64_t now_ms)
{
    struct likeness l = {s, now_ms, victim->disuse};
    if (policy_of(s)->order == EVICT_RANDOM) {
        l.least_disuse = 0;
    } else if (policy_of(s)->order == EVICT_SOONEST) {
        int64_t ttl_ms = record_expire_ms(victim->record) - now_ms;
        l.least_disuse -= ttl_ms > 0 ? (uint64_t)ttl_ms / 64 : 0;
    } else if (db_stamps.mode != DB_STAMP_LFU) {
        l.least_disuse -= victim->disuse / 16;
    }
    neighbours_gather(&s->evict->neighbours, victim, is_alike, &l);
}

/* Picks the next key to evict. Returns false if this sample found none. */
static bool choose(struct shard *s, int64_t now_ms, struct candidate *out)
{
    const struct evict_policy *policy = policy_of(s);
    struct evict *e = s->evict;
    while (neighbours_next(&e->neighbours, s, out))
        if (is_still_victim(s, out, now_ms)) return true;
    struct draw d = {.s = s, .now_ms = now_ms, .db = draw_database(s)};
    bool gathers = neighbours_are_due(&e->neighbours, evictable(s->ks, d.db, policy->expiring));
    if (policy->order == EVICT_RANDOM) e->pooled = 0;
    /* Take more samples if the victim's neighbours in memory will be evicted with it. */
    for (uint32_t i = gathers && policy->order != EVICT_RANDOM ? LEADER_SAMPLINGS : 1; i > 0; i--)
        db_sample(s->ks, d.db, policy->expiring,
                  policy->order == EVICT_RANDOM ? 1 : policy->samples, &s->rng, offer, &d);
    while (e->pooled > 0) {
        *out = e->pool[--e->pooled];
        if (!is_still_victim(s, out, now_ms)) continue;
        out->disuse = disuse_of(s, out->record, now_ms);
        if (gathers) note_neighbours(s, out, now_ms);
        return true;
    }
    return false;
}

/* ---- Deciding how much each shard evicts */

/* Converts a key's score into a level, where higher means less useful. The unit is a second, or
 * one step of the counter under LFU. */
static double level_of(const struct shard *s, uint64_t disuse, int64_t now_ms)
{
    if (policy_of(s)->order != EVICT_SOONEST) return (double)disuse;
    return ((double)now_ms - (double)(UINT64_MAX - disuse)) / 1000;
}

static bool is_clearly_below(const struct shard *s, double level, double other)
{
    bool counts_uses = policy_of(s)->order == EVICT_LEAST_USED && db_stamps.mode == DB_STAMP_LFU;
    return other - level > (counts_uses ? 0.5 : 0.5 + fabs(level) / 8);
}

static bool has_overdrawn(struct shard *s)
{
    struct evict *e = s->evict;
    if (e->overdrawn.len > 0 && !e->is_overdrawn(s, scope_bytes(&e->overdrawn)))
        e->overdrawn.len = 0;
    return e->overdrawn.len > 0;
}

/* Estimates the level (how useless this shard's eviction candidates are) by sampling, for a shard
 * that has not evicted lately. Victims are roughly the worst fifth of the keys. An evicting shard
 * computes its level from its victims instead. */
static void measure_level(struct shard *s)
{
    struct evict *e = s->evict;
    struct draw d = {.s = s, .now_ms = reactor_now_ms(&s->reactor), .db = draw_database(s)};
    e->pooled = 0;
    for (uint32_t i = 0; i < LEVEL_SAMPLES; i += 4)
        db_sample(s->ks, d.db, policy_of(s)->expiring, 4, &s->rng, offer, &d);
    e->level = e->pooled == 0
                   ? (double)-INFINITY
                   : level_of(s, e->pool[e->pooled - 1 - e->pooled / 4].disuse, d.now_ms);
    e->level_ns = s->reactor.mono_ns;
}

/* Returns how many of the `over` excess bytes this shard frees under a random policy. The share
 * follows its key count, so that every key of the node is equally likely to be evicted. */
static int64_t share_by_keys(const struct shard *s, int64_t over)
{
    uint64_t own = 0, all = 0;
    for (uint32_t i = 0; i < s->count; i++) {
        struct shard *other = atomic_load_explicit(&s->shared->shards[i], memory_order_acquire);
        uint64_t keys = 0;
        for (uint32_t db = 0; other != NULL && db < s->databases; db++)
            keys += evictable(other->ks, db, policy_of(s)->expiring);
        all += keys;
        if (other == s) own = keys;
    }
    return (int64_t)((double)over * (double)own / (double)(all + 1)) + 1;
}

/* Sets e->over to this shard's share of the bytes to free. Another shard whose published level
 * (level_of()) is stale may have the least useful keys, so it is woken to update it. */
static void take_share(struct shard *s, int64_t over)
{
    struct evict *e = s->evict;
    uint64_t now_ns = s->reactor.mono_ns;
    int64_t far_over = over - (int64_t)(e->weighed_max / 32);
    uint32_t givers = 1;
    bool tenant_pays = false;
    e->spares = false;
    e->over = over + 1;
    if (s->count == 1) return;
    if (has_overdrawn(s)) {
        e->level = INFINITY;
        e->level_ns = now_ns;
        return;
    }
    bool random = policy_of(s)->order == EVICT_RANDOM;
    if (random) e->level = 0;
    if (random) e->level_ns = now_ns;
    if (now_ns - e->level_ns >= LEVEL_FRESH_NS / 2 || isinf(e->level)) measure_level(s);
    for (uint32_t i = 0; i < s->count; i++) {
        struct shard *other = atomic_load_explicit(&s->shared->shards[i], memory_order_acquire);
        if (other == NULL || other == s || other->evict->starved) continue;
        tenant_pays |= (far_over > 0 && other->evict->tenant_writes) ||
                       other->evict->level == (double)INFINITY;
        bool is_stale =
            other->evict->level_ns + LEVEL_FRESH_NS < now_ns && databases_with_keys(other) > 0;
        bool is_ahead = is_stale || is_clearly_below(s, e->level, other->evict->level);
        if (is_ahead) reactor_wake(&other->reactor);
        e->spares |= is_ahead;
        givers += !is_clearly_below(s, other->evict->level, e->level) &&
                  other->evict->level > (double)-INFINITY;
    }
    if (tenant_pays) far_over = 0;
    e->spares |= tenant_pays;
    if (!e->spares)
        e->over = random ? share_by_keys(s, over) : over / givers + 1;
    else if (far_over < e->debt_bytes)
        e->debt_bytes = far_over > 0 ? far_over : 0;
    if (e->spares) e->over = e->debt_bytes;
}

/* ---- Choosing among the keys of one workspace */

struct scoped_draw {
    struct draw d;
    struct bytes scope;
    struct candidate best;
    const struct bytes *spared;
    uint32_t spared_count, seen, found, ties;
};

static void offer_scoped(void *ctx, uint16_t slot, struct record *r)
{
    struct scoped_draw *sd = ctx;
    const struct shard *s = sd->d.s;
    sd->seen++;
    if (!scope_holds(sd->scope, record_key(r)) || is_kept(s, sd->d.db, r)) return;
    struct candidate c = {
        .record = r, .hash = hash_bytes(record_key(r)), .slot = slot, .db = sd->d.db};
    c.disuse = policy_of(s)->order == EVICT_RANDOM ? rng_next(&sd->d.s->rng)
                                                   : disuse_of(s, r, sd->d.now_ms);
    if (is_held(s, &c)) return;
    for (uint32_t i = 0; i < sd->spared_count; i++)
        if (bytes_equal(sd->spared[i], record_key(r))) return;
    if (sd->found++ == 0 || c.disuse > sd->best.disuse) sd->ties = 0;
    /* Break ties at random. Always evicting the first key found would widen the empty stretches of
     * the hash table. */
    if (sd->ties == 0 ||
        (c.disuse == sd->best.disuse && rng_below(&sd->d.s->rng, sd->ties + 1) == 0))
        sd->best = c;
    sd->ties += c.disuse == sd->best.disuse;
}

/* Picks a workspace's key to evict. The caller sets `scope` and the spared names of `sd`. */
static bool choose_scoped(struct shard *s, struct scoped_draw sd, int64_t now_ms,
                          struct candidate *out)
{
    const struct evict_policy *policy = policy_of(s);
    struct bytes scope = sd.scope;
    sd.d = (struct draw){.s = s, .now_ms = now_ms};
    uint32_t want = 2 * policy->samples;
    for (uint32_t db = 0; db < s->databases; db++) {
        uint64_t keys = evictable(s->ks, db, policy->expiring);
        uint32_t enough = sd.found + want;
        sd.d.db = (uint8_t)db;
        if (scope_is_tagged(scope)) {
            db_sample_slot(s->ks, sd.d.db, slot_of_key(scope), policy->expiring, want, &s->rng,
                           offer_scoped, &sd);
            continue;
        }
        for (sd.seen = 0; sd.found < enough && sd.seen < 4 * keys && sd.seen < SCOPE_SAMPLES_MAX;
             sd.seen++)
            db_sample(s->ks, sd.d.db, policy->expiring, want, &s->rng, offer_scoped, &sd);
    }
    *out = sd.best;
    return sd.found > 0;
}

void shard_note_tenant_write(struct shard *s, bool runs)
{
    if (s->origin == NULL)
        atomic_store_explicit(&s->evict->tenant_writes, runs, memory_order_release);
}

void shard_note_overdrawn(struct shard *s, struct bytes scope, shard_overdrawn *still)
{
    if (s->origin != NULL) return;
    s->evict->overdrawn = scope_copy(scope);
    s->evict->is_overdrawn = still;
    s->evict->level = INFINITY;
    s->evict->level_ns = s->reactor.mono_ns;
}

/* ---- Evicting the chosen keys */

/* Returns false if the WAL has no space for the DEL. */
static bool evict_key(struct exec *x, const struct candidate *victim)
{
    struct shard *s = x->shard;
    struct bytes name = record_key(victim->record);
    if (!exec_try_reserve(x, name.len + EXEC_RESERVE_SLACK)) return false;
    struct change c = {
        .key = {.name = name, .hash = hash_bytes(name), .slot = victim->slot, .db = victim->db}};
    db_open_key(s->ks, &c.key, &c.e);
    assert(c.e.record == victim->record);
    /* An offloaded value's disk space counts as freed, since another value can move there. */
    int64_t bytes = (int64_t)value_stored_bytes(c.e.record), before = mem_thread_data_bytes();
    /* Log before deleting, because `name` points into the record. */
    exec_log(x, &c, OP_DEL, &name, 1);
    exec_delete(x, &c, NOTIFY_EVICTED, "evicted");
    if (mem_thread_data_bytes() > before - bytes / 2) s->evict->deferred += bytes;
    s->evict->debt_bytes -= bytes;
    stat_bump(&s->stats.evicted, 1);
    if (unlikely(x->events != NULL)) exec__publish_events(x);
    return true;
}

/* Evicts up to `keys` keys. Returns false if there is nothing more to do now. */
static bool evict_some(struct exec *x, uint32_t keys)
{
    struct shard *s = x->shard;
    uint32_t tries = 0;
    s->evict->drew_kept = false;
    while (keys > 0 && left_over(s->evict) > 0) {
        struct candidate victim;
        if (has_overdrawn(s)) {
            if (choose_scoped(s, (struct scoped_draw){.scope = scope_bytes(&s->evict->overdrawn)},
                              x->now_ms, &victim)) {
                if (!evict_key(x, &victim)) return false;
                keys--;
                continue;
            }
            s->evict->overdrawn.len = 0;
        }
        if (!choose(s, x->now_ms, &victim)) {
            if (++tries < TRIES_MAX) continue;
            s->evict->starved = s->evict->drew_kept;
            return false;
        }
        if (s->evict->starved) s->evict->starved = false;
        if (s->count > 1 && policy_of(s)->order != EVICT_RANDOM && !isinf(s->evict->level)) {
            s->evict->level =
                s->evict->level * 0.875 + level_of(s, victim.disuse, x->now_ms) * 0.125;
            s->evict->level_ns = s->reactor.mono_ns;
        }
        if (!evict_key(x, &victim)) return false;
        keys--;
    }
    return left_over(s->evict) > 0;
}

/* Evicts until this shard's share is freed or budget_ns is spent. While bytes written above the
 * limit remain unpaid (debt_bytes), it continues for up to debt_ns. */
static bool evict_for(struct shard *s, uint64_t budget_ns, uint64_t debt_ns)
{
    struct buf none;
    buf_init(&none, MEM_EXEC);
    struct reply reply = {.out = &none, .proto = 2, .muted = true};
    struct exec x;
    shard__exec_init(s, &x, &reply);
    struct arena_mark mark = arena_mark(&s->scratch);
    struct slab *slab = slab_use(s->slab); /* This thread may have borrowed the shard. */
    uint64_t commit_lsn = s->commit_lsn, start_ns = clock_mono_ns(s->reactor.clock), spent_ns = 0;
    uint64_t worked_ns = 0;
    bool more = true;
    while (more && (spent_ns < budget_ns || (s->evict->debt_bytes > 0 && worked_ns < debt_ns))) {
        more = evict_some(&x, KEYS_PER_STEP);
        uint64_t step_ns = clock_mono_ns(s->reactor.clock) - start_ns - spent_ns;
        spent_ns += step_ns;
        worked_ns += step_ns < STEP_NS_MAX ? step_ns : STEP_NS_MAX;
    }
    s->commit_lsn = commit_lsn;
    (void)slab_use(slab);
    arena_rewind(&s->scratch, mark);
    s->evict->slice_ns -= spent_ns < s->evict->slice_ns ? spent_ns : s->evict->slice_ns;
    return more;
}

static bool policy_may_evict(const struct shard *s)
{
    return policy_of(s)->order != EVICT_NOTHING && !shard_keeps_keys(s->shared) &&
           atomic_load_explicit(&s->shared->refusing, memory_order_relaxed) == 0;
}

static bool may_evict(const struct shard *s)
{
    return s->evict->databases > 0 && policy_may_evict(s);
}

void shard__weigh(struct shard *s)
{
    if (s->origin != NULL) return; /* A TXN's sandbox has no eviction state. */
    compaction_poll(s);
    weigh(s);
    if (s->pressure == PRESSURE_EVICTS && may_evict(s) && s->evict->over > 0)
        task_wake(&s->reactor.tasks, &s->evict->task);
}

/* False inside a transaction, a cross-shard run or a blocking command. Eviction must not remove
 * keys in the middle of those. */
static bool runs_alone(const struct shard *s)
{
    return !s->tx.open && s->run.cross == NULL && s->run.wait == NULL;
}

static bool choose_from(struct shard *s, struct scoped_draw sd, struct candidate *victim)
{
    return s->shared->maxmemory != 0 && s->origin == NULL && !s->runs_to_end && runs_alone(s) &&
           policy_may_evict(s) && choose_scoped(s, sd, reactor_now_ms(&s->reactor), victim);
}

bool shard_can_evict_from(struct shard *s, struct bytes scope, const struct bytes *spared,
                          uint32_t count)
{
    struct candidate victim;
    struct scoped_draw sd = {.scope = scope, .spared = spared, .spared_count = count};
    return choose_from(s, sd, &victim);
}

bool shard_evict_from(struct shard *s, struct bytes scope, const struct bytes *spared,
                      uint32_t count)
{
    struct candidate victim;
    struct buf none = {.tag = MEM_EXEC};
    struct reply reply = {.out = &none, .proto = 2, .muted = true};
    struct exec x;
    struct scoped_draw sd = {.scope = scope, .spared = spared, .spared_count = count};
    if (!choose_from(s, sd, &victim)) return false;
    shard__exec_init(s, &x, &reply);
    return evict_key(&x, &victim);
}

#define REFUSAL_COUNTS_NS UINT64_C(5000000000)

/* The last time that any shard found no room for a write. */
static struct {
    _Atomic uint64_t until_ns, maxmemory, used_bytes;
} refusal;

static bool refuse(const struct shard *s)
{
    refusal.maxmemory = s->shared->maxmemory;
    refusal.used_bytes = budget_use().lasting;
    refusal.until_ns = clock_mono_ns(s->reactor.clock) + REFUSAL_COUNTS_NS;
    return false;
}

bool shard_node_refuses_writes(const struct shard *any)
{
    uint64_t maxmemory = any->shared->maxmemory;
    bool was_raised = refusal.maxmemory != 0 && (maxmemory == 0 || maxmemory > refusal.maxmemory);
    return clock_mono_ns(any->reactor.clock) < refusal.until_ns && !was_raised &&
           budget_use().lasting > refusal.used_bytes / 2;
}

bool shard_node_is_full_cache(const struct shard *any)
{
    uint64_t evicted = 0;
    for (uint32_t i = 0; i < any->count; i++)
        evicted += stat_get(&any->shared->shards[i]->stats.evicted);
    return evicted > 0 && policy_of(any)->order != EVICT_NOTHING && !shard_node_refuses_writes(any);
}

bool shard_make_room(struct shard *s)
{
    if (s->runs_to_end) return true;
    if (s->pressure == PRESSURE_FULL) return refuse(s);
    if (s->pressure == PRESSURE_OFFLOADS) {
        db_keep_up(s->ks, 0);
        return true;
    }
    if (runs_alone(s) && may_evict(s) && (!s->evict->spares || s->evict->over > 0)) {
        take_debt(s);
        if (left_over(s->evict) > 0) (void)evict_for(s, s->evict->slice_ns, PAY_NS_MAX);
    }
    return !s->evict->starved || wake_others(s) || refuse(s);
}

bool shard_node_must_evict(const struct shard *s)
{
    uint64_t max = atomic_load_explicit(&s->shared->maxmemory, memory_order_relaxed);
    if (max == 0 || !policy_may_evict(s)) return false;
    int64_t used = (int64_t)(budget_use().lasting + memory_budget.resting_work);
    return used - s->shared->freeing > (int64_t)max;
}

void shard_evict_everywhere(const struct shard *any)
{
    /* Only the shard that took the write knows that a write caused the excess. So every shard
     * measures the excess before any shard evicts. */
    for (uint32_t i = 0; i < any->count; i++)
        weigh(any->shared->shards[i]);
    for (uint32_t i = 0; i < any->count; i++) {
        struct shard *s = any->shared->shards[i];
        weigh(s);
        if (s->pressure == PRESSURE_EVICTS && may_evict(s) && s->evict->over > 0)
            (void)evict_for(s, s->evict->slice_ns, 0);
    }
}

static bool evict_run(struct task *t, uint32_t budget_us)
{
    struct shard *s = container_of(t, struct evict, task)->owner;
    /* Measure the excess again, because the byte counters are per thread and a borrowing thread
     * may have measured last. */
    weigh(s);
    if (s->pressure != PRESSURE_EVICTS || !may_evict(s) || s->evict->over <= 0) return false;
    /* Run again even after this shard's share is freed, because another shard that should free the
     * rest may be asleep. */
    return evict_for(s, (uint64_t)budget_us * 1000, 0) ||
           (s->count > 1 && left_over(s->evict) <= 0);
}

/* ---- Creating and freeing the eviction state */

void shard__evict_init(struct shard *s)
{
    s->evict = mem_zalloc(MEM_EXEC, sizeof *s->evict);
    s->evict->owner = s;
    s->evict->task = (struct task){.run = evict_run, .name = "evict"};
    atomic_store_explicit(&s->shared->shards[s->index], s, memory_order_release);
}

void shard__evict_start(struct shard *s)
{
    s->evict->started = true;
}

void shard__evict_fini(struct shard *s)
{
    atomic_store_explicit(&s->shared->shards[s->index], NULL, memory_order_relaxed);
    neighbours_free(&s->evict->neighbours);
    mem_free(MEM_EXEC, s->evict, sizeof *s->evict);
}
