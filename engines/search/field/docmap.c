#include "engines/search/field/docmap.h"

#include "shard/base/compact.h"

/* Pages are indexed by window while that takes about a byte a document, or this many entries. */
#define SPAN_MIN 64u
#define DOCS_PER_ENTRY 8u
#define PACKED_CELLS_MAX (WINDOW_DOCS / 4 * 3)

static size_t room_for(size_t bytes)
{
    return bytes == 0 ? 0 : mem_good_size(bytes);
}

/* Allocates, resizes or frees a block, and counts it. */
static void *resize(struct docmap *m, void *block, size_t old_bytes, size_t bytes)
{
    size_t was = room_for(old_bytes), now = room_for(bytes);
    if (was == now) return block;
    m->bytes = m->bytes - was + now;
    if (now > 0) return mem_resize(MEM_ENGINE, block, was, now);
    mem_free(MEM_ENGINE, block, was);
    return NULL;
}

/* Returns the array with room for a new item at position `at`. */
static void *open_gap(struct docmap *m, void *items, size_t item_bytes, size_t count, size_t at)
{
    uint8_t *all = resize(m, items, count * item_bytes, (count + 1) * item_bytes);
    memmove(all + (at + 1) * item_bytes, all + at * item_bytes, (count - at) * item_bytes);
    return all;
}

/* ---- The cells of a page */

static uint32_t groups_count(const struct docmap_page *p)
{
    return (uint32_t)__builtin_popcountll(p->has_group);
}

static size_t groups_bytes(const struct docmap_page *p)
{
    return groups_count(p) * sizeof *p->groups;
}

static size_t cells_bytes(const struct docmap_page *p, const struct docmap_kind *k)
{
    return (size_t)p->cells_count * k->cell_bytes;
}

HOT_INLINE void *cell_at(const struct docmap_page *p, const struct docmap_kind *k, size_t at)
{
    return (uint8_t *)p->cells + at * k->cell_bytes;
}

HOT_INLINE void copy_cell(const struct docmap_kind *k, void *to, const void *from)
{
    if (k->cell_bytes == sizeof(uint64_t))
        memcpy(to, from, sizeof(uint64_t));
    else
        memcpy(to, from, sizeof(uint32_t));
}

static void free_cells(struct docmap *m, const struct docmap_kind *k, const struct docmap_page *p)
{
    (void)resize(m, p->cells, cells_bytes(p, k), 0);
    (void)resize(m, p->groups, groups_bytes(p), 0);
}

/* Appends a group's values to `to`, and returns their bits. */
static uint64_t pack_group(struct docmap_kind k, const struct docmap_page *from, uint32_t word,
                           struct docmap_page *to)
{
    struct docmap_group g = docmap_group(from, word);
    uint64_t kept = 0;
    for (const uint8_t *cell = cell_at(from, &k, g.first); g.bits != 0;
         g.bits &= g.bits - 1, cell += k.cell_bytes) {
        if (docmap__is_vacant(&k, cell)) continue;
        copy_cell(&k, cell_at(to, &k, to->count++), cell);
        kept |= g.bits & -g.bits;
    }
    return kept;
}

static void pack(struct docmap *m, const struct docmap_kind *k, struct docmap_page *p)
{
    struct docmap_group groups[WINDOW_WORDS];
    struct docmap_page to = {.cells_count = p->count, .base = p->base};
    to.cells = resize(m, NULL, 0, cells_bytes(&to, k));
    for (uint32_t word = 0; word < WINDOW_WORDS; word++) {
        struct docmap_group *g = &groups[groups_count(&to)];
        g->first = to.count;
        g->bits = pack_group(*k, p, word, &to);
        to.has_group |= (uint64_t)(g->bits != 0) << word;
    }
    to.groups = memcpy(resize(m, NULL, 0, groups_bytes(&to)), groups, groups_bytes(&to));
    free_cells(m, k, p);
    *p = to;
}

static void flatten(struct docmap *m, const struct docmap_kind *k, struct docmap_page *p)
{
    struct docmap_page to = {.cells_count = WINDOW_DOCS, .count = p->count, .base = p->base};
    to.cells = resize(m, NULL, 0, cells_bytes(&to, k));
    memset(to.cells, (uint8_t)k->vacant, cells_bytes(&to, k));
    for (uint32_t i = 0; p->count > 0 && i < WINDOW_DOCS; i++)
        copy_cell(k, cell_at(&to, k, i), docmap_cell(p, k, i));
    free_cells(m, k, p);
    *p = to;
}

static struct docmap_group *group_for(struct docmap *m, struct docmap_page *p, uint32_t word)
{
    uint32_t at = docmap__bits_below(p->has_group, word), count = groups_count(p);
    if ((p->has_group >> word & 1) == 0) {
        uint32_t first = at < count ? p->groups[at].first : p->cells_count;
        p->groups = open_gap(m, p->groups, sizeof *p->groups, count, at);
        p->groups[at] = (struct docmap_group){0, first};
        p->has_group |= UINT64_C(1) << word;
    }
    return &p->groups[at];
}

