/* engines/search/index/info.c: FT.INFO. The names and their order are those of RediSearch, whose clients read them. */
#include <math.h>
#include <stdlib.h>

#include "engines/search/index/room.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/question.h"
#include "engines/search/temporary.h"
#include "engines/search/vector/saved.h"
#include "shard/base/limits.h"

/* ---- One shard's report on an index. */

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

enum more_count {
    MORE_TERMS,
    MORE_RECORDS,
    MORE_KEYS_BYTES,
    MORE_SORTABLE_BYTES,
    MORE_TAG_BYTES,
    MORE_SHAPE_BYTES,
    MORE_PLACES,
    MORE_PLACE_BYTES,
    MORE_DICTIONARY_BYTES,
    MORE_CLEANINGS,
    MORE_CLEANING_NS,
    MORE_CLEANED_BYTES,
    MORE_BLOCKS,
    MORE_INDEXING_NS,
    MORE_LAST_CLEANING_NS,
    MORE_DIALECTS, /* A bit set, not a count. */
    MORE_IDLE_MS,  /* Merged by taking the minimum over all shards. */
    MORE_COUNTS,
};

static uint64_t vector_bytes(const struct index *ix)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < ix->def->fields_count; i++)
        if (ix->def->fields[i].kind == FIELD_VECTOR) bytes += vectors_bytes(ix->stores[i].vectors);
    return bytes;
}

static uint64_t sortable_bytes(const struct index *ix)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < ix->def->fields_count; i++)
        if (index_labels(ix, &ix->def->fields[i]) != NULL)
            bytes += labels_bytes(ix->stores[i].labels);
    return bytes;
}

static void count_text(struct text_figures f, uint64_t *counts)
{
    double place_bytes =
        f.places_written > 0 ? (double)f.place_bytes_written / (double)f.places_written : 1;
    counts[MORE_TERMS] = f.terms;
    counts[MORE_RECORDS] = f.records;
    counts[MORE_BLOCKS] = f.blocks;
    counts[MORE_LAST_CLEANING_NS] = f.last_cleaning_ns;
    counts[MORE_PLACES] = f.places;
    counts[MORE_PLACE_BYTES] = (uint64_t)((double)f.places * place_bytes);
    counts[MORE_DICTIONARY_BYTES] = f.dictionary_bytes;
    counts[MORE_CLEANINGS] = f.cleanings;
    counts[MORE_CLEANING_NS] = f.cleaning_ns;
    counts[MORE_CLEANED_BYTES] = f.cleaned_bytes > 0 ? (uint64_t)f.cleaned_bytes : 0;
}

/* Writes the additional counts. They come last in the answer, because older nodes neither write nor
 * read them. */
static void write_more(const struct index *ix, struct buf *out)
{
    uint64_t counts[MORE_COUNTS] = {[MORE_KEYS_BYTES] = table_bytes(&ix->docs.by_key),
                                    [MORE_SORTABLE_BYTES] = sortable_bytes(ix),
                                    [MORE_INDEXING_NS] = ix->indexing_ns,
                                    [MORE_DIALECTS] = ix->dialects,
                                    [MORE_IDLE_MS] = index_idle_ms(ix)};
    if (ix->text != NULL) count_text(text_figures(ix->text), counts);
    for (uint32_t i = 0; i < ix->def->fields_count; i++) {
        enum field_kind kind = ix->def->fields[i].kind;
        if (kind == FIELD_TAG) counts[MORE_TAG_BYTES] += tags_bytes(ix->stores[i].tags);
        if (kind == FIELD_SHAPE) counts[MORE_SHAPE_BYTES] += shapes_bytes(ix->stores[i].shapes);
    }
    buf_add(out, counts, sizeof counts);
    for (uint32_t i = 0; i < ix->def->fields_count; i++) {
        const struct failures *f =
            ix->field_failures != NULL ? &ix->field_failures[i] : &(struct failures){0};
        const struct vectors *v =
            ix->def->fields[i].kind == FIELD_VECTOR ? ix->stores[i].vectors : NULL;
        write_u64(out, f->count);
        write_bytes(out, buf_bytes(&f->error));
        write_bytes(out, buf_bytes(&f->key));
        write_u64(out, v != NULL ? vectors_restored(v) : 0);
        write_u64(out, v != NULL ? vectors_count(v) : 0);
        write_double(out, v != NULL ? vectors_recall(v) : 1);
    }
}

