/* engines/search/index/define.h: the definition of an index, parsed from the arguments of
 * FT.CREATE. FT.ALTER appends fields to those arguments, so they are all that is kept and
 * logged. */
#ifndef MOON_SEARCH_INDEX_DEFINE_H
#define MOON_SEARCH_INDEX_DEFINE_H

#include "engines/json/path.h"
#include "engines/search/aggregate/expr.h"
#include "engines/search/args.h"
#include "engines/search/text/text.h"
#include "engines/search/vector/vector.h"
#include "shard/base/buf.h"
#include "shard/base/scope.h"

#define INDEX_FIELDS_MAX 1024u /* The limit is that of RediSearch. */
#define FILTER_NAMES_MAX 32u

enum field_kind {
    FIELD_TEXT,
    FIELD_TAG,
    FIELD_NUMERIC,
    FIELD_GEO,
    FIELD_VECTOR,
    FIELD_SPARSE,
    FIELD_SHAPE
};

struct field {
    /* `path` locates the field in the document, and `name` is what queries call it. */
    struct bytes path, name;
    const struct json_path *json; /* The parsed path, or NULL if the index is ON HASH. */
    enum field_kind kind;
    uint32_t text; /* For TEXT: its number among the text fields. */
    bool sortable, keeps_case, unindexed, knows_missing, knows_empty, with_suffixes;
    /* The field's bit in doc.has, for ismissing(). Only the first 64 fields with INDEXMISSING have
     * one. */
    uint64_t missing_bit;
    bool no_stem, case_sensitive, phonetic, planar;
    /* An internal, unnamed field after the user's fields: an unindexed TAG for LANGUAGE_FIELD, then
     * a NUMERIC for SCORE_FIELD. */
    bool is_hidden;
    char separator;
    double weight;
    /* Vector options. A SPARSE field uses only `dim`, where 0 allows any dimension. */
    struct vector_opts vector;
    double epsilon;
};

struct definition {
    uint64_t version; /* The catalog's change number when this definition was made. */
    uint8_t db;
    struct bytes name;
    /* The workspace prefix of the index's name. A workspace's index covers only the keys of that
     * workspace, and queries and hits name them without the prefix. */
    struct bytes scope;
    struct args options; /* The arguments after the name, as they were given. */
    struct args prefixes, stop_words;
    bool has_stop_words, skips_scan, no_offsets, no_frequencies, no_field_bits, no_highlight;
    bool no_stem, on_json, has_many_texts;
    bool parses_whole; /* Parsing keeps all paths, whatever they take. */
    uint32_t stemmed_bytes_min;
    struct bytes language, language_field, score_text, score_field, payload_field;
    double score, k1, b;
    int64_t retain_ms;    /* TEMPORAL RETAIN, or 0 if the index keeps no history. */
    uint64_t idle_ms_max; /* TEMPORARY, or 0 if the index is permanent. */
    /* The FILTER expression, which selects the hashes to index. Names in it refer to fields of the
     * hash, and `__key` to the key. */
    struct bytes filter_text;
    struct expr *filter;
    struct bytes *filter_names;
    uint32_t filter_names_count;
    struct arena arena; /* Holds the filter and the paths. */
    size_t bytes;       /* All that was allocated for the definition. */
    /* If not 0, the definition is bare: it lacks its parsed filter and paths, which take this much.
     * It then cannot read documents. */
    size_t missing_bytes;
    uint32_t shares; /* Its owners beyond the first: views, and indexes that were replaced. */
    struct field *fields;
    uint32_t fields_count, fields_cap, texts_count;
    uint32_t missing_count; /* The number of fields with a missing_bit. */
    /* The largest number of fields whose JSON paths can select the same value. It is 0, which
     * disables partial reindexing, if a path is not plain or too many overlap. */
    uint32_t json_overlap;
    uint32_t named_count; /* The number of fields that are not hidden. */
    struct bytes *argv;   /* The name, and then the options. */
    uint32_t argc;
    uint8_t *text; /* The storage that `argv` points into. */
    size_t text_bytes;
};

/* Parses and copies the arguments, of which argv[0] is the name. Returns NULL with an error reply's
 * text in `why`. The result is bare if it would be bulky. */
MUST_CHECK struct definition *definition_new(uint8_t db, uint64_t version, const struct bytes *argv,
                                             uint32_t argc, struct buf *why);
/* Adds an owner on the same shard, who also calls definition_free(). Returns `d`. */
struct definition *definition_share(struct definition *d);
struct definition *definition_whole_copy(const struct definition *d); /* It is never bare. */
/* True if the parsed filter and paths are worth freeing. They can take over 30 times their text. */
bool definition_is_bulky(const struct definition *d);
void definition_make_bare(struct definition *d);
void definition_free(struct definition *d);
/* Finds a field by the name that queries use. Returns NULL if there is none. */
const struct field *definition_field(const struct definition *d, struct bytes name);
/* Returns true if the key's name is covered. index_wants() also applies the FILTER. */
bool definition_covers(const struct definition *d, uint8_t db, struct bytes key);
/* Returns true if all keys that the index covers begin with this prefix. */
bool definition_within(const struct definition *d, struct bytes prefix);
const char *field_kind_name(enum field_kind kind);

#endif
