/* Phrase matching. For each window it first finds the documents that have all the words, and then
 * compares word positions in those. */
#include <stdlib.h>

#include "engines/search/text/spans.h"
#include "shard/base/clock.h"
#include "shard/base/memory/account.h"

#define STEP_PLACES 20000u /* The clock is read after comparing this many word positions. */
/* The most word positions in one document, which must be compared without a pause. */
#define DOC_PLACES 10000000u
#define FREE_PLACES 65536u /* More positions than this are read only while there is memory. */
#define KEPT_PLACES 256u   /* Between windows, a slot keeps room for at most this many. */

/* A cursor over one term's postings that advances document by document. */
struct reader {
    struct leg leg;
    field_bits fields; /* 0 means any field. */
    bool scored;
    bool placed;    /* The term has positions. Words do, and stems do not. */
    uint32_t block; /* The decoded block, and the term's number of documents when it was decoded. */
    uint32_t docs;
    uint32_t i; /* The index of the current document. */
    struct run run;
    uint32_t places[BLOCK_DOCS];
};
/* One position of the phrase, with all terms that may occur there. */
struct slot {
    struct reader *readers;
    uint32_t count;
    /* The word's positions in the current document, ascending, as field · 2^32 + position. */
    uint64_t *places;
    uint32_t places_count, places_cap, next;
};
struct phrase {
    struct leaf part;
    struct text *text;
    struct worth worth;
    int32_t slop;
    bool in_order;
    uint32_t count;
    uint64_t places; /* The number of word positions in the last document compared. */
    bool may_refuse; /* The caller of the last look() can report an error. */
    struct slot slots[];
};

/* ---- Matching a phrase in one document. */

static bool reader_find(struct reader *r, uint32_t doc)
{
    const struct postings *in = &r->leg.term->in;
    uint32_t k = postings_seek(in, r->block, doc);
    if (k == postings_blocks(in)) return false;
    if (k != r->block || r->docs != in->docs) { /* The last block may have grown. */
        postings_read(in, k, &r->run);
        if (r->placed) postings_read_places(in, k, r->places);
        r->block = k;
        r->docs = in->docs;
        r->i = 0;
    }
    while (r->run.docs[r->i] < doc)
        r->i++;
    return r->run.docs[r->i] == doc;
}

static void add_place(struct slot *s, uint64_t place)
{
    if (s->places_count == s->places_cap) {
        uint32_t cap = s->places_cap == 0 ? 16 : s->places_cap * 2;
        s->places = mem_resize(MEM_EXEC, s->places, s->places_cap * sizeof *s->places,
                               cap * sizeof *s->places);
        s->places_cap = cap;
    }
    s->places[s->places_count++] = place;
}

static void read_places(struct slot *s, const struct reader *r)
{
    struct bytes places = postings_places(&r->leg.term->in, r->block, r->places[r->i]);
    for (uint64_t place = 0; places_next(&places, &place);)
        if (place_is_in(place, r->fields)) add_place(s, place);
}

static int compare_places(const void *a, const void *b)
{
    uint64_t x = *(const uint64_t *)a, y = *(const uint64_t *)b;
    return (x > y) - (x < y);
}

static bool slot_read(struct slot *s, uint32_t doc)
{
    uint32_t found = 0;
    s->places_count = s->next = 0;
    for (uint32_t i = 0; i < s->count; i++) {
        struct reader *r = &s->readers[i];
        if (!r->placed || !reader_find(r, doc)) continue;
        read_places(s, r);
        found++;
    }
    if (found > 1) qsort(s->places, s->places_count, sizeof *s->places, compare_places);
    return s->places_count != 0;
}

/* For each position of the first word, greedily takes the next positions of the others, which gives
 * the shortest match. After a match, another call finds the next one. */
static bool fits_in_order(struct phrase *p)
{
    while (p->slots[0].next < p->slots[0].places_count) {
        uint64_t first = p->slots[0].places[p->slots[0].next++], last = first;
        uint32_t k = 1;
        for (; k < p->count; k++) {
            struct slot *s = &p->slots[k];
            while (s->next < s->places_count && s->places[s->next] <= last)
                s->next++;
            if (s->next == s->places_count) return false;
            last = s->places[s->next];
            if (last >> 32 != first >> 32) break;
        }
        if (k == p->count && (p->slop < 0 || last - first - (k - 1) <= (uint32_t)p->slop))
            return true;
    }
    return false;
}

