/* The operations that streams share with all types: creating, copying, checking, and freeing in
 * slices. */
#include "shard/base/assert.h"
#include "shard/ds/listpack.h"
#include "shard/types/stream_priv.h"
#include "shard/types/types_priv.h"

/* ---- Creating a stream. */

struct record *stream_try_new(struct bytes key, int64_t expire_ms)
{
    struct stream *s = slab_try_alloc(sizeof *s);
    if (s == NULL) return NULL;
    *s = (struct stream){.count = 0};
    struct record *r = record_try_new(key, VALUE_STREAM, ENC_STREAM, 0, true, expire_ms);
    if (r == NULL)
        slab_free(s, sizeof *s);
    else
        record_out(r)->ptr = s;
    return r;
}

struct record *stream__try_new_rest(void)
{
    return stream_try_new(bytes_view(NULL, 0), -1);
}

/* ---- Freeing a stream. */

static void free_leaf(struct stream *s, struct idtree_node *leaf)
{
    for (uint32_t i = 0; i < leaf->count; i++) {
        struct stream_block *b = leaf->entries[i].item;
        slab_free(b, stream__block_bytes(b));
    }
    s->bytes -= leaf->sum_bytes;
    idtree_free_leaf(leaf);
}

static bool full_free_slice(void *full, uint32_t max)
{
    struct stream *s = full;
    while (s->loose != NULL || s->blocks.root != NULL) {
        if (max == 0) return false;
        struct idtree_node *leaf = s->loose;
        if (leaf != NULL) {
            s->loose = leaf->next;
            s->bytes -= idtree_leaf_bytes(leaf);
        } else {
            leaf = idtree_take_leaf(&s->blocks);
        }
        max -= max < leaf->count ? max : leaf->count;
        free_leaf(s, leaf);
    }
    while (s->groups.count > 0)
        if (!stream__free_group_slice(s, stream_names_at(&s->groups, 0), &max)) return false;
    if (!stream__free_idmp_slice(s, &max)) return false;
    slab_free(s, sizeof *s);
    return true;
}

/* ---- Copying and checking. */

static uint64_t full_len(const void *full)
{
    return ((const struct stream *)full)->count;
}

static size_t full_bytes(const void *full)
{
    const struct stream *s = full;
    return slab_good_size(sizeof *s) + s->blocks.bytes + s->bytes;
}

static uint64_t full_cost(const void *full)
{
    const struct stream *s = full;
    uint64_t cost = s->blocks.count + (s->loose == NULL ? 0 : s->count);
    for (uint64_t i = 0; i < s->groups.count && i < 64; i++) {
        const struct stream_group *g = stream_names_at(&s->groups, i);
        cost += 1 + g->pending.count + g->consumers.count;
    }
    return cost + (s->idmp == NULL ? 0 : s->idmp->tracked);
}

static bool try_copy_blocks(const struct stream *from, struct stream *to)
{
    struct idtree_cursor at = idtree_from(&from->blocks, STREAM_ID_MIN);
    for (; at.leaf != NULL; idtree_step(&at, false)) {
        const struct stream_block *b = idtree_at(at)->item;
        if (!stream__try_append_block(to, b, b->data)) return false;
    }
    return true;
}

static void *full_try_copy(const void *full)
{
    const struct stream *from = full;
    struct stream *s = slab_try_alloc(sizeof *s);
    if (s == NULL) return NULL;
    *s = (struct stream){.count = from->count,
                         .longest_name = from->longest_name,
                         .added = from->added,
                         .first = from->first,
                         .last = from->last,
                         .max_deleted = from->max_deleted};
    if (try_copy_blocks(from, s) && stream__try_copy_groups(from, s) &&
        stream__try_copy_idmp(from, s))
        return s;
    while (!full_free_slice(s, UINT32_MAX)) {
    }
    return NULL;
}

static bool check_block(const struct stream_block *b)
{
    uint64_t elements;
    return b->live > 0 && b->used <= b->cap && b->begin < b->used &&
           lp_check_entries(bytes_view(b->data, b->used), &elements);
}

/* Checks the sums that a leaf keeps. */
static bool check_leaf(const struct idtree_node *leaf)
{
    uint64_t live = 0, bytes = 0;
    for (uint32_t i = 0; i < leaf->count; i++) {
        const struct stream_block *b = leaf->entries[i].item;
        if (!check_block(b)) return false;
        live += b->live;
        bytes += stream__block_bytes(b);
    }
    return live == leaf->sum && bytes == leaf->sum_bytes;
}

static bool check_order(const struct stream *s)
{
    struct stream_iter it;
    struct stream_id before = STREAM_ID_MIN;
    uint64_t count = 0;
    stream_iter_start(s, STREAM_ID_MIN, STREAM_ID_MAX, false, &it);
    for (; stream_iter_next(&it); count++) {
        if (stream_id_compare(before, it.id) >= 0) return false;
        if (count == 0 && stream_id_compare(s->first, it.id) != 0) return false;
        before = it.id;
    }
    return count == s->count && stream_id_compare(before, s->last) <= 0;
}

static bool full_check(const void *full)
{
    const struct stream *s = full;
    uint64_t bytes = 0;
    if (!idtree_check(&s->blocks) || s->loose != NULL) return false;
    for (const struct idtree_node *leaf = s->blocks.first; leaf != NULL; leaf = leaf->next) {
        if (!check_leaf(leaf)) return false;
        bytes += leaf->sum_bytes;
    }
    if (!stream__check_groups(s, &bytes) || !stream__check_idmp(s, &bytes)) return false;
    return bytes == s->bytes && check_order(s);
}

const struct full_ops stream_full_ops = {
    .compact = stream__compact,
    .len = full_len,
    .bytes = full_bytes,
    .cost = full_cost,
    .free_slice = full_free_slice,
    .try_copy = full_try_copy,
    .check = full_check,
};
