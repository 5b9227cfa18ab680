/* This file reads index definitions as RediSearch 2.0 to 8.0 wrote them (versions 17 to 24). Later
 * versions add numbers after a field and after an index, so the reader skips numbers where it
 * expects a string. An index that does not match the layout is reported and left out.
 *
 *   index   name | flags | fields | rule | [stop words] | [synonyms] | timeout | aliases
 *   field   name | [path] | type | options | position among the sortable fields | options of its type */
#include "shard/rdb/indexes.h"

#include "shard/base/codec.h"
#include "shard/base/log.h"
#include "shard/base/num.h"
#include "shard/rdb/indexes_priv.h"
#include "shard/rdb/module.h"
#include "shard/rdb/rdb.h"

enum {
    WITH_PATHS = 18,
    WITH_VECTOR_BYTES = 20,
    WITH_SEVERAL_VECTORS = 21,
    WITH_COORDINATES = 23,
    WITH_INDEX_ALL = 24
};
#define WORDS_PER_COMMAND 500u

const char *const index_vector_types[] = {"FLOAT32", "FLOAT64", "BFLOAT16",
                                          "FLOAT16", "INT8",    "UINT8"};
const unsigned char index_vector_type_bytes[] = {4, 8, 2, 2, 1, 1};
const char *const index_metrics[] = {"L2", "IP", "COSINE"};
const char *const index_field_options[] = {
    "SORTABLE", "NOSTEM",         "NOINDEX", "PHONETIC",   NULL,
    "UNF",      "WITHSUFFIXTRIE", NULL,      "INDEXEMPTY", "INDEXMISSING"};
const char *const index_rule_options[] = {"FILTER", "LANGUAGE_FIELD", "SCORE_FIELD",
                                          "PAYLOAD_FIELD"};
const char *const index_languages[] = {
    "english",   "arabic",     "basque",     "catalan", "chinese",    "danish",
    "dutch",     "finnish",    "french",     "german",  "greek",      "hindi",
    "hungarian", "italian",    "indonesian", "irish",   "lithuanian", "nepali",
    "norwegian", "portuguese", "romanian",   "russian", "spanish",    "swedish",
    "tamil",     "turkish",    "armenian",   "serbian", "yiddish"};

struct reader {
    struct rdb_in *in;
    uint32_t version;
    bool lost; /* The input did not match the layout, so reading has stopped. */
    /* A list of command arguments. Each is a varint length and its bytes. A command is the varint
     * count of its arguments, followed by them. */
    struct words {
        struct buf all;
        uint32_t count;
    } name, head, schema;
    struct buf *out;
};

/* ---- Reading the parts of module data. */

static bool comes(struct reader *r, enum rdb_field part)
{
    r->lost = r->lost || rdb_module_peek(r->in) != part;
    return !r->lost;
}

static uint64_t number(struct reader *r)
{
    uint64_t v = 0;
    r->lost = !comes(r, RDB_FIELD_UNSIGNED) || !rdb_module_take_unsigned(r->in, &v);
    return v;
}

static double real(struct reader *r)
{
    double v = 0;
    r->lost = !comes(r, RDB_FIELD_DOUBLE) || !rdb_module_take_double(r->in, &v);
    return v;
}

/* Reads a string, and drops the terminating zero byte that most of them have. */
static struct bytes text(struct reader *r)
{
    struct bytes v = BYTES_LIT("");
    r->lost = !comes(r, RDB_FIELD_TEXT) || !rdb_module_take_text(r->in, RDB_KEPT, &v);
    if (r->lost) return BYTES_LIT("");
    v.len -= v.len > 0 && v.data[v.len - 1] == 0;
    return v;
}

static void pass_numbers(struct reader *r)
{
    for (enum rdb_field part;
         !r->lost && (part = rdb_module_peek(r->in)) != RDB_FIELD_TEXT && part != RDB_FIELD_END;)
        r->lost = !rdb_module_skip_part(r->in);
}

/* ---- Building the arguments of a command */

