/* Moves the blocks of a graph off pages that are mostly empty (shard/base/compact.h). It changes them in
 * place, so nothing else may use the version. Only the parts of entities can be replaced while it is in use. */
#include "engines/graph/store/store_priv.h"

/* NAMES and NAME_TREES have a stage for each enum graph_names. */
enum stage {
    NODES,
    EDGES,
    INDEXES,
    INDEX_SIZES,
    NAMES,
    NAME_TREES = NAMES + 3,
    LABELS = NAME_TREES + 3,
    DONE
};

static bool compact_index(union gslot *slot, uint64_t *path)
{
    struct gdefinition *d = slot->index.definition;
    if (*path == 0) slot->index.definition = gblock_move(&d->head, sizeof *d + d->options_len);
    return gtree_compact(&slot->index.entries, path);
}

static void set_record(union gslot *slot, bool is_edge, struct grecord *r)
{
    if (is_edge)
        slot->edge.record = (uintptr_t)r & (UINT64_MAX >> 16);
    else
        slot->node.record = r;
}

static bool compact_entity(union gslot *slot, enum stage stage, uint64_t *path)
{
    struct grecord *r = graph__slot_record(slot, stage == EDGES);
    if (r != NULL && *path == 0) r = gblock_move(&r->head, grecord_bytes(r));
    set_record(slot, stage == EDGES, r);
    if (stage == NODES) return gtree_compact(&slot->node.hops, path);
    *path = 0;
    return false;
}

/* Returns true if the slot's tree has more blocks. */
static bool compact_slot(union gslot *slot, enum stage stage, uint64_t *path)
{
    if (stage <= EDGES) return compact_entity(slot, stage, path);
    if (stage == INDEXES) return compact_index(slot, path);
    if (stage >= NAMES)
        slot->name.text =
            gblock_move(&slot->name.text->head, sizeof(struct gname) + slot->name.text->len);
    *path = 0;
    return false;
}

static struct gslots *slots_of(struct gversion *v, enum stage stage)
{
    if (stage >= NAMES) return &v->names[stage - NAMES];
    if (stage <= EDGES) return &v->entities[stage == EDGES];
    return stage == INDEXES ? &v->indexes : &v->index_sizes;
}

/* Does one step, or returns false if the stage has no slot left. */
static bool compact_slots(struct gslots *slots, enum stage stage, uint64_t at[static 2])
{
    uint32_t from = (uint32_t)at[0], id = gslots_next_used(slots, from);
    if (id == GSLOTS_END) return false;
    if (from % GSLOTS_LEAF == 0 || id / GSLOTS_LEAF != from / GSLOTS_LEAF)
        gslots_compact(slots, id);
    bool more = compact_slot((union gslot *)(uintptr_t)graph__slot(slots, id), stage, &at[1]);
    at[0] = (uint64_t)stage << 32 | (more ? id : id + 1);
    return true;
}

static bool compact_stage(struct gversion *v, enum stage stage, uint64_t at[static 2])
{
    if (stage < NAME_TREES) return compact_slots(slots_of(v, stage), stage, at);
    return gtree_compact(stage == LABELS ? &v->labelled : &v->names_by_hash[stage - NAME_TREES],
                         &at[1]);
}

bool graph__compact(struct gversion *v, uint64_t at[static 2])
{
    for (uint64_t stage = at[0] >> 32; stage < DONE; stage++) {
        if (compact_stage(v, (enum stage)stage, at)) return true;
        at[0] = (stage + 1) << 32;
        at[1] = 0;
    }
    return false;
}

/* ---- The parts of entities */

static struct gblock_ref ref_of(const union gslot *slot, bool is_edge, uint32_t word)
{
    if (word == 1) return gtree_root_block(slot->node.hops);
    struct grecord *r = graph__slot_record(slot, is_edge);
    if (r == NULL) return (struct gblock_ref){.block = NULL};
    return (struct gblock_ref){.block = &r->head,
                               .bytes = (uint32_t)gblock_bytes(grecord_bytes(r))};
}

bool graph__next_part(const struct gversion *v, uint64_t at[static 2], struct gpart *out)
{
    for (uint64_t stage = at[0] >> 32; stage <= EDGES; at[0] = ++stage << 32) {
        bool is_edge = stage == EDGES;
        uint32_t id = gslots_next_used(&v->entities[is_edge], (uint32_t)at[0]),
                 word = !is_edge && at[1] != 0;
        if (id == GSLOTS_END) continue;
        const union gslot *slot = graph__slot(&v->entities[is_edge], id);
        *out = (struct gpart){is_edge, id, word, slot->words[word], ref_of(slot, is_edge, word)};
        at[1] = !is_edge && word == 0;
        at[0] = stage << 32 | (at[1] != 0 ? id : id + 1);
        return true;
    }
    return false;
}

static uint64_t *word_of(const struct gversion *v, const struct gpart *part)
{
    union gslot *slot = (void *)(uintptr_t)gslots_find(&v->entities[part->is_edge], part->id);
    return slot != NULL && slot->words[part->word] == part->content ? &slot->words[part->word]
                                                                    : NULL;
}

bool graph__has_part(const struct gversion *v, const struct gpart *part)
{
    return word_of(v, part) != NULL;
}

/* An edge's word keeps its type, which lies above the address. */
void graph__replace_part(struct gversion *v, const struct gpart *part, struct gblock *copy)
{
    uint64_t *word = word_of(v, part),
             content = part->content - (uintptr_t)part->ref.block + (uintptr_t)copy;
    if (word != NULL) __atomic_store_n(word, content, __ATOMIC_RELEASE);
}
