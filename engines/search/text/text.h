/* engines/search/text/text.h: the full-text index over all TEXT fields of one index in one
 * shard. */
#ifndef MOON_SEARCH_TEXT_H
#define MOON_SEARCH_TEXT_H

#include "engines/search/text/field_bits.h"
#include "engines/search/window.h"
#include "shard/base/attr.h"
#include "shard/base/bytes.h"
#include "shard/base/rc.h"

/* An empty value of a field with INDEXEMPTY is indexed as this control character, which does not
 * occur in normal text. */
#define EMPTY_WORD 1
#define EMPTY_TEXT BYTES_LIT("\\\x01")

struct text_opts {
    const char *language;           /* The stemming language, such as "english". */
    const struct bytes *stop_words; /* NULL selects the default stop words. */
    uint32_t stop_words_count;
    uint32_t fields;
    double weights[TEXT_FIELDS_MAX];
    field_bits no_stem;         /* The fields without stemming. */
    field_bits phonetic;        /* The fields with PHONETIC. */
    uint32_t stemmed_bytes_min; /* Shorter words are not stemmed. 0 selects the default of 4. */
    bool no_offsets;
    double k1, b; /* The parameters of BM25. */
};

/* True for the English names of the 28 supported languages, such as "danish". "chinese" has no
 * stemmer. */
bool text_knows_language(struct bytes name);

struct text;
/* The language must be known, and there must be at least one field. */
struct text *text_new(const struct text_opts *opts);
void text_free(struct text *t);
/* Frees the index in steps of about 100 us. While it returns true, call it again and do nothing
 * else with the index. */
bool text_free_some(struct text *t);
/* From now on, TEXT_WORD queries also match synonyms. The synonyms are not copied, and may
 * change. */
struct synonyms;
void text_use_synonyms(struct text *t, const struct synonyms *synonyms);
/* Sets the language of the documents that are added and removed from now on. An empty or unknown
 * name means the index's own. */
void text_use_language(struct text *t, struct bytes name);
/* Adds a field. A document's fields must be consecutive, and documents must come once each, in
 * ascending order. */
void text_put(struct text *t, uint32_t doc, uint32_t field, struct bytes value);
/* Like text_put(), for one of several values of a field. Its word positions start at `at`. Returns
 * the position after its last word. */
uint32_t text_put_at(struct text *t, uint32_t doc, uint32_t field, struct bytes value, uint32_t at);
/* Takes back the document that is being added, and frees the words that only it has. It is for one
 * in the index's own language whose allowance (allowance.h) was spent. */
void text_take_back(struct text *t);
/* Removes a document; call it for each of its fields in turn. `was` is the value that was put,
 * which keeps the counts exact. To change one field, remove the document and put it under a new
 * number. */
void text_remove(struct text *t, uint32_t doc, uint32_t field, struct bytes was);
/* Cleans up removed documents, except in lists that a query is reading. Returns true if there is
 * more to do now. */
bool text_work(struct text *t, uint32_t budget_us);
/* Does the part of that work which the latest removals have caused, in time proportional to their size. */
void text_clean_removed(struct text *t);
/* Does one step of compaction (field/lap.h). The terms that a query is reading stay in place. */
struct lap;
bool text_compact(struct text *t, struct lap *lap);
/* Moves the index itself and returns its address. No query may be using it. */
MUST_CHECK struct text *text_move(struct text *t);
uint64_t text_bytes(const struct text *t);
struct text_figures {
    /* The number of words and stems, and the total number of their postings. */
    uint64_t terms, records;
    uint64_t blocks; /* The number of posting blocks. */
    uint64_t places; /* The number of word positions in the current documents. */
    uint64_t places_written, place_bytes_written;
    uint64_t dictionary_bytes;
    /* The number and total time of the text_work() slices that had work to do. */
    uint64_t cleanings, cleaning_ns;
    uint64_t last_cleaning_ns;
    int64_t cleaned_bytes;
};
struct text_figures text_figures(const struct text *t);

/* How a query term matches: as a word, a pattern or a phrase. */
enum text_how {
    TEXT_WORD, /* The word and its other forms, such as words with the same stem. */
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
    /* The text as typed, with its backslashes but without operators such as * and %. For a PHRASE,
     * the words between the quotes. */
    struct bytes text;
    uint8_t distance;      /* For FUZZY: from 1 to 4. */
    field_bits fields;     /* The fields to search. */
    int32_t slop;          /* For a PHRASE: the most words in between, or -1 for any number. */
    struct bytes language; /* The stemming language, or empty for that of the index. */
    bool in_order;
    bool stems; /* For a PHRASE: its words also match by stem. */
    /* For FUZZY: do not match EMPTY_WORD, since dialect 1 has no empty values. */
    bool skips_empty;
    /* The term's iterator will be asked for word positions (spans). A phrase then has no slop. */
    bool keeps_places;
    bool no_sound; /* For a WORD: do not match phonetically, even in a PHONETIC field. */
};
/* Returns true if the term has only stop words and punctuation, so that the query ignores it. Its
 * iterator would match nothing. */
bool text_is_ignored(const struct text *t, const struct text_term *term);

/* Document frequencies are summed over all shards, so scores do not depend on the number of shards.
 * Each shard appends its counts (text_count), the coordinator adds them up (text_counts_add), and
 * each shard builds its iterators with the sums. */
struct buf;
void text_count(struct text *t, const struct text_term *term, struct buf *out);
/* text_count_some() counts in steps, since a pattern may scan all words. `steps` starts zeroed, and
 * a result of true asks for another call. Words may be added and removed in between. */
struct text_steps {
    bool begun;
    uint8_t len, from[256];
    uint32_t terms; /* The number of terms counted so far. */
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
    TEXT_BM25STD_TANH,  /* Like BM25STD; the caller applies tanh to the sum. */
    TEXT_DISMAX,        /* Uses the frequencies alone. */
    TEXT_DOCSCORE,      /* Words do not count; the caller gives the score. */
};
bool text_scoring_named(struct bytes name, enum text_scoring *out);
const char *text_scoring_name(enum text_scoring how);
struct text_scorer {
    enum text_scoring how;
    uint64_t docs;  /* The number of documents in the index, on all shards. */
    uint64_t words; /* The total number of words in those documents. */
    double weight;  /* The weight of this part of the query. */
};
/* Call this before counting a term. For a pattern it writes a marker, by which text_leaf() also
 * finds matching words that were added after the count. */
void text_mark_counts(struct text *t, const struct text_term *term, struct buf *out);
/* Gives the number of documents that have text, and their total number of words, weighted by
 * field. */
void text_totals(const struct text *t, uint64_t *docs_out, uint64_t *words_out);
/* Returns the query iterator for a term. Free it soon, since the posting lists that it reads cannot
 * be cleaned meanwhile. Documents may be added and removed between two windows. The term's text and
 * the counts must outlive it. Without counts, all words of a pattern get the same IDF.
 * The result can be NULL only if the thread's allowance (allowance.h) is spent. */
struct leaf *text_leaf(struct text *t, const struct text_term *term, struct bytes counts,
                       const struct text_scorer *scorer);

#endif
