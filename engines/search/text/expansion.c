/* The query iterator for a pattern (prefix, wildcard, fuzzy and so on). Runs on the thread of its
 * shard.
 *
 * A narrow pattern, which matches few words, reads their postings window by window, as a plain word
 * does. A wide one scans the lexicon in slices before the first window, and collects the documents
 * of each matching word. The text index notifies both kinds of new documents, so a pattern is never
 * expanded twice. */
#include <math.h>

#include "engines/search/field/gathered.h"
#include "engines/search/text/spans.h"
#include "shard/base/buf.h"

#define NARROW_WORDS 128u
#define BLOCKS_AT_ONCE 16u
#define KEPT_DOCS 64u /* Word positions are stored in one buffer for this many documents. */

enum stage { UNOPENED, NARROW, GATHERING, GATHERED };

struct expansion {
    struct leaf part;
    /* Links the text index's list of expansions, unless the stage is UNOPENED. */
    struct expansion *next;
    struct text *text;
    struct text_term term;
    struct pattern pattern;
    struct worth worth;
    struct counts counts;
    enum stage stage;
    /* Cursors for all words of a narrow pattern, or for the words that a wide pattern has yet to
     * collect. */
    struct leg *legs;
    uint32_t count, cap;
    struct text_steps steps;
    bool has_more_words;
    uint32_t end; /* Documents from this number on are added to `found` as they are indexed. */
    struct gathered found;
    uint64_t postings, counted_bytes;
    /* With `keeps_places`, a wide pattern also collects word positions, through `keeper`. */
    struct spans keeper;
    /* One struct buf per KEPT_DOCS documents. Each entry in it is position · KEPT_DOCS + doc %
     * KEPT_DOCS. */
    struct buf places;
    uint64_t places_bytes;
};

static void add_leg(struct expansion *x, struct term *term)
{
    if (x->count == x->cap) {
        uint32_t cap = x->cap == 0 ? 8 : x->cap * 2;
        x->legs = mem_resize(MEM_EXEC, x->legs, x->cap * sizeof *x->legs, cap * sizeof *x->legs);
        x->cap = cap;
    }
    x->legs[x->count++] = text__leg(&x->counts, term);
    x->postings += term->live;
}

/* ---- Gathering */

static struct buf *places_around(const struct expansion *x, uint32_t doc)
{
    size_t at = doc / KEPT_DOCS * sizeof(struct buf);
    return at < x->places.len ? (struct buf *)(void *)(x->places.data + at) : NULL;
}

static void keep_place(struct spans *keeper, uint32_t doc, uint64_t place, uint32_t words)
{
    struct expansion *x = container_of(keeper, struct expansion, keeper);
    uint64_t kept = place * KEPT_DOCS + doc % KEPT_DOCS;
    struct buf *some;
    (void)words;
    for (; (some = places_around(x, doc)) == NULL; x->places_bytes += sizeof *some)
        buf_add(&x->places, &(struct buf){.tag = MEM_EXEC}, sizeof *some);
    x->places_bytes -= some->cap;
    buf_add(some, &kept, sizeof kept);
    x->places_bytes += some->cap;
}

static void gather(struct expansion *x, uint32_t doc, uint32_t tf, double idf)
{
    if (x->counts.scorer.docs == 0) { /* The query needs no scores. */
        gathered_add(&x->found, doc);
        return;
    }
    uint32_t words = *length_of(worth_lengths(&x->worth, x->text), doc);
    gathered_add_score(&x->found, doc, worth_of(&x->worth, idf, tf, words));
}

/* Collects the documents of a word's next posting block. Returns false if that block was the
 * last. */
static bool gather_block(struct expansion *x, struct leg *leg)
{
    const struct postings *in = &leg->term->in;
    UNINITIALIZED struct run run;
    if (x->term.keeps_places) text__spans_of_block(in, leg->block, x->term.fields, &x->keeper);
    text__read(in, leg->block++, x->term.fields, &run);
    for (uint32_t i = 0; i < run.count && x->counts.scorer.docs > 0; i++) {
        __builtin_prefetch(length_of(&x->text->lengths, run.docs[i]));
        gathered_prefetch(&x->found, run.docs[i]);
    }
    for (uint32_t i = 0; i < run.count && run.docs[i] < x->end; i++)
        if (text__live(x->text, run.docs[i])) gather(x, run.docs[i], run.tfs[i], leg->idf);
    return leg->block < postings_blocks(in);
}

