/* engines/search/text/words.h: splits text into words. It is a pure function of the bytes, so a
 * document can be removed by the same words with which it was added. */
#ifndef MOON_SEARCH_WORDS_H
#define MOON_SEARCH_WORDS_H

#include <stdbool.h>
#include <stdint.h>

#include "shard/base/bytes.h"

#define WORD_BYTES_MAX 128u /* Longer words are truncated, in documents and in queries. */

struct word {
    struct bytes text; /* The folded word, valid until the next one. */
    uint32_t at, len;  /* The word's offset and length in the source, in bytes. */
};
/* Chinese and Japanese are written without spaces, so each pair of adjacent characters is a word.
 * In a document, the last character of such a run is also a word of its own. In a query, only an
 * isolated character is, and it matches all words that begin with it. A phrase also has the last
 * character of a run if a word follows, because in the document it stands between the two. */
enum words_of { WORDS_OF_DOCUMENT, WORDS_OF_QUESTION, WORDS_OF_PHRASE };
struct words {
    struct bytes source; /* The text to split. At most 4 GiB of it are read. */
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

/* Folds `raw` as a single word, whatever characters it has, into out[WORD_BYTES_MAX]. Returns the
 * length. */
uint32_t word_fold(struct bytes raw, uint8_t *out);

/* Appends any text in folded form. It folds character by character, so a prefix of a text is still
 * a prefix after folding. */
struct buf;
void text_fold(struct bytes raw, struct buf *out);
/* Unicode folds İ to an i and a combining dot, which nobody types. This removes such dots in place
 * and returns the new length. word_fold() does so by itself, and text_fold() does not. */
size_t text_drop_dots(uint8_t *folded, size_t len);

/* text_change_case() appends the text in upper or lower case. text_fold_case() appends the
 * lowercase form that is used to match tags and sort texts. Bytes that are not UTF-8 are copied
 * unchanged. */
void text_change_case(struct bytes raw, bool upper, struct buf *out);
void text_fold_case(struct bytes raw, struct buf *out);
/* Removes the accents from a folded word, except on the letters in `letters`. Returns the word
 * itself, or a copy in out[WORD_BYTES_MAX]. */
struct bytes word_without_accents(struct bytes word, const char *letters, uint8_t *out);

/* Writes a folded word's phonetic code, of up to PHONETIC_MAX bytes, and returns its length
 * (phonetic.c). Returns 0 if the word is too short or has no Latin letters. */
#define PHONETIC_MAX 16u
uint32_t word_sound(struct bytes word, uint8_t *out);

/* The default stop words. The array ends with NULL. */
extern const char *const words_usual_stops[];

#endif
