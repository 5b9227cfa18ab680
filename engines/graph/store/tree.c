#include "engines/graph/store/tree.h"

#include "shard/base/assert.h"

#define BLOCK_BYTES_MAX 512u
#define PATH_BITS 5 /* A path has this many bits for each level, the highest for the root. */
#define PATH_LEVELS 12

struct gtree {
    struct gblock head;
    uint8_t items[]; /* Entries in a leaf, or branches in an inner block. */
};
struct __attribute__((packed)) branch {
    /* The separator. It must be the child's current first entry, since ties are broken by reading
     * that entity. */
    struct gtree_entry first;
    struct gtree *child;
};

static size_t stride(bool inner)
{
    return inner ? sizeof(struct branch) : sizeof(struct gtree_entry);
}

static size_t bytes_for(bool inner, uint32_t count)
{
    return gblock_bytes(sizeof(struct gtree) + count * stride(inner));
}

static size_t bytes_in(const struct gtree *b)
{
    return bytes_for(b->head.inner, b->head.count);
}

static struct gtree_entry *entry_at(const struct gtree *b, uint32_t i)
{
    return (struct gtree_entry *)(uintptr_t)(b->items + i * stride(b->head.inner));
}

static struct gtree *child_at(const struct gtree *b, uint32_t i)
{
    return ((const struct branch *)b->items)[i].child;
}

static void set_child(struct gtree *b, uint32_t i, struct gtree *child)
{
    ((struct branch *)b->items)[i] = (struct branch){*entry_at(child, 0), child};
}

static struct gtree *block_new(struct gheap *h, bool inner, uint32_t count)
{
    struct gtree *b = gheap_alloc(h, bytes_for(inner, count));
    b->head.inner = inner;
    b->head.count = count & 0xFF;
    return b;
}

/* Returns a writable version of the block, in which `removed` items at `at` are replaced by `added`
 * uninitialised ones. Returns NULL if no item is left. */
static struct gtree *splice(struct gheap *h, struct gtree *b, uint32_t at, uint32_t removed,
                            uint32_t added)
{
    bool inner = b->head.inner;
    uint32_t count = b->head.count - removed + added;
    size_t bytes = bytes_in(b);
    struct gtree *to = count == 0 ? NULL : b;
    if (to != NULL) {
        if (!gheap_owns(h, &b->head) || bytes != bytes_for(inner, count)) {
            to = block_new(h, inner, count);
            memcpy(to->items, b->items, at * stride(inner));
        }
        if (to != b || added != removed)
            memmove(entry_at(to, at + added), entry_at(b, at + removed),
                    (count - at - added) * stride(inner));
        to->head.count = count & 0xFF;
    }
    if (to != b) gheap_retire(h, &b->head, bytes);
    return to;
}

static int compare(const struct gtree_probe *p, const struct gtree_entry *e)
{
    if (p->key != e->key) return p->key < e->key ? -1 : 1;
    int order = p->tie != NULL ? p->tie(p, e->id) : 0;
    return order != 0 ? order : (p->id > e->id) - (p->id < e->id);
}

/* In a leaf, returns the position of the first entry that is not below the search key. In an inner
 * block, returns that of the child to descend into. */
static uint32_t place_of(const struct gtree *b, const struct gtree_probe *p)
{
    uint32_t inner = b->head.inner, low = inner, high = b->head.count;
    while (low < high) {
        uint32_t middle = (low + high) / 2;
        int order = compare(p, entry_at(b, middle));
        if (order == 0) return middle;
        if (order > 0)
            low = middle + 1;
        else
            high = middle;
    }
    return low - inner;
}

/* *right_out is set if the block was split. */
static struct gtree *insert(struct gheap *h, struct gtree *b, const struct gtree_probe *p,
                            struct gtree **right_out)
{
    uint32_t at = place_of(b, p);
    if (b->head.inner) {
        struct gtree *right = NULL, *left = insert(h, child_at(b, at), p, &right);
        b = splice(h, b, at, 1, right != NULL ? 2 : 1);
        assert(b != NULL);
        set_child(b, at, left);
        if (right != NULL) set_child(b, at + 1, right);
    } else {
        b = splice(h, b, at, 0, 1);
        assert(b != NULL);
        *entry_at(b, at) = (struct gtree_entry){.id = p->id, .key = p->key & GTREE_KEY_MAX};
    }
    if (bytes_in(b) <= BLOCK_BYTES_MAX) return b;
    uint32_t count = b->head.count;
    /* When appending, keep the old leaf full instead of splitting it in half. */
    uint32_t kept = at == count - 1 ? at : count / 2;
    *right_out = block_new(h, b->head.inner, count - kept);
    memcpy((*right_out)->items, entry_at(b, kept), (count - kept) * stride(b->head.inner));
    return splice(h, b, kept, count - kept, 0);
}

