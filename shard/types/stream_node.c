/* Exports and imports the blocks of streams. An imported node is untrusted, so every element is
 * validated. */
#include "shard/base/assert.h"
#include "shard/ds/listpack.h"
#include "shard/types/stream_priv.h"

/* Adds a copy of a block to the tree, and returns it. The caller updates the sums of its leaf. */
static struct stream_block *try_add_block(struct stream *s, const struct stream_block *head,
                                          const uint8_t *data)
{
    size_t bytes = slab_good_size(sizeof *head + head->used);
    struct stream_block *b = slab_try_alloc(bytes);
    if (b == NULL) return NULL;
    *b = *head;
    b->cap = (uint32_t)(bytes - sizeof *b);
    memcpy(b->data, data, head->used);
    if (!idtree_try_add(&s->blocks, b->first, b)) {
        slab_free(b, bytes);
        return NULL;
    }
    s->bytes += bytes;
    return b;
}

bool stream__try_append_block(struct stream *s, const struct stream_block *head,
                              const uint8_t *data)
{
    const struct stream_block *b = try_add_block(s, head, data);
    if (b == NULL) return false;
    s->blocks.last->sum += b->live;
    s->blocks.last->sum_bytes += stream__block_bytes(b);
    return true;
}

static void recount_leaf(struct idtree_node *leaf)
{
    if (leaf == NULL) return;
    leaf->sum = leaf->sum_bytes = 0;
    for (uint32_t i = 0; i < leaf->count; i++) {
        const struct stream_block *b = leaf->entries[i].item;
        leaf->sum += b->live;
        leaf->sum_bytes += stream__block_bytes(b);
    }
}

bool stream_try_insert_block(struct stream *s, struct idtree_cursor from)
{
    const struct stream_block *b = idtree_at(from)->item;
    struct idtree_node *before = idtree_until(&s->blocks, b->first).leaf,
                       *after = idtree_from(&s->blocks, b->first).leaf;
    /* The tree splits a leaf in its middle only if the leaf has no sums. */
    if (before != NULL) before->sum_bytes = 0;
    if (after != NULL) after->sum_bytes = 0;
    if (try_add_block(s, b, b->data) == NULL) {
        recount_leaf(before);
        recount_leaf(after);
        return false;
    }
    struct idtree_node *leaf = idtree_from(&s->blocks, b->first).leaf;
    recount_leaf(leaf->prev);
    recount_leaf(leaf);
    recount_leaf(leaf->next);
    return true;
}

void stream_node_at(struct idtree_cursor at, struct stream_node *out)
{
    const struct stream_block *b = idtree_at(at)->item;
    *out = (struct stream_node){.first = b->first,
                                .live = b->live,
                                .dead = b->dead,
                                .elements = bytes_view(b->data, b->used)};
}

/* ---- Validating nodes. */

struct reader {
    const uint8_t *at, *end;
    bool bad;
};

static int64_t take_int(struct reader *r)
{
    int64_t v = 0;
    if (r->at == r->end || !lp_int(r->at, &v))
        r->bad = true;
    else
        r->at = lp_next(r->at);
    return v;
}

static void skip(struct reader *r, int64_t count)
{
    for (; count > 0 && !r->bad; count--) {
        if (r->at == r->end)
            r->bad = true;
        else
            r->at = lp_next(r->at);
    }
}

struct found {
    struct stream_id first, last; /* `first` is the first entry that is not deleted. */
    uint32_t live, dead;
};

/* `names` is the number of fields of the first entry. */
static void check_entry(struct reader *r, struct stream_id base, int64_t names, struct found *f)
{
    struct stream_id id = base;
    int64_t flags = take_int(r);
    id.ms += (uint64_t)take_int(r);
    id.seq += (uint64_t)take_int(r);
    bool same = flags & ENTRY_SAME_FIELDS, is_first = f->live + f->dead == 0;
    int64_t pairs = same ? names : take_int(r), most = r->end - r->at;
    if (flags < 0 || flags > (ENTRY_DELETED | ENTRY_SAME_FIELDS) || pairs < 1 || pairs > most ||
        stream_id_compare(id, is_first ? base : f->last) < (is_first ? 0 : 1)) {
        r->bad = true;
        return;
    }
    skip(r, same ? pairs : 2 * pairs);
    if (take_int(r) != (same ? 3 + pairs : 4 + 2 * pairs)) r->bad = true;
    f->last = id;
    if (flags & ENTRY_DELETED)
        f->dead++;
    else if (f->live++ == 0)
        f->first = id;
}

static bool check_node(const struct stream_node *n, struct found *f, uint32_t *begin_out)
{
    uint64_t elements;
    struct reader r = {.at = n->elements.data, .end = n->elements.data + n->elements.len};
    *f = (struct found){.live = 0};
    if (n->elements.len > STREAM_ENTRY_BYTES_MAX || !lp_check_entries(n->elements, &elements))
        return false;
    int64_t names = take_int(&r);
    skip(&r, names);
    if (take_int(&r) != 0 || names < 1) return false;
    *begin_out = (uint32_t)(r.at - n->elements.data);
    while (!r.bad && r.at != r.end)
        check_entry(&r, n->first, names, f);
    return !r.bad && f->live + f->dead > 0 && f->live == n->live && f->dead == n->dead;
}

enum rc stream_try_add_node(struct stream *s, const struct stream_node *n)
{
    struct found f;
    struct stream_block head = {
        .first = n->first, .live = n->live, .dead = n->dead, .used = (uint32_t)n->elements.len};
    if (!check_node(n, &f, &head.begin)) return RC_CORRUPT;
    if (s->blocks.count > 0 && stream_id_compare(n->first, s->last) <= 0) return RC_CORRUPT;
    /* Skip a node without live entries, which XTRIM MINID can leave in Valkey. */
    if (n->live == 0) return RC_OK;
    if (!stream__try_append_block(s, &head, n->elements.data)) return RC_NOMEM;
    if (s->count == 0) s->first = f.first;
    s->count += n->live;
    s->added += n->live;
    s->last = f.last;
    return RC_OK;
}