static void take_next_words(struct expansion *x)
{
    struct picks picks = {.terms = NULL};
    x->has_more_words = text__pick_some(x->text, &x->term, &x->steps, &picks);
    for (uint32_t i = 0; i < picks.count; i++)
        add_leg(x, picks.terms[i]);
    text__picks_free(&picks);
    /* Reverse the words, because they are consumed from the end. A document's scores must be summed
     * in word order to be reproducible. */
    for (uint32_t i = 0; i < x->count / 2; i++) {
        struct leg first = x->legs[i];
        x->legs[i] = x->legs[x->count - 1 - i];
        x->legs[x->count - 1 - i] = first;
    }
}

static void gather_some(struct expansion *x)
{
    if (x->count == 0) take_next_words(x);
    /* End the step after any allocation. New memory costs page faults, and all windows tend to
     * allocate at about the same time. */
    uint64_t bytes = x->found.bytes;
    uint32_t blocks = x->term.keeps_places ? BLOCKS_AT_ONCE / 4 : BLOCKS_AT_ONCE;
    for (uint32_t i = 0; i < blocks && x->count > 0 && x->found.bytes == bytes; i++)
        if (!gather_block(x, &x->legs[x->count - 1])) x->legs[--x->count].term->pins--;
    if (x->count == 0 && !x->has_more_words) x->stage = GATHERED;
}

/* ---- Opening */

/* Selects the words from the count request, plus matching words added since. Returns false if they
 * are not known, or too many for a narrow pattern. */
static bool pick_narrow(const struct expansion *x, struct picks *out)
{
    struct bytes counts = x->counts.all, word;
    uint64_t docs;
    if (counts.len == 0 || !text__pick_recent(x->text, &x->term, counts, out)) return false;
    bool has_recent = out->count > 0;
    while (out->count <= NARROW_WORDS && text_counts_next(&counts, &word, &docs))
        text__pick(out, text__find_word(x->text, word));
    if (out->count > NARROW_WORDS) return false;
    if (has_recent) text__picks_sort(out);
    return true;
}

static void open_expansion(struct expansion *x)
{
    struct text *t = x->text;
    struct picks picks = {.terms = NULL};
    text__close(t);
    x->stage = pick_narrow(x, &picks) ? NARROW : GATHERING;
    for (uint32_t i = 0; x->stage == NARROW && i < picks.count; i++)
        add_leg(x, picks.terms[i]);
    text__picks_free(&picks);
    x->end = t->end;
    x->keeper = (struct spans){.to = x->end, .add = keep_place};
    x->next = t->expansions;
    t->expansions = x;
}

static bool prepare(struct leaf *p, uint64_t *bytes)
{
    struct expansion *x = container_of(p, struct expansion, part);
    if (x->stage == UNOPENED) open_expansion(x);
    if (x->stage == GATHERING) gather_some(x);
    *bytes += x->found.bytes + x->places_bytes - x->counted_bytes;
    x->counted_bytes = x->found.bytes + x->places_bytes;
    return x->stage == GATHERING;
}

/* ---- Documents added while the query runs */

static bool has_leg(const struct expansion *x, const struct term *term)
{
    for (uint32_t i = 0; term->pins > 0 && i < x->count; i++)
        if (x->legs[i].term == term) return true;
    return false;
}

void text__report_expansions(struct text *t, struct term *word, const struct posting *new)
{
    for (struct expansion *x = t->expansions; x != NULL; x = x->next) {
        if (x->stage == NARROW && word->live > 1) continue;
        if (!text__pattern_fits(&x->pattern, term_text(word))) continue;
        if (x->stage == NARROW) {
            if (!has_leg(x, word)) add_leg(x, word);
        } else if (x->term.fields == 0 || (x->term.fields & new->fields) != 0) {
            /* Use a copy, so that the lexicon scan keeps its position in the counts. */
            struct counts counts = x->counts;
            gather(x, new->doc, new->tf, text__idf(&counts, word));
            if (x->term.keeps_places)
                text__spans_of_posting(new->doc, new->places, x->term.fields, &x->keeper);
        }
    }
}

