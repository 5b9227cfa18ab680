/* Linked keys (links.h). For each slot, an atomic mask shared by all threads records the shards
 * whose keys have been named in that slot's values. Bits are never cleared. */
#include "shard/exec/links.h"

#include "shard/base/scope.h"
#include "shard/exec/cross.h"
#include "shard/types/engine_value.h"

atomic_bool links_cross_shards;
const bool *links_need_one_slot;
links_namer *links_companions;
_Atomic uint32_t links_shard_count;
bool (*_Atomic links_txn_has)(const struct exec *x, struct bytes key);
bool (*links_user_may_use)(struct bytes key);
bool (*links_moving_slot)(uint16_t slot);
static _Atomic uint64_t shards_by_slot[SLOT_COUNT];

void links_note(const struct exec *x, uint16_t slot, struct bytes other)
{
    uint32_t shard = slot_shard(slot_of_key(other), x->shards);
    if (shard == slot_shard(slot, x->shards)) return;
    atomic_fetch_or(&shards_by_slot[slot], UINT64_C(1) << shard);
    atomic_store(&links_cross_shards, true);
}

uint64_t links_of_keys(const struct cmd_spec *spec, const struct bytes *argv, uint32_t argc,
                       struct arena *arena)
{
    uint64_t shards = 0;
    struct bytes *names;
    uint32_t count =
        links_companions != NULL && argc > 1 ? links_companions(spec, argv[1], arena, &names) : 0;
    for (uint32_t i = 0; i < count; i++) {
        uint32_t shard = slot_shard(slot_of_key(names[i]), links_shard_count);
        if (shard != slot_shard(slot_of_key(argv[1]), links_shard_count))
            shards |= UINT64_C(1) << shard;
    }
    uint32_t *at = arena_alloc(arena, argc * sizeof *at);
    for (uint32_t n = spec_key_positions(spec, argv, argc, at); n-- > 0;)
        shards |=
            atomic_load_explicit(&shards_by_slot[slot_of_key(argv[at[n]])], memory_order_relaxed);
    return shards;
}

bool exec_in_txn(const struct exec *x)
{
    return x->shard->origin != NULL;
}

enum link_reach links_reach(const struct exec *x, struct bytes key, struct bytes other)
{
    uint16_t slot = slot_of_key(other);
    if (links_need_one_slot != NULL && *links_need_one_slot && slot != slot_of_key(key))
        return LINK_CROSSES_SLOTS;
    uint64_t held = x->cross != NULL ? x->cross->mask : UINT64_C(1) << x->shard->index;
    if (!(held >> slot_shard(slot, x->shards) & 1)) return LINK_NOT_HELD;
    return exec_in_txn(x) && !links_txn_has(x, other) ? LINK_IN_TXN : LINK_REACHED;
}

bool links_user_has(const struct exec *x, struct bytes key)
{
    return links_user_may_use == NULL || x->replay || (x->access & ACCESS_FOREIGN) ||
           links_user_may_use(key);
}

bool links_are_allowed(struct exec *x, const struct record *r, struct bytes key)
{
    if (!record_is_engine(r)) return true;
    const struct engine_value *v = engine_value_of(r);
    struct bytes name;
    for (uint32_t i = 0; v->type->link != NULL && v->type->link(v, i, &name); i++) {
        if (links_user_has(x, scope_add(scope_of(key), name, x->scratch))) continue;
        reply_error(x->reply, "NOPERM the value has a compaction rule with a key that this user "
                              "may not read and write");
        return false;
    }
    return true;
}
