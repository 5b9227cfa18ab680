/* engines/search/text/text_priv.h: the internals of a text index, which the files of this folder
 * share. */
#ifndef MOON_SEARCH_TEXT_PRIV_H
#define MOON_SEARCH_TEXT_PRIV_H

#include "engines/search/field/docmap.h"
#include "engines/search/text/lexicon.h"
#include "engines/search/text/postings.h"
#include "engines/search/text/text.h"
#include "engines/search/text/words.h"
#include "shard/base/memory/allowance.h"
#include "shard/ds/table.h"

/* A dictionary entry: a word, or a stem that differs from its words. */
struct term {
    struct postings in;
    /* A word's stem. It is NULL if the word is its own stem, or was not stemmed yet. */
    struct term *stem;
    struct term
        *sibling; /* For a word, the next one with the same stem. For a stem, its first word. */
    /* The number of live documents with this term. `in` may still hold deleted ones. */
    uint32_t live;
    uint32_t removed; /* The document whose removal was counted last. */
    /* The term's index + 1 in open_doc.entries, or 0 if the document being added lacks it. */
    uint32_t entry;
    uint32_t pins; /* The number of query iterators that are reading the term. */
    uint16_t len;
    bool is_stem, stemmed, stop, dirty;
    /* Set for a stem that stores positions itself, which it does for documents in another
     * language. */
    bool has_places;
    uint8_t text[];
};
static inline struct bytes term_text(const struct term *term)
{
    return bytes_view(term->text, term->len);
}

/* The lengths of one window's documents. That of a removed one reads as UINT32_MAX. */
struct chunk {
    struct docmap_page words;
    uint64_t live[WINDOW_WORDS];
};
static const struct docmap_kind lengths_kind = {
    .cell_bytes = sizeof(uint32_t), .page_bytes = sizeof(struct chunk), .vacant = UINT64_MAX};
static const struct docmap_kind most_kind = {
    .cell_bytes = sizeof(uint32_t), .page_bytes = sizeof(struct docmap_page), .vacant = UINT64_MAX};
/* This reads either kind. */
HOT_INLINE const uint32_t *length_of(const struct docmap *m, uint32_t doc)
{
    return docmap_find(m, &lengths_kind, doc);
}
HOT_INLINE uint32_t length_in(const struct docmap_page *p, uint32_t doc)
{
    return *(const uint32_t *)docmap_cell(p, &lengths_kind, doc);
}

/* A term of the document that is being added. */
struct entry {
    struct term *term;
    uint64_t tf;
    /* The term's first and last entry in open_doc.places, counted from 1, or 0. */
    uint32_t first, last;
    field_bits fields;
};
struct place {
    uint32_t at, next;
    uint8_t field;
};
struct open_doc {
    uint32_t doc; /* NO_DOC if no document is being added. */
    uint64_t words;
    struct entry *entries;
    struct place *places;
    uint32_t entries_count, entries_cap, places_count, places_cap;
};

struct language {
    struct language *next;
    const char *name; /* NULL for a language without a stemmer. */
    struct sb_stemmer *stemmer;
    /* Letters whose diacritics are part of the letter, and so are not removed. */
    const char *own_letters;
    bool is_turkish;
    /* The stemmer expects no accents, so they are removed before stemming instead of after. */
    bool stems_bare;
};

struct text {
    struct table words, stems;
    const struct synonyms *synonyms; /* NULL if there are no synonyms. */
    struct lexicon lexicon;          /* The words in order, without stop words. */
    /* The index's own language, followed by the others that have been used. */
    struct language *language;
    /* The language of the document that is being added or removed, or NULL for the index's own. */
    const struct language *foreign;
    struct docmap lengths; /* Each document's number of words, weighted by field. */
    struct docmap most;    /* The frequency of each document's most frequent term. */
    uint64_t docs, words_total;
    uint64_t bytes;
    struct open_doc open;
    struct term **dirty; /* The terms with many deleted documents. */
    uint32_t dirty_count, dirty_cap;
    uint64_t removed_postings; /* Since the last cleaning. */
    /* The term whose posting list is being rewritten. `fresh` will become its postings. */
    struct term *cleaned;
    struct postings fresh;
    uint32_t cleaned_blocks;
    uint32_t fields;
    uint32_t word_tf[TEXT_FIELDS_MAX], stem_tf[TEXT_FIELDS_MAX];
    field_bits no_stem, phonetic;
    uint32_t stemmed_bytes_min;
    uint8_t *stem_room; /* A buffer of WORD_BYTES_MAX. */
    /* Totals for text_figures(). They exclude the document that is being added. */
    uint64_t terms, records;
    struct text_figures figures;
    bool no_offsets;
    double k1, b;
    struct recent_words *recent;  /* NULL until a pattern is counted. */
    struct expansion *expansions; /* The patterns of running queries. */
    uint64_t signature;           /* See text_signature() in saved.h. */
    /* For saved.c: the number of documents that were renumbered, live or not. */
    uint64_t renumbered;
    bool is_loaded; /* Some postings may come from a saved file instead of from indexing. */
    uint32_t end;   /* All completely indexed documents have numbers below this. */
};

