/* engines/search/index/info.c: FT.INFO and FT.TAGVALS. The names and their order are those of RediSearch, whose clients read them. */
#include <stdlib.h>

#include "engines/search/question.h"
#include "shard/base/limits.h"

/* ---- what a shard says of an index */

enum count {
    COUNT_DOCS,
    COUNT_LAST_DOC,
    COUNT_BYTES,
    COUNT_DOCS_BYTES,
    COUNT_TEXT_BYTES,
    COUNT_VECTOR_BYTES,
    COUNT_FAILURES,
    COUNT_SCANS,
    COUNT_USES,
    COUNTS,
};

static uint64_t vector_bytes(const struct index *ix)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < ix->def->fields_count; i++)
        if (ix->def->fields[i].kind == FIELD_VECTOR) bytes += vectors_bytes(ix->stores[i].vectors);
    return bytes;
}

bool answer_info(struct engine_state *e, struct engine_answer *a)
{
    struct arena arena;
    struct asked q;
    arena_init(&arena);
    question_read(&q, a->question, &arena);
    const struct index *ix = catalog_look(e, q.db, q.argv[1]);
    arena_free(&arena);
    if (ix == NULL) {
        answer_error(a->out, "Unknown index name");
        return false;
    }
    const uint64_t counts[COUNTS] = {
        [COUNT_DOCS] = ix->docs.count,
        [COUNT_LAST_DOC] = ix->docs.end,
        [COUNT_BYTES] = index_bytes(ix),
        [COUNT_DOCS_BYTES] = docs_bytes(&ix->docs),
        [COUNT_TEXT_BYTES] = ix->text != NULL ? text_bytes(ix->text) : 0,
        [COUNT_VECTOR_BYTES] = vector_bytes(ix),
        [COUNT_FAILURES] = ix->failures,
        [COUNT_SCANS] = ix->scans,
        [COUNT_USES] = ix->uses,
    };
    buf_add_byte(a->out, '+');
    buf_add(a->out, counts, sizeof counts);
    write_double(a->out, 1 - search_unread(ix));
    write_bytes(a->out, buf_bytes(&ix->error));
    write_bytes(a->out, buf_bytes(&ix->error_key));
    write_u32(a->out, ix->def->argc);
    for (uint32_t i = 0; i < ix->def->argc; i++)
        write_bytes(a->out, ix->def->argv[i]);
    return false;
}

/* ---- all of them */

struct told {
    uint64_t counts[COUNTS];
    double indexed; /* share of the keys */
    struct bytes error, error_key;
    struct definition *def;
};

static struct definition *read_definition(struct reader *r)
{
    uint32_t argc = read_u32(r);
    struct bytes *argv = mem_alloc(MEM_ENGINE, argc * sizeof *argv);
    struct buf why;
    buf_init(&why, MEM_ENGINE);
    for (uint32_t i = 0; i < argc; i++) {
        argv[i] = read_bytes(r);
        if (argv[i].data == NULL) argv[i] = BYTES_LIT("");
    }
    struct definition *d = definition_new(0, 0, argv, argc, &why);
    buf_free(&why);
    mem_free(MEM_ENGINE, argv, argc * sizeof *argv);
    return d;
}

static void add_up(struct told *t, const struct bytes *parts, uint32_t count)
{
    *t = (struct told){.error = BYTES_LIT("N/A"), .error_key = BYTES_LIT("N/A")};
    for (uint32_t i = 0; i < count; i++) {
        struct reader r = {parts[i].data, parts[i].data + parts[i].len};
        for (uint32_t n = 0; n < COUNTS; n++) {
            uint64_t v = read_u64(&r);
            if (n != COUNT_LAST_DOC)
                t->counts[n] += v;
            else if (v > t->counts[n])
                t->counts[n] = v;
        }
        t->indexed += read_double(&r);
        struct bytes error = read_bytes(&r), key = read_bytes(&r);
        if (error.len > 0) {
            t->error = error;
            t->error_key = key;
        }
        if (i == 0) t->def = read_definition(&r);
    }
    t->indexed /= count;
}

/* ---- the reply */

static void say(struct reply *r, const char *name, const char *value)
{
    reply_status(r, name);
    reply_status(r, value);
}

static void say_bytes(struct reply *r, const char *name, struct bytes value)
{
    reply_status(r, name);
    reply_bulk(r, value);
}

static void say_count(struct reply *r, const char *name, uint64_t value)
{
    reply_status(r, name);
    reply_i64(r, (int64_t)value);
}

static void say_double(struct reply *r, const char *name, double value)
{
    reply_status(r, name);
    reply_double(r, value);
}