static void add(struct words *to, struct bytes word)
{
    uint8_t *at = buf_room(&to->all, VARINT_BYTES_MAX);
    to->all.len += (size_t)(varint_put(at, word.len) - at);
    buf_add_bytes(&to->all, word);
    to->count++;
}

static void add_word(struct words *to, const char *word)
{
    add(to, bytes_of(word));
}

static void add_count(struct words *to, const char *name, uint64_t v)
{
    char digits[NUM_I64_TEXT_MAX];
    add_word(to, name);
    add(to, bytes_view(digits, num_format_u64(digits, v)));
}

static void add_real(struct words *to, const char *name, double v)
{
    char digits[NUM_DOUBLE_TEXT_MAX];
    add_word(to, name);
    add(to, bytes_view(digits, num_format_double(digits, v)));
}

static void move(struct words *to, struct words *from)
{
    buf_add_bytes(&to->all, buf_bytes(&from->all));
    to->count += from->count;
    from->all.len = from->count = 0;
}

static void add_name(struct reader *r)
{
    buf_add_bytes(&r->head.all, buf_bytes(&r->name.all));
    r->head.count += r->name.count;
}

static void begin(struct reader *r, const char *command)
{
    add_word(&r->head, command);
    add_name(r);
}

static void finish(struct reader *r)
{
    uint8_t *at = buf_room(r->out, VARINT_BYTES_MAX);
    r->out->len += (size_t)(varint_put(at, r->head.count) - at);
    buf_add_bytes(r->out, buf_bytes(&r->head.all));
    r->head.all.len = r->head.count = 0;
}

static void read_name(struct reader *r)
{
    r->name.all.len = r->name.count = 0;
    add(&r->name, text(r));
}

uint32_t rdb_take_command(struct bytes *commands, struct buf *argv)
{
    uint64_t count = 0, len = 0;
    if (commands->len == 0) return 0;
    const uint8_t *end = commands->data + commands->len,
                  *at = varint_get(commands->data, end, &count);
    argv->len = 0;
    for (uint64_t i = 0; i < count; i++, at += len) {
        at = varint_get(at, end, &len);
        buf_add(argv, &(struct bytes){at, len}, sizeof(struct bytes));
    }
    *commands = bytes_view(at, (size_t)(end - at));
    return (uint32_t)count;
}

/* ---- fields */

static const char *choose(struct reader *r, const char *const *names, size_t count, uint64_t v)
{
    r->lost |= v >= count;
    return names[v < count ? v : 0];
}

/* Older versions store an initial capacity before the three numbers. Newer versions store a
 * fraction, EPSILON, right after them. */
static void read_graph_options(struct reader *r, struct words *options)
{
    uint64_t n[4] = {0};
    for (uint32_t i = 0; i < 3; i++)
        n[i] = number(r);
    bool has_capacity = rdb_module_peek(r->in) == RDB_FIELD_UNSIGNED;
    if (has_capacity) n[3] = number(r);
    add_count(options, "M", n[has_capacity]);
    add_count(options, "EF_CONSTRUCTION", n[has_capacity + 1]);
    /* Omit EF_RUNTIME if it is Redis's default, so that Moon uses its own, better default. */
    if (n[has_capacity + 2] != DEFAULT_EF_RUNTIME)
        add_count(options, "EF_RUNTIME", n[has_capacity + 2]);
}

static void read_vector(struct reader *r)
{
    struct words options = {.all.tag = MEM_EXEC};
    uint64_t bytes = r->version >= WITH_VECTOR_BYTES ? number(r) : 0, algorithm = number(r);
    if (algorithm == TIERED) {
        algorithm = number(r);
        (void)number(r);
    }
    uint64_t type = number(r), dim = number(r);
    add_word(&options, "TYPE");
    add_word(&options, choose(r, index_vector_types, COUNT_OF(index_vector_types), type));
    add_count(&options, "DIM", dim);
    add_word(&options, "DISTANCE_METRIC");
    add_word(&options, choose(r, index_metrics, COUNT_OF(index_metrics), number(r)));
    r->lost = r->lost || (bytes != 0 && bytes != dim * index_vector_type_bytes[type]);
    if (r->version >= WITH_SEVERAL_VECTORS) (void)number(r);
    if (algorithm == HNSW) read_graph_options(r, &options);
    add_word(&r->schema, "VECTOR");
    add_count(&r->schema, algorithm == FLAT ? "FLAT" : "HNSW", options.count);
    move(&r->schema, &options);
    buf_free(&options.all);
}

