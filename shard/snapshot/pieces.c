/* Small keys are gathered. A large one is held (db_walk_hold) and goes on in later slices, in pieces that follow each other in
 * the file; keys that change meanwhile go into others. When it is about to change itself, a list is copied, the rest of a string or a stream is
 * taken at once; a set, a hash or a sorted set is walked (types/value_walk.h), so only what changes is. */
#include "shard/snapshot/pieces.h"

#include "shard/exec/engines.h"
#include "shard/snapshot/list_copy.h"

#define PIECE_BYTES (256u << 10)
#define AHEAD_BYTES (8u << 20)
#define TICK_MS 2u
#define STEP_BUCKETS 8u  /* between two looks at the clock */
#define WALK_BUCKETS 32u /* of a value, likewise */

struct snap_held {
    struct db_held held; /* first */
    struct snap_held *next;
    struct snap_pieces *p;
    bool walks;          /* the record is not needed */
    bool detached;       /* a command has it */
    struct record *copy; /* of a list, from then on */
    union {
        struct snap_key key;
        struct value_walk walk;
    };
    struct buf bytes;
};

static void give(struct snap_pieces *p, struct buf *bytes, const void *key, bool more)
{
    if (bytes->len == 0 && key == NULL) return;
    p->piece(p, &(struct snap_piece){.bytes = *bytes, .key = key, .more = more});
    buf_init(bytes, MEM_EXEC);
}

static void give_gathered(struct snap_pieces *p)
{
    give(p, &p->bytes, NULL, false);
    p->db = -1;
}

/* ---- large ones */

static void drop_held(struct snap_held *h)
{
    struct snap_held **link = &h->p->held;
    while (*link != h)
        link = &(*link)->next;
    *link = h->next;
    buf_free(&h->bytes);
    snap_free_copy(h->p->shard->ks, h->copy);
    mem_free(MEM_EXEC, h, sizeof *h);
}

/* False: all of it is given. */
static bool take_piece(struct snap_held *h)
{
    int32_t db = -1;
    bool more = h->walks ? value_walk_step(&h->walk, WALK_BUCKETS)
                         : h->p->out->piece(h->p->out, &h->bytes, &db, &h->key);
    if (h->walks && h->walk.quiet) return more;
    if (!more || h->bytes.len >= PIECE_BYTES) give(h->p, &h->bytes, h, more);
    return more;
}

static void on_changes(struct db_held *held)
{
    struct snap_held *h = (struct snap_held *)held;
    h->detached = true;
    if (h->walks) return;
    h->copy = snap_copy_list(h->p->shard->ks, held->record, &h->key.at.rdb.at.list);
    if (h->copy != NULL) {
        h->key.record = held->record = h->copy;
        return;
    }
    while (take_piece(h))
        continue;
    drop_held(h);
}

/* Behind those that are held already: who writes the file waits for the one that began first. */
static struct snap_held *hold(struct snap_pieces *p, const struct record *r)
{
    struct snap_held *h = mem_alloc(MEM_EXEC, sizeof *h), **link = &p->held;
    h->held = (struct db_held){.record = r, .changes = on_changes};
    h->next = NULL;
    h->p = p;
    h->walks = h->detached = false;
    h->copy = NULL;
    while (*link != NULL)
        link = &(*link)->next;
    *link = h;
    db_walk_hold(p->shard->ks, &h->held);
    return h;
}

static void on_elements(struct value_walk *w, void *const *nodes, uint32_t count)
{
    struct snap_held *h = container_of(w, struct snap_held, walk);
    h->p->out->elements(&h->bytes, w, nodes, count);
}

static void walk(struct snap_pieces *p, uint8_t db, const struct record *r)
{
    struct snap_held *h = hold(p, r);
    h->walks = true;
    buf_init(&h->bytes, MEM_EXEC);
    p->out->begin(p->out, &h->bytes, r, db);
    h->walk.see = on_elements;
    value_walk_begin(&h->walk, r);
}

