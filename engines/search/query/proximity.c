/* Checks SLOP and INORDER by word positions (proximity.h). Each term of the AND reports its spans:
 * the runs of words that it matched in a document. The slop is the total number of words between
 * the chosen spans. */
#include "engines/search/query/proximity.h"

#include <stdlib.h>

#define NO_SPAN UINT32_MAX
#define SORTED_BY_INSERTION 48
/* After a batch of documents with fewer spans than this, the batch size doubles. */
#define CHEAP_SPANS 1024u
#define STEP_SPANS 32768u /* A batch of several documents is abandoned at this many spans. */
/* The most spans in one document, which must be compared without a pause. */
#define DOC_SPANS 250000u
#define FIRST_STEP_DOCS 64u
#define TOO_FAR (INT64_MAX / 2)

/* True if each match of the node has words at known positions. */
static bool has_places(const struct node *n)
{
    if (!node_is_group(n)) return n->kind == NODE_WORD || n->kind == NODE_NONE;
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next)
        if (has_places(kid) == (n->kind == NODE_AND)) return n->kind == NODE_AND;
    return n->kind == NODE_OR;
}

/* ---- After parsing */

static bool has_same_fields(const struct node *a, const struct node *b)
{
    for (uint32_t i = 0; i < a->fields.count && i < b->fields.count; i++)
        if (!bytes_equal(a->fields.v[i], b->fields.v[i])) return false;
    return a->fields.count == b->fields.count && a->has_no_fields == b->has_no_fields;
}

/* Returns the length of the phrase that an AND's terms would form, or 0 unless all are plain words
 * on the same fields. */
static size_t phrase_len(const struct node *all)
{
    const struct node *first = NULL;
    size_t len = 0;
    for (const struct node *n = all->kids; n != NULL; n = n->next) {
        if (!has_places(n)) continue;
        if (first == NULL) first = n;
        if (n->kind != NODE_WORD || n->term.how != TEXT_WORD || n->weight != first->weight ||
            !has_same_fields(n, first))
            return 0;
        len += n->term.text.len + 1;
    }
    return len;
}

static void join_words(struct node *all, struct arena *arena)
{
    struct node *first = NULL;
    size_t len = phrase_len(all);
    if (len == 0) return;
    uint8_t *text = arena_alloc(arena, len);
    len = 0;
    for (struct node **link = &all->kids, *n; (n = *link) != NULL;) {
        if (n->kind == NODE_WORD) {
            if (n->term.text.len > 0) memcpy(text + len, n->term.text.data, n->term.text.len);
            len += n->term.text.len;
            text[len++] = ' ';
            if (first == NULL) first = n;
        }
        if (n->kind == NODE_WORD && n != first)
            *link = n->next;
        else
            link = &n->next;
    }
    assert(first != NULL);
    first->term = (struct text_term){.how = TEXT_PHRASE,
                                     .text = bytes_view(text, len),
                                     .slop = all->slop,
                                     .in_order = all->in_order,
                                     .stems = true};
    all->has_slop = false;
}

/* Applies the command's SLOP and INORDER to a subtree. `is_placed` means that an enclosing AND
 * compares this node's positions. */
static void arrange(struct node *n, const struct find *f, bool is_in_and, bool is_placed,
                    struct arena *arena)
{
    if (n->kind == NODE_AND && (n->has_slop || !is_in_and)) {
        if (n->slop < 0) n->slop = f->slop;
        n->in_order |= f->in_order;
        n->has_slop = n->slop >= 0 || n->in_order;
        if (n->has_slop && (!is_placed || (n->slop == 0 && n->in_order))) join_words(n, arena);
    }
    n->term.keeps_places = is_placed;
    is_placed = node_is_group(n) && (is_placed || (n->kind == NODE_AND && n->has_slop));
    for (struct node *kid = n->kids; kid != NULL; kid = kid->next)
        arrange(kid, f, n->kind == NODE_AND, is_placed, arena);
}

void proximity_arrange(struct node *root, const struct find *f, struct arena *arena)
{
    arrange(root, f, false, false, arena);
}

/* ---- Opening */

/* A group of terms that can occur in the same field. Positions in different fields cannot be
 * compared. */
