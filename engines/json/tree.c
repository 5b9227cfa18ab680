/* The B-tree of large values. A node is an array of bytes that is reallocated as it grows and shrinks. Empty nodes are removed and
 * sparse ones are not merged, because a node never takes much more memory than its items do. */
#include "engines/json/tree.h"

#include "shard/base/compact.h"

#define CHILDREN_MAX 31u

struct json_node {
    uint32_t references;
    uint32_t size, used; /* The size of the allocation, and the bytes of `data` in use. */
    uint16_t count;      /* The number of items or children. */
    uint8_t height;      /* 0 for a leaf. */
    uint8_t kind;
    _Alignas(8) uint8_t data[];
};
struct child {
    struct json_tree tree;
    uint64_t first_key;
};

static struct child *children(const struct json_node *n)
{
    return (struct child *)(uintptr_t)n->data;
}

/* ---- items */

static json_ref value_of(uint8_t kind, const uint8_t *item)
{
    if (kind == TREE_MEMBERS) {
        (void)json_varint(&item);
        (void)json_take_name(&item);
    }
    return item;
}

static const uint8_t *skip_items(uint8_t kind, const uint8_t *at, uint32_t count)
{
    if (kind == TREE_NAMES) return at + count * sizeof(uint64_t);
    for (; count > 0; count--)
        at = json_skip(value_of(kind, at));
    return at;
}

static uint64_t key_of(uint8_t kind, const uint8_t *item)
{
    return kind == TREE_NAMES ? load64(item) : kind == TREE_MEMBERS ? json_varint(&item) : 0;
}

#define EACH_VALUE(v, kind, from, end)                                                             \
    for (json_ref v = (from); (kind) < TREE_NAMES && v < (end) && (v = value_of(kind, v));         \
         v = json_skip(v))

static uint32_t bytes_below_items(uint8_t kind, const uint8_t *from, const uint8_t *end)
{
    size_t bytes = 0;
    EACH_VALUE (v, kind, from, end)
        bytes += tree_bytes_below(v);
    return (uint32_t)bytes;
}

size_t tree_bytes_below(json_ref v)
{
    if (likely(!json_is_large(v))) return 0;
    struct json_large large = json_large_of(v);
    return (size_t)large.items.bytes + large.names.bytes;
}

/* ---- Reference counting. */

void tree_retain(json_ref v)
{
    if (likely(!json_is_large(v))) return;
    struct json_large large = json_large_of(v);
    large.items.root->references++;
    if (large.names.root != NULL) large.names.root->references++;
}

static void free_node(struct json_tree t, struct buf *later);

static void release(struct json_tree t, struct buf *later)
{
    if (t.root == NULL || --t.root->references > 0) return;
    if (later != NULL)
        buf_add(later, &t, sizeof t);
    else
        free_node(t, NULL);
}

static void free_node(struct json_tree t, struct buf *later)
{
    struct json_node *n = t.root;
    for (uint32_t i = 0; n->height > 0 && i < n->count; i++)
        release(children(n)[i].tree, later);
    if (n->height == 0 && t.bytes > n->size) {
        EACH_VALUE (v, n->kind, n->data, n->data + n->used)
            tree_release(v, later);
    }
    mem_free(MEM_ENGINE, n, n->size);
}

void tree_release(json_ref v, struct buf *later)
{
    if (likely(!json_is_large(v))) return;
    struct json_large large = json_large_of(v);
    release(large.items, later);
    release(large.names, later);
}

bool tree_free_some(struct buf *later, uint32_t max)
{
    for (struct json_tree t; max > 0 && later->len > 0; max--) {
        later->len -= sizeof t;
        memcpy(&t, later->data + later->len, sizeof t);
        free_node(t, later);
    }
    return later->len == 0;
}

static struct json_node *own(struct json_tree *t)
{
    struct json_node *n = t->root;
    if (likely(n->references == 1)) return n;
    n->references--;
    n = t->root = memcpy(mem_alloc(MEM_ENGINE, n->size), n, sizeof *n + n->used);
    n->references = 1;
    for (uint32_t i = 0; n->height > 0 && i < n->count; i++)
        children(n)[i].tree.root->references++;
    if (n->height == 0) {
        EACH_VALUE (v, n->kind, n->data, n->data + n->used)
            tree_retain(v);
    }
    return n;
}