static void say_mb(struct reply *r, const char *name, uint64_t bytes)
{
    say_double(r, name, (double)bytes / (1 << 20));
}

static uint32_t say_flags(struct reply *r, const struct field *f, bool counts_only)
{
    const struct {
        bool on;
        const char *name;
    } flags[] = {
        {f->case_sensitive, "CASESENSITIVE"},
        {f->sortable, "SORTABLE"},
        {f->sortable && f->keeps_case, "UNF"},
        {f->no_stem, "NOSTEM"},
        {f->unindexed, "NOINDEX"},
        {f->with_suffixes, "WITHSUFFIXTRIE"},
        {f->knows_empty, "INDEXEMPTY"},
        {f->knows_missing, "INDEXMISSING"},
    };
    uint32_t count = 0;
    for (uint32_t i = 0; i < COUNT_OF(flags); i++) {
        if (!flags[i].on) continue;
        if (!counts_only) reply_status(r, flags[i].name);
        count++;
    }
    return count;
}

static void say_vector(struct reply *r, const struct vector_opts *v)
{
    static const char *const types[] = {
        [VECTOR_FLOAT32] = "FLOAT32",   [VECTOR_FLOAT64] = "FLOAT64", [VECTOR_FLOAT16] = "FLOAT16",
        [VECTOR_BFLOAT16] = "BFLOAT16", [VECTOR_INT8] = "INT8",       [VECTOR_UINT8] = "UINT8"};
    static const char *const metrics[] = {
        [VECTOR_COSINE] = "COSINE", [VECTOR_L2] = "L2", [VECTOR_IP] = "IP"};
    char code[] = "TQ0";
    code[2] = (char)('0' + v->bits);
    say(r, "algorithm", v->flat ? "FLAT" : "HNSW");
    say(r, "data_type", types[v->type]);
    say_count(r, "dim", v->dim);
    say(r, "distance_metric", metrics[v->metric]);
    say(r, "quantization", v->bits == 0 ? "NONE" : code);
    if (v->flat) return;
    say_count(r, "M", v->m);
    say_count(r, "ef_construction", v->ef_construction);
}

/* RESP2 has flags behind the pairs, RESP3 in an array of their own. */
static void say_field(struct reply *r, const struct field *f)
{
    uint32_t flags = say_flags(r, f, true), pairs = 3;
    if (f->kind == FIELD_TEXT || f->kind == FIELD_TAG) pairs = 4;
    if (f->kind == FIELD_VECTOR) pairs = f->vector.flat ? 8 : 10;
    if (r->proto == 3)
        reply_map(r, pairs + 1);
    else
        reply_array(r, 2 * (int64_t)pairs + flags);
    say_bytes(r, "identifier", f->path);
    say_bytes(r, "attribute", f->name);
    say(r, "type", field_kind_name(f->kind));
    if (f->kind == FIELD_TEXT) say_double(r, "WEIGHT", f->weight);
    if (f->kind == FIELD_TAG) say_bytes(r, "SEPARATOR", bytes_view(&f->separator, 1));
    if (f->kind == FIELD_VECTOR) say_vector(r, &f->vector);
    if (r->proto == 3) {
        reply_status(r, "flags");
        reply_array(r, flags);
    }
    (void)say_flags(r, f, false);
}

static void say_definition(struct reply *r, const struct definition *d)
{
    say_bytes(r, "index_name", scope_strip(d->name));
    reply_status(r, "index_options");
    reply_array(r, d->no_offsets + d->no_frequencies + d->no_field_bits);
    if (d->no_offsets) reply_status(r, "NOOFFSETS");
    if (d->no_frequencies) reply_status(r, "NOFREQS");
    if (d->no_field_bits) reply_status(r, "NOFIELDS");
    reply_status(r, "index_definition");
    reply_map(r, 3);
    say(r, "key_type", "HASH");
    reply_status(r, "prefixes");
    reply_array(r, d->prefixes.count > 0 ? d->prefixes.count : 1);
    for (uint32_t i = 0; i < d->prefixes.count; i++)
        reply_bulk(r, d->prefixes.v[i]);
    if (d->prefixes.count == 0) reply_bulk_text(r, "");
    say_double(r, "default_score", d->score);
    reply_status(r, "attributes");
    reply_array(r, d->fields_count);
    for (uint32_t i = 0; i < d->fields_count; i++)
        say_field(r, &d->fields[i]);
}

static void say_errors(struct reply *r, const struct told *t)
{
    reply_status(r, "Index Errors");
    reply_map(r, 3);
    say_count(r, "indexing failures", t->counts[COUNT_FAILURES]);
    say_bytes(r, "last indexing error", t->error);
    say_bytes(r, "last indexing error key", t->error_key);
}

