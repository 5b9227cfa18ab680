/* engines/search/field/docset.h: a set of document numbers, stored by window of 4,096 documents.
 * Each non-empty window has a chunk: a sorted list or, from DOCSET_LIST_MAX documents on, a
 * bitmap. */
#ifndef MOON_SEARCH_DOCSET_H
#define MOON_SEARCH_DOCSET_H

#include "engines/search/window.h"

#define DOCSET_LIST_MAX 256u /* A list of this length is as large as the bitmap. */
#define DOCSET_INLINE 4u

struct docset_chunk {
    uint32_t window;     /* The window's base, divided by WINDOW_DOCS. */
    uint16_t count, cap; /* `cap` is 0 for an inline list, and DOCSET_LIST_MAX + 1 for a bitmap. */
    union {
        uint16_t few[DOCSET_INLINE]; /* The inline list, in ascending order like `list`. */
        uint16_t *list;
        uint64_t *bits;
    };
};
struct docset {
    struct docset_chunk *chunks; /* Sorted by window. */
    uint32_t count, cap;
    uint64_t docs, bytes; /* `bytes` is the set's allocated memory. */
};

void docset_free(struct docset *s);
struct lap_step;
void docset_compact(struct docset *s, struct lap_step *step);
void docset_add(struct docset *s, uint32_t doc);    /* The document may be in the set already. */
void docset_remove(struct docset *s, uint32_t doc); /* The document need not be in the set. */
bool docset_has(const struct docset *s, uint32_t doc);
/* Adds the documents of one chunk to the bits of its window. */
void docset_chunk_look(struct docset_chunk *c, uint64_t *bits);
void docset_look(const struct docset *s, struct doc_window *w);
/* Returns the base of the first non-empty window at or after `base`, or NO_DOC. */
uint32_t docset_next(const struct docset *s, uint32_t base);

#endif
