#include "engines/search/index/define.h"

#include <math.h>

#include "engines/search/index/document.h"
#include "engines/temporal/temporal.h"
#include "shard/base/arena_steps.h"
#include "shard/base/limits.h"
#include "shard/base/memory/account.h"
#include "shard/base/minmax.h"

#define DIM_MAX 32768u
#define M_MAX 512u
#define EF_MAX 4096u
#define ERR_SCORE "Bad arguments for SCORE: Invalid score. It goes from 0 to 1"

/* ---- Keyword options */

struct flag {
    const char *word;
    size_t at; /* The offset of the bool field that the keyword sets. */
};

/* Returns true if the next word is one of the flags, and consumes it. */
static bool take_flag(struct args *a, const struct flag *flags, uint32_t count, void *to)
{
    for (uint32_t i = 0; i < count; i++)
        if (args_word(a, flags[i].word)) {
            *(bool *)((char *)to + flags[i].at) = true;
            return true;
        }
    return false;
}

struct choice {
    const char *word;
    int value;
};

static bool take_choice(struct args *a, const struct choice *choices, uint32_t count, int *out)
{
    for (uint32_t i = 0; i < count; i++)
        if (args_word(a, choices[i].word)) {
            *out = choices[i].value;
            return true;
        }
    return false;
}

/* ---- Options of VECTOR fields */

static const struct choice vector_types[] = {
    {"FLOAT32", VECTOR_FLOAT32},   {"FLOAT64", VECTOR_FLOAT64}, {"FLOAT16", VECTOR_FLOAT16},
    {"BFLOAT16", VECTOR_BFLOAT16}, {"INT8", VECTOR_INT8},       {"UINT8", VECTOR_UINT8},
};
static const struct choice metrics[] = {
    {"L2", VECTOR_L2}, {"COSINE", VECTOR_COSINE}, {"IP", VECTOR_IP}};
static const struct choice codes[] = {{"NONE", 0}, {"TQ1", 1},   {"TQ2", 2}, {"TQ3", 3},
                                      {"TQ4", 4},  {"TQ5", 5},   {"TQ6", 6}, {"TQ7", 7},
                                      {"TQ8", 8},  {"TQ4A2", 4}, {"SQ8", 8}};

struct vector_seen {
    bool type, dim, metric, bits;
};

/* Reports an invalid value of a vector option. The message names the option first as RediSearch
 * does, and then as the client wrote it. */
static bool wrong_value(struct buf *why, bool flat, struct bytes name)
{
    static const char *const names[][2] = {{"TYPE", "type"},
                                           {"DIM", "dim"},
                                           {"DISTANCE_METRIC", "metric"},
                                           {"INITIAL_CAP", "initial cap"},
                                           {"BLOCK_SIZE", "blocksize"},
                                           {"M", "m"},
                                           {"EF_CONSTRUCTION", "efConstruction"},
                                           {"EF_RUNTIME", "efRuntime"},
                                           {"EPSILON", "epsilon"}};
    struct bytes known = name;
    for (uint32_t i = 0; i < COUNT_OF(names); i++)
        if (bytes_is(name, names[i][0])) known = bytes_of(names[i][1]);
    buf_addf(why, "Bad arguments for vector similarity %s index %.*s: %.*s has no valid value",
             flat ? "FLAT" : "HNSW", (int)known.len, (const char *)known.data, (int)name.len,
             (const char *)name.data);
    return false;
}

