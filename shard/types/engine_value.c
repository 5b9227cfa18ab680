/* Implements engines' values as one more full encoding (types_priv.h), and the walk over a frozen
 * value (value_walk.h). */
#include "shard/types/engine_value.h"

#include "shard/base/memory/veto.h"
#include "shard/types/types_priv.h"
#include "shard/types/value_walk.h"

#define SAVES_PER_STEP 64u

static const struct engine_type *types[ENGINE_TYPE_LAST + 1];
_Thread_local int64_t engine_effect_bytes_max = INT64_MAX;

void engine_type_register(const struct engine_type *type)
{
    assert(type->id >= ENGINE_TYPE_FIRST);
    assert(type->id <= ENGINE_TYPE_LAST && type->id != VALUE_NONE);
    assert(types[type->id] == NULL || types[type->id] == type);
    assert(strlen(type->dump_name) == 9);
    types[type->id] = type;
}

const struct engine_type *engine_type_by_id(uint32_t id)
{
    return id < COUNT_OF(types) ? types[id] : NULL;
}

/* ---- Creating and changing a value */

/* Slot counters and eviction measure a value by the change in the thread's data bytes. This retags
 * memory so that the change agrees with value_bytes(). */
void engine_value_recount(struct engine_value *v, int64_t data_before)
{
    int64_t bytes = (int64_t)v->type->bytes(v);
    int64_t missing = bytes - v->counted - (mem_thread_data_bytes() - data_before);
    mem_retag(MEM_ENGINE, MEM_DATA, missing);
    v->retagged += missing;
    v->counted = bytes;
}

static struct engine_value *create(const struct engine_type *type)
{
    int64_t before = mem_thread_data_bytes();
    struct engine_value *v = type->create();
    *v = (struct engine_value){.type = type};
    engine_value_recount(v, before);
    return v;
}

struct record *engine_record_try_new(const struct engine_type *type, struct bytes key,
                                     int64_t expire_ms)
{
    struct record *r =
        record_try_new(key, (enum value_type)type->id, ENC_ENGINE, 0, true, expire_ms);
    if (r != NULL) record_out(r)->ptr = create(type);
    return r;
}

enum rc engine_value_apply(struct engine_value *v, struct bytes effect)
{
    int64_t before = mem_thread_data_bytes();
    enum rc rc = v->type->apply(v, effect);
    engine_value_recount(v, before);
    return rc;
}

struct engine_activity *engine_value_activity(struct engine_value *v)
{
    if (v->activity != NULL) return v->activity;
    v->activity = mem_alloc(MEM_EXEC, sizeof *v->activity);
    *v->activity = (struct engine_activity){.value = v};
    return v->activity;
}

struct value_walk *engine_value_walk(const struct engine_value *v)
{
    return v->activity != NULL ? v->activity->walk : NULL;
}

void engine_value_rest(struct engine_value *v)
{
    struct engine_activity *a = v->activity;
    if (a == NULL || a->walk != NULL || a->queue.next != NULL || a->frozen != NULL) return;
    mem_free(MEM_EXEC, a, sizeof *a);
    v->activity = NULL;
}

void engine_value_dequeue(struct engine_value *v)
{
    struct engine_activity *a = v->activity;
    if (a == NULL || a->queue.next == NULL) return;
    a->queue.next->prev = a->queue.prev;
    a->queue.prev->next = a->queue.next;
    a->queue = (struct engine_link){.next = NULL};
    engine_value_rest(v);
}

/* ---- Saving a value. */

#define USUAL_SAVE_BYTES (1u << 20)

/* Even an empty piece needs an address. A buffer that grew to a whole value would exist twice meanwhile. */
static size_t first_piece_bytes(const struct engine_value *v)
{
    return v->type->saves_one_piece ? v->type->saved_bytes(v) : 1;
}

/* Frees `piece`. */
static bool save_through(struct buf piece, struct engine_value *v,
                         bool (*each)(void *ctx, struct bytes effect), void *ctx)
{
    struct engine_cursor cursor = {.frozen = false};
    bool more = true, ok = true;
    while (more && ok) {
        more = v->type->save(v, &cursor, &piece);
        if (more && piece.len < ENGINE_PIECE_BYTES) continue;
        ok = each(ctx, buf_bytes(&piece));
        piece.len = 0;
    }
    buf_free(&piece);
    return ok;
}

