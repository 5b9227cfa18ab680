#include <stdlib.h>

#include "engines/search/text/pattern.h"
#include "engines/search/text/synonyms.h"
#include "engines/search/text/text_priv.h"
#include "engines/search/text/words.h"

/* Lexicon leaves per step: about 600 words. Each matching word costs several cache misses. */
enum { STEP_LEAVES = 6 };
#define STEP_FUZZY_WORDS 128u /* A fuzzy pattern jumps, so each word may be in another leaf. */
#define SPARE_PICKS 1024u

void text__pick(struct picks *p, struct term *term)
{
    if (term == NULL || term->live == 0) return; /* Stop words never have live documents. */
    if (p->count == p->cap) {
        uint32_t cap = p->cap == 0 ? 4 : p->cap * 2;
        p->terms = mem_resize(MEM_EXEC, p->terms, p->cap * sizeof(struct term *),
                              cap * sizeof(struct term *));
        p->cap = cap;
    }
    p->terms[p->count++] = term;
}

static int compare_terms(const void *a, const void *b)
{
    const struct term *x = *(struct term *const *)a, *y = *(struct term *const *)b;
    if (x->is_stem != y->is_stem) return x->is_stem ? 1 : -1;
    return bytes_compare(term_text(x), term_text(y));
}

void text__picks_sort(struct picks *p)
{
    if (p->count < 2) return;
    qsort(p->terms, p->count, sizeof(struct term *), compare_terms);
    uint32_t kept = 1;
    for (uint32_t i = 1; i < p->count; i++) {
        if (p->terms[i] != p->terms[kept - 1]) p->terms[kept++] = p->terms[i];
    }
    p->count = p->distinct = kept;
}

void text__picks_free(struct picks *p)
{
    mem_free(MEM_EXEC, p->terms, p->cap * sizeof(struct term *));
    *p = (struct picks){.terms = NULL};
}

/* ---- words */

/* Selects the word itself, the words with the same stem, and the word that equals the stem. */
static void pick_stems(struct text *t, const struct text_term *q, struct bytes word,
                       struct picks *out)
{
    struct bytes stem = text__stem(t, text__language(t, q->language), word);
    text__pick(out, text__find_stem(t, stem));
    if (!bytes_equal(stem, word)) text__pick(out, text__find_word(t, stem));
}

/* Selects all words of the synonym groups that contain this word. */
static void pick_synonyms(const struct text *t, struct bytes word, struct picks *out)
{
    if (t->synonyms == NULL) return;
    struct synonym_cursor groups, words;
    struct bytes group, other;
    synonyms_each(&t->synonyms->by_word, word, &groups);
    while (synonyms_next(&groups, &word, &group)) {
        synonyms_each(&t->synonyms->by_group, group, &words);
        while (synonyms_next(&words, &group, &other))
            text__pick(out, text__find_word(t, other));
    }
}

/* ---- Patterns, which scan the sorted word list */

/* Moves to the word at which the last step stopped, or to `start` in the first step. */
static void resume(const struct text *t, const struct text_steps *steps, struct bytes start,
                   struct lexicon_cursor *out)
{
    bool has_begun = steps != NULL && steps->begun;
    lexicon_seek(&t->lexicon, has_begun ? bytes_view(steps->from, steps->len) : start, out);
}

static void stop_at(struct text_steps *steps, struct bytes word)
{
    steps->begun = true;
    steps->len = (uint8_t)word.len;
    memcpy(steps->from, word.data, word.len);
}

static uint32_t distance_of(const struct text_term *q)
{
    return q->distance < FUZZY_DISTANCE_MAX ? q->distance : FUZZY_DISTANCE_MAX;
}

/* After each word that fails, this jumps to the next word that may match. */
static bool pick_fuzzy(const struct text *t, const struct text_term *q, struct bytes like,
                       struct text_steps *steps, struct picks *out)
{
    struct fuzzy *f = fuzzy_new(like, distance_of(q));
    struct lexicon_cursor at;
    struct bytes word;
    struct term *term;
    resume(t, steps, BYTES_LIT(""), &at);
    for (uint32_t seen = 0; (term = lexicon_next(&at, &word)) != NULL; seen++) {
        if (steps != NULL && seen == STEP_FUZZY_WORDS) break;
        bool is_skipped = q->skips_empty && word.len == 1 && word.data[0] == EMPTY_WORD;
        if (fuzzy_matches(f, word) && !is_skipped) text__pick(out, term);
        lexicon_skip_to(&at, fuzzy_next(f, word));
    }
    fuzzy_free(f);
    if (term != NULL) stop_at(steps, word);
    return term != NULL;
}

