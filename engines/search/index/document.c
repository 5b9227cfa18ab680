/* Reads the fields of hashes and JSON documents for the search engine. If a JSON field has several
 * values, they are joined by a byte that never occurs in UTF-8. Vectors have a fixed length and are
 * simply concatenated. */
#include "engines/search/index/document.h"

#include <float.h>
#include <math.h>

#include "engines/json/json.h"
#include "engines/json/text.h"
#include "engines/search/vector/blob.h"
#include "shard/base/memory/allowance.h"
#include "shard/base/memory/headroom.h"
#include "shard/types/hash.h"

#define JOINT 0xff
/* The matches of a JSON path can contain each other, so a path can select many times the document's
 * size. One field may take FIELD_BYTES_MIN or FIELD_COPIES_MAX times the document, whichever is
 * more. All fields together may take DOCUMENT_FIELDS_WORTH times that. */
#define FIELD_BYTES_MIN (64u << 10)
#define FIELD_COPIES_MAX 4u
#define DOCUMENT_FIELDS_WORTH 4u
/* A plain path selects at most this many bytes of text per byte of the document's memory. */
#define TEXT_PER_BYTE 8u
#define SHOWN_FIELDS_WORTH 16u

static const struct bytes absent;
static const uint8_t marks[3];
const struct bytes document_misfit = {&marks[0], 0}, document_spared = {&marks[1], 0},
                   document_no_room = {&marks[2], 0};

bool document_is_type(enum value_type type)
{
    return type == VALUE_HASH || type == VALUE_JSON;
}

bool document_fits(const struct definition *d, const struct record *r)
{
    return r != NULL && record_type(r) == (d->on_json ? VALUE_JSON : VALUE_HASH);
}

static struct bytes keep(struct bytes v, struct arena *arena)
{
    return v.len == 0 ? BYTES_LIT("")
                      : bytes_view(memcpy(arena_alloc(arena, v.len), v.data, v.len), v.len);
}

static struct bytes keep_and_free(struct buf *text, struct arena *arena)
{
    struct bytes kept = keep(buf_bytes(text), arena);
    buf_free(text);
    return kept;
}

static struct bytes of_hash(const struct record *r, struct bytes name, struct arena *arena)
{
    char digits[NUM_I64_TEXT_MAX];
    struct bytes v;
    if (!hash_get(r, name, digits, &v)) return absent;
    return v.len == 0 || v.data == (const uint8_t *)digits ? keep(v, arena) : v;
}

/* ---- Limits on the size of a document. */

/* Returns a JSON value's size for the limits. It depends only on the content, not on the memory
 * layout, so all copies of a document get the same result. */
static size_t content_bytes(json_ref v)
{
    size_t bytes = sizeof(double);
    if (json_kind(v) == KIND_STRING) bytes += json_string_of(v).len;
    if (!json_is_container(v)) return bytes;
    JSON_EACH (it, v)
        bytes += it.name.len + content_bytes(it.value);
    return bytes;
}

/* True if `bytes` exceeds the size limit for `fields` fields. *known caches the document's size. It
 * is 0 at first, and is computed only if needed. */
static bool is_too_much(size_t bytes, size_t fields, json_ref root, size_t *known)
{
    if (likely(bytes <= fields * FIELD_BYTES_MIN)) return false;
    if (*known == 0) *known = content_bytes(root);
    return bytes > fields * FIELD_COPIES_MAX * *known || bytes > JSON_BYTES_MAX;
}

/* ---- Reading fields for indexing */

#define LARGE_FIELD_BYTES (1u << 20)

struct gathering {
    const struct field *f;
    json_ref root;
    size_t content_bytes;
    struct buf all;
    uint32_t count;
    uint32_t only; /* The index of the only vector to collect, or UINT32_MAX for all. */
    bool misfits;
};

static void add_number(struct buf *out, json_ref v)
{
    int64_t integer;
    char *to = buf_room(out, NUM_DOUBLE_TEXT_MAX);
    out->len += json_integer_of(v, &integer) ? num_format_i64(to, integer)
                                             : num_format_double(to, json_number(v));
}