static bool read_vector_option(struct args *a, struct field *f, struct vector_seen *seen,
                               struct buf *why)
{
    struct vector_opts *v = &f->vector;
    uint32_t n = 0;
    int chosen = 0;
    struct bytes name = a->v[a->at];
    bool ok = true;
    if (args_word(a, "TYPE")) {
        ok = seen->type = take_choice(a, vector_types, COUNT_OF(vector_types), &chosen);
        v->type = (enum vector_type)chosen;
    } else if (args_word(a, "DISTANCE_METRIC")) {
        ok = seen->metric = take_choice(a, metrics, COUNT_OF(metrics), &chosen);
        v->metric = (enum vector_metric)chosen;
    } else if (args_word(a, "QUANTIZATION")) {
        ok = seen->bits = take_choice(a, codes, COUNT_OF(codes), &chosen);
        v->bits = (uint8_t)chosen;
    } else if (args_word(a, "DIM")) {
        ok = seen->dim = args_u32(a, DIM_MAX, &v->dim) && v->dim > 0;
    } else if (args_word(a, "M")) {
        ok = args_u32(a, M_MAX, &n) && n > 1;
        v->m = (uint16_t)n;
    } else if (args_word(a, "GRAPH_MAX_DEGREE")) {
        ok = args_u32(a, 2 * M_MAX, &n) && n > 3;
        v->m = (uint16_t)(n / 2);
    } else if (args_word(a, "EF_CONSTRUCTION") || args_word(a, "CONSTRUCTION_WINDOW_SIZE")) {
        ok = args_u32(a, EF_MAX, &n) && n > 0;
        v->ef_construction = (uint16_t)n;
    } else if (args_word(a, "EF_RUNTIME") || args_word(a, "SEARCH_WINDOW_SIZE")) {
        ok = args_u32(a, EF_MAX, &v->ef);
    } else if (args_word(a, "EPSILON")) {
        ok = args_double(a, &f->epsilon) && f->epsilon >= 0;
    } else if (args_word(a, "INITIAL_CAP") || args_word(a, "BLOCK_SIZE") ||
               args_word(a, "TRAINING_THRESHOLD") || args_word(a, "REDUCE")) {
        /* These options are ignored: memory is allocated as vectors arrive, and quantization needs
         * no training. */
        ok = args_u32(a, UINT32_MAX, &n);
    } else if (args_word(a, "COMPRESSION")) {
        ok = args_take(a, &name); /* Ignored, since vectors are quantized anyway. */
    } else {
        buf_addf(why, "Bad arguments for algorithm %s: %.*s", v->flat ? "FLAT" : "HNSW",
                 (int)name.len, (const char *)name.data);
        return false;
    }
    return ok || wrong_value(why, v->flat, name);
}

static bool read_vector_options(struct args *a, struct field *f, struct vector_seen *seen,
                                struct buf *why)
{
    uint32_t count;
    if (!args_u32(a, UINT32_MAX, &count)) {
        buf_addf(why,
                 "Bad arguments for vector similarity number of parameters: Expected a number");
        return false;
    }
    if (count % 2 != 0) {
        buf_addf(why,
                 "Bad number of arguments for vector similarity index: got %u but expected even "
                 "number (as algorithm parameters should be submitted as named arguments)",
                 count);
        return false;
    }
    uint32_t left = a->count - a->at;
    struct args options = {.v = a->v + a->at, .count = count < left ? count : left};
    a->at += options.count;
    while (args_left(&options))
        if (!read_vector_option(&options, f, seen, why)) return false;
    if (options.count < count)
        buf_addf(why,
                 "Bad number of arguments for vector similarity index: Expected %u parameters but "
                 "got %u",
                 count, options.count);
    return options.count == count;
}

static bool read_vector(struct args *a, struct field *f, struct buf *why)
{
    struct vector_seen seen = {0};
    f->vector = (struct vector_opts){.m = 16, .ef_construction = 200, .seed = 0x6d6f6f6e};
    f->vector.flat = args_next_is(a, "FLAT");
    if (!args_word(a, "FLAT") && !args_word(a, "HNSW") && !args_word(a, "SVS-VAMANA")) {
        buf_addf(why, "Bad arguments for vector similarity algorithm: Unknown argument");
        return false;
    }
    if (!read_vector_options(a, f, &seen, why)) return false;
    const char *missing = !seen.type     ? "TYPE"
                          : !seen.dim    ? "DIM"
                          : !seen.metric ? "DISTANCE_METRIC"
                                         : NULL;
    if (missing != NULL) {
        buf_addf(why,
                 "Missing mandatory parameter: cannot create %s index without specifying "
                 "%s argument",
                 f->vector.flat ? "FLAT" : "HNSW", missing);
        return false;
    }
    /* The default bits per dimension. Vectors of few dimensions need more bits for the same
     * accuracy. The smallest stay floats (0), since the shortest quantized code is as large as 16
     * floats. */
    if (!seen.bits) f->vector.bits = f->vector.dim >= 256 ? 4 : f->vector.dim > 24 ? 8 : 0;
    return true;
}

/* ---- fields */

