/* Adds and removes documents. A document's words are collected while its fields are added, and its
 * postings are written once it is complete: at the next document or the next query. Removals are
 * only counted. When a fifth of a list's postings belong to deleted documents, text_work() rewrites
 * it in slices. */
#include "engines/search/text/text.h"

#include "engines/search/text/text_priv.h"
#include "engines/search/text/words.h"
#include "shard/base/assert.h"
#include "shard/base/buf.h"
#include "shard/base/clock.h"
#include "shard/base/codec.h"
#include "shard/base/hash.h"
#include "shard/base/memory/allowance.h"

enum { BATCH_WORDS = 32, FREED_TERMS = 64, PINNED_PASSED = 64 };
/* Working arrays with room for more are freed after use, so that a long document leaves nothing behind. */
#define KEPT_ITEMS 2048u

/* As in RediSearch, shorter words are not stemmed: `its` is not a form of `it`. */
#define STEMMED_BYTES_MIN 4u

/* Converts a field weight to a term frequency. As in RediSearch, a stem weighs a fifth of its word,
 * and both are integers of at least 1. */
static uint32_t frequency(double weight)
{
    if (!(weight >= 1)) return 1;
    return weight > 1e6 ? 1000000 : (uint32_t)weight;
}

struct text *text_new(const struct text_opts *opts)
{
    assert(opts->fields != 0);
    assert(opts->fields <= TEXT_FIELDS_MAX);
    struct text *t = mem_zalloc(MEM_ENGINE, sizeof *t);
    t->bytes = sizeof *t;
    (void)text__language(t, bytes_of(opts->language));
    t->stem_room = mem_alloc(MEM_ENGINE, WORD_BYTES_MAX);
    t->stemmed_bytes_min =
        opts->stemmed_bytes_min > 0 ? opts->stemmed_bytes_min : STEMMED_BYTES_MIN;
    t->phonetic = opts->phonetic;
    t->open.doc = NO_DOC;
    t->fields = opts->fields;
    for (uint32_t i = 0; i < opts->fields; i++) {
        t->word_tf[i] = frequency(opts->weights[i]);
        t->stem_tf[i] = frequency(opts->weights[i] / 5);
    }
    t->no_stem = opts->no_stem;
    t->no_offsets = opts->no_offsets;
    t->k1 = opts->k1;
    t->b = opts->b;
    if (opts->stop_words == NULL) {
        for (const char *const *stop = words_usual_stops; *stop != NULL; stop++)
            text__add_stop(t, bytes_of(*stop));
    }
    for (uint32_t i = 0; i < opts->stop_words_count; i++) {
        uint8_t folded[WORD_BYTES_MAX];
        uint32_t len = word_fold(opts->stop_words[i], folded);
        if (len != 0) text__add_stop(t, bytes_view(folded, len));
    }
    text__sign(t);
    return t;
}

static void free_open(struct text *t)
{
    struct open_doc *o = &t->open;
    mem_free(MEM_ENGINE, o->entries, o->entries_cap * sizeof *o->entries);
    mem_free(MEM_ENGINE, o->places, o->places_cap * sizeof *o->places);
    t->bytes -= o->entries_cap * sizeof *o->entries + o->places_cap * sizeof *o->places;
    *o = (struct open_doc){.doc = NO_DOC};
}

static void free_dirty(struct text *t)
{
    mem_free(MEM_ENGINE, t->dirty, t->dirty_cap * sizeof(struct term *));
    t->bytes -= t->dirty_cap * sizeof(struct term *);
    t->dirty = NULL;
    t->dirty_cap = 0;
}

void text_free(struct text *t)
{
    while (text_free_some(t)) {
    }
}

bool text_free_some(struct text *t)
{
    if (text__free_terms(t, FREED_TERMS)) return true;
    postings_free(&t->fresh, &t->bytes);
    docmap_free(&t->lengths, &lengths_kind);
    docmap_free(&t->most, &most_kind);
    free_open(t);
    free_dirty(t);
    text__free_recent(t);
    text__free_languages(t);
    mem_free(MEM_ENGINE, t->stem_room, WORD_BYTES_MAX);
    mem_free(MEM_ENGINE, t, sizeof *t);
    return false;
}

void text_use_synonyms(struct text *t, const struct synonyms *synonyms)
{
    t->synonyms = synonyms;
}