static size_t vector_bytes(const struct field *f)
{
    return (size_t)f->vector.dim * blob_item_bytes(f->vector.type);
}

static bool add_vector(struct gathering *g, json_ref v)
{
    const struct vector_opts *o = &g->f->vector;
    if (json_kind(v) != KIND_ARRAY || json_count(v) != o->dim) return false;
    if (g->count++ != g->only && g->only != UINT32_MAX) return true;
    double *numbers = mem_alloc(MEM_ENGINE, o->dim * sizeof *numbers);
    bool ok = true;
    JSON_EACH (it, v) {
        ok &= json_is_number(it.value) && fabs(json_number(it.value)) <= (double)FLT_MAX;
        numbers[it.index] = ok ? json_number(it.value) : 0;
    }
    blob_write(o->type, o->dim, numbers, buf_room(&g->all, vector_bytes(g->f)));
    g->all.len += vector_bytes(g->f);
    mem_free(MEM_ENGINE, numbers, o->dim * sizeof *numbers);
    return ok;
}

/* The buffer doubles, and is then copied. If the process has no room for that, the allowance is asked
 * beforehand, and suspends the index. */
static bool may_add(const struct gathering *g, json_ref v)
{
    size_t more = g->f->kind == FIELD_VECTOR    ? vector_bytes(g->f)
                  : json_kind(v) == KIND_STRING ? json_string_of(v).len
                                                : NUM_DOUBLE_TEXT_MAX;
    size_t need = g->all.len + more + 1;
    return need <= g->all.cap || allowance_has_copies(4, need);
}

static bool add_one(struct gathering *g, json_ref v)
{
    enum field_kind kind = g->f->kind;
    if (*v == TAG_NULL) return true;
    if (!may_add(g, v)) return false;
    if (kind == FIELD_VECTOR) return add_vector(g, v);
    if (g->count++ > 0) buf_add_byte(&g->all, JOINT);
    if (kind == FIELD_NUMERIC && json_is_number(v))
        add_number(&g->all, v);
    else if (kind == FIELD_TAG && json_kind(v) == KIND_BOOLEAN)
        buf_add_bytes(&g->all, *v == TAG_TRUE ? BYTES_LIT("true") : BYTES_LIT("false"));
    else if (kind != FIELD_NUMERIC && json_kind(v) == KIND_STRING)
        buf_add_bytes(&g->all, json_string_of(v));
    else
        return false;
    return kind != FIELD_SHAPE || g->count == 1;
}

/* Collects one match of a JSON path. An array counts as a list of values, unless it is a vector. */
static bool gather(void *ctx, json_ref v, const struct json_trail *trail)
{
    struct gathering *g = ctx;
    bool is_list =
        json_kind(v) == KIND_ARRAY &&
        (g->f->kind != FIELD_VECTOR || json_count(v) == 0 || !json_is_number(json_element(v, 0)));
    (void)trail;
    if (!is_list) g->misfits = !add_one(g, v);
    if (is_list) {
        JSON_EACH (it, v)
            g->misfits = g->misfits || !add_one(g, it.value);
    }
    g->misfits |= is_too_much(g->all.len, 1, g->root, &g->content_bytes);
    /* A spent allowance suspends the index, so it does not matter that this depends on memory. */
    g->misfits |=
        g->all.len > LARGE_FIELD_BYTES && g->all.len > json_memory(g->root) && allowance_is_spent();
    return !g->misfits && g->count <= g->only;
}

static struct bytes of_json(const struct field *f, const struct record *r, uint32_t only,
                            struct arena *arena, struct json_meter *meter)
{
    json_ref root = json_of_record(r);
    struct gathering g = {.f = f, .root = root, .all.tag = MEM_ENGINE, .only = only};
    if (root == NULL) return absent;
    bool fits = json_path_select(f->json, root, arena, meter, gather, &g) && !g.misfits;
    if (!fits) g.all.len = 0;
    struct bytes all = keep_and_free(&g.all, arena);
    if (!fits) return f->is_hidden ? absent : document_misfit;
    return g.count > 0 ? all : absent;
}

