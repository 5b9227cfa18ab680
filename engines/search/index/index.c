#include "engines/search/index/index.h"

#include <math.h>

#include "engines/search/index/coverage.h"
#include "engines/search/index/past.h"
#include "engines/search/index/saved.h"
#include "engines/search/index/several.h"
#include "engines/search/index/stand_ins.h"
#include "engines/search/text/words.h"
#include "engines/search/vector/blob.h"
#include "engines/search/vector/inspect.h"
#include "engines/search/vector/team.h"
#include "shard/base/arena_steps.h"
#include "shard/base/clock.h"
#include "shard/base/hash.h"
#include "shard/base/memory/allowance.h"
#include "shard/ds/geo.h"
#include "shard/exec/engines.h"

#define FREED_DOCS 256u /* The number of documents freed at a time. */
#define FREED_NODES 1024u
#define VALUES_KEEP_BYTES (256u << 10)
/* After this many changes, only one in TIMED_ONE_IN is timed, to save clock reads. */
#define TIMED_CHANGES 1024u
#define TIMED_ONE_IN 31u
/* The gap in word positions between two values of one TEXT field, so that no phrase spans both. */
#define TEXT_GAP 100u

static const struct arena_mark arena_start;

/* ---- values of a document */

void values_room(struct values *v, uint32_t fields)
{
    if (fields <= v->cap) return;
    v->v = mem_resize(MEM_ENGINE, v->v, v->cap * sizeof *v->v, fields * sizeof *v->v);
    v->cap = fields;
}

void values_free(struct values *v)
{
    mem_free(MEM_ENGINE, v->v, v->cap * sizeof *v->v);
    arena_free(&v->arena);
    *v = (struct values){0};
}

void values_release(struct values *v)
{
    if (arena_bytes(&v->arena) > VALUES_KEEP_BYTES) arena_free(&v->arena);
}

void values_read(struct values *v, const struct definition *def, const struct record *r)
{
    values_room(v, def->fields_count);
    arena_rewind(&v->arena, arena_start);
    document_fields(def, r, &v->arena, v->v);
}

bool values_read_before(struct values *v, const struct definition *def, const struct record *r,
                        const struct exec *opener)
{
    values_room(v, def->fields_count);
    arena_rewind(&v->arena, arena_start);
    return document_touched_fields(def, r, opener, &v->arena, v->v);
}

void values_read_touched(struct values *now, const struct values *was, const struct definition *def,
                         const struct record *r)
{
    values_room(now, def->fields_count);
    arena_rewind(&now->arena, arena_start);
    for (uint32_t i = 0; i < def->fields_count; i++)
        now->v[i] = was->v[i].data == document_spared.data
                        ? document_spared
                        : document_field(&def->fields[i], r, &now->arena);
}

bool read_place(struct bytes text, double *longitude, double *latitude)
{
    size_t at = 0;
    while (at < text.len && text.data[at] != ',' && text.data[at] != ' ')
        at++;
    if (at == text.len) return false;
    struct bytes rest = bytes_view(text.data + at + 1, text.len - at - 1);
    while (rest.len > 0 && rest.data[0] == ' ') {
        rest.data++;
        rest.len--;
    }
    if (!num_parse_double(bytes_view(text.data, at), longitude) ||
        !num_parse_double(rest, latitude))
        return false;
    return geo_is_valid((struct geo_point){.lon = *longitude, .lat = *latitude});
}

struct bytes index_vector_at(const union store *s, uint32_t first, uint32_t which)
{
    struct index *ix = s->owner;
    const struct doc *doc = docs_by_first(&ix->docs, first);
    const struct record *r = doc == NULL ? NULL : index_hash(ix, doc);
    struct arena *arena = &ix->vectors[ix->vectors_made++ % COUNT_OF(ix->vectors)];
    arena_rewind(arena, arena_start);
    struct bytes vector = document_vector(&ix->def->fields[s - ix->stores], r, which, arena);
    if (ix->def->on_json) arena_disown(arena);
    return vector;
}

struct bytes index_vector(void *store, uint32_t first)
{
    return index_vector_at(store, first, 0);
}

/* Returns a document's vector for graph linking, which must not wait for the disk. For an offloaded
 * document it starts the read and returns nothing; the linker asks again later. */
static struct bytes resident_vector(void *store, uint32_t first)
{
    const struct index *ix = ((const union store *)store)->owner;
    const struct doc *doc = docs_by_first(&ix->docs, first);
    if (doc == NULL) return bytes_view(NULL, 0);
    struct db_key key = db_key(ix->def->db, doc_key(doc));
    if (ix->view == NULL && !engine_prefetch(ix->host, &key)) return bytes_view(NULL, 0);
    return index_vector(store, first);
}