static void write_info(const struct index *ix, struct buf *out)
{
    const uint64_t counts[COUNTS] = {
        [COUNT_DOCS] = ix->docs.count,
        [COUNT_LAST_DOC] = ix->docs.end,
        [COUNT_BYTES] = index_bytes(ix),
        [COUNT_DOCS_BYTES] = docs_bytes(&ix->docs),
        [COUNT_TEXT_BYTES] = ix->text != NULL ? text_bytes(ix->text) : 0,
        [COUNT_VECTOR_BYTES] = vector_bytes(ix),
        [COUNT_FAILURES] = ix->failures + room_is_suspended(ix),
        [COUNT_SCANS] = index_is_building(ix) || index_backlog(ix) > 0,
        [COUNT_USES] = ix->uses,
    };
    buf_add_byte(out, '+');
    buf_add(out, counts, sizeof counts);
    write_double(out,
                 room_is_suspended(ix) ? 0 : (1 - search_unread(ix)) * (1 - index_backlog(ix)));
    struct buf why = {.tag = MEM_ENGINE};
    write_bytes(out, buf_bytes(room_refuses(ix, &why) ? &why : &ix->error));
    buf_free(&why);
    write_bytes(out, buf_bytes(&ix->error_key));
    write_u32(out, ix->def->argc);
    for (uint32_t i = 0; i < ix->def->argc; i++)
        write_bytes(out, ix->def->argv[i]);
    write_more(ix, out);
}

/* FT.COMPACT sends the same request as FT.INFO, but first runs the index's background work. Under
 * steady writes that work never ends, so it stops once there have been more writes than the index
 * has documents. */
static bool compacts_more(struct engine_state *e, struct index *ix, struct engine_answer *a,
                          uint32_t budget_us)
{
    if (a->job == NULL) a->job = (void *)(uintptr_t)(ix->changes + 1);
    uint64_t changes = ix->changes + 1 - (uintptr_t)a->job;
    if (a->cancelled || !search_build(e, ix, slice_until(budget_us))) return !a->cancelled;
    return !ix->dropped && changes <= ix->docs.count && index_work(ix, budget_us);
}

bool answer_info(struct engine_state *e, struct engine_answer *a, uint32_t budget_us)
{
    struct arena arena;
    struct asked q;
    arena_init(&arena);
    question_read(&q, a->question, &arena);
    struct index *ix = catalog_look(e, q.db, q.argv[1]);
    bool compacts = q.argc > 2;
    if (ix != NULL && bytes_is(q.argv[0], "FT.INFO")) ix->uses++;
    if (ix != NULL && bytes_is(q.argv[0], "FT.CURSOR")) search_keep_alive(ix);
    arena_free(&arena);
    if (ix != NULL && compacts && compacts_more(e, ix, a, budget_us)) return true;
    if (ix != NULL)
        write_info(ix, a->out);
    else
        answer_error(a->out, ERR_NO_INDEX);
    return false;
}

/* ---- Adding up the shards' answers. */

struct field_summary {
    uint64_t failures, vectors, restored;
    struct bytes error, key;
    double recalled; /* The number of vectors times their recall. */
};

struct summary {
    uint64_t counts[COUNTS], more[MORE_COUNTS];
    double indexed; /* The share of the keys that is indexed. */
    struct field_summary all, *fields;
    struct definition *def;
    struct arena arena;
};

static void read_definition(struct summary *t, struct reader *r)
{
    uint32_t argc = read_u32(r);
    struct bytes *argv = arena_alloc(&t->arena, argc * sizeof *argv);
    struct buf why = {.tag = MEM_ENGINE};
    for (uint32_t i = 0; i < argc; i++) {
        argv[i] = read_bytes(r);
        if (argv[i].data == NULL) argv[i] = BYTES_LIT("");
    }
    if (t->def != NULL) return;
    t->def = definition_new(0, 0, argv, argc, &why);
    assert(t->def != NULL);
    buf_free(&why);
    size_t bytes = t->def->fields_count * sizeof *t->fields;
    t->fields = memset(arena_alloc(&t->arena, bytes), 0, bytes);
}

static void read_error(struct field_summary *f, struct reader *r)
{
    struct bytes error = read_bytes(r), key = read_bytes(r);
    if (error.len == 0) return;
    f->error = error;
    f->key = key;
}

