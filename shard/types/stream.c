/* Stores the entries of streams, in the blocks that stream_priv.h describes. The last block grows
 * as entries arrive, and is cut to size when the next one begins; the others never move. A block
 * begins when it would in Redis, by Redis's sizes, because trimming with "~" depends on that. */
#include "shard/types/stream.h"

#include "shard/ds/listpack.h"
#include "shard/types/stream_priv.h"
#include "shard/types/types_priv.h"
#include "shard/types/value.h"

#define REDIS_LISTPACK_FRAME 7u /* Redis counts a listpack's header and end byte. */
/* The largest block, even if stream-node-max-bytes allows more. */
#define BLOCK_BYTES_MAX (1u << 30)
/* An upper bound on an entry's numeric elements: its flags, ms, seq, field count and trailing
 * element count. */
#define ENTRY_NUMBERS_BYTES_MAX 60u

/* ---- memory */

size_t stream__block_bytes(const struct stream_block *b)
{
    return sizeof *b + b->cap;
}

/* Returns a block with at least `room` bytes of data. */
static struct stream_block *block_try_new(size_t room)
{
    size_t bytes = slab_good_size(sizeof(struct stream_block) + room);
    if (bytes > UINT32_MAX) return NULL;
    struct stream_block *b = slab_try_alloc(bytes);
    if (b == NULL) return NULL;
    *b = (struct stream_block){.cap = (uint32_t)(bytes - sizeof *b)};
    return b;
}

static void count_bytes(struct stream *s, struct idtree_node *leaf, int64_t change)
{
    s->bytes += (uint64_t)change;
    leaf->sum_bytes += (uint64_t)change;
}

static void block_free(struct stream *s, struct idtree_node *leaf, struct stream_block *b)
{
    count_bytes(s, leaf, -(int64_t)stream__block_bytes(b));
    slab_free(b, stream__block_bytes(b));
}

/* Moves the last block to an allocation of another size. */
static struct stream_block *tail_try_move(struct stream *s, struct stream_block *old, size_t room)
{
    struct stream_block *b = block_try_new(room);
    if (b == NULL) return NULL;
    uint32_t cap = b->cap;
    memcpy(b, old, sizeof *b + old->used);
    b->cap = cap;
    struct idtree_node *leaf = s->blocks.last;
    leaf->entries[leaf->count - 1].item = b;
    count_bytes(s, leaf, (int64_t)stream__block_bytes(b));
    block_free(s, leaf, old);
    return b;
}

/* ---- Adding entries. */

static size_t int_size(int64_t v)
{
    struct lp_item item;
    lp_item_int(v, &item);
    return item.size;
}

static inline uint8_t *put_int(uint8_t *p, int64_t v)
{
    /* A small integer takes two bytes: the entry's head and its back length. */
    if (likely(v >= 0 && v < 128)) {
        p[0] = (uint8_t)v;
        p[1] = 1;
        return p + 2;
    }
    struct lp_item item;
    lp_item_int(v, &item);
    return lp_write(p, &item);
}

static inline uint8_t *put_text(uint8_t *p, struct bytes text)
{
    struct lp_item item;
    lp_item_text(text, &item);
    return lp_write(p, &item);
}

/* Returns true if an entry with this much text still goes into the block. */
static bool belongs(const struct stream_block *b, size_t text_bytes)
{
    uint64_t max_bytes = type_limits.stream_node_bytes, max_count = type_limits.stream_node_entries;
    if (max_bytes == 0 || max_bytes > BLOCK_BYTES_MAX) max_bytes = BLOCK_BYTES_MAX;
    size_t bytes = REDIS_LISTPACK_FRAME + int_size(b->live) + int_size(b->dead) + b->used;
    if (bytes + text_bytes >= max_bytes) return false;
    return max_count == 0 || (uint64_t)b->live + b->dead < max_count;
}

