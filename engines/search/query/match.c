/* engines/search/query/match.c: runs a query over one index of a shard. It first evaluates the
 * VECTOR_RANGE clauses, then finds the matches window by window, and then, for KNN, the nearest
 * among all matches. It may pause anywhere, and documents may change meanwhile. A document that has
 * changed since it was evaluated is evaluated again before it is reported, so a match holds for the
 * version that the caller sees. */
#include <math.h>
#include <stdlib.h>

#include "engines/search/index/past.h"
#include "engines/search/query/figures.h"
#include "engines/search/query/match_priv.h"
#include "engines/search/query/proximity.h"
#include "engines/search/vector/blob.h"
#include "shard/types/hash.h"

#define REPORTED_AT_ONCE 32u /* This many documents are reported between two reads of the clock. */
/* Replaces REPORTED_AT_ONCE once a slice has overrun its deadline by OVERSHOOT_NS. */
#define COSTLY_AT_ONCE 4u
#define OVERSHOOT_NS 100000u
#define AWAITED_MAX 128u  /* This many documents are read from disk together. */
#define COMPARING_US 500u /* The time for comparing word positions in one evaluation of a window. */
#define PATHS_US 2000u    /* The time for testing JSON paths in one evaluation of a window. */
#define STATIC_PATHS_AT_ONCE                                                                       \
    32u /* This many cheap paths are tested between two reads of the clock. */
/* How often a KNN is repeated because a hit's vector has changed. After that, such a hit is
 * kept. */
#define KNN_TRIES_MAX 3u

/* ---- Evaluating one window. */

static void eval(struct match *m, struct node *n, struct doc_window *w);

static void look_all(const struct match *m, struct doc_window *w)
{
    const uint64_t *live = docs_live(&m->ix->docs, w->base);
    if (live != NULL) memcpy(w->bits, live, sizeof w->bits);
}

/* Evaluates a word, or compares the positions of the terms of an AND. Either may pause. */
static void look_near(struct match *m, struct node *n, struct doc_window *w)
{
    /* An AND's positions are compared only once its children's matches are complete. */
    bool is_word = n->kind == NODE_WORD;
    if (m->too_costly || (m->may_pause && (is_word ? m->has_stopped : m->awaited > 0))) return;
    if (m->may_pause && m->compares_until == 0) m->compares_until = slice_until(COMPARING_US);
    uint64_t until = m->may_pause ? m->compares_until : 0;
    enum narrowed result =
        is_word ? proximity_look(n, w, until, &m->spare, &m->arena) : proximity_narrow(n, w, until);
    m->has_stopped |= result == NARROWED_PARTLY;
    m->awaited += result == NARROWED_PARTLY;
    if (result == NARROWED_TOO_COSTLY) m->too_costly = m->places_too_costly = true;
}

static void look_and(struct match *m, struct node *n, struct doc_window *w)
{
    eval(m, n->kids, w);
    for (struct node *kid = n->kids->next; kid != NULL && !window_is_empty(w); kid = kid->next) {
        struct doc_window one = {
            .base = w->base, .scores = w->scores, .among = w->bits, .scored = w->scored};
        eval(m, kid, &one);
        for (uint32_t i = 0; i < WINDOW_WORDS; i++)
            w->bits[i] &= one.bits[i];
    }
    if (unlikely(n->proximity != NULL) && !window_is_empty(w)) look_near(m, n, w);
    if (unlikely(n->matches != NULL)) memcpy(n->matches, w->bits, sizeof w->bits);
}

/* Evaluates a child of an OR into its own score array, and merges only the scores of its matches
 * into `sum`. The children of an AND also add scores to documents that the AND then rejects. */
static void eval_apart(struct match *m, struct node *n, struct doc_window *w, double *sum)
{
    if (n->scores == NULL) n->scores = arena_alloc(&m->arena, WINDOW_DOCS * sizeof *n->scores);
    memset(n->scores, 0, WINDOW_DOCS * sizeof *n->scores);
    w->scores = n->scores;
    eval(m, n, w);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        for (uint64_t bits = w->bits[i]; bits != 0; bits &= bits - 1) {
            uint32_t at = i * 64 + (uint32_t)__builtin_ctzll(bits);
            bool takes_most = m->q->scoring == TEXT_DISMAX;
            sum[at] = takes_most ? fmax(sum[at], n->scores[at]) : sum[at] + n->scores[at];
        }
}

/* Evaluates an OR. With the DISMAX scorer its score is that of the best child, and otherwise the
 * sum. */
