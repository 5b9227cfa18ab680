/* The full encoding: one slab node per field,
 *
 *   small   form u8 | field length u8  | value length u16 | field | value
 *   large   form u8 | 3 B unused | field length u32 | value length u32 | field | value, or a pointer to it
 *   either, for a field with a TTL: … | unused | time i64: the last bytes of the block
 *
 * A typical field thus costs 4 bytes in addition to its text, and a lookup touches only the bucket
 * and the node. A value goes to a block of its own when the node would exceed what slabs hold well:
 * overwriting a large value then leaves the node where it is. */
#include "shard/base/hash.h"
#include "shard/ds/compact.h"
#include "shard/types/hash_priv.h"
#include "shard/types/types_priv.h"

enum { NODE_LARGE = 1, NODE_OUT = 2, NODE_TIMED = 4 };

#define NODE_INLINE_MAX 512u
#define SMALL_HEAD 4u
#define LARGE_HEAD 12u

/* ---- nodes */

struct layout {
    size_t bytes; /* The node's size, rounded to a slab class. */
    uint8_t form;
};

struct node_view {
    struct bytes field, value;
    struct layout is;
    uint8_t *value_at; /* The inline value, or the pointer to it. */
};

static size_t node_head(uint8_t form)
{
    return form & NODE_LARGE ? LARGE_HEAD : SMALL_HEAD;
}

static size_t layout_bytes(uint8_t form, size_t field_len, size_t value_len)
{
    return slab_good_size(node_head(form) + field_len +
                          (form & NODE_OUT ? sizeof(void *) : value_len) +
                          (form & NODE_TIMED ? sizeof(int64_t) : 0));
}

static struct layout layout_for(size_t field_len, size_t value_len, bool timed)
{
    uint8_t form = field_len > UINT8_MAX || value_len > UINT16_MAX ? NODE_LARGE : 0;
    if (node_head(form) + field_len + value_len > NODE_INLINE_MAX && value_len > sizeof(void *))
        form = NODE_LARGE | NODE_OUT;
    if (timed) form |= NODE_TIMED;
    return (struct layout){.form = form, .bytes = layout_bytes(form, field_len, value_len)};
}

static void node_view(const void *node, struct node_view *out)
{
    uint8_t *p = (uint8_t *)(uintptr_t)node;
    uint32_t field_len = p[1], value_len;
    if (p[0] & NODE_LARGE) {
        memcpy(&field_len, p + 4, 4);
        memcpy(&value_len, p + 8, 4);
    } else {
        uint16_t len;
        memcpy(&len, p + 2, 2);
        value_len = len;
    }
    out->field = bytes_view(p + node_head(p[0]), field_len);
    out->value_at = p + node_head(p[0]) + field_len;
    const uint8_t *value = out->value_at;
    if (p[0] & NODE_OUT) memcpy(&value, out->value_at, sizeof value);
    out->value = bytes_view(value, value_len);
    out->is = (struct layout){.form = p[0], .bytes = layout_bytes(p[0], field_len, value_len)};
}

struct bytes hash_node_field(const void *node)
{
    const uint8_t *p = node;
    if (likely(!(p[0] & NODE_LARGE))) return bytes_view(p + SMALL_HEAD, p[1]);
    uint32_t len;
    memcpy(&len, p + 4, 4);
    return bytes_view(p + LARGE_HEAD, len);
}

struct bytes hash_node_value(const void *node)
{
    struct node_view v;
    node_view(node, &v);
    return v.value;
}

static int64_t view_time(const void *node, const struct node_view *v)
{
    int64_t time_ms = -1;
    if (v->is.form & NODE_TIMED)
        memcpy(&time_ms, (const uint8_t *)node + v->is.bytes - sizeof time_ms, sizeof time_ms);
    return time_ms;
}

int64_t hash_node_time(const void *node)
{
    struct node_view v;
    if (likely(!(*(const uint8_t *)node & NODE_TIMED))) return -1;
    node_view(node, &v);
    return view_time(node, &v);
}

static void node_set_time(void *node, const struct layout *is, int64_t time_ms)
{
    memcpy((uint8_t *)node + is->bytes - sizeof time_ms, &time_ms, sizeof time_ms);
}

static uint64_t node_hash(const void *node)
{
    return hash_bytes(hash_node_field(node));
}

static void node_set_lengths(uint8_t *p, uint8_t form, size_t field_len, size_t value_len)
{
    p[0] = form;
    if (form & NODE_LARGE) {
        uint32_t f = (uint32_t)field_len, v = (uint32_t)value_len;
        memset(p + 1, 0, 3);
        memcpy(p + 4, &f, 4);
        memcpy(p + 8, &v, 4);
    } else {
        uint16_t v = (uint16_t)value_len;
        p[1] = (uint8_t)field_len;
        memcpy(p + 2, &v, 2);
    }
}

/* Returns a new node, or NULL if memory runs out. time_ms is -1 for no TTL. *bytes_out is its total
 * memory. */
