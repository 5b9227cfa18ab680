/* engines/search/field/docmap.h: a map from document numbers to cells of 4 or 8 bytes, whose memory
 * follows the documents that it holds, however many numbers have been spent.
 *
 * Each window with documents has a page. A flat page has a cell for every number. A page that is at
 * most half full is packed: it has cells for some numbers only, and finds them by counting bits.
 * Any change may move the cells of any page, but a page stays where it is until it is empty. */
#ifndef MOON_SEARCH_FIELD_DOCMAP_H
#define MOON_SEARCH_FIELD_DOCMAP_H

#include <string.h>

#include "engines/search/window.h"
#include "shard/base/attr.h"

struct docmap_kind {
    uint32_t cell_bytes;
    /* The owner's page begins with a struct docmap_page. The rest is zero at first. */
    uint32_t page_bytes;
    /* What a cell without a document holds: 0, or UINT64_MAX, which as a double is NaN. */
    uint64_t vacant;
    bool begins_packed; /* This saves memory in a small map, but filling it is slower. */
};

struct docmap_group { /* 64 consecutive numbers. */
    uint64_t bits;    /* Those that have a cell, which may be vacant. */
    uint32_t first;   /* The position of the first of these cells. The others follow it. */
};

struct docmap_page {
    void *cells;
    uint32_t cells_count, count, base;
    uint64_t has_group; /* In a packed page, a bit for each group that is in `groups`. */
    struct docmap_group *groups;
};

struct docmap { /* All zero is an empty map. */
    /* In ascending order: the `old` pages before window `first`, then a page or NULL for each of
     * `span` windows. */
    struct docmap_page **pages;
    uint32_t old, first, span;
    uint32_t newest; /* The highest base so far. That page is being filled, so it stays flat. */
    uint32_t count;
    uint64_t bytes;
};

static const struct docmap_kind docmap_pointers = {.cell_bytes = sizeof(void *),
                                                   .page_bytes = sizeof(struct docmap_page)};

void docmap_free(struct docmap *m, const struct docmap_kind *k);
/* Moves the blocks of the first page (shard/base/compact.h). */
void docmap_move_first(struct docmap *m, const struct docmap_kind *k);
/* Returns the base of the first page at or after the window of `doc`, or NO_DOC. */
uint32_t docmap_next(const struct docmap *m, uint32_t doc);

__attribute__((pure)) uint32_t docmap__seek_old(const struct docmap *m, uint32_t doc);
__attribute__((pure)) struct docmap_page *docmap__old_page(const struct docmap *m, uint32_t doc);
struct docmap_page *docmap__make_cell(struct docmap *m, const struct docmap_kind *k, uint32_t doc);
void docmap__shrink(struct docmap *m, const struct docmap_kind *k, struct docmap_page *p);

/* The pages from the window of `doc` on are m->pages[docmap_seek()] up to docmap_end(). */
HOT_INLINE uint32_t docmap_seek(const struct docmap *m, uint32_t doc)
{
    uint32_t window = doc / WINDOW_DOCS;
    return window >= m->first ? m->old + window - m->first : docmap__seek_old(m, doc);
}

HOT_INLINE uint32_t docmap_end(const struct docmap *m)
{
    return m->old + m->span;
}

/* Returns the owner's page for the window of `doc`, or NULL. */
HOT_INLINE void *docmap_page(const struct docmap *m, uint32_t doc)
{
    uint32_t at = doc / WINDOW_DOCS - m->first;
    if (likely(at < m->span)) return m->pages[m->old + at];
    return m->old == 0 ? NULL : docmap__old_page(m, doc);
}

HOT_INLINE bool docmap_is_flat(const struct docmap_page *p)
{
    return p->cells_count == WINDOW_DOCS;
}

HOT_INLINE uint32_t docmap__bits_below(uint64_t bits, uint32_t bit)
{
    return (uint32_t)__builtin_popcountll(bits & ((UINT64_C(1) << bit) - 1));
}

HOT_INLINE struct docmap_group docmap_group(const struct docmap_page *p, uint32_t word)
{
    if (docmap_is_flat(p)) return (struct docmap_group){UINT64_MAX, word * 64};
    if ((p->has_group >> word & 1) == 0) return (struct docmap_group){0, 0};
    return p->groups[docmap__bits_below(p->has_group, word)];
}

/* Returns the cell of `doc` in its page, to be read. Only a cell that is not vacant may be changed. */
HOT_INLINE void *docmap_cell(const struct docmap_page *p, const struct docmap_kind *k, uint32_t doc)
{
    size_t at = doc % WINDOW_DOCS;
    if (unlikely(!docmap_is_flat(p))) {
        struct docmap_group g = docmap_group(p, doc % WINDOW_DOCS / 64);
        if ((g.bits >> doc % 64 & 1) == 0) return (void *)(uintptr_t)&k->vacant;
        at = g.first + docmap__bits_below(g.bits, doc % 64);
    }
    return (uint8_t *)p->cells + at * k->cell_bytes;
}

/* As docmap_cell(), for any document. */
HOT_INLINE void *docmap_find(const struct docmap *m, const struct docmap_kind *k, uint32_t doc)
{
    const struct docmap_page *p = docmap_page(m, doc);
    return p == NULL ? (void *)(uintptr_t)&k->vacant : docmap_cell(p, k, doc);
}

HOT_INLINE bool docmap__is_vacant(const struct docmap_kind *k, const void *cell)
{
    uint64_t wide;
    uint32_t narrow;
    if (k->cell_bytes == sizeof wide) {
        memcpy(&wide, cell, sizeof wide);
        return wide == k->vacant;
    }
    memcpy(&narrow, cell, sizeof narrow);
    return narrow == (uint32_t)k->vacant;
}

/* Adds or replaces a value, which must not be the vacant one. Returns the owner's page. */
HOT_INLINE void *docmap_put(struct docmap *m, const struct docmap_kind *k, uint32_t doc,
                            const void *value)
{
    struct docmap_page *p = docmap_page(m, doc);
    if (unlikely(p == NULL || !docmap_is_flat(p))) p = docmap__make_cell(m, k, doc);
    void *cell = docmap_cell(p, k, doc);
    if (docmap__is_vacant(k, cell)) {
        p->count++;
        m->count++;
    }
    memcpy(cell, value, k->cell_bytes);
    return p;
}

HOT_INLINE bool docmap__is_thin(const struct docmap_page *p)
{
    return p->count <= p->cells_count / 2;
}

/* Does nothing if the document is not in the map. */
HOT_INLINE void docmap_remove(struct docmap *m, const struct docmap_kind *k, uint32_t doc)
{
    struct docmap_page *p = docmap_page(m, doc);
    if (p == NULL) return;
    void *cell = docmap_cell(p, k, doc);
    if (docmap__is_vacant(k, cell)) return;
    memcpy(cell, &k->vacant, k->cell_bytes);
    p->count--;
    m->count--;
    if (docmap__is_thin(p)) docmap__shrink(m, k, p);
}

#endif