static void read_more(struct summary *t, struct reader *r)
{
    for (uint32_t n = 0; n < MORE_COUNTS && r->at < r->end; n++) {
        uint64_t v = read_u64(r), *all = &t->more[n];
        *all = n == MORE_DIALECTS ? *all | v : n != MORE_IDLE_MS ? *all + v : v < *all ? v : *all;
    }
    for (struct field_summary *f = t->fields;
         f < t->fields + t->def->fields_count && r->at < r->end; f++) {
        f->failures += read_u64(r);
        read_error(f, r);
        f->restored += read_u64(r);
        uint64_t vectors = read_u64(r);
        f->vectors += vectors;
        f->recalled += (double)vectors * read_double(r);
    }
}

static void add_up(struct summary *t, const struct bytes *parts, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        struct reader r = {parts[i].data, parts[i].data + parts[i].len};
        for (uint32_t n = 0; n < COUNTS; n++) {
            uint64_t v = read_u64(&r);
            if (n != COUNT_LAST_DOC && n != COUNT_USES)
                t->counts[n] += v;
            else if (v > t->counts[n])
                t->counts[n] = v;
        }
        t->indexed += read_double(&r);
        read_error(&t->all, &r);
        read_definition(t, &r);
        read_more(t, &r);
    }
    t->all.failures = t->counts[COUNT_FAILURES];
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

/* RESP2 has the flags after the pairs, and RESP3 in an array of their own. */
static void say_field(struct reply *r, const struct field *f)
{
    uint32_t flags = say_flags(r, f, true), pairs = 3;
    if (f->kind == FIELD_TEXT || f->kind == FIELD_TAG || f->kind == FIELD_SHAPE) pairs = 4;
    if (f->kind == FIELD_VECTOR) pairs = f->vector.flat ? 8 : 10;
    if (r->proto == 3)
        reply_map(r, pairs + 1);
    else
        reply_array(r, 2 * (int64_t)pairs + flags);
    say_bytes(r, "identifier", f->path);
    say_bytes(r, "attribute", f->name);
    say(r, "type", field_kind_name(f->kind));
    if (f->kind == FIELD_TEXT) say_double(r, "WEIGHT", f->weight);
    if (f->kind == FIELD_TAG)
        say_bytes(r, "SEPARATOR", bytes_view(&f->separator, f->separator != 0));
    if (f->kind == FIELD_SHAPE) say(r, "coord_system", f->planar ? "FLAT" : "SPHERICAL");
    if (f->kind == FIELD_VECTOR) say_vector(r, &f->vector);
    if (r->proto == 3) {
        reply_status(r, "flags");
        reply_array(r, flags);
    }
    (void)say_flags(r, f, false);
}

static void say_list(struct reply *r, const char *name, const struct args *list)
{
    reply_status(r, name);
    reply_array(r, list->count);
    for (uint32_t i = 0; i < list->count; i++)
        reply_bulk(r, list->v[i]);
}

static void say_rule(struct reply *r, const struct definition *d)
{
    bool has_filter = d->filter_text.data != NULL, has_language = !bytes_is(d->language, "english");
    bool has_score = d->score_field.data != NULL, has_payload = d->payload_field.data != NULL;
    reply_status(r, "index_definition");
    reply_map(r, 3 + (d->language_field.data != NULL) + has_filter + has_language + has_score +
                     has_payload);
    say(r, "key_type", d->on_json ? "JSON" : "HASH");
    say_list(r, "prefixes",
             d->prefixes.count > 0 ? &d->prefixes
                                   : &(struct args){.v = &BYTES_LIT(""), .count = 1});
    if (has_filter) say_bytes(r, "filter", d->filter_text);
    if (has_language) say_bytes(r, "default_language", d->language);
    if (d->language_field.data != NULL) say_bytes(r, "language_field", d->language_field);
    say_double(r, "default_score", d->score);
    if (has_score) say_bytes(r, "score_field", d->score_field);
    if (has_payload) say_bytes(r, "payload_field", d->payload_field);
}

