/* engines/search/text/text.h: the words of all TEXT fields of an index in one shard. */
#ifndef MOON_SEARCH_TEXT_H
#define MOON_SEARCH_TEXT_H

#include "engines/search/text/field_bits.h"
#include "engines/search/window.h"
#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/rc.h"

/* An empty value of a field with INDEXEMPTY is indexed as this character, which nobody types. */
#define EMPTY_WORD 1
#define EMPTY_TEXT BYTES_LIT("\\\x01")

struct text_opts {
    const char *language;           /* of its stems: "english" */
    const struct bytes *stop_words; /* NULL: the usual ones */
    uint32_t stop_words_count;
    uint32_t fields;
    double weights[TEXT_FIELDS_MAX];
    field_bits no_stem;         /* bits of fields */
    field_bits phonetic;        /* likewise */
    uint32_t stemmed_bytes_min; /* 0: the usual 4 */
    bool no_offsets;
    double k1, b; /* of BM25 */
};

/* Danish, Finnish …: 28 languages by their English names; "chinese" has no stems. */
bool text_knows_language(struct bytes name);

struct text;
/* The language is known. At least one field. */
struct text *text_new(const struct text_opts *opts);
void text_free(struct text *t);
/* The same in steps of about 100 us; true: call again, and do nothing else with it. */
bool text_free_some(struct text *t);
/* They widen TEXT_WORD from now on; borrowed, and may change. */
struct synonyms;
void text_use_synonyms(struct text *t, const struct synonyms *synonyms);
/* Names the language of the documents that are put and removed from now on. An empty or unknown name means the index's own. */
void text_use_language(struct text *t, struct bytes name);
/* Fields of a document one after the other; documents in ascending order, each once. */
void text_put(struct text *t, uint32_t doc, uint32_t field, struct bytes value);
/* The same for one of several texts of a field, whose words are counted from `at` on. Returns the place behind its last word. */
uint32_t text_put_at(struct text *t, uint32_t doc, uint32_t field, struct bytes value, uint32_t at);
/* The document goes, all its fields one after the other. `was`: what was put, to keep counts exact. To change one field, take the
 * document out and put it under its next number. */
void text_remove(struct text *t, uint32_t doc, uint32_t field, struct bytes was);
/* Clears away what was removed, but for what a part of a query reads; true: more to do now. */
bool text_work(struct text *t, uint32_t budget_us);
uint64_t text_bytes(const struct text *t);
struct text_figures {
    uint64_t terms, records; /* Words and stems, and in how many documents they are in all. */
    uint64_t blocks;         /* The blocks of posting lists that those records fill. */
    uint64_t places;         /* of words in the documents of now */
    uint64_t places_written, place_bytes_written;
    uint64_t dictionary_bytes;
    uint64_t cleanings, cleaning_ns; /* The slices of text_work() that had work to do. */
    uint64_t last_cleaning_ns;
    int64_t cleaned_bytes;
};
struct text_figures text_figures(const struct text *t);

/* What a query asks for: one word in whatever way, or a phrase of several. */
enum text_how {
    TEXT_WORD, /* in all its forms */
    TEXT_EXACT,
    TEXT_PREFIX,
    TEXT_SUFFIX,
    TEXT_INFIX,
    TEXT_WILDCARD, /* ? and * */
    TEXT_FUZZY,
    TEXT_PHRASE
};
struct text_term {
    enum text_how how;
    struct bytes
        text; /* as typed, with its backslashes, without marks; PHRASE: the words between the quotes */
    uint8_t distance;      /* FUZZY: 1 … 4 */
    field_bits fields;     /* bits */
    int32_t slop;          /* PHRASE: words between, in all; -1: any number */
    struct bytes language; /* of its stems; empty: that of the index */
    bool in_order;
    bool stems;        /* PHRASE: the words in all their forms */
    bool skips_empty;  /* FUZZY: not the word for empty values, which dialect 1 does not know */
    bool keeps_places; /* Its part will be asked for spans. A phrase then has no slop. */
    bool no_sound;     /* WORD: not what sounds alike, also in a PHONETIC field */
};
/* Nothing but stop words and marks: the query is as if it were not there. (A part of it finds nothing.) */
bool text_is_ignored(const struct text *t, const struct text_term *term);

/* Scores do not depend on the number of shards: each tells what it has (`text_count`, appended to buf), the one that asks
 * adds all up (`text_counts_add`), and each makes its part of the query with the sum. */
struct buf;
void text_count(struct text *t, const struct text_term *term, struct buf *out);
/* The same in steps, for patterns look at all words there are. `steps` is zeroed before the first; true: call again. Words may
 * come and go between two. */
struct text_steps {
    bool begun;
    uint8_t len, from[256];
    uint32_t terms; /* So many have been counted. */
};
bool text_count_some(struct text *t, const struct text_term *term, struct buf *out,
                     struct text_steps *steps);
MUST_CHECK enum rc text_counts_add(struct buf *sum, struct bytes more);
/* Takes one off the front, in ascending order: a word and how many documents have it. False: there is none. Stems are left out. */
bool text_counts_next(struct bytes *counts, struct bytes *word_out, uint64_t *docs_out);
enum text_scoring {
    TEXT_BM25STD,
    TEXT_BM25,
    TEXT_TFIDF,         /* by the most frequent word of the document */
    TEXT_TFIDF_DOCNORM, /* by its length */
    TEXT_BM25STD_TANH,  /* as BM25STD; the caller bounds the sum */
    TEXT_DISMAX,        /* frequencies alone */
    TEXT_DOCSCORE,      /* words do not count; the caller gives the score */
};
bool text_scoring_named(struct bytes name, enum text_scoring *out);
const char *text_scoring_name(enum text_scoring how);
struct text_scorer {
    enum text_scoring how;
    uint64_t docs;  /* of the index, all shards */
    uint64_t words; /* in them */
    double weight;  /* of this part of the query */
};
/* Call it before counting a term. If that is a pattern, text_part() then also finds the words that
 * fit it and have come since. */
void text_mark_counts(struct text *t, const struct text_term *term, struct buf *out);
/* Documents that have text, and how many words as their fields weigh. */
void text_totals(const struct text *t, uint64_t *docs_out, uint64_t *words_out);
/* Free it soon: what it reads is not cleared away meanwhile. Documents may come and go between two windows. The text of the term
 * and the counts are borrowed. The words of a pattern without counts are all equally rare. */
struct part *text_part(struct text *t, const struct text_term *term, struct bytes counts,
                       const struct text_scorer *scorer);

#endif
