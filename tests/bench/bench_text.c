/* bench_text: measures the time and memory that a full-text index needs.
 *
 *   bench_text          200,000 generated documents of 60 words; the n-th most common word is
 *                       n times rarer than the first
 *   bench_text FILE     one document a line, for instance
 *                       zcat docs.jsonl.gz | jq -r '.title + " " + .text | gsub("\n"; " ")' */
#include <inttypes.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "engines/search/text/text.h"
#include "engines/search/text/words.h"
#include "shard/base/assert.h"
#include "shard/base/buf.h"
#include "shard/base/clock.h"
#include "shard/base/rng.h"

enum { ROUNDS = 15 };

static void make(struct buf *out)
{
    struct rng rng;
    rng_seed(&rng, 1);
    for (uint32_t doc = 0; doc < 200000; doc++) {
        for (uint32_t i = 0; i < 60; i++) {
            double u = (double)rng_below(&rng, 1u << 30) / (1u << 30);
            buf_addf(out, "w%" PRIx64 "%s ", (uint64_t)exp(u * log(300000)),
                     i % 3 == 0 ? "ing" : "");
        }
        buf_add_byte(out, '\n');
    }
}

static void load(struct buf *out, const char *path)
{
    FILE *f = fopen(path, "r");
    if (f == NULL) {
        perror(path);
        exit(1);
    }
    for (size_t n = 1; n != 0; out->len += n)
        n = fread(buf_room(out, 1 << 20), 1, 1 << 20, f);
    fclose(f);
}

static uint64_t words_of(struct bytes all)
{
    struct words words;
    struct word word;
    uint64_t count = 0, start = clock_thread_cpu_ns();
    words_begin(&words, all, WORDS_OF_DOCUMENT);
    while (words_next(&words, &word))
        count++;
    printf("%-28s %8.1f ns a word, %" PRIu64 " words\n", "cutting",
           (double)(clock_thread_cpu_ns() - start) / (double)count, count);
    return count;
}

static struct text *fill(struct bytes all, uint64_t words)
{
    struct text_opts opts = {
        .language = "english", .fields = 1, .weights = {1}, .k1 = 1.2, .b = 0.75};
    struct text *t = text_new(&opts);
    uint32_t docs = 0;
    uint64_t start = clock_thread_cpu_ns();
    for (const uint8_t *at = all.data, *end = at + all.len; at < end; docs++) {
        const uint8_t *line_end = memchr(at, '\n', (size_t)(end - at));
        if (line_end == NULL) line_end = end;
        text_put(t, docs, 0, bytes_view(at, (size_t)(line_end - at)));
        at = line_end + 1;
    }
    uint64_t some, total;
    text_totals(t, &some, &total);
    double ns = (double)(clock_thread_cpu_ns() - start);
    printf("%-28s %8.1f ns a word, %u documents\n", "putting", ns / (double)words, docs);
    printf("%-28s %8.1f B a word, %.1f MB\n", "memory", (double)text_bytes(t) / (double)words,
           (double)text_bytes(t) / 1e6);
    return t;
}

/* Evaluates the term as a search does: it visits all windows of documents, counts the matches and
 * keeps the ten best scores. */
static uint64_t ask(struct text *t, const struct text_term *q)
{
    static double scores[WINDOW_DOCS];
    struct buf counts;
    buf_init(&counts, MEM_TEST);
    text_count(t, q, &counts);
    struct text_scorer scorer = {.weight = 1};
    text_totals(t, &scorer.docs, &scorer.words);
    struct leaf *p = text_leaf(t, q, buf_bytes(&counts), &scorer);
    for (uint64_t bytes = 0; part_prepare(p, &bytes);)
        continue;
    uint64_t total = 0;
    double least = 0;
    for (uint32_t base = 0; (base = p->ops->next(p, base)) != NO_DOC; base += WINDOW_DOCS) {
        struct doc_window w = {.base = base, .scores = scores};
        memset(scores, 0, sizeof scores);
        p->ops->look(p, &w);
        for (uint32_t i = 0; i < WINDOW_WORDS; i++) {
            total += (uint32_t)__builtin_popcountll(w.bits[i]);
            for (uint64_t left = w.bits[i]; left != 0; left &= left - 1) {
                double score = scores[i * 64 + (uint32_t)__builtin_ctzll(left)];
                if (score > least) least = score;
            }
        }
    }
    p->ops->free(p);
    buf_free(&counts);
    return total;
}

static void measure(struct text *t, const char *name, struct text_term q)
{
    uint64_t best = UINT64_MAX, total = 0;
    q.fields = 1;
    for (uint32_t i = 0; i < ROUNDS; i++) {
        uint64_t start = clock_thread_cpu_ns();
        total = ask(t, &q);
        uint64_t ns = clock_thread_cpu_ns() - start;
        if (ns < best) best = ns;
    }
    printf("%-28s %8.1f us, %" PRIu64 " documents\n", name, (double)best / 1e3, total);
}

int main(int argc, char **argv)
{
    struct buf all;
    buf_init(&all, MEM_TEST);
    bool real = argc > 1;
    if (real) {
        load(&all, argv[1]);
    } else {
        make(&all);
    }
    uint64_t words = words_of(buf_bytes(&all));
    struct text *t = fill(buf_bytes(&all), words);
#define TERM(how_, real_, made, ...)                                                               \
    (struct text_term){.how = (how_), .text = bytes_of(real ? (real_) : (made)), __VA_ARGS__}
    measure(t, "word, common", TERM(TEXT_WORD, "library", "w1", .slop = 0));
    measure(t, "word, exact, common", TERM(TEXT_EXACT, "package", "w1", .slop = 0));
    measure(t, "word, rare", TERM(TEXT_WORD, "zebra", "w30000", .slop = 0));
    measure(t, "prefix", TERM(TEXT_PREFIX, "comp", "w12", .slop = 0));
    measure(t, "infix", TERM(TEXT_INFIX, "press", "12a", .slop = 0));
    measure(t, "fuzzy 1", TERM(TEXT_FUZZY, "compresion", "w12ab", .distance = 1));
    measure(t, "fuzzy 2", TERM(TEXT_FUZZY, "compresion", "w12ab", .distance = 2));
    measure(t, "fuzzy 3", TERM(TEXT_FUZZY, "compresion", "w12ab", .distance = 3));
    measure(t, "phrase of common words",
            TERM(TEXT_PHRASE, "shared library", "w1 w2", .in_order = true));
    uint64_t start = clock_thread_cpu_ns();
    text_free(t);
    printf("%-28s %8.1f us\n", "freeing it all", (double)(clock_thread_cpu_ns() - start) / 1e3);
    buf_free(&all);
    return 0;
}
