/* engines/search/text/lexicon.h: words in order, packed, so that a pattern can look at all of them quickly. It holds each
 * word's bytes, and a pointer for the caller's use. */
#ifndef MOON_SEARCH_LEXICON_H
#define MOON_SEARCH_LEXICON_H

#include <stdbool.h>

#include "shard/base/bytes.h"

struct lexicon_root;
struct lexicon {
    struct lexicon_root *roots; /* One entry per leaf, in order. */
    uint32_t count, cap;
};
void lexicon_free(struct lexicon *l);
/* Frees up to `leaves` leaves. Returns true if there are more. */
bool lexicon_free_some(struct lexicon *l, uint32_t leaves);
uint64_t lexicon_bytes(const struct lexicon *l);
/* Adds a new word of 1 to 255 bytes. */
void lexicon_add(struct lexicon *l, struct bytes word, void *item);
void lexicon_remove(struct lexicon *l, struct bytes word); /* The word must be in the lexicon. */
/* Gives a word that is in the lexicon another item. */
void lexicon_replace(struct lexicon *l, struct bytes word, void *item);
/* Moves the leaf of that number (shard/base/compact.h). Returns false if there is none. */
bool lexicon_compact(struct lexicon *l, uint32_t leaf);

/* A position in the lexicon. Any change invalidates it. */
struct lexicon_cursor {
    const struct lexicon *lexicon;
    uint32_t leaf, at, end; /* `end` is the leaf at which the cursor stops. */
};
/* Moves to the first word that is not below this one. */
void lexicon_seek(const struct lexicon *l, struct bytes word, struct lexicon_cursor *out);
/* The same, but it only moves forwards, and is faster for a word that is near. */
void lexicon_skip_to(struct lexicon_cursor *c, struct bytes word);
/* Limits the cursor to this many leaves, of about a hundred words each. Returns true if there are
 * more, from *next_out on. */
bool lexicon_limit(struct lexicon_cursor *c, uint32_t leaves, struct bytes *next_out);
/* Returns NULL past the end. The word is valid as long as the cursor is. */
void *lexicon_next(struct lexicon_cursor *c, struct bytes *word_out);
/* Returns the next word that contains `part`, skipping many at a time. */
void *lexicon_next_with(struct lexicon_cursor *c, struct bytes part, struct bytes *word_out);

#endif
