/* Moves the blocks of a graph off pages that are mostly empty (shard/base/compact.h). It changes them in
 * place, so nothing else may use the version. */
#include "engines/graph/store/store_priv.h"

enum stage { NODES, EDGES, INDEXES, LABELS };

/* Returns true if the slot's tree has more blocks. */
static bool compact_slot(union gslot *slot, enum stage stage, uint64_t *path)
{
    if (stage == INDEXES) return gtree_compact(&slot->index.entries, path);
    struct grecord *r = graph__slot_record(slot, stage == EDGES);
    if (r != NULL && *path == 0) r = gblock_move(&r->head, grecord_bytes(r));
    if (stage == EDGES) {
        slot->edge.record = (uintptr_t)r & (UINT64_MAX >> 16);
        *path = 0;
        return false;
    }
    slot->node.record = r;
    return gtree_compact(&slot->node.hops, path);
}

bool graph__compact(struct gversion *v, uint64_t at[static 2])
{
    enum stage stage = (enum stage)(at[0] >> 32);
    if (stage == LABELS) return gtree_compact(&v->labelled, &at[1]);
    struct gslots *slots = stage == INDEXES ? &v->indexes : &v->entities[stage == EDGES];
    uint32_t from = (uint32_t)at[0], id = gslots_next_used(slots, from);
    if (id == GSLOTS_END) {
        at[0] = (uint64_t)(stage + 1) << 32;
        at[1] = 0;
        return true;
    }
    if (from % GSLOTS_LEAF == 0 || id / GSLOTS_LEAF != from / GSLOTS_LEAF)
        gslots_compact(slots, id);
    bool more = compact_slot((union gslot *)(uintptr_t)graph__slot(slots, id), stage, &at[1]);
    at[0] = (uint64_t)stage << 32 | (more ? id : id + 1);
    return true;
}
