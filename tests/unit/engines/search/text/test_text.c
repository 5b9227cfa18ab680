/* Adds, queries and removes random documents, and compares with a reference that reads every
 * document for every query. */
#include "engines/search/text/text.h"

#include <libstemmer.h>
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

#include <cmocka.h>

#include "engines/search/field/lap.h"
#include "engines/search/text/words.h"
#include "shard/base/assert.h"
#include "shard/base/buf.h"
#include "shard/base/rng.h"
#include "tests/lib/draws.h"

enum { FIELDS = 3, SHARDS_MAX = 3, DOCS_MAX = 12000, VALUE_BYTES = 200, NO_STEM = 2 };
static const double weights[FIELDS] = {1, 5, 0.5};
static const uint32_t word_tf[FIELDS] = {1, 5, 1}, stem_tf[FIELDS] = {1, 1, 1};

/* ---- the reference */

static const char *const vocabulary[] = {
    "run",        "runs",     "running", "runner",  "the",     "connect", "connected",
    "connection", "walk",     "walks",   "walking", "library", "librar",  "libraries",
    "a1",         "x",        "index",   "indexes", "indices", "search",  "zebra",
    "searching",  "searched", "quick",   "its",     "any"};

struct document {
    bool live;
    uint32_t shard, number; /* the document's location */
    char fields[FIELDS][VALUE_BYTES];
};
struct world {
    struct text *shards[SHARDS_MAX];
    uint32_t shards_count, next[SHARDS_MAX];
    struct document *docs;
    uint32_t count;
    struct sb_stemmer *stemmer;
};

/* One term that a query word expands to: a literal word or a stem. */
struct meant {
    bool is_stem;
    char text[WORD_BYTES_MAX + 1];
};

static void stem_of(struct world *w, const char *word, char *out)
{
    if (strlen(word) < 4) { /* The word is too short to be inflected. */
        memcpy(out, word, strlen(word) + 1);
        return;
    }
    const sb_symbol *stem = sb_stemmer_stem(w->stemmer, (const sb_symbol *)word, (int)strlen(word));
    memcpy(out, stem, strlen((const char *)stem) + 1);
}

static bool same_word(struct world *w, const struct meant *m, const char *word, bool stems)
{
    if (!m->is_stem) return strcmp(word, m->text) == 0;
    char stem[2 * WORD_BYTES_MAX];
    stem_of(w, word, stem);
    return stems && strcmp(stem, word) != 0 && strcmp(stem, m->text) == 0;
}

/* Returns the term's weighted frequency in the document, and sets a bit in *in_out for each field
 * that contains it. */
static uint32_t frequency(struct world *w, const struct document *d, const struct meant *m,
                          uint64_t *in_out)
{
    uint32_t tf = 0;
    for (uint32_t f = 0; f < FIELDS; f++) {
        char copy[VALUE_BYTES], *rest = copy;
        memcpy(copy, d->fields[f], sizeof copy);
        for (char *word; (word = strtok_r(rest, " ", &rest)) != NULL;) {
            if (!same_word(w, m, word, f != NO_STEM)) continue;
            tf += m->is_stem ? stem_tf[f] : word_tf[f];
            *in_out |= UINT64_C(1) << f;
        }
    }
    return tf;
}

static uint32_t words_in(const struct document *d)
{
    uint32_t words = 0;
    for (uint32_t f = 0; f < FIELDS; f++) {
        char copy[VALUE_BYTES], *rest = copy;
        memcpy(copy, d->fields[f], sizeof copy);
        for (char *word; (word = strtok_r(rest, " ", &rest)) != NULL;)
            words += strcmp(word, "the") == 0 ? 0 : word_tf[f];
    }
    return words;
}

/* A query word matches itself, its stem, and the word that is its stem. */
static uint32_t means_word(struct world *w, const char *word, bool stems, struct meant *out)
{
    if (strcmp(word, "the") == 0) return 0;
    out[0].is_stem = false;
    memcpy(out[0].text, word, strlen(word) + 1);
    if (!stems) return 1;
    out[1].is_stem = true;
    stem_of(w, word, out[1].text);
    out[2].is_stem = false;
    memcpy(out[2].text, out[1].text, sizeof out[2].text);
    return strcmp(word, out[1].text) == 0 ? 2 : 3;
}

