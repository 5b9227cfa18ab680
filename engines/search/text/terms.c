/* The dictionary. Words are found through a hash table, and are also kept sorted in a lexicon for
 * patterns. Stems are separate terms in their own table. A word that differs from its stem is
 * indexed under both. It keeps a pointer to the stem, so that each word is stemmed only once. */
#include <libstemmer.h>

#include "engines/search/text/text_priv.h"
#include "shard/base/assert.h"
#include "shard/base/hash.h"

struct bytes text__key_of(const void *term)
{
    return term_text(term);
}

static uint64_t hash_of(const void *term)
{
    return hash_bytes(term_text(term));
}

static struct term *find(const struct table *in, struct bytes key, uint64_t hash)
{
    return table_find(in, hash, key, text__key_of, NULL);
}

static struct term *add(struct text *t, struct table *to, struct bytes key, uint64_t hash)
{
    struct term *term = mem_zalloc(MEM_ENGINE, sizeof *term + key.len);
    term->removed = NO_DOC;
    term->len = (uint16_t)key.len;
    memcpy(term->text, key.data, key.len);
    if (!table_insert(to, hash, term, hash_of, NULL)) mem_die(sizeof *term);
    t->bytes += mem_good_size(sizeof *term + key.len);
    return term;
}

struct term *text__word(struct text *t, struct bytes word, uint64_t hash)
{
    struct term *term = find(&t->words, word, hash);
    if (likely(term != NULL)) return term;
    term = add(t, &t->words, word, hash);
    lexicon_add(&t->lexicon, word, term);
    return term;
}

void text__add_stop(struct text *t, struct bytes word)
{
    uint64_t hash = hash_bytes(word);
    if (find(&t->words, word, hash) == NULL) add(t, &t->words, word, hash)->stop = true;
}

struct term *text__find_word(const struct text *t, struct bytes word)
{
    return find(&t->words, word, hash_bytes(word));
}

struct term *text__find_stem(const struct text *t, struct bytes stem)
{
    return find(&t->stems, stem, hash_bytes(stem));
}

static const char *language_named(struct bytes name)
{
    for (const char **known = sb_stemmer_list(); *known != NULL; known++) {
        if (bytes_is(name, *known)) return *known;
    }
    return NULL;
}

bool text_knows_language(struct bytes name)
{
    return bytes_is(name, "chinese") || language_named(name) != NULL;
}

static struct language *language_new(const char *name)
{
    static const char *const alphabets[][2] = {
        {"danish", "åø"}, {"finnish", "åäö"}, {"hungarian", "öőüű"}, {"norwegian", "åø"},
        {"spanish", "ñ"}, {"swedish", "åäö"}, {"turkish", "çğöşü"}};
    struct language *l = mem_alloc(MEM_ENGINE, sizeof *l);
    *l = (struct language){.name = name,
                           .stemmer = name == NULL ? NULL : sb_stemmer_new(name, NULL),
                           .own_letters = "",
                           .is_turkish = name != NULL && strcmp(name, "turkish") == 0,
                           .stems_bare = name == NULL || strcmp(name, "english") == 0};
    for (uint32_t i = 0; name != NULL && i < COUNT_OF(alphabets); i++)
        if (strcmp(name, alphabets[i][0]) == 0) l->own_letters = alphabets[i][1];
    return l;
}

const struct language *text__language(struct text *t, struct bytes name)
{
    if (t->language != NULL && (name.len == 0 || !text_knows_language(name))) return t->language;
    const char *known = language_named(name);
    struct language **link = &t->language;
    while (*link != NULL && (*link)->name != known)
        link = &(*link)->next;
    return *link != NULL ? *link : (*link = language_new(known));
}

void text_use_language(struct text *t, struct bytes name)
{
    const struct language *l = text__language(t, name);
    t->foreign = l != t->language ? l : NULL;
}

void text__free_languages(struct text *t)
{
    for (struct language *l; (l = t->language) != NULL;) {
        t->language = l->next;
        sb_stemmer_delete(l->stemmer);
        mem_free(MEM_ENGINE, l, sizeof *l);
    }
}

struct term *text__stem_named(struct text *t, struct bytes key, bool makes)
{
    uint64_t hash = hash_bytes(key);
    struct term *stem = find(&t->stems, key, hash);
    if (stem != NULL || !makes) return stem;
    stem = add(t, &t->stems, key, hash);
    stem->is_stem = true;
    return stem;
}

struct term *text__sound(struct text *t, struct bytes word, bool makes)
{
    /* Phonetic codes are stored among the stems, under the prefix 0xff, with which no stem
     * begins. */
    uint8_t room[1 + PHONETIC_MAX] = {0xff};
    struct bytes key = bytes_view(room, 1 + word_sound(word, room + 1));
    return key.len == 1 ? NULL : text__stem_named(t, key, makes);
}