uint64_t text_bytes(const struct text *t)
{
    return t->bytes + t->lengths.bytes + t->most.bytes + lexicon_bytes(&t->lexicon) +
           table_bytes(&t->words) + table_bytes(&t->stems);
}

struct text_figures text_figures(const struct text *t)
{
    struct text_figures f = t->figures;
    f.terms = t->terms;
    f.records = t->records + t->open.entries_count;
    f.dictionary_bytes = text_bytes(t) - t->bytes;
    for (uint32_t i = 0; i < t->open.entries_count; i++) {
        f.terms += t->open.entries[i].term->live == 0;
        f.blocks += t->open.entries[i].term->live % BLOCK_DOCS == 0;
    }
    return f;
}

void text_totals(const struct text *t, uint64_t *docs_out, uint64_t *words_out)
{
    *docs_out = t->docs;
    *words_out = t->words_total;
}

/* Grows one of the index's arrays, if needed, to hold one more item. */
static void *more(struct text *t, void *items, uint32_t count, uint32_t *cap, size_t size)
{
    if (likely(count < *cap)) return items;
    uint32_t new_cap = *cap == 0 ? 64 : *cap * 2;
    items = mem_resize(MEM_ENGINE, items, *cap * size, new_cap * size);
    t->bytes += (new_cap - *cap) * size;
    *cap = new_cap;
    return items;
}

/* ---- Adding a document. */

static struct entry *entry_of(struct text *t, struct term *term)
{
    struct open_doc *o = &t->open;
    if (term->entry != 0) return &o->entries[term->entry - 1];
    o->entries = more(t, o->entries, o->entries_count, &o->entries_cap, sizeof *o->entries);
    struct entry *e = &o->entries[o->entries_count++];
    *e = (struct entry){.term = term};
    term->entry = o->entries_count;
    return e;
}

static void add_place(struct text *t, struct entry *e, uint32_t field, uint32_t at)
{
    struct open_doc *o = &t->open;
    o->places = more(t, o->places, o->places_count, &o->places_cap, sizeof *o->places);
    o->places[o->places_count++] = (struct place){.at = at, .field = (uint8_t)field};
    if (e->first == 0) {
        e->first = o->places_count;
    } else {
        o->places[e->last - 1].next = o->places_count;
    }
    e->last = o->places_count;
}

/* Words are looked up a few at a time, so that their cache misses overlap. */
struct batch {
    uint32_t count;
    uint32_t at[BATCH_WORDS + 1]; /* The offset of each word in `text`. */
    uint64_t hashes[BATCH_WORDS];
    struct term *terms[BATCH_WORDS];
    uint8_t text[BATCH_WORDS * WORD_BYTES_MAX];
};

static bool batch_fill(struct batch *b, struct words *words)
{
    struct word word;
    b->count = b->at[0] = 0;
    while (b->count < BATCH_WORDS && words_next(words, &word)) {
        uint32_t at = b->at[b->count];
        memcpy(b->text + at, word.text.data, word.text.len);
        b->at[++b->count] = at + (uint32_t)word.text.len;
    }
    /* Hash in a separate loop. Reading a word right after it was written with stores of other sizes
     * would stall on those stores. */
    for (uint32_t i = 0; i < b->count; i++)
        b->hashes[i] = hash_bytes(bytes_view(b->text + b->at[i], b->at[i + 1] - b->at[i]));
    return b->count != 0;
}

static void batch_find(struct text *t, struct batch *b)
{
    for (uint32_t i = 0; i < b->count; i++)
        table_prefetch_bucket(&t->words, b->hashes[i]);
    for (uint32_t i = 0; i < b->count; i++)
        (void)table_prefetch_item(&t->words, b->hashes[i]);
    for (uint32_t i = 0; i < b->count; i++) {
        struct bytes word = bytes_view(b->text + b->at[i], b->at[i + 1] - b->at[i]);
        b->terms[i] = text__word(t, word, b->hashes[i]);
    }
    /* Prefetch in a separate loop: TLB misses overlap only in a tight loop without branches. */
    for (uint32_t i = 0; i < b->count; i++) {
        const struct term *stem = b->terms[i]->stem != NULL ? b->terms[i]->stem : b->terms[i];
        __builtin_prefetch(stem, 1);
        __builtin_prefetch(&stem->entry, 1);
    }
}