static void give_up_held(struct snap_pieces *p)
{
    for (struct snap_held *h = p->held, *next; h != NULL; h = next) {
        next = h->next;
        h->detached = true;
        if (h->walks)
            h->walk.quiet = true; /* its marks must be set to the end */
        else
            drop_held(h);
    }
}

/* ---- all */

static void save_key(void *ctx, uint8_t db, uint16_t slot, const struct record *r)
{
    struct snap_pieces *p = ctx;
    struct snap_key k; /* not zeroed as a whole: its iterators are large */
    struct buf large;
    stat_bump(&p->keys, 1);
    if (record_expired(r, p->now_ms) || (p->out->wants != NULL && !p->out->wants(db, r))) return;
    if (unlikely(record_is_full(r)) && value_walk_fits(r)) {
        walk(p, db, r);
        return;
    }
    k.record = r;
    k.db = db;
    k.slot = slot;
    k.at.rdb.begun = false;
    size_t before = p->bytes.len;
    int32_t db_before = p->db;
    if (p->out->piece(p->out, &p->bytes, &p->db, &k)) {
        /* Its begin goes into bytes of its own, which name the database. */
        buf_init(&large, MEM_EXEC);
        p->bytes.len = before;
        p->db = db_before;
        db_before = -1;
        k.at.rdb.begun = false;
        bool more = p->out->piece(p->out, &large, &db_before, &k);
        assert(more);
        struct snap_held *h = hold(p, r);
        h->key = k;
        h->bytes = large;
    }
    if (p->bytes.len >= PIECE_BYTES) give_gathered(p);
}

/* True: more to do. */
static bool save_some(struct snap_pieces *p)
{
    struct snap_held *h = p->held;
    if (h == NULL && engines_save(p->shard, p->out->engine_unit, &p->bytes)) {
        if (p->bytes.len >= PIECE_BYTES) give_gathered(p);
        return true;
    }
    if (h == NULL) return db_walk_step(p->shard->ks, STEP_BUCKETS) || p->held != NULL;
    if (take_piece(h)) return true;
    if (!h->detached) db_walk_let_go(p->shard->ks, &h->held);
    drop_held(h);
    return true;
}

/* The bytes of a large value are waited for by themselves: nothing else is written before it is whole. */
static bool is_ahead(const struct snap_pieces *p)
{
    const _Atomic uint64_t *waiting = p->held != NULL ? &p->held_waiting : p->waiting;
    return atomic_load_explicit(waiting, memory_order_relaxed) >= AHEAD_BYTES;
}

static bool run(struct task *t, uint32_t budget_us)
{
    struct snap_pieces *p = container_of(t, struct snap_pieces, task);
    const struct clock *clock = p->shard->reactor.clock;
    uint64_t until_ns = clock_mono_ns(clock) + (uint64_t)budget_us * 1000;
    bool stops = atomic_load_explicit(p->stops, memory_order_relaxed);
    if (stops) {
        db_walk_give_up(p->shard->ks);
        give_up_held(p);
        engines_freeze(p->shard, false);
    }
    bool more = true;
    do
        more = save_some(p);
    while (more && clock_mono_ns(clock) < until_ns);
    if (!more) {
        give_gathered(p);
        p->out = NULL;
        p->over(p);
        return false;
    }
    if (stops || !is_ahead(p)) return true;
    reactor_arm(&p->shard->reactor, &p->tick, TICK_MS);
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
    struct shard *s = p->shard;
    uint64_t keys = 0;
    assert(p->out == NULL);
    for (uint32_t db = 0; db < s->databases; db++)
        keys += db_count(s->ks, (uint8_t)db);
    stat_set(&p->keys, 0);
    stat_set(&p->keys_total, keys);
    p->out = out;
    p->db = -1;
    buf_init(&p->bytes, MEM_EXEC);
    atomic_store(&p->held_waiting, 0);
    p->now_ms = now_ms;
    engines_freeze(s, out->engine_unit != NULL);
    db_walk_begin(s->ks, save_key, p);
    task_wake(&s->reactor.tasks, &p->task);
}