static void read_type(struct reader *r, uint64_t type)
{
    struct words *to = &r->schema;
    if (type == TEXT) {
        add_word(to, "TEXT");
        (void)number(r);
        add_real(to, "WEIGHT", real(r));
    } else if (type == TAG) {
        add_word(to, "TAG");
        if (number(r) & 1) add_word(to, "CASESENSITIVE");
        struct bytes separator = text(r);
        if (separator.len > 0) add_word(to, "SEPARATOR");
        if (separator.len > 0) add(to, separator);
    } else if (type == GEOSHAPE) {
        add_word(to, "GEOSHAPE");
        add_word(to, r->version >= WITH_COORDINATES && number(r) != 0 ? "SPHERICAL" : "FLAT");
    } else if (type == VECTOR) {
        read_vector(r);
    } else {
        add_word(to, type == NUMERIC ? "NUMERIC" : "GEO");
        r->lost |= type != NUMERIC && type != GEO;
    }
}

static void read_field(struct reader *r)
{
    struct words name = {.all.tag = MEM_EXEC};
    add(&name, text(r));
    if (r->version >= WITH_PATHS && number(r) != 0) {
        add(&r->schema, text(r));
        add_word(&r->schema, "AS");
    }
    move(&r->schema, &name);
    buf_free(&name.all);
    uint64_t type = number(r), bits = number(r);
    (void)number(r);
    read_type(r, type);
    for (uint32_t i = 0; i < COUNT_OF(index_field_options); i++) {
        if (index_field_options[i] == NULL || !(bits >> i & 1)) continue;
        add_word(&r->schema, index_field_options[i]);
        if (strcmp(index_field_options[i], "PHONETIC") == 0) add_word(&r->schema, "dm:en");
    }
    pass_numbers(r);
}

/* ---- indexes */

static void read_list(struct reader *r, const char *name)
{
    uint64_t count = number(r);
    if (count > 0 || strcmp(name, "PREFIX") != 0) add_count(&r->head, name, count);
    for (; count > 0 && !r->lost; count--)
        add(&r->head, text(r));
}

static void read_rule(struct reader *r)
{
    add_word(&r->head, "ON");
    add(&r->head, text(r));
    read_list(r, "PREFIX");
    for (size_t i = 0; i < COUNT_OF(index_rule_options); i++) {
        if (number(r) == 0) continue;
        struct bytes value = text(r);
        /* Skip the default language field, which old versions always stored. */
        if (bytes_is(value, "__language")) continue;
        add_word(&r->head, index_rule_options[i]);
        add(&r->head, value);
    }
    add_real(&r->head, "SCORE", real(r));
    add_word(&r->head, "LANGUAGE");
    add_word(&r->head, choose(r, index_languages, COUNT_OF(index_languages), number(r)));
    if (r->version >= WITH_INDEX_ALL) (void)number(r);
}

static void read_synonyms(struct reader *r)
{
    struct buf word = {.tag = MEM_EXEC};
    for (uint64_t words = number(r); words > 0 && !r->lost; words--) {
        word.len = 0;
        buf_add_bytes(&word, text(r));
        for (uint64_t groups = number(r); groups > 0 && !r->lost; groups--) {
            begin(r, "FT.SYNUPDATE");
            add(&r->head, text(r));
            add(&r->head, buf_bytes(&word));
            finish(r);
        }
    }
    buf_free(&word);
}

