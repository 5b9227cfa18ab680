/* engines/search/text/lexicon.h: words in order, packed, so that a pattern can look at all of them quickly. It holds each
 * word's bytes, and a pointer for the caller's use. */
#ifndef MOON_SEARCH_LEXICON_H
#define MOON_SEARCH_LEXICON_H

#include <stdbool.h>

#include "shard/base/bytes.h"

struct lexicon_root;
struct lexicon {
    struct lexicon_root *roots; /* one for each leaf, in order */
    uint32_t count, cap;
};
void lexicon_free(struct lexicon *l);
bool lexicon_free_some(struct lexicon *l, uint32_t leaves); /* Returns true if there are more. */
uint64_t lexicon_bytes(const struct lexicon *l);
/* A word of 1 … 255 bytes that is not there. */
void lexicon_add(struct lexicon *l, struct bytes word, void *item);
void lexicon_remove(struct lexicon *l, struct bytes word); /* it is there */

/* A place in the order; invalid after any change. */
struct lexicon_cursor {
    const struct lexicon *lexicon;
    uint32_t leaf, at, end; /* end: the leaf where it stops */
};
/* At the first word that is not below this one. */
void lexicon_seek(const struct lexicon *l, struct bytes word, struct lexicon_cursor *out);
/* Lets it go through so many leaves only, of about a hundred words. True: there are more, from next_out on. */
bool lexicon_limit(struct lexicon_cursor *c, uint32_t leaves, struct bytes *next_out);
/* NULL: past the end. The word is valid as the cursor is. */
void *lexicon_next(struct lexicon_cursor *c, struct bytes *word_out);
/* The next one that has `part` somewhere: many at a time are passed. */
void *lexicon_next_with(struct lexicon_cursor *c, struct bytes part, struct bytes *word_out);

#endif
