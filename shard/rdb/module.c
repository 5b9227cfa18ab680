/* The layout is: module ID | (kind, content)* | 0. Auxiliary data has an unsigned number after the
 * module ID, which gives the phase in which it is loaded. */
#include "shard/rdb/module.h"

#include "shard/base/memory/budget.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/memory/pin.h"
#include "shard/base/memory/veto.h"
#include "shard/base/minmax.h"
#include "shard/rdb/outlet.h"
#include "shard/rdb/rdb.h"
#include "shard/types/value.h"

/* A 64-bit module ID encodes a name of 9 characters from this alphabet, and a version. */
static const char letters[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
#define NAME_LETTERS 9u
#define VERSION_BITS 10u
#define PACKED_BYTES_MAX (256u << 10)
#define UNJUDGED_BYTES (1u << 20)

static uint64_t id_of(const char *name, uint32_t version)
{
    uint64_t id = 0;
    for (uint32_t i = 0; i < NAME_LETTERS; i++)
        id = id << 6 | (uint64_t)(strchr(letters, name[i]) - letters);
    return id << VERSION_BITS | version;
}

uint64_t rdb_module_id(const struct engine_type *type)
{
    return id_of(type->dump_name, 0);
}

const struct rdb_form *rdb_form_of(const struct record *r)
{
    if (!record_is_engine(r)) return NULL;
    const struct engine_value *v = engine_value_of(r);
    const struct rdb_form *form = v->type->forms;
    if (form == NULL || form->save == NULL) return NULL;
    return form->fits == NULL || form->fits(v) ? form : NULL;
}

/* ---- Writing module values. */

void rdb_module_add_unsigned(struct buf *out, uint64_t v)
{
    buf_add_byte(out, RDB_FIELD_UNSIGNED);
    rdb_add_length(out, v);
}

/* Redis writes a signed number with the type marker of an unsigned one. */
void rdb_module_add_signed(struct buf *out, int64_t v)
{
    rdb_module_add_unsigned(out, (uint64_t)v);
}

void rdb_module_add_double(struct buf *out, double v)
{
    buf_add_byte(out, RDB_FIELD_DOUBLE);
    buf_add(out, &v, sizeof v);
}

/* A long text is not compressed, because that would stall the shard. */
void rdb_module_add_text(struct buf *out, struct bytes v)
{
    if (v.len > PACKED_BYTES_MAX) {
        rdb_save_module_effect(out, v);
        return;
    }
    buf_add_byte(out, RDB_FIELD_TEXT);
    rdb_add_text(out, v);
}

/* Long strings in a module value are written in pieces, without a copy. For that, the form's `save`
 * runs repeatedly with the long strings left out, and each run keeps one stretch: the output
 * between two long strings. */
static _Thread_local struct stretch {
    /* The wanted stretch is the one after `wanted` long strings. `texts` counts those seen so
     * far. */
    uint32_t wanted, texts;
    size_t from, to;
    struct bytes text; /* the long string after the stretch */
} stretch;

void rdb_module_add_own_text(struct buf *out, struct bytes v)
{
    if (v.len <= PACKED_BYTES_MAX) {
        rdb_module_add_text(out, v);
        return;
    }
    buf_add_byte(out, RDB_FIELD_TEXT);
    rdb_add_length(out, v.len);
    if (stretch.texts == stretch.wanted) {
        stretch.to = out->len;
        stretch.text = v;
    }
    if (++stretch.texts == stretch.wanted) stretch.from = out->len;
}

void rdb_save_module_effect(struct buf *out, struct bytes effect)
{
    buf_add_byte(out, RDB_FIELD_TEXT);
    rdb_add_length(out, effect.len);
    buf_add_bytes(out, effect);
}

void rdb_module_add_name(struct buf *out, const char *name, uint32_t version)
{
    rdb_add_length(out, id_of(name, version));
}

void rdb_module_add_c_text(struct buf *out, struct bytes text)
{
    buf_add_byte(out, RDB_FIELD_TEXT);
    rdb_add_length(out, text.len + 1);
    buf_add_bytes(out, text);
    buf_add_byte(out, 0);
}

void rdb_save_module_end(struct buf *out)
{
    buf_add_byte(out, RDB_FIELD_END);
}

static bool save_piece(void *out, struct bytes effect)
{
    rdb_save_module_effect(out, effect);
    return true;
}

static void save_outline(struct buf *out, const struct record *r)
{
    struct engine_value *v = engine_value_of(r);
    const struct rdb_form *form = rdb_form_of(r);
    if (form != NULL && form->module == NULL) {
        form->save(out, v, record_key(r));
        return;
    }
    rdb_add_length(out, form != NULL ? id_of(form->module, form->written) : rdb_module_id(v->type));
    if (form != NULL)
        form->save(out, v, record_key(r));
    else
        (void)engine_value_save(v, save_piece, out);
    rdb_save_module_end(out);
}

/* Appends one stretch and returns the long string that follows it. That string is empty after the
 * last stretch. */
static struct bytes save_stretch(struct buf *out, const struct record *r, uint32_t wanted)
{
    size_t start = out->len;
    stretch = (struct stretch){.wanted = wanted, .from = start};
    rdb_outlet.out = NULL; /* The offsets into `out` must stay valid. */
    save_outline(out, r);
    size_t len = (stretch.text.len > 0 ? stretch.to : out->len) - stretch.from;
    if (stretch.from > start) memmove(out->data + start, out->data + stretch.from, len);
    out->len = start + len;
    return stretch.text;
}

bool rdb_module_has_pieces(const struct record *r)
{
    const struct rdb_form *form = engine_value_of(r)->type->forms;
    return form != NULL && form->save_piece != NULL && value_bytes(r) > PACKED_BYTES_MAX &&
           rdb_form_of(r) != NULL;
}

/* Returns true if the value's form will write it in pieces. The first piece is only the module ID,
 * because a snapshot asks for it twice. */
static bool begin_pieces(struct buf *out, const struct record *r, struct rdb_pieces *p, size_t end)
{
    const struct rdb_form *form = engine_value_of(r)->type->forms;
    p->at.module.form = NULL;
    if (end == SIZE_MAX || !rdb_module_has_pieces(r)) return false;
    p->at.module.form = form;
    memset(p->at.module.places, 0, sizeof p->at.module.places);
    if (form->module != NULL) rdb_module_add_name(out, form->module, form->written);
    return true;
}

static bool next_piece(struct buf *out, const struct record *r, struct rdb_pieces *p, size_t end)
{
    const struct rdb_form *form = p->at.module.form;
    if (form->save_piece(out, engine_value_of(r), record_key(r), p->at.module.places, end))
        return true;
    if (form->module != NULL) rdb_save_module_end(out);
    return false;
}

bool rdb_save_module(struct buf *out, const struct record *r, struct rdb_pieces *p, size_t end)
{
    struct bytes *rest = &p->at.module.rest;
    if (!p->begun && begin_pieces(out, r, p, end)) return true;
    if (p->at.module.form != NULL) return next_piece(out, r, p, end);
    if (!p->begun) {
        p->at.module.texts = 0;
        *rest = save_stretch(out, r, 0);
    }
    while (rest->len > 0 && out->len < end) {
        size_t n = rest->len < end - out->len ? rest->len : end - out->len;
        buf_add(out, rest->data, n);
        *rest = bytes_view(rest->data + n, rest->len - n);
        if (rest->len == 0) *rest = save_stretch(out, r, ++p->at.module.texts);
    }
    return rest->len > 0;
}

/* ---- Reading module values. */

static bool take_kind(struct rdb_in *in, uint64_t wanted)
{
    uint64_t kind, at = rdb_offset(in);
    if (!rdb_take_length(in, &kind)) return false;
    return kind == wanted || (kind == RDB_FIELD_SIGNED && wanted == RDB_FIELD_UNSIGNED) ||
           rdb_fail_at(in, at, RC_CORRUPT, "data of a module is damaged");
}

enum rdb_field rdb_module_peek(struct rdb_in *in)
{
    if (!rdb_need(in, 1) || *in->at > RDB_FIELD_TEXT) return RDB_FIELD_END;
    return *in->at == RDB_FIELD_SIGNED ? RDB_FIELD_UNSIGNED : (enum rdb_field) * in->at;
}

bool rdb_module_take_unsigned(struct rdb_in *in, uint64_t *out)
{
    return take_kind(in, RDB_FIELD_UNSIGNED) && rdb_take_length(in, out);
}

bool rdb_module_take_double(struct rdb_in *in, double *out)
{
    return take_kind(in, RDB_FIELD_DOUBLE) && rdb_take_double(in, out);
}

bool rdb_module_take_text(struct rdb_in *in, enum rdb_place place, struct bytes *out)
{
    return take_kind(in, RDB_FIELD_TEXT) && rdb_take_text(in, place, out);
}

bool rdb_module_begin_text(struct rdb_in *in, struct rdb_text *t)
{
    return take_kind(in, RDB_FIELD_TEXT) && rdb_text_begin(in, t);
}

static void spell(uint64_t id, char name_out[static NAME_LETTERS + 1])
{
    id >>= VERSION_BITS;
    name_out[NAME_LETTERS] = 0;
    for (uint32_t i = NAME_LETTERS; i-- > 0; id >>= 6)
        name_out[i] = letters[id & 63];
}

bool rdb_take_module_name(struct rdb_in *in, char name_out[static RDB_MODULE_NAME_BYTES],
                          uint32_t *version_out)
{
    uint64_t id;
    if (!rdb_take_length(in, &id)) return false;
    spell(id, name_out);
    *version_out = (uint32_t)(id & ((1u << VERSION_BITS) - 1));
    return true;
}

static const struct rdb_form *plain_form;

void rdb_form_register(const struct rdb_form *form)
{
    assert(plain_form == NULL || plain_form == form);
    plain_form = form;
}

struct reader {
    const struct engine_type *type; /* NULL if the form builds its own record */
    const struct rdb_form *form;    /* NULL if the strings are effects */
    uint32_t version;
};

static bool find_reader(const char *name, struct reader *r)
{
    for (uint32_t t = ENGINE_TYPE_FIRST; t <= ENGINE_TYPE_LAST; t++) {
        r->type = engine_type_by_id(t);
        r->form = NULL;
        if (r->type == NULL) continue;
        if (rdb_module_id(r->type) == id_of(name, r->version)) return true;
        for (uint32_t i = 0; i < r->type->forms_count; i++) {
            r->form = &r->type->forms[i];
            if (r->form->module != NULL && strcmp(r->form->module, name) == 0) return true;
        }
    }
    r->type = NULL;
    r->form = plain_form;
    return r->form != NULL && strcmp(r->form->module, name) == 0;
}

static bool take_reader(struct rdb_in *in, struct reader *r)
{
    char name[NAME_LETTERS + 1] = "";
    uint64_t at = rdb_offset(in);
    if (!rdb_take_module_name(in, name, &r->version)) return false;
    if (!find_reader(name, r))
        return rdb_fail_at(in, at, RC_UNSUPPORTED, "a value of the module type %s", name);
    if (r->form == NULL || (r->version >= r->form->oldest && r->version <= r->form->newest))
        return true;
    return rdb_fail_at(in, at, RC_UNSUPPORTED,
                       "a value of the module type %s in version %u; Moon reads %u to %u", name,
                       r->version, r->form->oldest, r->form->newest);
}

/* Returns what a workspace may still build. Below a ceiling, it must stop before its neighbours' writes do. */
static int64_t room_to_build(void)
{
    uint64_t kept = headroom_reserve() / 2;
    if (headroom_has_ceiling) kept += memory_budget.process_bytes / 16;
    return headroom_has(kept) ? (int64_t)headroom_left() - (int64_t)kept : 0;
}

/* A graph ends the allocator's veto, and its indexes can take many times its payload. So a workspace's value is
 * judged after each effect, and counts as its work until it is whole. */
static bool may_build_on(const struct rdb_in *in, const struct engine_value *v, struct pin *built)
{
    size_t bytes = in->tenant != 0 && !veto_is_on() ? v->type->bytes(v) : 0;
    if (bytes <= UNJUDGED_BYTES) return true;
    if (bytes > built->bytes) pin_add(built, in->tenant, bytes - built->bytes);
    return in->fits_quota(in->quota_ctx, bytes) && room_to_build() > 0;
}

static enum rc apply_effects(struct rdb_in *in, struct engine_value *v, struct pin *built)
{
    for (;;) {
        uint64_t kind;
        struct bytes effect;
        if (!rdb_take_length(in, &kind)) return in->rc;
        if (kind == RDB_FIELD_END) return RC_OK;
        if (kind != RDB_FIELD_TEXT || !rdb_take_text(in, RDB_PASSING, &effect)) return RC_CORRUPT;
        engine_effect_bytes_max =
            in->tenant != 0 ? max_i64(room_to_build(), UNJUDGED_BYTES) : INT64_MAX;
        enum rc rc = engine_value_apply(v, effect);
        engine_effect_bytes_max = INT64_MAX;
        if (rc != RC_OK) return rc;
        if (!may_build_on(in, v, built)) return RC_NOMEM;
    }
}

static enum rc load_effects(struct rdb_in *in, struct engine_value *v)
{
    struct pin built = {.bytes = 0};
    enum rc rc = apply_effects(in, v, &built);
    pin_release(&built);
    return rc;
}

static enum rc load_form(struct rdb_in *in, const struct rdb_form *form, struct rdb_loading l)
{
    int64_t before = mem_thread_data_bytes();
    bool whole = form->load(in, l) && (form->module == NULL || take_kind(in, RDB_FIELD_END));
    engine_value_recount(l.value, before);
    return whole ? RC_OK : RC_CORRUPT;
}

static bool load_value(struct rdb_in *in, struct reader r, struct bytes key, int64_t expire_ms,
                       struct record **out)
{
    *out = engine_record_try_new(r.type, key, expire_ms);
    enum rc rc = RC_NOMEM;
    if (*out != NULL) {
        struct rdb_loading l = {engine_value_of(*out), record_key(*out), r.version};
        rc = r.form != NULL ? load_form(in, r.form, l) : load_effects(in, l.value);
    }
    if (rc == RC_OK || in->rc != RC_OK) return rc == RC_OK;
    if (rc == RC_NOMEM) return rdb_fail(in, rc, "no memory for a value");
    return rdb_fail(in, RC_CORRUPT, "a %s is damaged, or of a newer version", r.type->name);
}

bool rdb_load_module(struct rdb_in *in, struct bytes key, int64_t expire_ms, struct record **out)
{
    struct reader r = {.type = NULL};
    if (!take_reader(in, &r)) return false;
    if (r.type != NULL) return load_value(in, r, key, expire_ms, out);
    return (r.form->load_record(in, key, expire_ms, out) && take_kind(in, RDB_FIELD_END)) ||
           rdb_fail(in, RC_CORRUPT, "a value of the module type %s is damaged", r.form->module);
}

bool rdb_load_array(struct rdb_in *in, struct bytes key, int64_t expire_ms, struct record **out)
{
    for (uint32_t t = ENGINE_TYPE_FIRST; t <= ENGINE_TYPE_LAST; t++) {
        const struct engine_type *type = engine_type_by_id(t);
        if (type != NULL && type->forms != NULL && type->forms->module == NULL)
            return load_value(in, (struct reader){type, type->forms, 0}, key, expire_ms, out);
    }
    return rdb_fail(in, RC_UNSUPPORTED, "an array of Redis 8.8");
}

static bool skip_part(struct rdb_in *in, uint64_t kind)
{
    uint64_t unused;
    switch (kind) {
    case RDB_FIELD_SIGNED:
    case RDB_FIELD_UNSIGNED:
        return rdb_take_length(in, &unused);
    case RDB_FIELD_FLOAT:
        return rdb_skip(in, 4);
    case RDB_FIELD_DOUBLE:
        return rdb_skip(in, 8);
    case RDB_FIELD_TEXT:
        return rdb_skip_text(in);
    default:
        return rdb_fail(in, RC_CORRUPT, "data of a module is damaged");
    }
}

bool rdb_module_skip_part(struct rdb_in *in)
{
    uint64_t kind;
    return rdb_take_length(in, &kind) && skip_part(in, kind);
}

bool rdb_module_skip_parts(struct rdb_in *in)
{
    for (uint64_t kind;;) {
        if (!rdb_take_length(in, &kind)) return false;
        if (kind == RDB_FIELD_END) return true;
        if (!skip_part(in, kind)) return false;
    }
}

bool rdb_skip_any_module(struct rdb_in *in, char name_out[static 10])
{
    uint64_t id;
    if (!rdb_take_length(in, &id)) return false;
    spell(id, name_out);
    return rdb_module_skip_parts(in);
}

bool rdb_skip_module(struct rdb_in *in)
{
    struct reader r;
    return take_reader(in, &r) && rdb_module_skip_parts(in);
}