/* A sliding window: it holds the current position of each word, and the word with the lowest
 * position is advanced. One position may serve two phrase words that match the same term. */
static bool fits_in_any_order(struct phrase *p)
{
    for (;;) {
        uint64_t low = UINT64_MAX, high = 0;
        struct slot *first = NULL;
        for (uint32_t k = 0; k < p->count; k++) {
            struct slot *s = &p->slots[k];
            if (s->next == s->places_count) return false;
            uint64_t place = s->places[s->next];
            if (place < low) {
                low = place;
                first = s;
            }
            if (place > high) high = place;
        }
        if (low >> 32 == high >> 32 && high - low < p->count + (uint32_t)p->slop) return true;
        first->next++;
    }
}

/* Returns true if no more positions of this document may be read. Then p->places exceeds DOC_PLACES. */
static bool has_too_many_places(struct phrase *p)
{
    if (likely(p->places <= FREE_PLACES) || !p->may_refuse) return false;
    if (!account_takes_work(account_payer(), 0)) p->places += DOC_PLACES;
    return p->places > DOC_PLACES;
}

static void free_long_places(struct phrase *p)
{
    for (struct slot *s = p->slots; s < p->slots + p->count; s++) {
        if (s->places_cap <= KEPT_PLACES) continue;
        mem_free(MEM_EXEC, s->places, s->places_cap * sizeof *s->places);
        *s = (struct slot){.readers = s->readers, .count = s->count};
    }
}

static bool fits(struct phrase *p, uint32_t doc)
{
    p->places = 0;
    if (p->text->no_offsets || (p->slop < 0 && !p->in_order)) return true;
    for (uint32_t k = 0; k < p->count; k++) {
        if (!slot_read(&p->slots[k], doc)) return false;
        p->places += p->slots[k].places_count;
        if (has_too_many_places(p)) return false;
    }
    return p->in_order ? fits_in_order(p) : fits_in_any_order(p);
}

static bool reader_in_fields(const struct reader *r)
{
    UNINITIALIZED uint64_t has[BLOCK_DOCS];
    postings_read_among(&r->leg.term->in, r->block, r->fields, has);
    return has[r->i] != 0;
}

static double score(struct phrase *p, uint32_t doc)
{
    uint32_t words = *length_of(worth_lengths(&p->worth, p->text), doc);
    double sum = 0;
    for (uint32_t k = 0; k < p->count; k++) {
        const struct slot *s = &p->slots[k];
        for (uint32_t i = 0; i < s->count; i++) {
            struct reader *r = &s->readers[i];
            if (!r->scored || !reader_find(r, doc)) continue;
            if (r->fields != 0 && !reader_in_fields(r)) continue;
            sum += worth_of(&p->worth, r->leg.idf, r->run.tfs[r->i], words);
        }
    }
    return sum;
}

/* ---- windows */

static void rewind_readers(struct phrase *p)
{
    for (struct slot *s = p->slots; s < p->slots + p->count; s++)
        for (struct reader *r = s->readers; r < s->readers + s->count; r++)
            r->block = r->docs = 0;
}

static void add_score(struct phrase *p, struct doc_window *w, uint32_t at)
{
    if (w->scored == NULL || (w->scored[at / 64] >> at % 64 & 1))
        w->scores[at] += score(p, w->base + at);
}

/* Pauses inside a window. The results up to document `at` are saved for the next slice, and the
 * window matches nothing until then. */
static void stop(struct doc_window *w, const uint64_t *candidates, uint32_t at)
{
    struct verdicts *v = w->verdicts;
    if (v->base != w->base) *v = (struct verdicts){.base = w->base};
    for (uint32_t i = 0; i <= at / 64; i++) {
        uint64_t judged = candidates[i] & UINT64_MAX >> (i < at / 64 ? 0 : 63 - at % 64);
        v->judged[i] |= judged;
        v->fitting[i] |= w->bits[i] & judged;
    }
    v->is_unfinished = true;
    memset(w->bits, 0, sizeof w->bits);
}

/* Clears the bits of the documents that do not contain the phrase. Returns false if it has
 * paused. */
