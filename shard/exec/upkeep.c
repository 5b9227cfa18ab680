/* A shard's background work: active expiry, and freeing large values in slices. Both are tasks
 * with a time budget on the shard's thread, and change keys through the same API as commands. */
#include "shard/db/upkeep.h"
#include "shard/base/memory/budget.h"
#include "shard/base/scope.h"
#include "shard/exec/evict.h"
#include "shard/exec/exec_priv.h"
#include "shard/exec/images.h"
#include "shard/exec/shard.h"

#define EXPIRE_PERIOD_MS 100
/* Buckets scanned between two readings of the clock: about 20 µs if all their keys have expired. */
#define EXPIRE_BUCKETS_PER_STEP 16
#define FREE_ITEMS_PER_STEP 256
#define FREE_STEPS_AT_ONCE 16u
#define BACKLOG_FREE_BYTES (4 << 20) /* This much may always wait to be freed. */
#define EXPIRE_FIELDS_PER_STEP 256

struct garbage {
    struct garbage *next;
    struct record *record; /* Exactly one of `record` and `keys` is set. */
    struct db_garbage *keys;
    int64_t bytes; /* The size of these values, which is counted in shared->freeing. */
    uint64_t values;
};

static bool over_budget(const struct shard *s, uint64_t start_ns, uint32_t budget_us)
{
    return clock_mono_ns(s->reactor.clock) - start_ns >= (uint64_t)budget_us * 1000;
}

/* ---- Active expiry of keys and hash fields */

struct expire_step {
    struct exec x;
    struct reply reply;
    bool stop; /* The WAL has no space. */
    bool left; /* A hash still has expired fields to delete. */
    bool has_expired, has_delayed;
};

const struct image_judge *_Atomic image_judge;

void images_add(const struct exec *x, const struct db_key *key, struct images *to)
{
    const struct image_judge *judge = image_judge;
    if (judge != NULL && !x->replay) judge->add(x->shard, key, OP_DEL, NULL, 0, to);
}

const char *images_refusal(const struct exec *x, struct bytes scope, struct images all)
{
    return all.bytes > 0 ? image_judge->refusal(x->shard, scope, all) : NULL;
}

bool images_admit(struct exec *x, struct bytes scope, struct images all)
{
    const char *refusal = images_refusal(x, scope, all);
    return refusal == NULL || exec_refuse(x, refusal);
}

const struct record *images_peek(struct exec *x)
{
    struct images image = {.bytes = 0};
    if (likely(image_judge == NULL) || x->replay || x->ks != x->shard->ks) return NULL;
    struct db_key key = exec_key(x, x->argv[1]);
    const struct record *r = exec_peek(x, &key);
    if (r != NULL && !record_is_cold(r)) images_add(x, &key, &image);
    return image.bytes > 0 ? r : NULL;
}

bool images_delay_change(const struct shard *s, const struct db_key *key, bool is_whole)
{
    const struct image_judge *judge = image_judge;
    struct images one = {.bytes = 0};
    if (likely(judge == NULL)) return false;
    judge->add(s, key, is_whole ? OP_DEL : OP_HPEXPIREAT, NULL, 0, &one);
    return one.bytes > 0 && ((s->journal != NULL && journal_behind(s->journal)) ||
                             judge->refusal(s, scope_of(key->name), one) != NULL);
}

