/* engines/search/text/synonyms.h: groups of words that stand for each other in a query. A word may be in several. */
#ifndef MOON_SEARCH_SYNONYMS_H
#define MOON_SEARCH_SYNONYMS_H

#include <stdbool.h>

#include "engines/search/text/lexicon.h"

#define SYNONYM_BYTES_MAX 254u /* This limits a word and the name of its group together. */

struct synonyms {
    struct lexicon by_word, by_group; /* Their keys are "word, 0, group" and the reverse. */
};
void synonyms_add(struct synonyms *s, struct bytes group, struct bytes word);
void synonyms_free(struct synonyms *s);

/* Pairs in order: by_word gives (word, group), by_group (group, word). */
struct synonym_cursor {
    struct lexicon_cursor at;
    struct bytes of; /* Only pairs that begin with this are visited, or all if it is empty. */
};
void synonyms_each(const struct lexicon *l, struct bytes first, struct synonym_cursor *out);
bool synonyms_next(struct synonym_cursor *c, struct bytes *first_out, struct bytes *second_out);

#endif
