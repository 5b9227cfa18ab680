/* A value of more than a few units is held (db_walk_hold) and goes on in later slices. When a command is about to change it
 * a list is copied, the rest of a string or a stream is written at once; a set, a hash or a sorted set is walked
 * (types/value_walk.h), so only what changes is. */
#include "shard/snapshot/effects.h"

#include "shard/db/cold.h"
#include "shard/exec/engines.h"
#include "shard/exec/log_value.h"
#include "shard/snapshot/list_copy.h"
#include "shard/types/str.h"
#include "shard/types/value_walk.h"

#define HELD_MAX 16u     /* big values read at a time; more are read at once */
#define STEP_BUCKETS 8u  /* between two looks at the clock */
#define WALK_BUCKETS 16u /* of a value */
#define UNIT_BYTES (64u << 10)
#define PIECES_AT_ONCE 4u /* of a value, before it is held */

struct snap_held {
    struct db_held held; /* first */
    struct snap_held *next;
    struct snap_effects *c;
    uint16_t slot;
    uint8_t db;
    bool walks;          /* the record is not needed: `walk`, `key` and `expire_ms` are all */
    bool detached;       /* a command has it */
    struct record *copy; /* of a list, from then on */
    union {
        struct value_pieces pieces;
        struct value_walk walk;
    };
    int64_t expire_ms;
    struct buf key;
};

/* ---- keys */

static void save_unit(const struct snap_held *h, enum opcode op, const struct bytes *args,
                      uint32_t argc)
{
    const struct journal_head head = {.opcode = op, .slot = h->slot, .db = h->db};
    h->c->out.unit(&h->c->out, &head, false, args, argc);
}

/* As exec_log_piece() has them. */
static void on_elements(struct value_walk *w, void *const *nodes, uint32_t count)
{
    static const enum opcode ops[] = {
        [VALUE_SET] = OP_SADD, [VALUE_HASH] = OP_HSET, [VALUE_ZSET] = OP_ZADD};
    const struct snap_held *h = container_of(w, struct snap_held, walk);
    char scores[VALUE_WALK_NODES][NUM_DOUBLE_TEXT_MAX];
    struct bytes args[1 + 2 * VALUE_WALK_NODES] = {buf_bytes(&h->key)};
    uint32_t argc = 1;
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct value_element e = value_walk_element(w, nodes[i]);
        if (w->type == VALUE_ZSET)
            args[argc++] = bytes_view(scores[i], num_format_double(scores[i], e.score));
        args[argc++] = e.name;
        if (w->type == VALUE_HASH) args[argc++] = e.value;
        bytes += e.name.len + e.value.len;
        if (bytes < UNIT_BYTES && i + 1 < count) continue;
        save_unit(h, ops[w->type], args, argc);
        argc = 1;
        bytes = 0;
    }
}

static void on_effects(struct value_walk *w, void *const *nodes, uint32_t count)
{
    const struct snap_held *h = container_of(w, struct snap_held, walk);
    uint8_t type = (uint8_t)w->type;
    for (uint32_t i = 0; i < count; i++) {
        const struct bytes args[] = {buf_bytes(&h->key), bytes_view(&type, 1),
                                     value_walk_element(w, nodes[i]).name};
        save_unit(h, OP_EFFECT, args, COUNT_OF(args));
    }
}

static bool save_walked(struct snap_held *h, uint32_t buckets)
{
    char when[NUM_I64_TEXT_MAX];
    if (value_walk_step(&h->walk, buckets)) return true;
    if (h->expire_ms < 0 || h->walk.quiet) return false;
    const struct bytes args[] = {buf_bytes(&h->key),
                                 bytes_view(when, num_format_i64(when, h->expire_ms))};
    save_unit(h, OP_PEXPIREAT, args, 2);
    return false;
}

static bool save_piece(struct snap_held *h)
{
    struct snap_effects *c = h->c;
    if (h->walks) return save_walked(h, WALK_BUCKETS);
    return shard_save_piece(c->shard, &c->out, h->db, h->slot, h->held.record, &h->pieces);
}

static void drop_held(struct snap_held *h)
{
    struct snap_held **link = &h->c->held;
    while (*link != h)
        link = &(*link)->next;
    *link = h->next;
    h->c->held_count--;
    if (h->walks) buf_free(&h->key);
    snap_free_copy(h->c->shard->ks, h->copy);
    mem_free(MEM_JOURNAL, h, sizeof *h);
}

static void on_changes(struct db_held *held)
{
    struct snap_held *h = (struct snap_held *)held;
    h->detached = true;
    if (h->walks) return;
    h->copy = snap_copy_list(h->c->shard->ks, held->record, &h->pieces.at.list);
    if (h->copy != NULL) {
        held->record = h->copy;
        return;
    }
    while (save_piece(h))
        continue;
    drop_held(h);
}

