/* The layout of the tree:
 *
 *          root: | id child | id child | …
 *                    │          │
 *   first → leaf  ⇄  leaf  ⇄  leaf ← last
 *
 * A child's id is above all entries to its left, and not above any entry in its subtree. The first
 * child's id is unused.
 *
 * A full leaf at the right edge stays full, and a new leaf is started. Any other full leaf is split
 * in half. A leaf that removals have left a quarter full joins a neighbour if the two fill at most
 * half a leaf. Inner nodes are never joined, but are freed with their last child. The first leaf
 * starts small and grows while it is the only one. */
#include "shard/ds/idtree.h"

#include <string.h>

#include "shard/base/assert.h"
#include "shard/base/mem.h"
#include "shard/ds/compact.h"

#define CAP 32u
#define CAP_FIRST 4u
#define HEIGHT_MAX 16u

/* A path from the leaf (level 0) up to the root. `at` is the child that was taken, or in the leaf,
 * where the entry is or would be. */
struct path {
    struct idtree_node *node[HEIGHT_MAX];
    uint32_t at[HEIGHT_MAX];
};

/* ---- nodes */

static size_t node_bytes(uint32_t cap)
{
    return slab_good_size(sizeof(struct idtree_node) + cap * sizeof(struct idtree_entry));
}

static struct idtree_node *node_try_new(struct idtree *t, uint32_t cap)
{
    struct idtree_node *n = slab_try_alloc(node_bytes(cap));
    if (n == NULL) return NULL;
    *n = (struct idtree_node){.cap = (uint16_t)cap};
    t->bytes += node_bytes(cap);
    return n;
}

static void node_free(struct idtree *t, struct idtree_node *n)
{
    t->bytes -= node_bytes(n->cap);
    slab_free(n, node_bytes(n->cap));
}

static void insert_at(struct idtree_node *n, uint32_t at, struct idtree_entry e)
{
    assert(n->count < n->cap);
    memmove(&n->entries[at + 1], &n->entries[at], (n->count - at) * sizeof e);
    n->entries[at] = e;
    n->count++;
}

static void remove_at(struct idtree_node *n, uint32_t at)
{
    n->count--;
    memmove(&n->entries[at], &n->entries[at + 1], (n->count - at) * sizeof *n->entries);
}

