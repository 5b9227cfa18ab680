/* module number | (kind, what it says)* | 0. Data beside the keys has the moment when it is read behind the number, as an
 * unsigned one. */
#include "shard/rdb/module.h"

#include "shard/base/log.h"
#include "shard/rdb/rdb.h"

enum { PART_END, PART_SIGNED, PART_UNSIGNED, PART_FLOAT, PART_DOUBLE, PART_TEXT };

/* A module's number spells 9 of these, and a version. */
static const char letters[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
#define NAME_LETTERS 9u
#define VERSION_BITS 10u
#define PACKED_BYTES_MAX (256u << 10)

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

/* ---- writing */

void rdb_module_add_unsigned(struct buf *out, uint64_t v)
{
    buf_add_byte(out, PART_UNSIGNED);
    rdb_add_length(out, v);
}

/* Redis marks a signed number as an unsigned one too. */
void rdb_module_add_signed(struct buf *out, int64_t v)
{
    rdb_module_add_unsigned(out, (uint64_t)v);
}

void rdb_module_add_float(struct buf *out, float v)
{
    buf_add_byte(out, PART_FLOAT);
    buf_add(out, &v, sizeof v);
}

void rdb_module_add_double(struct buf *out, double v)
{
    buf_add_byte(out, PART_DOUBLE);
    buf_add(out, &v, sizeof v);
}

/* A long text is not packed, because that would hold up the shard. */
void rdb_module_add_text(struct buf *out, struct bytes v)
{
    if (v.len > PACKED_BYTES_MAX) {
        rdb_save_module_effect(out, v);
        return;
    }
    buf_add_byte(out, PART_TEXT);
    rdb_add_text(out, v);
}

void rdb_save_module_effect(struct buf *out, struct bytes effect)
{
    buf_add_byte(out, PART_TEXT);
    rdb_add_length(out, effect.len);
    buf_add_bytes(out, effect);
}

void rdb_save_module_end(struct buf *out)
{
    buf_add_byte(out, PART_END);
}

static bool save_piece(void *out, struct bytes effect)
{
    rdb_save_module_effect(out, effect);
    return true;
}

void rdb_save_module(struct buf *out, const struct record *r)
{
    struct engine_value *v = engine_value_of(r);
    const struct rdb_form *form = rdb_form_of(r);
    rdb_add_length(out, form != NULL ? id_of(form->module, form->written) : rdb_module_id(v->type));
    if (form != NULL)
        form->save(out, v, record_key(r));
    else
        (void)engine_value_save(v, save_piece, out);
    rdb_save_module_end(out);
}

/* ---- reading */

static bool take_kind(struct rdb_in *in, uint64_t wanted)
{
    uint64_t kind, at = rdb_offset(in);
    if (!rdb_take_length(in, &kind)) return false;
    return kind == wanted || (kind == PART_SIGNED && wanted == PART_UNSIGNED) ||
           rdb_fail_at(in, at, RC_CORRUPT, "data of a module is damaged");
}

bool rdb_module_take_unsigned(struct rdb_in *in, uint64_t *out)
{
    return take_kind(in, PART_UNSIGNED) && rdb_take_length(in, out);
}

bool rdb_module_take_signed(struct rdb_in *in, int64_t *out)
{
    uint64_t bits;
    if (!rdb_module_take_unsigned(in, &bits)) return false;
    *out = (int64_t)bits;
    return true;
}

bool rdb_module_take_float(struct rdb_in *in, float *out)
{
    uint32_t bits;
    if (!take_kind(in, PART_FLOAT) || !rdb_take_u32(in, &bits)) return false;
    memcpy(out, &bits, sizeof bits);
    return true;
}

bool rdb_module_take_double(struct rdb_in *in, double *out)
{
    return take_kind(in, PART_DOUBLE) && rdb_take_double(in, out);
}

bool rdb_module_take_text(struct rdb_in *in, enum rdb_place place, struct bytes *out)
{
    return take_kind(in, PART_TEXT) && rdb_take_text(in, place, out);
}

static void spell(uint64_t id, char name_out[static NAME_LETTERS + 1])
{
    id >>= VERSION_BITS;
    name_out[NAME_LETTERS] = 0;
    for (uint32_t i = NAME_LETTERS; i-- > 0; id >>= 6)
        name_out[i] = letters[id & 63];
}

struct reader {
    const struct engine_type *type;
    const struct rdb_form *form; /* NULL: the strings are effects */
    uint32_t version;
};

static bool find_reader(uint64_t id, const char *name, struct reader *r)
{
    for (uint32_t t = ENGINE_TYPE_FIRST; t <= ENGINE_TYPE_LAST; t++) {
        r->type = engine_type_by_id(t);
        r->form = NULL;
        if (r->type == NULL) continue;
        if (rdb_module_id(r->type) == id) return true;
        for (uint32_t i = 0; i < r->type->forms_count; i++) {
            r->form = &r->type->forms[i];
            if (strcmp(r->form->module, name) == 0) return true;
        }
    }
    return false;
}

static bool take_reader(struct rdb_in *in, struct reader *r)
{
    char name[NAME_LETTERS + 1] = "";
    uint64_t id, at = rdb_offset(in);
    if (!rdb_take_length(in, &id)) return false;
    spell(id, name);
    r->version = (uint32_t)(id & ((1u << VERSION_BITS) - 1));
    if (!find_reader(id, name, r))
        return rdb_fail_at(in, at, RC_UNSUPPORTED, "a value of the module type %s", name);
    if (r->form == NULL || (r->version >= r->form->oldest && r->version <= r->form->newest))
        return true;
    return rdb_fail_at(in, at, RC_UNSUPPORTED,
                       "a value of the module type %s in version %u; Moon reads %u to %u", name,
                       r->version, r->form->oldest, r->form->newest);
}

static enum rc load_effects(struct rdb_in *in, struct engine_value *v)
{
    for (;;) {
        uint64_t kind;
        struct bytes effect;
        if (!rdb_take_length(in, &kind)) return in->rc;
        if (kind == PART_END) return RC_OK;
        if (kind != PART_TEXT || !rdb_take_text(in, RDB_PASSING, &effect)) return RC_CORRUPT;
        enum rc rc = engine_value_apply(v, effect);
        if (rc != RC_OK) return rc;
    }
}

static enum rc load_form(struct rdb_in *in, const struct rdb_form *form, struct rdb_loading l)
{
    int64_t before = mem_thread_data_bytes();
    bool whole = form->load(in, l) && take_kind(in, PART_END);
    engine_value_recount(l.value, before);
    return whole ? RC_OK : RC_CORRUPT;
}

bool rdb_load_module(struct rdb_in *in, struct bytes key, int64_t expire_ms, struct record **out)
{
    struct reader r = {.type = NULL};
    if (!take_reader(in, &r)) return false;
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

static bool skip_part(struct rdb_in *in, uint64_t kind)
{
    uint64_t unused;
    switch (kind) {
    case PART_SIGNED:
    case PART_UNSIGNED:
        return rdb_take_length(in, &unused);
    case PART_FLOAT:
        return rdb_skip(in, 4);
    case PART_DOUBLE:
        return rdb_skip(in, 8);
    case PART_TEXT:
        return rdb_skip_text(in);
    default:
        return rdb_fail(in, RC_CORRUPT, "data of a module is damaged");
    }
}

static bool skip_parts(struct rdb_in *in)
{
    for (uint64_t kind;;) {
        if (!rdb_take_length(in, &kind)) return false;
        if (kind == PART_END) return true;
        if (!skip_part(in, kind)) return false;
    }
}

bool rdb_skip_any_module(struct rdb_in *in, char name_out[static 10])
{
    uint64_t id;
    if (!rdb_take_length(in, &id)) return false;
    spell(id, name_out);
    return skip_parts(in);
}

bool rdb_skip_module(struct rdb_in *in)
{
    struct reader r;
    return take_reader(in, &r) && skip_parts(in);
}

/* ---- data beside the keys */

#define SEARCH_MODULE "ft_index0"
#define INDEX_NAME_MAX 100u

/* RediSearch saves the number of its indexes, and then each one. The layout changes with its versions, but every index begins
 * with its name, its flags, the number of its fields and the name of the first. Other texts are followed by a 0 or a 1, or by more numbers. */
struct index_names {
    uint64_t count, found;
    struct buf all;
    /* The last text, and how many parts have followed it as they follow the name of an index. -1: it is no such name. */
    char last[INDEX_NAME_MAX + 1];
    int32_t fitting;
};

static void note_text(struct index_names *n, struct bytes text)
{
    if (n->fitting == 2) buf_addf(&n->all, "%s%s", n->found++ > 0 ? ", " : "", n->last);
    size_t len = 0;
    for (; len < text.len && len < INDEX_NAME_MAX && text.data[len] >= ' '; len++)
        n->last[len] = (char)text.data[len];
    n->last[len] = 0;
    n->fitting = 0;
}

static bool read_index_part(struct rdb_in *in, uint64_t kind, bool is_first, struct index_names *n)
{
    struct bytes text;
    uint64_t number;
    if (kind == PART_TEXT) {
        if (!rdb_take_text(in, RDB_PASSING, &text)) return false;
        note_text(n, text);
    } else if (kind == PART_UNSIGNED) {
        if (!rdb_take_length(in, &number)) return false;
        if (is_first) n->count = number;
        bool fits =
            (n->fitting == 0 && (number > 1 || n->found == 0)) || (n->fitting == 1 && number > 0);
        n->fitting = fits ? n->fitting + 1 : -1;
    } else {
        n->fitting = -1;
        return skip_part(in, kind);
    }
    return true;
}

static bool report_indexes(struct rdb_in *in)
{
    struct index_names n = {.all.tag = MEM_EXEC, .fitting = -1};
    uint64_t kind;
    bool ok = rdb_take_length(in, &kind);
    for (bool is_first = true; ok && kind != PART_END; is_first = false)
        ok = read_index_part(in, kind, is_first, &n) && rdb_take_length(in, &kind);
    if (n.found != n.count) n.all.len = 0;
    if (n.all.len == 0) buf_addf(&n.all, "FT._LIST on Redis names them");
    if (ok && n.count > 0)
        log_warning("rdb",
                    "search indexes of Redis are NOT taken over: make them again with FT.CREATE. "
                    "It has %llu: %.*s",
                    (unsigned long long)n.count, (int)n.all.len, (const char *)n.all.data);
    buf_free(&n.all);
    return ok;
}

bool rdb_skip_module_aux(struct rdb_in *in)
{
    char name[NAME_LETTERS + 1];
    uint64_t id, kind;
    if (!rdb_take_length(in, &id) || !rdb_take_length(in, &kind) || !skip_part(in, kind))
        return false;
    if (!in->reports) return skip_parts(in);
    spell(id, name);
    if (strcmp(name, SEARCH_MODULE) == 0) return report_indexes(in);
    log_notice("rdb", "what the module type %s keeps beside its keys is left out", name);
    return skip_parts(in);
}
