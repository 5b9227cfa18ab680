/* Highlighting and summarizing. A passage begins at a query word, and includes the query words that
 * follow closely. The best passages are then padded with the words around them. Lengths are counted
 * in words, and cuts fall between words, never inside a character. */
#include "engines/search/text/highlight.h"

#include <math.h>
#include <stdlib.h>

#include "engines/search/text/text_priv.h"
#include "engines/search/text/words.h"
#include "shard/base/buf.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/budget.h"

struct highlighter {
    struct text *text;
    struct picks meant; /* The query's terms, sorted by address. */
    struct pattern *patterns;
    uint32_t patterns_count, patterns_cap;
    bool uses_sounds;
};

static int compare_addresses(const void *a, const void *b)
{
    uintptr_t x = (uintptr_t)*(struct term *const *)a, y = (uintptr_t)*(struct term *const *)b;
    return (x > y) - (x < y);
}

struct highlighter *highlighter_new(struct text *t, const struct text_term *terms, uint32_t count)
{
    struct highlighter *h = mem_zalloc(MEM_EXEC, sizeof *h);
    h->text = t;
    h->patterns_cap = count;
    h->patterns = mem_alloc(MEM_EXEC, count * sizeof *h->patterns + 1);
    text__close(t);
    for (uint32_t i = 0; i < count; i++) {
        if (text__is_pattern(terms[i].how)) {
            text__pattern_open(&h->patterns[h->patterns_count++], &terms[i]);
        } else {
            text__pick_words(t, &terms[i], WORDS_OF_QUESTION, &h->meant);
        }
    }
    if (h->meant.count > 1)
        qsort(h->meant.terms, h->meant.count, sizeof(struct term *), compare_addresses);
    for (uint32_t i = 0; i < h->meant.count; i++)
        h->meant.terms[i]->pins++;
    return h;
}

void highlighter_free(struct highlighter *h)
{
    for (uint32_t i = 0; i < h->meant.count; i++)
        h->meant.terms[i]->pins--;
    text__picks_free(&h->meant);
    for (uint32_t i = 0; i < h->patterns_count; i++)
        text__pattern_close(&h->patterns[i]);
    mem_free(MEM_EXEC, h->patterns, h->patterns_cap * sizeof *h->patterns + 1);
    mem_free(MEM_EXEC, h, sizeof *h);
}

void highlighter_use_sounds(struct highlighter *h, bool on)
{
    h->uses_sounds = on;
}

static bool has(const struct picks *p, const struct term *term)
{
    if (p->count == 0) return false;
    return bsearch(&term, p->terms, p->count, sizeof(struct term *), compare_addresses) != NULL;
}

/* Returns the query's term that this word matches, or NULL. */
static const struct term *meant(const struct highlighter *h, struct bytes word)
{
    const struct term *term = text__find_word(h->text, word);
    if (term == NULL || has(&h->meant, term)) return term;
    if (term->stem != NULL && has(&h->meant, term->stem)) return term->stem;
    for (const struct language *l = h->text->language->next; l != NULL && !term->stop;
         l = l->next) {
        const struct term *stem = text__find_stem(h->text, text__stem(h->text, l, word));
        if (stem != NULL && stem->has_places && has(&h->meant, stem)) return stem;
    }
    for (uint32_t i = 0; i < h->patterns_count && !term->stop; i++) {
        if (text__pattern_fits(&h->patterns[i], word)) return term;
    }
    const struct term *sound =
        h->uses_sounds && !term->stop ? text__sound(h->text, word, false) : NULL;
    return sound != NULL && has(&h->meant, sound) ? sound : NULL;
}

void highlighter_each(const struct highlighter *h, struct bytes value,
                      void (*each)(void *ctx, struct bytes word), void *ctx)
{
    struct words words;
    struct word word;
    words_begin(&words, value, WORDS_OF_DOCUMENT);
    while (words_next(&words, &word))
        if (meant(h, word.text) != NULL) each(ctx, word.text);
}