static bool word_matches(enum text_how how, struct bytes word, struct bytes pattern)
{
    if (how == TEXT_WILDCARD) return pattern_matches(pattern, word);
    /* For a prefix or an infix, the lexicon scan has already checked the match. */
    if (how != TEXT_SUFFIX) return true;
    return word.len >= pattern.len &&
           memcmp(word.data + word.len - pattern.len, pattern.data, pattern.len) == 0;
}

/* Extracts a wildcard pattern's literal prefix, and its longest literal run, which every matching
 * word must contain. */
static void read_wildcard(struct bytes pattern, struct bytes *start_out, struct bytes *part_out)
{
    size_t from = 0;
    *start_out = *part_out = (struct bytes){.data = pattern.data};
    for (size_t at = 0; at <= pattern.len; at++) {
        if (at < pattern.len && memchr("*?\\", pattern.data[at], 3) == NULL) continue;
        struct bytes part = bytes_view(pattern.data + from, at - from);
        if (from == 0) *start_out = part;
        if (part.len > part_out->len) *part_out = part;
        /* An escaped character is not included in a literal run. */
        if (at < pattern.len && pattern.data[at] == '\\') at++;
        from = at + 1;
    }
}

/* Selects the words that match a pattern, in steps. If `steps` is NULL, it selects all at once. */
static bool pick_pattern(const struct text *t, const struct text_term *q, struct bytes pattern,
                         struct text_steps *steps, struct picks *out)
{
    if (q->how == TEXT_FUZZY) return pick_fuzzy(t, q, pattern, steps, out);
    struct lexicon_cursor at;
    struct bytes word, start = {.data = pattern.data}, part = start;
    if (q->how == TEXT_PREFIX) start = pattern;
    if (q->how == TEXT_SUFFIX || q->how == TEXT_INFIX) part = pattern;
    if (q->how == TEXT_WILDCARD) read_wildcard(pattern, &start, &part);
    /* With a literal prefix few words remain, so the substring search is not needed. */
    if (start.len != 0) part.len = 0;
    resume(t, steps, start, &at);
    bool more = steps != NULL && lexicon_limit(&at, STEP_LEAVES, &word);
    if (more) stop_at(steps, word);
    for (struct term *term; (term = lexicon_next_with(&at, part, &word)) != NULL;) {
        if (!bytes_has_prefix(word, start)) return false;
        if (word_matches(q->how, word, pattern)) text__pick(out, term);
    }
    return more;
}

/* Case-folds a pattern as a single word. Escaping backslashes are removed, except in a wildcard
 * pattern. */
static struct bytes fold_pattern(const struct text_term *q, uint8_t *out)
{
    UNINITIALIZED uint8_t raw[WORD_BYTES_MAX];
    uint32_t len = 0;
    for (size_t i = 0; i < q->text.len && len < sizeof raw; i++) {
        if (q->how != TEXT_WILDCARD && q->text.data[i] == '\\' && ++i == q->text.len) break;
        raw[len++] = q->text.data[i];
    }
    return bytes_view(out, word_fold(bytes_view(raw, len), out));
}

/* ---- Looking up query words. */

bool text__is_pattern(enum text_how how)
{
    return how != TEXT_WORD && how != TEXT_EXACT && how != TEXT_PHRASE;
}

void text__pattern_open(struct pattern *p, const struct text_term *q)
{
    struct bytes folded = fold_pattern(q, p->folded);
    p->how = q->how;
    p->len = (uint32_t)folded.len;
    p->fuzzy = q->how == TEXT_FUZZY ? fuzzy_new(folded, distance_of(q)) : NULL;
}

void text__pattern_close(struct pattern *p)
{
    if (p->fuzzy != NULL) fuzzy_free(p->fuzzy);
}

