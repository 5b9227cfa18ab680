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
    const char *language;           /* The language of its stems, such as "english". */
    const struct bytes *stop_words; /* If it is NULL, the usual stop words apply. */
    uint32_t stop_words_count;
    uint32_t fields;
    double weights[TEXT_FIELDS_MAX];
    field_bits no_stem;         /* The fields without stemming. */
    field_bits phonetic;        /* The fields with PHONETIC. */
    uint32_t stemmed_bytes_min; /* 0 means the usual 4. */
    bool no_offsets;
    double k1, b; /* The parameters of BM25. */
};

/* Danish, Finnish …: 28 languages by their English names; "chinese" has no stems. */
bool text_knows_language(struct bytes name);

struct text;
/* The language must be known, and there must be at least one field. */
struct text *text_new(const struct text_opts *opts);
void text_free(struct text *t);
/* Frees the text in steps of about 100 us. While it returns true, call it again and do nothing else
 * with the text. */
bool text_free_some(struct text *t);
/* Synonyms widen TEXT_WORD from now on. They are borrowed, and may change. */
struct synonyms;
void text_use_synonyms(struct text *t, const struct synonyms *synonyms);
/* Names the language of the documents that are put and removed from now on. An empty or unknown name means the index's own. */
void text_use_language(struct text *t, struct bytes name);
/* Adds a field. A document's fields must be consecutive, and documents must come once each, in
 * ascending order. */
void text_put(struct text *t, uint32_t doc, uint32_t field, struct bytes value);
/* Does the same for one of several texts of a field, whose words are counted from `at` on. Returns
 * the position after its last word. */
uint32_t text_put_at(struct text *t, uint32_t doc, uint32_t field, struct bytes value, uint32_t at);
/* Removes a document; call it for each of its fields in turn. `was` is the value that was put,
 * which keeps the counts exact. To change one field, remove the document and put it under a new
 * number. */
void text_remove(struct text *t, uint32_t doc, uint32_t field, struct bytes was);
/* Cleans up removed documents, except in lists that a query is reading. Returns true if there is
 * more to do now. */
bool text_work(struct text *t, uint32_t budget_us);
uint64_t text_bytes(const struct text *t);
struct text_figures {
    uint64_t terms, records; /* Words and stems, and in how many documents they are in all. */
    uint64_t blocks;         /* The blocks of posting lists that those records fill. */
    uint64_t places;         /* The number of word positions in the current documents. */
    uint64_t places_written, place_bytes_written;
    uint64_t dictionary_bytes;
    uint64_t cleanings, cleaning_ns; /* The slices of text_work() that had work to do. */
    uint64_t last_cleaning_ns;
    int64_t cleaned_bytes;
};
struct text_figures text_figures(const struct text *t);

/* What a query asks for: one word in whatever way, or a phrase of several. */
enum text_how {
    TEXT_WORD, /* The word in all its forms. */
    TEXT_EXACT,
    TEXT_PREFIX,
    TEXT_SUFFIX,
    TEXT_INFIX,
    TEXT_WILDCARD, /* A pattern with ? and *. */
    TEXT_FUZZY,
    TEXT_PHRASE
};
struct text_term {
    enum text_how how;
    /* The text as typed, with backslashes but without marks. For a PHRASE, the words between the
     * quotes. */
    struct bytes text;
    uint8_t distance;      /* For FUZZY: from 1 to 4. */
    field_bits fields;     /* The fields to search. */
    int32_t slop;          /* For a PHRASE: the most words in between, or -1 for any number. */
    struct bytes language; /* The language of its stems, or empty for that of the index. */
    bool in_order;
    bool stems; /* For a PHRASE: the words match in all their forms. */
    /* For FUZZY: skip the word for empty values, which dialect 1 does not know. */
    bool skips_empty;
    bool keeps_places; /* Its part will be asked for spans. A phrase then has no slop. */
    bool no_sound;     /* For a WORD: ignore what sounds alike, even in a PHONETIC field. */
};
/* Returns true if the term has only stop words and punctuation, so that the query ignores it. Its
 * part would find nothing. */
bool text_is_ignored(const struct text *t, const struct text_term *term);

/* Scores do not depend on the number of shards. Each shard appends its counts (text_count), the
 * coordinator adds them up (text_counts_add), and each shard builds its part of the query with the
 * sums. */
struct buf;
void text_count(struct text *t, const struct text_term *term, struct buf *out);
/* Counts in steps, since a pattern looks at all words. `steps` starts zeroed, and a result of true
 * asks for another call. Words may be added and removed in between. */
struct text_steps {
    bool begun;
    uint8_t len, from[256];
    uint32_t terms; /* So many have been counted. */
};
bool text_count_some(struct text *t, const struct text_term *term, struct buf *out,
                     struct text_steps *steps);
MUST_CHECK enum rc text_counts_add(struct buf *sum, struct bytes more);
/* Takes the next word, in ascending order, and the number of documents that have it. Returns false
 * at the end. Stems are left out. */
bool text_counts_next(struct bytes *counts, struct bytes *word_out, uint64_t *docs_out);
enum text_scoring {
    TEXT_BM25STD,
    TEXT_BM25,
    TEXT_TFIDF,         /* Normalised by the document's most frequent word. */
    TEXT_TFIDF_DOCNORM, /* Normalised by the document's length. */
    TEXT_BM25STD_TANH,  /* Like BM25STD; the caller bounds the sum. */
    TEXT_DISMAX,        /* Uses the frequencies alone. */
    TEXT_DOCSCORE,      /* Words do not count; the caller gives the score. */
};
bool text_scoring_named(struct bytes name, enum text_scoring *out);
const char *text_scoring_name(enum text_scoring how);
struct text_scorer {
    enum text_scoring how;
    uint64_t docs;  /* The documents of the index, on all shards. */
    uint64_t words; /* The words in them. */
    double weight;  /* The weight of this part of the query. */
};
/* Call it before counting a term. If that is a pattern, text_part() then also finds the words that
 * fit it and have come since. */
void text_mark_counts(struct text *t, const struct text_term *term, struct buf *out);
/* Documents that have text, and how many words as their fields weigh. */
void text_totals(const struct text *t, uint64_t *docs_out, uint64_t *words_out);
/* Returns a term's part of a query. Free it soon, since what it reads is not cleaned meanwhile.
 * Documents may be added and removed between two windows. The term's text and the counts are
 * borrowed. Without counts, a pattern's words are all equally rare. */
struct part *text_part(struct text *t, const struct text_term *term, struct bytes counts,
                       const struct text_scorer *scorer);

#endif