static void *node_try_new(struct bytes field, struct bytes value, int64_t time_ms,
                          size_t *bytes_out)
{
    struct layout is = layout_for(field.len, value.len, time_ms != -1);
    uint8_t *block = NULL;
    if (is.form & NODE_OUT) {
        block = mem_try_alloc(MEM_DATA, value.len);
        if (block == NULL) return NULL;
        memcpy(block, value.data, value.len);
    }
    uint8_t *p = slab_try_alloc(is.bytes);
    if (p == NULL) {
        mem_free(MEM_DATA, block, value.len);
        return NULL;
    }
    node_set_lengths(p, is.form, field.len, value.len);
    uint8_t *at = p + node_head(is.form);
    if (field.len > 0) memcpy(at, field.data, field.len);
    at += field.len;
    if (is.form & NODE_OUT) {
        memcpy(at, &block, sizeof block);
    } else if (value.len > 0) {
        memcpy(at, value.data, value.len);
    }
    if (time_ms != -1) node_set_time(p, &is, time_ms);
    *bytes_out = is.bytes + (is.form & NODE_OUT ? mem_good_size(value.len) : 0);
    return p;
}

static size_t node_bytes(const struct node_view *v)
{
    return v->is.bytes + (v->is.form & NODE_OUT ? mem_good_size(v->value.len) : 0);
}

static size_t node_free(void *node)
{
    struct node_view v;
    node_view(node, &v);
    size_t bytes = node_bytes(&v);
    if (v.is.form & NODE_OUT) mem_free(MEM_DATA, (void *)(uintptr_t)v.value.data, v.value.len);
    slab_free(node, v.is.bytes);
    return bytes;
}

/* ---- The hash as a whole. */

struct hash_full *hash_full_try_new(uint64_t count)
{
    struct hash_full *h = slab_try_alloc(sizeof *h);
    if (h == NULL) return NULL;
    memset(h, 0, sizeof *h);
    if (count > 0 &&
        !table_reserve(&h->fields, (uint32_t)(count < UINT32_MAX ? count : UINT32_MAX))) {
        slab_free(h, sizeof *h);
        return NULL;
    }
    return h;
}

static void drain_one(void *ctx, void *item)
{
    struct hash_full *h = ctx;
    h->node_bytes -= node_free(item);
}

static bool full_free_slice(void *full, uint32_t max)
{
    struct hash_full *h = full;
    /* Free the tree of expiry times first. That reads none of the field nodes. */
    if (h->due.count > 0 && !bptree_free_slice(&h->due, max)) return false;
    if (table_drain(&h->fields, max, drain_one, h)) return false;
    assert(h->node_bytes == 0);
    slab_free(h, sizeof *h);
    return true;
}

void hash_full_free(struct hash_full *h)
{
    while (!full_free_slice(h, UINT32_MAX)) {
    }
}

const void *hash_full_find(const struct hash_full *h, struct bytes field)
{
    return table_find(&h->fields, hash_bytes(field), field, hash_node_field, NULL);
}

static bool try_add(struct hash_full *h, uint64_t hash, struct bytes field, struct bytes value)
{
    size_t bytes;
    void *node = node_try_new(field, value, -1, &bytes);
    if (node == NULL) return false;
    if (!table_insert(&h->fields, hash, node, node_hash, NULL)) {
        node_free(node);
        return false;
    }
    h->node_bytes += bytes;
    return true;
}

bool hash_full_try_add(struct hash_full *h, struct bytes field, struct bytes value)
{
    return try_add(h, hash_bytes(field), field, value);
}

/* Replaces `node`, which expires at `before`, by `fresh`, which expires at `after`, in the tree of
 * expiry times. -1 means no TTL. */
static bool try_reorder(struct hash_full *h, void *node, int64_t before, void *fresh, int64_t after)
{
    if (before != -1 && after != -1)
        return bptree_try_move(&h->due, (double)before, node, (double)after, fresh,
                               hash_node_field);
    if (before != -1) bptree_remove(&h->due, (double)before, node, hash_node_field);
    return after == -1 || bptree_try_insert(&h->due, (double)after, fresh, hash_node_field);
}

/* Replaces a field's node by a new one with this value and expiry time. */
static bool try_replace(struct hash_full *h, const struct table_pos *pos, void *node,
                        struct bytes value, int64_t before, int64_t after)
{
    size_t bytes;
    void *fresh = node_try_new(hash_node_field(node), value, after, &bytes);
    if (fresh == NULL) return false;
    if ((before != -1 || after != -1) && !try_reorder(h, node, before, fresh, after)) {
        (void)node_free(fresh);
        return false;
    }
    table_replace(&h->fields, pos, fresh);
    h->node_bytes += bytes;
    h->node_bytes -= node_free(node);
    return true;
}

