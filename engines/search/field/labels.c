/* engines/search/field/labels.c: the value of a SORTABLE TAG field by document, so that sorting and grouping need not look up
 * the hash, which costs several cache misses. Equal values are stored once. */
#include "engines/search/field/field.h"
#include "shard/base/hash.h"
#include "shard/ds/table.h"

struct label {
    uint32_t docs, len;
    uint8_t text[];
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

static struct bytes text_of(const void *item)
{
    const struct label *label = item;
    return bytes_view(label->text, label->len);
}

static uint64_t hash_of(const void *item)
{
    return hash_bytes(text_of(item));
}

static void free_label(void *ctx, void *item)
{
    struct labels *l = ctx;
    struct label *label = item;
    l->bytes -= mem_good_size(sizeof *label + label->len);
    mem_free(MEM_ENGINE, label, sizeof *label + label->len);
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
        label = mem_zalloc(MEM_ENGINE, sizeof *label + value.len);
        label->len = (uint32_t)value.len;
        memcpy(label->text, value.data, value.len);
        if (!table_insert(&l->by_text, hash, label, hash_of, NULL)) mem_die(sizeof *label);
        l->bytes += mem_good_size(sizeof *label + value.len);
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
    struct table_pos pos;
    const struct label *found =
        table_find(&l->by_text, hash_of(label), text_of(label), text_of, &pos);
    assert(found == label);
    table_remove(&l->by_text, &pos, hash_of);
    free_label(l, label);
}

struct bytes labels_get(const struct labels *l, uint32_t doc)
{
    const struct label *label = label_of(l, doc);
    return label == NULL ? bytes_view(NULL, 0) : text_of(label);
}

uint64_t labels_bytes(const struct labels *l)
{
    return sizeof *l + l->bytes + l->cap * sizeof *l->pages + table_bytes(&l->by_text);
}