/* ---- nodes */

static struct json_node *new_node(uint8_t kind, uint8_t height, struct bytes data, uint32_t count)
{
    size_t size = mem_good_size(sizeof(struct json_node) + data.len);
    struct json_node *n = mem_alloc(MEM_ENGINE, size);
    *n = (struct json_node){1, (uint32_t)size, (uint32_t)data.len, (uint16_t)count, height, kind};
    memcpy(n->data, data.data, data.len);
    return n;
}

/* Returns the subtree at n, with its item count and memory. */
static struct json_tree tree_of(struct json_node *n)
{
    struct json_tree t = {n, n->height == 0 ? n->count : 0, n->size};
    if (n->height == 0) t.bytes += bytes_below_items(n->kind, n->data, n->data + n->used);
    for (uint32_t i = 0; n->height > 0 && i < n->count; i++) {
        t.count += children(n)[i].tree.count;
        t.bytes += children(n)[i].tree.bytes;
    }
    return t;
}

static struct child child_of(struct json_tree t)
{
    const struct json_node *n = t.root;
    return (struct child){t, n->height > 0 ? children(n)->first_key : key_of(n->kind, n->data)};
}

/* Replaces old_len bytes at `at` by `with`. The node may move. */
static struct json_node *splice(struct json_node *n, size_t at, size_t old_len, struct bytes with)
{
    size_t used = n->used - old_len + with.len, need = sizeof *n + used;
    if (need > n->size) {
        n = mem_resize(MEM_ENGINE, n, n->size, mem_good_size(need));
        n->size = (uint32_t)mem_good_size(need);
    }
    if (with.len != old_len)
        memmove(n->data + at + with.len, n->data + at + old_len, n->used - at - old_len);
    if (with.len > 0) memcpy(n->data + at, with.data, with.len);
    n->used = (uint32_t)used;
    if (need < n->size - n->size / 4) {
        n = mem_resize(MEM_ENGINE, n, n->size, mem_good_size(need));
        n->size = (uint32_t)mem_good_size(need);
    }
    return n;
}

/* Splits a node. It keeps the first `keep` items or children, and the rest are returned in a new
 * node. */
static struct json_tree split(struct json_tree *t, uint32_t keep)
{
    struct json_node *n = t->root;
    size_t at = n->height > 0 ? keep * sizeof(struct child)
                              : (size_t)(skip_items(n->kind, n->data, keep) - n->data);
    struct bytes rest = bytes_view(n->data + at, n->used - at);
    struct json_tree right = tree_of(new_node(n->kind, n->height, rest, n->count - keep));
    n->count = (uint16_t)keep;
    *t = tree_of(splice(n, at, rest.len, bytes_view(NULL, 0)));
    return right;
}

/* Returns the child that holds *rank, which becomes the rank within it. The last child takes ranks
 * past the end. */
static struct child *child_at(const struct json_node *n, uint32_t *rank)
{
    struct child *c = children(n), *last = c + n->count - 1;
    for (; c < last && *rank >= c->tree.count; c++)
        *rank -= c->tree.count;
    return c;
}

/* ---- Finding items. */

struct bytes tree_from(struct json_tree t, uint32_t rank)
{
    const struct json_node *n = t.root;
    assert(rank < t.count);
    while (n->height > 0)
        n = child_at(n, &rank)->tree.root;
    const uint8_t *item = skip_items(n->kind, n->data, rank);
    return bytes_view(item, (size_t)(n->data + n->used - item));
}

uint32_t tree_rank(struct json_tree t, uint64_t key)
{
    const struct json_node *n = t.root;
    uint32_t rank = 0;
    if (n == NULL) return 0;
    while (n->height > 0) {
        const struct child *c = children(n), *last = c + n->count - 1;
        for (; c < last && c[1].first_key <= key; c++)
            rank += c->tree.count;
        n = c->tree.root;
    }
    const uint8_t *at = n->data, *end = at + n->used;
    for (; at < end && key_of(n->kind, at) < key; rank++)
        at = skip_items(n->kind, at, 1);
    return rank;
}