struct proximity {
    struct proximity *next;
    field_bits fields;
    const struct node **terms; /* In the order of the query's text. */
    uint32_t count, cap;
    /* Cached results for one window: the documents checked, and those that fit. They stay valid
     * because a document whose text changes gets a new number. */
    uint32_t base;
    uint64_t judged[WINDOW_WORDS], fitting[WINDOW_WORDS];
};

/* Returns the fields in which the node can match. Also gives each AND below it a bitmap in which to
 * keep its matches. */
static field_bits open_term(struct node *n, struct arena *arena)
{
    field_bits fields = n->kind == NODE_WORD ? n->term.fields : 0;
    if (n->kind == NODE_AND && n->matches == NULL)
        n->matches = arena_alloc(arena, WINDOW_WORDS * sizeof *n->matches);
    for (struct node *kid = n->kids; kid != NULL; kid = kid->next)
        if (has_places(kid)) fields |= open_term(kid, arena);
    return fields;
}

static void add_term(struct proximity **link, struct node *term, struct arena *arena)
{
    field_bits fields = open_term(term, arena);
    while (*link != NULL && ((*link)->fields & fields) == 0)
        link = &(*link)->next;
    if (*link == NULL) {
        *link = arena_alloc(arena, sizeof **link);
        **link = (struct proximity){.fields = fields};
    }
    struct proximity *p = *link;
    if (p->count == p->cap) {
        p->cap = 2 * p->cap + 4;
        const struct node **terms = arena_alloc(arena, p->cap * sizeof(struct node *));
        for (uint32_t i = 0; i < p->count; i++)
            terms[i] = p->terms[i];
        p->terms = terms;
    }
    p->fields &= fields;
    p->terms[p->count++] = term;
}

/* Adds an AND's children as terms. A nested AND without its own slop is flattened. */
static void add_terms(struct proximity **link, const struct node *all, struct arena *arena)
{
    for (struct node *kid = all->kids; kid != NULL; kid = kid->next)
        if (kid->kind == NODE_AND && !kid->has_slop)
            add_terms(link, kid, arena);
        else if (has_places(kid))
            add_term(link, kid, arena);
}

void proximity_open(struct node *n, struct arena *arena)
{
    add_terms(&n->proximity, n, arena);
    for (struct proximity **link = &n->proximity; *link != NULL;)
        if ((*link)->count < 2)
            *link = (*link)->next;
        else
            link = &(*link)->next;
}

/* ---- One document */

struct span {
    uint64_t place;
    int64_t gaps; /* The least number of words between the terms up to this span. */
    uint32_t words, term;
    uint32_t before; /* The index of the previous span of the same document. */
};
struct term_spans {
    struct span *at, *end;
};

static int by_place(const void *a, const void *b)
{
    uint64_t x = ((const struct span *)a)->place, y = ((const struct span *)b)->place;
    return (x > y) - (x < y);
}

static void sort_spans(struct term_spans t)
{
    for (struct span *s = t.at + 1; s < t.end; s++) {
        if (s[-1].place <= s->place) continue;
        if (t.end - t.at > SORTED_BY_INSERTION) {
            qsort(t.at, (size_t)(t.end - t.at), sizeof *t.at, by_place);
            return;
        }
        struct span one = *s, *to = s;
        for (; to > t.at && to[-1].place > one.place; to--)
            *to = to[-1];
        *to = one;
    }
}

/* A dynamic-programming step for INORDER. Sets each span's `gaps` from the best span of the
 * previous term that ends before it. */
static void follow(struct term_spans previous, struct term_spans own)
{
    for (struct span *s = previous.at; s < previous.end; s++)
        s->place += s->words;
    sort_spans(previous);
    uint64_t field = UINT64_MAX;
    /* The minimum of (gaps - end position) over the previous term's spans so far. */
    int64_t least = TOO_FAR;
    for (struct span *s = own.at, *p = previous.at; s < own.end; s++) {
        if (s->place >> 32 != field) least = TOO_FAR;
        field = s->place >> 32;
        for (; p < previous.end && p->place <= s->place; p++)
            if (p->place >> 32 == field && p->gaps < TOO_FAR &&
                p->gaps - (uint32_t)p->place < least)
                least = p->gaps - (uint32_t)p->place;
        s->gaps = least == TOO_FAR ? TOO_FAR : least + (uint32_t)s->place;
    }
}