static struct stream_block *begin_block(struct stream *s, struct stream_id id,
                                        const struct bytes *pairs, uint32_t count, size_t room)
{
    struct idtree_node *last = s->blocks.last;
    if (last != NULL) {
        struct stream_block *b = last->entries[last->count - 1].item;
        if (slab_good_size(sizeof *b + b->used) < stream__block_bytes(b))
            (void)tail_try_move(s, b, b->used); /* If this fails, the block keeps its slack. */
    }
    struct stream_block *b = block_try_new(room);
    if (b == NULL) return NULL;
    if (!idtree_try_add(&s->blocks, id, b)) {
        slab_free(b, stream__block_bytes(b));
        return NULL;
    }
    count_bytes(s, s->blocks.last, (int64_t)stream__block_bytes(b));
    b->first = id;
    uint8_t *p = put_int(b->data, count);
    for (uint32_t i = 0; i < count; i++)
        p = put_text(p, pairs[2 * (size_t)i]);
    b->begin = b->used = (uint32_t)(put_int(p, 0) - b->data);
    return b;
}

static bool has_same_fields(const struct stream_block *b, const struct bytes *pairs, uint32_t count)
{
    int64_t names;
    const uint8_t *p = b->data;
    if (!lp_int(p, &names) || names != (int64_t)count) return false;
    for (uint32_t i = 0; i < count; i++) {
        struct lp_item item;
        p = lp_next(p);
        lp_item_text(pairs[2 * (size_t)i], &item);
        if (!lp_matches(p, &item)) return false;
    }
    return true;
}

static void write_entry(struct stream_block *b, struct stream_id id, const struct bytes *pairs,
                        uint32_t count)
{
    bool same = has_same_fields(b, pairs, count);
    uint8_t *p = put_int(b->data + b->used, same ? ENTRY_SAME_FIELDS : 0);
    p = put_int(p, (int64_t)(id.ms - b->first.ms));
    p = put_int(p, (int64_t)(id.seq - b->first.seq));
    if (!same) p = put_int(p, count);
    for (size_t i = 0; i < count; i++) {
        if (!same) p = put_text(p, pairs[2 * i]);
        p = put_text(p, pairs[2 * i + 1]);
    }
    p = put_int(p, same ? 3 + (int64_t)count : 4 + 2 * (int64_t)count);
    b->used = (uint32_t)(p - b->data);
    assert(b->used <= b->cap);
    b->live++;
}

bool stream_try_add(struct stream *s, struct stream_id id, const struct bytes *pairs,
                    uint32_t count)
{
    assert(stream_id_compare(id, s->last) > 0);
    size_t text = 0, names = 0;
    for (size_t i = 0; i < 2 * (size_t)count; i += 2) {
        names += pairs[i].len;
        text += pairs[i].len + pairs[i + 1].len;
    }
    struct idtree_node *last = s->blocks.last;
    struct stream_block *b = last == NULL ? NULL : last->entries[last->count - 1].item;
    /* Reserve an upper bound of the entry's size. The unused space is freed when the block is
     * full. */
    size_t room = text + 2 * (size_t)count * LP_ENTRY_OVERHEAD_MAX + ENTRY_NUMBERS_BYTES_MAX;
    if (b == NULL || !belongs(b, text)) {
        size_t head = names + (size_t)count * LP_ENTRY_OVERHEAD_MAX + ENTRY_NUMBERS_BYTES_MAX;
        b = begin_block(s, id, pairs, count, head + room);
    } else if (b->cap - b->used < room) {
        size_t wish = b->used + room, twice = 2 * (size_t)b->used;
        b = tail_try_move(s, b, wish > twice ? wish : twice);
    }
    if (unlikely(b == NULL)) return false;
    write_entry(b, id, pairs, count);
    s->blocks.last->sum++;
    if (s->count++ == 0) s->first = id;
    s->last = id;
    s->added++;
    return true;
}

/* ---- Reading entries. */

static inline int64_t take_int(const uint8_t **p)
{
    int64_t v = **p;
    if (likely(v < 128)) {
        *p += 2;
        return v;
    }
    bool ok = lp_int(*p, &v);
    assert(ok);
    *p = lp_next(*p);
    return v;
}

static const struct stream_block *block_at(struct idtree_cursor at)
{
    return idtree_at(at)->item;
}