struct bytes document_field(const struct field *f, const struct record *r, struct arena *arena)
{
    if (f->json != NULL) return of_json(f, r, UINT32_MAX, arena, NULL);
    return r != NULL && record_type(r) == VALUE_HASH ? of_hash(r, f->path, arena) : absent;
}

/* Indexing a document cannot be interrupted as a query can, so its paths get only the last million of
 * a meter's base steps. Those take about as long as one command may. */
#define WITHHELD_STEPS (3 << 20)

/* True if a schema reads the fields of a hash so often that they exceed the limit for a JSON document
 * of their size. Names of one field share its bytes. */
static bool repeats_too_much(const struct bytes *v, uint32_t count)
{
    const size_t copies_max = (size_t)DOCUMENT_FIELDS_WORTH * FIELD_COPIES_MAX;
    size_t bytes = 0, content = 0;
    for (uint32_t i = 0; i < count; i++)
        bytes += v[i].len;
    if (likely(bytes <= (size_t)DOCUMENT_FIELDS_WORTH * FIELD_BYTES_MIN)) return false;
    for (uint32_t i = 0; i < count && content * copies_max < bytes; i++) {
        uint32_t first = 0;
        while (v[first].data != v[i].data)
            first++;
        if (first == i) content += v[i].len;
    }
    return content * copies_max < bytes;
}

static void hash_fields(const struct definition *d, const struct record *r, struct arena *arena,
                        struct bytes *out)
{
    for (uint32_t i = 0; i < d->fields_count; i++)
        out[i] = document_field(&d->fields[i], r, arena);
    if (likely(!repeats_too_much(out, d->fields_count))) return;
    for (uint32_t i = 0; i < d->fields_count; i++)
        out[i] = d->fields[i].is_hidden || out[i].data == NULL ? absent : document_misfit;
}

void document_fields(const struct definition *d, const struct record *r, struct arena *arena,
                     struct bytes *out)
{
    if (!d->on_json) {
        hash_fields(d, r, arena, out);
        return;
    }
    size_t bytes = 0, content = 0;
    struct json_meter shared = {.used = WITHHELD_STEPS},
                      *meter = d->json_overlap == 0 ? &shared : NULL;
    bool is_full = false;
    for (uint32_t i = 0; i < d->fields_count; i++) {
        const struct field *f = &d->fields[i];
        out[i] = is_full           ? (f->is_hidden ? absent : document_misfit)
                 : f->json != NULL ? of_json(f, r, UINT32_MAX, arena, meter)
                                   : document_field(f, r, arena);
        if (f->json == NULL || out[i].len == 0) continue;
        is_full =
            is_too_much(bytes += out[i].len, DOCUMENT_FIELDS_WORTH, json_of_record(r), &content) ||
            !allowance_has_copies(1, bytes);
    }
}

/* Computes definition.json_overlap. Reindexing only the changed fields is safe only if a change of
 * one field cannot push another over the size limit. */
uint32_t document_overlap(const struct definition *d)
{
    uint32_t most = 0;
    for (uint32_t i = 0; i < d->fields_count; i++)
        if (d->fields[i].json == NULL || !json_path_is_plain(d->fields[i].json)) return 0;
    for (uint32_t i = 0; i < d->fields_count && most <= DOCUMENT_FIELDS_WORTH; i++) {
        uint32_t count = 0;
        for (uint32_t k = 0; k < d->fields_count; k++)
            count += !json_paths_are_apart(d->fields[i].json, d->fields[k].json);
        if (count > most) most = count;
    }
    return most <= DOCUMENT_FIELDS_WORTH ? most : 0;
}