static void reply_told(struct reply *r, const struct told *t)
{
    assert(t->def != NULL);
    reply_map(r, 16);
    say_definition(r, t->def); /* 4 */
    say_count(r, "num_docs", t->counts[COUNT_DOCS]);
    say_count(r, "max_doc_id", t->counts[COUNT_LAST_DOC]);
    say_mb(r, "inverted_sz_mb", t->counts[COUNT_TEXT_BYTES]);
    say_mb(r, "vector_index_sz_mb", t->counts[COUNT_VECTOR_BYTES]);
    say_mb(r, "doc_table_size_mb", t->counts[COUNT_DOCS_BYTES]);
    say_mb(r, "total_index_memory_sz_mb", t->counts[COUNT_BYTES]);
    say_count(r, "hash_indexing_failures", t->counts[COUNT_FAILURES]);
    say_count(r, "indexing", t->counts[COUNT_SCANS] > 0);
    say_double(r, "percent_indexed", t->indexed);
    say_count(r, "number_of_uses", t->counts[COUNT_USES]);
    say_count(r, "cleaning", 0);
    say_errors(r, t);
}

static void join_info(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct bytes part[ANSWER_PARTS_MAX];
    struct told t;
    (void)arg;
    if (answers_failed(c, part, parts, count)) return;
    add_up(&t, part, count);
    reply_told(c->reply, &t);
    definition_free(t.def);
}

static void ask(struct call *c, enum question kind, const struct bytes *argv, uint32_t argc,
                engine_join *join, void *arg)
{
    struct buf question;
    buf_init(&question, MEM_ENGINE);
    question_write(&question, kind, c->db, argv, argc);
    engine_ask(c, &search_engine, buf_bytes(&question), join, arg);
    buf_free(&question);
}

void ask_info(struct call *c, struct bytes index, engine_join *join, void *arg)
{
    const struct bytes argv[] = {c->argv[0], index};
    ask(c, ASK_INFO, argv, 2, join, arg);
}

void search__run_info(struct call *c)
{
    ask_info(c, c->argv[1], join_info, NULL);
}

/* ---- FT.TAGVALS */

static bool write_tag(void *ctx, struct bytes tag, uint64_t docs)
{
    (void)docs;
    write_bytes(ctx, tag);
    return true;
}

bool answer_tags(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    struct arena arena;
    struct asked q;
    arena_init(&arena);
    question_read(&q, a->question, &arena);
    struct index *ix = catalog_look(e, q.db, q.argv[1]);
    const struct field *f = ix == NULL ? NULL : definition_field(ix->def, q.argv[2]);
    arena_free(&arena);
    if (f == NULL || f->kind != FIELD_TAG) {
        answer_error(a->out, ix == NULL  ? "Unknown Index name"
                             : f == NULL ? "No such field"
                                         : "Not a tag field");
        return false;
    }
    if (!search_build(e, ix, slice_until(budget_us))) {
        if (a->cancelled) answer_error(a->out, ERR_CANCELLED);
        return !a->cancelled;
    }
    buf_add_byte(a->out, '+');
    tags_each(ix->stores[f - ix->def->fields].tags, write_tag, a->out);
    return false;
}

static int by_bytes(const void *a, const void *b)
{
    return bytes_compare(*(const struct bytes *)a, *(const struct bytes *)b);
}

static void join_tags(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct bytes part[ANSWER_PARTS_MAX];
    size_t all = 0, kept = 0;
    (void)arg;
    if (answers_failed(c, part, parts, count)) return;
    for (uint32_t i = 0; i < count; i++)
        for (struct reader r = {part[i].data, part[i].data + part[i].len}; r.at < r.end; all++)
            (void)read_bytes(&r);
    struct bytes *tags = mem_alloc(MEM_ENGINE, all * sizeof *tags + 1);
    for (uint32_t i = 0; i < count; i++)
        for (struct reader r = {part[i].data, part[i].data + part[i].len}; r.at < r.end;)
            tags[kept++] = read_bytes(&r);
    qsort(tags, all, sizeof *tags, by_bytes);
    kept = 0;
    for (size_t i = 0; i < all; i++)
        if (kept == 0 || !bytes_equal(tags[i], tags[kept - 1])) tags[kept++] = tags[i];
    reply_set(c->reply, (int64_t)kept);
    for (size_t i = 0; i < kept; i++)
        reply_bulk(c->reply, tags[i]);
    mem_free(MEM_ENGINE, tags, all * sizeof *tags + 1);
}

void search__run_tagvals(struct call *c)
{
    ask(c, ASK_TAGS, c->argv, c->argc, join_tags, NULL);
}
