#include "shard/snapshot/effects.h"

#include "shard/base/minmax.h"
#include "shard/db/cold.h"
#include "shard/exec/engines.h"
#include "shard/snapshot/claim.h"
#include "shard/snapshot/spill.h"
#include "shard/types/str.h"

/* While so many values are read in steps, further ones below SNAP_LARGE_BYTES are read at once. */
#define HELD_MAX 16u
#define WALK_BUCKETS 16u /* how many buckets of a value one step reads */
#define RECORD_BYTES (64u << 10)
/* A value with more pieces than this is read in several steps instead of at once. */
#define PIECES_AT_ONCE 4u
/* Each record repeats the key. With a longer key, records are joined until they outweigh it. */
#define USUAL_KEY_BYTES 512u
#define AHEAD_BYTES_MIN (256u << 10)

static void end_claim(struct snap_effects *c)
{
    snap_claim_end(&c->claim_bytes, c->burst_bytes >= SNAP_LARGE_BYTES);
}

static void on_rested(struct timer *t)
{
    (void)t;
}

static bool claim_or_rest(struct snap_effects *c, size_t element_bytes)
{
    if (snap_claim(&c->claim_bytes, element_bytes)) return true;
    reactor_arm(&c->shard->reactor, &c->rest, 1);
    return false;
}

static bool has_room(struct snap_held *h)
{
    struct snap_effects *c = container_of(h->owner, struct snap_effects, walk);
    if (h->walks && h->walk.quiet) return true;
    return c->burst_bytes < SNAP_LARGE_BYTES && c->spill == NULL &&
           claim_or_rest(c, h->value_bytes);
}

/* The receiver slows the steps down, but not the commands that make the walk save values early. */
static void pass_on(struct shard_tap *t, const struct journal_head *head, bool joined,
                    const struct bytes *args, uint32_t argc)
{
    struct snap_effects *c = container_of(t, struct snap_effects, in);
    size_t bytes = argc;
    for (uint32_t i = 0; i < argc; i++)
        bytes += args[i].len;
    if (c->spill == NULL && (spill_is_due(c->burst_bytes) || !snap_claim(&c->claim_bytes, bytes)))
        c->spill = spill_new();
    if (unlikely(c->spill != NULL)) {
        spill_add(c->spill, head, args, argc);
        return;
    }
    c->burst_bytes += bytes;
    c->out.record(&c->out, head, joined, args, argc);
}

/* ---- keys */

static void save_record(const struct snap_held *h, enum opcode op, const struct bytes *args,
                        uint32_t argc)
{
    const struct journal_head head = {.opcode = op, .slot = h->slot, .db = h->db};
    struct shard_tap *out = &container_of(h->owner, struct snap_effects, walk)->in;
    out->record(out, &head, false, args, argc);
}

static enum opcode opcode_of(const struct value_walk *w)
{
    static const enum opcode ops[] = {
        [VALUE_SET] = OP_SADD, [VALUE_HASH] = OP_HSET, [VALUE_ZSET] = OP_ZADD};
    return value_walk_is_engine(w) ? OP_EFFECT : ops[w->type];
}

static void save_effect(const struct snap_held *h, struct bytes effect)
{
    uint8_t type = (uint8_t)h->walk.type;
    save_record(h, OP_EFFECT, (struct bytes[]){buf_bytes(&h->bytes), bytes_view(&type, 1), effect},
                3);
}

/* h->joined has an engine's effects, or else arguments that each follow their length. */
static void save_joined(struct snap_held *h)
{
    struct buf args = {.tag = MEM_JOURNAL};
    struct bytes arg = buf_bytes(&h->bytes);
    if (h->joined.len == 0) return;
    if (value_walk_is_engine(&h->walk)) {
        save_effect(h, buf_bytes(&h->joined));
    } else {
        buf_add(&args, &arg, sizeof arg);
        for (size_t at = 0; at < h->joined.len; at += sizeof arg.len + arg.len) {
            memcpy(&arg.len, h->joined.data + at, sizeof arg.len);
            arg.data = h->joined.data + at + sizeof arg.len;
            buf_add(&args, &arg, sizeof arg);
        }
        save_record(h, opcode_of(&h->walk), (const void *)args.data,
                    (uint32_t)(args.len / sizeof arg));
    }
    buf_free(&args);
    h->joined.len = 0;
}