static const struct choice kinds[] = {{"TEXT", FIELD_TEXT},       {"TAG", FIELD_TAG},
                                      {"NUMERIC", FIELD_NUMERIC}, {"GEO", FIELD_GEO},
                                      {"VECTOR", FIELD_VECTOR},   {"SPARSE", FIELD_SPARSE},
                                      {"GEOSHAPE", FIELD_SHAPE}};

const char *field_kind_name(enum field_kind kind)
{
    return kinds[kind].word;
}

static bool read_tag_option(struct args *a, struct field *f, struct buf *why)
{
    struct bytes v;
    if (args_word(a, "CASESENSITIVE")) {
        f->case_sensitive = true;
        return true;
    }
    if (!args_word(a, "SEPARATOR")) return false;
    if (!args_take(a, &v)) {
        buf_addf(why, "SEPARATOR requires an argument");
        return false;
    }
    if (v.len != 1) {
        buf_addf(why, "Tag separator must be a single character. Got `%.*s`", (int)v.len,
                 (const char *)v.data);
        return false;
    }
    f->separator = (char)v.data[0];
    return true;
}

static bool read_text_option(struct args *a, struct field *f, struct buf *why)
{
    struct bytes v;
    if (args_word(a, "NOSTEM")) {
        f->no_stem = true;
    } else if (args_word(a, "WEIGHT")) {
        if (!args_double(a, &f->weight) || !isfinite(f->weight) || f->weight < 0)
            buf_addf(why, "Bad arguments for weight: Could not convert argument to expected type");
    } else if (args_word(a, "PHONETIC")) {
        f->phonetic = args_take(a, &v); /* The matcher's name is ignored, as in RediSearch. */
        if (!f->phonetic) buf_addf(why, "PHONETIC needs a matcher: dm:en");
    } else {
        return false;
    }
    return why->len == 0;
}

static bool read_field_option(struct args *a, struct field *f, struct buf *why)
{
    static const struct flag flags[] = {
        {"SORTABLE", offsetof(struct field, sortable)},
        {"UNF", offsetof(struct field, keeps_case)},
        {"NOINDEX", offsetof(struct field, unindexed)},
        {"INDEXMISSING", offsetof(struct field, knows_missing)},
        {"INDEXEMPTY", offsetof(struct field, knows_empty)},
        {"WITHSUFFIXTRIE", offsetof(struct field, with_suffixes)},
    };
    if (take_flag(a, flags, COUNT_OF(flags), f)) return true;
    if (f->kind == FIELD_TEXT && args_word(a, "NOSUFFIXTRIE")) return true;
    if (f->kind == FIELD_SPARSE && args_word(a, "DIM")) {
        if (args_u32(a, UINT32_MAX, &f->vector.dim) && f->vector.dim > 0) return true;
        buf_addf(why, "Bad arguments for SPARSE: DIM needs a positive number");
    }
    if (f->kind == FIELD_TAG) return read_tag_option(a, f, why);
    return f->kind == FIELD_TEXT && read_text_option(a, f, why);
}

static struct field *add_field(struct definition *d)
{
    if (d->fields_count == d->fields_cap) {
        uint32_t cap = d->fields_cap == 0 ? 8 : d->fields_cap * 2;
        d->fields = mem_resize(MEM_ENGINE, d->fields, d->fields_cap * sizeof *d->fields,
                               cap * sizeof *d->fields);
        d->fields_cap = cap;
    }
    struct field *f = &d->fields[d->fields_count];
    *f = (struct field){.separator = d->on_json ? '\0' : ',', .weight = 1};
    return f;
}

#define BULKY_BYTES (8u << 10)
#define PARSED_AT_ONCE_BYTES (1u << 20)

static void forget_parsed(struct definition *d)
{
    d->missing_bytes += arena_bytes(&d->arena);
    arena_free(&d->arena);
    d->filter = NULL;
    for (uint32_t i = 0; i < d->fields_count; i++)
        d->fields[i].json = NULL;
}

static bool read_path(struct definition *d, struct field *f, struct buf *why)
{
    if (!d->on_json) return true;
    if (!d->parses_whole && arena_bytes(&d->arena) > PARSED_AT_ONCE_BYTES) forget_parsed(d);
    struct json_path *path = arena_alloc(&d->arena, sizeof *path);
    f->json = path;
    if (json_path_read(path, f->path, &d->arena, why) && f->kind != FIELD_SPARSE) return true;
    why->len = 0;
    if (f->kind == FIELD_SPARSE)
        buf_addf(why, "A SPARSE field needs an index ON HASH");
    else
        buf_addf(why, "Invalid JSONPath '%.*s' in attribute '%.*s'", (int)f->path.len,
                 (const char *)f->path.data, (int)f->name.len, (const char *)f->name.data);
    return false;
}

