/* What match.c shares with word_counts.c. The functions that count are declared in find.h. */
#ifndef MOON_SEARCH_QUERY_WORD_COUNTS_H
#define MOON_SEARCH_QUERY_WORD_COUNTS_H

#include "engines/search/query/find.h"

/* Returns a node's word together with the bit mask of its fields. An empty word matches empty
 * values, in fields that index them. */
struct text_term query_term_of(const struct definition *d, const struct node *n);
/* Returns false, with an error in `why`, if a node of the tree names a field that the index
 * lacks, or needs an option that its field lacks. */
bool query_check_fields(const struct definition *d, const struct node *n, struct buf *why);

#endif