const uint8_t *tree_own(struct json_tree *t, uint32_t rank)
{
    struct json_node *n = own(t);
    while (n->height > 0)
        n = own(&child_at(n, &rank)->tree);
    return skip_items(n->kind, n->data, rank);
}

/* ---- Changing a tree. */

struct change {
    /* The most items to remove. Afterwards it is the number removed, at most one leaf's. */
    uint32_t removes;
    bool releases;
    struct bytes item;     /* The item to insert in place of the removed ones, or empty. */
    struct json_tree leaf; /* If set, this whole leaf is appended instead. */
};

/* The change_*() functions return the node's new right sibling if the node was split. A node that
 * grows at its end is split there, so that it stays full. */
static struct json_tree change_leaf(struct json_tree *t, uint32_t rank, struct change *c)
{
    struct json_node *n = own(t);
    if (c->removes > n->count - rank) c->removes = n->count - rank;
    const uint8_t *from = skip_items(n->kind, n->data, rank);
    const uint8_t *end = skip_items(n->kind, from, c->removes);
    t->bytes -= n->size + bytes_below_items(n->kind, from, end);
    if (c->releases) {
        EACH_VALUE (v, n->kind, from, end)
            tree_release(v, NULL);
    }
    n = splice(n, (size_t)(from - n->data), (size_t)(end - from), c->item);
    n->count = (uint16_t)(n->count - c->removes + (c->item.len > 0));
    *t = (struct json_tree){n, n->count, t->bytes + n->size};
    if (c->item.len > 0)
        t->bytes += bytes_below_items(n->kind, c->item.data, c->item.data + c->item.len);
    if (n->count < 2 || (n->used <= TREE_LEAF_BYTES && n->count <= TREE_LEAF_ITEMS))
        return (struct json_tree){.root = NULL};
    return split(t, rank + 1 == n->count ? rank : n->count / 2u);
}

static struct json_tree change_node(struct json_tree *t, uint32_t rank, struct change *c)
{
    if (t->root->height == 0) return c->leaf.root != NULL ? c->leaf : change_leaf(t, rank, c);
    struct json_node *n = own(t);
    struct child *child = child_at(n, &rank), now[2];
    struct json_tree right = change_node(&child->tree, rank, c);
    uint32_t index = (uint32_t)(child - children(n)), count = 0;
    if (child->tree.count > 0)
        now[count++] = child_of(child->tree);
    else
        free_node(child->tree, NULL);
    if (right.root != NULL) now[count++] = child_of(right);
    n = splice(n, index * sizeof *now, sizeof *now, bytes_view(now, count * sizeof *now));
    n->count = (uint16_t)(n->count + count - 1);
    *t = tree_of(n);
    if (n->count <= CHILDREN_MAX) return (struct json_tree){.root = NULL};
    return split(t, index + 2 == n->count ? index + 1 : n->count / 2u);
}

static void change(struct json_tree *t, uint32_t rank, struct change *c)
{
    struct json_tree right = change_node(t, rank, c);
    if (right.root != NULL) {
        const struct child both[] = {child_of(*t), child_of(right)};
        struct bytes data = bytes_view(both, sizeof both);
        *t = tree_of(new_node(t->root->kind, (uint8_t)(t->root->height + 1), data, 2));
    }
    while (t->root->height > 0 && t->root->count == 1) {
        struct json_node *n = own(t);
        *t = children(n)->tree;
        mem_free(MEM_ENGINE, n, n->size);
    }
    if (t->count > 0) return;
    free_node(*t, NULL);
    *t = (struct json_tree){.root = NULL};
}

void tree_push_leaf(struct json_tree *t, enum tree_kind kind, struct bytes items, uint32_t count)
{
    struct json_tree leaf = tree_of(new_node((uint8_t)kind, 0, items, count));
    if (t->root == NULL)
        *t = leaf;
    else
        change(t, t->count, &(struct change){.leaf = leaf});
}