bool document_touched_fields(const struct definition *d, const struct record *r,
                             const struct exec *opener, struct arena *arena, struct bytes *out)
{
    json_ref root = json_of_record(r);
    bool spares = false;
    if (root == NULL || d->json_overlap == 0 ||
        json_memory(root) > JSON_BYTES_MAX / TEXT_PER_BYTE / d->json_overlap)
        return false;
    for (uint32_t i = 0; i < d->fields_count; i++) {
        const struct field *f = &d->fields[i];
        bool is_spared = !f->is_hidden && json_change_spares(opener, f->json);
        /* A changed TEXT field renumbers the document, so all fields must be read and indexed
         * again. */
        if (!is_spared && f->kind == FIELD_TEXT && !json_change_spares(opener, f->json))
            return false;
        out[i] = is_spared ? document_spared : absent;
        spares |= is_spared;
    }
    if (d->language_field.data != NULL &&
        !json_change_spares(opener, d->fields[d->named_count].json))
        return false;
    for (uint32_t i = 0; spares && i < d->fields_count; i++)
        if (out[i].data == NULL) out[i] = document_field(&d->fields[i], r, arena);
    return spares;
}

struct bytes document_vector(const struct field *f, const struct record *r, uint32_t which,
                             struct arena *arena)
{
    return f->json != NULL ? of_json(f, r, which, arena, NULL) : document_field(f, r, arena);
}

bool document_next(const struct field *f, struct bytes *rest, struct bytes *one)
{
    *one = *rest;
    if (one->data == NULL) return false;
    *rest = absent;
    if (likely(f->json == NULL)) return true;
    if (f->kind == FIELD_VECTOR && one->len > vector_bytes(f)) {
        *rest = bytes_view(one->data + vector_bytes(f), one->len - vector_bytes(f));
        one->len = vector_bytes(f);
    }
    const uint8_t *joint = f->kind == FIELD_VECTOR ? NULL : memchr(one->data, JOINT, one->len);
    if (joint != NULL) {
        *rest = bytes_view(joint + 1, one->len - (size_t)(joint + 1 - one->data));
        one->len = (size_t)(joint - one->data);
    }
    return true;
}

/* ---- Reading documents for replies. */

struct showing {
    json_ref root;
    size_t content_bytes;
    struct buf text;
    uint32_t count;
    bool as_list;
    bool keeps_scalars; /* If the first match is a scalar, it is shown bare, even in a list. */
    bool failed, lacks_room;
    double *number; /* If not NULL, takes the value of a number or a boolean that is shown bare. */
    struct json_meter *meter;
};

/* The text is printed into a buffer that doubles, and is copied before the reply's limit applies. */
static bool has_room_to_show(const struct buf *text, json_ref v)
{
    size_t need = text->len + json_memory(v);
    return need <= text->cap || headroom_has_copies(3, need);
}

/* Returns NaN for what is no number, and for an integer that a double would round, such as a long id. */
static double number_to_compute(json_ref v)
{
    const int64_t exact_max = INT64_C(1) << 53;
    int64_t integer;
    if (json_kind(v) == KIND_BOOLEAN) return *v == TAG_TRUE;
    if (!json_is_number(v)) return NAN;
    bool is_rounded = json_integer_of(v, &integer) && (integer > exact_max || integer < -exact_max);
    return is_rounded ? (double)NAN : json_number(v);
}

static bool show_match(void *ctx, json_ref v, const struct json_trail *trail)
{
    struct showing *s = ctx;
    (void)trail;
    if (!has_room_to_show(&s->text, v) &&
        (s->meter != NULL || !allowance_has_copies(3, s->text.len + json_memory(v)))) {
        s->failed = s->lacks_room = true;
        return false;
    }
    if (s->count == 0 && s->keeps_scalars && !json_is_container(v)) s->as_list = false;
    if (!s->as_list && s->number != NULL) *s->number = number_to_compute(v);
    if (s->as_list) buf_add_byte(&s->text, s->count == 0 ? '[' : ',');
    s->count += s->as_list || *v != TAG_NULL;
    if (s->as_list || json_is_container(v))
        s->failed = !json_print(&s->text, v, NULL, 0);
    else if (json_is_number(v))
        add_number(&s->text, v);
    else if (json_kind(v) == KIND_STRING)
        buf_add_bytes(&s->text, json_string_of(v));
    else
        buf_add_byte(&s->text, *v == TAG_TRUE ? '1' : '0');
    s->failed |=
        s->count > 1 && is_too_much(s->text.len, SHOWN_FIELDS_WORTH, s->root, &s->content_bytes);
    return s->as_list && !s->failed;
}

