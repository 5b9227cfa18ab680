/* engines/search/text/synonyms.h: synonym groups: words that match each other in a query. A word
 * may be in several groups. */
#ifndef MOON_SEARCH_SYNONYMS_H
#define MOON_SEARCH_SYNONYMS_H

#include <stdbool.h>

#include "engines/search/text/lexicon.h"

#define SYNONYM_BYTES_MAX 254u /* The most bytes of a word and its group's name together. */

struct synonyms {
    /* The keys are "word\0group" in by_word, and "group\0word" in by_group. */
    struct lexicon by_word, by_group;
};
void synonyms_add(struct synonyms *s, struct bytes group, struct bytes word);
void synonyms_free(struct synonyms *s);

/* Iterates over pairs in order: (word, group) in by_word, and (group, word) in by_group. */
struct synonym_cursor {
    struct lexicon_cursor at;
    struct bytes of; /* Only pairs with this first element are visited, or all if it is empty. */
};
void synonyms_each(const struct lexicon *l, struct bytes first, struct synonym_cursor *out);
bool synonyms_next(struct synonym_cursor *c, struct bytes *first_out, struct bytes *second_out);

#endif