void tree_insert(struct json_tree *t, enum tree_kind kind, uint32_t rank, struct bytes item)
{
    assert(rank <= t->count);
    if (t->root == NULL)
        tree_push_leaf(t, kind, item, 1);
    else
        change(t, rank, &(struct change){.item = item});
}

void tree_replace(struct json_tree *t, uint32_t rank, struct bytes item)
{
    assert(rank < t->count);
    change(t, rank, &(struct change){.removes = 1, .item = item});
}

void tree_remove(struct json_tree *t, uint32_t rank, uint32_t count)
{
    assert(rank + count <= t->count);
    while (count > 0) {
        struct change c = {.removes = count, .releases = true};
        change(t, rank, &c);
        count -= c.removes;
    }
}

/* ---- strings */

struct bytes tree_text(struct json_tree t)
{
    return bytes_view(t.root->data, t.count);
}

void tree_add_text(struct json_tree *t, struct bytes more)
{
    struct json_node *n =
        t->root == NULL ? new_node(TREE_TEXT, 0, more, 0) : splice(own(t), t->count, 0, more);
    *t = (struct json_tree){n, n->used, n->size};
}

/* ---- compaction */

/* A node that a TXN shares must stay. Those below it can move, because both reach them through it. */
static void compact_node(struct json_tree *t, int64_t from, int64_t to)
{
    if (t->root == NULL || to <= 0 || from >= t->bytes) return;
    if (from <= 0 && t->root->references == 1) t->root = mem_move(t->root, t->root->size);
    struct json_node *n = t->root;
    int64_t at = n->size;
    for (uint32_t i = 0; n->height > 0 && i < n->count; i++) {
        compact_node(&children(n)[i].tree, from - at, to - at);
        at += children(n)[i].tree.bytes;
    }
    if (n->height > 0 || t->bytes == n->size) return;
    EACH_VALUE (v, n->kind, n->data, n->data + n->used) {
        tree_compact(v, from - at, to - at);
        at += (int64_t)tree_bytes_below(v);
    }
}

void tree_compact(json_ref v, int64_t from, int64_t to)
{
    if (!json_is_large(v)) return;
    struct json_large large = json_large_of(v);
    compact_node(&large.items, from, to);
    compact_node(&large.names, from - large.items.bytes, to - large.items.bytes);
    memcpy((uint8_t *)(uintptr_t)v + 1, &large,
           *v == TAG_LARGE_OBJECT ? sizeof large : sizeof large.items);
}

/* ---- Checking the invariants. */

static bool check_node(struct json_tree t)
{
    struct json_node *n = t.root;
    if (n->references == 0 || sizeof *n + n->used > n->size) return false;
    if (n->kind == TREE_TEXT) return t.count == n->used && t.bytes == n->size;
    struct json_tree counted = tree_of(n);
    if (n->count == 0 || counted.count != t.count || counted.bytes != t.bytes) return false;
    for (uint32_t i = 0; n->height > 0 && i < n->count; i++) {
        const struct child *c = &children(n)[i];
        if (c->tree.root->height + 1 != n->height || child_of(c->tree).first_key != c->first_key ||
            (i > 0 && c[-1].first_key > c->first_key) || !check_node(c->tree))
            return false;
    }
    return n->height > 0 || skip_items(n->kind, n->data, n->count) == n->data + n->used;
}

bool tree_check(json_ref v)
{
    struct bytes flat = json_bytes(v);
    if (!json_is_large(v))
        return flat.len <= JSON_PACKED_MAX && json_take_checked(&flat, JSON_DEPTH_MAX) != NULL;
    struct json_large large = json_large_of(v);
    if (!check_node(large.items)) return false;
    if (large.names.root != NULL &&
        (large.names.count != large.items.count || !check_node(large.names)))
        return false;
    if (*v == TAG_LARGE_STRING) return true;
    JSON_EACH (it, v) {
        if (it.name.data != NULL && json_member(v, it.name, NULL) != it.value) return false;
        if (!tree_check(it.value)) return false;
    }
    return true;
}
