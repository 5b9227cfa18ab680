/* engines/search/vector/inspect.h: for an owner that shows the graph, or cannot wait for all of it to be freed. */
#ifndef MOON_SEARCH_VECTOR_INSPECT_H
#define MOON_SEARCH_VECTOR_INSPECT_H

#include "engines/search/vector/vector.h"

uint32_t vectors_top_level(const struct vectors *v);
/* On how many levels the document has links; 0: it is no node of the graph. */
uint32_t vectors_levels(const struct vectors *v, uint32_t doc);
/* The documents that it links to on one of these; docs_out has room for 2 m. Returns their number. */
uint32_t vectors_links(const struct vectors *v, uint32_t doc, uint32_t level, uint32_t *docs_out);
/* vectors_free() for `max` nodes at a time; *cursor is 0 at first. True: it is gone. */
bool vectors_free_slice(struct vectors *v, uint32_t *cursor, uint32_t max);

#endif