static void hold(const struct snap_held *begun)
{
    struct snap_effects *c = begun->c;
    struct snap_held *h = mem_alloc(MEM_JOURNAL, sizeof *h);
    *h = *begun;
    h->next = c->held;
    c->held = h;
    c->held_count++;
    db_walk_hold(c->shard->ks, &h->held);
}

static void walk(struct snap_effects *c, uint8_t db, uint16_t slot, const struct record *r)
{
    struct bytes key = record_key(r);
    struct snap_held *h = mem_alloc(MEM_JOURNAL, sizeof *h);
    h->held = (struct db_held){.record = r, .changes = on_changes};
    h->c = c;
    h->slot = slot;
    h->db = db;
    h->walks = true;
    h->detached = false;
    h->copy = NULL;
    h->expire_ms = record_expire_ms(r);
    buf_init(&h->key, MEM_JOURNAL);
    buf_add_bytes(&h->key, key);
    h->walk.see = record_is_engine(r) ? on_effects : on_elements;
    value_walk_begin(&h->walk, r);
    h->next = c->held;
    c->held = h;
    c->held_count++;
    db_walk_hold(c->shard->ks, &h->held);
}

static void save_value(struct snap_effects *c, uint8_t db, uint16_t slot, const struct record *r)
{
    struct snap_held h; /* not zeroed as a whole: its iterators are large */
    if (unlikely(record_is_full(r)) && value_walk_fits(r)) {
        walk(c, db, slot, r);
        return;
    }
    h.held = (struct db_held){.record = r, .changes = on_changes};
    h.c = c;
    h.pieces.begun = h.pieces.in_times = false;
    h.slot = slot;
    h.db = db;
    h.walks = h.detached = false;
    h.copy = NULL;
    for (uint32_t i = 0; i < PIECES_AT_ONCE || c->held_count == HELD_MAX; i++)
        if (!save_piece(&h)) return;
    hold(&h);
}

/* Expired keys, too: what runs at an earlier time than the snapshot's may still have seen them. */
static void save_key(void *ctx, uint8_t db, uint16_t slot, const struct record *r)
{
    struct snap_effects *c = ctx;
    char digits[NUM_I64_TEXT_MAX];
    if (c->slots != NULL && !(c->slots[slot / 64] >> slot % 64 & 1)) return;
    stat_bump(&c->keys, 1);
    if (record_type(r) != VALUE_STRING || record_expire_ms(r) >= 0 || str_len(r) > UNIT_BYTES) {
        save_value(c, db, slot, r);
        return;
    }
    /* The commonest key needs none of the state for pieces. */
    const struct journal_head head = {.opcode = OP_SET, .slot = slot, .db = db};
    c->out.unit(&c->out, &head, false, (struct bytes[]){record_key(r), str_view(r, digits)}, 2);
}

/* ---- steps */

static void save_engine_unit(void *tap, uint8_t engine, const struct engine_unit *u)
{
    struct shard_tap *out = tap;
    const struct journal_head head = {
        .opcode = u->kind, .slot = u->slot, .db = u->db, .engine = engine};
    out->unit(out, &head, false, u->args, u->argc);
}

/* What is held first: it is memory of others, and they may be waiting for it. True: more to do. */
static bool save_some(struct snap_effects *c)
{
    struct snap_held *h = c->held;
    if (c->with_engines && engines_save(c->shard, save_engine_unit, &c->out)) return true;
    if (h == NULL) return db_walk_step(c->shard->ks, STEP_BUCKETS) || c->held != NULL;
    if (save_piece(h)) return true;
    if (!h->detached) db_walk_let_go(c->shard->ks, &h->held);
    drop_held(h);
    return true;
}

void snap_effects_give_up(struct snap_effects *c)
{
    if (c->with_engines) engines_freeze(c->shard, false);
    db_walk_give_up(c->shard->ks);
    for (struct snap_held *h = c->held, *next; h != NULL; h = next) {
        next = h->next;
        h->detached = true;
        if (h->walks)
            h->walk.quiet = true; /* its marks must be set to the end */
        else
            drop_held(h);
    }
}

bool snap_effects_step(struct snap_effects *c, uint32_t budget_us)
{
    const struct clock *clock = c->shard->reactor.clock;
    uint64_t until_ns = clock_mono_ns(clock) + (uint64_t)budget_us * 1000;
    bool more = true;
    do
        more = save_some(c);
    while (more && clock_mono_ns(clock) < until_ns);
    return more;
}

void snap_effects_begin(struct snap_effects *c)
{
    struct shard *s = c->shard;
    uint64_t keys = 0;
    for (uint32_t db = 0; db < s->databases; db++)
        keys += db_count(s->ks, (uint8_t)db);
    stat_set(&c->keys, 0);
    stat_set(&c->keys_total, keys);
    if (c->with_engines) engines_freeze(s, true);
    db_walk_begin(s->ks, save_key, c);
    db_walk_only(s->ks, c->slots);
}