/* ---- Creating and freeing. */

static void make_text(struct index *ix)
{
    const struct definition *d = ix->def;
    if (d->texts_count == 0) return;
    char language[32] = "";
    size_t len = d->language.len < sizeof language ? d->language.len : 0;
    if (len > 0) memcpy(language, d->language.data, len);
    struct text_opts o = {.language = language,
                          .stop_words = d->has_stop_words ? d->stop_words.v : NULL,
                          .stop_words_count = d->stop_words.count,
                          .fields = d->texts_count,
                          .no_offsets = d->no_offsets,
                          .stemmed_bytes_min = d->stemmed_bytes_min,
                          .k1 = d->k1,
                          .b = d->b};
    static const struct bytes none;
    if (d->has_stop_words && d->stop_words.count == 0) o.stop_words = &none;
    for (uint32_t i = 0; i < d->fields_count; i++) {
        const struct field *f = &d->fields[i];
        if (f->kind != FIELD_TEXT) continue;
        o.weights[f->text] = f->weight;
        if (f->no_stem) o.no_stem |= field_bit(f->text);
        if (f->phonetic) o.phonetic |= field_bit(f->text);
    }
    ix->text = text_new(&o);
    text_use_synonyms(ix->text, &ix->synonyms);
}

struct text *index_renew_text(struct index *ix)
{
    struct text *old = ix->text;
    make_text(ix);
    text_begin_loading(ix->text);
    return old;
}

static void wake_remote(void *store)
{
    struct index *ix = ((const union store *)store)->owner;
    ix->is_woken = true;
    ix->engine->is_woken = true;
    engine_wake_remote(ix->host);
}

/* Joins the graph that the node's shards share for this field. The graph is found by a name built
 * from everything that affects its codes or links. */
static struct vectors *join_graph(struct index *ix, uint32_t field, struct vector_opts *o)
{
    const struct shard *s = engine_shard(ix->host);
    const uint64_t facts[] = {(uintptr_t)s->shared,
                              ix->def->db,
                              ix->def->version,
                              field,
                              o->dim,
                              o->metric,
                              o->type,
                              o->bits,
                              o->flat,
                              o->m,
                              o->seed};
    struct buf name = {.tag = MEM_ENGINE};
    buf_add(&name, facts, sizeof facts);
    buf_add_bytes(&name, ix->def->name);
    o->wake = wake_remote;
    struct vectors *v = vectors_join(o, buf_bytes(&name), s->index, s->count);
    buf_free(&name);
    return v;
}

static void make_stores(struct index *ix)
{
    const struct definition *d = ix->def;
    ix->stores = mem_zalloc(MEM_ENGINE, d->fields_count * sizeof *ix->stores);
    ix->docs.keeps_first = false;
    for (uint32_t i = 0; i < d->fields_count; i++) {
        const struct field *f = &d->fields[i];
        struct tags_opts tags = {f->separator, f->case_sensitive ? NULL : text_fold_case,
                                 f->knows_empty};
        if (f->kind == FIELD_TAG) ix->stores[i].tags = tags_new(&tags);
        if (f->kind == FIELD_TAG && f->sortable) ix->stores[i].labels = labels_new();
        if (f->kind == FIELD_NUMERIC) ix->stores[i].numbers = numbers_new();
        if (f->kind == FIELD_GEO) ix->stores[i].places = places_new();
        if (f->kind == FIELD_SPARSE) ix->stores[i].sparse = sparse_new();
        if (f->kind == FIELD_SHAPE) ix->stores[i].shapes = shapes_new(!f->planar);
        if (f->kind != FIELD_VECTOR) continue;
        struct vector_opts opts = f->vector;
        opts.blob_of = resident_vector;
        opts.ctx = &ix->stores[i];
        opts.samples_recall = true;
        ix->stores[i].owner = ix;
        ix->stores[i].vectors = ix->engine != NULL ? join_graph(ix, i, &opts) : vectors_new(&opts);
        ix->docs.keeps_first = true;
    }
    make_text(ix);
}

struct index *index_new(struct engine_host *host, struct definition *def,
                        struct engine_state *engine)
{
    struct index *ix = mem_zalloc(MEM_ENGINE, sizeof *ix);
    ix->base_bytes = mem_good_size(sizeof *ix) +
                     mem_good_size(def->fields_count * sizeof *ix->stores) + coverage_bytes(def);
    ix->host = host;
    ix->engine = engine;
    ix->def = def;
    ix->stamp = (uint32_t)clock_ticks();
    buf_init(&ix->error, MEM_ENGINE);
    buf_init(&ix->error_key, MEM_ENGINE);
    arena_init(&ix->scratch);
    make_stores(ix);
    ix->empty_bytes = index_bytes(ix);
    return ix;
}