static uint32_t distance(const char *a, const char *b)
{
    if (*a == 0 || *b == 0) return (uint32_t)(strlen(a) + strlen(b));
    if (*a == *b) return distance(a + 1, b + 1);
    uint32_t best = distance(a + 1, b), other = distance(a, b + 1);
    if (other < best) best = other;
    other = distance(a + 1, b + 1);
    return 1 + (other < best ? other : best);
}

static bool wildcard(const char *pattern, const char *word)
{
    if (*pattern == 0) return *word == 0;
    if (*pattern == '*')
        return wildcard(pattern + 1, word) || (*word != 0 && wildcard(pattern, word + 1));
    return *word != 0 && (*pattern == '?' || *pattern == *word) && wildcard(pattern + 1, word + 1);
}

static bool matches(const struct text_term *q, const char *pattern, const char *word)
{
    size_t p = strlen(pattern), n = strlen(word);
    switch ((int)q->how) {
    case TEXT_PREFIX:
        return strncmp(word, pattern, p) == 0;
    case TEXT_SUFFIX:
        return n >= p && strcmp(word + n - p, pattern) == 0;
    case TEXT_INFIX:
        return strstr(word, pattern) != NULL;
    case TEXT_WILDCARD:
        return wildcard(pattern, word);
    default:
        return distance(pattern, word) <= q->distance;
    }
}

static uint32_t means(struct world *w, const struct text_term *q, struct meant *out)
{
    char copy[VALUE_BYTES], *rest = copy;
    uint32_t count = 0;
    memcpy(copy, q->text.data, q->text.len + 1);
    if (q->how == TEXT_WORD || q->how == TEXT_EXACT || q->how == TEXT_PHRASE) {
        for (char *word; (word = strtok_r(rest, " ", &rest)) != NULL;)
            count += means_word(w, word, q->how == TEXT_WORD || q->stems, out + count);
        return count;
    }
    for (uint32_t i = 0; i < COUNT_OF(vocabulary); i++) {
        if (matches(q, copy, vocabulary[i]))
            count += means_word(w, vocabulary[i], false, out + count);
    }
    return count;
}

/* Returns true if the phrase's words from `asked` on can occur in this field, given that the
 * earlier words are at positions `low` to `high`. */
static bool stands(struct world *w, const struct text_term *q, uint32_t field, char **asked,
                   uint32_t before, char *const *words, uint32_t low, uint32_t high)
{
    if (asked[before] == NULL)
        return q->slop < 0 || (int)(high - low) - (int)(before - 1) <= q->slop;
    struct meant meant[3];
    uint32_t meanings = means_word(w, asked[before], q->stems, meant);
    for (uint32_t i = q->in_order && before != 0 ? high + 1 : 0; words[i] != NULL; i++) {
        bool fits = false;
        for (uint32_t m = 0; m < meanings; m++)
            fits |= same_word(w, &meant[m], words[i], field != NO_STEM);
        if (fits && stands(w, q, field, asked, before + 1, words, before == 0 || i < low ? i : low,
                           before == 0 || i > high ? i : high))
            return true;
    }
    return false;
}

static uint32_t split(char *copy, char **words)
{
    uint32_t count = 0;
    for (char *word; (word = strtok_r(copy, " ", &copy)) != NULL;) {
        if (strcmp(word, "the") != 0) words[count++] = word;
    }
    words[count] = NULL;
    return count;
}