static struct bytes show_json(json_ref root, const struct json_path *path, struct showing s,
                              struct arena *arena)
{
    s.text.tag = s.meter != NULL ? MEM_EXEC : MEM_ENGINE; /* Only a query has a meter. */
    s.root = root;
    s.keeps_scalars |= s.number != NULL && path->is_static;
    if (root == NULL) return absent;
    if (!json_path_select(path, root, arena, s.meter, show_match, &s) || s.failed) {
        buf_free(&s.text);
        return s.lacks_room ? document_no_room : document_misfit;
    }
    if (s.as_list) buf_add_byte(&s.text, ']');
    struct bytes text = keep_and_free(&s.text, arena);
    return s.count > 0 ? text : absent;
}

struct bytes document_load(const struct definition *d, const struct record *r, struct bytes name,
                           uint32_t dialect, struct arena *arena, struct json_meter *meter,
                           double *number_out)
{
    const struct field *f = d != NULL ? definition_field(d, name) : NULL;
    if (record_type(r) == VALUE_HASH) return of_hash(r, f != NULL ? f->path : name, arena);
    struct showing s = {.as_list = dialect >= 3, .meter = meter};
    s.number = number_out;
    if (f != NULL && f->json != NULL) {
        s.keeps_scalars = f->sortable && f->json->is_static;
        return show_json(json_of_record(r), f->json, s, arena);
    }
    struct buf why = {.tag = MEM_ENGINE};
    struct json_path path;
    bool is_path = name.len > 0 && name.data[0] == '$' && json_path_read(&path, name, arena, &why);
    buf_free(&why);
    return is_path ? show_json(json_of_record(r), &path, s, arena) : absent;
}

struct bytes document_show(const struct definition *d, const struct record *r, struct bytes name,
                           uint32_t dialect, struct arena *arena, struct json_meter *meter)
{
    return document_load(d, r, name, dialect, arena, meter, NULL);
}

bool document_show_all(const struct record *r, uint32_t dialect,
                       void (*each)(void *ctx, struct bytes name, struct bytes value), void *ctx)
{
    char a[NUM_I64_TEXT_MAX], b[NUM_I64_TEXT_MAX];
    struct bytes name, value;
    struct hash_iter it;
    if (record_type(r) == VALUE_HASH) {
        for (hash_iter_start(r, &it); hash_iter_next(&it, a, b, &name, &value);)
            each(ctx, name, value.data == NULL ? BYTES_LIT("") : value);
        return true;
    }
    struct buf text = {.tag = MEM_EXEC};
    if (json_of_record(r) == NULL) return true;
    if (!has_room_to_show(&text, json_of_record(r))) return false;
    if (dialect >= 3) buf_add_byte(&text, '[');
    bool whole = json_print(&text, json_of_record(r), NULL, 0);
    if (whole && dialect >= 3) buf_add_byte(&text, ']');
    if (whole) each(ctx, BYTES_LIT("$"), buf_bytes(&text));
    buf_free(&text);
    return whole;
}

uint64_t document_count_all(const struct record *r)
{
    return record_type(r) == VALUE_HASH ? hash_len(r) : 1;
}

static bool note_match(void *found, json_ref v, const struct json_trail *trail)
{
    (void)v;
    (void)trail;
    *(bool *)found = true;
    return false;
}

int document_has(const struct record *r, const struct json_path *path, struct arena *arena,
                 struct json_meter *meter)
{
    bool found = false;
    json_ref root = json_of_record(r);
    return root == NULL || json_path_select(path, root, arena, meter, note_match, &found) ? found
                                                                                          : -1;
}