void index_leave_graphs(struct index *ix)
{
    for (uint32_t i = 0; i < ix->def->fields_count; i++)
        if (ix->def->fields[i].kind == FIELD_VECTOR) vectors_leave(ix->stores[i].vectors);
}

bool index_is_abandoned(const struct index *ix)
{
    for (uint32_t i = 0; i < ix->def->fields_count; i++)
        if (ix->def->fields[i].kind == FIELD_VECTOR &&
            vectors_team_is_closed(ix->stores[i].vectors))
            return true;
    return false;
}

/* ---- Documents that are removed and added again while a query pauses */

static struct bytes removed_key(const void *item)
{
    return *(const struct bytes *)item;
}

static uint64_t removed_hash(const void *item)
{
    return hash_bytes(removed_key(item));
}

static void free_removed(void *ctx, void *item)
{
    (void)ctx;
    mem_free(MEM_EXEC, item, sizeof(struct bytes) + removed_key(item).len);
}

static bool was_reported(const struct reading *r, uint32_t number)
{
    return number < r->reported_below || docset_has(&r->reported, number);
}

static bool was_removed(const struct reading *r, struct bytes key)
{
    return table_find(&r->removed, hash_bytes(key), key, removed_key, NULL) != NULL;
}

static void drop_doc(struct index *ix, struct doc *doc)
{
    for (struct reading *r = ix->readings; r != NULL; r = r->next) {
        if (!was_reported(r, doc->number) || was_removed(r, doc_key(doc))) continue;
        struct bytes *key = mem_alloc(MEM_EXEC, sizeof *key + doc->len);
        *key = bytes_view(memcpy(key + 1, doc->key, doc->len), doc->len);
        if (!table_insert(&r->removed, hash_bytes(*key), key, removed_hash, NULL))
            mem_die(sizeof *key);
    }
    docs_remove(&ix->docs, doc);
}

void index_end_reading(struct engine_host *host, struct index *ix, struct reading *r)
{
    struct reading **link = &ix->readings;
    while (*link != r)
        link = &(*link)->next;
    *link = r->next;
    docset_free(&r->reported);
    buf_free(&r->sets);
    while (r->reported_below > 0 && table_drain(&r->removed, UINT32_MAX, free_removed, NULL))
        continue;
    if (ix->dropped) engine_wake(host); /* A dropped index is waiting to be freed. */
}

/* Returns true to be called again. */
static bool free_store(struct index *ix, uint32_t i)
{
    union store *s = &ix->stores[i];
    enum field_kind kind = ix->def->fields[i].kind;
    if (kind == FIELD_TAG && s->labels != NULL) {
        if (!labels_free_some(s->labels)) s->labels = NULL;
        return true;
    }
    if (kind == FIELD_NUMERIC) numbers_free(s->numbers);
    if (kind == FIELD_GEO) places_free(s->places);
    if (kind == FIELD_VECTOR && several_free_some(s)) return true;
    if (kind == FIELD_VECTOR && !vectors_free_slice(s->vectors, &ix->freed_nodes, FREED_NODES))
        return true;
    ix->freed_nodes = 0;
    return (kind == FIELD_TAG && tags_free_some(s->tags)) ||
           (kind == FIELD_SPARSE && sparse_free_some(s->sparse)) ||
           (kind == FIELD_SHAPE && shapes_free_some(s->shapes));
}

static void free_failures(struct index *ix)
{
    for (uint32_t i = 0; ix->field_failures != NULL && i < ix->def->fields_count; i++) {
        buf_free(&ix->field_failures[i].error);
        buf_free(&ix->field_failures[i].key);
    }
    mem_free(MEM_ENGINE, ix->field_failures, ix->def->fields_count * sizeof *ix->field_failures);
}

bool index_free_some(struct index *ix)
{
    assert(ix->readings == NULL);
    if (restore_free_some(ix) || docs_free_some(&ix->failed, FREED_DOCS) ||
        docs_free_some(&ix->deferred, FREED_DOCS))
        return true;
    if (ix->text != NULL) {
        if (!text_free_some(ix->text)) ix->text = NULL;
        return true;
    }
    if (ix->freed < ix->def->fields_count) {
        if (!free_store(ix, ix->freed)) ix->freed++;
        return true;
    }
    if (stand_ins_free_some(ix) || docs_free_some(&ix->docs, FREED_DOCS)) return true;
    mem_free(MEM_ENGINE, ix->stores, ix->def->fields_count * sizeof *ix->stores);
    free_failures(ix);
    synonyms_free(&ix->synonyms);
    definition_free(ix->def);
    buf_free(&ix->error);
    buf_free(&ix->error_key);
    arena_free(&ix->scratch);
    for (size_t i = 0; i < COUNT_OF(ix->vectors); i++)
        arena_free(&ix->vectors[i]);
    mem_free(MEM_ENGINE, ix, sizeof *ix);
    return false;
}