bool engine_value_save(struct engine_value *v, bool (*each)(void *ctx, struct bytes effect),
                       void *ctx)
{
    struct buf piece = {.tag = MEM_EXEC};
    (void)buf_room(&piece, first_piece_bytes(v));
    return save_through(piece, v, each, ctx);
}

bool engine_value_can_save(const struct engine_value *v, size_t more)
{
    size_t longest = v->type->longest_save != NULL ? v->type->longest_save(v) : 0;
    return longest + more <= USUAL_SAVE_BYTES ||
           veto_would_grant(MEM_ENGINE, mem_good_size(ENGINE_PIECE_BYTES + longest) + more);
}

size_t engine_value_saved_bytes(const struct engine_value *v, size_t overhead)
{
    size_t bytes = v->type->saved_bytes(v);
    return bytes + (bytes / ENGINE_PIECE_BYTES + 1) * overhead;
}

void engine_value_save_early(struct engine_value *v, struct bytes effect)
{
    void *node = &effect;
    struct value_walk *w = v->activity->walk;
    if (!w->quiet) w->see(w, &node, 1);
}

void engine_walk_begin(struct value_walk *w, struct engine_value *v)
{
    w->engine = v;
    w->cursor = (struct engine_cursor){.frozen = true};
    engine_value_activity(v)->walk = w;
    v->type->freeze(v, true);
}

bool engine_walk_step(struct value_walk *w)
{
    struct engine_value *v = w->engine;
    struct buf piece;
    bool more = !w->quiet;
    buf_init(&piece, MEM_EXEC);
    for (uint32_t i = 0; more && i < SAVES_PER_STEP && piece.len < ENGINE_PIECE_BYTES; i++)
        more = v->type->save(v, &w->cursor, &piece);
    if (piece.len > 0) engine_value_save_early(v, buf_bytes(&piece));
    buf_free(&piece);
    if (more) return true;
    if (!w->quiet) w->see(w, NULL, 0);
    v->type->freeze(v, false);
    v->activity->walk = NULL;
    engine_value_rest(v);
    w->engine = NULL;
    return false;
}

/* ---- The operations that every full encoding has */

static uint64_t full_len(const void *full)
{
    const struct engine_value *v = full;
    return v->type->len(v);
}

static size_t full_bytes(const void *full)
{
    return (size_t)((const struct engine_value *)full)->counted;
}

/* The cost includes the value's size, because a value with few elements may still hold much memory,
 * such as old versions or an index that has not shrunk. */
static uint64_t full_cost(const void *full)
{
    return full_len(full) + full_bytes(full) / 4096;
}

static bool full_free_slice(void *full, uint32_t max)
{
    struct engine_value *v = full;
    engine_value_dequeue(v);
    struct value_walk *walk = engine_value_walk(v);
    if (walk != NULL && engine_walk_step(walk)) return false;
    mem_retag(MEM_DATA, MEM_ENGINE, v->retagged);
    v->retagged = 0;
    return v->type->free_slice(v, max);
}

static bool apply_to_copy(void *copy, struct bytes effect)
{
    return engine_value_apply(copy, effect) == RC_OK;
}

static void *full_try_copy(const void *full)
{
    /* Casting away const is safe, because the value is only read. */
    struct engine_value *v = (struct engine_value *)(uintptr_t)full;
    struct buf piece = {.tag = MEM_EXEC};
    if (!engine_value_can_save(v, v->type->bytes(v)) || !buf_try_room(&piece, first_piece_bytes(v)))
        return NULL;
    struct engine_value *copy = create(v->type);
    if (save_through(piece, v, apply_to_copy, copy)) return copy;
    while (!full_free_slice(copy, UINT32_MAX))
        continue;
    return NULL;
}

static bool full_check(const void *full)
{
    const struct engine_value *v = full;
    return v->type->check(v);
}

/* A value that has an engine_activity must not move, because the activity points to it. A later
 * compaction pass may move it. */
static bool full_compact(void **full, uint64_t at[static 2])
{
    struct engine_value *v = *full;
    bool may_visit = v->activity == NULL || v->type->compacts_while_active;
    bool more = v->type->compact != NULL && may_visit && v->type->compact(&v, at);
    *full = v;
    return more;
}

const struct full_ops engine_full_ops = {
    .compact = full_compact,
    .len = full_len,
    .bytes = full_bytes,
    .cost = full_cost,
    .free_slice = full_free_slice,
    .try_copy = full_try_copy,
    .check = full_check,
};