/* Restores the Turkish i and ı for the stemmer. Case folding turns I into i, although in Turkish it
 * is the capital of ı, and also turns İ into i. So each of these letters is respelled
 * by vowel harmony. The final stem has i for all of them. `out` must hold twice the word's
 * length. */
static struct bytes spell_turkish(struct bytes word, uint8_t *out)
{
    uint8_t *to = out;
    bool is_back = false;
    /* An i that precedes all other vowels follows the first of them. */
    for (size_t i = word.len; i-- > 0;)
        if (memchr("aoue\xb6\xbc", word.data[i], 6) != NULL)
            is_back = memchr("aou", word.data[i], 3) != NULL;
    for (size_t i = 0; i < word.len; i++) {
        struct bytes two = bytes_view(word.data + i, word.len - i > 1 ? 2 : 1);
        uint8_t c = word.data[i];
        bool is_dotless = bytes_equal(two, BYTES_LIT("ı"));
        if (memchr("aoue\xb6\xbc", c, 6) != NULL) is_back = memchr("aou", c, 3) != NULL;
        if (is_dotless || c == 'i')
            to = is_back ? mempcpy(to, "ı", 2) : mempcpy(to, "i", 1);
        else
            *to++ = c;
        i += is_dotless;
    }
    return bytes_view(out, (size_t)(to - out));
}

struct bytes text__stem(const struct text *t, const struct language *l, struct bytes word)
{
    if (l->stems_bare)
        word = word_without_accents(word, l->own_letters, t->stem_room);
    else if (l->is_turkish && word.len <= WORD_BYTES_MAX / 2)
        word = spell_turkish(word, t->stem_room);
    if (l->stemmer != NULL && word.len >= t->stemmed_bytes_min) {
        const sb_symbol *stem = sb_stemmer_stem(l->stemmer, word.data, (int)word.len);
        if (stem == NULL) mem_die(word.len);
        word = bytes_view(stem, (size_t)sb_stemmer_length(l->stemmer));
    }
    return l->stems_bare ? word : word_without_accents(word, l->own_letters, t->stem_room);
}

static struct term *stem_in(struct text *t, const struct language *l, const struct term *word,
                            bool makes)
{
    struct bytes key = text__stem(t, l, term_text(word));
    return key.len == 0 || bytes_equal(key, term_text(word)) ? NULL
                                                             : text__stem_named(t, key, makes);
}

struct term *text__foreign_stem(struct text *t, const struct term *word, bool makes)
{
    return stem_in(t, t->foreign, word, makes);
}

struct term *text__stem_of(struct text *t, struct term *word)
{
    if (likely(word->stemmed)) return word->stem;
    word->stemmed = true;
    struct term *stem = stem_in(t, t->language, word, true);
    if (stem == NULL) return NULL;
    word->sibling = stem->sibling;
    stem->sibling = word;
    return word->stem = stem;
}

static void drop(struct text *t, struct table *from, struct term *term)
{
    struct table_pos pos;
    struct bytes key = term_text(term);
    struct term *found = table_find(from, hash_bytes(key), key, text__key_of, &pos);
    assert(found == term);
    table_remove(from, &pos, hash_of);
    postings_free(&term->in, &t->bytes);
    t->bytes -= mem_good_size(sizeof *term + key.len);
    mem_free(MEM_ENGINE, term, sizeof *term + key.len);
}

void text__forget(struct text *t, struct term *term)
{
    assert(term->live == 0);
    assert(term->pins == 0);
    assert(!term->dirty);
    if (term->is_stem) {
        if (term->sibling == NULL) drop(t, &t->stems, term);
        return;
    }
    struct term *stem = term->stem;
    if (stem != NULL) {
        struct term **at = &stem->sibling;
        while (*at != term)
            at = &(*at)->sibling;
        *at = term->sibling;
        if (stem->sibling == NULL) text__mark_dirty(t, stem);
    }
    lexicon_remove(&t->lexicon, term_text(term));
    drop(t, &t->words, term);
}

static void free_term(void *ctx, void *item)
{
    struct text *t = ctx;
    struct term *term = item;
    postings_free(&term->in, &t->bytes);
    t->bytes -= mem_good_size(sizeof *term + term->len);
    mem_free(MEM_ENGINE, term, sizeof *term + term->len);
}

bool text__free_terms(struct text *t, uint32_t max)
{
    return lexicon_free_some(&t->lexicon, max) || table_drain(&t->words, max, free_term, t) ||
           table_drain(&t->stems, max, free_term, t);
}