/* `stem` is NULL if the word has none. */
static void put_stem(struct text *t, struct term *stem, uint32_t field)
{
    if (stem == NULL) return;
    struct entry *e = entry_of(t, stem);
    e->tf += t->stem_tf[field];
    e->fields |= field_bit(field);
}

/* Indexes the stem of a word in a document of another language. Such a stem has no list of its
 * words, so it stores their positions itself. */
static void put_foreign_stem(struct text *t, const struct term *word, uint32_t field, uint32_t at)
{
    struct term *stem = text__foreign_stem(t, word, true);
    put_stem(t, stem, field);
    if (stem == NULL || t->no_offsets) return;
    stem->has_places = true;
    add_place(t, entry_of(t, stem), field, at);
}

static void put_word(struct text *t, struct term *term, uint32_t field, uint32_t at)
{
    field_bits bit = field_bit(field);
    struct entry *e = entry_of(t, term);
    e->tf += t->word_tf[field];
    e->fields |= bit;
    t->open.words += t->word_tf[field];
    if (!t->no_offsets) add_place(t, e, field, at);
    t->figures.places += !t->no_offsets;
    if (unlikely(t->foreign != NULL) && (t->no_stem & bit) == 0)
        put_foreign_stem(t, term, field, at);
    else if ((t->no_stem & bit) == 0)
        put_stem(t, text__stem_of(t, term), field);
    if (unlikely((t->phonetic & bit) != 0))
        put_stem(t, text__sound(t, term_text(term), true), field);
}

void text_put(struct text *t, uint32_t doc, uint32_t field, struct bytes value)
{
    (void)text_put_at(t, doc, field, value, 0);
}

uint32_t text_put_at(struct text *t, uint32_t doc, uint32_t field, struct bytes value, uint32_t at)
{
    assert(field < t->fields);
    if (t->open.doc != doc) {
        text__close(t);
        t->open.doc = doc;
    }
    UNINITIALIZED struct words words;
    UNINITIALIZED struct batch batch;
    words_begin(&words, value, WORDS_OF_DOCUMENT);
    while (!allowance_is_spent() && batch_fill(&batch, &words)) {
        batch_find(t, &batch);
        for (uint32_t i = 0; i < batch.count; i++) {
            if (!batch.terms[i]->stop) put_word(t, batch.terms[i], field, at++);
        }
    }
    return at;
}

/* Encodes a term's positions. Each is stored as twice its distance from the previous one. The low
 * bit is set where a new field begins, and the field's number then follows. */
static struct bytes places_of(const struct open_doc *o, const struct entry *e, struct buf *out)
{
    uint32_t field = 0, at = 0;
    out->len = 0;
    for (uint32_t i = e->first; i != 0; i = o->places[i - 1].next) {
        const struct place *p = &o->places[i - 1];
        uint8_t *to = buf_room(out, VARINT_BYTES_MAX + 1), *end;
        if (p->field != field) {
            end = varint_put(to, (uint64_t)p->at << 1 | 1);
            *end++ = p->field;
        } else {
            end = varint_put(to, (uint64_t)(p->at - at) << 1);
        }
        out->len += (size_t)(end - to);
        field = p->field;
        at = p->at;
    }
    return buf_bytes(out);
}

static void add_posting(struct text *t, struct postings *in, const struct posting *new)
{
    postings_add(in, new, &t->bytes);
    if (in->docs % BLOCK_DOCS == 0) text__rate_block(t, in);
}

/* Clamps a count to 31 bits, the range that scoring works with. */
static uint32_t countable(uint64_t n)
{
    return n < INT32_MAX ? (uint32_t)n : INT32_MAX;
}

void text__enter(struct text *t, uint32_t doc, uint64_t length, uint32_t most)
{
    uint32_t words = countable(length);
    struct chunk *c = docmap_put(&t->lengths, &lengths_kind, doc, &words);
    uint32_t i = doc % WINDOW_DOCS;
    assert((c->live[i / 64] >> i % 64 & 1) == 0); /* Each document is entered only once. */
    c->live[i / 64] |= UINT64_C(1) << i % 64;
    docmap_put(&t->most, &most_kind, doc, &most);
    t->docs++;
    t->words_total += words;
    t->end = doc + 1;
}