static bool has_phrase(struct world *w, const struct text_term *q, const struct document *d)
{
    char phrase[VALUE_BYTES], *asked[VALUE_BYTES];
    memcpy(phrase, q->text.data, q->text.len + 1);
    uint32_t asked_count = split(phrase, asked), somewhere = 0;
    for (uint32_t f = 0; f < FIELDS; f++) {
        char copy[VALUE_BYTES], *words[VALUE_BYTES];
        memcpy(copy, d->fields[f], sizeof copy);
        split(copy, words);
        if ((q->fields >> f & 1) == 0) continue;
        if (asked_count > 1 && (q->slop >= 0 || q->in_order)) {
            if (stands(w, q, f, asked, 0, words, 0, 0)) return true;
            continue;
        }
        /* The words may occur anywhere, in any fields. */
        for (uint32_t i = 0; i < asked_count; i++) {
            char *one[] = {asked[i], NULL};
            if (stands(w, q, f, one, 0, words, 0, 0)) somewhere |= 1u << i;
        }
    }
    return asked_count != 0 && somewhere == (1u << asked_count) - 1;
}

/* Computes each document's score, which is NAN if it does not match. */
static void reference(struct world *w, const struct text_term *q, double *scores)
{
    static struct meant meant[3 * COUNT_OF(vocabulary)];
    uint32_t count = means(w, q, meant);
    double docs = 0, words = 0;
    for (uint32_t i = 0; i < w->count; i++) {
        scores[i] = (double)NAN;
        if (!w->docs[i].live) continue;
        docs++;
        words += words_in(&w->docs[i]);
    }
    uint32_t *tfs = mem_alloc(MEM_TEST, w->count * sizeof *tfs);
    for (uint32_t m = 0; m < count; m++) {
        double n = 0;
        for (uint32_t i = 0; i < w->count; i++) {
            uint64_t in = 0;
            tfs[i] = w->docs[i].live ? frequency(w, &w->docs[i], &meant[m], &in) : 0;
            n += tfs[i] != 0;
            if ((in & q->fields) == 0) tfs[i] = 0;
        }
        double idf = log(1 + (docs - n + 0.5) / (n + 0.5));
        for (uint32_t i = 0; i < w->count; i++) {
            if (tfs[i] == 0) continue;
            double tf = tfs[i], length = words_in(&w->docs[i]) / (words / docs);
            if (isnan(scores[i])) scores[i] = 0;
            scores[i] += idf * tf * 2.2 / (tf + 1.2 * (1 - 0.75 + 0.75 * length));
        }
    }
    for (uint32_t i = 0; i < w->count && q->how == TEXT_PHRASE; i++) {
        if (!isnan(scores[i]) && !has_phrase(w, q, &w->docs[i])) scores[i] = (double)NAN;
    }
    mem_free(MEM_TEST, tfs, w->count * sizeof *tfs);
}

/* ---- The index under test */

static struct world *world_new(uint32_t shards)
{
    struct world *w = mem_zalloc(MEM_TEST, sizeof *w);
    struct bytes stop = BYTES_LIT("the");
    struct text_opts opts = {.language = "english",
                             .stop_words = &stop,
                             .stop_words_count = 1,
                             .fields = FIELDS,
                             .no_stem = 1 << NO_STEM,
                             .k1 = 1.2,
                             .b = 0.75};
    memcpy(opts.weights, weights, sizeof weights);
    w->shards_count = shards;
    for (uint32_t i = 0; i < shards; i++)
        w->shards[i] = text_new(&opts);
    w->docs = mem_zalloc(MEM_TEST, DOCS_MAX * sizeof *w->docs);
    w->stemmer = sb_stemmer_new("english", NULL);
    return w;
}

static void world_free(struct world *w)
{
    for (uint32_t i = 0; i < w->shards_count; i++)
        text_free(w->shards[i]);
    sb_stemmer_delete(w->stemmer);
    mem_free(MEM_TEST, w->docs, DOCS_MAX * sizeof *w->docs);
    mem_free(MEM_TEST, w, sizeof *w);
}

/* Picks a random word, such that a few words are common and most are rare. */
static const char *draw_word(struct rng *rng)
{
    uint32_t n = COUNT_OF(vocabulary);
    return vocabulary[rng_below(rng, 1 + rng_below(rng, n))];
}

