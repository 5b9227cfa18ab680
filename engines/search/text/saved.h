/* engines/search/text/saved.h: writes the terms of a text with their postings, and reads them into
 * another text whose documents have other numbers. Both work in short steps on the thread of the
 * shard, and the text may change between two. docs/internals/formats/words.md has the bytes. */
#ifndef MOON_SEARCH_TEXT_SAVED_H
#define MOON_SEARCH_TEXT_SAVED_H

#include "engines/search/text/text.h"
#include "shard/base/buf.h"

/* Two texts with the same signature make the same postings of a document, if their stemmers agree. */
uint64_t text_signature(const struct text *t);

/* What scores need to know about a document. */
struct text_length {
    uint32_t words;
    uint16_t most;
};

/* ---- Saving */

struct text_saving {
    uint32_t end; /* Only documents with lower numbers are saved. */
    enum { SAVING_WORDS, SAVING_STEMS, SAVING_ENDS } stage;
    uint64_t stem_cursor;
    struct buf names;  /* The next terms, each after a byte with its length. */
    size_t at;         /* The term at hand, in `names`. */
    bool are_stems;    /* The names are those of stems. */
    uint32_t next_doc; /* The term at hand goes on with this document. */
};
void text_saving_begin(struct text *t, struct text_saving *s);
/* Appends a few terms. Returns true if there are more. In the end, all postings have been written
 * of each document below `end` that is still there. */
bool text_save(struct text *t, struct text_saving *s, struct buf *out);
void text_saving_free(struct text_saving *s);
/* Returns false if the document has no text, or only a language other than the index's own could
 * have stemmed it. text_use_language() must have named its language. */
bool text_length_of(const struct text *t, uint32_t doc, struct text_length *out);

/* ---- Loading: first all documents, then the terms. Meanwhile, documents may be removed but not
 * put, and neither queries nor text_work() may run. */

/* Call it on a new text. From then on, removing words that it lacks is no error. */
void text_begin_loading(struct text *t);
/* Translates saved numbers of documents. A zeroed one is empty. */
struct renumbering {
    struct ranked **windows;
    uint32_t count;
};
void renumbering_free(struct renumbering *r);
/* Saved numbers ascend from call to call, and `doc` is one more than in the call before. */
void text_renumber(struct text *t, struct renumbering *r, uint32_t saved, uint32_t doc);
/* Adds a renumbered document without its postings. Otherwise they are left out. */
void text_adopt(struct text *t, uint32_t doc, struct text_length length);
/* Takes one term off the front of `terms`. RC_UNSUPPORTED says that this build stems it in another
 * way. After any error the text must not answer queries. */
MUST_CHECK enum rc text_load_term(struct text *t, const struct renumbering *r, struct bytes *terms);

#endif