static void look_or(struct match *m, struct node *n, struct doc_window *w)
{
    bool takes_most = w->scores != NULL && m->q->scoring == TEXT_DISMAX;
    if (takes_most && n->most == NULL)
        n->most = arena_alloc(&m->arena, WINDOW_DOCS * sizeof *n->most);
    double *scores = takes_most ? memset(n->most, 0, WINDOW_DOCS * sizeof *n->most) : w->scores;
    for (struct node *kid = n->kids; kid != NULL; kid = kid->next) {
        struct doc_window one = {
            .base = w->base, .scores = scores, .among = w->among, .scored = w->scored};
        if ((kid->kind == NODE_AND || takes_most) && scores != NULL)
            eval_apart(m, kid, &one, scores);
        else
            eval(m, kid, &one);
        for (uint32_t i = 0; i < WINDOW_WORDS; i++)
            w->bits[i] |= one.bits[i];
    }
    for (uint32_t i = 0; takes_most && i < WINDOW_DOCS; i++)
        w->scores[i] += scores[i];
}

static void look_not(struct match *m, const struct node *n, struct doc_window *w)
{
    struct doc_window one = {.base = w->base, .among = w->among};
    look_all(m, w);
    if (n->kids == NULL) return; /* The negated term was a stop word, so all documents match. */
    eval(m, n->kids, &one);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        w->bits[i] &= ~one.bits[i];
}

static void look_missing(const struct match *m, const struct node *n, struct doc_window *w)
{
    look_all(m, w);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        for (uint64_t bits = w->bits[i]; bits != 0; bits &= bits - 1) {
            uint32_t b = (uint32_t)__builtin_ctzll(bits);
            const struct doc *doc = docs_at(&m->ix->docs, w->base + i * 64 + b);
            if (doc->has & n->missing_bit) w->bits[i] &= ~(UINT64_C(1) << b);
        }
}

static struct path_memo *memo_of(struct match *m, const struct node *n)
{
    struct path_memo *memo = m->memos;
    while (memo != NULL && memo->node != n)
        memo = memo->next;
    if (memo != NULL) return memo;
    memo = memset(arena_alloc(&m->arena, sizeof *memo), 0, sizeof *memo);
    memo->next = m->memos;
    memo->node = n;
    return m->memos = memo;
}

/* Like document_has(). With a `memo`, results are cached, an offloaded document is counted in
 * m->awaited instead of being waited for, and the evaluation stops when its time is up. */
static int has_path(struct match *m, const struct node *n, const struct doc *doc,
                    struct path_memo *memo)
{
    uint32_t at = doc->number % WINDOW_DOCS;
    if (memo != NULL && memo->stamps[at] == doc->stamp) return memo->has[at];
    if (memo == NULL) return document_has(index_hash(m->ix, doc), n->path, &m->arena, &m->paths);
    if (m->may_await && (m->awaited == AWAITED_MAX || !index_prefetch(m->ix, doc))) {
        m->awaited += m->awaited < AWAITED_MAX;
        return 0;
    }
    if (m->paths_tested++ == 0) m->paths_until = slice_until(PATHS_US);
    int has = document_has(index_hash(m->ix, doc), n->path, &m->arena, &m->paths);
    memo->stamps[at] = doc->stamp;
    memo->has[at] = has > 0;
    m->has_stopped = (!n->path->is_static || m->paths_tested % STATIC_PATHS_AT_ONCE == 0) &&
                     slice_over(m->paths_until);
    m->awaited += m->has_stopped;
    return has;
}

static void look_path(struct match *m, const struct node *n, struct doc_window *w)
{
    struct path_memo *memo = m->may_pause ? memo_of(m, n) : NULL;
    struct arena_mark mark = arena_mark(&m->arena);
    look_all(m, w);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++) {
        if (w->among != NULL) w->bits[i] &= w->among[i];
        for (uint64_t bits = w->bits[i]; bits != 0 && !m->too_costly; bits &= bits - 1) {
            uint32_t b = (uint32_t)__builtin_ctzll(bits);
            if (m->may_pause && m->has_stopped) return;
            const struct doc *doc = docs_at(&m->ix->docs, w->base + i * 64 + b);
            int has = has_path(m, n, doc, memo);
            if (has <= 0) w->bits[i] &= ~(UINT64_C(1) << b);
            m->path_is_late = !n->path->is_static && match_is_late(m);
            m->path_too_costly = has < 0 && !m->path_is_late;
            m->too_costly = m->path_too_costly || m->path_is_late;
            arena_rewind(&m->arena, mark);
        }
    }
}