/* ---- Marking the matched words. */

#define FREE_BYTES (4u << 20) /* A result below this size grows without asking the work budget. */

struct result {
    struct buf *text;
    bool is_refused;
};

/* The buffer doubles, and the result is then copied into the reply. */
static bool may_grow_to(size_t bytes)
{
    return bytes <= WORK_STEP_BYTES ||
           (account_takes_work(account_payer(), 3 * bytes) &&
            (bytes < FREE_BYTES || budget_takes_reply(bytes, 2 * bytes)));
}

static void add(struct result *r, struct bytes more)
{
    size_t need = r->text->len + more.len;
    if (!r->is_refused && need > r->text->cap) r->is_refused = !may_grow_to(need);
    if (!r->is_refused) buf_add_bytes(r->text, more);
}

struct marks {
    struct bytes value, open, close;
    uint32_t copied; /* The number of bytes of the value that are copied to the output. */
    uint32_t end;    /* The end offset of the currently open highlight, or 0. */
    struct result *out;
};

static void copy_to(struct marks *m, uint32_t end)
{
    add(m->out, bytes_view(m->value.data + m->copied, end - m->copied));
    m->copied = end;
}

static void close_mark(struct marks *m)
{
    if (m->end == 0) return;
    copy_to(m, m->end);
    add(m->out, m->close);
    m->end = 0;
}

/* Highlights the bytes from `at` to `end`. Overlapping matches, such as CJK bigrams, are merged
 * into one highlight. */
static void mark(struct marks *m, uint32_t at, uint32_t end)
{
    if (m->end == 0 || at >= m->end) {
        close_mark(m);
        copy_to(m, at);
        add(m->out, m->open);
    }
    if (end > m->end) m->end = end;
}

bool highlight(const struct highlighter *h, struct bytes value, struct bytes open,
               struct bytes close, struct buf *out)
{
    struct result result = {.text = out};
    struct marks marks = {.value = value, .open = open, .close = close, .out = &result};
    UNINITIALIZED struct words words;
    struct word word;
    words_begin(&words, value, WORDS_OF_DOCUMENT);
    while (words_next(&words, &word)) {
        if (meant(h, word.text) != NULL) mark(&marks, word.at, word.at + word.len);
    }
    close_mark(&marks);
    copy_to(&marks, (uint32_t)value.len);
    return !result.is_refused;
}

/* ---- Choosing passages. */

struct seen {
    uint32_t at, end;
    const struct term *meant;
};
struct passage {
    uint32_t first, last; /* Word indexes. */
    double worth;
};
struct texture { /* A value, split into words. */
    struct seen *words;
    uint32_t count, cap;
    struct passage *passages;
    uint32_t passages_count, passages_cap;
};

/* Returns the array with room for one more item, or NULL if that is refused. */
static void *try_room(void *items, uint32_t count, uint32_t *cap, size_t size)
{
    if (count < *cap) return items;
    uint32_t new_cap = *cap == 0 ? 32 : *cap * 2;
    if (new_cap * size > WORK_STEP_BYTES && !account_takes_work(account_payer(), new_cap * size))
        return NULL;
    items = mem_resize(MEM_EXEC, items, *cap * size, new_cap * size);
    *cap = new_cap;
    return items;
}

static bool read_words(const struct highlighter *h, struct bytes value, struct texture *x)
{
    UNINITIALIZED struct words words;
    struct word word;
    words_begin(&words, value, WORDS_OF_DOCUMENT);
    while (words_next(&words, &word)) {
        struct seen *all = try_room(x->words, x->count, &x->cap, sizeof *all);
        if (all == NULL) return false;
        x->words = all;
        x->words[x->count++] = (struct seen){word.at, word.at + word.len, meant(h, word.text)};
    }
    return true;
}

