#include <math.h>

#include "engines/search/text/spans.h"

/* ---- Reading one term's postings for a window */

static void add_scores(const struct leg *leg, const struct worth *worth,
                       const struct docmap_page *lengths, const struct run *run, uint32_t from,
                       uint32_t to, double *scores)
{
    /* Local copies tell the compiler that stores to `scores` cannot change these values. */
    const struct worth own = *worth;
    const double idf = leg->idf;
    if (!docmap_is_flat(lengths)) {
        for (uint32_t i = from; i < to; i++)
            scores[run->docs[i]] +=
                worth_of(&own, idf, run->tfs[i], length_in(lengths, run->docs[i]));
        return;
    }
    const uint32_t *words = lengths->cells;
    for (uint32_t i = from; i < to; i++)
        __builtin_prefetch(&words[run->docs[i]]);
    for (uint32_t i = from; i < to; i++)
        scores[run->docs[i]] += worth_of(&own, idf, run->tfs[i], words[run->docs[i]]);
}

/* Drops the documents of run[from, to) whose bits are not set in `among`, and returns the new
 * end. */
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

/* Sets the bits for sorted document offsets. The dense loop avoids a branch at the end of each
 * 64-bit word, which could not be predicted. It accumulates the word in a register, because
 * reloading it from memory would make each document wait for the previous store. */
static void add_bits(const uint32_t *at, uint32_t from, uint32_t to, uint64_t *bits)
{
    if (from == to) return;
    uint32_t first = at[from] / 64, last = at[to - 1] / 64, before = first;
    if (to - from < 2 * (last - first)) {
        for (uint32_t i = from; i < to; i++)
            bits[at[i] / 64] |= UINT64_C(1) << at[i] % 64;
        return;
    }
    UNINITIALIZED uint64_t own[WINDOW_WORDS];
    uint64_t word = 0;
    memset(own + first, 0, (last - first + 1) * sizeof *own);
    for (uint32_t i = from; i < to; i++) {
        uint32_t now = at[i] / 64;
        word = (word & -(uint64_t)(now == before)) | UINT64_C(1) << at[i] % 64;
        own[now] = word;
        before = now;
    }
    for (uint32_t i = first; i <= last; i++)
        bits[i] |= own[i];
}

/* Drops the documents that do not have the word in any of `fields`. */
static void only_fields(const struct postings *in, uint32_t block, field_bits fields,
                        struct run *run)
{
    UNINITIALIZED uint64_t has[BLOCK_DOCS];
    uint32_t kept = 0;
    postings_read_among(in, block, fields, has);
    for (uint32_t i = 0; i < run->count; i++) {
        run->docs[kept] = run->docs[i];
        run->tfs[kept] = run->tfs[i];
        kept += has[i] != 0;
    }
    run->count = kept;
}

void text__read(const struct postings *in, uint32_t block, field_bits fields, struct run *out)
{
    postings_read(in, block, out);
    if (fields != 0) only_fields(in, block, fields, out);
}

/* True if a bit is set in any bitmap word that covers the documents from `first` to `last`, clipped
 * to the window. */
static bool has_any(const uint64_t *bits, uint32_t base, uint32_t first, uint32_t last)
{
    uint64_t any = 0;
    for (uint32_t i = first > base ? (first - base) / 64 : 0;
         i < WINDOW_WORDS && i <= (last - base) / 64; i++)
        any |= bits[i];
    return any != 0;
}

/* As postings_read_window(), for a word that must be in one of the fields. */
static uint32_t read_in_fields(const struct postings *in, uint32_t block, field_bits fields,
                               const struct doc_window *w, struct run *run)
{
    uint32_t next = NO_DOC, kept = 0;
    postings_read(in, block, run);
    for (uint32_t i = run->count; i > 0 && run->docs[i - 1] >= w->base + WINDOW_DOCS; i--)
        next = run->docs[i - 1];
    only_fields(in, block, fields, run);
    for (uint32_t i = 0; i < run->count; i++) {
        uint32_t doc = run->docs[kept] = run->docs[i] - w->base;
        run->tfs[kept] = run->tfs[i];
        kept += doc < WINDOW_DOCS;
    }
    run->count = w->among != NULL ? only_among(w->among, run, 0, kept) : kept;
    return next;
}

static void look_at_run(const struct leg *leg, const struct worth *worth,
                        const struct docmap_page *lengths, struct run *run, struct doc_window *w)
{
    uint32_t count = run->count;
    add_bits(run->docs, 0, count, w->bits);
    if (w->scores == NULL || count == 0) return;
    if (w->scored != NULL && !has_any(w->scored, 0, run->docs[0], run->docs[count - 1])) return;
    if (w->scored != NULL) count = only_among(w->scored, run, 0, count);
    add_scores(leg, worth, lengths, run, 0, count, w->scores);
}