/* Sets the bits of the matching documents. They must all be 0 before. */
static void eval_node(struct match *m, struct node *n, struct doc_window *w)
{
    struct doc_window one = {
        .base = w->base, .scores = w->scores, .among = w->among, .scored = w->scored};
    switch (n->kind) {
    case NODE_ALL:
        look_all(m, w);
        return;
    case NODE_NONE:
        return;
    case NODE_AND:
        look_and(m, n, w);
        return;
    case NODE_OR:
        look_or(m, n, w);
        return;
    case NODE_NOT:
        look_not(m, n, w);
        return;
    case NODE_OPTIONAL:
        if (w->scores != NULL && n->kids != NULL) look_or(m, n, &one);
        look_all(m, w);
        return;
    case NODE_WORD:
        look_near(m, n, w);
        return;
    case NODE_TAG:
    case NODE_RANGE:
    case NODE_PLACE:
    case NODE_SHAPE:
        n->part->ops->look(n->part, w);
        return;
    case NODE_NEAR:
    case NODE_KEYS:
        docset_look(n->docs, w);
        return;
    case NODE_MISSING:
        look_missing(m, n, w);
        return;
    case NODE_PATH:
        look_path(m, n, w);
        return;
    }
}

static void eval(struct match *m, struct node *n, struct doc_window *w)
{
    if (unlikely(n->figures != NULL)) figures_before(n->figures, w);
    eval_node(m, n, w);
    if (unlikely(n->figures != NULL)) figures_after(n->figures, w);
}

/* Returns the first window at or after `base` that may have matches. */
static uint32_t next(const struct match *m, const struct node *n, uint32_t base)
{
    uint32_t found = NO_DOC;
    switch (n->kind) {
    case NODE_NONE:
        return NO_DOC;
    case NODE_AND:
        for (const struct node *kid = n->kids; kid != NULL && base != NO_DOC; kid = kid->next)
            base = next(m, kid, base);
        return base;
    case NODE_OR:
        for (const struct node *kid = n->kids; kid != NULL && found != base; kid = kid->next) {
            uint32_t one = next(m, kid, base);
            if (one < found) found = one;
        }
        return found;
    case NODE_WORD:
    case NODE_TAG:
    case NODE_RANGE:
    case NODE_PLACE:
    case NODE_SHAPE:
        return n->part->ops->next(n->part, base);
    case NODE_NEAR:
    case NODE_KEYS:
        return docset_next(n->docs, base);
    case NODE_ALL:
    case NODE_NOT:
    case NODE_OPTIONAL:
    case NODE_MISSING:
    case NODE_PATH:
        break;
    }
    return docs_next(&m->ix->docs, base);
}

/* ---- Finding the matches. */

struct visit {
    match_each *each;
    void *ctx;
    int64_t now_ms;
};

bool match__filters_keys(const struct query *q)
{
    return q->key_prefix.len > 0 || q->hidden_slots != NULL;
}

static void filter_keys(const struct match *m, struct doc_window *w)
{
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        for (uint64_t bits = w->bits[i]; bits != 0; bits &= bits - 1) {
            uint32_t b = (uint32_t)__builtin_ctzll(bits);
            const struct doc *doc = docs_at(&m->ix->docs, w->base + i * 64 + b);
            bool hidden =
                m->q->hidden_slots != NULL && m->q->hidden_slots[slot_of_key(doc_key(doc))];
            if (hidden ||
                !bytes_has_prefix(scope_remove(m->ix->def->scope, doc_key(doc)), m->q->key_prefix))
                w->bits[i] &= ~(UINT64_C(1) << b);
        }
}

/* Sets the bits of the documents that match in a window, and fills `scores` unless it is NULL. A
 * sparse KNN may leave out documents that score no more than `bar`. */
HOT_INLINE void judge_window(struct match *m, struct doc_window *w, double *scores, double bar,
                             int64_t now_ms)
{
    w->scores = m->sparse == NULL ? scores : NULL;
    if (scores != NULL) memset(scores, 0, WINDOW_DOCS * sizeof *scores);
    eval(m, m->q->root, w);
    if (window_is_empty(w)) return;
    docs_keep_alive(&m->ix->docs, w->base, now_ms, w->bits);
    if (match__filters_keys(m->q)) filter_keys(m, w);
    if (m->sparse != NULL && !window_is_empty(w)) {
        struct doc_window shares = {.base = w->base, .scores = scores, .among = w->bits};
        sparse_look(m->sparse, m->q->knn.blob, bar, &shares);
        for (uint32_t i = 0; i < WINDOW_WORDS; i++)
            w->bits[i] &= shares.bits[i];
    }
}

/* Sets the bits of the window's documents that can still enter the top hits. Returns false if no
 * document can be ruled out. */
static bool find_wanted(struct match *m, uint64_t *wanted)
{
    uint32_t base = m->reading.base;
    if (m->sorted_by != NULL && m->is_uncounted && !isnan(m->wanted.bar)) {
        numbers_up_to_bar(m->sorted_by, &m->wanted, base, wanted);
        return true;
    }
    if (isnan(m->skip_score) || m->sparse != NULL) return false;
    /* A counted AND finds all its matches anyway, and its bounds cost more than their scores. */
    if (m->q->root->kind == NODE_AND && !m->is_uncounted && !isinf(m->skip_score)) return false;
    if (m->has_scores && !isinf(m->skip_score))
        return prune_by_score(&m->pruning, m->q->root, base, m->skip_score, wanted);
    memset(wanted, 0, WINDOW_WORDS * sizeof *wanted);
    return true;
}

