/* engines/search/text/saved.h: writes the terms of a text index with their postings, and loads them
 * into another index whose documents have different numbers. Both work in short steps on the thread
 * of the shard, and the index may change between steps. engines/search/text/FORMAT.md describes
 * the format. */
#ifndef MOON_SEARCH_TEXT_SAVED_H
#define MOON_SEARCH_TEXT_SAVED_H

#include "engines/search/text/text.h"
#include "shard/base/buf.h"

/* Two text indexes with the same signature produce the same postings for a document, if their
 * stemmers agree. */
uint64_t text_signature(const struct text *t);

/* The statistics of a document that scoring needs: its length and its highest term frequency. */
struct text_length {
    uint32_t words;
    uint16_t most;
};

/* ---- Saving */

struct text_saving {
    uint32_t end; /* Only documents with lower numbers are saved. */
    enum { SAVING_WORDS, SAVING_STEMS, SAVING_ENDS } stage;
    uint64_t stem_cursor;
    struct buf names;  /* The next terms to save, each prefixed by a length byte. */
    size_t at;         /* The offset of the current term in `names`. */
    bool are_stems;    /* `names` holds stems, not words. */
    uint32_t next_doc; /* The document at which the current term resumes. */
};
void text_saving_begin(struct text *t, struct text_saving *s);
/* Appends a few terms. Returns true if there are more. At the end, all postings have been written
 * for each document below `end` that still exists. */
bool text_save(struct text *t, struct text_saving *s, struct buf *out);
void text_saving_free(struct text_saving *s);
/* Returns false if the document has no text, or is in another language than the index's own. Call
 * text_use_language() for the document first. */
bool text_length_of(const struct text *t, uint32_t doc, struct text_length *out);

/* ---- Loading: first all documents, then the terms. Meanwhile, documents may be removed but not
 * added, and neither queries nor text_work() may run. */

/* Call this on a new text index. From then on, removing words that the index lacks is not an
 * error. */
void text_begin_loading(struct text *t);
/* Maps saved document numbers to new ones. A zeroed struct is an empty map. */
struct renumbering {
    struct ranked **windows;
    uint32_t count;
};
void renumbering_free(struct renumbering *r);
/* Maps the saved number to `doc`. Saved numbers must ascend from call to call, and `doc` must be
 * one more than in the previous call. */
void text_renumber(struct text *t, struct renumbering *r, uint32_t saved, uint32_t doc);
/* Registers a renumbered document, whose postings are loaded later. The postings of documents that
 * are not registered are skipped. */
void text_adopt(struct text *t, uint32_t doc, struct text_length length);
/* Loads the first term in `terms` and advances past it. RC_UNSUPPORTED means that this build stems
 * the word differently. After any error the index must not answer queries. */
MUST_CHECK enum rc text_load_term(struct text *t, const struct renumbering *r, struct bytes *terms);

#endif