static void expire_one(void *ctx, uint8_t db, uint16_t slot, struct record *r)
{
    struct expire_step *s = ctx;
    if (s->stop) return;
    struct shard *sh = s->x.shard;
    struct bytes name = record_key(r);
    if (key_locks_any(&sh->locks) && key_locks_hold(&sh->locks, hash_bytes(name), name)) return;
    if (sh->journal != NULL &&
        journal_reserve(sh->journal, name.len + EXEC_RESERVE_SLACK) != RC_OK) {
        s->stop = true;
        return;
    }
    struct change change = {
        .key = {.name = name, .hash = hash_bytes(name), .slot = slot, .db = db}};
    if (images_delay_change(sh, &change.key, record_expired(r, s->x.now_ms))) {
        s->has_delayed = true;
        return;
    }
    s->has_expired = true;
    db_open_key(sh->ks, &change.key, &change.e);
    if (record_expired(change.e.record, s->x.now_ms)) {
        exec__expire_open(&s->x, &change);
    } else {
        exec__expire_fields(&s->x, &change, EXPIRE_FIELDS_PER_STEP);
        s->left |= change.e.record != NULL && record_is_due(change.e.record, s->x.now_ms);
    }
    if (unlikely(s->x.events != NULL)) exec__publish_events(&s->x);
}

static bool expire_run(struct task *t, uint32_t budget_us)
{
    struct shard *sh = container_of(t, struct shard, expire_task);
    if (!atomic_load_explicit(&sh->shared->active_expire, memory_order_relaxed) ||
        atomic_load_explicit(&sh->shared->refusing, memory_order_relaxed) != 0 ||
        shard_keeps_keys(sh->shared))
        return false;
    struct expire_step s = {.stop = false};
    struct buf none;
    buf_init(&none, MEM_EXEC);
    s.reply = (struct reply){.out = &none, .proto = 2, .muted = true};
    shard__exec_init(sh, &s.x, &s.reply);
    struct arena_mark mark = arena_mark(&sh->scratch);
    uint64_t start = clock_mono_ns(sh->reactor.clock);
    bool more = true;
    while (more && !s.stop && !over_budget(sh, start, budget_us)) {
        s.left = false;
        more = db_expire_due(sh->ks, s.x.now_ms, EXPIRE_BUCKETS_PER_STEP, expire_one, &s) || s.left;
    }
    arena_rewind(&sh->scratch, mark);
    stat_bump(&sh->stats.expire_cycle_us, (clock_mono_ns(sh->reactor.clock) - start) / 1000);
    /* Keys that are delayed stay due, so they get one slice for each tick. */
    return more && !s.stop && (s.has_expired || !s.has_delayed);
}

static void expire_tick(struct timer *t)
{
    struct shard *s = container_of(t, struct shard, expire_timer);
    db_count_deadlines(s->ks);
    s->expiry_rests = !*s->may_expire;
    /* Leave the timer off, so that an idle thread does not wake ten times a second. */
    if (s->expiry_rests) return;
    /* If nothing expires soon, check again on the next whole second, when the WAL's timer wakes the
     * thread anyway. */
    s->expiry_rests = db_postpone_expiry(s->ks, reactor_now_ms(&s->reactor) + 1000);
    if (s->expiry_rests) {
        timer_arm(s->reactor.timers, t, (reactor_mono_ms(&s->reactor) / 1000 + 1) * 1000);
        return;
    }
    if (atomic_load_explicit(&s->shared->active_expire, memory_order_relaxed))
        task_wake(&s->reactor.tasks, &s->expire_task);
    timer_arm(s->reactor.timers, t, s->reactor.mono_ns / 1000000 + EXPIRE_PERIOD_MS);
}

/* Restarts the expiry timer. If another thread is running this shard, waking the task makes it wake
 * the shard's own thread, which then sees the new timer. */
void shard__resume_expiry(struct shard *s)
{
    s->expiry_rests = false;
    reactor_arm(&s->reactor, &s->expire_timer, EXPIRE_PERIOD_MS);
    task_wake(&s->reactor.tasks, &s->expire_task);
}

/* ---- Freeing large values in slices */

static bool free_step(struct garbage *g)
{
    if (g->record != NULL) return value_free_slice(g->record, FREE_ITEMS_PER_STEP);
    return db_garbage_free_slice(g->keys, FREE_ITEMS_PER_STEP);
}