static void insert_cell(struct docmap *m, const struct docmap_kind *k, struct docmap_page *p,
                        uint32_t doc)
{
    struct docmap_group *g = group_for(m, p, doc % WINDOW_DOCS / 64);
    uint32_t at = g->first + docmap__bits_below(g->bits, doc % 64);
    p->cells = open_gap(m, p->cells, k->cell_bytes, p->cells_count++, at);
    copy_cell(k, cell_at(p, k, at), &k->vacant);
    g->bits |= UINT64_C(1) << doc % 64;
    for (const struct docmap_group *end = p->groups + groups_count(p); ++g < end;)
        g->first++;
}

/* ---- The list of pages */

uint32_t docmap__seek_old(const struct docmap *m, uint32_t doc)
{
    uint32_t from = 0, to = m->old, base = doc - doc % WINDOW_DOCS;
    while (from < to) {
        uint32_t middle = from + (to - from) / 2;
        if (m->pages[middle]->base < base)
            from = middle + 1;
        else
            to = middle;
    }
    return from;
}

struct docmap_page *docmap__old_page(const struct docmap *m, uint32_t doc)
{
    uint32_t at = docmap__seek_old(m, doc);
    return at < m->old && m->pages[at]->base <= doc ? m->pages[at] : NULL;
}

uint32_t docmap_next(const struct docmap *m, uint32_t doc)
{
    for (uint32_t i = docmap_seek(m, doc); i < docmap_end(m); i++)
        if (m->pages[i] != NULL) return m->pages[i]->base;
    return NO_DOC;
}

static size_t list_bytes(const struct docmap *m)
{
    return docmap_end(m) * sizeof *m->pages;
}

static void make_all_old(struct docmap *m, uint32_t first)
{
    for (uint32_t i = m->old, end = docmap_end(m); i < end; i++)
        if (m->pages[i] != NULL) m->pages[m->old++] = m->pages[i];
    m->first = first;
    m->span = 0;
}

static void extend_list(struct docmap *m, uint32_t window)
{
    size_t was = list_bytes(m);
    if (window - m->first > SPAN_MIN + m->count / DOCS_PER_ENTRY) make_all_old(m, window);
    uint32_t end = docmap_end(m);
    m->span = window - m->first + 1;
    m->pages = resize(m, m->pages, was, list_bytes(m));
    memset(m->pages + end, 0, (docmap_end(m) - end) * sizeof *m->pages);
}

static void list_page(struct docmap *m, struct docmap_page *p)
{
    uint32_t window = p->base / WINDOW_DOCS;
    if (window >= m->first + m->span) extend_list(m, window);
    uint32_t at = docmap_seek(m, p->base);
    if (window < m->first) {
        m->pages = open_gap(m, m->pages, sizeof *m->pages, docmap_end(m), at);
        m->old++;
    }
    m->pages[at] = p;
}

static void unlist_page(struct docmap *m, const struct docmap_page *p)
{
    uint32_t at = docmap_seek(m, p->base);
    size_t was = list_bytes(m);
    m->pages[at] = NULL;
    if (at >= m->old) return;
    m->old--;
    memmove(m->pages + at, m->pages + at + 1, (docmap_end(m) - at) * sizeof *m->pages);
    m->pages = resize(m, m->pages, was, list_bytes(m));
}

/* ---- Growing and shrinking */

static struct docmap_page *make_page(struct docmap *m, const struct docmap_kind *k, uint32_t base)
{
    if (base > m->newest) {
        struct docmap_page *last = docmap_page(m, m->newest);
        if (last != NULL && docmap__is_thin(last)) pack(m, k, last);
        m->newest = base;
    }
    struct docmap_page *p = memset(resize(m, NULL, 0, k->page_bytes), 0, k->page_bytes);
    p->base = base;
    list_page(m, p);
    if (base == m->newest && !k->begins_packed) flatten(m, k, p);
    return p;
}

static void free_page(struct docmap *m, const struct docmap_kind *k, struct docmap_page *p)
{
    free_cells(m, k, p);
    (void)resize(m, p, k->page_bytes, 0);
}

struct docmap_page *docmap__make_cell(struct docmap *m, const struct docmap_kind *k, uint32_t doc)
{
    struct docmap_page *p = docmap_page(m, doc);
    if (p == NULL) p = make_page(m, k, doc - doc % WINDOW_DOCS);
    if (docmap_cell(p, k, doc) != &k->vacant) return p;
    if (p->cells_count < PACKED_CELLS_MAX)
        insert_cell(m, k, p, doc);
    else
        flatten(m, k, p);
    return p;
}

void docmap__shrink(struct docmap *m, const struct docmap_kind *k, struct docmap_page *p)
{
    if (p->count == 0) {
        unlist_page(m, p);
        free_page(m, k, p);
    } else if (p->base != m->newest) {
        pack(m, k, p);
    }
}

void docmap_move_first(struct docmap *m, const struct docmap_kind *k)
{
    m->pages = mem_move(m->pages, room_for(list_bytes(m)));
    if (m->pages == NULL || m->pages[0] == NULL) return;
    struct docmap_page *p = m->pages[0] = mem_move(m->pages[0], room_for(k->page_bytes));
    p->cells = mem_move(p->cells, room_for(cells_bytes(p, k)));
    p->groups = mem_move(p->groups, room_for(groups_bytes(p)));
}

void docmap_free(struct docmap *m, const struct docmap_kind *k)
{
    for (uint32_t i = 0; i < docmap_end(m); i++)
        if (m->pages[i] != NULL) free_page(m, k, m->pages[i]);
    (void)resize(m, m->pages, list_bytes(m), 0);
    *m = (struct docmap){0};
}