static bool judge(struct phrase *p, struct doc_window *w, bool scores)
{
    struct verdicts *v = w->verdicts;
    UNINITIALIZED uint64_t candidates[WINDOW_WORDS];
    uint64_t places = 0;
    memcpy(candidates, w->bits, sizeof candidates);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++) {
        for (uint64_t left = candidates[i]; left != 0; left &= left - 1) {
            uint32_t at = i * 64 + (uint32_t)__builtin_ctzll(left);
            if (!fits(p, w->base + at))
                w->bits[i] &= ~(left & -left);
            else if (scores)
                add_score(p, w, at);
            if (likely((places += p->places) < STEP_PLACES) || v == NULL) continue;
            places = 0;
            bool is_late = v->until != 0 && clock_mono_ns(&clock_real) >= v->until;
            if (p->places <= DOC_PLACES && !is_late) continue;
            stop(w, candidates, at);
            v->is_too_costly = p->places > DOC_PLACES;
            return false;
        }
    }
    return true;
}

/* Continues in a window in which the phrase has paused before. */
static COLD void resume(struct phrase *p, struct doc_window *w, struct verdicts *v)
{
    uint64_t fitting[WINDOW_WORDS];
    for (uint32_t i = 0; i < WINDOW_WORDS; i++) {
        fitting[i] = w->bits[i] & v->fitting[i];
        w->bits[i] &= ~v->judged[i];
    }
    if (!judge(p, w, false)) return;
    rewind_readers(p);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++) {
        w->bits[i] |= fitting[i];
        for (uint64_t left = w->bits[i]; w->scores != NULL && left != 0; left &= left - 1)
            add_score(p, w, i * 64 + (uint32_t)__builtin_ctzll(left));
    }
}

static void phrase_look(struct leaf *part, struct doc_window *w)
{
    struct phrase *p = container_of(part, struct phrase, part);
    for (uint32_t k = 0; k < p->count; k++) {
        struct doc_window one = {.base = w->base, .among = k == 0 ? w->among : w->bits};
        for (uint32_t i = 0; i < p->slots[k].count; i++) {
            struct reader *r = &p->slots[k].readers[i];
            if (r->placed) text__look(p->text, &r->leg, r->fields, NULL, &one);
        }
        for (uint32_t i = 0; i < WINDOW_WORDS; i++)
            w->bits[i] = k == 0 ? one.bits[i] : w->bits[i] & one.bits[i];
    }
    text__only_live(p->text, w);
    p->may_refuse = w->verdicts != NULL;
    if (w->verdicts != NULL && w->verdicts->base == w->base)
        resume(p, w, w->verdicts);
    else
        judge(p, w, w->scores != NULL);
    free_long_places(p);
}

static void phrase_spans(struct leaf *part, struct spans *out)
{
    struct phrase *p = container_of(part, struct phrase, part);
    const struct slot *first = &p->slots[0];
    assert(p->in_order && p->slop == 0);
    rewind_readers(p);
    p->may_refuse = false; /* look() has read the same positions. */
    for (uint32_t doc = out->from; doc < out->to; doc++)
        for (bool more = spans_want(out, doc) && fits(p, doc); more; more = fits_in_order(p))
            out->add(out, doc, first->places[first->next - 1], p->count);
    free_long_places(p);
}

static void phrase_bound(struct leaf *part, uint32_t base, double *most)
{
    struct phrase *p = container_of(part, struct phrase, part);
    for (struct slot *s = p->slots; s < p->slots + p->count; s++)
        for (struct reader *r = s->readers; r < s->readers + s->count; r++)
            if (r->scored) text__bound(p->text, &r->leg, &p->worth, base, most);
}

static uint32_t slot_next(struct slot *s, uint32_t base)
{
    uint32_t least = NO_DOC;
    for (uint32_t i = 0; i < s->count && least != base; i++) {
        uint32_t doc = s->readers[i].placed ? text__next(&s->readers[i].leg, base) : NO_DOC;
        if (doc < least) least = doc;
    }
    return least;
}

static uint32_t phrase_next(struct leaf *part, uint32_t base)
{
    struct phrase *p = container_of(part, struct phrase, part);
    for (uint32_t agreed = 0, k = 0; agreed < p->count; k = (k + 1) % p->count) {
        uint32_t next = slot_next(&p->slots[k], base);
        if (next == NO_DOC) return NO_DOC;
        next &= ~(WINDOW_DOCS - 1);
        agreed = next <= base ? agreed + 1 : 1;
        if (next > base) base = next;
    }
    return base;
}

