#include "engines/sketch/edit.h"

#include "engines/workspace/workspace.h"
#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/cmd/store.h"
#include "shard/exec/foreign.h"
#include "shard/exec/meter.h"
#include "shard/exec/shard.h"

#define OP_BYTES_MORE 32u /* Extra bytes for each operation: its header and its numeric fields. */
/* The step allowance for each item. It is large enough that sketches with typical parameters accept
 * any number of items. */
#define ITEM_STEPS 1024u
/* Hashing is free for this many rows, and for items of up to this many bytes. */
#define FREE_ROWS 32u
#define FREE_BYTES 32u
#define HASHED_PER_STEP 4u
#define SMALL_BYTES (64u << 10)

const char *sketch_error(enum rc rc)
{
    if (rc == RC_AGAIN) return ERR_STEPS;
    if (rc == RC_NOMEM)
        return "OOM there is no room for a filter or sketch of this size: ask for less, or raise "
               "maxmemory or the workspace's quota";
    return rc == RC_TOOBIG
               ? "ERR a filter or sketch may have 1024 parts of 16 GiB each: ask for less, "
                 "or spread the items over several keys"
               : "ERR received bad data";
}

void sketch_reply_field(struct exec *x, const char *name, uint64_t value)
{
    reply_status(x->reply, name);
    reply_i64(x->reply, (int64_t)value);
}

bool sketch_afford(struct exec *x, uint64_t items, uint64_t steps_each)
{
    return steps_each <= ITEM_STEPS || exec_spend(x, items * (steps_each - ITEM_STEPS)) ||
           exec_refuse(x, ERR_STEPS);
}

bool sketch_afford_hashes(struct exec *x, uint64_t rows)
{
    uint64_t bytes = 0;
    if (rows <= FREE_ROWS) return true;
    for (uint32_t i = 2; i < x->argc; i++)
        bytes += x->argv[i].len > FREE_BYTES ? x->argv[i].len : 0;
    return exec_spend(x, (rows - FREE_ROWS) * bytes / HASHED_PER_STEP) || exec_refuse(x, ERR_STEPS);
}

/* ---- Reading. A sketch that has no header yet is still being loaded. */

static struct sketch *if_whole(const struct engine_value *v)
{
    return v != NULL && sketch_of(v)->has_head ? sketch_of(v) : NULL;
}

bool sketch_read(struct exec *x, struct bytes key, enum sketch_type type, struct sketch **out)
{
    struct engine_value *v;
    if (!engine_key_read(x, key, &sketch_types[type], &v)) return false;
    *out = if_whole(v);
    return true;
}

struct sketch *sketch_read_existing(struct exec *x, struct bytes key, enum sketch_type type,
                                    const char *missing)
{
    struct sketch *s = NULL;
    if (sketch_read(x, key, type, &s) && s == NULL) reply_error(x->reply, missing);
    return s;
}

struct sketch *sketch_look(struct exec *x, enum sketch_type type)
{
    const struct record *r = exec_read(x, x->argv[1]);
    return r != NULL && record_type(r) == sketch_types[type].id ? if_whole(engine_value_of(r))
                                                                : NULL;
}

/* ---- Changing a sketch. */

bool edit_has_room(struct exec *x, uint64_t bytes)
{
    if (bytes <= SMALL_BYTES) return true;
    /* A TXN runs on a private sandbox shard. Use the real shard, its `origin`. */
    const struct shard *s = x->shard->origin != NULL ? x->shard->origin : x->shard;
    uint64_t limit = atomic_load_explicit(&s->shared->maxmemory, memory_order_relaxed);
    /* Like any write, a small allocation may exceed maxmemory a little. Eviction or the refusal of
     * the next write corrects that. */
    if (limit != 0 && bytes > limit / 8 && budget_use().lasting + bytes > limit) return false;
    const struct workspace *ws = workspace_find(s, scope_of(x->argv[1]));
    int64_t quota = ws != NULL ? ws->def.quota[QUOTA_BYTES] : 0;
    if (quota == 0 || exec_is_foreign(x)) return true;
    /* The second check also counts what commands on other shards are about to add. */
    return ws->totals->bytes + (int64_t)bytes <= quota && headroom_has(bytes) &&
           (store_has_room == NULL ||
            store_has_room(s, scope_of(x->argv[1]), (int64_t)mem_good_size(bytes)));
}

bool edit_open(struct edit *e, struct exec *x, enum sketch_type type)
{
    size_t bytes = 0;
    for (uint32_t i = 1; i < x->argc; i++)
        bytes += OP_BYTES_MORE + x->argv[i].len;
    if (!exec_reserve(x, bytes) || !engine_key_open(x, x->argv[1], &sketch_types[type], &e->key))
        return false;
    e->x = x;
    e->s = if_whole(e->key.value);
    if (e->s != NULL) e->s->opened_bytes = e->s->bytes;
    /* The logged operations never exceed this size, so the buffer can be in scratch memory and is
     * never grown or freed. */
    e->effect = (struct buf){.data = arena_alloc(x->scratch, bytes), .cap = bytes};
    return true;
}

bool edit_open_existing(struct edit *e, struct exec *x, enum sketch_type type, const char *missing)
{
    return edit_open(e, x, type) && (e->s != NULL || exec_refuse(x, missing));
}

void edit_note(struct edit *e, uint8_t op, struct bytes fixed, struct bytes item)
{
    assert(e->effect.cap - e->effect.len >= OP_HEAD_BYTES + fixed.len + item.len);
    op_add(&e->effect, op, fixed, item);
}

bool edit_build(struct edit *e, uint8_t op, struct bytes payload)
{
    if (!engine_key_create(e->x, &e->key)) return false;
    enum rc rc = sketch_build(sketch_of(e->key.value), e->x, op, payload);
    if (rc != RC_OK) {
        engine_key_put_back(e->x, &e->key);
        return exec_refuse(e->x, sketch_error(rc));
    }
    e->s = sketch_of(e->key.value);
    edit_note(e, op, payload, NO_BYTES);
    return true;
}

bool edit_close(struct edit *e, const char *event)
{
    sketch__noted = NULL;
    if (e->effect.len > 0) return engine_key_commit(e->x, &e->key, buf_bytes(&e->effect), event);
    engine_key_put_back(e->x, &e->key);
    return true;
}

void edit_create(struct exec *x, enum sketch_type type, struct bytes payload, const char *exists,
                 const char *event)
{
    struct edit e;
    if (!edit_open(&e, x, type)) return;
    if (e.s != NULL)
        reply_error(x->reply, exists);
    else if (edit_build(&e, SKETCH_CREATE, payload) && edit_close(&e, event))
        reply_ok(x->reply);
}

void edit_replace(struct edit *e, struct sketch *fresh, const char *event)
{
    struct exec *x = e->x;
    struct buf effect = {.tag = MEM_EXEC};
    struct engine_cursor cursor = {.frozen = false};
    size_t bytes = e->key.type->saved_bytes(&fresh->value);
    fresh->has_head = true;
    bool ok = buf_try_room(&effect, bytes) || exec_refuse(x, sketch_error(RC_NOMEM));
    while (ok && sketch_save(&fresh->value, &cursor, &effect))
        continue;
    if (ok && exec_reserve(x, x->argv[1].len + effect.len) && engine_key_create(x, &e->key)) {
        sketch_replace(sketch_of(e->key.value), fresh);
        if (engine_key_commit(x, &e->key, buf_bytes(&effect), event)) reply_ok(x->reply);
    } else {
        sketch_free(fresh);
    }
    buf_free(&effect);
}
