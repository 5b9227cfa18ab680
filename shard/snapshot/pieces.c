/* Small keys are collected into shared pieces. The pieces of a large value must be adjacent in the
 * file, so keys that are saved meanwhile go into separate pieces. */
#include "shard/snapshot/pieces.h"

#include <unistd.h>

#include "shard/base/memory/budget.h"
#include "shard/db/reserved.h"
#include "shard/rdb/form.h"
#include "shard/rdb/outlet.h"
#include "shard/snapshot/claim.h"
#include "shard/snapshot/spill.h"
#include "shard/types/value.h"

#define PIECE_BYTES (256u << 10)
#define AHEAD_BYTES (8u << 20)
#define TICK_MS 2u
/* This is more than a checkpoint gets, because without a WAL nothing is safe until the dump ends. */
#define SLICES_PER_MS 6u
#define PATIENCE_MS 1000u /* how long the snapshot waits for a writer that makes no progress */
#define WALK_BUCKETS 32u  /* how many buckets of a value are read between two checks of the clock */

static void give(struct snap_pieces *p, struct buf *bytes, const void *key, bool more)
{
    if (bytes->len == 0 && key == NULL) return;
    p->given_bytes += bytes->len;
    p->piece(p, &(struct snap_piece){.bytes = *bytes, .key = key, .more = more});
    buf_init(bytes, MEM_EXEC);
}

static void give_gathered(struct snap_pieces *p)
{
    give(p, &p->bytes, NULL, false);
    p->db = -1;
}

/* ---- Large values. */

static struct snap_pieces *owner_of(const struct snap_held *h)
{
    return container_of(h->owner, struct snap_pieces, walk);
}

static bool lacks_memory(const struct snap_pieces *p)
{
    if (p->held_waiting < AHEAD_BYTES) return false;
    struct memory_use use = budget_use();
    return use.work > budget_limit(use);
}

/* A large value that is about to change must be written out all at once. If there is no memory to
 * buffer it, this blocks the shard until the file writer makes progress. */
static void wait_for_writer(struct snap_pieces *p)
{
    uint64_t waiting = p->held_waiting;
    for (uint32_t ms = 0; !p->writer_hangs && lacks_memory(p) && p->held_waiting >= waiting; ms++) {
        p->writer_hangs = ms == PATIENCE_MS;
        (void)usleep(1000);
    }
}

static void give_part(void *held)
{
    struct snap_held *h = held;
    give(owner_of(h), &h->bytes, h, true);
}

static bool write_piece(struct snap_held *h)
{
    struct snap_out *out = owner_of(h)->out;
    int32_t db = -1;
    /* Refresh the pointer, because a list may have been replaced by its copy. */
    h->key.record = h->held.record;
    rdb_outlet = (struct rdb_outlet){&h->bytes, give_part, h};
    h->is_written = !out->piece(out, &h->bytes, &db, &h->key);
    rdb_outlet.out = NULL;
    return !h->is_written;
}

/* Returns false once the whole value is written. */
static bool take_piece(struct snap_held *h)
{
    struct snap_pieces *p = owner_of(h);
    if (h->is_written) return false;
    bool more = h->walks ? value_walk_step(&h->walk, WALK_BUCKETS) : write_piece(h);
    if (h->walks && h->walk.quiet) return more;
    if (more && h->bytes.len < PIECE_BYTES) return true;
    give(p, &h->bytes, h, more);
    if (h->detached && !h->walks && h->copy == NULL) wait_for_writer(p);
    return more;
}

static bool has_room(struct snap_held *h)
{
    struct snap_pieces *p = owner_of(h);
    p->lacks_claim = !snap_claim(&p->claim_bytes, h->value_bytes);
    return !p->lacks_claim;
}

static void on_elements(struct value_walk *w, void *const *nodes, uint32_t count)
{
    struct snap_held *h = container_of(w, struct snap_held, walk);
    rdb_outlet = (struct rdb_outlet){&h->bytes, give_part, h};
    owner_of(h)->out->elements(&h->bytes, w, nodes, count);
    rdb_outlet.out = NULL;
    /* A value that is deleted or rewritten comes here faster than its pieces are taken. */
    if (spill_is_due(h->bytes.len)) give_part(h);
}

/* ---- Starting and running a snapshot. */

