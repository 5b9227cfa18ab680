/* engines/search/text/highlight.h: what a query found, shown in the text: words between marks, and the passages around them. */
#ifndef MOON_SEARCH_HIGHLIGHT_H
#define MOON_SEARCH_HIGHLIGHT_H

#include "engines/search/text/text.h"

struct buf;

/* Knows the words that a query means, for documents of this text only. Like a part, it should be
 * freed soon. */
struct highlighter;
struct highlighter *highlighter_new(struct text *t, const struct text_term *terms, uint32_t count);
void highlighter_free(struct highlighter *h);
/* From now on, words that only sound like those of the query are meant too, or are not. */
void highlighter_use_sounds(struct highlighter *h, bool on);

/* Calls `each` with every word of the value that is meant, in folded form. */
void highlighter_each(const struct highlighter *h, struct bytes value,
                      void (*each)(void *ctx, struct bytes word), void *ctx);
/* Appends the value with `open` and `close` around each word that is meant. */
void highlight(const struct highlighter *h, struct bytes value, struct bytes open,
               struct bytes close, struct buf *out);

struct summary {
    uint32_t passages, words; /* At most this many passages, of about this many words each. */
    struct bytes separator;   /* It follows each passage. */
    struct bytes open, close; /* These surround the query's words, and may be empty. */
};
/* Appends the passages with the most and the rarest of the words, in the order of the text; the whole value if it has none. */
void summarize(const struct highlighter *h, struct bytes value, const struct summary *how,
               struct buf *out);

#endif