/* ---- Indexing one field of a document */

static struct bytes text_of(const struct field *f, struct bytes value)
{
    return value.len == 0 && f->knows_empty ? EMPTY_TEXT : value;
}

static void remove_value(struct index *ix, uint32_t i, const struct doc *doc, struct bytes was)
{
    const struct field *f = &ix->def->fields[i];
    if (index_labels(ix, f) != NULL) labels_remove(ix->stores[i].labels, doc->number);
    if (was.data == NULL || f->unindexed) return;
    if (unlikely(was.data == document_spared.data))
        was = document_field(f, ix->changing, &ix->engine->was.arena);
    struct bytes one;
    switch (f->kind) {
    case FIELD_TEXT:
        while (document_next(f, &was, &one))
            text_remove(ix->text, doc->number, f->text, text_of(f, one));
        return;
    case FIELD_TAG:
        while (document_next(f, &was, &one))
            tags_remove(ix->stores[i].tags, doc->number, one);
        return;
    case FIELD_NUMERIC:
        numbers_remove(ix->stores[i].numbers, doc->number);
        return;
    case FIELD_GEO:
        places_remove(ix->stores[i].places, doc->number);
        return;
    case FIELD_VECTOR:
        vectors_remove(ix->stores[i].vectors, doc->first);
        several_remove(&ix->stores[i], doc->first);
        return;
    case FIELD_SPARSE:
        sparse_remove(ix->stores[i].sparse, doc->number, was);
        return;
    case FIELD_SHAPE:
        shapes_remove(ix->stores[i].shapes, doc->number);
        return;
    }
}

struct putting {
    uint32_t which;    /* The value's number within its field. */
    uint32_t position; /* The position of the next word. */
    const char *why;
};

/* Returns false if the value does not suit the field. p->why may then say more. */
static bool put_one(struct index *ix, uint32_t i, const struct doc *doc, struct bytes v,
                    struct putting *p)
{
    const struct field *f = &ix->def->fields[i];
    double a, b;
    switch (f->kind) {
    case FIELD_TEXT:
        p->position =
            text_put_at(ix->text, doc->number, f->text, text_of(f, v), p->position) + TEXT_GAP;
        return true;
    case FIELD_TAG:
        tags_put(ix->stores[i].tags, doc->number, v);
        return true;
    case FIELD_NUMERIC:
        if (!num_parse_double(v, &a)) return f->is_hidden;
        (p->which == 0 ? numbers_put : numbers_add)(ix->stores[i].numbers, doc->number, a);
        return true;
    case FIELD_GEO:
        if (!read_place(v, &a, &b)) return false;
        (p->which == 0 ? places_put : places_add)(ix->stores[i].places, doc->number, a, b);
        return true;
    case FIELD_VECTOR:
        if (p->which > 0) return several_put(&ix->stores[i], doc->first, p->which, v);
        several_remove(&ix->stores[i], doc->first);
        return (ix->loads ? vectors_put_later : vectors_put)(ix->stores[i].vectors, doc->first,
                                                             v) == RC_OK;
    case FIELD_SPARSE:
        if (!sparse_is_valid(v, f->vector.dim)) return false;
        sparse_put(ix->stores[i].sparse, doc->number, v);
        return true;
    case FIELD_SHAPE:
        p->why = shapes_put(ix->stores[i].shapes, doc->number, v);
        return p->why == NULL;
    }
    return false;
}

/* Returns false if none of the values was indexed. *why_out may then say why. Once the allowance is
 * spent, the index is about to be dropped, so nothing more is added and nothing is undone. */
static bool put_value(struct index *ix, uint32_t i, const struct doc *doc, struct bytes all,
                      const char **why_out)
{
    const struct field *f = &ix->def->fields[i];
    struct putting p = {.why = NULL};
    *why_out = NULL;
    if (allowance_is_spent()) return true;
    if (all.data == document_misfit.data) {
        *why_out = f->json == NULL
                       ? "the schema reads the same large field under too many names"
                       : "it has another type of JSON value, or the paths select far more than the "
                         "document holds";
        return f->unindexed;
    }
    for (struct bytes rest = all, v; document_next(f, &rest, &v); p.which++) {
        if (p.which > 0 && allowance_is_spent()) return true;
        if (p.which == 0 && index_labels(ix, f) != NULL && allowance_has_copies(1, v.len))
            labels_put(ix->stores[i].labels, doc->number, v);
        if (f->unindexed || put_one(ix, i, doc, v, &p)) continue;
        if (p.which > 0) remove_value(ix, i, doc, all);
        *why_out = p.why;
        return false;
    }
    return true;
}