static void pop_garbage(struct shard *s)
{
    struct garbage *g = s->garbage;
    s->garbage = g->next;
    atomic_fetch_sub_explicit(&s->shared->freeing, g->bytes, memory_order_relaxed);
    stat_bump(&s->stats.lazy_pending, -g->values);
    stat_bump(&s->stats.lazy_freed, g->values);
    mem_free(MEM_EXEC, g, sizeof *g);
}

static bool free_run(struct task *t, uint32_t budget_us)
{
    struct shard *s = container_of(t, struct shard, free_task);
    uint64_t start = clock_mono_ns(s->reactor.clock);
    while (s->garbage != NULL && !over_budget(s, start, budget_us))
        if (free_step(s->garbage)) pop_garbage(s);
    if (s->garbage == NULL) db_release_tables(s->ks);
    return s->garbage != NULL;
}

void shard_release_tables(struct shard *s, const struct db_key *removed)
{
    if (db_can_release_tables(s->ks, removed)) task_wake(&s->reactor.tasks, &s->free_task);
}

void shard_free_some(struct shard *s)
{
    struct slab *own = slab_use(s->slab);
    for (uint32_t i = 0; i < FREE_STEPS_AT_ONCE && s->garbage != NULL; i++)
        if (free_step(s->garbage)) pop_garbage(s);
    (void)slab_use(own);
}

static void push_garbage(struct shard *s, struct record *r, struct db_garbage *keys)
{
    struct garbage *g = mem_alloc(MEM_EXEC, sizeof *g);
    *g = (struct garbage){.next = s->garbage, .record = r, .keys = keys};
    g->bytes = r != NULL ? (int64_t)value_bytes(r) : db_garbage_bytes(keys);
    g->values = r != NULL ? 1 : db_garbage_keys(keys);
    atomic_fetch_add_explicit(&s->shared->freeing, g->bytes, memory_order_relaxed);
    s->garbage = g;
    stat_bump(&s->stats.lazy_pending, g->values);
    task_wake(&s->reactor.tasks, &s->free_task);
}

/* True if values are built faster than they are freed: since the backlog began, memory has grown by
 * at least half of the `bytes` that are to join it. Deleting old data alone never causes that. */
static bool is_outrun(struct shard *s, size_t bytes)
{
    if (s->garbage == NULL) s->bytes_at_backlog = 0;
    if (s->shared->freeing + (int64_t)bytes < BACKLOG_FREE_BYTES) return false;
    uint64_t lasting = budget_use().lasting;
    if (s->bytes_at_backlog == 0) s->bytes_at_backlog = lasting;
    return lasting > s->bytes_at_backlog + bytes / 2;
}

void shard_free_record(struct shard *s, struct record *r)
{
    if (s->origin != NULL) s = s->origin;
    if (!is_outrun(s, value_bytes(r))) {
        push_garbage(s, r, NULL);
        return;
    }
    while (!value_free_slice(r, UINT32_MAX))
        continue;
}

void shard_free_garbage(struct shard *s, struct db_garbage *g)
{
    if (g != NULL) push_garbage(s, NULL, g);
}

/* ---- Starting and stopping the background tasks */

void shard__upkeep_init(struct shard *s)
{
    s->free_task = (struct task){.run = free_run, .name = "free"};
    s->expire_task = (struct task){.run = expire_run, .name = "expire"};
    s->expire_timer = (struct timer){.fire = expire_tick};
    shard__compaction_init(s);
}

void shard_start_upkeep(struct shard *s)
{
    timer_arm(s->reactor.timers, &s->expire_timer, s->reactor.mono_ns / 1000000 + EXPIRE_PERIOD_MS);
    shard__evict_start(s);
    shard__compaction_start(s);
}

void shard__upkeep_fini(struct shard *s)
{
    timer_cancel(s->reactor.timers, &s->expire_timer);
    shard__compaction_fini(s);
    while (s->garbage != NULL)
        if (free_step(s->garbage)) pop_garbage(s);
}
