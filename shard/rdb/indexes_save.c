/* Writes an index in the layout that RediSearch 2.10 writes (version 23), which later versions
 * read. indexes.c shows the layout. The arguments of FT.CREATE come from a node, which has checked
 * them. Options that only Moon has, such as QUANTIZATION, are dropped. */
#include <ctype.h>

#include "shard/base/num.h"
#include "shard/rdb/indexes.h"
#include "shard/rdb/indexes_priv.h"
#include "shard/rdb/module.h"

enum {
    SORTABLE = 1,
    NOSTEM = 2,
    PHONETIC = 8,
    UNF = 32,
    SUFFIXES = 64,
    UNORDERED = 128,
    EMPTY = 256
};
#define NARROW_TEXTS_MAX 32u
#define INITIAL_VECTORS 1024u
#define TAG_FLAGS 6u /* The default flags of a TAG field. CASESENSITIVE adds the lowest bit. */
#define NO_TIMEOUT (-1000)

struct list {
    const struct bytes *words;
    uint64_t count;
};

struct writer {
    struct list left;
    const char *refusal;
    uint64_t flags, language, fields_count, texts, sortables;
    bool on_json, no_stem;
    double score;
    struct bytes rule_options[COUNT_OF(index_rule_options)];
    struct list prefixes, stop_words;
    struct buf fields;
};

/* ---- Reading the arguments of a command */

static struct bytes take(struct writer *w)
{
    if (w->left.count == 0) return BYTES_LIT("");
    w->left.count--;
    return *w->left.words++;
}

static bool take_word(struct writer *w, const char *word)
{
    return w->left.count > 0 && bytes_is(*w->left.words, word) && take(w).len > 0;
}

static uint64_t number_of(struct bytes word)
{
    uint64_t number;
    return num_parse_u64(word, &number) ? number : 0;
}

static double take_double(struct writer *w)
{
    double number;
    return num_parse_double(take(w), &number) ? number : 1;
}

static struct list take_list(struct writer *w)
{
    uint64_t count = number_of(take(w));
    struct list list = {w->left.words, count < w->left.count ? count : w->left.count};
    w->left = (struct list){list.words + list.count, w->left.count - list.count};
    return list;
}

/* Returns the index of `word` in `names`, or `count` if it is not among them. */
static size_t place_of(struct bytes word, const char *const *names, size_t count)
{
    size_t i = 0;
    while (i < count && (names[i] == NULL || !bytes_is(word, names[i])))
        i++;
    return i;
}
#define PLACE_OF(word, names) place_of(word, names, COUNT_OF(names))

/* Redis keeps stop words and synonyms in lower case. */
static void add_lower(struct buf *out, struct bytes word, bool ends_with_zero)
{
    struct buf lower = {.tag = MEM_EXEC};
    for (size_t i = 0; i < word.len; i++)
        buf_add_byte(&lower, (uint8_t)tolower(word.data[i]));
    buf_add_byte(&lower, 0);
    rdb_module_add_text(out, bytes_view(lower.data, word.len + ends_with_zero));
    buf_free(&lower);
}

/* ---- fields */

static bool matches_several(const struct writer *w, struct bytes path, const char *marks)
{
    bool several = memmem(path.data, path.len, "..", 2) != NULL;
    for (; *marks != 0; marks++)
        several |= memchr(path.data, *marks, path.len) != NULL;
    return w->on_json && several;
}

static void add_numbers(struct buf *out, const uint64_t *numbers, size_t count)
{
    for (size_t i = 0; i < count; i++)
        rdb_module_add_unsigned(out, numbers[i]);
}
#define ADD_NUMBERS(out, ...)                                                                      \
    add_numbers(out, (const uint64_t[]){__VA_ARGS__}, COUNT_OF(((const uint64_t[]){__VA_ARGS__})))

static void take_vector(struct writer *w, struct bytes path, struct buf *out)
{
    bool flat = bytes_is(take(w), "FLAT");
    uint64_t type = 0, metric = 0, dim = 0, m = 16, building = 200, running = DEFAULT_EF_RUNTIME;
    struct list options = take_list(w);
    for (uint64_t i = 0; i + 1 < options.count; i += 2) {
        struct bytes name = options.words[i], value = options.words[i + 1];
        if (bytes_is(name, "TYPE")) type = PLACE_OF(value, index_vector_types);
        if (bytes_is(name, "DISTANCE_METRIC")) metric = PLACE_OF(value, index_metrics);
        if (bytes_is(name, "DIM")) dim = number_of(value);
        if (bytes_is(name, "M")) m = number_of(value);
        if (bytes_is(name, "GRAPH_MAX_DEGREE")) m = number_of(value) / 2;
        if (bytes_is(name, "EF_CONSTRUCTION")) building = number_of(value);
        if (bytes_is(name, "EF_RUNTIME") && number_of(value) > 0) running = number_of(value);
    }
    if (type >= COUNT_OF(index_vector_types) || index_vector_type_bytes[type] == 1) {
        w->refusal = "this version of Redis's layout has no vectors of integers";
        return;
    }
    bool several = matches_several(w, path, "*?,:");
    w->flags |= HAS_VECTORS;
    rdb_module_add_unsigned(out, dim * index_vector_type_bytes[type]);
    if (flat)
        ADD_NUMBERS(out, FLAT, type, dim, metric, several, INITIAL_VECTORS, INITIAL_VECTORS);
    else
        ADD_NUMBERS(out, TIERED, HNSW, 0, type, dim, metric, several, INITIAL_VECTORS, m, building,
                    running);
}