static bool is_vector(const struct vector_opts *o, struct bytes v)
{
    double *numbers = mem_alloc(MEM_ENGINE, o->dim * sizeof *numbers), norm;
    enum rc rc = blob_read(o->type, o->dim, v, numbers, &norm);
    mem_free(MEM_ENGINE, numbers, o->dim * sizeof *numbers);
    return rc == RC_OK;
}

static bool is_shape(const struct field *f, struct bytes v)
{
    struct shapes *trial = shapes_new(!f->planar);
    const char *error = shapes_put(trial, 0, v);
    while (shapes_free_some(trial))
        continue;
    return error == NULL;
}

/* Returns what put_one() would, without an index. */
static bool suits(const struct field *f, struct bytes v)
{
    double a, b;
    switch (f->kind) {
    case FIELD_TEXT:
    case FIELD_TAG:
        return true;
    case FIELD_NUMERIC:
        return f->is_hidden || num_parse_double(v, &a);
    case FIELD_GEO:
        return read_place(v, &a, &b);
    case FIELD_VECTOR:
        return is_vector(&f->vector, v);
    case FIELD_SPARSE:
        return sparse_is_valid(v, f->vector.dim);
    case FIELD_SHAPE:
        return is_shape(f, v);
    }
    return false;
}

bool values_suit(const struct values *v, const struct definition *def)
{
    for (uint32_t i = 0; i < def->fields_count; i++) {
        const struct field *f = &def->fields[i];
        if (f->unindexed) continue;
        if (v->v[i].data == document_misfit.data) return false;
        for (struct bytes rest = v->v[i], one; document_next(f, &rest, &one);)
            if (!suits(f, one)) return false;
    }
    return true;
}

/* ---- Indexing one document. */

void index_use_language(struct index *ix, const struct values *v)
{
    const struct definition *d = ix->def;
    if (likely(d->language_field.data == NULL) || ix->text == NULL) return;
    struct bytes all = v->v[d->named_count], name;
    (void)document_next(&d->fields[d->named_count], &all, &name);
    text_use_language(ix->text, name);
}

static void remove_doc(struct index *ix, struct doc *doc, const struct values *was)
{
    index_use_language(ix, was);
    for (uint32_t i = 0; i < ix->def->fields_count; i++)
        remove_value(ix, i, doc, was->v[i]);
    drop_doc(ix, doc);
}

/* Writes the error text for an invalid value, in RediSearch's wording where RediSearch has the same
 * error. */
static void describe_failure(const struct field *f, struct bytes v, const char *why,
                             struct buf *out)
{
    double longitude = NAN, latitude = NAN;
    bool is_plain = f->json == NULL && why == NULL;
    if (is_plain && f->kind == FIELD_NUMERIC) {
        buf_addf(out, "Invalid numeric value: '%.*s'", (int)(v.len < 128 ? v.len : 128),
                 (const char *)v.data);
    } else if (is_plain && f->kind == FIELD_GEO && !read_place(v, &longitude, &latitude)) {
        if (isnan(latitude))
            buf_addf(out, "Invalid geo string");
        else
            buf_addf(out, "Invalid geo coordinates: %f, %f", longitude, latitude);
    } else if (is_plain && f->kind == FIELD_VECTOR &&
               v.len != (size_t)f->vector.dim * blob_item_bytes(f->vector.type)) {
        buf_addf(out, "Could not add vector with blob size %zu (expected size %zu)", v.len,
                 (size_t)f->vector.dim * blob_item_bytes(f->vector.type));
    } else {
        buf_addf(out, "Invalid %s value of field `%.*s`", field_kind_name(f->kind),
                 (int)f->name.len, (const char *)f->name.data);
        if (f->kind == FIELD_VECTOR)
            buf_addf(out, ": an array of %u numbers expected", f->vector.dim);
        if (why != NULL) buf_addf(out, ": %s", why);
    }
}

#define SHOWN_KEY_BYTES 1024u

/* Counts a failure. The caller describes it in ix->error. */
static void begin_failure(struct index *ix, struct bytes key)
{
    key = scope_remove(ix->def->scope, key);
    ix->failures++;
    ix->error.len = ix->error_key.len = 0;
    buf_add(&ix->error_key, key.data, key.len < SHOWN_KEY_BYTES ? key.len : SHOWN_KEY_BYTES);
}