static void put(struct world *w, struct rng *rng)
{
    assert(w->count < DOCS_MAX);
    struct document *d = &w->docs[w->count++];
    d->live = true;
    d->shard = (uint32_t)rng_below(rng, w->shards_count);
    w->next[d->shard] += 1 + (rng_below(rng, 50) == 0 ? (uint32_t)rng_below(rng, 5000) : 0);
    d->number = w->next[d->shard];
    for (uint32_t f = 0; f < FIELDS; f++) {
        uint32_t words = (uint32_t)rng_below(rng, 12);
        for (uint32_t i = 0, at = 0; i < words; i++)
            at += (uint32_t)snprintf(d->fields[f] + at, VALUE_BYTES - at, "%s ", draw_word(rng));
        if (words != 0 || f == 0)
            text_put(w->shards[d->shard], d->number, f, bytes_of(d->fields[f]));
    }
}

static void take_back_last(struct world *w)
{
    struct document *d = &w->docs[w->count - 1];
    text_take_back(w->shards[d->shard]);
    d->live = false;
}

static void take(struct world *w, struct document *d)
{
    if (!d->live) return;
    for (uint32_t f = 0; f < FIELDS; f++) {
        if (d->fields[f][0] != 0 || f == 0)
            text_remove(w->shards[d->shard], d->number, f, bytes_of(d->fields[f]));
    }
    d->live = false;
}

static void compare(struct world *w, const struct text_term *q)
{
    double *want = mem_alloc(MEM_TEST, w->count * sizeof *want), found = 0;
    reference(w, q, want);
    struct buf counts;
    buf_init(&counts, MEM_TEST);
    struct text_scorer scorer = {.weight = 1};
    for (uint32_t s = 0; s < w->shards_count; s++) {
        struct buf own;
        buf_init(&own, MEM_TEST);
        struct text_steps steps = {.begun = false};
        while (text_count_some(w->shards[s], q, &own, &steps)) {
        }
        assert_int_equal(text_counts_add(&counts, buf_bytes(&own)), RC_OK);
        buf_free(&own);
        uint64_t docs, words;
        text_totals(w->shards[s], &docs, &words);
        scorer.docs += docs;
        scorer.words += words;
    }
    static double scores[WINDOW_DOCS];
    for (uint32_t s = 0; s < w->shards_count; s++) {
        struct leaf *p = text_leaf(w->shards[s], q, buf_bytes(&counts), &scorer);
        for (uint64_t bytes = 0; part_prepare(p, &bytes);)
            continue;
        for (uint32_t base = 0; (base = p->ops->next(p, base)) != NO_DOC; base += WINDOW_DOCS) {
            struct doc_window window = {.base = base, .scores = scores};
            memset(scores, 0, sizeof scores);
            double most[WINDOW_WORDS] = {0};
            p->ops->bound(p, base, most);
            p->ops->look(p, &window);
            for (uint32_t at = 0; at < WINDOW_DOCS; at++)
                if (window.bits[at / 64] >> at % 64 & 1)
                    assert_true(scores[at] <= most[at / 64] * (1 + 1e-9));
            for (uint32_t i = 0; i < w->count; i++) {
                const struct document *d = &w->docs[i];
                if (d->shard != s || d->number - base >= WINDOW_DOCS) continue;
                uint32_t at = d->number - base;
                bool is = (window.bits[at / 64] >> at % 64 & 1) != 0;
                if (is != !isnan(want[i]))
                    fail_msg(
                        "how %d, `%s`, fields %x, slop %d, order %d, stems %d: %d for `%s|%s|%s`",
                        (int)q->how, (const char *)q->text.data, (unsigned)q->fields, q->slop,
                        q->in_order, q->stems, is, d->fields[0], d->fields[1], d->fields[2]);
                if (!is) continue;
                assert_true(fabs(scores[at] - want[i]) <= 1e-6 * want[i]);
                found++;
            }
        }
        p->ops->free(p);
    }
    for (uint32_t i = 0; i < w->count; i++)
        found -= !isnan(want[i]);
    assert_true(found == 0);
    buf_free(&counts);
    mem_free(MEM_TEST, want, w->count * sizeof *want);
}