static bool fits_in_order(const struct term_spans *terms, uint32_t count, int32_t slop)
{
    for (uint32_t i = 1; i < count; i++)
        follow(terms[i - 1], terms[i]);
    for (const struct span *s = terms[count - 1].at; s < terms[count - 1].end; s++)
        if (slop < 0 ? s->gaps < TOO_FAR : s->gaps <= slop) return true;
    return false;
}

/* True if the terms occur within `slop` in any order. A sliding window holds one span of each term,
 * and the span that begins first is advanced. */
static bool fits_in_any_order(struct term_spans *terms, uint32_t count, int32_t slop)
{
    while (true) {
        struct term_spans *first = terms;
        uint64_t end = 0, words = 0;
        for (struct term_spans *t = terms; t < terms + count; t++) {
            if (t->at == t->end) return false;
            if (t->at->place < first->at->place) first = t;
            if (t->at->place + t->at->words > end) end = t->at->place + t->at->words;
            words += t->at->words;
        }
        uint64_t start = first->at++->place;
        if (start >> 32 == end >> 32 && end - start <= words + (uint32_t)slop) return true;
    }
}

/* ---- One window */

struct comparing {
    struct spans spans;
    uint32_t term;
    uint32_t room; /* How many more spans this batch may collect. */
    /* The spans of all documents in the batch, and those of the current document. */
    struct buf all, own;
    struct term_spans *terms;
    uint64_t open[WINDOW_WORDS]; /* The documents that are still to be checked. */
    uint32_t last[WINDOW_DOCS];  /* For each document, the index of its last span in `all`. */
};

static void add_span(struct spans *spans, uint32_t doc, uint64_t place, uint32_t words)
{
    struct comparing *c = container_of(spans, struct comparing, spans);
    if (unlikely(c->room == 0)) {
        spans->to = spans->from;
        return;
    }
    c->room--;
    struct span s = {
        .place = place, .words = words, .term = c->term, .before = c->last[doc % WINDOW_DOCS]};
    c->last[doc % WINDOW_DOCS] = (uint32_t)(c->all.len / sizeof s);
    buf_add(&c->all, &s, sizeof s);
}

static void report_spans(const struct node *n, struct spans *out)
{
    const uint64_t *docs = out->docs;
    uint64_t own[WINDOW_WORDS];
    if (n->kind == NODE_WORD) n->part->ops->spans(n->part, out);
    if (n->kind == NODE_AND) {
        uint64_t any = 0;
        for (uint32_t i = 0; i < WINDOW_WORDS; i++)
            any |= own[i] = docs[i] & n->matches[i];
        if (any == 0) return;
        out->docs = own;
    }
    for (const struct node *kid = n->kids; kid != NULL; kid = kid->next)
        if (has_places(kid)) report_spans(kid, out);
    out->docs = docs;
}

static bool fits(struct comparing *c, const struct node *n, uint32_t count, uint32_t last)
{
    const struct span *all = (const void *)c->all.data;
    size_t spans = 0;
    for (uint32_t i = last; i != NO_SPAN; i = all[i].before)
        spans++;
    if (spans < count) return false;
    struct span *own = (struct span *)buf_room(&c->own, spans * sizeof *own) + spans;
    for (uint32_t term = count, i = last; term-- > 0;) {
        c->terms[term].end = own;
        for (; i != NO_SPAN && all[i].term == term; i = all[i].before)
            *--own = all[i];
        c->terms[term].at = own;
        sort_spans(c->terms[term]);
    }
    return n->in_order ? fits_in_order(c->terms, count, n->slop)
                       : fits_in_any_order(c->terms, count, n->slop);
}

/* Returns the first unchecked document from `at` on, or WINDOW_DOCS. */
static uint32_t next_open(const struct comparing *c, uint32_t at)
{
    for (; at < WINDOW_DOCS; at = (at / 64 + 1) * 64) {
        uint64_t left = c->open[at / 64] >> at % 64;
        if (left != 0) return at + (uint32_t)__builtin_ctzll(left);
    }
    return WINDOW_DOCS;
}

/* Collects the spans of the unchecked documents in [from, to). Returns false if there are too
 * many. */