/* Reads the entry that begins at p, and returns its flags. */
static int64_t read_entry(struct stream_iter *it, const struct stream_block *b, const uint8_t *p)
{
    it->entry = p;
    int64_t flags = take_int(&p);
    it->id.ms = b->first.ms + (uint64_t)take_int(&p);
    it->id.seq = b->first.seq + (uint64_t)take_int(&p);
    const uint8_t *names = b->data;
    if (flags & ENTRY_SAME_FIELDS) {
        it->pairs = (uint32_t)take_int(&names);
        it->names = names;
    } else {
        it->pairs = (uint32_t)take_int(&p);
        it->names = NULL;
    }
    it->value = p;
    return flags;
}

static const uint8_t *entry_end(const struct stream_iter *it)
{
    const uint8_t *p = it->value;
    for (uint64_t left = (it->names != NULL ? 1 : 2) * (uint64_t)it->pairs + 1; left > 0; left--)
        p = lp_next(p);
    return p;
}

/* Returns the entry that ends at `end`. */
static const uint8_t *entry_before(const uint8_t *end)
{
    const uint8_t *p = lp_before(end), *count = p;
    for (int64_t left = take_int(&count); left > 0; left--)
        p = lp_before(p);
    return p;
}

void stream_iter_start(const struct stream *s, struct stream_id from, struct stream_id to,
                       bool back, struct stream_iter *it)
{
    it->from = from;
    it->to = to;
    it->back = back;
    it->next = NULL;
    it->at = idtree_until(&s->blocks, back ? to : from);
    if (it->at.leaf == NULL && !back) it->at = idtree_from(&s->blocks, from);
}

static bool next_forward(struct stream_iter *it)
{
    while (it->at.leaf != NULL) {
        const struct stream_block *b = block_at(it->at);
        const uint8_t *p = it->next != NULL ? it->next : b->data + b->begin;
        while (p != b->data + b->used) {
            int64_t flags = read_entry(it, b, p);
            p = entry_end(it);
            if (stream_id_compare(it->id, it->to) > 0) return false;
            if ((flags & ENTRY_DELETED) || stream_id_compare(it->id, it->from) < 0) continue;
            it->next = p;
            return true;
        }
        idtree_step(&it->at, false);
        it->next = NULL;
    }
    return false;
}

static bool next_backward(struct stream_iter *it)
{
    while (it->at.leaf != NULL) {
        const struct stream_block *b = block_at(it->at);
        const uint8_t *p = it->next != NULL ? it->next : b->data + b->used;
        while (p != b->data + b->begin) {
            p = entry_before(p);
            int64_t flags = read_entry(it, b, p);
            if (stream_id_compare(it->id, it->from) < 0) return false;
            if ((flags & ENTRY_DELETED) || stream_id_compare(it->id, it->to) > 0) continue;
            it->next = p;
            return true;
        }
        idtree_step(&it->at, true);
        it->next = NULL;
    }
    return false;
}

bool stream_iter_next(struct stream_iter *it)
{
    return it->back ? next_backward(it) : next_forward(it);
}

void stream_iter_pair(struct stream_iter *it, char tmp_f[NUM_I64_TEXT_MAX],
                      char tmp_v[NUM_I64_TEXT_MAX], struct bytes *field, struct bytes *value)
{
    const uint8_t **name = it->names != NULL ? &it->names : &it->value;
    *field = lp_text(*name, tmp_f);
    *name = lp_next(*name);
    *value = lp_text(it->value, tmp_v);
    it->value = lp_next(it->value);
}

bool stream_has(const struct stream *s, struct stream_id id)
{
    struct stream_iter it;
    stream_iter_start(s, id, id, false, &it);
    return stream_iter_next(&it);
}

bool stream_has_after(const struct stream *s, struct stream_id id)
{
    struct stream_iter it;
    if (s->count == 0 || stream_id_compare(id, s->last) >= 0) return false;
    stream_iter_start(s, stream_id_next(id), STREAM_ID_MAX, false, &it);
    return stream_iter_next(&it);
}

struct stream_id stream_last_entry(const struct stream *s)
{
    struct stream_iter it;
    stream_iter_start(s, STREAM_ID_MIN, STREAM_ID_MAX, true, &it);
    return stream_iter_next(&it) ? it.id : STREAM_ID_MIN;
}