static void say_definition(struct reply *r, const struct definition *d)
{
    bool no_highlight = d->no_highlight || d->no_offsets;
    /* RediSearch sets MAXTEXTFIELDS automatically above 32 text fields. */
    bool is_wide = d->has_many_texts || d->texts_count > 32;
    say_bytes(r, "index_name", scope_strip(d->name));
    reply_status(r, "index_options");
    reply_array(r, d->no_offsets + d->no_frequencies + d->no_field_bits + no_highlight + is_wide);
    if (d->no_frequencies) reply_status(r, "NOFREQS");
    if (d->no_field_bits) reply_status(r, "NOFIELDS");
    if (d->no_offsets) reply_status(r, "NOOFFSETS");
    if (no_highlight) reply_status(r, "NOHL");
    if (is_wide) reply_status(r, "MAXTEXTFIELDS");
    say_rule(r, d);
    reply_status(r, "attributes");
    reply_array(r, d->named_count);
    for (uint32_t i = 0; i < d->named_count; i++)
        say_field(r, &d->fields[i]);
}

static void say_errors(struct reply *r, const struct field_summary *f)
{
    reply_status(r, "Index Errors");
    reply_map(r, 3);
    say_count(r, "indexing failures", f->failures);
    say_bytes(r, "last indexing error", f->error.len > 0 ? f->error : BYTES_LIT("N/A"));
    say_bytes(r, "last indexing error key", f->error.len > 0 ? f->key : BYTES_LIT("N/A"));
}

static void say_statistics(struct reply *r, const struct summary *t)
{
    reply_status(r, "field statistics");
    reply_array(r, t->def->named_count);
    for (uint32_t i = 0; i < t->def->named_count; i++) {
        const struct field *f = &t->def->fields[i];
        const struct field_summary *summary = &t->fields[i];
        reply_map(r, f->kind == FIELD_VECTOR ? 5 : 3);
        say_bytes(r, "identifier", f->path);
        say_bytes(r, "attribute", f->name);
        say_errors(r, summary);
        if (f->kind != FIELD_VECTOR) continue;
        double recall = summary->vectors > 0 ? summary->recalled / (double)summary->vectors : 1;
        say_double(r, "sampled_recall", round(recall * 1000) / 1000);
        say_count(r, "restored_vectors", summary->restored);
    }
}

static void say_share(struct reply *r, const char *name, uint64_t some, uint64_t of)
{
    say_double(r, name, of > 0 ? (double)some / (double)of : 0);
}

/* Replies with 19 pairs. */
static void say_sizes(struct reply *r, const struct summary *t)
{
    say_count(r, "num_docs", t->counts[COUNT_DOCS]);
    say_count(r, "max_doc_id", t->counts[COUNT_LAST_DOC]);
    say_count(r, "num_terms", t->more[MORE_TERMS]);
    say_count(r, "num_records", t->more[MORE_RECORDS]);
    say_mb(r, "inverted_sz_mb", t->counts[COUNT_TEXT_BYTES]);
    say_mb(r, "vector_index_sz_mb", t->counts[COUNT_VECTOR_BYTES]);
    say_count(r, "total_inverted_index_blocks", t->more[MORE_BLOCKS]);
    say_mb(r, "offset_vectors_sz_mb", t->more[MORE_PLACE_BYTES]);
    say_mb(r, "doc_table_size_mb", t->counts[COUNT_DOCS_BYTES]);
    say_mb(r, "sortable_values_size_mb", t->more[MORE_SORTABLE_BYTES]);
    say_mb(r, "key_table_size_mb", t->more[MORE_KEYS_BYTES]);
    say_mb(r, "tag_overhead_sz_mb", t->more[MORE_TAG_BYTES]);
    say_mb(r, "text_overhead_sz_mb", t->more[MORE_DICTIONARY_BYTES]);
    say_mb(r, "total_index_memory_sz_mb", t->counts[COUNT_BYTES]);
    say_mb(r, "geoshapes_sz_mb", t->more[MORE_SHAPE_BYTES]);
    say_share(r, "records_per_doc_avg", t->more[MORE_RECORDS], t->counts[COUNT_DOCS]);
    say_share(r, "bytes_per_record_avg", t->counts[COUNT_TEXT_BYTES], t->more[MORE_RECORDS]);
    say_share(r, "offsets_per_term_avg", t->more[MORE_PLACES], t->more[MORE_RECORDS]);
    say_share(r, "offset_bits_per_record_avg", 8 * t->more[MORE_PLACE_BYTES], t->more[MORE_PLACES]);
}

