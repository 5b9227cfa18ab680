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
    uint32_t base;               /* its first document, a multiple of WINDOW_DOCS */
    uint64_t bits[WINDOW_WORDS]; /* who matches: document base + i is bit i % 64 of word i / 64 */
    double *scores;              /* WINDOW_DOCS of them, for parts to add to; NULL: nobody asks */
    const uint64_t
        *among; /* bits of those that matter; a part may leave out the others; NULL: all */
    const uint64_t *scored; /* Likewise, those whose scores matter. The others may score too low. */
};

/* A part of a query that knows documents itself: a word, a tag, a range of numbers. Its state begins with this. */
struct part {
    const struct part_ops *ops;
};
struct part_ops {
    /* Sets the bits of those that match (all are 0 when it is called) and adds their scores. Called with rising bases. */
    void (*look)(struct part *p, struct doc_window *w);
    /* The first window at or behind `base` that may have any, as its base; NO_DOC: none. */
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
};

static inline bool part_prepare(struct part *p, uint64_t *bytes)
{
    return p->ops->prepare != NULL && p->ops->prepare(p, bytes);
}

#endif
