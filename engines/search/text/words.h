/* engines/search/text/words.h: splits text into words. It is a pure function of the bytes, so a
 * document can be removed by the same words with which it was added. */
#ifndef MOON_SEARCH_WORDS_H
#define MOON_SEARCH_WORDS_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/bytes.h"

#define WORD_BYTES_MAX 128u /* Longer words are cut, both here and in queries. */

struct word {
    struct bytes text; /* The folded word, valid until the next one. */
    uint32_t at, len;  /* Its position in the source, in bytes. */
};
/* Chinese and Japanese are written without spaces: each two neighbours are a word, and the last character of such a run is one
 * by itself. In a question it is not, unless it stands alone: then it means all words that begin with it. */
enum words_of { WORDS_OF_DOCUMENT, WORDS_OF_QUESTION };
struct words {
    struct bytes source; /* At most 4 GiB of it are read. */
    size_t at;
    enum words_of of;
    bool in_run;
    uint8_t folded[WORD_BYTES_MAX + 8];
};
static inline void words_begin(struct words *w, struct bytes source, enum words_of of)
{
    w->source = source;
    w->at = 0;
    w->of = of;
    w->in_run = false;
}
bool words_next(struct words *w, struct word *out);

/* Returns true if the word is one character of a script without spaces. */
bool word_is_ideograph(struct bytes word);

/* Folds what is one word by itself, whatever it holds; returns the length in out[WORD_BYTES_MAX]. */
uint32_t word_fold(struct bytes raw, uint8_t *out);

/* Appends any text folded, character by character: what begins another text also does so folded. */
struct buf;
void text_fold(struct bytes raw, struct buf *out);

/* These append the text in upper or lower case, and in the lower case by which tags are found and
 * texts sorted. Bytes that are not UTF-8 stay. */
void text_change_case(struct bytes raw, bool upper, struct buf *out);
void text_fold_case(struct bytes raw, struct buf *out);
/* Takes a folded word, and returns it or a text in out[WORD_BYTES_MAX]. `letters` keep their accents. */
struct bytes word_without_accents(struct bytes word, const char *letters, uint8_t *out);

/* phonetic.c: how a folded word sounds, in up to PHONETIC_MAX bytes; 0: it is too short, or has no Latin letters. */
#define PHONETIC_MAX 16u
uint32_t word_sound(struct bytes word, uint8_t *out);

extern const char *const words_usual_stops[]; /* The array ends with NULL. */

#endif