/* Returns a query word's weight for ranking a passage. Rare words weigh more, and a word that
 * repeats within the passage weighs almost nothing. */
static double worth(const struct highlighter *h, const struct texture *x, const struct passage *p,
                    uint32_t word)
{
    const struct term *term = x->words[word].meant;
    for (uint32_t i = word - p->first > 64 ? word - 64 : p->first; i < word; i++) {
        if (x->words[i].meant == term) return 0.01;
    }
    return log(2 + (double)h->text->docs / (1 + term->live));
}

static bool find_passages(const struct highlighter *h, struct texture *x, uint32_t words)
{
    struct passage *p = NULL;
    for (uint32_t i = 0; i < x->count; i++) {
        if (x->words[i].meant == NULL) continue;
        if (p == NULL || i - p->last > words / 4 + 1 || i - p->first >= words) {
            struct passage *all =
                try_room(x->passages, x->passages_count, &x->passages_cap, sizeof *all);
            if (all == NULL) return false;
            x->passages = all;
            p = &x->passages[x->passages_count++];
            *p = (struct passage){.first = i};
        }
        p->worth += worth(h, x, p, i);
        p->last = i;
    }
    return true;
}

static int compare_worth(const void *a, const void *b)
{
    const struct passage *x = a, *y = b;
    if (x->worth != y->worth) return x->worth < y->worth ? 1 : -1;
    return (x->first > y->first) - (x->first < y->first);
}

static int compare_first(const void *a, const void *b)
{
    const struct passage *x = a, *y = b;
    return (x->first > y->first) - (x->first < y->first);
}

/* Pads a passage to `words` words, half before and half after it, without overlapping the
 * neighbouring passages. */
static void fill_up(struct passage *p, uint32_t words, uint32_t low, uint32_t high)
{
    uint32_t missing = words - (p->last - p->first + 1), before = missing / 2;
    uint32_t behind = missing - before;
    p->first = p->first - low > before ? p->first - before : low;
    p->last = high - p->last > behind ? p->last + behind : high;
}

static void write_passage(const struct texture *x, const struct passage *p, struct bytes value,
                          const struct summary *how, struct result *out)
{
    struct marks marks = {.value = value, .open = how->open, .close = how->close, .out = out};
    marks.copied = x->words[p->first].at;
    for (uint32_t i = p->first; i <= p->last; i++) {
        if (x->words[i].meant != NULL) mark(&marks, x->words[i].at, x->words[i].end);
    }
    close_mark(&marks);
    if (x->words[p->last].end > marks.copied) copy_to(&marks, x->words[p->last].end);
    add(out, how->separator);
}

bool summarize(const struct highlighter *h, struct bytes value, const struct summary *how,
               struct buf *out)
{
    struct result result = {.text = out};
    struct texture x = {.count = 0};
    uint32_t words = how->words == 0 ? 1 : how->words;
    result.is_refused = !read_words(h, value, &x) || !find_passages(h, &x, words);
    if (result.is_refused) x.passages_count = 0;
    uint32_t count = x.passages_count < how->passages ? x.passages_count : how->passages;
    if (x.passages_count == 0) {
        add(&result, value);
    } else {
        qsort(x.passages, x.passages_count, sizeof *x.passages, compare_worth);
        qsort(x.passages, count, sizeof *x.passages, compare_first);
    }
    for (uint32_t i = 0; i < count; i++) {
        uint32_t low = i == 0 ? 0 : x.passages[i - 1].last + 1;
        uint32_t high = i + 1 < count ? x.passages[i + 1].first - 1 : x.count - 1;
        fill_up(&x.passages[i], words, low, high);
        write_passage(&x, &x.passages[i], value, how, &result);
    }
    mem_free(MEM_EXEC, x.words, x.cap * sizeof *x.words);
    mem_free(MEM_EXEC, x.passages, x.passages_cap * sizeof *x.passages);
    return !result.is_refused;
}