enum hash_set_result hash_full_set(struct hash_full *h, struct bytes field, struct bytes value,
                                   bool keeps)
{
    uint64_t hash = hash_bytes(field);
    struct table_pos pos;
    void *node = table_find(&h->fields, hash, field, hash_node_field, &pos);
    if (node == NULL) return try_add(h, hash, field, value) ? HASH_ADDED : HASH_NOMEM;
    struct node_view old;
    node_view(node, &old);
    int64_t before = view_time(node, &old), after = keeps ? before : -1;
    struct layout is = layout_for(field.len, value.len, after != -1);
    table_will_change(&h->fields, pos.home_index);
    if (is.form == old.is.form && is.bytes == old.is.bytes && !(is.form & NODE_OUT)) {
        node_set_lengths(node, is.form, field.len, value.len);
        if (value.len > 0) memcpy(old.value_at, value.data, value.len);
        return HASH_UPDATED;
    }
    return try_replace(h, &pos, node, value, before, after) ? HASH_UPDATED : HASH_NOMEM;
}

bool hash_full_remove(struct hash_full *h, struct bytes field)
{
    struct table_pos pos;
    void *node = table_find(&h->fields, hash_bytes(field), field, hash_node_field, &pos);
    if (node == NULL) return false;
    int64_t time_ms = hash_node_time(node);
    if (unlikely(time_ms != -1)) bptree_remove(&h->due, (double)time_ms, node, hash_node_field);
    table_remove(&h->fields, &pos, node_hash);
    h->node_bytes -= node_free(node);
    return true;
}

bool hash_full_try_set_time(struct hash_full *h, struct bytes field, int64_t time_ms)
{
    struct table_pos pos;
    struct node_view v;
    void *node = table_find(&h->fields, hash_bytes(field), field, hash_node_field, &pos);
    assert(node != NULL);
    node_view(node, &v);
    int64_t before = view_time(node, &v);
    if (before == time_ms) return true;
    table_will_change(&h->fields, pos.home_index);
    if (before == -1 || time_ms == -1) return try_replace(h, &pos, node, v.value, before, time_ms);
    if (!try_reorder(h, node, before, node, time_ms)) return false;
    node_set_time(node, &v.is, time_ms);
    return true;
}

/* ---- The operations that every full encoding has. */

static uint64_t full_len(const void *full)
{
    return ((const struct hash_full *)full)->fields.count;
}

static size_t full_bytes(const void *full)
{
    const struct hash_full *h = full;
    return slab_good_size(sizeof *h) + table_bytes(&h->fields) + h->due.bytes + h->node_bytes;
}

static void *full_try_copy(const void *full)
{
    const struct hash_full *h = full;
    struct hash_full *copy = hash_full_try_new(h->fields.count);
    if (copy == NULL) return NULL;
    struct window w;
    window_start(&w, &h->fields);
    for (const void *node; (node = window_next(&w)) != NULL;) {
        struct node_view v;
        node_view(node, &v);
        int64_t time_ms = view_time(node, &v);
        if (hash_full_try_add(copy, v.field, v.value) &&
            (time_ms == -1 || hash_full_try_set_time(copy, v.field, time_ms)))
            continue;
        hash_full_free(copy);
        return NULL;
    }
    return copy;
}

struct sum {
    uint64_t bytes, timed;
};

static void sum_node(void *ctx, void *item)
{
    struct sum *sum = ctx;
    struct node_view v;
    node_view(item, &v);
    sum->bytes += node_bytes(&v);
    sum->timed += (v.is.form & NODE_TIMED) != 0;
}

static bool check_order(const struct hash_full *h)
{
    struct bptree_cursor c;
    double score;
    void *node;
    bptree_seek(&h->due, 0, 1, &c);
    while (bptree_next(&c, 1, &score, &node))
        if (hash_full_find(h, hash_node_field(node)) != node ||
            score != (double)hash_node_time(node))
            return false;
    return bptree_check(&h->due, hash_node_field);
}

static bool full_check(const void *full)
{
    const struct hash_full *h = full;
    struct sum sum = {0};
    for (uint32_t i = 0; i < h->fields.buckets; i++)
        table_bucket_each(&h->fields, i, sum_node, &sum);
    return sum.bytes == h->node_bytes && sum.timed == h->due.count &&
           table_check(&h->fields, hash_node_field, node_hash) && check_order(h);
}

static void *move_node(void *full, void *node)
{
    struct node_view v;
    node_view(node, &v);
    if (v.is.form & NODE_OUT) {
        void *value = mem_move((void *)(uintptr_t)v.value.data, v.value.len);
        memcpy(v.value_at, &value, sizeof value);
    }
    void *to = slab_begin_move(node, v.is.bytes);
    if (to == NULL) return node;
    int64_t time_ms = view_time(node, &v);
    bool moved = try_reorder(full, node, time_ms, to, time_ms);
    /* This cannot fail, because the field's expiry time, its score in the tree, is unchanged. */
    assert(moved);
    slab_end_move(node, v.is.bytes);
    return to;
}

static bool full_compact(void **full, uint64_t at[static 2])
{
    return full_compact_table(full, sizeof(struct hash_full), at, move_node,
                              offsetof(struct hash_full, due));
}

const struct full_ops hash_full_ops = {
    .compact = full_compact,
    .len = full_len,
    .bytes = full_bytes,
    .cost = full_len,
    .free_slice = full_free_slice,
    .try_copy = full_try_copy,
    .check = full_check,
};
