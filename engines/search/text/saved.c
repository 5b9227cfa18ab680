/* Saves and loads the terms of a text index (saved.h).
 *
 * Indexing a document appends to a different posting list for each of its words, with a cache miss
 * each. Loading goes term by term, and so writes each list sequentially. It builds the lists
 * through postings.c, so no saved byte is trusted as part of a structure. */
#include "engines/search/text/saved.h"

#include <utf8proc.h>

#include "engines/search/text/text_priv.h"
#include "shard/base/assert.h"
#include "shard/base/codec.h"
#include "shard/base/crc.h"
#include "shard/base/hash.h"
#include "shard/base/xxh3.h"

/* Raise this whenever indexing a document yields different words, phonetic codes, frequencies or
 * positions. */
#define ANALYSIS_VERSION 2u

#define NAMES_AT_ONCE 128u
#define SAVED_BYTES 16000u /* A step of saving ends after writing this many bytes. */
#define SAVED_BLOCKS 192u  /* A step of saving also ends after reading this many blocks. */
#define POSTING_BYTES_MAX (5 * VARINT_BYTES_MAX)

static void hash_stop_word(void *sum, void *item)
{
    const struct term *term = item;
    if (term->stop) *(uint64_t *)sum += xxh3(term_text(term));
}

void text__sign(struct text *t)
{
    uint64_t stop_words = 0, cursor = 0;
    do
        cursor = table_scan(&t->words, cursor, hash_stop_word, &stop_words);
    while (cursor != 0);
    const uint64_t facts[] = {ANALYSIS_VERSION, stop_words, t->stemmed_bytes_min, t->no_offsets};
    struct buf all = {.tag = MEM_ENGINE};
    buf_add(&all, facts, sizeof facts);
    buf_add(&all, &t->no_stem, sizeof t->no_stem);
    buf_add(&all, &t->phonetic, sizeof t->phonetic);
    buf_add(&all, t->word_tf, t->fields * sizeof *t->word_tf);
    buf_add(&all, t->stem_tf, t->fields * sizeof *t->stem_tf);
    buf_addf(&all, "%s %s", t->language->name != NULL ? t->language->name : "",
             utf8proc_unicode_version());
    t->signature = xxh3(buf_bytes(&all));
    buf_free(&all);
}

uint64_t text_signature(const struct text *t)
{
    return t->signature;
}

/* Returns a checksum of the word's stem, which is saved with the word. The stemming library has no
 * version number, so this is how a changed stemmer is detected. */
static uint32_t check_of_stem(const struct term *word)
{
    return word->stem != NULL ? crc32c(0, word->stem->text, word->stem->len) : 0;
}

/* ---- Saving */

void text_saving_begin(struct text *t, struct text_saving *s)
{
    text__close(t);
    *s = (struct text_saving){.end = t->end, .names.tag = MEM_ENGINE};
}

void text_saving_free(struct text_saving *s)
{
    buf_free(&s->names);
}

bool text_length_of(const struct text *t, uint32_t doc, struct text_length *out)
{
    if (t->foreign != NULL || !text__live(t, doc)) return false;
    *out = (struct text_length){*length_of(&t->lengths, doc), (uint16_t)*length_of(&t->most, doc)};
    return true;
}

static void note_name(struct buf *names, struct bytes name)
{
    assert(name.len <= UINT8_MAX);
    buf_add_byte(names, (uint8_t)name.len);
    buf_add_bytes(names, name);
}

static void note_stem(void *names, void *stem)
{
    note_name(names, term_text(stem));
}

static struct bytes name_at(const struct buf *names, size_t at)
{
    return bytes_view(names->data + at + 1, names->data[at]);
}