/* Like judge_window(), with pruning. Documents that cannot enter the top hits may get too low a
 * score, or are left out if no total count is needed. */
static void judge_wanted(struct match *m, struct doc_window *w, int64_t now_ms)
{
    struct doc_window wanted;
    bool prunes = find_wanted(m, wanted.bits), leaves_out = prunes && m->is_uncounted;
    if (leaves_out && window_is_empty(&wanted)) return;
    w->scored = prunes && !leaves_out ? wanted.bits : NULL;
    w->among = leaves_out ? wanted.bits : NULL;
    judge_window(m, w, m->reading.scores, m->skip_score, now_ms);
    for (uint32_t i = 0; leaves_out && i < WINDOW_WORDS; i++)
        w->bits[i] &= wanted.bits[i];
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        m->pruned[i] = prunes ? ~wanted.bits[i] : 0;
    w->scored = w->among = NULL;
}

/* Finds the matches of the current window, without reporting any. Returns false if the window must
 * be evaluated again later, because documents are being read from disk or comparing positions or
 * testing paths ran out of time. */
static bool find_in_window(struct match *m, int64_t now_ms)
{
    struct reading *r = &m->reading;
    struct doc_window w = {.base = r->base};
    m->may_await = index_may_be_offloaded(m->ix);
    m->may_pause = true;
    m->awaited = 0;
    m->compares_until = 0;
    m->paths_tested = 0;
    m->has_stopped = false;
    if (!m->is_resumed) m->judged = m->nears == NULL ? m->ix->stamp : m->began;
    judge_wanted(m, &w, now_ms);
    m->may_await = m->may_pause = false;
    m->is_resumed = m->awaited > 0 && !m->too_costly;
    if (m->is_resumed) return false;
    for (struct path_memo *memo = m->memos; memo != NULL; memo = memo->next)
        memset(memo->stamps, 0, sizeof memo->stamps);
    struct doc_window reported = {.base = w.base};
    docset_look(&r->reported, &reported);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        w.bits[i] = r->found[i] = w.bits[i] & ~reported.bits[i];
    m->word = 0;
    if (m->sorted_by == NULL) return true;
    numbers_narrow(m->sorted_by, &m->wanted, w.base, w.bits);
    for (uint32_t i = 0; i < WINDOW_WORDS; i++)
        m->unwanted[i] = r->found[i] & ~w.bits[i];
    return true;
}

#define TANH_FACTOR 4.0

/* Returns a document's final score from `words`, the score of its matching words, and its own
 * score. */
static double score_of(const struct match *m, const struct doc *doc, double words)
{
    double own = index_score(m->ix, doc);
    if (m->q->scoring == TEXT_DOCSCORE) return own;
    if (m->q->scoring == TEXT_DISMAX) return words;
    return m->q->scoring == TEXT_BM25STD_TANH ? tanh(words * own / TANH_FACTOR) : words * own;
}

/* ---- Re-evaluating a changed document */

/* Resets the query's leaf iterators. They only move forwards, so this is needed to evaluate an
 * earlier window. */
static void rewind_parts(struct match *m, struct node *n)
{
    for (; n != NULL; n = n->next) {
        if (n->part != NULL && n->part->ops->rewind != NULL) {
            n->part->ops->rewind(n->part);
        } else if (n->part != NULL) {
            n->part->ops->free(n->part);
            n->part = NULL;
            bool opened = match__open_leaf(m, n, NULL);
            assert(opened && n->part != NULL); /* It was opened with the same arguments before. */
        }
        rewind_parts(m, n->kids);
    }
}

static double distance_of(const struct match *m, uint32_t field, float distance)
{
    /* Rounding can make a vector's distance from itself slightly negative, so clamp it to 0. Only
     * inner products can really be negative. */
    bool from_zero = m->ix->def->fields[field].vector.metric != VECTOR_IP;
    return from_zero && distance < 0 ? 0 : (double)distance;
}

static double measure(struct match *m, uint32_t field, const struct doc *doc, struct bytes blob)
{
    return distance_of(m, field, field_distance(&m->ix->stores[field], doc, blob, &m->arena));
}

static void measure_nears(struct match *m, const struct doc *doc)
{
    for (struct near *n = m->nears; n != NULL; n = n->next) {
        double distance = measure(m, n->field, doc, n->node->blob);
        bool is_within = distance <= (double)(float)n->node->radius;
        (is_within ? docset_add : docset_remove)(&n->docs, doc->number);
        n->rejudged = doc->number;
        n->distance = is_within ? distance : (double)NAN;
    }
}