/* ---- terms.c */

/* Finds or creates a word's term, and never returns NULL. `hash` is the word's. */
struct term *text__word(struct text *t, struct bytes word, uint64_t hash);
void text__add_stop(struct text *t, struct bytes word);
struct term *text__find_word(const struct text *t, struct bytes word);
struct term *text__find_stem(const struct text *t, struct bytes stem);
struct term *text__stem_named(struct text *t, struct bytes stem, bool makes);
/* Returns the stem under which the word is also indexed, creating it if needed, or NULL if it has
 * none. */
struct term *text__stem_of(struct text *t, struct term *word);
/* Returns the language of that name, or the index's own if the name is unknown. The first call sets the index's own. */
const struct language *text__language(struct text *t, struct bytes name);
void text__free_languages(struct text *t);
/* Like text__stem_of(), in the language t->foreign. The result is not cached in the word. */
struct term *text__foreign_stem(struct text *t, const struct term *word, bool makes);
/* Returns the term for the word's phonetic code, which is kept among the stems, or NULL if there is
 * none. */
struct term *text__sound(struct text *t, struct bytes word, bool makes);
/* The stem of any word, without accents; valid until the next call. */
struct bytes text__stem(const struct text *t, const struct language *l, struct bytes word);
/* Frees a term that no document has. A stem is freed with its last word. */
void text__forget(struct text *t, struct term *term);
/* Frees up to `max` terms. Returns true if there are more. */
bool text__free_terms(struct text *t, uint32_t max);
struct bytes text__key_of(const void *term);

/* ---- pick.c: expanding a query word into dictionary terms */

struct picks {
    /* Distinct and sorted: words first and then stems, each by their bytes. */
    struct term **terms;
    uint32_t count, cap;
    uint32_t distinct; /* The count after the last text__picks_sort(). */
};
/* The dictionary terms of one query term, by position. A word or a pattern has one slot, and a
 * phrase has one for each of its words. */
struct asked {
    struct picks *slots;
    uint32_t count, cap;
};
/* Expands a query term, which must not be a pattern, into dictionary terms. Returns false if
 * the allowance is spent. */
bool text__ask(struct text *t, const struct text_term *q, struct asked *out);
/* Adds the dictionary terms of all its words to `all`, unsorted. */
void text__pick_words(struct text *t, const struct text_term *q, enum words_of of,
                      struct picks *all);
/* Does one step of expanding a query term, which may be a pattern. Returns true if there are more
 * terms. */
bool text__pick_some(struct text *t, const struct text_term *q, struct text_steps *steps,
                     struct picks *out);
void text__asked_free(struct asked *a);
/* A compiled pattern, for testing single words without scanning the lexicon. */
struct pattern {
    enum text_how how;
    uint32_t len;
    uint8_t folded[WORD_BYTES_MAX];
    struct fuzzy *fuzzy;
};
bool text__is_pattern(enum text_how how);
void text__pattern_open(struct pattern *p, const struct text_term *q);
void text__pattern_close(struct pattern *p);
bool text__pattern_fits(const struct pattern *p, struct bytes word);
void text__pick(struct picks *p, struct term *term);
void text__picks_sort(struct picks *p);
void text__picks_free(struct picks *p);

/* ---- counts.c: how many documents of all shards have a term */

