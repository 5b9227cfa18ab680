#include "engines/search/text/text_priv.h"

/* ---- a leg in a window */

static void add_scores(const struct leg *leg, const struct worth *worth, const struct chunk *c,
                       const struct run *run, uint32_t from, uint32_t to, double *scores)
{
    const struct worth own = *worth; /* copies, which a store to `scores` cannot change */
    const double idf = leg->idf;
    for (uint32_t i = from; i < to; i++)
        __builtin_prefetch(&c->words[run->docs[i]]);
    for (uint32_t i = from; i < to; i++)
        scores[run->docs[i]] +=
            worth_of(&own, idf, run->tfs[i], worth_words(&own, c, run->docs[i]));
}

/* Drops those of run[from, to) that are not among the bits, and returns the new end. */
static uint32_t only_among(const uint64_t *among, struct run *run, uint32_t from, uint32_t to)
{
    uint32_t kept = from;
    for (uint32_t i = from; i < to; i++) {
        uint32_t doc = run->docs[kept] = run->docs[i];
        run->tfs[kept] = run->tfs[i];
        kept += (among[doc / 64] >> doc % 64 & 1) != 0;
    }
    return kept;
}

/* Without a branch for where a word of bits ends, which could not be predicted. */
static void add_bits(const uint32_t *at, uint32_t from, uint32_t to, uint64_t *bits)
{
    for (uint32_t i = from; i < to; i++)
        bits[at[i] / 64] |= UINT64_C(1) << at[i] % 64;
}

/* Drops those without the word in one of the fields. */
static void only_fields(const struct postings *in, uint32_t block, uint64_t fields, struct run *run)
{
    UNINITIALIZED uint64_t has[BLOCK_DOCS];
    uint32_t kept = 0;
    postings_read_fields(in, block, has);
    for (uint32_t i = 0; i < run->count; i++) {
        run->docs[kept] = run->docs[i];
        run->tfs[kept] = run->tfs[i];
        kept += (has[i] & fields) != 0;
    }
    run->count = kept;
}

static void look_at_run(const struct leg *leg, uint32_t block, uint64_t fields,
                        const struct worth *worth, const struct chunk *c, struct run *run,
                        struct doc_window *w)
{
    if (fields != 0) only_fields(&leg->term->in, block, fields, run);
    uint32_t from = 0, to = run->count;
    while (from < to && run->docs[from] < w->base)
        from++;
    while (from < to && run->docs[to - 1] - w->base >= WINDOW_DOCS)
        to--;
    for (uint32_t i = from; i < to; i++)
        run->docs[i] -= w->base;
    if (w->among != NULL) to = only_among(w->among, run, from, to);
    add_bits(run->docs, from, to, w->bits);
    if (w->scores != NULL) add_scores(leg, worth, c, run, from, to, w->scores);
}

void text__look(const struct text *t, struct leg *leg, uint64_t fields, const struct worth *worth,
                struct doc_window *w)
{
    const struct postings *in = &leg->term->in;
    const struct chunk *c = text__chunk(t, w->base); /* NULL: all are dead */
    uint32_t last = w->base + (WINDOW_DOCS - 1), blocks = postings_blocks(in);
    if (text__next(leg, w->base) > last) return;
    leg->next = NO_DOC;
    leg->block = postings_seek(in, leg->block, w->base);
    for (uint32_t k = leg->block; k < blocks; k++) {
        UNINITIALIZED struct run run;
        leg->next = postings_first(in, k);
        if (leg->next > last) return;
        postings_prefetch(in, k + 1);
        postings_read(in, k, &run);
        leg->next = NO_DOC; /* exactly, so that a rare term is not read again in each window */
        for (uint32_t i = run.count; i > 0 && run.docs[i - 1] > last; i--)
            leg->next = run.docs[i - 1];
        if (c != NULL) look_at_run(leg, k, fields, worth, c, &run, w);
        if (leg->next != NO_DOC) return;
    }
}

struct leg text__leg(struct counts *counts, struct term *term)
{
    term->pins++;
    postings_prefetch(&term->in, 0);
    return (struct leg){.term = term,
                        .next = term->in.docs == 0 ? NO_DOC : postings_first(&term->in, 0),
                        .idf = text__idf(counts, term)};
}

uint32_t text__next(struct leg *leg, uint32_t base)
{
    if (leg->next >= base) return leg->next;
    const struct postings *in = &leg->term->in;
    leg->block = postings_seek(in, leg->block, base);
    leg->next = leg->block == postings_blocks(in) ? NO_DOC : postings_first(in, leg->block);
    if (leg->next < base) leg->next = base;
    return leg->next;
}