/* ---- Deleting entries. */

static void find_first(struct stream *s)
{
    struct stream_iter it;
    stream_iter_start(s, STREAM_ID_MIN, STREAM_ID_MAX, false, &it);
    s->first = stream_iter_next(&it) ? it.id : STREAM_ID_MIN;
}

static void drop_block(struct stream *s, struct idtree_cursor at)
{
    struct stream_block *b = idtree_at(at)->item;
    struct stream_id id = b->first;
    at.leaf->sum -= b->live;
    s->count -= b->live;
    block_free(s, at.leaf, b);
    (void)idtree_remove(&s->blocks, id);
}

/* Marks the iterator's entry as deleted. It must not be the last live one in its block. */
static void mark_deleted(struct stream *s, const struct stream_iter *it)
{
    struct stream_block *b = idtree_at(it->at)->item;
    b->data[it->entry - b->data] |= ENTRY_DELETED;
    b->live--;
    b->dead++;
    it->at.leaf->sum--;
    s->count--;
}

static void delete_at(struct stream *s, const struct stream_iter *it)
{
    if (block_at(it->at)->live == 1)
        drop_block(s, it->at);
    else
        mark_deleted(s, it);
}

bool stream_remove(struct stream *s, struct stream_id id)
{
    struct stream_iter it;
    stream_iter_start(s, id, id, false, &it);
    if (!stream_iter_next(&it)) return false;
    delete_at(s, &it);
    if (stream_id_compare(id, s->first) == 0) find_first(s);
    if (stream_id_compare(id, s->max_deleted) > 0) s->max_deleted = id;
    return true;
}

/* ---- trimming */

static struct stream_id last_id(const struct stream_block *b)
{
    struct stream_iter it;
    const uint8_t *p = b->data + b->used;
    while (p != b->data + b->begin) {
        p = entry_before(p);
        if (!(read_entry(&it, b, p) & ENTRY_DELETED)) break;
    }
    return it.id;
}

static bool within_limit(const struct stream_trim *how, uint64_t gone, uint64_t more)
{
    return how->limit == 0 || gone + more <= how->limit;
}

/* Trims whole leaves of up to 32 blocks each. The blocks are not read until they are freed
 * later. */
static void cut_leaves(struct stream *s, const struct stream_trim *how, uint64_t *gone,
                       struct record **rest_out)
{
    struct idtree_node *leaf;
    while ((leaf = s->blocks.first) != s->blocks.last) {
        const struct stream_block *next = leaf->next->entries[0].item;
        /* The next leaf's first ID is an upper bound of this leaf's IDs. */
        bool all = how->max_len != UINT64_MAX ? s->count - leaf->sum >= how->max_len
                                              : stream_id_compare(next->first, how->min_id) <= 0;
        if (!all || !within_limit(how, *gone, leaf->sum)) break;
        if (*rest_out == NULL) *rest_out = stream__try_new_rest();
        if (*rest_out == NULL) break; /* Without memory, trimming continues block by block. */
        struct stream *rest = stream_of(*rest_out);
        (void)idtree_take_leaf(&s->blocks);
        *gone += leaf->sum;
        s->count -= leaf->sum;
        s->bytes -= leaf->sum_bytes;
        rest->bytes += leaf->sum_bytes + idtree_leaf_bytes(leaf);
        /* In the trimmed remainder, `count` is the number of blocks, not of entries. */
        rest->count += leaf->count;
        leaf->next = rest->loose;
        rest->loose = leaf;
    }
}

/* Updates the groups for an entry that is about to be trimmed. */
/* Removes the entries from `from` up to and including `to` from all groups' pending entries. */
static void forget_entries(struct stream *s, const struct stream_trim *how, struct stream_id from,
                           struct stream_id to)
{
    struct stream_iter it;
    for (uint64_t i = 0; i < s->groups.count; i++) {
        struct stream_group *g = stream_names_at(&s->groups, i);
        struct idtree_cursor at = idtree_from(&g->pending, from);
        if (at.leaf == NULL || stream_id_compare(idtree_at(at)->id, to) > 0) continue;
        stream_iter_start(s, idtree_at(at)->id, to, false, &it);
        while (stream_iter_next(&it))
            if (stream_ack(s, g, it.id) && how->ids_out != NULL)
                buf_add(how->ids_out, &(struct stream_reference){i, it.id},
                        sizeof(struct stream_reference));
    }
}

