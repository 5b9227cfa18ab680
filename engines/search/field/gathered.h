/* The documents that a wide pattern has found, with their scores, on the thread of their shard.
 *
 * Looking at a million words or tags for every window would cost their number times the number of
 * windows. So a wide pattern reads each of them once, in slices, and keeps the union here.
 *
 * For a million words in a million documents that takes about 1 s of CPU time instead of 19 s.
 * Stopping at 200 expansions, as RediSearch does, would silently lose matches. */
#ifndef MOON_SEARCH_GATHERED_H
#define MOON_SEARCH_GATHERED_H

#include "engines/search/window.h"

struct gathered { /* A zeroed struct is an empty set. */
    struct gathered_window **windows;
    uint32_t cap;
    uint64_t bytes;
};

void gathered_free(struct gathered *g);
/* Returns the bitmap of the window that contains `doc`, for the caller to change. */
uint64_t *gathered_bits(struct gathered *g, uint32_t doc);
void gathered_add(struct gathered *g, uint32_t doc);
/* Adds `score` to the document's score. */
void gathered_add_score(struct gathered *g, uint32_t doc, double score);
/* Clears the document's bit, but not its score. */
void gathered_remove(struct gathered *g, uint32_t doc);
/* Prefetches the memory that gathered_add_score() will touch. */
void gathered_prefetch(const struct gathered *g, uint32_t doc);
void gathered_look(const struct gathered *g, struct doc_window *w);
/* Returns the base of the first window at or after `base` that may have matches, or NO_DOC. */
uint32_t gathered_next(const struct gathered *g, uint32_t base);

#endif
