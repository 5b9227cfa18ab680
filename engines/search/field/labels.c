/* engines/search/field/labels.c: the value of a SORTABLE TAG field by document, so that sorting and grouping need not look up
 * the hash, which costs several cache misses. Equal values are stored once. */
#include "engines/search/field/docmap.h"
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

struct labels {
    struct table by_text;
    struct docmap by_doc;
    uint64_t bytes; /* The memory of the labels. */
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
    docmap_free(&l->by_doc, &docmap_pointers);
    mem_free(MEM_ENGINE, l, sizeof *l);
    return false;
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
    docmap_put(&l->by_doc, &docmap_pointers, doc, &label);
    label->docs++;
}

static struct label *label_of(const struct labels *l, uint32_t doc)
{
    return *(struct label **)docmap_find(&l->by_doc, &docmap_pointers, doc);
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
    docmap_remove(&l->by_doc, &docmap_pointers, doc);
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
    docmap_put(&l->by_doc, &docmap_pointers, doc, &label);
    table_replace(&l->by_text, &pos, label);
}

uint64_t labels_bytes(const struct labels *l)
{
    return sizeof *l + l->bytes + l->by_doc.bytes + table_bytes(&l->by_text);
}