static bool read_field(struct definition *d, struct args *a, struct buf *why)
{
    int kind;
    struct field *f = add_field(d);
    f->path = f->name = a->v[a->at++];
    if (args_word(a, "AS") && !args_take(a, &f->name)) {
        buf_addf(why, "AS needs a name");
        return false;
    }
    if (definition_field(d, f->name) != NULL) {
        buf_addf(why, "Duplicate field in schema - %.*s", (int)f->name.len,
                 (const char *)f->name.data);
        return false;
    }
    uint32_t type_at = a->at;
    if (!take_choice(a, kinds, COUNT_OF(kinds), &kind)) {
        buf_addf(why, "Invalid field type for field `%.*s`", (int)f->name.len,
                 (const char *)f->name.data);
        return false;
    }
    f->kind = (enum field_kind)kind;
    if (!read_path(d, f, why)) return false;
    /* Numbers and positions have no case. */
    f->keeps_case = kind == FIELD_NUMERIC || kind == FIELD_GEO;
    f->no_stem = d->no_stem && f->kind == FIELD_TEXT;
    if (f->kind == FIELD_SHAPE && !args_word(a, "SPHERICAL")) f->planar = args_word(a, "FLAT");
    if (f->kind == FIELD_VECTOR && !read_vector(a, f, why)) return false;
    f->vector.grows_gently = d->scope.len > 0; /* A quota pays for each step. */
    while (args_left(a) && read_field_option(a, f, why))
        continue;
    if (why->len > 0) return false;
    for (uint32_t i = type_at; i < a->at; i++)
        /* Sortable JSON fields keep their case, as in RediSearch. */
        f->keeps_case |= d->on_json && f->sortable;
    if (f->knows_missing && d->missing_count < 64)
        f->missing_bit = UINT64_C(1) << d->missing_count++;
    if (f->kind == FIELD_TEXT) f->text = d->texts_count++;
    d->fields_count++;
    if (d->fields_count <= INDEX_FIELDS_MAX && d->texts_count <= TEXT_FIELDS_MAX) return true;
    if (d->texts_count > TEXT_FIELDS_MAX)
        buf_addf(why, "Schema is limited to %u TEXT fields", TEXT_FIELDS_MAX);
    else
        buf_addf(why, "Schema is limited to %u fields", INDEX_FIELDS_MAX);
    return false;
}

const struct field *definition_field(const struct definition *d, struct bytes name)
{
    for (uint32_t i = 0; i < d->fields_count; i++)
        if (bytes_equal(d->fields[i].name, name) && !d->fields[i].is_hidden) return &d->fields[i];
    return NULL;
}

/* ---- options before the schema */

static bool wrong_option(struct buf *why, const char *name)
{
    buf_addf(why, "Bad arguments for %s", name);
    return false;
}

static bool read_numbers(struct definition *d, struct args *a, struct buf *why, bool *took)
{
    static const struct {
        const char *word;
        size_t at;
        double max;
    } numbers[] = {{"BM25_K1", offsetof(struct definition, k1), 1e6},
                   {"BM25_B", offsetof(struct definition, b), 1}};
    *took = false;
    for (uint32_t i = 0; i < COUNT_OF(numbers); i++) {
        double *to = (double *)(void *)((char *)d + numbers[i].at);
        if (!args_word(a, numbers[i].word)) continue;
        *took = true;
        return (args_double(a, to) && *to >= 0 && *to <= numbers[i].max) ||
               wrong_option(why, numbers[i].word);
    }
    return true;
}

static bool read_names(struct definition *d, struct args *a, struct buf *why, bool *took)
{
    static const struct {
        const char *word;
        size_t at;
    } names[] = {{"LANGUAGE", offsetof(struct definition, language)},
                 {"LANGUAGE_FIELD", offsetof(struct definition, language_field)},
                 {"SCORE", offsetof(struct definition, score_text)},
                 {"FILTER", offsetof(struct definition, filter_text)},
                 {"SCORE_FIELD", offsetof(struct definition, score_field)},
                 {"PAYLOAD_FIELD", offsetof(struct definition, payload_field)}};
    *took = false;
    for (uint32_t i = 0; i < COUNT_OF(names); i++) {
        if (!args_word(a, names[i].word)) continue;
        *took = true;
        return args_take(a, (struct bytes *)(void *)((char *)d + names[i].at)) ||
               wrong_option(why, names[i].word);
    }
    return true;
}