struct field {
    uint64_t type, options, tag_flags;
    double weight;
    struct bytes separator;
};

static bool take_field_option(struct writer *w, struct field *f)
{
    size_t bit = w->left.count > 0 ? PLACE_OF(*w->left.words, index_field_options) : SIZE_MAX;
    if (bit < COUNT_OF(index_field_options) &&
        (f->type == TEXT || !(1u << bit & (NOSTEM | PHONETIC)))) {
        f->options |= 1u << bit;
        (void)take(w);
        if (1u << bit == PHONETIC) (void)take(w);
    } else if (f->type == TEXT && take_word(w, "WEIGHT")) {
        f->weight = take_double(w);
    } else if (f->type == TAG && take_word(w, "SEPARATOR")) {
        f->separator = take(w);
    } else if (f->type == TAG && take_word(w, "CASESENSITIVE")) {
        f->tag_flags |= 1;
    } else {
        return f->type == TEXT && take_word(w, "NOSUFFIXTRIE");
    }
    return true;
}

/* Sets the options and flags that Redis derives from the others. */
static void derive(struct writer *w, struct field *f, struct bytes path)
{
    bool has_words = f->type == TEXT || f->type == TAG;
    if ((f->options & SORTABLE) && (w->on_json || f->type == NUMERIC)) f->options |= UNF;
    if (f->type == TEXT && w->no_stem) f->options |= NOSTEM;
    if (f->type == TEXT && matches_several(w, path, "*?")) f->options |= UNORDERED;
    if (!has_words) f->options &= ~(uint64_t)(SUFFIXES | EMPTY);
    if (has_words && !(f->options & EMPTY)) w->flags |= SKIPS_EMPTY;
    if (f->options & PHONETIC) w->flags |= HAS_PHONETIC;
    if (f->type == TEXT && (f->options & SUFFIXES)) w->flags |= HAS_SUFFIXES;
    if (f->options & UNORDERED) w->flags |= HAS_UNORDERED;
    if (f->type == GEOSHAPE) w->flags |= HAS_SHAPES;
}

static void take_field(struct writer *w)
{
    static const char *const types[] = {"TEXT", "NUMERIC", "GEO", "TAG", "VECTOR", "GEOSHAPE"};
    struct buf *out = &w->fields, own = {.tag = MEM_EXEC};
    struct bytes path = take(w), name = take_word(w, "AS") ? take(w) : path;
    struct field f = {.type = 1u << PLACE_OF(take(w), types),
                      .tag_flags = TAG_FLAGS,
                      .weight = 1,
                      .separator = bytes_view(w->on_json ? "" : ",", 1)};
    if (f.type > GEOSHAPE) w->refusal = "Redis has no SPARSE fields";
    if (f.type == VECTOR) take_vector(w, path, &own);
    if (f.type == GEOSHAPE)
        rdb_module_add_unsigned(&own, take_word(w, "SPHERICAL") || !take_word(w, "FLAT"));
    while (take_field_option(w, &f))
        continue;
    derive(w, &f, path);
    rdb_module_add_c_text(out, name);
    rdb_module_add_unsigned(out, name.data != path.data);
    if (name.data != path.data) {
        rdb_module_add_c_text(out, path);
        w->flags |= HAS_PATHS;
    }
    ADD_NUMBERS(out, f.type, f.options, f.options & SORTABLE ? w->sortables++ : UINT64_MAX);
    if (f.type == TEXT || f.type == TAG)
        rdb_module_add_unsigned(out, f.type == TEXT ? w->texts++ : f.tag_flags);
    if (f.type == TEXT) rdb_module_add_double(out, f.weight);
    if (f.type == TAG) rdb_module_add_text(out, f.separator);
    buf_add_bytes(out, buf_bytes(&own));
    buf_free(&own);
    w->fields_count++;
}

/* ---- indexes */

