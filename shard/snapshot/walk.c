#include "shard/snapshot/walk.h"

#include "shard/base/memory/budget.h"
#include "shard/exec/engines.h"
#include "shard/types/value.h"

#define STEP_BUCKETS 8u /* how many buckets are saved between two checks of the clock */
/* If fewer elements than this remain to be saved, saving them at once is faster than copying the
 * list. */
#define LEFT_MIN 1000u

/* Moves `at` to a copy of the list, which counts as work so that it evicts nothing. Returns NULL if
 * the record is no list, if writing the rest is cheaper, or if there is no room. */
static struct record *copy_list(struct keyspace *ks, const struct record *r, struct list_iter *at)
{
    if (record_type(r) != VALUE_LIST || !record_is_full(r)) return NULL;
    uint64_t len = list_len(r), index = at->index;
    if (len - index < LEFT_MIN || len / 16 > len - index) return NULL;
    size_t bytes = value_bytes(r);
    if (!value_walk_may_copy(bytes)) return NULL;
    budget_count_as_work((int64_t)bytes);
    int64_t before = mem_thread_data_bytes();
    struct record *copy = value_try_copy(r, record_key(r));
    db_grew_beside(ks, mem_thread_data_bytes() - before);
    budget_count_as_work((copy != NULL ? (int64_t)value_bytes(copy) : 0) - (int64_t)bytes);
    if (copy == NULL) return NULL;
    bool there = list_iter_start(copy, (int64_t)index, 1, at);
    assert(there);
    return copy;
}

static void free_copy(struct keyspace *ks, struct record *copy)
{
    if (copy == NULL) return;
    int64_t before = mem_thread_data_bytes(), bytes = (int64_t)value_bytes(copy);
    while (!value_free_slice(copy, UINT32_MAX))
        continue;
    budget_count_as_work(-bytes);
    db_grew_beside(ks, mem_thread_data_bytes() - before);
}

static void drop(struct snap_held *h)
{
    struct snap_walk *w = h->owner;
    *h->link = h->next;
    *(h->next != NULL ? &h->next->link : &w->held_end) = h->link;
    w->held_count--;
    buf_free(&h->bytes);
    buf_free(&h->joined);
    free_copy(w->shard->ks, h->copy);
    mem_free(MEM_JOURNAL, h, sizeof *h);
}

static void on_changes(struct db_held *held)
{
    struct snap_held *h = (struct snap_held *)held;
    h->detached = true;
    if (h->walks) return;
    if (!h->is_written) h->copy = copy_list(h->owner->shard->ks, held->record, h->list_at);
    if (h->copy != NULL) {
        held->record = h->copy;
        return;
    }
    while (h->owner->piece(h))
        continue;
    drop(h);
}

struct snap_held *snap_hold(struct snap_walk *w, const struct record *r)
{
    /* The struct is not zeroed, because its iterators are large. */
    struct snap_held *h = mem_alloc(MEM_JOURNAL, sizeof *h);
    h->held = (struct db_held){.record = r, .changes = on_changes};
    h->next = NULL;
    h->link = w->held_end;
    h->owner = w;
    h->walks = h->detached = h->is_written = false;
    h->value_bytes = value_bytes(r);
    h->copy = NULL;
    buf_init(&h->bytes, MEM_JOURNAL);
    buf_init(&h->joined, MEM_JOURNAL);
    *w->held_end = h;
    w->held_end = &h->next;
    w->held_count++;
    db_walk_hold(w->shard->ks, &h->held);
    return h;
}

void snap_hold_elements(struct snap_held *h,
                        void (*see)(struct value_walk *w, void *const *nodes, uint32_t count))
{
    h->walks = true;
    h->walk.see = see;
    value_walk_begin(&h->walk, h->held.record);
}

/* Does one step, and returns true if there is more to do. Held values come first, because they use
 * memory and the file is waiting for the oldest. */
static bool step(struct snap_walk *w)
{
    struct snap_held *h = w->held;
    if (h == NULL && w->engine_record != NULL &&
        engines_save(w->shard, w->engine_record, w->engine_to))
        return true;
    if (h == NULL) return db_walk_step(w->shard->ks, STEP_BUCKETS) || w->held != NULL;
    if (w->piece(h)) return true;
    if (!h->detached) db_walk_let_go(w->shard->ks, &h->held);
    drop(h);
    return true;
}

bool snap_walk_step(struct snap_walk *w, uint32_t budget_us)
{
    const struct clock *clock = w->shard->reactor.clock;
    uint64_t until_ns = clock_mono_ns(clock) + (uint64_t)budget_us * 1000;
    while (w->held == NULL || w->has_room(w->held)) {
        if (!step(w)) return false;
        if (clock_mono_ns(clock) >= until_ns) break;
    }
    return true;
}

struct snap_progress snap_progress_of(const struct shard *s, uint64_t saved_bytes)
{
    return (struct snap_progress){.now_ms = reactor_mono_ms(&s->reactor),
                                  .commands = s->stats.commands,
                                  .wal_bytes = shard_newest_lsn(s),
                                  .saved_bytes = saved_bytes};
}

void snap_walk_give_up(struct snap_walk *w)
{
    if (w->engine_record != NULL) engines_freeze(w->shard, false);
    db_walk_give_up(w->shard->ks);
    for (struct snap_held *h = w->held, *next; h != NULL; h = next) {
        next = h->next;
        h->detached = true;
        /* The value's walk must still run to its end, without output, so that all its buckets get
         * the new mark. */
        if (h->walks)
            h->walk.quiet = true;
        else
            drop(h);
    }
}

uint64_t snap_walk_begin(struct snap_walk *w,
                         void (*key)(void *ctx, uint8_t db, uint16_t slot, const struct record *r),
                         void *ctx)
{
    struct shard *s = w->shard;
    uint64_t keys = 0;
    for (uint32_t db = 0; db < s->databases; db++)
        keys += db_count(s->ks, (uint8_t)db);
    assert(w->held == NULL);
    w->held_end = &w->held;
    if (w->engine_record != NULL) engines_freeze(s, true);
    db_walk_begin(s->ks, key, ctx);
    return keys;
}