COLD bool match_judge(struct match *m, const struct doc *doc, double *score, double *distance)
{
    uint32_t at = doc->number % WINDOW_DOCS;
    uint64_t among[WINDOW_WORDS] = {0}, bit = UINT64_C(1) << at % 64;
    struct doc_window w = {.base = doc->number - at, .among = among};
    double *scores =
        m->reading.scores != NULL ? mem_alloc(MEM_EXEC, WINDOW_DOCS * sizeof *scores) : NULL;
    among[at / 64] = bit;
    measure_nears(m, doc);
    rewind_parts(m, m->q->root);
    judge_window(m, &w, scores, NAN, index_time_ms(m->host, m->ix));
    if (m->next != NO_DOC && m->stage == IN_WINDOWS) rewind_parts(m, m->q->root);
    double words = scores != NULL ? scores[at] : 0;
    if (scores != NULL) mem_free(MEM_EXEC, scores, WINDOW_DOCS * sizeof *scores);
    *score = score_of(m, doc, words);
    *distance = m->sparse != NULL ? 1 - words
                : m->q->knn.k > 0 ? measure(m, m->knn_field, doc, m->q->knn.blob)
                                  : 0;
    return (w.bits[at / 64] & bit) != 0 && !isnan(*distance);
}

bool match_still_holds(struct match *m, const struct doc *doc, double *score, double *distance)
{
    return likely(!index_changed_since(m->ix, doc, m->began)) ||
           match_judge(m, doc, score, distance);
}

/* Re-evaluates the matches among 64 documents that have changed since their window was evaluated,
 * and reports those that still match. Returns the bits of the unchanged ones. */
static COLD uint64_t report_changed(struct match *m, const struct visit *v, uint32_t at,
                                    uint64_t bits)
{
    for (uint64_t left = bits; left != 0; left &= left - 1) {
        uint32_t b = (uint32_t)__builtin_ctzll(left);
        const struct doc *doc = docs_at(&m->ix->docs, m->reading.base + at + b);
        double score, distance;
        if (!index_changed_since(m->ix, doc, m->judged)) continue;
        bits &= ~(UINT64_C(1) << b);
        if (match_judge(m, doc, &score, &distance)) v->each(v->ctx, doc, score, distance);
    }
    return bits;
}

/* Lets the query see the documents that were added, or whose text changed, while it paused. */
static COLD void catch_up(struct match *m)
{
    const struct docs *docs = &m->ix->docs;
    for (uint32_t number = m->known_end; m->nears != NULL && number < docs->end; number++)
        if (docs_at(docs, number) != NULL) measure_nears(m, docs_at(docs, number));
    m->known_end = docs->end;
    rewind_parts(m, m->q->root);
}

/* Returns the next window to evaluate. Documents added during a pause have the highest numbers, so
 * catch_up() is needed only in the last windows. */
static uint32_t next_window(struct match *m)
{
    if (m->next == NO_DOC) return NO_DOC;
    uint32_t base = next(m, m->q->root, m->next), end = m->ix->docs.end;
    if (likely(end == m->known_end) || end <= m->next ||
        base / WINDOW_DOCS < m->known_end / WINDOW_DOCS)
        return base;
    catch_up(m);
    return next(m, m->q->root, m->next);
}

/* ---- Reporting matches */

/* Adds the matches among 64 documents, from offset `at` in the window, to the KNN's filter. The
 * filter uses first document numbers. Most documents were never renumbered, so their bits are
 * copied as one word. */
static void keep_for_nearest(struct match *m, uint32_t at, uint64_t bits)
{
    const struct reading *r = &m->reading;
    uint32_t number = r->base + at;
    if (m->only_scores == NULL && number + 64 <= m->filter.docs) {
        uint64_t unmoved = bits & ~docs_moved(&m->ix->docs, number);
        m->filter.only[number / 64] |= unmoved;
        m->filter.count += (uint64_t)__builtin_popcountll(unmoved);
        bits &= ~unmoved;
    }
    for (; bits != 0; bits &= bits - 1) {
        uint32_t b = (uint32_t)__builtin_ctzll(bits);
        const struct doc *doc = docs_at(&m->ix->docs, number + b);
        if (doc->first >= m->filter.docs) continue; /* The document is newer than the filter. */
        m->filter.only[doc->first / 64] |= UINT64_C(1) << doc->first % 64;
        m->filter.count++;
        if (m->only_scores != NULL) m->only_scores[doc->first] = (float)r->scores[at + b];
    }
}

/* Reports the matches among 64 documents, from offset `at` in the window, to the caller. Returns
 * how many were not skipped. */