static void ask(struct world *w, struct rng *rng)
{
    char text[VALUE_BYTES];
    struct text_term q = {.how = (enum text_how)rng_below(rng, TEXT_PHRASE + 1),
                          .distance = (uint8_t)(1 + rng_below(rng, 3)),
                          .fields = rng_below(rng, 2) == 0 ? 7 : rng_below(rng, 8),
                          .slop = (int32_t)rng_below(rng, 5) - 1,
                          .in_order = rng_below(rng, 2) == 0,
                          .stems = rng_below(rng, 3) == 0};
    int len = snprintf(text, sizeof text, "%s", draw_word(rng));
    if (q.how == TEXT_PHRASE) {
        for (uint64_t more = rng_below(rng, 3); more != 0; more--)
            len += snprintf(text + len, sizeof text - (size_t)len, " %s", draw_word(rng));
    } else if (q.how != TEXT_WORD && q.how != TEXT_EXACT && q.how != TEXT_FUZZY) {
        size_t from = rng_below(rng, (uint64_t)len);
        len = 1 + (int)rng_below(rng, (uint64_t)len - from);
        memmove(text, text + from, (size_t)len);
        text[len] = 0;
        for (int i = 0; i < len && q.how == TEXT_WILDCARD; i++) {
            uint64_t what = rng_below(rng, 4);
            if (what < 2) text[i] = "?*"[what];
        }
    }
    q.text = bytes_view(text, (size_t)len);
    compare(w, &q);
}

/* Under ASan this moves every block that may move. */
static void compact(struct text *t)
{
    for (struct lap lap = {.at = 0}; text_compact(t, &lap);)
        continue;
}

static void test_random(void **state)
{
    (void)state;
    for (uint32_t seed = 0; seed < draws_usual_or_full(2, 12); seed++) {
        struct rng rng;
        rng_seed(&rng, seed);
        struct world *w = world_new(1 + seed % SHARDS_MAX);
        for (uint32_t round = 0; round < draws_usual_or_full(5, 12); round++) {
            uint32_t puts = (uint32_t)rng_below(&rng, 300);
            for (uint32_t i = 0; i < puts; i++) {
                put(w, &rng);
                if (rng_below(&rng, 8) == 0) take_back_last(w);
            }
            uint32_t takes = (uint32_t)rng_below(&rng, round % 4 == 3 ? 1000 : 50);
            for (uint32_t i = 0; i < takes && w->count != 0; i++)
                take(w, &w->docs[rng_below(&rng, w->count)]);
            for (uint32_t i = 0; i < w->shards_count && rng_below(&rng, 2) == 0; i++)
                text_work(w->shards[i], (uint32_t)rng_below(&rng, 50));
            for (uint32_t i = 0; i < w->shards_count; i++)
                compact(w->shards[i]);
            for (uint32_t i = 0; i < 12; i++)
                ask(w, &rng);
        }
        world_free(w);
    }
    assert_int_equal(mem_live_bytes(MEM_ENGINE), 0);
}

/* With this many words, expanding a pattern takes several steps. The steps together must count the
 * same as a single call. */
static void test_steps(void **state)
{
    (void)state;
    static const struct text_term questions[] = {
        {.how = TEXT_PREFIX, .text = BYTES_LIT("w1"), .fields = 1},
        {.how = TEXT_SUFFIX, .text = BYTES_LIT("9"), .fields = 1},
        {.how = TEXT_INFIX, .text = BYTES_LIT("00"), .fields = 1},
        {.how = TEXT_WILDCARD, .text = BYTES_LIT("*1?5*"), .fields = 1},
        {.how = TEXT_FUZZY, .text = BYTES_LIT("w777"), .distance = 2, .fields = 1},
        {.how = TEXT_WORD, .text = BYTES_LIT("w777"), .fields = 1},
    };
    struct text_opts opts = {.language = "english", .fields = 1, .weights = {1}};
    struct text *t = text_new(&opts);
    char text[32];
    for (uint32_t i = 0; i < 20000; i++) {
        int len = snprintf(text, sizeof text, "w%u w%u", i, i / 7);
        text_put(t, i, 0, bytes_view(text, (size_t)len));
    }
    for (uint32_t i = 0; i < COUNT_OF(questions); i++) {
        struct buf once, some;
        struct text_steps steps = {.begun = false};
        uint32_t calls = 1;
        buf_init(&once, MEM_TEST);
        buf_init(&some, MEM_TEST);
        text_count(t, &questions[i], &once);
        while (text_count_some(t, &questions[i], &some, &steps))
            calls++;
        assert_true(once.len > 5);
        assert_true(bytes_equal(buf_bytes(&once), buf_bytes(&some)));
        assert_true(questions[i].how == TEXT_WORD ? calls == 1 : calls > 2);
        buf_free(&once);
        buf_free(&some);
    }
    text_free(t);
}

