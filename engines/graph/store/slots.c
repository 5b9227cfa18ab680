#include "engines/graph/store/slots.h"

#define FANOUT (1u << GSLOTS_FANOUT_BITS)

static size_t page_bytes(uint32_t height)
{
    return sizeof(struct gpage) +
           (height == 0 ? GSLOTS_LEAF * sizeof(union gslot) : FANOUT * sizeof(struct gpage *));
}

static uint32_t all_bits(uint32_t height)
{
    return height == 0 ? (1u << GSLOTS_LEAF) - 1 : UINT32_MAX;
}

/* Returns the number of ids under one entry of a page at this height. */
static uint64_t span(uint32_t height)
{
    return height == 0 ? 1 : (uint64_t)GSLOTS_LEAF << (height - 1) * GSLOTS_FANOUT_BITS;
}

static uint32_t place_of(uint32_t id, uint32_t height)
{
    if (height == 0) return id % GSLOTS_LEAF;
    return (id / GSLOTS_LEAF >> (height - 1) * GSLOTS_FANOUT_BITS) % FANOUT;
}

static struct gpage *writable(struct gheap *h, struct gpage *p, uint32_t height)
{
    if (p != NULL && gheap_owns(h, &p->head)) return p;
    size_t bytes = page_bytes(height);
    struct gpage *copy = gheap_alloc(h, bytes);
    struct gblock head = copy->head;
    if (p == NULL) {
        memset(copy, 0, bytes);
    } else {
        memcpy(copy, p, bytes);
        gheap_retire(h, &p->head, bytes);
    }
    copy->head = head;
    return copy;
}

static union gslot *open_in(struct gheap *h, struct gpage **link, uint32_t height, uint32_t id)
{
    struct gpage *p = *link = writable(h, *link, height);
    uint32_t at = place_of(id, height);
    union gslot *slot = height == 0 ? &p->slots[at] : open_in(h, &p->children[at], height - 1, id);
    p->used |= 1u << at;
    if (height == 0 || p->children[at]->full == all_bits(height - 1)) p->full |= 1u << at;
    return slot;
}

union gslot *gslots_open(struct gheap *h, struct gslots *s, uint32_t id)
{
    for (; id >= span(s->height + 1); s->height++) {
        if (s->root == NULL) continue;
        struct gpage *above = writable(h, NULL, s->height + 1);
        above->children[0] = s->root;
        above->used = 1;
        above->full = s->root->full == all_bits(s->height);
        s->root = above;
    }
    union gslot *slot = open_in(h, &s->root, s->height, id);
    s->count += !slot->in_use;
    return slot;
}

static struct gpage *remove_from(struct gheap *h, struct gpage *p, uint32_t height, uint32_t id)
{
    uint32_t at = place_of(id, height);
    p = writable(h, p, height);
    if (height == 0)
        memset(&p->slots[at], 0, sizeof p->slots[at]);
    else
        p->children[at] = remove_from(h, p->children[at], height - 1, id);
    p->full &= ~(1u << at);
    if (height == 0 || p->children[at] == NULL) p->used &= ~(1u << at);
    if (p->used != 0) return p;
    gheap_retire(h, &p->head, page_bytes(height));
    return NULL;
}

void gslots_remove(struct gheap *h, struct gslots *s, uint32_t id)
{
    s->root = remove_from(h, s->root, s->height, id);
    if (--s->count == 0) s->height = 0;
}

/* Returns the first used (or unused) id at or after `from` under page p. `first` is the first id
 * under p, and no greater than `from`. */
static uint32_t next_in(const struct gpage *p, uint32_t height, uint64_t first, uint32_t from,
                        bool used)
{
    if (p == NULL) return used ? GSLOTS_END : from;
    uint32_t bits = (used ? p->used : ~p->full & all_bits(height)) & UINT32_MAX
                                                                         << place_of(from, height);
    for (; bits != 0; bits &= bits - 1) {
        uint32_t at = (uint32_t)__builtin_ctz(bits);
        uint64_t start = first + at * span(height);
        if (start >= GSLOTS_END) break;
        uint32_t id = start > from ? (uint32_t)start : from;
        if (height > 0) id = next_in(p->children[at], height - 1, start, id, used);
        if (id != GSLOTS_END) return id;
    }
    return GSLOTS_END;
}

uint32_t gslots_next_used(const struct gslots *s, uint32_t from)
{
    if (gslots_find(s, from) != NULL) return from;
    return from >= span(s->height + 1) ? GSLOTS_END : next_in(s->root, s->height, 0, from, true);
}

uint32_t gslots_next_free(const struct gslots *s, uint32_t from)
{
    uint64_t capacity = span(s->height + 1);
    if (from >= capacity) return from;
    uint32_t id = next_in(s->root, s->height, 0, from, false);
    return id < capacity ? id : (uint32_t)capacity;
}

uint32_t gslots_bound(const struct gslots *s)
{
    uint64_t last = 0;
    const struct gpage *p = s->root;
    if (p == NULL) return 0;
    for (uint32_t height = s->height;; height--) {
        uint32_t at = 31 - (uint32_t)__builtin_clz(p->used);
        last += at * span(height);
        if (height == 0) return (uint32_t)last + 1;
        p = p->children[at];
    }
}

void gslots_compact(struct gslots *s, uint32_t id)
{
    struct gpage **link = &s->root;
    for (uint32_t height = s->height;; height--) {
        *link = gblock_move(&(*link)->head, page_bytes(height));
        if (height == 0) return;
        link = &(*link)->children[place_of(id, height)];
    }
}

static bool free_page(struct gpage *p, uint32_t height, int64_t *budget, gslot_free *free_slot)
{
    for (; p->used != 0; p->used &= p->used - 1, --*budget) {
        int at = __builtin_ctz(p->used);
        if (*budget <= 0) return false;
        bool gone = height == 0 ? free_slot(&p->slots[at], budget)
                                : free_page(p->children[at], height - 1, budget, free_slot);
        if (!gone) return false;
    }
    gblock_free(&p->head, page_bytes(height));
    return true;
}

bool gslots_free_slice(struct gslots *s, int64_t *budget, gslot_free *free_slot)
{
    if (s->root != NULL && !free_page(s->root, s->height, budget, free_slot)) return false;
    *s = (struct gslots){.root = NULL};
    return true;
}
