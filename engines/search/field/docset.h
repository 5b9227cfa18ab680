/* engines/search/field/docset.h: a set of document numbers that is read by windows: for each window with any of them a short
 * list or, from DOCSET_LIST_MAX on, a bit for each document. */
#ifndef MOON_SEARCH_DOCSET_H
#define MOON_SEARCH_DOCSET_H

#include "engines/search/window.h"

#define DOCSET_LIST_MAX 256u /* as many bytes as the bits take */
#define DOCSET_INLINE 4u

struct docset_chunk {
    uint32_t window;     /* base / WINDOW_DOCS */
    uint16_t count, cap; /* cap 0: inline; DOCSET_LIST_MAX + 1: bits */
    union {
        uint16_t few[DOCSET_INLINE]; /* ascending, as in `list` */
        uint16_t *list;
        uint64_t *bits;
    };
};
struct docset {
    struct docset_chunk *chunks; /* by window */
    uint32_t count, cap;
    uint64_t docs, bytes; /* bytes: what hangs off it */
};

void docset_free(struct docset *s);
void docset_add(struct docset *s, uint32_t doc);    /* may be in it already */
void docset_remove(struct docset *s, uint32_t doc); /* may not be in it */
bool docset_has(const struct docset *s, uint32_t doc);
/* Adds the documents of one chunk to the bits of its window. */
void docset_chunk_look(struct docset_chunk *c, uint64_t *bits);
void docset_look(const struct docset *s, struct doc_window *w);
uint32_t docset_next(const struct docset *s, uint32_t base); /* as part_ops.next */

#endif
