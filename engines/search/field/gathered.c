/* The matches in one window: a bit for each document, and scores. The scores are a list while they
 * are few and an array indexed by document later, so memory grows with the number of matches. */
#include "engines/search/field/gathered.h"

#include <string.h>

#include "shard/base/mem.h"

#define LISTED_MAX 1024u

struct listed {
    uint32_t at;
    double score;
};

struct gathered_window {
    uint64_t bits[WINDOW_WORDS];
    struct listed *list;
    uint32_t count, cap;
    double *scores; /* NULL while the scores are still a list. */
};

static void free_list(struct gathered *g, struct gathered_window *w)
{
    mem_free(MEM_EXEC, w->list, w->cap * sizeof *w->list);
    g->bytes -= w->cap * sizeof *w->list;
    w->list = NULL;
    w->count = w->cap = 0;
}

void gathered_free(struct gathered *g)
{
    for (uint32_t i = 0; i < g->cap; i++) {
        struct gathered_window *w = g->windows[i];
        if (w == NULL) continue;
        free_list(g, w);
        if (w->scores != NULL) mem_free(MEM_EXEC, w->scores, WINDOW_DOCS * sizeof *w->scores);
        mem_free(MEM_EXEC, w, sizeof *w);
    }
    mem_free(MEM_EXEC, g->windows, g->cap * sizeof *g->windows);
    *g = (struct gathered){0};
}

static struct gathered_window *find_window(const struct gathered *g, uint32_t doc)
{
    return doc / WINDOW_DOCS < g->cap ? g->windows[doc / WINDOW_DOCS] : NULL;
}

static struct gathered_window *make_window(struct gathered *g, uint32_t doc)
{
    struct gathered_window *w = find_window(g, doc);
    uint32_t at = doc / WINDOW_DOCS;
    if (w != NULL) return w;
    if (at >= g->cap) {
        uint32_t cap = at + 1 + at / 2;
        g->windows =
            mem_resize(MEM_EXEC, g->windows, g->cap * sizeof *g->windows, cap * sizeof *g->windows);
        memset(g->windows + g->cap, 0, (cap - g->cap) * sizeof *g->windows);
        g->bytes += (cap - g->cap) * sizeof *g->windows;
        g->cap = cap;
    }
    g->bytes += sizeof *w;
    return g->windows[at] = mem_zalloc(MEM_EXEC, sizeof *w);
}

uint64_t *gathered_bits(struct gathered *g, uint32_t doc)
{
    return make_window(g, doc)->bits;
}

void gathered_add(struct gathered *g, uint32_t doc)
{
    make_window(g, doc)->bits[doc % WINDOW_DOCS / 64] |= UINT64_C(1) << doc % 64;
}

void gathered_remove(struct gathered *g, uint32_t doc)
{
    struct gathered_window *w = find_window(g, doc);
    if (w != NULL) w->bits[doc % WINDOW_DOCS / 64] &= ~(UINT64_C(1) << doc % 64);
}

void gathered_prefetch(const struct gathered *g, uint32_t doc)
{
    const struct gathered_window *w = find_window(g, doc);
    if (w != NULL && w->scores != NULL) __builtin_prefetch(&w->scores[doc % WINDOW_DOCS], 1);
}

static void add_listed(const struct gathered_window *w, double *scores)
{
    for (uint32_t i = 0; i < w->count; i++)
        scores[w->list[i].at] += w->list[i].score;
}

static void make_room(struct gathered *g, struct gathered_window *w)
{
    if (w->cap == LISTED_MAX) {
        w->scores = mem_zalloc(MEM_EXEC, WINDOW_DOCS * sizeof *w->scores);
        g->bytes += WINDOW_DOCS * sizeof *w->scores;
        add_listed(w, w->scores);
        free_list(g, w);
        return;
    }
    uint32_t cap = w->cap == 0 ? 16 : w->cap * 4;
    w->list = mem_resize(MEM_EXEC, w->list, w->cap * sizeof *w->list, cap * sizeof *w->list);
    g->bytes += (cap - w->cap) * sizeof *w->list;
    w->cap = cap;
}

void gathered_add_score(struct gathered *g, uint32_t doc, double score)
{
    struct gathered_window *w = make_window(g, doc);
    uint32_t at = doc % WINDOW_DOCS;
    w->bits[at / 64] |= UINT64_C(1) << at % 64;
    if (w->scores == NULL && w->count == w->cap) make_room(g, w);
    if (w->scores != NULL)
        w->scores[at] += score;
    else
        w->list[w->count++] = (struct listed){at, score};
}

void gathered_look(const struct gathered *g, struct doc_window *w)
{
    const struct gathered_window *own = find_window(g, w->base);
    if (own == NULL) return;
    memcpy(w->bits, own->bits, sizeof w->bits);
    if (w->scores == NULL) return;
    add_listed(own, w->scores);
    for (uint32_t i = 0; own->scores != NULL && i < WINDOW_DOCS; i++)
        w->scores[i] += own->scores[i];
}

uint32_t gathered_next(const struct gathered *g, uint32_t base)
{
    for (uint32_t i = base / WINDOW_DOCS; i < g->cap; i++)
        if (g->windows[i] != NULL) return i * WINDOW_DOCS;
    return NO_DOC;
}
