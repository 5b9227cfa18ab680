/* engines/search/text/highlight.h: HIGHLIGHT and SUMMARIZE: wrapping a query's words in tags, and
 * extracting the passages around them. */
#ifndef MOON_SEARCH_HIGHLIGHT_H
#define MOON_SEARCH_HIGHLIGHT_H

#include "engines/search/text/text.h"

struct buf;

/* Holds the terms that a query matches, for documents of this text index only. Like a query
 * iterator, it should be freed soon. */
struct highlighter;
struct highlighter *highlighter_new(struct text *t, const struct text_term *terms, uint32_t count);
void highlighter_free(struct highlighter *h);
/* Sets whether words that only sound like the query's words count as matches. */
void highlighter_use_sounds(struct highlighter *h, bool on);

/* Calls `each` with every word of the value that matches the query, in case-folded form. */
void highlighter_each(const struct highlighter *h, struct bytes value,
                      void (*each)(void *ctx, struct bytes word), void *ctx);
/* Appends the value with `open` and `close` around each word that matches the query. This and
 * summarize() return false if the work budget refuses the result. */
bool highlight(const struct highlighter *h, struct bytes value, struct bytes open,
               struct bytes close, struct buf *out);

struct summary {
    uint32_t passages, words; /* At most this many passages, of about this many words each. */
    struct bytes separator;   /* Appended after each passage. */
    struct bytes open, close; /* These surround the query's words, and may be empty. */
};
/* Appends the passages with the most and the rarest query words, in text order. Appends the whole
 * value if it has no query word. */
bool summarize(const struct highlighter *h, struct bytes value, const struct summary *how,
               struct buf *out);

#endif