static uint64_t failures_bytes(const struct index *ix)
{
    uint64_t bytes = ix->error.cap + ix->error_key.cap;
    for (uint32_t i = 0; ix->field_failures != NULL && i < ix->def->fields_count; i++)
        bytes += sizeof *ix->field_failures + ix->field_failures[i].error.cap +
                 ix->field_failures[i].key.cap;
    return bytes;
}

static void note_failure(struct index *ix, const struct doc *doc, uint32_t i, struct bytes v,
                         const char *why)
{
    if (ix->hides_failures) return;
    if (ix->scans) {
        struct db_key key = db_key(ix->def->db, doc_key(doc));
        if (docs_find(&ix->failed, &key) == NULL) (void)docs_add(&ix->failed, &key);
    }
    begin_failure(ix, doc_key(doc));
    describe_failure(&ix->def->fields[i], v, why, &ix->error);
    if (ix->field_failures == NULL)
        ix->field_failures =
            mem_zalloc(MEM_ENGINE, ix->def->fields_count * sizeof *ix->field_failures);
    struct failures *own = &ix->field_failures[i];
    if (own->count++ == 0) own->error = own->key = (struct buf){.tag = MEM_ENGINE};
    own->error.len = own->key.len = 0;
    buf_add_bytes(&own->error, buf_bytes(&ix->error));
    buf_add_bytes(&own->key, buf_bytes(&ix->error_key));
}

/* Removes a document from the index because its field i is invalid. At this point the fields before
 * i are indexed with their `now` values, and those after i with their `was` values. A later write
 * may index the document again. */
static void give_up(struct index *ix, struct doc *doc, const struct values *was,
                    const struct values *now, uint32_t i, const char *why)
{
    note_failure(ix, doc, i, now->v[i], why);
    for (uint32_t j = 0; j < ix->def->fields_count; j++) {
        if (j < i) remove_value(ix, j, doc, now->v[j]);
        if (j > i && was != NULL) remove_value(ix, j, doc, was->v[j]);
    }
    drop_doc(ix, doc);
}

static void note_fields(struct doc *doc, const struct values *now, const struct definition *d)
{
    uint64_t had = doc->has;
    doc->has = 0;
    for (uint32_t i = 0; d->missing_count > 0 && i < d->fields_count; i++)
        if (now->v[i].data != NULL)
            doc->has |= d->fields[i].missing_bit &
                        (now->v[i].data == document_spared.data ? had : UINT64_MAX);
}

static bool same(struct bytes a, struct bytes b)
{
    return (a.data == NULL) == (b.data == NULL) && bytes_equal(a, b) &&
           b.data != document_misfit.data;
}

static bool text_changes(const struct index *ix, const struct values *was, const struct values *now)
{
    for (uint32_t i = 0; i < ix->def->fields_count; i++)
        if (ix->def->fields[i].kind == FIELD_TEXT && !same(was->v[i], now->v[i])) return true;
    uint32_t language = ix->def->named_count;
    return ix->def->language_field.data != NULL && !same(was->v[language], now->v[language]);
}

/* Updates a paused query for a renumbered document, so that it reports the document exactly once.
 * The query does not evaluate its current window again, so a match that stays in that window is
 * moved to its new number. */
static void follow_doc(struct reading *r, uint32_t old, uint32_t now)
{
    uint32_t from = old - r->base, to = now - r->base;
    struct docset **sets = (void *)r->sets.data;
    for (size_t i = 0; i < r->sets.len / sizeof *sets; i++)
        if (docset_has(sets[i], old)) docset_add(sets[i], now);
    if (was_reported(r, old)) {
        docset_add(&r->reported, now);
    } else if (from < WINDOW_DOCS && to < WINDOW_DOCS) {
        r->found[to / 64] |= (r->found[from / 64] >> from % 64 & 1) << to % 64;
        if (r->scores != NULL) r->scores[to] = r->scores[from];
    }
}

/* Renumbers a document whose text has changed. Its other fields move to the new number, except for
 * vectors. */
static void move_doc(struct index *ix, struct doc *doc, struct values *was)
{
    index_use_language(ix, was);
    for (uint32_t i = 0; i < ix->def->fields_count; i++) {
        if (ix->def->fields[i].kind == FIELD_VECTOR) continue;
        remove_value(ix, i, doc, was->v[i]);
        was->v[i] = bytes_view(NULL, 0);
    }
    uint32_t old = doc->number;
    docs_renumber(&ix->docs, doc);
    for (struct reading *r = ix->readings; r != NULL; r = r->next)
        follow_doc(r, old, doc->number);
}

