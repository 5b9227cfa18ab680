/* engines/search/text/pattern.h: which words a pattern means. Characters are those of Unicode, not bytes. */
#ifndef MOON_SEARCH_PATTERN_H
#define MOON_SEARCH_PATTERN_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/bytes.h"

/* In a pattern, `?` matches one character and `*` any number. A backslash makes the next character
 * literal. */
bool pattern_matches(struct bytes pattern, struct bytes word);

/* Words at most `distance` insertions, removals and exchanges of a character from `like`. Asked about words in order, it
 * computes only what differs from the word before. */
#define FUZZY_DISTANCE_MAX 4u
struct fuzzy;
struct fuzzy *fuzzy_new(struct bytes like, uint32_t distance);
void fuzzy_free(struct fuzzy *f);
/* *skip_out is 0, or the length of a prefix with which no matching word begins. */
bool fuzzy_matches(struct fuzzy *f, struct bytes word, uint32_t *skip_out);

#endif
