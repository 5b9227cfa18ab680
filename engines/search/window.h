/* engines/search/window.h: a window, which is the 4,096 documents that a query evaluates in one
 * step, and the interface of the leaf iterators ("parts") that evaluate it. */
#ifndef MOON_SEARCH_WINDOW_H
#define MOON_SEARCH_WINDOW_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define WINDOW_DOCS 4096u
#define WINDOW_WORDS (WINDOW_DOCS / 64u)
#define NO_DOC UINT32_MAX

struct doc_window {
    uint32_t base;               /* The window's first document, a multiple of WINDOW_DOCS. */
    uint64_t bits[WINDOW_WORDS]; /* The matches. Document base + i is bit i % 64 of word i / 64. */
    /* WINDOW_DOCS scores for iterators to add to, or NULL if none are needed. */
    double *scores;
    /* A bitmap of the documents that matter, or NULL for all. An iterator may skip the others. */
    const uint64_t *among;
    /* A bitmap of the documents whose scores matter, or NULL for all. The others may get too low a
     * score. */
    const uint64_t *scored;
    struct verdicts *verdicts; /* The state of a phrase that may pause in this window, or NULL. */
};

static inline bool window_is_empty(const struct doc_window *w)
{
    uint64_t any = 0;
#pragma GCC unroll 16
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        any |= w->bits[i];
    return any == 0;
}

/* A phrase's results for the documents of a window, kept so that it can pause and resume. They stay
 * valid because a document whose text changes gets a new number. */
struct verdicts {
    uint64_t until; /* The deadline at which the phrase may pause. 0 means never. */
    bool is_unfinished, is_too_costly;
    uint32_t base;
    uint64_t judged[WINDOW_WORDS], fitting[WINDOW_WORDS];
};

/* Receives the runs of words that an iterator has matched. A `place` is the number of a TEXT field
 * times 2^32, plus a word position in that field. */
struct spans {
    uint32_t from, to; /* The range of wanted documents. `to` is exclusive. */
    const uint64_t
        *docs; /* If not NULL, a bitmap over one window that further limits the wanted documents. */
    void (*add)(struct spans *s, uint32_t doc, uint64_t place, uint32_t words);
};
static inline bool spans_want(const struct spans *s, uint32_t doc)
{
    return doc >= s->from && doc < s->to &&
           (s->docs == NULL || (s->docs[doc % WINDOW_DOCS / 64] >> doc % 64 & 1) != 0);
}

/* The iterator of a query's leaf: a word, a tag, a numeric range and so on. Each kind's state
 * begins with this struct. */
struct leaf {
    const struct part_ops *ops;
};
struct part_ops {
    /* Sets the bits of the window's matching documents, which are all 0 on entry, and adds their
     * scores. Windows are passed in ascending order. */
    void (*look)(struct leaf *p, struct doc_window *w);
    /* Returns the base of the first window at or after `base` that may have matches, or NO_DOC. */
    uint32_t (*next)(struct leaf *p, uint32_t base);
    /* Estimates the total number of matches. An AND evaluates the child with the fewest first. */
    uint64_t (*estimate)(const struct leaf *p);
    void (*free)(struct leaf *p);

    /* The remaining functions may be NULL. */

    /* Does a short step of the work that must come before look(), next() and estimate(), and adds
     * the memory that it has taken to *bytes. Returns true if there is more. */
    bool (*prepare)(struct leaf *p, uint64_t *bytes);
    /* Restarts the iterator at window 0, including documents added since. An iterator without this
     * function is reopened instead. */
    void (*rewind)(struct leaf *p);
    /* For each 64 documents of a window, adds to `most` an upper bound of what look() would add to
     * their scores. It is called before look(). An iterator without this function adds no
     * scores. */
    void (*bound)(struct leaf *p, uint32_t base, double *most);
    /* Reports the matched word positions in the window of the last look(). Every full-text iterator
     * has this function. */
    void (*spans)(struct leaf *p, struct spans *out);
};

static inline bool part_prepare(struct leaf *p, uint64_t *bytes)
{
    return p->ops->prepare != NULL && p->ops->prepare(p, bytes);
}

#endif