static bool collect(struct comparing *c, const struct proximity *p, uint32_t from, uint32_t to)
{
    c->spans = (struct spans){from, to, c->open, add_span};
    c->room = to - from > 1 ? STEP_SPANS : DOC_SPANS;
    c->all.len = 0;
    memset(c->last + from % WINDOW_DOCS, 0xff, (to - from) * sizeof *c->last);
    for (c->term = 0; c->term < p->count && c->spans.to == to; c->term++)
        report_spans(p->terms[c->term], &c->spans);
    return c->spans.to == to;
}

static void recall_verdicts(struct comparing *c, struct proximity *p, struct doc_window *w)
{
    if (p->base != w->base) memset(p->judged, 0, sizeof p->judged);
    p->base = w->base;
    for (uint32_t i = 0; i < WINDOW_WORDS; i++) {
        w->bits[i] &= ~p->judged[i] | p->fitting[i];
        c->open[i] &= ~p->judged[i];
    }
}

static void keep_verdicts(const struct comparing *c, struct proximity *p,
                          const struct doc_window *w, uint32_t end)
{
    for (uint32_t i = 0; i * 64 < end; i++) {
        uint64_t judged = c->open[i];
        if (end - i * 64 < 64) judged &= (UINT64_C(1) << end % 64) - 1;
        p->judged[i] |= judged;
        p->fitting[i] = (p->fitting[i] & ~judged) | (w->bits[i] & judged);
    }
}

static enum narrowed narrow_by(struct comparing *c, const struct node *n, struct proximity *p,
                               struct doc_window *w, uint64_t until)
{
    memcpy(c->open, w->bits, sizeof c->open);
    if (until != 0) recall_verdicts(c, p, w);
    uint32_t at = next_open(c, 0), step = FIRST_STEP_DOCS;
    while (at < WINDOW_DOCS) {
        uint32_t to = at + step < WINDOW_DOCS ? at + step : WINDOW_DOCS;
        if (!collect(c, p, w->base + at, w->base + to)) {
            if (to - at == 1) return NARROWED_TOO_COSTLY;
            step = (to - at + 7) / 8;
            continue;
        }
        for (; at < to; at = next_open(c, at + 1))
            if (!fits(c, n, p->count, c->last[at])) w->bits[at / 64] &= ~(UINT64_C(1) << at % 64);
        if (until != 0 && slice_over(until)) break;
        size_t spans = c->all.len / sizeof(struct span);
        if (spans < CHEAP_SPANS)
            step = step < WINDOW_DOCS ? 2 * step : step;
        else if (step > FIRST_STEP_DOCS)
            step /= 2;
    }
    if (until != 0) keep_verdicts(c, p, w, at);
    return at < WINDOW_DOCS ? NARROWED_PARTLY : NARROWED;
}

enum narrowed proximity_narrow(const struct node *n, struct doc_window *w, uint64_t until)
{
    struct comparing *c = mem_alloc(MEM_EXEC, sizeof *c);
    enum narrowed result = NARROWED;
    c->all = c->own = (struct buf){.tag = MEM_EXEC};
    for (uint32_t i = 0; w->among != NULL && i < WINDOW_WORDS; i++)
        w->bits[i] &= w->among[i];
    for (struct proximity *p = n->proximity; p != NULL && result == NARROWED; p = p->next) {
        c->terms = mem_alloc(MEM_EXEC, p->count * sizeof *c->terms);
        result = narrow_by(c, n, p, w, until);
        mem_free(MEM_EXEC, c->terms, p->count * sizeof *c->terms);
    }
    buf_free(&c->all);
    buf_free(&c->own);
    mem_free(MEM_EXEC, c, sizeof *c);
    return result;
}

enum narrowed proximity_look(struct node *n, struct doc_window *w, uint64_t until,
                             struct verdicts **spare, struct arena *arena)
{
    if (*spare == NULL) {
        *spare = arena_alloc(arena, sizeof **spare);
        **spare = (struct verdicts){.base = NO_DOC};
    }
    struct verdicts *v = w->verdicts = n->verdicts != NULL ? n->verdicts : *spare;
    v->until = until;
    v->is_unfinished = false;
    n->part->ops->look(n->part, w);
    w->verdicts = NULL;
    if (likely(!v->is_unfinished)) return NARROWED;
    if (v == *spare) *spare = NULL;
    n->verdicts = v;
    return v->is_too_costly ? NARROWED_TOO_COSTLY : NARROWED_PARTLY;
}