void text__look(const struct text *t, struct leg *leg, field_bits fields, const struct worth *worth,
                struct doc_window *w)
{
    const struct postings *in = &leg->term->in;
    /* NULL if all the window's documents are deleted. */
    const struct docmap_page *lengths =
        docmap_page(worth != NULL ? worth_lengths(worth, t) : &t->lengths, w->base);
    uint32_t last = w->base + (WINDOW_DOCS - 1), blocks = postings_blocks(in);
    if (text__next(leg, w->base) > last) return;
    leg->next = NO_DOC;
    leg->block = postings_seek(in, leg->block, w->base);
    for (uint32_t k = leg->block; k < blocks; k++) {
        UNINITIALIZED struct run run;
        leg->next = postings_first(in, k);
        if (leg->next > last) return;
        if (w->among != NULL && k < in->docs / BLOCK_DOCS &&
            !has_any(w->among, w->base, leg->next, in->blocks[k].last)) {
            leg->next = in->blocks[k].last > last ? last + 1 : NO_DOC;
            if (leg->next != NO_DOC) return;
            continue;
        }
        if (w->among == NULL) postings_prefetch(in, k + 1);
        /* leg->next is set to the term's exact next document, so that a rare term is not read again
         * in each window. */
        leg->next = fields == 0 ? postings_read_window(in, k, w, &leg->mark, &run)
                                : read_in_fields(in, k, fields, w, &run);
        if (lengths != NULL) look_at_run(leg, worth, lengths, &run, w);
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

uint32_t text__next_window(struct leg *legs, uint32_t count, uint32_t base)
{
    uint32_t least = NO_DOC;
    for (uint32_t i = 0; i < count && least != base; i++) {
        uint32_t doc = text__next(&legs[i], base);
        if (doc < least) least = doc;
    }
    return least == NO_DOC ? NO_DOC : least & ~(WINDOW_DOCS - 1);
}

/* ---- Upper bounds of scores. BM25 is idf · scale / (1 + cost), where a document's cost is (fixed
 * + each · words) / tf. `each` depends on the average document length, so a block stores its lowest
 * cost together with the average at that time. */

/* A block that spans this many document numbers is "thin": fewer than one in 64 documents has the
 * word. */
#define THIN_BLOCK_SPAN (2 * WINDOW_DOCS)

/* Returns the upper 16 bits of the value as a float, which rounds towards 0. */
static uint16_t upper_half(double value)
{
    float single = (float)(value / 1.000001);
    uint32_t bits;
    memcpy(&bits, &single, sizeof bits);
    return (uint16_t)(bits >> 16);
}

static double from_upper_half(uint16_t half)
{
    uint32_t bits = (uint32_t)half << 16;
    float single;
    memcpy(&single, &bits, sizeof single);
    return single;
}

void text__rate_block(const struct text *t, struct postings *in)
{
    uint32_t block = in->docs / BLOCK_DOCS - 1;
    struct block *b = &in->blocks[block];
    UNINITIALIZED struct run run;
    if (t->words_total == 0) return;
    b->average = upper_half((double)t->words_total / (double)t->docs);
    double fixed = t->k1 * (1 - t->b), each = t->k1 * t->b / from_upper_half(b->average);
    double least = 1e30;
    postings_read(in, block, &run);
    /* Load the document lengths in a separate loop, so that the cache misses overlap. */
    UNINITIALIZED uint32_t words[BLOCK_DOCS];
    for (uint32_t i = 0; i < BLOCK_DOCS; i++)
        words[i] = *length_of(&t->lengths, run.docs[i]);
    for (uint32_t i = 0; i < BLOCK_DOCS; i++) {
        double cost = fixed + each * words[i];
        if (cost < least * run.tfs[i]) least = cost / run.tfs[i];
    }
    b->cost = upper_half(least);
}

static void bound_by_cost(const struct leg *leg, const struct worth *worth, const struct block *b,
                          uint32_t base, double *most)
{
    double drift = from_upper_half(b->average) / worth->average;
    double score =
        leg->idf * worth->scale / (1 + from_upper_half(b->cost) * (drift < 1 ? drift : 1));
    for (uint32_t i = b->first > base ? (b->first - base) / 64 : 0;
         i < WINDOW_WORDS && i <= (b->last - base) / 64; i++)
        if (score > most[i]) most[i] = score;
}

/* Computes bounds from the individual documents of a thin (sparse) block. One bound for the whole
 * block would also apply to the many documents between them that lack the word. */
static void bound_by_reading(const struct leg *leg, const struct worth *worth,
                             const struct chunk *c, uint32_t block, uint32_t base, double *most)
{
    UNINITIALIZED struct run run;
    postings_read(&leg->term->in, block, &run);
    for (uint32_t i = 0; i < run.count; i++) {
        uint32_t at = run.docs[i] - base;
        if (at >= WINDOW_DOCS) continue;
        double score = worth_of(worth, leg->idf, run.tfs[i], length_in(&c->words, at));
        if (score > most[at / 64]) most[at / 64] = score;
    }
}

void text__bound(const struct text *t, struct leg *leg, const struct worth *worth, uint32_t base,
                 double *most)
{
    const struct postings *in = &leg->term->in;
    const struct chunk *c = text__chunk(t, base);
    uint32_t last = base + (WINDOW_DOCS - 1), full = in->docs / BLOCK_DOCS;
    if (c == NULL || text__next(leg, base) > last) return;
    if (worth->average == 0 || !(leg->idf >= 0)) { /* Only BM25 has bounds. */
        for (uint32_t i = 0; i < WINDOW_WORDS; i++)
            most[i] = INFINITY;
        return;
    }
    double own[WINDOW_WORDS] = {0};
    for (uint32_t k = postings_seek(in, leg->block, base);
         k < postings_blocks(in) && postings_first(in, k) <= last; k++) {
        if (k < full && in->blocks[k].last - in->blocks[k].first < THIN_BLOCK_SPAN)
            bound_by_cost(leg, worth, &in->blocks[k], base, own);
        else
            bound_by_reading(leg, worth, c, k, base, own);
    }
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        most[i] += own[i];
}

/* ---- The iterator for one query word: the union of its terms */

struct any {
    struct leaf part;
    struct text *text;
    field_bits fields; /* 0 means any field. */
    struct worth worth;
    uint32_t count;
    struct leg legs[];
};

static void any_look(struct leaf *p, struct doc_window *w)
{
    struct any *a = container_of(p, struct any, part);
    for (uint32_t i = 0; i < a->count; i++)
        text__look(a->text, &a->legs[i], a->fields, &a->worth, w);
    text__only_live(a->text, w);
}

static uint32_t any_next(struct leaf *p, uint32_t base)
{
    struct any *a = container_of(p, struct any, part);
    return text__next_window(a->legs, a->count, base);
}

static void any_bound(struct leaf *p, uint32_t base, double *most)
{
    struct any *a = container_of(p, struct any, part);
    for (uint32_t i = 0; i < a->count; i++)
        text__bound(a->text, &a->legs[i], &a->worth, base, most);
}

static void any_spans(struct leaf *p, struct spans *out)
{
    const struct any *a = container_of(p, struct any, part);
    text__spans_of_legs(a->text, a->legs, a->count, a->fields, out);
}

static uint64_t any_estimate(const struct leaf *p)
{
    const struct any *a = (const void *)p; /* The part is the struct's first member. */
    uint64_t sum = 0;
    for (uint32_t i = 0; i < a->count; i++)
        sum += a->legs[i].term->live;
    return sum;
}

static void any_free(struct leaf *p)
{
    struct any *a = container_of(p, struct any, part);
    for (uint32_t i = 0; i < a->count; i++)
        a->legs[i].term->pins--;
    mem_free(MEM_EXEC, a, sizeof *a + a->count * sizeof a->legs[0]);
}

static struct leaf *any_new(struct text *t, const struct picks *picks, field_bits fields,
                            struct counts *counts, const struct worth *worth)
{
    static const struct part_ops ops = {.look = any_look,
                                        .next = any_next,
                                        .estimate = any_estimate,
                                        .free = any_free,
                                        .bound = any_bound,
                                        .spans = any_spans};
    struct any *a = mem_alloc(MEM_EXEC, sizeof *a + picks->count * sizeof a->legs[0]);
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

const char *text_scoring_name(enum text_scoring how)
{
    return scorings[how];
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
                          .each = average > 0 ? t->k1 * t->b / average : 0,
                          .average = average};
}

struct leaf *text_leaf(struct text *t, const struct text_term *term, struct bytes counts,
                       const struct text_scorer *scorer)
{
    text__close(t);
    struct worth worth = worth_by(t, scorer);
    struct counts rare;
    text__counts_open(&rare, counts, scorer);
    field_bits all = ALL_FIELDS >> (TEXT_FIELDS_MAX - t->fields);
    struct text_term q = *term;
    q.fields = (q.fields & all) == all ? 0 : q.fields;
    struct asked asked = {.slots = NULL};
    bool has_fields = (term->fields & all) != 0;
    if (has_fields && text__is_pattern(q.how)) return text__expansion(t, &q, &rare, &worth);
    struct leaf *p;
    if (has_fields && !text__ask(t, &q, &asked)) {
        p = NULL;
    } else if (asked.count > 1) {
        p = text__phrase(t, &q, &asked, &rare, &worth);
    } else {
        static const struct picks none;
        p = any_new(t, asked.count == 0 ? &none : &asked.slots[0], q.fields, &rare, &worth);
    }
    text__asked_free(&asked);
    return p;
}