/* Saves the arguments after the key, or one effect, now or joined with later ones. */
static void save_part(struct snap_held *h, const struct bytes *args, uint32_t argc)
{
    bool is_effect = value_walk_is_engine(&h->walk);
    size_t bytes = 0;
    for (uint32_t i = 1; i < argc; i++)
        bytes += sizeof args[i].len + args[i].len;
    if (h->bytes.len <= USUAL_KEY_BYTES || bytes >= h->bytes.len ||
        !buf_try_room(&h->joined, bytes)) {
        save_joined(h);
        is_effect ? save_effect(h, args[1]) : save_record(h, opcode_of(&h->walk), args, argc);
        return;
    }
    for (uint32_t i = 1; i < argc; i++) {
        if (!is_effect) buf_add(&h->joined, &args[i].len, sizeof args[i].len);
        buf_add_bytes(&h->joined, args[i]);
    }
    if (h->joined.len >= 2 * h->bytes.len) save_joined(h);
}

/* Turns the visited elements of a large value into effects, in the same form as
 * exec_log_piece(). */
static void on_elements(struct value_walk *w, void *const *nodes, uint32_t count)
{
    struct snap_held *h = container_of(w, struct snap_held, walk);
    char scores[VALUE_WALK_NODES][NUM_DOUBLE_TEXT_MAX];
    struct bytes args[1 + 2 * VALUE_WALK_NODES] = {buf_bytes(&h->bytes)};
    uint32_t argc = 1;
    size_t bytes = 0;
    for (uint32_t i = 0; i < count; i++) {
        struct value_element e = value_walk_element(w, nodes[i]);
        if (w->type == VALUE_ZSET)
            args[argc++] = bytes_view(scores[i], num_format_double(scores[i], e.score));
        args[argc++] = e.name;
        if (w->type == VALUE_HASH) args[argc++] = e.value;
        bytes += e.name.len + e.value.len;
        if (bytes < RECORD_BYTES && i + 1 < count) continue;
        save_part(h, args, argc);
        argc = 1;
        bytes = 0;
    }
}

static void on_effects(struct value_walk *w, void *const *nodes, uint32_t count)
{
    struct snap_held *h = container_of(w, struct snap_held, walk);
    for (uint32_t i = 0; i < count; i++)
        save_part(h, (struct bytes[]){buf_bytes(&h->bytes), value_walk_element(w, nodes[i]).name},
                  2);
}

static bool save_walked(struct snap_held *h, uint32_t buckets)
{
    char when[NUM_I64_TEXT_MAX];
    if (value_walk_step(&h->walk, buckets)) return true;
    if (!h->walk.quiet) save_joined(h);
    if (h->is_blessed && !h->walk.quiet)
        save_record(h, OP_BLESS, (struct bytes[]){buf_bytes(&h->bytes), BYTES_LIT("SET")}, 2);
    if (h->expire_ms < 0 || h->walk.quiet) return false;
    const struct bytes args[] = {buf_bytes(&h->bytes),
                                 bytes_view(when, num_format_i64(when, h->expire_ms))};
    save_record(h, OP_PEXPIREAT, args, 2);
    return false;
}

static bool save_piece(struct snap_held *h)
{
    struct snap_effects *c = container_of(h->owner, struct snap_effects, walk);
    if (h->walks) return save_walked(h, WALK_BUCKETS);
    return shard_save_piece(c->shard, &c->in, h->db, h->slot, h->held.record, &h->pieces);
}

static struct snap_held *hold(struct snap_effects *c, uint8_t db, uint16_t slot,
                              const struct record *r)
{
    struct snap_held *h = snap_hold(&c->walk, r);
    h->slot = slot;
    h->db = db;
    return h;
}

static void save_value(struct snap_effects *c, uint8_t db, uint16_t slot, const struct record *r)
{
    if (unlikely(record_is_full(r)) && value_walk_fits(r)) {
        struct snap_held *h = hold(c, db, slot, r);
        h->expire_ms = record_expire_ms(r);
        h->is_blessed = r->flags & RECORD_BLESSED;
        buf_add_bytes(&h->bytes, record_key(r));
        snap_hold_elements(h, record_is_engine(r) ? on_effects : on_elements);
        return;
    }
    struct value_pieces at; /* The struct is not zeroed, because its iterators are large. */
    at.begun = at.in_times = false;
    at.at.list.index = 0;
    bool is_large = value_bytes(r) >= SNAP_LARGE_BYTES; /* Even its first piece may need a claim. */
    for (uint32_t i = 0; !is_large && (i < PIECES_AT_ONCE || c->walk.held_count >= HELD_MAX); i++)
        if (!shard_save_piece(c->shard, &c->in, db, slot, r, &at)) return;
    struct snap_held *h = hold(c, db, slot, r);
    h->pieces = at;
    h->list_at = &h->pieces.at.list;
}