static void save_key(void *ctx, uint8_t db, uint16_t slot, const struct record *r)
{
    struct snap_pieces *p = ctx;
    struct snap_key k; /* This is not zeroed, because its iterators are large. */
    stat_bump(&p->keys, 1);
    if (key_is_reserved(db, record_key(r))) return;
    if (record_expired(r, p->now_ms) && !p->out->keeps_expired) return;
    if (p->out->wants != NULL && !p->out->wants(db, r)) return;
    if (unlikely(record_is_full(r)) && value_walk_fits(r) && rdb_form_of(r) == NULL) {
        struct snap_held *h = snap_hold(&p->walk, r);
        buf_init(&h->bytes, MEM_EXEC);
        p->out->begin(p->out, &h->bytes, r, db);
        snap_hold_elements(h, on_elements);
        return;
    }
    k.record = r;
    k.db = db;
    k.slot = slot;
    k.at.rdb.begun = false;
    size_t before = p->bytes.len;
    int32_t db_before = p->db;
    if (value_bytes(r) > PIECE_BYTES || p->out->piece(p->out, &p->bytes, &p->db, &k)) {
        /* The value may need more than one piece. Undo what was appended, and start it again in a
         * separate buffer, which selects the database itself. */
        p->bytes.len = before;
        p->db = db_before;
        k.at.rdb.begun = false;
        struct snap_held *h = snap_hold(&p->walk, r);
        h->key = k;
        h->list_at = &h->key.at.rdb.at.list;
        buf_init(&h->bytes, MEM_EXEC);
        h->list_at->index = 0;
        if (h->value_bytes < SNAP_LARGE_BYTES) (void)take_piece(h);
    }
    if (p->bytes.len >= PIECE_BYTES) give_gathered(p);
}

static void save_engine_record(void *pieces, uint8_t engine, const struct engine_record *u)
{
    struct snap_pieces *p = pieces;
    p->out->engine_record(&p->bytes, engine, u);
    if (p->bytes.len >= PIECE_BYTES) give_gathered(p);
}

/* Returns true if too many bytes are waiting for the file writer. While a large value is held, only
 * its own bytes count, because nothing else is written until it is complete. */
static bool is_ahead(const struct snap_pieces *p)
{
    const _Atomic uint64_t *waiting = p->walk.held != NULL ? &p->held_waiting : p->waiting;
    uint64_t bytes = atomic_load_explicit(waiting, memory_order_relaxed);
    return bytes >= AHEAD_BYTES || spill_is_due(bytes + PIECE_BYTES);
}

static uint32_t pause_ms(struct snap_pieces *p)
{
    if (p->lacks_claim || is_ahead(p)) return TICK_MS;
    if (!p->has_time()) return 0;
    /* Only small pieces keep the writer's turns on the CPU short, so each pause hands one over. */
    uint64_t saved = p->given_bytes + p->bytes.len;
    uint32_t ms = snap_pace_pause_ms(&p->pace, snap_progress_of(p->shard, saved));
    if (ms > 0) give_gathered(p);
    return ms;
}

static bool run(struct task *t, uint32_t budget_us)
{
    struct snap_pieces *p = container_of(t, struct snap_pieces, task);
    bool stops = atomic_load_explicit(p->stops, memory_order_relaxed);
    if (stops) snap_walk_give_up(&p->walk);
    uint64_t given_before = p->given_bytes;
    p->lacks_claim = false;
    bool more = snap_walk_step(&p->walk, budget_us);
    snap_claim_end(&p->claim_bytes, p->given_bytes - given_before >= SNAP_LARGE_BYTES);
    if (!more) {
        give_gathered(p);
        p->out = NULL;
        p->over(p);
        return false;
    }
    uint32_t ms = stops ? 0 : pause_ms(p);
    if (ms == 0) return true;
    reactor_arm(&p->shard->reactor, &p->tick, ms);
    return false;
}

static void on_tick(struct timer *t)
{
    struct snap_pieces *p = container_of(t, struct snap_pieces, tick);
    task_wake(&p->shard->reactor.tasks, &p->task);
}

void snap_pieces_init(struct snap_pieces *p)
{
    p->task = (struct task){.run = run, .name = "dump"};
    p->tick = (struct timer){.fire = on_tick};
}

void snap_pieces_begin(struct snap_pieces *p, struct snap_out *out, int64_t now_ms)
{
    assert(p->out == NULL);
    p->out = out;
    p->db = -1;
    buf_init(&p->bytes, MEM_EXEC);
    atomic_store(&p->held_waiting, 0);
    p->now_ms = now_ms;
    p->writer_hangs = false;
    p->given_bytes = 0;
    snap_pace_begin(&p->pace, SLICES_PER_MS, snap_progress_of(p->shard, 0));
    p->walk =
        (struct snap_walk){.shard = p->shard,
                           .piece = take_piece,
                           .has_room = has_room,
                           .engine_record = out->engine_record != NULL ? save_engine_record : NULL,
                           .engine_to = p};
    stat_set(&p->keys, 0);
    stat_set(&p->keys_total, snap_walk_begin(&p->walk, save_key, p));
    task_wake(&p->shard->reactor.tasks, &p->task);
}