static bool read_temporal(struct definition *d, struct args *a, struct buf *why)
{
    struct bytes ms;
    if (args_word(a, "RETAIN") && args_take(a, &ms) && num_parse_i64(ms, &d->retain_ms) &&
        d->retain_ms > 0 && d->retain_ms <= TEMPORAL_RETAIN_MS_MAX)
        return true;
    buf_addf(why, "ERR write TEMPORAL RETAIN milliseconds, from 1 ms to 100 years");
    return false;
}

static bool read_temporary(struct definition *d, struct args *a, struct buf *why)
{
    uint32_t seconds;
    if (!args_u32(a, UINT32_MAX, &seconds) || seconds == 0)
        return wrong_option(why, "TEMPORARY: it takes a number of seconds from 1 on");
    d->idle_ms_max = seconds * UINT64_C(1000);
    return true;
}

/* Parses PUNCTUATION. The tokenizer always splits words at all ASCII punctuation except `_`, so
 * only a list that agrees with this is accepted. */
static bool read_punctuation(struct args *a, struct buf *why)
{
    struct bytes marks;
    bool ok = args_take(a, &marks) && memchr(marks.data, '_', marks.len) == NULL;
    for (const char *c = ",.<>{}[]\"':;!@#$%^&*()-+=~"; ok && *c != 0; c++)
        ok = memchr(marks.data, *c, marks.len) != NULL;
    if (!ok)
        buf_addf(why, "PUNCTUATION can only be the usual marks: to keep one inside a word, put a "
                      "backslash before it, or use a TAG");
    return ok;
}

/* Options of Valkey Search, and those of RediSearch that change no answer here. */
static bool read_foreign(struct definition *d, struct args *a, struct buf *why, bool *took)
{
    *took = true;
    if (args_word(a, "NOSCOREIDX") || args_word(a, "WITHOFFSETS")) return true;
    if (args_word(a, "NOSTOPWORDS")) return d->has_stop_words = true;
    if (args_word(a, "PUNCTUATION")) return read_punctuation(a, why);
    if (args_word(a, "MINSTEMSIZE"))
        return (args_u32(a, UINT16_MAX, &d->stemmed_bytes_min) && d->stemmed_bytes_min > 0) ||
               wrong_option(why, "MINSTEMSIZE");
    if (args_word(a, "INDEXALL"))
        return args_word(a, "ENABLE") || args_word(a, "DISABLE") || wrong_option(why, "INDEXALL");
    *took = false;
    return true;
}

static uint32_t any_name(void *ctx, struct bytes name, struct buf *why)
{
    (void)ctx, (void)name, (void)why;
    return 0;
}

/* Validates option values as soon as they are parsed. If a value was omitted and the next keyword
 * was taken in its place, the error then names that option instead of a later argument. */
static bool check_names(struct definition *d, struct bytes option, struct buf *why)
{
    struct arena_mark mark = arena_mark(&d->arena);
    if (!text_knows_language(d->language))
        buf_addf(why, "Invalid language");
    else if (bytes_is(d->score_text, "SCHEMA"))
        buf_addf(why, ERR_SCORE);
    else if (bytes_is(option, "FILTER") &&
             expr_read(d->filter_text, any_name, d, &d->arena, why) == NULL)
        assert(why->len > 0);
    arena_rewind(&d->arena, mark);
    return why->len == 0;
}

