/* engines/search/window.h: the documents a query looks at in one step, and the parts of a query that look at them. */
#ifndef MOON_SEARCH_WINDOW_H
#define MOON_SEARCH_WINDOW_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define WINDOW_DOCS 4096u
#define WINDOW_WORDS (WINDOW_DOCS / 64u)
#define NO_DOC UINT32_MAX

struct doc_window {
    uint32_t base;               /* Its first document, a multiple of WINDOW_DOCS. */
    uint64_t bits[WINDOW_WORDS]; /* The matches. Document base + i is bit i % 64 of word i / 64. */
    /* WINDOW_DOCS scores for parts to add to, or NULL if none are needed. */
    double *scores;
    const uint64_t
        *among; /* The documents that matter, or NULL for all. A part may leave out the others. */
    const uint64_t *scored; /* Likewise, those whose scores matter. The others may score too low. */
    struct verdicts *verdicts; /* Only a phrase uses them. They may be NULL. */
};

static inline bool window_is_empty(const struct doc_window *w)
{
    uint64_t any = 0;
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        any |= w->bits[i];
    return any == 0;
}

/* What a phrase has found out about the documents of a window, so that it can stop and go on later.
 * A verdict lasts, because a document whose text changes gets a new number. */
struct verdicts {
    uint64_t until; /* The phrase may stop at that time. 0 means never. */
    bool is_unfinished, is_too_costly;
    uint32_t base;
    uint64_t judged[WINDOW_WORDS], fitting[WINDOW_WORDS];
};

/* Takes the runs of words that a part has matched. A place is the number of a TEXT field times 2^32,
 * plus a position in that field. */
struct spans {
    uint32_t from, to; /* The documents that are wanted, up to but without `to`. */
    const uint64_t
        *docs; /* If it is not NULL, only those with a bit here. They are of one window. */
    void (*add)(struct spans *s, uint32_t doc, uint64_t place, uint32_t words);
};
static inline bool spans_want(const struct spans *s, uint32_t doc)
{
    return doc >= s->from && doc < s->to &&
           (s->docs == NULL || (s->docs[doc % WINDOW_DOCS / 64] >> doc % 64 & 1) != 0);
}

/* A part of a query that knows documents itself: a word, a tag, a range of numbers. Its state begins with this. */
struct part {
    const struct part_ops *ops;
};
struct part_ops {
    /* Sets the bits of those that match (all are 0 when it is called) and adds their scores. Called with rising bases. */
    void (*look)(struct part *p, struct doc_window *w);
    /* Returns the base of the first window at or after `base` that may have matches, or NO_DOC. */
    uint32_t (*next)(struct part *p, uint32_t base);
    /* About how many match in all: an AND begins with the fewest. */
    uint64_t (*estimate)(const struct part *p);
    void (*free)(struct part *p);

    /* The remaining functions may be NULL. */

    /* Does a short step of the work that must come before look(), next() and estimate(), and adds
     * the memory that it has taken to *bytes. Returns true if there is more. */
    bool (*prepare)(struct part *p, uint64_t *bytes);
    /* Lets bases begin at 0 again, with the documents of now. A part without it is opened again. */
    void (*rewind)(struct part *p);
    /* For each 64 documents of a window, adds to `most` at least what look() would add to the score
     * of any of them. It is called before look(). A part without it adds no scores. */
    void (*bound)(struct part *p, uint32_t base, double *most);
    /* Reports where it has matched, in the window of the last look(). Every part of a text has it. */
    void (*spans)(struct part *p, struct spans *out);
};

static inline bool part_prepare(struct part *p, uint64_t *bytes)
{
    return p->ops->prepare != NULL && p->ops->prepare(p, bytes);
}

#endif