static void stamp_doc(struct index *ix, struct doc *doc)
{
    if (++ix->stamp == 0) ix->stamp++;
    doc->stamp = ix->stamp;
}

static struct doc *add_doc(struct index *ix, const struct db_key *key, const struct values *now,
                           int64_t expire_ms, bool with_words)
{
    struct doc *doc = docs_add(&ix->docs, key);
    const char *why;
    stamp_doc(ix, doc);
    index_use_language(ix, now);
    for (struct reading *r = ix->readings; r != NULL; r = r->next) {
        /* For a query that is paused in this window, mark the new document as a candidate. The
         * query checks it before reporting it. */
        uint32_t at = doc->number - r->base;
        if (was_removed(r, key->name))
            docset_add(&r->reported, doc->number);
        else if (at < WINDOW_DOCS)
            r->found[at / 64] |= UINT64_C(1) << at % 64;
    }
    for (uint32_t i = 0; i < ix->def->fields_count; i++) {
        if (!with_words && ix->def->fields[i].kind == FIELD_TEXT &&
            now->v[i].data != document_misfit.data)
            continue;
        if (put_value(ix, i, doc, now->v[i], &why)) continue;
        give_up(ix, doc, NULL, now, i, why);
        return NULL;
    }
    note_fields(doc, now, ix->def);
    docs_set_expire(&ix->docs, doc, expire_ms);
    return doc;
}

const struct doc *index_add_without_words(struct index *ix, const struct db_key *key,
                                          const struct values *now, int64_t expire_ms,
                                          int64_t written_us)
{
    if (written_us < ix->docs.written_us) written_us = ix->docs.written_us;
    /* Do not count a failure here. The document is indexed normally later, and counted then. */
    ix->loads = ix->hides_failures = true;
    struct doc *doc = add_doc(ix, key, now, expire_ms, false);
    ix->hides_failures = false;
    ix->docs.written_us = written_us;
    if (doc != NULL) doc->written_us = written_us;
    return doc;
}

static void change_doc(struct index *ix, const struct db_key *key, struct values *was,
                       const struct values *now, int64_t expire_ms)
{
    struct doc *doc = docs_find(&ix->docs, key);
    if (unlikely(ix->restore != NULL) && now != NULL &&
        (doc == NULL || text_changes(ix, was, now)) && restore_defers(ix, key))
        now = NULL;
    if (doc == NULL) {
        if (now != NULL) (void)add_doc(ix, key, now, expire_ms, true);
        return;
    }
    if (now == NULL) {
        remove_doc(ix, doc, was);
        return;
    }
    /* Queries can test any path of a JSON document, so every change of one needs a new stamp. For a
     * hash, only the schema's fields matter. */
    bool has_moved = text_changes(ix, was, now);
    if (has_moved || ix->def->on_json) stamp_doc(ix, doc);
    if (has_moved) move_doc(ix, doc, was);
    index_use_language(ix, now);
    for (uint32_t i = 0; i < ix->def->fields_count; i++) {
        const char *why;
        if (same(was->v[i], now->v[i])) continue;
        stamp_doc(ix, doc);
        /* put_value() replaces a vector in place, so the old one need not be removed first. */
        if (ix->def->fields[i].kind != FIELD_VECTOR || now->v[i].data == NULL)
            remove_value(ix, i, doc, was->v[i]);
        if (put_value(ix, i, doc, now->v[i], &why)) continue;
        if (ix->def->fields[i].kind == FIELD_VECTOR) remove_value(ix, i, doc, was->v[i]);
        give_up(ix, doc, was, now, i, why);
        return;
    }
    note_fields(doc, now, ix->def);
    docs_set_expire(&ix->docs, doc, expire_ms);
}

void index_change(struct index *ix, const struct db_key *key, struct values *was,
                  const struct values *now, int64_t expire_ms)
{
    uint64_t stands_for = ++ix->indexings <= TIMED_CHANGES    ? 1
                          : ix->indexings % TIMED_ONE_IN == 0 ? TIMED_ONE_IN
                                                              : 0;
    uint64_t began_ns = stands_for > 0 ? clock_mono_ns(&clock_real) : 0;
    change_doc(ix, key, was, now, expire_ms);
    if (stands_for > 0) ix->indexing_ns += stands_for * (clock_mono_ns(&clock_real) - began_ns);
}