bool text__pattern_fits(const struct pattern *p, struct bytes word)
{
    struct bytes pattern = bytes_view(p->folded, p->len);
    if (p->how == TEXT_FUZZY) return fuzzy_matches(p->fuzzy, word);
    if (p->how == TEXT_PREFIX) return bytes_has_prefix(word, pattern);
    if (p->how == TEXT_INFIX) return memmem(word.data, word.len, pattern.data, pattern.len) != NULL;
    return word_matches(p->how, word, pattern);
}

static struct picks *new_slot(struct asked *a)
{
    if (a->count == a->cap) {
        uint32_t cap = a->cap == 0 ? 2 : a->cap * 2;
        a->slots =
            mem_resize(MEM_EXEC, a->slots, a->cap * sizeof *a->slots, cap * sizeof *a->slots);
        a->cap = cap;
    }
    a->slots[a->count] = (struct picks){.terms = NULL};
    return &a->slots[a->count++];
}

/* Selects the terms of one word of the query. Returns false for a stop word. */
static bool pick_word(struct text *t, const struct text_term *q, struct bytes word,
                      struct picks *out)
{
    struct term *term = text__find_word(t, word);
    if (term != NULL && term->stop) return false;
    if (word_is_ideograph(word)) {
        struct text_term all = {.how = TEXT_PREFIX};
        (void)pick_pattern(t, &all, word, NULL, out);
        return true;
    }
    text__pick(out, term);
    if (q->how == TEXT_WORD || q->stems) pick_stems(t, q, word, out);
    if (q->how == TEXT_WORD || q->stems) pick_synonyms(t, word, out);
    if (q->how == TEXT_WORD && t->phonetic != 0 && !q->no_sound)
        text__pick(out, text__sound(t, word, false));
    return true;
}

static enum words_of words_of(const struct text_term *q)
{
    return q->how == TEXT_PHRASE ? WORDS_OF_PHRASE : WORDS_OF_QUESTION;
}

bool text__ask(struct text *t, const struct text_term *q, struct asked *out)
{
    UNINITIALIZED struct words words;
    struct word word;
    words_begin(&words, q->text, words_of(q));
    while (words_next(&words, &word)) {
        struct picks picks = {.terms = NULL};
        if (!pick_word(t, q, word.text, &picks)) continue;
        /* Only plain words need sorting; patterns yield their terms in order. */
        if (!word_is_ideograph(word.text)) text__picks_sort(&picks);
        *new_slot(out) = picks;
        if (allowance_is_spent()) return false;
    }
    return true;
}

/* Repeated words would select the same terms again and again, so duplicates are removed early. */
void text__pick_words(struct text *t, const struct text_term *q, enum words_of of,
                      struct picks *all)
{
    UNINITIALIZED struct words words;
    struct word word;
    words_begin(&words, q->text, of);
    while (words_next(&words, &word)) {
        (void)pick_word(t, q, word.text, all);
        if (all->count > 2 * all->distinct + SPARE_PICKS) text__picks_sort(all);
    }
}

bool text__pick_some(struct text *t, const struct text_term *q, struct text_steps *steps,
                     struct picks *out)
{
    uint8_t folded[WORD_BYTES_MAX];
    if (text__is_pattern(q->how)) return pick_pattern(t, q, fold_pattern(q, folded), steps, out);
    text__pick_words(t, q, words_of(q), out);
    text__picks_sort(out);
    return false;
}

void text__asked_free(struct asked *a)
{
    for (uint32_t i = 0; i < a->count; i++)
        text__picks_free(&a->slots[i]);
    mem_free(MEM_EXEC, a->slots, a->cap * sizeof *a->slots);
    *a = (struct asked){.slots = NULL};
}

bool text_is_ignored(const struct text *t, const struct text_term *q)
{
    if (text__is_pattern(q->how)) return false;
    UNINITIALIZED struct words words;
    struct word word;
    words_begin(&words, q->text, WORDS_OF_QUESTION);
    while (words_next(&words, &word)) {
        const struct term *term = text__find_word(t, word.text);
        if (term == NULL || !term->stop) return false;
    }
    return true;
}
