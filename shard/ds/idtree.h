/* shard/ds/idtree.h: a B+ tree of (ID, item), ordered by the 128-bit ID. It holds a stream's
 * blocks, and its pending entries. It is made for rising IDs: appending fills leaves completely,
 * and removing from the front moves nothing, so a queue takes 25 bytes an entry. Leaves are linked,
 * and the first ones can be taken out whole. One thread uses a tree. The tree owns its nodes, but
 * not the items. */
#ifndef MOON_DS_IDTREE_H
#define MOON_DS_IDTREE_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/attr.h"

struct stream_id {
    uint64_t ms, seq;
};
#define STREAM_ID_MIN ((struct stream_id){0, 0})
#define STREAM_ID_MAX ((struct stream_id){UINT64_MAX, UINT64_MAX})

static inline int stream_id_compare(struct stream_id a, struct stream_id b)
{
    if (a.ms != b.ms) return a.ms < b.ms ? -1 : 1;
    return a.seq == b.seq ? 0 : a.seq < b.seq ? -1 : 1;
}
static inline bool stream_id_is_zero(struct stream_id id)
{
    return (id.ms | id.seq) == 0;
}
/* The highest ID has no next one, and the lowest has no previous one. */
static inline struct stream_id stream_id_next(struct stream_id id)
{
    return (struct stream_id){.ms = id.ms + (id.seq == UINT64_MAX), .seq = id.seq + 1};
}
static inline struct stream_id stream_id_before(struct stream_id id)
{
    return (struct stream_id){.ms = id.ms - (id.seq == 0), .seq = id.seq - 1};
}

struct idtree_entry {
    struct stream_id id;
    void *item;
};
struct idtree_node {
    uint16_t count, cap;
    /* In a leaf, the tree's owner may use these fields for totals over the leaf's items, provided
     * that it only appends. */
    uint64_t sum, sum_bytes;
    struct idtree_node *prev, *next;
    struct idtree_entry entries[];
};
struct idtree {
    struct idtree_node *root; /* NULL if the tree is empty. */
    struct idtree_node *first, *last;
    uint64_t count;
    uint64_t bytes;  /* The memory of all nodes. */
    uint32_t height; /* 1 if the root is a leaf. */
};

/* Adds a new ID. Returns false, with nothing changed, if memory runs out. */
MUST_CHECK bool idtree_try_add(struct idtree *t, struct stream_id id, void *item);
/* Returns NULL if the ID is missing. */
void *idtree_find(const struct idtree *t, struct stream_id id);
/* Returns the removed item, or NULL. */
void *idtree_remove(struct idtree *t, struct stream_id id);

/* A position in the tree. Any change invalidates it. */
struct idtree_cursor {
    struct idtree_node *leaf; /* NULL past either end. */
    uint32_t index;
};
/* These return the first entry at or above the ID, and the last one at or below it. */
struct idtree_cursor idtree_from(const struct idtree *t, struct stream_id id);
struct idtree_cursor idtree_until(const struct idtree *t, struct stream_id id);
static inline struct idtree_entry *idtree_at(struct idtree_cursor c)
{
    return &c.leaf->entries[c.index];
}
static inline void idtree_step(struct idtree_cursor *c, bool back)
{
    if (back ? c->index > 0 : c->index + 1u < c->leaf->count) {
        c->index += back ? UINT32_MAX : 1u;
        return;
    }
    c->leaf = back ? c->leaf->prev : c->leaf->next;
    c->index = back && c->leaf != NULL ? c->leaf->count - 1u : 0;
}

/* Takes the first leaf out of the tree. The caller then owns it and its items. */
struct idtree_node *idtree_take_leaf(struct idtree *t);
void idtree_free_leaf(struct idtree_node *leaf);
uint64_t idtree_leaf_bytes(const struct idtree_node *leaf);

/* Returns the number of nodes on all levels. */
uint64_t idtree_nodes(const struct idtree *t);
/* Checks all invariants, for tests and DEBUG. */
MUST_CHECK bool idtree_check(const struct idtree *t);

#endif