double index_score(const struct index *ix, const struct doc *doc)
{
    const struct definition *d = ix->def;
    if (d->score_field.data == NULL) return d->score;
    double own = numbers_get(ix->stores[d->fields_count - 1].numbers, doc->number);
    return isfinite(own) ? own : d->score;
}

/* ---- Deciding which keys to index */

static struct value value_of(const struct definition *d, const struct record *r, struct bytes name,
                             struct arena *arena)
{
    if (bytes_is(name, "__key")) return value_text(scope_remove(d->scope, record_key(r)));
    struct bytes v = document_show(NULL, r, name, 2, arena, NULL);
    return v.data != NULL && v.data != document_misfit.data ? value_text(v) : (struct value){0};
}

bool index_wants(struct index *ix, uint8_t db, const struct record *r)
{
    const struct definition *d = ix->def;
    if (!document_fits(d, r) || !definition_covers(d, db, record_key(r))) return false;
    if (d->filter == NULL) return true;
    struct value values[FILTER_NAMES_MAX], wanted;
    struct buf why;
    size_t longest = 0;
    for (uint32_t i = 0; i < d->filter_names_count; i++) {
        values[i] = value_of(d, r, d->filter_names[i], &ix->scratch);
        if (values[i].kind == VALUE_TEXT && values[i].text.len > longest)
            longest = values[i].text.len;
    }
    buf_init(&why, MEM_ENGINE);
    /* The limit depends only on the document, since FILTER must give the same result on every copy. */
    expr_meter_document(longest);
    bool wants =
        expr_eval(d->filter, values, &ix->scratch, &wanted, &why) && value_is_true(&wanted);
    if (expr_has_made_too_much() && !ix->hides_failures) {
        begin_failure(ix, record_key(r));
        buf_add_bytes(&ix->error, buf_bytes(&why));
    }
    expr_meter_row(); /* An aggregation on this thread may have paused in the middle of a row. */
    buf_free(&why);
    arena_free(&ix->scratch);
    return wants;
}

/* ---- Background work. */

bool index_work(struct index *ix, uint32_t budget_us)
{
    bool more = ix->text != NULL && text_work(ix->text, budget_us);
    if (ix->failed.count > 0 && !ix->scans) more |= docs_free_some(&ix->failed, FREED_DOCS);
    for (uint32_t i = 0; i < ix->def->fields_count; i++)
        if (ix->def->fields[i].kind == FIELD_VECTOR)
            more |= vectors_work(ix->stores[i].vectors, budget_us) ||
                    several_work(&ix->stores[i], budget_us);
    return more;
}

double index_backlog(const struct index *ix)
{
    double most = 0;
    for (uint32_t i = 0; i < ix->def->fields_count; i++) {
        const struct vectors *v =
            ix->def->fields[i].kind == FIELD_VECTOR ? ix->stores[i].vectors : NULL;
        if (v != NULL && vectors_backlog(v) > 0)
            most = fmax(most, (double)vectors_backlog(v) / (double)vectors_count(v));
    }
    return most;
}

uint64_t index_idle_ms(const struct index *ix)
{
    return (clock_mono_ns(&clock_real) - ix->used_ns) / 1000000;
}

uint64_t index_bytes(const struct index *ix)
{
    uint64_t bytes = ix->base_bytes + ix->def->bytes + docs_bytes(&ix->docs);
    bytes += docs_bytes(&ix->failed) + docs_bytes(&ix->deferred) + failures_bytes(ix) +
             stand_ins_bytes(ix);
    bytes += arena_bytes(&ix->vectors[0]) + arena_bytes(&ix->vectors[1]);
    bytes += lexicon_bytes(&ix->synonyms.by_word) + lexicon_bytes(&ix->synonyms.by_group);
    if (ix->text != NULL) bytes += text_bytes(ix->text);
    for (uint32_t i = 0; i < ix->def->fields_count; i++) {
        enum field_kind kind = ix->def->fields[i].kind;
        if (kind == FIELD_TAG) bytes += tags_bytes(ix->stores[i].tags);
        if (index_labels(ix, &ix->def->fields[i]) != NULL)
            bytes += labels_bytes(ix->stores[i].labels);
        if (kind == FIELD_NUMERIC) bytes += numbers_bytes(ix->stores[i].numbers);
        if (kind == FIELD_GEO) bytes += places_bytes(ix->stores[i].places);
        if (kind == FIELD_VECTOR)
            bytes += vectors_bytes(ix->stores[i].vectors) + several_bytes(&ix->stores[i]);
        if (kind == FIELD_SHAPE) bytes += shapes_bytes(ix->stores[i].shapes);
        if (kind == FIELD_SPARSE) bytes += sparse_bytes(ix->stores[i].sparse);
    }
    return bytes;
}