/* Refills s->names with the words that follow its last word. */
static void list_words(const struct text *t, struct text_saving *s)
{
    uint8_t from[UINT8_MAX + 1] = {0};
    size_t len = 0;
    for (size_t at = 0; at < s->names.len; at += 1u + s->names.data[at]) {
        if (at + 1u + s->names.data[at] < s->names.len) continue;
        memcpy(from, name_at(&s->names, at).data, s->names.data[at]);
        len = 1u + s->names.data[at]; /* Appending a zero byte gives the next possible word. */
    }
    struct lexicon_cursor cursor;
    struct bytes word;
    lexicon_seek(&t->lexicon, bytes_view(from, len), &cursor);
    s->names.len = 0;
    for (uint32_t i = 0; i < NAMES_AT_ONCE; i++) {
        const struct term *term = lexicon_next(&cursor, &word);
        if (term == NULL) break;
        __builtin_prefetch(term);
        table_prefetch_bucket(&t->words, hash_bytes(word));
        note_name(&s->names, word);
    }
    if (s->names.len == 0) s->stage = SAVING_STEMS;
}

/* Refills s->names with stems. A hash table scan can return a stem twice; the loader then skips the
 * postings that it already has. */
static void list_stems(const struct text *t, struct text_saving *s)
{
    s->names.len = 0;
    s->are_stems = true;
    s->stem_cursor = table_scan(&t->stems, s->stem_cursor, note_stem, &s->names);
    if (s->stem_cursor == 0) s->stage = SAVING_ENDS;
}

static void write_posting(const struct text *t, const struct posting *p, uint32_t gap,
                          struct buf *out)
{
    bool has_tf = p->tf != 1, has_fields = p->fields != 1;
    uint8_t *start = buf_room(out, POSTING_BYTES_MAX + p->places.len);
    uint8_t *to = varint_put(start, (uint64_t)gap << 2 | (uint64_t)has_tf << 1 | has_fields);
    if (has_tf) to = varint_put(to, p->tf);
    if (has_fields) to = varint_put(to, (uint64_t)p->fields);
    if (has_fields && t->fields > 64) to = varint_put(to, (uint64_t)(p->fields >> 64));
    to = varint_put(to, p->places.len);
    memcpy(to, p->places.data, p->places.len);
    out->len += (size_t)(to - start) + p->places.len;
}

/* Appends the term's postings from s->next_doc on. Returns false if the step's budget ends
 * first. */
static bool write_term(const struct text *t, struct text_saving *s, const struct term *term,
                       uint32_t *blocks, struct buf *out)
{
    const struct postings *in = &term->in;
    uint32_t block = postings_seek(in, 0, s->next_doc), behind = 0;
    uint32_t check = term->is_stem ? 0 : check_of_stem(term);
    size_t before = out->len;
    buf_add_byte(out, term->is_stem);
    note_name(out, term_text(term));
    if (!term->is_stem) buf_add(out, &check, sizeof check);
    for (; block < postings_blocks(in) && *blocks < SAVED_BLOCKS && out->len < SAVED_BYTES;
         block++, ++*blocks) {
        UNINITIALIZED struct posting all[BLOCK_DOCS];
        uint32_t count = postings_read_whole(in, block, all);
        for (const struct posting *p = all; p < all + count && p->doc < s->end; p++) {
            if (p->doc < s->next_doc || (term->live < in->docs && !text__live(t, p->doc))) continue;
            write_posting(t, p, p->doc + 1 - behind, out);
            behind = p->doc + 1;
        }
        s->next_doc = all[count - 1].doc + 1;
    }
    if (behind == 0)
        out->len = before;
    else
        buf_add_byte(out, 0);
    return block == postings_blocks(in) || s->next_doc >= s->end;
}

bool text_save(struct text *t, struct text_saving *s, struct buf *out)
{
    text__close(t);
    for (uint32_t blocks = 0; blocks < SAVED_BLOCKS;) {
        if (s->at == s->names.len) {
            if (s->stage == SAVING_ENDS) return false;
            (s->stage == SAVING_WORDS ? list_words : list_stems)(t, s);
            s->at = 0;
            blocks++;
            continue;
        }
        struct bytes name = name_at(&s->names, s->at);
        const struct term *term = (s->are_stems ? text__find_stem : text__find_word)(t, name);
        if (term != NULL && !write_term(t, s, term, &blocks, out)) break;
        s->at += 1 + name.len;
        s->next_doc = 0;
    }
    return true;
}