static uint32_t report_some(struct match *m, const struct visit *v, uint32_t at, uint64_t bits)
{
    const double *scores = m->reading.scores;
    uint32_t taken = m->many != NULL ? REPORTED_AT_ONCE / 8 : 0;
    if (m->many != NULL) bits = m->many(m->many_ctx, m->reading.base + at, bits);
    uint32_t reported = 0, count = (uint32_t)__builtin_popcountll(bits);
    bits &= isinf(m->skip_score) ? 0 : ~(m->unwanted[at / 64] | m->pruned[at / 64]);
    if (isnan(m->skip_score)) docs_prefetch(&m->ix->docs, m->reading.base + at, bits);
    for (; bits != 0; bits &= bits - 1) {
        uint32_t i = at + (uint32_t)__builtin_ctzll(bits);
        double score = scores != NULL ? scores[i] : 0;
        if (score <= m->skip_score) continue;
        const struct doc *doc = docs_at(&m->ix->docs, m->reading.base + i);
        v->each(v->ctx, doc, m->is_plain ? score : score_of(m, doc, score),
                m->sparse != NULL ? 1 - score : 0);
        reported++;
    }
    m->skipped += count - reported;
    return reported + taken;
}

/* Returns the lowest COSTLY_AT_ONCE set bits of a bitmap word, and puts the others back for
 * later. */
static uint64_t take_few(struct match *m, uint32_t word, uint64_t bits)
{
    uint64_t left = bits;
    for (uint32_t i = 0; i < COSTLY_AT_ONCE; i++)
        left &= left - 1;
    if (left == 0) return bits;
    m->word = word;
    m->reading.found[word] = left;
    m->reading.reported_below = m->reading.base + word * 64 + (uint32_t)__builtin_ctzll(left);
    return bits & ~left;
}

/* Reports a window's matches, which may take longer than finding them. Returns true if the slice's
 * time is up. */
static bool report_window(struct match *m, const struct visit *v, uint64_t until)
{
    struct reading *r = &m->reading;
    /* Some documents may have been deleted in a pause. */
    const uint64_t *live = docs_live(&m->ix->docs, r->base);
    uint32_t reported = 0;
    while (m->word < WINDOW_WORDS) {
        uint32_t i = m->word;
        while (i < WINDOW_WORDS - 1 && r->found[i] == 0)
            i++;
        m->word = i + 1;
        uint64_t bits = live == NULL ? 0 : r->found[i] & live[i];
        r->reported_below = r->base + m->word * 64;
        if (bits == 0) continue;
        if (unlikely(m->is_costly)) bits = take_few(m, i, bits);
        if (m->filter.only != NULL) {
            keep_for_nearest(m, i * 64, bits);
            continue;
        }
        if (unlikely(m->judged != m->ix->stamp) && !isinf(m->skip_score)) {
            uint64_t unchanged = report_changed(m, v, i * 64, bits);
            if (unchanged != bits) reported = REPORTED_AT_ONCE;
            bits = unchanged;
        }
        reported += report_some(m, v, i * 64, bits);
        if (reported < (m->is_costly ? 1 : REPORTED_AT_ONCE)) continue;
        if (slice_over(until)) {
            m->is_costly |= slice_over(until + OVERSHOOT_NS);
            return true;
        }
        reported = 0;
    }
    return false;
}

/* Finds and reports matches, window by window. Returns true if it must be called again. */
static bool do_windows(struct match *m, const struct visit *v, uint64_t until)
{
    /* Forget which matches were outranked: a document that outranked them may have been deleted
     * during the pause. */
    if (m->word < WINDOW_WORDS) memset(m->unwanted, 0, sizeof m->unwanted);
    while (true) {
        if (m->word == WINDOW_WORDS && !m->too_costly) {
            uint32_t base = next_window(m);
            if (base == NO_DOC) return false;
            m->next = base > NO_DOC - 2 * WINDOW_DOCS ? NO_DOC : base + WINDOW_DOCS;
            m->reading.base = base;
            if (!find_in_window(m, v->now_ms)) {
                m->next = base;
                rewind_parts(m, m->q->root);
                return true;
            }
        }
        if (m->too_costly || report_window(m, v, until) || slice_over(until)) return true;
    }
}

void match_expect_costly(struct match *m)
{
    m->is_costly = true;
}

void match_offer_together(struct match *m, match_many *many, void *ctx)
{
    m->many = many;
    m->many_ctx = ctx;
}

void match_skip_up_to(struct match *m, double score)
{
    if (m->is_plain || isinf(score)) m->skip_score = score;
}

void match_want_first(struct match *m, const struct field *by, bool descending, uint32_t keep)
{
    if (by->kind != FIELD_NUMERIC || by->unindexed || keep == 0) return;
    m->sorted_by = m->ix->stores[by - m->ix->def->fields].numbers;
    m->wanted = (struct numbers_wanted){.descending = descending, .keep = keep, .bar = NAN};
}

