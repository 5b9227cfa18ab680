/* engines/search/field/sparse.c: sparse vectors as an inverted index: for each dimension and window, the documents that have
 * a weight there. A query adds up exact dot products, window by window. */
#include <math.h>

#include "engines/search/field/field.h"
#include "shard/base/hash.h"
#include "shard/ds/table.h"

struct pair { /* as in a blob; in a list, `number` is the document's place in its window */
    uint32_t number;
    float weight;
};

struct list {
    uint64_t id; /* dimension and window */
    uint32_t count, cap;
    struct pair *docs; /* in no order */
};

struct sparse {
    struct table lists;
    uint64_t bytes; /* of the lists */
};

static struct pair pair_at(struct bytes blob, size_t at)
{
    struct pair p;
    memcpy(&p, blob.data + at, sizeof p);
    return p;
}

bool sparse_is_valid(struct bytes blob, uint32_t dim)
{
    if (blob.len % sizeof(struct pair) != 0 || blob.len / sizeof(struct pair) > SPARSE_PAIRS_MAX)
        return false;
    for (size_t at = 0; at < blob.len; at += sizeof(struct pair)) {
        struct pair p = pair_at(blob, at);
        if (!isfinite(p.weight) || (dim != 0 && p.number >= dim)) return false;
    }
    return true;
}

/* ---- lists */

static struct bytes key_of(const void *item)
{
    const struct list *l = item;
    return bytes_view(&l->id, sizeof l->id);
}

static uint64_t hash_of(const void *item)
{
    return hash_bytes(key_of(item));
}

static uint64_t list_id(uint32_t dimension, uint32_t doc)
{
    return (uint64_t)dimension << 32 | doc / WINDOW_DOCS;
}

static struct list *find_list(const struct sparse *s, uint64_t id, struct table_pos *pos)
{
    struct list like = {.id = id};
    return table_find(&s->lists, hash_of(&like), key_of(&like), key_of, pos);
}

static struct list *list_with_room(struct sparse *s, uint64_t id)
{
    struct list *l = find_list(s, id, NULL);
    if (l == NULL) {
        l = mem_zalloc(MEM_ENGINE, sizeof *l);
        l->id = id;
        if (!table_insert(&s->lists, hash_of(l), l, hash_of, NULL)) mem_die(sizeof *l);
        s->bytes += sizeof *l;
    }
    if (l->count < l->cap) return l;
    uint32_t cap = l->cap + l->cap / 2 + 2;
    l->docs = mem_resize(MEM_ENGINE, l->docs, l->cap * sizeof *l->docs, cap * sizeof *l->docs);
    s->bytes += (cap - l->cap) * sizeof *l->docs;
    l->cap = cap;
    return l;
}

static void free_list(void *ctx, void *item)
{
    struct sparse *s = ctx;
    struct list *l = item;
    s->bytes -= sizeof *l + l->cap * sizeof *l->docs;
    mem_free(MEM_ENGINE, l->docs, l->cap * sizeof *l->docs);
    mem_free(MEM_ENGINE, l, sizeof *l);
}

/* ---- vectors */

struct sparse *sparse_new(void)
{
    return mem_zalloc(MEM_ENGINE, sizeof(struct sparse));
}

bool sparse_free_some(struct sparse *s)
{
    if (table_drain(&s->lists, 256, free_list, s)) return true;
    mem_free(MEM_ENGINE, s, sizeof *s);
    return false;
}

void sparse_put(struct sparse *s, uint32_t doc, struct bytes blob)
{
    for (size_t at = 0; at < blob.len; at += sizeof(struct pair)) {
        struct pair p = pair_at(blob, at);
        struct list *l = list_with_room(s, list_id(p.number, doc));
        if (l->count > 0 && l->docs[l->count - 1].number == doc % WINDOW_DOCS)
            l->docs[l->count - 1].weight += p.weight; /* the blob names the dimension twice */
        else
            l->docs[l->count++] = (struct pair){doc % WINDOW_DOCS, p.weight};
    }
}

void sparse_remove(struct sparse *s, uint32_t doc, struct bytes was)
{
    for (size_t at = 0; at < was.len; at += sizeof(struct pair)) {
        struct table_pos pos;
        struct list *l = find_list(s, list_id(pair_at(was, at).number, doc), &pos);
        if (l == NULL) continue;
        uint32_t i = 0;
        while (i < l->count && l->docs[i].number != doc % WINDOW_DOCS)
            i++;
        if (i < l->count) l->docs[i] = l->docs[--l->count];
        if (l->count > 0) continue;
        table_remove(&s->lists, &pos, hash_of);
        free_list(s, l);
    }
}

void sparse_look(const struct sparse *s, struct bytes query, struct doc_window *w)
{
    for (size_t at = 0; at < query.len; at += sizeof(struct pair)) {
        struct pair p = pair_at(query, at);
        const struct list *l = find_list(s, list_id(p.number, w->base), NULL);
        for (uint32_t i = 0; l != NULL && i < l->count; i++) {
            uint32_t doc = l->docs[i].number;
            w->bits[doc / 64] |= UINT64_C(1) << doc % 64;
            w->scores[doc] += (double)p.weight * (double)l->docs[i].weight;
        }
    }
}

uint64_t sparse_bytes(const struct sparse *s)
{
    return sizeof *s + s->bytes + table_bytes(&s->lists);
}