/* ---- Loading */

void text_begin_loading(struct text *t)
{
    t->is_loaded = true;
}

/* Maps 64 saved document numbers to new ones, with a bitmap and a rank. Every posting needs a
 * lookup, and a plain array would not fit the cache. */
struct __attribute__((packed)) ranked {
    uint64_t kept;
    /* The new number of the first kept document. The other kept ones follow consecutively. */
    uint32_t first;
};

void renumbering_free(struct renumbering *r)
{
    for (uint32_t i = 0; i < r->count; i++)
        mem_free(MEM_ENGINE, r->windows[i], WINDOW_WORDS * sizeof **r->windows);
    mem_free(MEM_ENGINE, r->windows, r->count * sizeof(struct ranked *));
    *r = (struct renumbering){.count = 0};
}

void text_renumber(struct text *t, struct renumbering *r, uint32_t saved, uint32_t doc)
{
    uint32_t i = saved / WINDOW_DOCS;
    if (i >= r->count) {
        uint32_t count = i + 1 + i / 4;
        r->windows = mem_resize(MEM_ENGINE, r->windows, r->count * sizeof(struct ranked *),
                                count * sizeof(struct ranked *));
        memset(r->windows + r->count, 0, (count - r->count) * sizeof(struct ranked *));
        r->count = count;
    }
    if (r->windows[i] == NULL)
        r->windows[i] = mem_zalloc(MEM_ENGINE, WINDOW_WORDS * sizeof **r->windows);
    struct ranked *word = &r->windows[i][saved % WINDOW_DOCS / 64];
    if (word->kept == 0) word->first = doc;
    assert(doc == word->first + (uint32_t)__builtin_popcountll(word->kept));
    word->kept |= UINT64_C(1) << saved % 64;
    t->renumbered++;
}

/* Returns NO_DOC for a document that was not kept. */
HOT_INLINE uint32_t number_of(const struct renumbering *r, uint32_t saved)
{
    uint32_t i = saved / WINDOW_DOCS;
    if (i >= r->count || r->windows[i] == NULL) return NO_DOC;
    const struct ranked *word = &r->windows[i][saved % WINDOW_DOCS / 64];
    uint64_t up_to = word->kept << (63 - saved % 64);
    return up_to >> 63 != 0 ? word->first + (uint32_t)__builtin_popcountll(up_to) - 1 : NO_DOC;
}

void text_adopt(struct text *t, uint32_t doc, struct text_length length)
{
    text__enter(t, doc, length.words, length.most);
}

struct loading {
    struct text *text;
    const uint8_t *at, *end; /* `at` becomes NULL where the bytes are damaged. */
    struct bytes name;
    bool is_stem;
    uint32_t check;
    struct term *term; /* Created when the first posting is kept. */
    field_bits fields; /* The union of the kept postings' fields. */
    uint32_t count;
    struct posting batch[BLOCK_DOCS];
};

HOT_INLINE uint64_t take(struct loading *l)
{
    uint64_t v = 0;
    if (likely(l->at != NULL && l->at < l->end && *l->at < 0x80)) return *l->at++;
    if (l->at != NULL) l->at = varint_get(l->at, l->end, &v);
    return v;
}

static field_bits take_fields(struct loading *l)
{
    field_bits low = take(l);
    return likely(l->text->fields <= 64) ? low : low | (field_bits)take(l) << 64;
}

/* Reads what follows a posting's head. Returns false if it is damaged. */
HOT_INLINE bool take_posting(struct loading *l, uint64_t head, struct posting *p)
{
    uint64_t tf = (head & 2) != 0 ? take(l) : 1;
    p->fields = (head & 1) != 0 ? take_fields(l) : 1;
    uint64_t len = take(l);
    if (l->at == NULL || len > (size_t)(l->end - l->at)) return false;
    p->tf = (uint32_t)tf;
    p->places = bytes_view(l->at, len);
    l->at += len;
    return tf - 1 < INT32_MAX && p->fields != 0;
}

/* Validates and counts a posting's positions. Returns false if they are malformed, so that phrase.c
 * could not read them. */