struct counts {
    struct bytes all, rest;
    struct text_scorer scorer;
    struct bytes text; /* The term of the current record, which precedes `rest`. */
    uint64_t live;
    bool has, is_stem;
    bool is_unrated; /* There are no counts, so all terms get the same IDF. */
};
void text__counts_put(struct buf *out, struct bytes word, uint64_t docs);
void text__counts_open(struct counts *c, struct bytes all, const struct text_scorer *scorer);
/* Returns the term's IDF times the query node's weight. It is fastest if terms are passed in sorted
 * order. */
double text__idf(struct counts *c, const struct term *term);

/* ---- recent.c */

void text__note_new_word(struct recent_words *r, struct bytes word);
/* Adds the words that match a pattern and were indexed after its counts were taken. Returns false
 * if the log of new words does not reach back that far. */
bool text__pick_recent(const struct text *t, const struct text_term *q, struct bytes counts,
                       struct picks *out);
void text__free_recent(struct text *t);

/* ---- leaf.c */

/* A query's cursor over one term's postings. It pins the term. */
struct leg {
    struct term *term;
    uint32_t block; /* The first block that may reach the next window. */
    uint32_t next;  /* The cursor has no unread document before this one. */
    double idf;
    struct tail_mark mark;
};
/* The coefficients of the scoring formula idf · scale · tf / (own · tf + fixed + each · words).
 * BM25 is the case (k1 + 1) · tf / (tf + k1 · (1 − b + b · words / average)). */
struct worth {
    double scale, own, fixed, each;
    bool by_most;   /* Normalize by the document's highest term frequency instead of its length. */
    double average; /* The average document length for BM25, or 0 for other scorers. */
};
static inline double worth_of(const struct worth *s, double idf, double tf, double words)
{
    return idf * s->scale * tf / (s->own * tf + s->fixed + s->each * words);
}
static inline const struct docmap *worth_lengths(const struct worth *s, const struct text *t)
{
    return s->by_most ? &t->most : &t->lengths;
}
/* Adds the term's documents to the window, if they have it in one of `fields`. 0 means any
 * field. */
void text__look(const struct text *t, struct leg *leg, field_bits fields, const struct worth *worth,
                struct doc_window *w);
/* Adds the term's upper score bound for each 64 documents to `most` (see part_ops.bound). */
void text__bound(const struct text *t, struct leg *leg, const struct worth *worth, uint32_t base,
                 double *most);
/* Computes and stores the BM25 score bound of the last full block of `in`. */
void text__rate_block(const struct text *t, struct postings *in);
/* Reads the documents of a block that have the word in one of the fields. 0 means any field. */
void text__read(const struct postings *in, uint32_t block, field_bits fields, struct run *out);
void text__only_live(const struct text *t, struct doc_window *w);
/* Returns the first document at or after `base` that may have the term. */
uint32_t text__next(struct leg *leg, uint32_t base);
/* Returns the first window at or after `base` in which one of the terms may occur, or NO_DOC. */
uint32_t text__next_window(struct leg *legs, uint32_t count, uint32_t base);
/* Returns a cursor for the term, and pins the term. */
struct leg text__leg(struct counts *counts, struct term *term);

/* ---- expansion.c */

struct leaf *text__expansion(struct text *t, const struct text_term *q, const struct counts *counts,
                             const struct worth *worth);
/* Notifies the patterns of running queries of a new posting, which has already been added to the
 * word and counted. */
void text__report_expansions(struct text *t, struct term *word, const struct posting *new);

/* ---- phrase.c */

/* Returns NULL if the allowance is spent. */
struct leaf *text__phrase(struct text *t, const struct text_term *q, const struct asked *asked,
                          struct counts *counts, const struct worth *worth);

/* ---- saved.c */

/* Computes the signature. Call it while the index contains only its stop words. */
void text__sign(struct text *t);

/* ---- text.c */

/* Registers a new document of `length` words, whose most frequent term occurs `most` times. */
void text__enter(struct text *t, uint32_t doc, uint64_t length, uint32_t most);
/* Writes the postings of the document that is being added, which makes it visible. */
void text__close(struct text *t);
/* Queues the term for cleaning by text_work(). */
void text__mark_dirty(struct text *t, struct term *term);
static inline struct chunk *text__chunk(const struct text *t, uint32_t doc)
{
    return docmap_page(&t->lengths, doc);
}
static inline bool text__live(const struct text *t, uint32_t doc)
{
    const struct chunk *c = text__chunk(t, doc);
    return c != NULL && (c->live[doc % WINDOW_DOCS / 64] >> doc % 64 & 1) != 0;
}

#endif