/* A cycle is a slice in which a shard has cleared deleted documents out of its posting lists. */
static void say_cleaning(struct reply *r, const struct summary *t)
{
    reply_status(r, "gc_stats");
    reply_map(r, 7);
    say_double(r, "bytes_collected", (double)t->more[MORE_CLEANED_BYTES]);
    say_double(r, "total_ms_run", floor((double)t->more[MORE_CLEANING_NS] / 1e6));
    say_double(r, "total_cycles", (double)t->more[MORE_CLEANINGS]);
    say_share(r, "average_cycle_time_ms", t->more[MORE_CLEANING_NS],
              t->more[MORE_CLEANINGS] * 1000000);
    say_double(r, "last_run_time_ms", floor((double)t->more[MORE_LAST_CLEANING_NS] / 1e6));
    /* In RediSearch, these count what its forked garbage collector had to skip. A shard cleans its
     * own lists and skips nothing. */
    say_double(r, "gc_numeric_trees_missed", 0);
    say_double(r, "gc_blocks_denied", 0);
}

static void say_dialects(struct reply *r, uint64_t bits)
{
    reply_status(r, "dialect_stats");
    reply_map(r, 4);
    for (char name[] = "dialect_1"; name[8] <= '4'; name[8]++)
        say_count(r, name, bits >> (name[8] - '0') & 1);
}

static void reply_summary(struct reply *r, const struct summary *t, uint8_t db)
{
    bool scans = t->counts[COUNT_SCANS] > 0;
    reply_map(r, 37 + t->def->has_stop_words + (t->def->idle_ms_max > 0));
    say_definition(r, t->def); /* This adds four pairs. */
    say_sizes(r, t);
    say_count(r, "hash_indexing_failures", t->counts[COUNT_FAILURES]);
    say_double(r, "total_indexing_time", round((double)t->more[MORE_INDEXING_NS] / 1e3) / 1e3);
    say_count(r, "indexing", scans);
    say_double(r, "percent_indexed", t->indexed);
    say_count(r, "number_of_uses", t->counts[COUNT_USES]);
    say_count(r, "cleaning", 0);
    say_cleaning(r, t);
    reply_status(r, "cursor_stats");
    search_reply_cursor_stats(r, db, t->def->name);
    say_dialects(r, t->more[MORE_DIALECTS]);
    if (t->def->has_stop_words) say_list(r, "stopwords_list", &t->def->stop_words);
    say_errors(r, &t->all);
    say_statistics(r, t);
    /* Valkey's clients wait for these fields. */
    say_count(r, "backfill_in_progress", scans);
    say_double(r, "backfill_complete_percent", t->indexed);
    say(r, "state", scans ? "backfill_in_progress" : t->indexed < 1 ? "suspended" : "ready");
    if (t->def->idle_ms_max > 0) say_count(r, INFO_IDLE_MS, t->more[MORE_IDLE_MS]);
}

static void join_info(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct bytes part[ANSWER_PARTS_MAX];
    struct summary t = {.more[MORE_IDLE_MS] = INT64_MAX};
    if (answers_failed(c, part, parts, count)) return;
    arena_init(&t.arena);
    add_up(&t, part, count);
    reply_summary(c->reply, &t, (uint8_t)(uintptr_t)arg);
    definition_free(t.def);
    arena_free(&t.arena);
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
    const struct bytes argv[] = {bytes_of(c->spec->name), index};
    ask(c, ASK_INFO, argv, 2, join, arg);
}

void search__run_info(struct call *c)
{
    /* These are Valkey's options for which nodes to ask. Moon always asks all that have
     * documents. */
    static const char *const scopes[] = {"LOCAL",      "PRIMARY",    "CLUSTER",     "ALLSHARDS",
                                         "SOMESHARDS", "CONSISTENT", "INCONSISTENT"};
    struct args a = {.v = c->argv, .count = c->argc, .at = 2};
    while (args_any_word(&a, scopes, COUNT_OF(scopes)))
        continue;
    if (args_left(&a))
        reply_error(c->reply, "ERR wrong number of arguments for 'ft.info' command");
    else
        ask_info(c, c->argv[1], join_info, (void *)(uintptr_t)c->db);
}

static void join_compact(struct call *c, void *arg, const struct bytes *parts, uint32_t count)
{
    struct bytes part[ANSWER_PARTS_MAX];
    (void)arg;
    if (!answers_failed(c, part, parts, count)) reply_ok(c->reply);
}

void search__run_compact(struct call *c)
{
    const struct bytes argv[] = {c->argv[0], c->argv[1], BYTES_LIT("COMPACT")};
    ask(c, ASK_INFO, argv, COUNT_OF(argv), join_compact, NULL);
}