void text__close(struct text *t)
{
    struct open_doc *o = &t->open;
    if (o->doc == NO_DOC) return;
    uint64_t most = 0;
    for (uint32_t k = 0; k < o->entries_count; k++) {
        const struct entry *e = &o->entries[k];
        __builtin_prefetch((void *)((uintptr_t)e->term->in.tail + e->term->in.tail_len), 1);
        most = e->tf > most ? e->tf : most;
    }
    text__enter(t, o->doc, o->words, most < UINT16_MAX ? (uint32_t)most : UINT16_MAX);
    struct buf places;
    buf_init(&places, MEM_ENGINE);
    for (uint32_t k = 0; k < o->entries_count; k++) {
        const struct entry *e = &o->entries[k];
        struct posting new = {.doc = o->doc, .tf = countable(e->tf), .fields = e->fields};
        if (e->first != 0) new.places = places_of(o, e, &places);
        t->figures.place_bytes_written += new.places.len;
        add_posting(t, &e->term->in, &new);
        if (unlikely(t->recent != NULL) && e->term->live == 0 && !e->term->is_stem)
            text__note_new_word(t->recent, term_text(e->term));
        t->figures.blocks += e->term->live % BLOCK_DOCS == 0;
        t->terms += e->term->live++ == 0;
        t->records++;
        e->term->entry = 0;
        if (unlikely(t->expansions != NULL) && !e->term->is_stem)
            text__report_expansions(t, e->term, &new);
    }
    t->figures.places_written += o->places_count;
    buf_free(&places);
    o->doc = NO_DOC;
    o->words = o->entries_count = o->places_count = 0;
    if (unlikely(o->entries_cap > KEPT_ITEMS || o->places_cap > KEPT_ITEMS)) free_open(t);
}

/* ---- Removing a document. */

void text__mark_dirty(struct text *t, struct term *term)
{
    if (term->dirty) return;
    t->dirty = more(t, t->dirty, t->dirty_count, &t->dirty_cap, sizeof(struct term *));
    t->dirty[t->dirty_count++] = term;
    term->dirty = true;
}

/* True if the term has no posting for the document yet. That can happen while an index is being
 * loaded. */
static bool lacks(const struct text *t, const struct term *term, uint32_t doc)
{
    return unlikely(t->is_loaded) &&
           (term == NULL || (term->removed != doc && (term->live == 0 || term->in.last < doc)));
}

static void uncount(struct text *t, struct term *term, uint32_t doc)
{
    if (term->removed == doc || lacks(t, term, doc)) return;
    term->removed = doc;
    assert(term->live != 0);
    t->terms -= --term->live == 0;
    t->figures.blocks -= term->live % BLOCK_DOCS == 0;
    t->records--;
    t->removed_postings++;
    uint32_t dead = term->in.docs - term->live;
    if (term->live == 0 || (dead > term->in.docs / 5 && dead >= 8)) text__mark_dirty(t, term);
}

void text_remove(struct text *t, uint32_t doc, uint32_t field, struct bytes was)
{
    text__close(t);
    struct chunk *c = text__chunk(t, doc);
    uint32_t i = doc % WINDOW_DOCS;
    if (text__live(t, doc)) {
        c->live[i / 64] &= ~(UINT64_C(1) << i % 64);
        t->docs--;
        t->words_total -= length_in(&c->words, doc);
        docmap_remove(&t->lengths, &lengths_kind, doc);
        docmap_remove(&t->most, &most_kind, doc);
    }
    bool stems = (t->no_stem >> field & 1) == 0;
    UNINITIALIZED struct words words;
    struct word word;
    words_begin(&words, was, WORDS_OF_DOCUMENT);
    while (words_next(&words, &word)) {
        struct term *term = text__find_word(t, word.text);
        assert(term != NULL || t->is_loaded);
        if (term == NULL || term->stop) continue;
        t->figures.places -= !t->no_offsets && !lacks(t, term, doc);
        uncount(t, term, doc);
        struct term *stem = !stems               ? NULL
                            : t->foreign != NULL ? text__foreign_stem(t, term, false)
                                                 : term->stem;
        if (stem != NULL) uncount(t, stem, doc);
        struct term *sound =
            (t->phonetic >> field & 1) != 0 ? text__sound(t, word.text, false) : NULL;
        if (sound != NULL) uncount(t, sound, doc);
    }
}