HOT_INLINE bool count_places(struct text *t, struct bytes places)
{
    const uint8_t *at = places.data, *end = at + places.len;
    uint32_t count = 0;
    for (; at < end; count++) {
        uint64_t v = *at;
        if (likely(v < 0x80))
            at++;
        else if ((at = varint_get(at, end, &v)) == NULL)
            return false;
        if ((v & 1) != 0 && (at == end || *at++ >= t->fields)) return false;
    }
    t->figures.places += count;
    t->figures.places_written += count;
    t->figures.place_bytes_written += places.len;
    return true;
}

static void add_batch(struct loading *l)
{
    struct text *t = l->text;
    if (l->count == 0) return;
    postings_add_many(&l->term->in, l->batch, l->count, &t->bytes);
    if (l->term->in.docs % BLOCK_DOCS == 0) text__rate_block(t, &l->term->in);
    t->terms += l->term->live == 0;
    t->records += l->count;
    t->figures.blocks -= (l->term->live + BLOCK_DOCS - 1) / BLOCK_DOCS;
    l->term->live += l->count;
    t->figures.blocks += (l->term->live + BLOCK_DOCS - 1) / BLOCK_DOCS;
    l->count = 0;
}

/* Appends the posting to the batch. Returns false if it is damaged. */
HOT_INLINE bool keep_posting(struct loading *l)
{
    const struct posting *p = &l->batch[l->count];
    if (unlikely(l->term == NULL)) {
        l->term = l->is_stem ? text__stem_named(l->text, l->name, true)
                             : text__word(l->text, l->name, hash_bytes(l->name));
        if (l->term->stop) return false;
    }
    const struct postings *in = &l->term->in;
    if (unlikely(in->docs > 0 && p->doc <= in->last)) return true;
    if (!count_places(l->text, p->places)) return false;
    l->fields |= p->fields;
    if ((in->docs + ++l->count) % BLOCK_DOCS == 0) add_batch(l);
    return true;
}

static bool take_name(struct loading *l)
{
    if (l->end - l->at < 2 || l->at[0] > 1) return false;
    l->is_stem = l->at[0] == 1;
    l->name = bytes_view(l->at + 2, l->at[1]);
    size_t bytes = 2 + l->name.len + (l->is_stem ? 0 : sizeof l->check);
    if (bytes > (size_t)(l->end - l->at) || l->name.len == 0) return false;
    l->at += bytes;
    if (!l->is_stem) l->check = load32(l->at - sizeof l->check);
    return l->is_stem || l->name.len <= WORD_BYTES_MAX;
}

enum rc text_load_term(struct text *t, const struct renumbering *r, struct bytes *terms)
{
    UNINITIALIZED struct loading l;
    memset(&l, 0, offsetof(struct loading, batch));
    l.text = t;
    l.at = terms->data;
    l.end = l.at + terms->len;
    if (!take_name(&l)) return RC_CORRUPT;
    bool are_all_live = t->docs == t->renumbered;
    for (uint64_t head, behind = 0; (head = take(&l)) != 0;) {
        struct posting *p = &l.batch[l.count];
        behind += head >> 2;
        if (head >> 2 == 0 || behind > NO_DOC || !take_posting(&l, head, p)) return RC_CORRUPT;
        p->doc = number_of(r, (uint32_t)behind - 1);
        if (p->doc == NO_DOC || (!are_all_live && !text__live(t, p->doc))) continue;
        if (!keep_posting(&l)) return RC_CORRUPT;
    }
    if (l.at == NULL) return RC_CORRUPT;
    add_batch(&l);
    *terms = bytes_view(l.at, (size_t)(l.end - l.at));
    if (t->fields < TEXT_FIELDS_MAX && l.fields >> t->fields != 0) return RC_CORRUPT;
    if (l.is_stem || (l.fields & ~t->no_stem) == 0) return RC_OK;
    (void)text__stem_of(t, l.term);
    return check_of_stem(l.term) == l.check ? RC_OK : RC_UNSUPPORTED;
}