/* Saves a key even if it has expired, because a command that runs with an earlier clock than the
 * snapshot's may still have seen it. */
static void save_key(void *ctx, uint8_t db, uint16_t slot, const struct record *r)
{
    struct snap_effects *c = ctx;
    char digits[NUM_I64_TEXT_MAX];
    if (c->slots != NULL && !(c->slots[slot / 64] >> slot % 64 & 1)) return;
    stat_bump(&c->keys, 1);
    if (record_type(r) != VALUE_STRING || (r->flags & (RECORD_EXPIRES | RECORD_BLESSED)) ||
        str_len(r) > RECORD_BYTES) {
        save_value(c, db, slot, r);
        return;
    }
    /* The fast path for the most common key, a small string: one SET, without the state for saving
     * in pieces. */
    const struct journal_head head = {.opcode = OP_SET, .slot = slot, .db = db};
    c->in.record(&c->in, &head, false, (struct bytes[]){record_key(r), str_view(r, digits)}, 2);
}

/* ---- steps */

static void save_engine_record(void *tap, uint8_t engine, const struct engine_record *u)
{
    struct shard_tap *out = tap;
    const struct journal_head head = {
        .opcode = u->kind, .slot = u->slot, .db = u->db, .engine = engine};
    out->record(out, &head, false, u->args, u->argc);
}

/* All shards save their definitions at once. */
static void save_definition(void *effects, uint8_t engine, const struct engine_record *u)
{
    struct snap_effects *c = effects;
    if (c->spill == NULL && spill_is_due(c->burst_bytes * c->shard->count)) c->spill = spill_new();
    save_engine_record(&c->in, engine, u);
}

void snap_effects_restate(struct snap_effects *c)
{
    engines_restate(c->shard, save_definition, c);
}

uint64_t snap_effects_ahead_bytes(const struct snap_effects *c, uint64_t most)
{
    if (timer_armed(&c->rest)) return 0;
    int64_t part = headroom_lately() / 4 / c->shard->count;
    return min_u64(most, (uint64_t)max_i64(part, AHEAD_BYTES_MIN));
}

static void drop_spill(struct snap_effects *c)
{
    if (c->spill != NULL) spill_free(c->spill);
    c->spill = NULL;
}

static void move_spilled(struct snap_effects *c)
{
    if (!claim_or_rest(c, spill_next_bytes(c->spill))) return;
    c->burst_bytes = spill_next_bytes(c->spill);
    enum rc rc = spill_move(c->spill, &c->out);
    if (rc == RC_OK)
        drop_spill(c);
    else if (rc != RC_AGAIN)
        c->rc = rc;
}

/* The walk pauses while spilled effects wait. A claim that was used lasts until the next step, when the
 * receiver has taken the element. */
bool snap_effects_step(struct snap_effects *c, uint32_t budget_us)
{
    timer_cancel(c->shard->reactor.timers, &c->rest);
    end_claim(c);
    c->burst_bytes = 0;
    bool more = true;
    if (c->spill != NULL)
        move_spilled(c);
    else
        more = snap_walk_step(&c->walk, budget_us);
    if (c->burst_bytes < SNAP_LARGE_BYTES) end_claim(c);
    return more || c->spill != NULL || c->claim_bytes > 0;
}

void snap_effects_give_up(struct snap_effects *c)
{
    snap_walk_give_up(&c->walk);
    drop_spill(c);
    end_claim(c);
}

void snap_effects_begin(struct snap_effects *c)
{
    assert(c->spill == NULL && c->claim_bytes == 0);
    c->rest.fire = on_rested;
    c->in.record = pass_on;
    c->burst_bytes = 0;
    c->rc = RC_OK;
    c->walk = (struct snap_walk){.shard = c->shard,
                                 .piece = save_piece,
                                 .has_room = has_room,
                                 .engine_record = c->with_engines ? save_engine_record : NULL,
                                 .engine_to = &c->in};
    stat_set(&c->keys, 0);
    stat_set(&c->keys_total, snap_walk_begin(&c->walk, save_key, c));
    db_walk_only(c->shard->ks, c->slots);
}