/* Moves the live postings of one more block to t->fresh. Returns true if that was the last. */
static bool clean_block(struct text *t)
{
    const struct postings *in = &t->cleaned->in;
    uint32_t block = t->cleaned_blocks++;
    UNINITIALIZED struct posting all[BLOCK_DOCS];
    uint32_t count = postings_read_whole(in, block, all);
    for (uint32_t i = 0; i < count; i++)
        if (text__live(t, all[i].doc)) add_posting(t, &t->fresh, &all[i]);
    return t->cleaned_blocks == postings_blocks(in);
}

/* Returns a term with many deleted documents that no query is reading, if there is one among the
 * last few in the list. */
static struct term *take_dirty(struct text *t)
{
    for (uint32_t i = 0; i < t->dirty_count && i < PINNED_PASSED; i++) {
        struct term **last = &t->dirty[t->dirty_count - 1], **at = last - i, *term = *at;
        if (term->pins != 0) continue;
        *at = *last;
        t->dirty_count--;
        return term;
    }
    return NULL;
}

/* Does one step of the work. Returns false if nothing can be done now. */
static bool clean_step(struct text *t)
{
    if (t->cleaned == NULL) {
        t->cleaned = take_dirty(t);
        t->cleaned_blocks = 0;
        if (t->cleaned == NULL) return false;
    }
    struct term *term = t->cleaned;
    /* Put off the final step while a query reads the term, since that step frees the old blocks.
     * The last block is copied only then, because it can still grow. */
    if (term->pins != 0 && (term->live == 0 || t->cleaned_blocks + 1 >= postings_blocks(&term->in)))
        return false;
    if (term->live != 0 && !clean_block(t)) return true;
    /* A forged file can have postings for documents that never had the word, which would leave
     * `live` too high. */
    if (unlikely(term->live > t->fresh.docs)) term->live = t->fresh.docs;
    t->cleaned = NULL;
    term->dirty = false;
    if (term->live == 0) {
        postings_free(&t->fresh, &t->bytes);
        postings_free(&term->in, &t->bytes);
        text__forget(t, term);
        return true;
    }
    postings_free(&term->in, &t->bytes);
    term->in = t->fresh;
    t->fresh = (struct postings){.blocks = NULL};
    return true;
}

void text_take_back(struct text *t)
{
    struct open_doc *o = &t->open;
    uint32_t dirty_before = t->dirty_count;
    for (uint32_t k = 0; k < o->entries_count; k++) {
        struct term *term = o->entries[k].term;
        term->entry = 0;
        if (term->live == 0) text__mark_dirty(t, term);
    }
    assert(t->foreign == NULL); /* Otherwise some of the places would be those of stems. */
    t->figures.places -= o->places_count;
    free_open(t);
    while (t->dirty_count > dirty_before && clean_step(t))
        continue;
}

/* Stops after `steps` or `budget_us`. Returns true if there is more to do. */
static bool clean(struct text *t, uint64_t steps, uint32_t budget_us)
{
    text__close(t);
    t->removed_postings = 0;
    if (t->dirty_count == 0 && t->cleaned == NULL) return false;
    uint64_t began = clock_mono_ns(&clock_real), now = began, bytes = t->bytes;
    /* Lists that queries are still reading are cleaned after the next change of the index. */
    bool more;
    while ((more = clean_step(t)) &&
           (now = clock_mono_ns(&clock_real)) - began < (uint64_t)budget_us * 1000 && --steps > 0)
        continue;
    t->figures.cleanings += now != began;
    t->figures.cleaning_ns += now - began;
    if (now != began) t->figures.last_cleaning_ns = now - began;
    t->figures.cleaned_bytes += (int64_t)bytes - (int64_t)t->bytes;
    if (t->dirty_count == 0 && t->dirty_cap > KEPT_ITEMS) free_dirty(t);
    return more && (t->dirty_count != 0 || t->cleaned != NULL);
}

bool text_work(struct text *t, uint32_t budget_us)
{
    return clean(t, UINT64_MAX, budget_us);
}

/* On average a posting needs at most one step. The second works off what queries have held up. */
void text_clean_removed(struct text *t)
{
    if (t->removed_postings > 0) (void)clean(t, 2 * t->removed_postings, UINT32_MAX);
}