static uint64_t phrase_estimate(const struct leaf *part)
{
    const struct phrase *p = (const void *)part; /* The part is the struct's first member. */
    uint64_t least = UINT64_MAX;
    for (uint32_t k = 0; k < p->count; k++) {
        uint64_t sum = 0;
        for (uint32_t i = 0; i < p->slots[k].count; i++)
            sum += p->slots[k].readers[i].leg.term->live;
        if (sum < least) least = sum;
    }
    return least;
}

static void slot_free(struct slot *s)
{
    for (uint32_t i = 0; i < s->count; i++)
        s->readers[i].leg.term->pins--;
    mem_free(MEM_EXEC, s->readers, s->count * sizeof *s->readers);
    mem_free(MEM_EXEC, s->places, s->places_cap * sizeof *s->places);
}

static void phrase_free(struct leaf *part)
{
    struct phrase *p = container_of(part, struct phrase, part);
    for (uint32_t k = 0; k < p->count; k++)
        slot_free(&p->slots[k]);
    mem_free(MEM_EXEC, p, sizeof *p + p->count * sizeof p->slots[0]);
}

/* ---- Building a phrase. */

static void add_reader(struct slot *s, struct term *term, field_bits fields, struct counts *counts,
                       bool scored)
{
    struct reader *r = &s->readers[s->count++];
    r->leg = text__leg(counts, term);
    r->fields = fields;
    r->scored = scored;
    r->placed = !term->is_stem || term->has_places;
    r->block = r->docs = r->i = 0;
}

static bool has(const struct picks *picks, const struct term *term)
{
    for (uint32_t i = 0; i < picks->count; i++) {
        if (picks->terms[i] == term) return true;
    }
    return false;
}

/* Opens the cursors for one position of the phrase. A stem has no positions, so each word with that
 * stem gets a cursor too. */
static void slot_open(struct slot *s, const struct text *t, const struct picks *picks,
                      field_bits fields, struct counts *counts)
{
    uint32_t most = picks->count;
    for (uint32_t i = 0; i < picks->count; i++) {
        const struct term *stem = picks->terms[i];
        for (const struct term *w = stem->sibling; stem->is_stem && w != NULL; w = w->sibling)
            most++;
    }
    *s = (struct slot){.readers = NULL};
    if (most == 0) return; /* No document has this word. */
    s->readers = mem_alloc(MEM_EXEC, most * sizeof *s->readers);
    field_bits stemmed = (fields == 0 ? ALL_FIELDS : fields) & ~t->no_stem;
    for (uint32_t i = 0; i < picks->count; i++) {
        struct term *term = picks->terms[i];
        add_reader(s, term, fields, counts, true);
        /* All of the fields are NOSTEM. An empty mask would mean "any field" to the cursor. */
        if (stemmed == 0) continue;
        for (struct term *w = term->sibling; term->is_stem && w != NULL; w = w->sibling) {
            if (!has(picks, w)) add_reader(s, w, stemmed, counts, false);
        }
    }
    s->readers =
        mem_resize(MEM_EXEC, s->readers, most * sizeof *s->readers, s->count * sizeof *s->readers);
}

struct leaf *text__phrase(struct text *t, const struct text_term *q, const struct asked *asked,
                          struct counts *counts, const struct worth *worth)
{
    static const struct part_ops ops = {.look = phrase_look,
                                        .next = phrase_next,
                                        .estimate = phrase_estimate,
                                        .free = phrase_free,
                                        .bound = phrase_bound,
                                        .spans = phrase_spans};
    struct phrase *p = mem_zalloc(MEM_EXEC, sizeof *p + asked->count * sizeof p->slots[0]);
    /* If not a phrase, this is one query word that the tokenizer has split into several. */
    bool phrase = q->how == TEXT_PHRASE;
    *p = (struct phrase){.part = {&ops},
                         .text = t,
                         .worth = *worth,
                         .slop = phrase ? q->slop : 0,
                         .in_order = !phrase || q->in_order,
                         .count = asked->count};
    for (uint32_t i = 0; i < asked->count; i++) {
        slot_open(&p->slots[i], t, &asked->slots[i], q->fields, counts);
        if (!allowance_is_spent()) continue;
        phrase_free(&p->part);
        return NULL;
    }
    return &p->part;
}
