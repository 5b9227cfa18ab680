/* engines/search/text/pattern.h: matching words against wildcard and fuzzy patterns. Characters are
 * Unicode code points, not bytes. */
#ifndef MOON_SEARCH_PATTERN_H
#define MOON_SEARCH_PATTERN_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/bytes.h"

/* In a pattern, `?` matches one character and `*` any number. A backslash makes the next character
 * literal. */
bool pattern_matches(struct bytes pattern, struct bytes word);

/* A matcher for words within `distance` character insertions, deletions and substitutions of
 * `like`. It is fastest on sorted words, because it reuses the work for the prefix shared with the
 * previous word. */
#define FUZZY_DISTANCE_MAX 4u
struct fuzzy;
struct fuzzy *fuzzy_new(struct bytes like, uint32_t distance);
void fuzzy_free(struct fuzzy *f);
bool fuzzy_matches(struct fuzzy *f, struct bytes word);
/* Call this after fuzzy_matches() for the same word. No word that sorts after `word` and before the
 * result can match. The result may be empty, and is valid until the next call with `f`. */
struct bytes fuzzy_next(struct fuzzy *f, struct bytes word);

#endif
