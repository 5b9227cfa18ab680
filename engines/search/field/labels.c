/* engines/search/field/labels.c: the value of a SORTABLE TAG field by document, so that sorting and grouping need not look up
 * the hash, which costs several cache misses. Equal values are stored once. */
#include "engines/search/field/field.h"
#include "engines/search/field/lap.h"
#include "shard/base/hash.h"
#include "shard/ds/table.h"

/* A label that documents share cannot move, so a longer text has a block of its own, which can. */
#define INLINE_BYTES_MAX 56u

struct label {
    uint32_t docs, len;
    void *text[]; /* The bytes of a short text, or one pointer to a long one. */
};

struct page { /* The labels of one window. */
    uint32_t count;
    struct label *of[WINDOW_DOCS];
};

struct labels {
    struct table by_text;
    struct page **pages; /* A page is NULL if none of its documents has a label. */
    uint32_t cap;
    uint64_t bytes; /* The memory of labels and pages. */
};

static bool is_long(size_t len)
{
    return len > INLINE_BYTES_MAX;
}

static size_t label_bytes(size_t len)
{
    return sizeof(struct label) + (is_long(len) ? sizeof(void *) : len);
}

static size_t bytes_with_text(size_t len)
{
    return mem_good_size(label_bytes(len)) + (is_long(len) ? mem_good_size(len) : 0);
}

static struct bytes text_of(const void *item)
{
    const struct label *label = item;
    return bytes_view(is_long(label->len) ? label->text[0] : (const void *)label->text, label->len);
}

static uint64_t hash_of(const void *item)
{
    return hash_bytes(text_of(item));
}

static void free_label(void *ctx, void *item)
{
    struct labels *l = ctx;
    struct label *label = item;
    l->bytes -= bytes_with_text(label->len);
    if (is_long(label->len)) mem_free(MEM_ENGINE, label->text[0], label->len);
    mem_free(MEM_ENGINE, label, label_bytes(label->len));
}

struct labels *labels_new(void)
{
    return mem_zalloc(MEM_ENGINE, sizeof(struct labels));
}

bool labels_free_some(struct labels *l)
{
    if (table_drain(&l->by_text, 256, free_label, l)) return true;
    for (uint32_t i = 0; i < l->cap; i++)
        mem_free(MEM_ENGINE, l->pages[i], sizeof(struct page));
    mem_free(MEM_ENGINE, l->pages, l->cap * sizeof *l->pages);
    mem_free(MEM_ENGINE, l, sizeof *l);
    return false;
}

static struct page *page_for(struct labels *l, uint32_t window)
{
    if (window >= l->cap) {
        uint32_t cap = window + window / 2 + 8;
        l->pages =
            mem_resize(MEM_ENGINE, l->pages, l->cap * sizeof *l->pages, cap * sizeof *l->pages);
        while (l->cap < cap)
            l->pages[l->cap++] = NULL;
    }
    if (l->pages[window] != NULL) return l->pages[window];
    l->bytes += mem_good_size(sizeof(struct page));
    return l->pages[window] = mem_zalloc(MEM_ENGINE, sizeof(struct page));
}

void labels_put(struct labels *l, uint32_t doc, struct bytes value)
{
    uint64_t hash = hash_bytes(value);
    struct label *label = table_find(&l->by_text, hash, value, text_of, NULL);
    if (label == NULL) {
        label = mem_zalloc(MEM_ENGINE, label_bytes(value.len));
        label->len = (uint32_t)value.len;
        if (is_long(value.len)) label->text[0] = mem_alloc(MEM_ENGINE, value.len);
        memcpy(is_long(value.len) ? label->text[0] : label->text, value.data, value.len);
        if (!table_insert(&l->by_text, hash, label, hash_of, NULL)) mem_die(sizeof *label);
        l->bytes += bytes_with_text(value.len);
    }
    struct page *p = page_for(l, doc / WINDOW_DOCS);
    p->of[doc % WINDOW_DOCS] = label;
    p->count++;
    label->docs++;
}

static struct label *label_of(const struct labels *l, uint32_t doc)
{
    const struct page *p = doc / WINDOW_DOCS < l->cap ? l->pages[doc / WINDOW_DOCS] : NULL;
    return p == NULL ? NULL : p->of[doc % WINDOW_DOCS];
}

static struct table_pos position_of(const struct labels *l, const struct label *label)
{
    struct table_pos pos;
    const struct label *found =
        table_find(&l->by_text, hash_of(label), text_of(label), text_of, &pos);
    assert(found == label);
    return pos;
}

void labels_remove(struct labels *l, uint32_t doc)
{
    struct label *label = label_of(l, doc);
    if (label == NULL) return;
    struct page *p = l->pages[doc / WINDOW_DOCS];
    p->of[doc % WINDOW_DOCS] = NULL;
    if (--p->count == 0) {
        l->pages[doc / WINDOW_DOCS] = NULL;
        l->bytes -= mem_good_size(sizeof *p);
        mem_free(MEM_ENGINE, p, sizeof *p);
    }
    if (--label->docs > 0) return;
    struct table_pos pos = position_of(l, label);
    table_remove(&l->by_text, &pos, hash_of);
    free_label(l, label);
}

struct bytes labels_get(const struct labels *l, uint32_t doc)
{
    const struct label *label = label_of(l, doc);
    return label == NULL ? bytes_view(NULL, 0) : text_of(label);
}

static void *move_text(void *step, void *item)
{
    struct label *label = item;
    (void)step;
    if (is_long(label->len)) label->text[0] = mem_move(label->text[0], label->len);
    return label;
}

bool labels_compact_texts(struct labels *l, struct lap *lap)
{
    return lap_table(lap, &l->by_text, move_text, l);
}

#define HASHED_BYTES_MAX 4096u /* The label of a longer text is not worth looking up. */

void labels_move(struct labels *l, uint32_t doc)
{
    struct label *label = label_of(l, doc);
    if (label == NULL || label->docs > 1 || label->len > HASHED_BYTES_MAX) return;
    struct table_pos pos = position_of(l, label);
    label = mem_move(label, label_bytes(label->len));
    l->pages[doc / WINDOW_DOCS]->of[doc % WINDOW_DOCS] = label;
    table_replace(&l->by_text, &pos, label);
}

uint64_t labels_bytes(const struct labels *l)
{
    return sizeof *l + l->bytes + l->cap * sizeof *l->pages + table_bytes(&l->by_text);
}