/* A paused query keeps its original view, whatever is removed and cleaned up meanwhile. It must not
 * block other work. */
static void test_pauses(void **state)
{
    (void)state;
    struct text_opts opts = {
        .language = "english", .fields = 1, .weights = {1}, .k1 = 1.2, .b = 0.75};
    struct text *t = text_new(&opts);
    enum { DOCS = 5 * WINDOW_DOCS };
    for (uint32_t i = 0; i < DOCS; i++)
        text_put(t, i, 0, i % 2 == 0 ? BYTES_LIT("even number") : BYTES_LIT("odd number"));
    struct text_term q = {.how = TEXT_WORD, .text = BYTES_LIT("odd"), .fields = 1};
    struct text_scorer scorer = {.docs = DOCS, .words = 2 * DOCS, .weight = 1};
    struct leaf *p = text_leaf(t, &q, BYTES_LIT(""), &scorer);
    uint32_t found = 0, end = DOCS;
    for (uint32_t base = 0; (base = p->ops->next(p, base)) != NO_DOC; base += WINDOW_DOCS) {
        struct doc_window w = {.base = base};
        p->ops->look(p, &w);
        for (uint32_t i = 0; i < WINDOW_WORDS; i++)
            found += (uint32_t)__builtin_popcountll(w.bits[i]);
        /* The query has already read these documents. */
        for (uint32_t i = 0; i < WINDOW_DOCS && base < DOCS; i++)
            text_remove(t, base + i, 0,
                        i % 2 == 0 ? BYTES_LIT("even number") : BYTES_LIT("odd number"));
        text_put(t, end++, 0, BYTES_LIT("odd one out"));
        compact(t);
        while (text_work(t, 1000)) {
        }
    }
    assert_in_range(found, DOCS / 2, DOCS / 2 + 5);
    uint64_t held = text_bytes(t);
    p->ops->free(p);
    text_remove(t, DOCS, 0, BYTES_LIT("odd one out"));
    while (text_work(t, 1000)) {
    }
    assert_true(text_bytes(t) < held);
    text_free(t);
}

/* After documents are added and removed again, their memory must be freed. */
static void test_memory_comes_back(void **state)
{
    (void)state;
    struct world *w = world_new(1);
    struct rng rng;
    rng_seed(&rng, 1);
    uint64_t empty = text_bytes(w->shards[0]);
    for (uint32_t i = 0; i < 10000; i++)
        put(w, &rng);
    uint64_t full = text_bytes(w->shards[0]);
    assert_true(full > empty + 100000);
    for (uint32_t i = 0; i < w->count; i++)
        take(w, &w->docs[i]);
    while (text_work(w->shards[0], 1000)) {
    }
    /* The emptied index may be a little larger than a new one, because it keeps its buffer for
     * indexing one document. */
    assert_in_range(text_bytes(w->shards[0]), empty, empty + 32768);
    uint64_t docs, words;
    text_totals(w->shards[0], &docs, &words);
    assert_int_equal(docs + words, 0);
    world_free(w);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_random),
        cmocka_unit_test(test_steps),
        cmocka_unit_test(test_pauses),
        cmocka_unit_test(test_memory_comes_back),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