static void take_option(struct writer *w)
{
    static const char *const dropped[] = {"BM25_K1",     "BM25_B",   "RETAIN",   "PUNCTUATION",
                                          "MINSTEMSIZE", "INDEXALL", "TEMPORARY"};
    static const char *const lacks[] = {"NOOFFSETS", "NOHL", "NOFIELDS", "NOFREQS"};
    static const uint64_t lacking[] = {OFFSETS | BYTE_OFFSETS, BYTE_OFFSETS, FIELD_BITS,
                                       FREQUENCIES, 0};
    struct bytes word = take(w);
    size_t option = PLACE_OF(word, index_rule_options);
    w->flags &= ~lacking[PLACE_OF(word, lacks)];
    if (bytes_is(word, "MAXTEXTFIELDS")) w->flags |= MANY_TEXTS;
    w->no_stem |= bytes_is(word, "NOSTEM");
    if (option < COUNT_OF(index_rule_options)) w->rule_options[option] = take(w);
    if (PLACE_OF(word, dropped) < COUNT_OF(dropped)) (void)take(w);
    if (bytes_is(word, "ON")) w->on_json = bytes_is(take(w), "JSON");
    if (bytes_is(word, "PREFIX")) w->prefixes = take_list(w);
    if (bytes_is(word, "SCORE")) w->score = take_double(w);
    if (bytes_is(word, "LANGUAGE")) w->language = PLACE_OF(take(w), index_languages);
    if (bytes_is(word, "MAXTEXTFIELDS")) w->flags |= MANY_TEXTS;
    if (bytes_is(word, "STOPWORDS")) w->stop_words = take_list(w);
    if (bytes_is(word, "STOPWORDS") || bytes_is(word, "NOSTOPWORDS")) w->flags |= STOP_WORDS;
}

static void add_rule(struct buf *out, const struct writer *w)
{
    const struct bytes all = BYTES_LIT("*");
    struct list prefixes = w->prefixes.count > 0 ? w->prefixes : (struct list){&all, 1};
    rdb_module_add_c_text(out, bytes_of(w->on_json ? "JSON" : "HASH"));
    rdb_module_add_unsigned(out, prefixes.count);
    for (uint64_t i = 0; i < prefixes.count; i++)
        rdb_module_add_c_text(out,
                              bytes_is(prefixes.words[i], "*") ? BYTES_LIT("") : prefixes.words[i]);
    for (size_t i = 0; i < COUNT_OF(w->rule_options); i++) {
        rdb_module_add_unsigned(out, w->rule_options[i].data != NULL);
        if (w->rule_options[i].data != NULL) rdb_module_add_c_text(out, w->rule_options[i]);
    }
    rdb_module_add_double(out, w->score);
    rdb_module_add_unsigned(out, w->language);
}

static void add_synonyms(struct buf *out, const struct rdb_synonym *all, size_t count)
{
    uint64_t words = 0;
    for (size_t i = 0; i < count; i++)
        words += i == 0 || !bytes_equal(all[i].word, all[i - 1].word);
    rdb_module_add_unsigned(out, words);
    for (size_t i = 0, end = 0; i < count;) {
        while (end < count && bytes_equal(all[end].word, all[i].word))
            end++;
        add_lower(out, all[i].word, true);
        rdb_module_add_unsigned(out, end - i);
        for (; i < end; i++)
            rdb_module_add_c_text(out, all[i].group);
    }
}

static void add_index(struct buf *out, const struct rdb_index *ix, const struct writer *w)
{
    rdb_module_add_c_text(out, ix->name);
    ADD_NUMBERS(out, w->flags, w->fields_count);
    buf_add_bytes(out, buf_bytes(&w->fields));
    add_rule(out, w);
    if (w->flags & STOP_WORDS) rdb_module_add_unsigned(out, w->stop_words.count);
    for (uint64_t i = 0; i < w->stop_words.count; i++)
        add_lower(out, w->stop_words.words[i], false);
    if (w->flags & SYNONYMS) add_synonyms(out, ix->synonyms, ix->synonyms_count);
    rdb_module_add_signed(out, NO_TIMEOUT);
    rdb_module_add_unsigned(out, ix->aliases_count);
    for (size_t i = 0; i < ix->aliases_count; i++)
        rdb_module_add_c_text(out, ix->aliases[i]);
}

const char *rdb_save_index(struct buf *out, const struct rdb_index *ix)
{
    struct writer w = {.left = {ix->options, ix->options_count},
                       .flags = OFFSETS | FIELD_BITS | FREQUENCIES | BYTE_OFFSETS,
                       .score = 1,
                       .fields.tag = MEM_EXEC};
    while (w.left.count > 0 && !take_word(&w, "SCHEMA"))
        take_option(&w);
    while (w.left.count > 0 && w.refusal == NULL)
        take_field(&w);
    if (w.language == COUNT_OF(index_languages)) w.refusal = "Redis does not know its language";
    if (w.texts > NARROW_TEXTS_MAX) w.flags |= MANY_TEXTS;
    if (ix->synonyms_count > 0) w.flags |= SYNONYMS;
    if (w.refusal == NULL) add_index(out, ix, &w);
    buf_free(&w.fields);
    return w.refusal;
}