static void cut_blocks(struct stream *s, const struct stream_trim *how, uint64_t *gone)
{
    while (s->blocks.first != NULL) {
        struct idtree_cursor at = {.leaf = s->blocks.first};
        const struct stream_block *b = block_at(at);
        uint32_t live = b->live;
        bool all = how->max_len != UINT64_MAX ? s->count - live >= how->max_len
                                              : stream_id_compare(last_id(b), how->min_id) < 0;
        if (!all || !within_limit(how, *gone, live)) break;
        if (how->refs == STREAM_DELREF) forget_entries(s, how, b->first, last_id(b));
        drop_block(s, at);
        *gone += live;
    }
}

static bool is_done(const struct stream *s, const struct stream_trim *how, uint64_t gone,
                    struct stream_id next)
{
    if (how->max_len != UINT64_MAX ? s->count <= how->max_len
                                   : stream_id_compare(next, how->min_id) >= 0)
        return true;
    return !within_limit(how, gone, 1);
}

/* Bounds the search for acknowledged entries when trimming with ACKED. */
struct acked_search {
    /* The lowest last-delivered ID of all groups. No later entry has been read by all of them. */
    struct stream_id read;
    /* The first ID of the block being searched, and whether that block is the last one to
     * search. */
    struct stream_id block;
    bool in_last_block;
};

/* Returns true when the search must stop. As in Redis, MAXLEN ~ stops after the first block that
 * holds more entries than remain to be trimmed. */
static bool acked_search_ends(struct acked_search *a, const struct stream *s,
                              const struct stream_trim *how, const struct stream_iter *it)
{
    const struct stream_block *b = block_at(it->at);
    if (stream_id_compare(it->id, a->read) > 0) return true;
    if (stream_id_compare(b->first, a->block) == 0) return false;
    if (a->in_last_block) return true;
    a->block = b->first;
    a->in_last_block =
        how->blocks && how->max_len != UINT64_MAX && s->count - b->live < how->max_len;
    return false;
}

/* Trims entry by entry, within a block or because groups must be consulted. */
static void cut_entries(struct stream *s, const struct stream_trim *how, uint64_t *gone)
{
    struct stream_iter it;
    struct stream_id from = STREAM_ID_MIN;
    struct acked_search search = {.block = STREAM_ID_MIN};
    if (how->refs == STREAM_ACKED) search.read = stream_read_by_all(s);
    for (bool again = true; again;) {
        again = false;
        stream_iter_start(s, from, STREAM_ID_MAX, false, &it);
        while (!again && stream_iter_next(&it) && !is_done(s, how, *gone, it.id)) {
            if (how->refs == STREAM_ACKED && acked_search_ends(&search, s, how, &it)) return;
            if (how->refs == STREAM_ACKED && stream_is_wanted(s, it.id)) continue;
            if (how->refs == STREAM_DELREF) forget_entries(s, how, it.id, it.id);
            if (how->refs == STREAM_ACKED && s->groups.count > 0 && how->ids_out != NULL)
                buf_add(how->ids_out, &it.id, sizeof it.id);
            /* Deleting a block's last entry invalidates the iterator. */
            again = block_at(it.at)->live == 1;
            from = it.id;
            delete_at(s, &it);
            ++*gone;
        }
    }
}

uint64_t stream_trim(struct stream *s, const struct stream_trim *how, struct record **rest_out)
{
    uint64_t gone = 0;
    bool plain = how->refs == STREAM_KEEPREF || s->groups.count == 0;
    *rest_out = NULL;
    if (plain) cut_leaves(s, how, &gone, rest_out);
    if (plain || how->refs == STREAM_DELREF) cut_blocks(s, how, &gone);
    if (!how->blocks || how->refs == STREAM_ACKED) cut_entries(s, how, &gone);
    if (gone > 0) find_first(s);
    return gone;
}