void text__only_live(const struct text *t, struct doc_window *w)
{
    const struct chunk *c = text__chunk(t, w->base);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        w->bits[i] &= c == NULL ? 0 : c->live[i];
}

/* ---- one word, or a pattern: any of its terms */

struct any {
    struct part part;
    struct text *text;
    uint64_t fields; /* 0: any */
    struct worth worth;
    uint32_t count;
    struct leg legs[];
};

static void any_look(struct part *p, struct doc_window *w)
{
    struct any *a = container_of(p, struct any, part);
    for (uint32_t i = 0; i < a->count; i++)
        text__look(a->text, &a->legs[i], a->fields, &a->worth, w);
    text__only_live(a->text, w);
}

static uint32_t any_next(struct part *p, uint32_t base)
{
    struct any *a = container_of(p, struct any, part);
    uint32_t least = NO_DOC;
    for (uint32_t i = 0; i < a->count && least != base; i++) {
        uint32_t doc = text__next(&a->legs[i], base);
        if (doc < least) least = doc;
    }
    return least == NO_DOC ? NO_DOC : least & ~(WINDOW_DOCS - 1);
}

static uint64_t any_estimate(const struct part *p)
{
    const struct any *a = (const void *)p; /* its first member */
    uint64_t sum = 0;
    for (uint32_t i = 0; i < a->count; i++)
        sum += a->legs[i].term->live;
    return sum;
}

static void any_free(struct part *p)
{
    struct any *a = container_of(p, struct any, part);
    for (uint32_t i = 0; i < a->count; i++)
        a->legs[i].term->pins--;
    mem_free(MEM_ENGINE, a, sizeof *a + a->count * sizeof a->legs[0]);
}

static struct part *any_new(struct text *t, const struct picks *picks, uint64_t fields,
                            struct counts *counts, const struct worth *worth)
{
    static const struct part_ops ops = {any_look, any_next, any_estimate, any_free};
    struct any *a = mem_alloc(MEM_ENGINE, sizeof *a + picks->count * sizeof a->legs[0]);
    *a = (struct any){{&ops}, t, fields, *worth, picks->count};
    for (uint32_t i = 0; i < picks->count; i++)
        a->legs[i] = text__leg(counts, picks->terms[i]);
    return &a->part;
}

static const char *const scorings[] = {"BM25STD",      "BM25",   "TFIDF",   "TFIDF.DOCNORM",
                                       "BM25STD.TANH", "DISMAX", "DOCSCORE"};

bool text_scoring_named(struct bytes name, enum text_scoring *out)
{
    for (uint32_t i = 0; i < COUNT_OF(scorings); i++) {
        if (!bytes_is(name, scorings[i])) continue;
        *out = (enum text_scoring)i;
        return true;
    }
    return false;
}

static struct worth worth_by(const struct text *t, const struct text_scorer *scorer)
{
    double average = scorer->docs == 0 ? 0 : (double)scorer->words / (double)scorer->docs;
    switch (scorer->how) {
    case TEXT_BM25:
        return (struct worth){.scale = 1, .own = 1, .fixed = t->k1 * (1 + average) / 2};
    case TEXT_TFIDF:
        return (struct worth){.scale = 1, .each = 1, .by_most = true};
    case TEXT_TFIDF_DOCNORM:
        return (struct worth){.scale = 1, .each = 1};
    case TEXT_DISMAX:
    case TEXT_DOCSCORE:
        return (struct worth){.scale = 1, .fixed = 1};
    case TEXT_BM25STD:
    case TEXT_BM25STD_TANH:
        break;
    }
    return (struct worth){.scale = t->k1 + 1,
                          .own = 1,
                          .fixed = t->k1 * (1 - t->b),
                          .each = average > 0 ? t->k1 * t->b / average : 0};
}

struct part *text_part(struct text *t, const struct text_term *term, struct bytes counts,
                       const struct text_scorer *scorer)
{
    text__close(t);
    struct worth worth = worth_by(t, scorer);
    struct counts rare;
    text__counts_open(&rare, counts, scorer);
    uint64_t all = UINT64_MAX >> (64 - t->fields);
    struct text_term q = *term;
    q.fields = (q.fields & all) == all ? 0 : q.fields;
    struct asked asked = {.slots = NULL};
    if ((term->fields & all) != 0) text__ask(t, &q, counts, &asked);
    struct part *p;
    if (asked.count > 1) {
        p = text__phrase(t, &q, &asked, &rare, &worth);
    } else {
        static const struct picks none;
        p = any_new(t, asked.count == 0 ? &none : &asked.slots[0], q.fields, &rare, &worth);
    }
    text__asked_free(&asked);
    return p;
}