/* Returns how many entries are below the ID. */
static uint32_t below(const struct idtree_node *n, struct stream_id id)
{
    uint32_t low = 0, high = n->count;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (stream_id_compare(n->entries[middle].id, id) < 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

/* Returns the last child whose ID is not above this one. The first child's ID is ignored. */
static uint32_t child_for(const struct idtree_node *n, struct stream_id id)
{
    uint32_t low = 1, high = n->count;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        if (stream_id_compare(n->entries[middle].id, id) <= 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low - 1;
}

static void descend(const struct idtree *t, struct stream_id id, struct path *p)
{
    struct idtree_node *n = t->root;
    for (uint32_t level = t->height - 1; level > 0; level--) {
        p->node[level] = n;
        p->at[level] = child_for(n, id);
        n = n->entries[p->at[level]].item;
    }
    p->node[0] = n;
    p->at[0] = below(n, id);
}

static struct idtree_node *leaf_for(const struct idtree *t, struct stream_id id)
{
    struct idtree_node *n = t->root;
    for (uint32_t level = t->height; level > 1; level--)
        n = n->entries[child_for(n, id)].item;
    return n;
}

/* ---- Adding IDs. */

static bool try_plant(struct idtree *t, struct idtree_entry e)
{
    struct idtree_node *leaf = node_try_new(t, CAP_FIRST);
    if (leaf == NULL) return false;
    t->root = t->first = t->last = leaf;
    t->height = 1;
    insert_at(leaf, 0, e);
    return true;
}

/* Doubles the root while it is a small leaf. */
static bool try_grow(struct idtree *t)
{
    struct idtree_node *old = t->root, *fresh = node_try_new(t, old->cap * 2u);
    if (fresh == NULL) return false;
    fresh->count = old->count;
    fresh->sum = old->sum;
    fresh->sum_bytes = old->sum_bytes;
    memcpy(fresh->entries, old->entries, old->count * sizeof *old->entries);
    t->root = t->first = t->last = fresh;
    node_free(t, old);
    return true;
}

/* Allocates the nodes for all splits, linked by `next`. Returns false, with none allocated, if
 * memory runs out. */
static bool try_spare(struct idtree *t, const struct path *p, struct idtree_node **spare_out)
{
    uint32_t wanted = 0;
    *spare_out = NULL;
    while (wanted < t->height && p->node[wanted]->count == CAP)
        wanted++;
    if (wanted == t->height) wanted++; /* The split needs a new root. */
    for (; wanted > 0; wanted--) {
        struct idtree_node *n = node_try_new(t, CAP);
        if (n == NULL) break;
        n->next = *spare_out;
        *spare_out = n;
    }
    while (wanted > 0 && *spare_out != NULL) {
        struct idtree_node *n = *spare_out;
        *spare_out = n->next;
        node_free(t, n);
    }
    return wanted == 0;
}

static struct idtree_node *take_spare(struct idtree_node **spare)
{
    struct idtree_node *n = *spare;
    *spare = n->next;
    n->next = NULL;
    return n;
}

static void link_leaf(struct idtree *t, struct idtree_node *leaf, struct idtree_node *fresh)
{
    fresh->prev = leaf;
    fresh->next = leaf->next;
    if (leaf->next == NULL)
        t->last = fresh;
    else
        leaf->next->prev = fresh;
    leaf->next = fresh;
}

/* Puts e at `at` into the full node n or into `fresh`, which becomes its right neighbour. */
static void split(struct idtree_node *n, struct idtree_node *fresh, uint32_t at,
                  struct idtree_entry e)
{
    uint32_t keep = at == n->count ? n->count : n->count / 2;
    assert(keep == n->count || n->sum_bytes == 0);
    fresh->count = (uint16_t)(n->count - keep);
    memcpy(fresh->entries, &n->entries[keep], fresh->count * sizeof e);
    n->count = (uint16_t)keep;
    if (at > keep || keep == CAP)
        insert_at(fresh, at - keep, e);
    else
        insert_at(n, at, e);
}

static void add_up(struct idtree *t, const struct path *p, struct idtree_node *spare,
                   struct idtree_entry e)
{
    uint32_t at = p->at[0];
    for (uint32_t level = 0;; level++) {
        struct idtree_node *n = p->node[level];
        if (n->count < n->cap) {
            insert_at(n, at, e);
            return;
        }
        struct idtree_node *fresh = take_spare(&spare);
        split(n, fresh, at, e);
        if (level == 0) link_leaf(t, n, fresh);
        e = (struct idtree_entry){.id = fresh->entries[0].id, .item = fresh};
        if (level + 1 == t->height) {
            struct idtree_node *root = take_spare(&spare);
            insert_at(root, 0, (struct idtree_entry){.id = n->entries[0].id, .item = n});
            insert_at(root, 1, e);
            t->root = root;
            t->height++;
            assert(t->height <= HEIGHT_MAX);
            return;
        }
        at = p->at[level + 1] + 1;
    }
}

static bool try_add_inside(struct idtree *t, struct idtree_entry e)
{
    struct path p;
    struct idtree_node *spare = NULL;
    if (t->height == 1 && t->root->count == t->root->cap && t->root->cap < CAP && !try_grow(t))
        return false;
    descend(t, e.id, &p);
    if (p.node[0]->count == CAP && !try_spare(t, &p, &spare)) return false;
    add_up(t, &p, spare, e);
    return true;
}

bool idtree_try_add(struct idtree *t, struct stream_id id, void *item)
{
    struct idtree_entry e = {.id = id, .item = item};
    struct idtree_node *last = t->last;
    if (unlikely(t->root == NULL)) {
        if (!try_plant(t, e)) return false;
    } else if (last->count < last->cap &&
               stream_id_compare(last->entries[last->count - 1].id, id) < 0) {
        last->entries[last->count++] = e;
    } else if (!try_add_inside(t, e)) {
        return false;
    }
    t->count++;
    return true;
}

/* ---- Removing IDs. */

static void unlink_leaf(struct idtree *t, struct idtree_node *leaf)
{
    if (leaf->prev == NULL)
        t->first = leaf->next;
    else
        leaf->prev->next = leaf->next;
    if (leaf->next == NULL)
        t->last = leaf->prev;
    else
        leaf->next->prev = leaf->prev;
}

/* Removes the freed child below `level`, and the nodes that become empty by that. */
static void drop_child(struct idtree *t, const struct path *p, uint32_t level)
{
    for (; level < t->height; level++) {
        remove_at(p->node[level], p->at[level]);
        if (p->node[level]->count > 0) break;
        node_free(t, p->node[level]);
    }
    if (level == t->height) {
        t->root = NULL;
        t->height = 0;
    }
    while (t->height > 1 && t->root->count == 1) {
        struct idtree_node *root = t->root;
        t->root = root->entries[0].item;
        node_free(t, root);
        t->height--;
    }
}

/* Joins the path's leaf with a sibling if both are nearly empty. */
static void join(struct idtree *t, struct path *p)
{
    struct idtree_node *parent = p->node[1];
    uint32_t right = p->at[1] + 1 < parent->count ? p->at[1] + 1 : p->at[1];
    if (right == 0) return;
    struct idtree_node *a = parent->entries[right - 1].item, *b = parent->entries[right].item;
    if (a->count + b->count > CAP / 2) return;
    memcpy(&a->entries[a->count], b->entries, b->count * sizeof *b->entries);
    a->count = (uint16_t)(a->count + b->count);
    a->sum += b->sum;
    a->sum_bytes += b->sum_bytes;
    unlink_leaf(t, b);
    node_free(t, b);
    p->at[1] = right;
    drop_child(t, p, 1);
}

void *idtree_remove(struct idtree *t, struct stream_id id)
{
    struct path p;
    if (t->root == NULL) return NULL;
    descend(t, id, &p);
    struct idtree_node *leaf = p.node[0];
    uint32_t at = p.at[0];
    if (at == leaf->count || stream_id_compare(leaf->entries[at].id, id) != 0) return NULL;
    void *item = leaf->entries[at].item;
    t->count--;
    remove_at(leaf, at);
    if (leaf->count == 0) {
        unlink_leaf(t, leaf);
        node_free(t, leaf);
        drop_child(t, &p, 1);
    } else if (leaf->count < CAP / 4 && t->height > 1) {
        join(t, &p);
    }
    return item;
}

struct idtree_node *idtree_take_leaf(struct idtree *t)
{
    struct path p;
    descend(t, STREAM_ID_MIN, &p);
    struct idtree_node *leaf = p.node[0];
    assert(leaf == t->first);
    t->count -= leaf->count;
    t->bytes -= node_bytes(leaf->cap);
    unlink_leaf(t, leaf);
    drop_child(t, &p, 1);
    leaf->next = NULL;
    return leaf;
}

void idtree_compact(struct idtree *t, struct stream_id id, void *item)
{
    struct path p;
    descend(t, id, &p);
    p.node[0]->entries[p.at[0]].item = item;
    if (p.at[0] > 0) return;
    struct idtree_node *n = t->root = slab_move(t->root, node_bytes(t->root->cap));
    for (uint32_t level = t->height - 1; level > 0; level--) {
        struct idtree_entry *child = &n->entries[p.at[level]];
        n = child->item = slab_move(child->item, node_bytes(p.node[level - 1]->cap));
    }
    *(n->prev != NULL ? &n->prev->next : &t->first) = n;
    *(n->next != NULL ? &n->next->prev : &t->last) = n;
}

void idtree_free_leaf(struct idtree_node *leaf)
{
    slab_free(leaf, node_bytes(leaf->cap));
}

uint64_t idtree_leaf_bytes(const struct idtree_node *leaf)
{
    return node_bytes(leaf->cap);
}

uint64_t idtree_nodes(const struct idtree *t)
{
    uint64_t full = node_bytes(CAP);
    /* Rounding up is exact, because only a tree's sole leaf can be smaller than a full node. */
    return (t->bytes + full - 1) / full;
}

/* ---- Lookups. */

void *idtree_find(const struct idtree *t, struct stream_id id)
{
    if (t->root == NULL) return NULL;
    const struct idtree_node *leaf = leaf_for(t, id);
    uint32_t at = below(leaf, id);
    if (at == leaf->count || stream_id_compare(leaf->entries[at].id, id) != 0) return NULL;
    return leaf->entries[at].item;
}

struct idtree_cursor idtree_from(const struct idtree *t, struct stream_id id)
{
    if (t->root == NULL) return (struct idtree_cursor){.leaf = NULL};
    struct idtree_node *leaf = leaf_for(t, id);
    uint32_t at = below(leaf, id);
    if (at == leaf->count) return (struct idtree_cursor){.leaf = leaf->next};
    return (struct idtree_cursor){.leaf = leaf, .index = at};
}

struct idtree_cursor idtree_until(const struct idtree *t, struct stream_id id)
{
    if (t->root == NULL) return (struct idtree_cursor){.leaf = NULL};
    struct idtree_node *leaf = leaf_for(t, id);
    uint32_t at = below(leaf, id);
    if (at < leaf->count && stream_id_compare(leaf->entries[at].id, id) == 0)
        return (struct idtree_cursor){.leaf = leaf, .index = at};
    if (at > 0) return (struct idtree_cursor){.leaf = leaf, .index = at - 1};
    leaf = leaf->prev;
    return (struct idtree_cursor){.leaf = leaf, .index = leaf == NULL ? 0 : leaf->count - 1u};
}

/* ---- Checking the invariants. */

struct walk {
    const struct idtree_node *leaf; /* The next leaf according to the leaves' links. */
    struct stream_id last;
    uint64_t count, bytes;
    bool any;
};

static bool check_leaf(const struct idtree_node *n, struct walk *w)
{
    if (n != w->leaf) return false;
    w->leaf = n->next;
    if (n->next != NULL && n->next->prev != n) return false;
    for (uint32_t i = 0; i < n->count; i++) {
        if (w->any && stream_id_compare(w->last, n->entries[i].id) >= 0) return false;
        w->last = n->entries[i].id;
        w->any = true;
    }
    w->count += n->count;
    return true;
}

static bool check_node(const struct idtree_node *n, uint32_t height, struct walk *w)
{
    if (n->count == 0 || n->count > n->cap) return false;
    w->bytes += node_bytes(n->cap);
    if (height == 1) return check_leaf(n, w);
    for (uint32_t i = 0; i < n->count; i++) {
        if (i > 0 && stream_id_compare(w->last, n->entries[i].id) >= 0) return false;
        if (!check_node(n->entries[i].item, height - 1, w)) return false;
    }
    return true;
}

bool idtree_check(const struct idtree *t)
{
    struct walk w = {.leaf = t->first};
    if (t->root == NULL) return t->count == 0 && t->bytes == 0 && t->first == NULL && !t->last;
    return check_node(t->root, t->height, &w) && w.leaf == NULL && w.count == t->count &&
           w.bytes == t->bytes && t->last->next == NULL;
}
