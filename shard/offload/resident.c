/* Switches a key's value between memory and disk. Neither direction counts as a change of the key:
 * nothing is written to the WAL, and watchers are not notified. */
#include "shard/base/memory/veto.h"
#include "shard/exec/engines.h"
#include "shard/offload/tier_priv.h"
#include "shard/types/value.h"

#define FREE_AT_ONCE_MAX 64u /* A value of up to this many elements is freed at once. */

/* ---- Hints that tell other threads which keys are in memory */

static uint32_t hint_of(const struct db_key *key)
{
    return ((uint32_t)(key->hash >> 32) ^ (uint32_t)key->db << 1) | 1;
}

bool tier_seems_resident(const struct tier *t, const struct db_key *key)
{
    return atomic_load_explicit(&t->hints[key->hash % TIER_HINTS], memory_order_relaxed) ==
           hint_of(key);
}

static void set_hint(struct tier *t, const struct db_key *key, bool resident)
{
    if (t->hints == NULL || tier_seems_resident(t, key) == resident) return;
    atomic_store_explicit(&t->hints[key->hash % TIER_HINTS], resident ? hint_of(key) : 0,
                          memory_order_relaxed);
}

const struct record *tier_find_cold(struct tier *t, const struct db_key *key)
{
    const struct record *r = db_peek(t->shard->ks, key);
    if (r != NULL && record_is_cold(r))
        return record_expired(r, reactor_now_ms(&t->shard->reactor)) ? NULL : r;
    set_hint(t, key, true);
    return NULL;
}

/* ---- Making a value cold or resident */

void tier__free_value(struct tier *t, struct record *r)
{
    if (!t->keeps_up && value_free_cost(r) > FREE_AT_ONCE_MAX) {
        shard_free_record(t->shard, r);
        return;
    }
    /* If a snapshot is still reading this value, it is given the remaining elements before they are
     * freed. */
    while (!value_free_slice(r, UINT32_MAX))
        continue;
}

/* Swaps the values of two records. Both must have RECORD_OUT, and exactly one must be cold. */
static void swap_values(struct record *a, struct record *b)
{
    struct record_out out = *record_out(a);
    uint8_t kind = a->kind;
    *record_out(a) = *record_out(b);
    a->kind = b->kind;
    a->flags ^= RECORD_COLD;
    *record_out(b) = out;
    b->kind = kind;
    b->flags ^= RECORD_COLD;
}

void tier__make_cold(struct tier *t, const struct db_key *key, struct record *r,
                     struct record *stub)
{
    int64_t freed = (int64_t)value_bytes(r) - (int64_t)value_bytes(stub);
    struct engine_value *stand_in = cold_stand_in(stub);
    if (stand_in != NULL) stand_in->type->hand_over(engine_value_of(r), stand_in);
    set_hint(t, key, false);
    engines_resized(t->shard, key,
                    (int64_t)value_stored_bytes(stub) - (int64_t)value_stored_bytes(r));
    db_move_bytes(t->shard->ks, key, -freed);
    t->over_threshold -= freed;
    t->over_limit -= freed;
    stat_bump(&t->stats.cold_keys, 1);
    if (r->flags & RECORD_OUT) {
        swap_values(r, stub);
        tier__free_value(t, stub);
    } else {
        db_replace(t->shard->ks, key, stub);
        record_free(r);
    }
}

void tier__make_resident(struct tier *t, const struct db_key *key, struct record *r,
                         struct record *value)
{
    struct shard *s = t->shard;
    int64_t stored = (int64_t)value_stored_bytes(r);
    struct engine_value *stand_in = cold_stand_in(r);
    if (stand_in != NULL) stand_in->type->hand_over(stand_in, engine_value_of(value));
    swap_values(r, value);
    engines_resized(s, key, (int64_t)value_stored_bytes(r) - stored);
    record_free(value);
    db_move_bytes(s->ks, key, (int64_t)(value_bytes(r) - record_block_bytes(r)));
    db_touch_read(r, reactor_now_ms(&s->reactor), &s->rng);
    stat_bump(&t->stats.loads, 1);
}

struct record *tier__load_step(struct loader *l, int64_t *bytes)
{
    int64_t before = mem_thread_data_bytes();
    veto_begin_exemption(); /* A load cannot fail. */
    struct record *value = loader_step(l);
    veto_end_exemption();
    int64_t grown = mem_thread_data_bytes() - before;
    tier__add_transient(grown);
    *bytes += grown;
    return value;
}

/* Loads a cold value with a blocking read. It may run on another shard's thread, and while keys are
 * open for a change. */
void tier__load_now(struct db_tier *plug, const struct db_key *key, struct record *r)
{
    struct tier *t = tier__of(plug);
    struct slab *own = slab_use(t->shard->slab);
    int64_t before = mem_thread_data_bytes();
    tier__make_resident(t, key, r, tier__copy_now(plug, r));
    db_grew_beside(t->shard->ks, mem_thread_data_bytes() - before);
    (void)slab_use(own);
    t->loaded_now = true;
    tier__add_missed(t, (int64_t)value_bytes(r));
    tier__may_find(t);
}

struct record *tier__copy_now(struct db_tier *plug, const struct record *r)
{
    stat_bump(&tier__of(plug)->stats.blocking_loads, 1);
    return stub_read_now(r);
}