static bool read_option(struct definition *d, struct args *a, struct buf *why)
{
    static const struct flag flags[] = {
        {"SKIPINITIALSCAN", offsetof(struct definition, skips_scan)},
        {"NOOFFSETS", offsetof(struct definition, no_offsets)},
        {"NOFREQS", offsetof(struct definition, no_frequencies)},
        {"NOFIELDS", offsetof(struct definition, no_field_bits)},
        {"MAXTEXTFIELDS", offsetof(struct definition, has_many_texts)},
        {"NOSTEM", offsetof(struct definition, no_stem)},
        {"NOHL", offsetof(struct definition, no_highlight)},
    };
    bool took;
    if (args_word(a, "ON")) {
        d->on_json = args_word(a, "JSON");
        if (d->on_json || args_word(a, "HASH")) return true;
        buf_addf(why, "Invalid rule type: only HASH and JSON are supported");
        return false;
    }
    if (args_word(a, "TEMPORAL")) return read_temporal(d, a, why);
    if (args_word(a, "TEMPORARY")) return read_temporary(d, a, why);
    if (args_word(a, "PREFIX"))
        return (args_list(a, &d->prefixes) && d->prefixes.count > 0) || wrong_option(why, "PREFIX");
    if (args_word(a, "STOPWORDS")) {
        d->has_stop_words = true;
        return args_list(a, &d->stop_words) || wrong_option(why, "STOPWORDS");
    }
    if (take_flag(a, flags, COUNT_OF(flags), d)) return true;
    if (!read_foreign(d, a, why, &took) || took) return why->len == 0;
    if (!read_numbers(d, a, why, &took) || took) return why->len == 0;
    if (!read_names(d, a, why, &took)) return false;
    if (took) return check_names(d, a->v[a->at - 2], why);
    struct bytes word = a->v[a->at];
    buf_addf(why, "Unknown argument `%.*s`", (int)word.len, (const char *)word.data);
    return false;
}

static uint32_t name_in_filter(void *ctx, struct bytes name, struct buf *why)
{
    struct definition *d = ctx;
    const struct field *f = definition_field(d, name);
    if (f != NULL) name = f->path;
    for (uint32_t i = 0; i < d->filter_names_count; i++)
        if (bytes_equal(d->filter_names[i], name)) return i;
    if (d->filter_names_count == FILTER_NAMES_MAX) {
        buf_addf(why, "FILTER names too many fields");
        return UINT32_MAX;
    }
    d->filter_names[d->filter_names_count] = name;
    return d->filter_names_count++;
}

/* The filter is parsed after the schema, whose names it may use. */
static bool read_filter(struct definition *d, struct buf *why)
{
    if (d->filter_text.data == NULL) return true;
    d->filter_names = arena_alloc(&d->arena, FILTER_NAMES_MAX * sizeof *d->filter_names);
    d->filter = expr_read(d->filter_text, name_in_filter, d, &d->arena, why);
    return d->filter != NULL;
}

static bool add_hidden(struct definition *d, struct bytes path, enum field_kind kind,
                       struct buf *why)
{
    if (path.data == NULL) return true;
    struct field *f = add_field(d);
    *f = (struct field){
        .path = path, .kind = kind, .is_hidden = true, .unindexed = kind == FIELD_TAG};
    d->fields_count++;
    return read_path(d, f, why);
}

static bool read_all(struct definition *d, struct buf *why)
{
    struct args a = d->options;
    while (!args_next_is(&a, "SCHEMA")) {
        if (!args_left(&a)) {
            buf_addf(why, "No schema found");
            return false;
        }
        if (!read_option(d, &a, why)) return false;
    }
    if (d->score_text.data != NULL &&
        !(num_parse_double(d->score_text, &d->score) && d->score >= 0 && d->score <= 1)) {
        buf_addf(why, ERR_SCORE);
        return false;
    }
    if (d->skips_scan && d->retain_ms > 0) {
        buf_addf(why,
                 "ERR a TEMPORAL index covers all keys of its prefixes: leave out SKIPINITIALSCAN");
        return false;
    }
    a.at++;
    if (!args_left(&a)) {
        buf_addf(why, "Fields arguments are missing");
        return false;
    }
    while (args_left(&a))
        if (!read_field(d, &a, why)) return false;
    d->named_count = d->fields_count;
    if (!add_hidden(d, d->language_field, FIELD_TAG, why) ||
        !add_hidden(d, d->score_field, FIELD_NUMERIC, why))
        return false;
    return read_filter(d, why);
}

/* ---- Creating and freeing. */

static void copy_args(struct definition *d, const struct bytes *argv, uint32_t argc)
{
    for (uint32_t i = 0; i < argc; i++)
        d->text_bytes += argv[i].len;
    d->text = mem_alloc(MEM_ENGINE, d->text_bytes + 1);
    d->argv = mem_alloc(MEM_ENGINE, argc * sizeof *d->argv);
    d->argc = argc;
    uint8_t *to = d->text;
    for (uint32_t i = 0; i < argc; i++) {
        d->argv[i] = bytes_view(to, argv[i].len);
        if (argv[i].len > 0) memcpy(to, argv[i].data, argv[i].len);
        to += argv[i].len;
    }
}