void match_set_bar(struct match *m, double bar, bool ties)
{
    m->wanted.bar = ties ? bar : nextafter(bar, m->wanted.descending ? INFINITY : -INFINITY);
}

void match_forgo_count(struct match *m)
{
    m->is_uncounted = true;
}

uint64_t match_skipped(const struct match *m)
{
    return m->skipped;
}

/* ---- vectors */

static void begin_search(struct match *m, uint32_t field, struct vector_query *q)
{
    m->searched = field;
    /* NULL for an invalid blob, which then matches nothing. */
    m->search = field_search_new(&m->ix->stores[field], q);
}

enum vector_metric match_metric(const struct match *m)
{
    return m->ix->def->fields[m->searched].vector.metric;
}

static void end_search(struct match *m)
{
    field_search_free(m->search);
    m->search = NULL;
    m->with_hits = HITS_AWAITED;
}

static void keep_near(void *match, const struct vector_hit *hit)
{
    struct match *m = match;
    struct near *n = m->near;
    const struct doc *doc = docs_by_first(&m->ix->docs, hit->doc);
    if (doc == NULL) return;
    docset_add(&n->docs, doc->number);
    distances_put(&n->distances, doc->number, (float)distance_of(m, n->field, hit->distance));
}

static bool do_nears(struct match *m, uint64_t until)
{
    for (struct near *n; (n = m->near) != NULL; m->near = n->next) {
        if (m->search == NULL) {
            struct vector_query q = plan_near_query(m->q->plan, n->node);
            begin_search(m, n->field, &q);
        }
        if (m->search == NULL) continue;
        if (m->with_hits == HITS_AWAITED) {
            uint32_t count;
            if (field_search_run(m->search, until)) return true;
            (void)field_search_hits(m->search, &count);
            if (n->node->yield > 0) distances_init(&n->distances, count);
            m->with_hits = HITS_TAKEN;
        }
        if (field_search_take(m->search, keep_near, m, false, until)) return true;
        end_search(m);
    }
    return false;
}

/* Checks one KNN hit after the index has changed. Clears m->hits_hold, which repeats the search, if
 * the document no longer matches or its vector is now farther away. A document that no longer
 * matches is removed from the filter. */
static COLD void check_hit(void *match, const struct vector_hit *hit)
{
    struct match *m = match;
    bool may_repeat = m->knn_tries <= KNN_TRIES_MAX;
    const struct doc *doc = docs_by_first(&m->ix->docs, hit->doc);
    double score, found = distance_of(m, m->knn_field, hit->distance), distance = found;
    if (doc != NULL && match_still_holds(m, doc, &score, &distance)) {
        m->hits_hold &= !may_repeat || distance <= found;
        return;
    }
    uint64_t bit = UINT64_C(1) << hit->doc % 64;
    bool is_in_filter = hit->doc < m->filter.docs && (m->filter.only[hit->doc / 64] & bit);
    m->hits_hold &= !may_repeat && !is_in_filter;
    if (!is_in_filter) return;
    m->filter.only[hit->doc / 64] &= ~bit;
    m->filter.count--;
}

static void report_hit(void *match, const struct vector_hit *hit)
{
    struct match *m = match;
    const struct visit *v = m->visit;
    const struct doc *doc = docs_by_first(&m->ix->docs, hit->doc);
    if (doc == NULL) return;
    double score = score_of(m, doc, m->only_scores != NULL ? (double)m->only_scores[hit->doc] : 0);
    double distance = distance_of(m, m->knn_field, hit->distance);
    if (match_still_holds(m, doc, &score, &distance)) v->each(v->ctx, doc, score, distance);
}

/* Reports the matches that were added during a KNN and are not among its hits. One of them may
 * replace a hit that was deleted. The caller keeps the k nearest of all reported documents. */
static COLD void report_added(struct match *m, const struct visit *v)
{
    uint32_t count;
    const struct vector_hit *hits = field_search_hits(m->search, &count);
    const struct docs *docs = &m->ix->docs;
    struct docset reported = {0};
    double *scores = m->reading.scores;
    struct doc_window w = {.base = NO_DOC};
    for (uint32_t i = 0; i < count; i++)
        if (hits[i].doc >= m->first_end) docset_add(&reported, hits[i].doc);
    catch_up(m);
    for (uint32_t number = m->first_end; number < docs->end; number++) {
        const struct doc *doc = docs_at(docs, number);
        uint32_t at = number % WINDOW_DOCS;
        if (doc == NULL || doc->first < m->first_end || docset_has(&reported, doc->first)) continue;
        if (w.base != number - at) {
            w = (struct doc_window){.base = number - at};
            judge_window(m, &w, scores, NAN, v->now_ms);
        }
        if (!(w.bits[at / 64] >> at % 64 & 1)) continue;
        double distance = measure(m, m->knn_field, doc, m->q->knn.blob);
        measure_nears(m, doc);
        if (!isnan(distance))
            v->each(v->ctx, doc, score_of(m, doc, scores != NULL ? scores[at] : 0), distance);
    }
    docset_free(&reported);
}