/* ---- Windows */

static void look(struct leaf *p, struct doc_window *w)
{
    struct expansion *x = container_of(p, struct expansion, part);
    assert(x->stage == NARROW || x->stage == GATHERED);
    gathered_look(&x->found, w);
    for (uint32_t i = 0; i < x->count; i++)
        text__look(x->text, &x->legs[i], x->term.fields, &x->worth, w);
    text__only_live(x->text, w);
}

static uint32_t next(struct leaf *p, uint32_t base)
{
    struct expansion *x = container_of(p, struct expansion, part);
    assert(x->stage == NARROW || x->stage == GATHERED);
    return x->stage == NARROW ? text__next_window(x->legs, x->count, base)
                              : gathered_next(&x->found, base);
}

/* A wide pattern has no upper bound: its documents are already scored, so pruning would save
 * nothing. */
static void bound(struct leaf *p, uint32_t base, double *most)
{
    struct expansion *x = container_of(p, struct expansion, part);
    for (uint32_t i = 0; x->stage == GATHERED && i < WINDOW_WORDS; i++)
        most[i] = INFINITY;
    for (uint32_t i = 0; i < x->count; i++)
        text__bound(x->text, &x->legs[i], &x->worth, base, most);
}

static void spans(struct leaf *p, struct spans *out)
{
    const struct expansion *x = container_of(p, struct expansion, part);
    assert(x->term.keeps_places);
    text__spans_of_legs(x->text, x->legs, x->count, x->term.fields, out);
    for (uint32_t first = out->from - out->from % KEPT_DOCS; first < out->to; first += KEPT_DOCS) {
        const struct buf *some = places_around(x, first);
        for (size_t at = 0; some != NULL && at < some->len; at += sizeof(uint64_t)) {
            uint64_t kept;
            memcpy(&kept, some->data + at, sizeof kept);
            uint32_t doc = first + (uint32_t)(kept % KEPT_DOCS);
            if (spans_want(out, doc)) out->add(out, doc, kept / KEPT_DOCS, 1);
        }
    }
}

static void rewind_legs(struct leaf *p)
{
    struct expansion *x = container_of(p, struct expansion, part);
    text__close(x->text);
    for (uint32_t i = 0; i < x->count; i++)
        x->legs[i].block = x->legs[i].next = 0;
}

static uint64_t estimate(const struct leaf *p)
{
    return ((const struct expansion *)p)->postings;
}

static void free_expansion(struct leaf *p)
{
    struct expansion *x = container_of(p, struct expansion, part), **link = &x->text->expansions;
    while (*link != NULL && *link != x)
        link = &(*link)->next;
    if (*link != NULL) *link = x->next;
    for (uint32_t i = 0; i < x->count; i++)
        x->legs[i].term->pins--;
    mem_free(MEM_EXEC, x->legs, x->cap * sizeof *x->legs);
    gathered_free(&x->found);
    for (size_t at = 0; at < x->places.len; at += sizeof(struct buf))
        buf_free((struct buf *)(void *)(x->places.data + at));
    buf_free(&x->places);
    text__pattern_close(&x->pattern);
    mem_free(MEM_EXEC, x, sizeof *x);
}

struct leaf *text__expansion(struct text *t, const struct text_term *q, const struct counts *counts,
                             const struct worth *worth)
{
    static const struct part_ops ops = {.look = look,
                                        .next = next,
                                        .estimate = estimate,
                                        .free = free_expansion,
                                        .prepare = prepare,
                                        .rewind = rewind_legs,
                                        .bound = bound,
                                        .spans = spans};
    struct expansion *x = mem_alloc(MEM_EXEC, sizeof *x);
    *x = (struct expansion){
        .part.ops = &ops, .text = t, .term = *q, .worth = *worth, .counts = *counts};
    x->places.tag = MEM_EXEC;
    x->counts.is_unrated = counts->all.len == 0;
    text__pattern_open(&x->pattern, q);
    return &x->part;
}