/* Enough for the parsed paths and the filter of most definitions. */
#define PARSED_BYTES_PER_BYTE 32u

/* The parsed filter and paths are no working memory: they count toward the quota and maxmemory. */
static bool parse(struct definition *d, struct buf *why)
{
    uint64_t payer = account_enter(0);
    arena_begin_small(&d->arena, PARSED_BYTES_PER_BYTE * (size_t)d->text_bytes);
    bool ok = read_all(d, why);
    if (!d->on_json && d->filter == NULL) arena_free(&d->arena);
    if (!d->parses_whole && (d->missing_bytes > 0 || definition_is_bulky(d))) forget_parsed(d);
    mem_retag(MEM_EXEC, MEM_ENGINE, (int64_t)arena_bytes(&d->arena));
    account_enter(payer);
    return ok;
}

static struct definition *create(uint8_t db, uint64_t version, const struct bytes *argv,
                                 uint32_t argc, bool is_whole, struct buf *why)
{
    int64_t before = mem_thread_bytes();
    struct definition *d = mem_zalloc(MEM_ENGINE, sizeof *d);
    *d = (struct definition){.db = db,
                             .version = version,
                             .parses_whole = is_whole,
                             .language = BYTES_LIT("english"),
                             .score = 1,
                             .k1 = 1.2,
                             .b = 0.75};
    arena_init(&d->arena);
    assert(argc > 0);
    copy_args(d, argv, argc);
    d->name = d->argv[0];
    d->scope = scope_of(d->name);
    d->options = (struct args){.v = d->argv + 1, .count = argc - 1};
    if (parse(d, why)) {
        d->json_overlap = document_overlap(d);
        d->bytes = (size_t)(mem_thread_bytes() - before);
        return d;
    }
    definition_free(d);
    return NULL;
}

struct definition *definition_new(uint8_t db, uint64_t version, const struct bytes *argv,
                                  uint32_t argc, struct buf *why)
{
    return create(db, version, argv, argc, false, why);
}

struct definition *definition_whole_copy(const struct definition *d)
{
    struct buf why = {.tag = MEM_ENGINE};
    struct definition *copy = create(d->db, d->version, d->argv, d->argc, true, &why);
    assert(copy != NULL);
    buf_free(&why);
    return copy;
}

struct definition *definition_share(struct definition *d)
{
    d->shares++;
    return d;
}

bool definition_is_bulky(const struct definition *d)
{
    return arena_bytes(&d->arena) > BULKY_BYTES;
}

void definition_make_bare(struct definition *d)
{
    assert(d->shares == 0);
    size_t bytes = arena_bytes(&d->arena);
    mem_retag(MEM_ENGINE, MEM_EXEC, (int64_t)bytes);
    d->bytes -= min_u64(bytes, d->bytes);
    forget_parsed(d);
}

void definition_free(struct definition *d)
{
    if (d->shares > 0) {
        d->shares--;
        return;
    }
    definition_make_bare(d);
    mem_free(MEM_ENGINE, d->fields, d->fields_cap * sizeof *d->fields);
    mem_free(MEM_ENGINE, d->argv, d->argc * sizeof *d->argv);
    mem_free(MEM_ENGINE, d->text, d->text_bytes + 1);
    mem_free(MEM_ENGINE, d, sizeof *d);
}

bool definition_within(const struct definition *d, struct bytes prefix)
{
    for (uint32_t i = 0; i < d->prefixes.count; i++)
        if (bytes_is(d->prefixes.v[i], "*") || !bytes_has_prefix(d->prefixes.v[i], prefix))
            return false;
    return d->prefixes.count > 0;
}

bool definition_covers(const struct definition *d, uint8_t db, struct bytes key)
{
    if (db != d->db || !scope_holds(d->scope, key)) return false;
    key = scope_remove(d->scope, key);
    for (uint32_t i = 0; i < d->prefixes.count; i++) {
        struct bytes p = d->prefixes.v[i];
        if (p.len == 1 && p.data[0] == '*') return true;
        if (bytes_has_prefix(key, p)) return true;
    }
    return d->prefixes.count == 0;
}