void gtree_insert(struct gheap *h, struct gtree **root, const struct gtree_probe *absent)
{
    struct gtree *right = NULL;
    struct gtree *left = insert(h, *root != NULL ? *root : block_new(h, false, 0), absent, &right);
    assert(left != NULL);
    *root = left;
    if (right == NULL) return;
    *root = block_new(h, true, 2);
    set_child(*root, 0, left);
    set_child(*root, 1, right);
}

static struct gtree *remove_from(struct gheap *h, struct gtree *b, const struct gtree_probe *p)
{
    uint32_t at = place_of(b, p);
    assert(at < b->head.count);
    assert(b->head.inner || entry_at(b, at)->id == p->id);
    struct gtree *child = b->head.inner ? remove_from(h, child_at(b, at), p) : NULL;
    b = splice(h, b, at, 1, child != NULL);
    if (b != NULL && child != NULL) set_child(b, at, child);
    return b;
}

void gtree_remove(struct gheap *h, struct gtree **root, const struct gtree_probe *present)
{
    struct gtree *b = remove_from(h, *root, present);
    while (b != NULL && b->head.inner && b->head.count == 1) {
        struct gtree *child = child_at(b, 0);
        gheap_retire(h, &b->head, bytes_in(b));
        b = child;
    }
    *root = b;
}

void gtree_retire(struct gheap *h, struct gtree *root)
{
    if (root == NULL) return;
    for (uint32_t i = 0; root->head.inner && i < root->head.count; i++)
        gtree_retire(h, child_at(root, i));
    gheap_retire(h, &root->head, bytes_in(root));
}

bool gtree_free_slice(struct gtree **root, int64_t *budget)
{
    struct gtree *b = *root;
    if (b == NULL) return true;
    for (uint32_t i = 0; b->head.inner && i < b->head.count; i++) {
        struct gtree *child = child_at(b, i);
        if (*budget <= 0 || !gtree_free_slice(&child, budget)) return false;
        ((struct branch *)b->items)[i].child = NULL;
    }
    gblock_free(&b->head, bytes_in(b));
    *root = NULL;
    --*budget;
    return true;
}

static_assert(BLOCK_BYTES_MAX / sizeof(struct branch) < 1 << PATH_BITS,
              "a path can name each child");

static bool compact_below(struct gtree **link, uint64_t *path, int shift)
{
    struct gtree *b = *link = gblock_move(&(*link)->head, bytes_in(*link));
    if (!b->head.inner || shift < 0) return false;
    uint32_t i = *path >> shift & ((1u << PATH_BITS) - 1);
    if (i < b->head.count) {
        struct gtree *child = child_at(b, i);
        bool more = compact_below(&child, path, shift - PATH_BITS);
        ((struct branch *)b->items)[i].child = child;
        if (more) return true;
    }
    *path = *path >> (shift + PATH_BITS) << (shift + PATH_BITS);
    if (i + 1 >= b->head.count) return false;
    *path |= (uint64_t)(i + 1) << shift;
    return true;
}

bool gtree_compact(struct gtree **root, uint64_t *path)
{
    if (*root != NULL && compact_below(root, path, (PATH_LEVELS - 1) * PATH_BITS)) return true;
    *path = 0;
    return false;
}

struct gblock_ref gtree_root_block(struct gtree *root)
{
    if (root == NULL) return (struct gblock_ref){.block = NULL};
    return (struct gblock_ref){.block = &root->head, .bytes = (uint32_t)bytes_in(root)};
}

/* Descends to the search key `p`, or to the first entry if `p` is NULL. */
static void descend(struct gtree_cursor *c, const struct gtree *b, const struct gtree_probe *p)
{
    for (;;) {
        uint32_t at = p != NULL ? place_of(b, p) : 0;
        if (!b->head.inner) {
            c->begin = entry_at(b, 0);
            c->at = entry_at(b, at);
            c->end = entry_at(b, b->head.count);
            return;
        }
        assert(c->depth < GTREE_HEIGHT_MAX);
        c->path[c->depth] = b;
        c->index[c->depth++] = at;
        b = child_at(b, at);
    }
}

void gtree_seek(const struct gtree *root, const struct gtree_probe *probe, struct gtree_cursor *out)
{
    out->begin = out->at = out->end = NULL;
    out->depth = 0;
    if (root != NULL) descend(out, root, probe);
}

bool gtree_previous_leaf(struct gtree_cursor *c)
{
    static const struct gtree_probe last = {.key = UINT64_MAX, .id = UINT32_MAX};
    for (; c->depth > 0; c->depth--) {
        if (c->index[c->depth - 1] == 0) continue;
        descend(c, child_at(c->path[c->depth - 1], --c->index[c->depth - 1]), &last);
        return true;
    }
    return false;
}

bool gtree_next_leaf(struct gtree_cursor *c)
{
    for (; c->depth > 0; c->depth--) {
        const struct gtree *parent = c->path[c->depth - 1];
        uint32_t at = ++c->index[c->depth - 1];
        if (at == parent->head.count) continue;
        descend(c, child_at(parent, at), NULL);
        return true;
    }
    return false;
}