static bool do_nearest(struct match *m, const struct visit *v, uint64_t until)
{
    if (m->search == NULL) {
        struct vector_query q = plan_knn_query(m->q->plan, m->ix, m->knn_field, &m->q->knn);
        q.only = m->filter.only;
        q.docs_max = m->filter.docs;
        q.only_count = m->filter.count;
        if (plan_waits_for_filters(m->q->plan, m->ix->stores[m->knn_field].vectors, &q))
            return false;
        begin_search(m, m->knn_field, &q);
    }
    if (m->search == NULL) return false;
    if (m->with_hits == HITS_AWAITED) {
        if (field_search_run(m->search, until)) return true;
        m->with_hits = HITS_CHECKED;
        m->hits_hold = true;
        m->knn_tries += m->began != m->ix->stamp;
    }
    if (m->with_hits == HITS_CHECKED) {
        if (unlikely(m->began != m->ix->stamp) &&
            field_search_take(m->search, check_hit, m, false, until))
            return true;
        m->with_hits = HITS_TAKEN;
        /* Report added documents before the hits. Otherwise a key that is reported as a hit, and
         * then deleted and added again during a pause, would be reported twice. */
        if (m->hits_hold && unlikely(m->first_end != m->ix->docs.end)) report_added(m, v);
    }
    m->visit = v;
    bool more = m->hits_hold && field_search_take(m->search, report_hit, m, m->is_costly, until);
    m->visit = NULL;
    if (more) return true;
    end_search(m);
    return !m->hits_hold && !plan_repeat_knn(m->q->plan);
}

/* ---- Named distances */

static double distance_in(const struct near *n, uint32_t number)
{
    if (n != NULL && n->rejudged == number) return n->distance;
    return n != NULL ? (double)distances_get(&n->distances, number) : (double)NAN;
}

void match_yields(const struct match *m, const struct doc *doc, double distance,
                  double out[YIELDS_MAX])
{
    memset(out, 0, YIELDS_MAX * sizeof *out);
    bool is_dense = m->q->knn.k > 0 && m->sparse == NULL;
    out[0] = is_dense ? field_refine(&m->ix->stores[m->knn_field], doc, m->q->knn.blob, distance)
                      : distance;
    for (const struct near *n = m->nears; n != NULL; n = n->next)
        if (n->node->yield > 0)
            out[n->node->yield - 1] = field_refine(&m->ix->stores[n->field], doc, n->node->blob,
                                                   distance_in(n, doc->number));
}

void match_set_timeout(struct match *m, uint32_t timeout_ms)
{
    if (timeout_ms > 0) m->end_ns = clock_mono_ns(&clock_real) + timeout_ms * UINT64_C(1000000);
    m->paths.end_ns = m->end_ns;
}

bool match_is_late(const struct match *m)
{
    return m->too_costly || m->is_over_budget || (m->end_ns != 0 && slice_over(m->end_ns));
}

const char *match_why_late(const struct match *m)
{
    if (m->is_over_budget) return ERR_BUDGET;
    if (m->places_too_costly) return ERR_TOO_MANY_PLACES;
    if (m->path_too_costly) return JSON_PATH_TOO_COSTLY;
    return !m->too_costly || m->path_is_late
               ? ERR_LATE
               : "Error querying geoshape index: these polygons need more than 17 million "
                 "comparisons of edges "
                 "for 4096 documents: simplify them, or narrow the query by another field";
}

bool match_step(struct match *m, uint64_t until, match_each *each, void *ctx)
{
    struct visit v = {.each = each, .ctx = ctx, .now_ms = index_time_ms(m->host, m->ix)};
    bool dense = m->q->knn.k > 0 && m->sparse == NULL;
    if (match_prepare(m, until)) return true;
    if (m->stage == IN_NEARS) {
        if (do_nears(m, until)) return true;
        m->stage = dense && (m->filter.only == NULL || m->has_filtered) ? IN_NEAREST : IN_WINDOWS;
    }
    if (m->stage == IN_WINDOWS) {
        if (do_windows(m, &v, until)) return true;
        m->stage = dense ? IN_NEAREST : OVER;
    }
    if (m->stage == IN_NEAREST) {
        if (do_nearest(m, &v, until)) return true;
        m->stage = OVER;
    }
    return false;
}
