/* engines/graph/store/slots.h: a copy-on-write sparse array of 16-byte slots, as a radix tree. A
 * zeroed array is empty. */
#ifndef MOON_GRAPH_SLOTS_H
#define MOON_GRAPH_SLOTS_H

#include "engines/graph/store/heap.h"

#define GSLOTS_LEAF 31u /* With its header, a leaf then takes 512 bytes. */
#define GSLOTS_FANOUT_BITS 5u
#define GSLOTS_END UINT32_MAX

/* A slot's first word is nonzero while it is in use. */
union gslot {
    uint64_t in_use, words[2];
    struct {
        struct grecord *record;
        struct gtree *hops;
    } node;
    struct {
        uint64_t record : 48, type : 15, exists : 1; /* An edge without properties has no record. */
        uint32_t source, target;
    } edge;
    struct {
        struct gname *text;
        uint64_t uses; /* The number of nodes with this label, or edges of this type. */
    } name;
    struct {
        struct gdefinition *definition;
        struct gtree *entries;
    } index;
};
struct gpage {
    struct gblock head;
    uint32_t used, full; /* One bit per slot or child page. */
    union {
        union gslot slots[0];
        struct gpage *children[0];
    };
};
struct gslots {
    struct gpage *root;
    uint32_t height, count; /* At height 0 the root is a leaf. */
};

/* Readers on other threads need this for the slot of an entity, which compaction may point to a copy. */
static inline uint64_t gslot_word(const union gslot *slot, uint32_t word)
{
    return __atomic_load_n(&slot->words[word], __ATOMIC_ACQUIRE);
}
static inline const union gslot *gslots_find(const struct gslots *s, uint32_t id)
{
    const struct gpage *p = s->root;
    uint32_t leaf = id / GSLOTS_LEAF, shift = s->height * GSLOTS_FANOUT_BITS;
    if (leaf >> shift != 0) return NULL;
    while (p != NULL && shift > 0) {
        shift -= GSLOTS_FANOUT_BITS;
        p = p->children[leaf >> shift & 31];
    }
    return p != NULL && gslot_word(&p->slots[id % GSLOTS_LEAF], 0) != 0
               ? &p->slots[id % GSLOTS_LEAF]
               : NULL;
}
/* Returns a slot that is writable until it is removed. A new one is zeroed, and the caller fills
 * it. */
union gslot *gslots_open(struct gheap *h, struct gslots *s, uint32_t id);
void gslots_remove(struct gheap *h, struct gslots *s, uint32_t id);
/* These return the first used, or unused, slot from `from` on, or GSLOTS_END. */
uint32_t gslots_next_used(const struct gslots *s, uint32_t from);
uint32_t gslots_next_free(const struct gslots *s, uint32_t from);
uint32_t gslots_bound(const struct gslots *s); /* Returns the highest id in use, plus 1. */
/* Moves the pages on the way to a slot that is in use (gblock_move()). */
void gslots_compact(struct gslots *s, uint32_t id);

/* The callback and gslots_free_slice() both free in place while *budget lasts, and return true when
 * everything is freed. */
typedef bool gslot_free(union gslot *slot, int64_t *budget);
bool gslots_free_slice(struct gslots *s, int64_t *budget, gslot_free *free_slot);

#endif