/* Translates an index into FT.CREATE. SKIPINITIALSCAN is dropped, because Redis too indexes all
 * keys that it loads. TEMPORARY is dropped as well, so the index is permanent. */
static void read_index(struct reader *r)
{
    read_name(r);
    begin(r, "FT.CREATE");
    uint64_t flags = number(r);
    add_word(&r->schema, "SCHEMA");
    for (uint64_t fields = number(r); fields > 0 && !r->lost; fields--)
        read_field(r);
    read_rule(r);
    if (flags & STOP_WORDS) read_list(r, "STOPWORDS");
    if (!(flags & OFFSETS)) add_word(&r->head, "NOOFFSETS");
    if (!(flags & FIELD_BITS)) add_word(&r->head, "NOFIELDS");
    if (!(flags & FREQUENCIES)) add_word(&r->head, "NOFREQS");
    if (!(flags & BYTE_OFFSETS)) add_word(&r->head, "NOHL");
    if (flags & MANY_TEXTS) add_word(&r->head, "MAXTEXTFIELDS");
    move(&r->head, &r->schema);
    finish(r);
    if (flags & SYNONYMS) read_synonyms(r);
    (void)number(r);
    for (uint64_t aliases = number(r); aliases > 0 && !r->lost; aliases--) {
        add_word(&r->head, "FT.ALIASADD");
        add(&r->head, text(r));
        add_name(r);
        finish(r);
    }
    pass_numbers(r);
}

static void read_dictionary(struct reader *r)
{
    read_name(r);
    for (uint64_t left = number(r); left > 0 && !r->lost; finish(r)) {
        begin(r, "FT.DICTADD");
        for (uint32_t i = 0; i < WORDS_PER_COMMAND && left > 0 && !r->lost; i++, left--) {
            add(&r->head, text(r));
            pass_numbers(r);
        }
    }
}

static void read_all(struct reader *r, const char *what, void (*read_one)(struct reader *r))
{
    uint64_t left = rdb_module_peek(r->in) != RDB_FIELD_END ? number(r) : 0, len = 0;
    size_t whole = 0;
    for (; left > 0 && !r->lost; left -= !r->lost) {
        whole = r->out->len;
        read_one(r);
    }
    if (r->lost) r->out->len = whole;
    if (!r->lost || !r->in->reports || r->in->rc != RC_OK) return;
    const uint8_t *name =
        r->name.count > 0 ? varint_get(r->name.all.data, r->name.all.data + r->name.all.len, &len)
                          : NULL;
    log_warning("rdb",
                "%llu{count} %s{what} of Redis, from \"%.*s{name}\" on, are NOT taken over: Moon "
                "cannot read their "
                "version %u{version}. "
                "Make them again by their commands",
                (unsigned long long)left, what, (int)(len < 100 ? len : 100),
                name != NULL ? (const char *)name : "", r->version);
}

bool rdb_take_module_aux(struct rdb_in *in)
{
    char module[RDB_MODULE_NAME_BYTES];
    uint64_t when;
    struct reader r = {.in = in, .out = &in->text[RDB_REWRITTEN]};
    r.name.all.tag = r.head.all.tag = r.schema.all.tag = MEM_EXEC;
    r.out->len = 0;
    if (!rdb_take_module_name(in, module, &r.version) || !rdb_module_take_unsigned(in, &when))
        return false;
    if (strcmp(module, "ft_index0") == 0)
        read_all(&r, "search indexes", read_index);
    else if (strcmp(module, "scdtype00") == 0)
        read_all(&r, "dictionaries", read_dictionary);
    else if (in->reports && strcmp(module, "Vk-Search") == 0)
        log_warning("rdb", "indexes of Valkey Search are NOT taken over: make them again with "
                           "FT.CREATE. FT._LIST on Valkey names them");
    else if (in->reports)
        log_notice("rdb", "what the module type %s{name} keeps beside its keys is left out",
                   module);
    buf_free(&r.name.all);
    buf_free(&r.head.all);
    buf_free(&r.schema.all);
    return rdb_module_skip_parts(in);
}
