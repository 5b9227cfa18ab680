/* Vector set effects are idempotent. A replica that runs out of memory partway through a batch
 * applies the whole batch again. */
#include "engines/vset/effects.h"

#include "engines/cdc/json.h"
#include "engines/vset/links.h"
#include "engines/vset/vset.h"

#include "shard/base/assert.h"
#include "shard/base/xxh3.h"
#include "shard/types/section.h"

enum effect_kind { EFFECT_SHAPE = 1, EFFECT_PUT, EFFECT_ATTRIBUTES, EFFECT_REMOVE };
static_assert(sizeof(struct vset_shape) == 16, "frozen, and without padding");

/* ---- Writing effects. */

static void add_text(struct buf *out, struct bytes text)
{
    uint32_t len = (uint32_t)text.len;
    buf_add(out, &len, sizeof len);
    buf_add_bytes(out, text);
}

void vset_effect_shape(struct buf *out, const struct vset_shape *shape)
{
    buf_add_byte(out, EFFECT_SHAPE);
    buf_add(out, shape, sizeof *shape);
}

void vset_effect_put(struct buf *out, const struct vset_shape *shape, struct bytes name,
                     const struct embedding *vector, struct bytes attributes)
{
    buf_add_byte(out, EFFECT_PUT);
    add_text(out, name);
    add_text(out, attributes);
    buf_add(out, &vector->norm, sizeof vector->norm);
    buf_add(out, &vector->range, sizeof vector->range);
    buf_add(out, vector->data, embedding_bytes(shape));
}

void vset_effect_attributes(struct buf *out, struct bytes name, struct bytes attributes)
{
    buf_add_byte(out, EFFECT_ATTRIBUTES);
    add_text(out, name);
    add_text(out, attributes);
}

void vset_effect_remove(struct buf *out, struct bytes name)
{
    buf_add_byte(out, EFFECT_REMOVE);
    add_text(out, name);
}

/* ---- Saving a set. */

static void add_element(struct buf *out, const struct vset *s, const struct vset_element *e)
{
    vset_effect_put(out, &s->shape, vset_name(e), &e->vector, vset_attributes(e));
}

static bool save(struct engine_value *v, struct engine_cursor *cursor, struct buf *out)
{
    struct vset *s = vset_of(v);
    uint64_t *next = &cursor->at[0], *end = &cursor->at[1];
    if ((*next == 0 || out->len == 0) && s->shape.dim != 0) vset_effect_shape(out, &s->shape);
    if (cursor->frozen && vset_links_save(s, &cursor->at[2], out)) return true;
    if (*next == 0) *end = s->slots_count;
    if (*next == *end) return false;
    struct vset_element *e = vset_at(s, (uint32_t)(*next)++);
    if (e != NULL && (!cursor->frozen || e->epoch != s->epoch)) add_element(out, s, e);
    if (e != NULL && cursor->frozen) e->epoch = s->epoch;
    return *next < *end;
}

static void freeze(struct engine_value *v, bool on)
{
    vset_of(v)->frozen = on;
    vset_of(v)->epoch += on;
    vset_of(v)->frozen_count = (uint32_t)vset_of(v)->names.count;
}

static void save_before_change(struct vset *s, struct vset_element *e)
{
    struct buf effect;
    if (!s->frozen || e->epoch == s->epoch) return;
    e->epoch = s->epoch;
    buf_init(&effect, MEM_EXEC);
    /* Repeat the shape, because save() may not have written it yet. */
    vset_effect_shape(&effect, &s->shape);
    add_element(&effect, s, e);
    engine_value_save_early(&s->value, buf_bytes(&effect));
    buf_free(&effect);
}

/* An upper bound on the saved size: an element is larger in memory than as an effect. */
static size_t saved_bytes(const struct engine_value *v)
{
    return 1 + sizeof(struct vset_shape) + vset_of(v)->elements_bytes;
}

static uint64_t digest(const struct engine_value *v)
{
    const struct vset *s = vset_of(v);
    uint64_t sum = xxh3(bytes_view(&s->shape, sizeof s->shape));
    struct buf effect;
    buf_init(&effect, MEM_EXEC);
    for (uint32_t i = 0; i < s->slots_count; i++) {
        if (vset_at(s, i) == NULL) continue;
        effect.len = 0;
        add_element(&effect, s, vset_at(s, i));
        sum += xxh3(buf_bytes(&effect));
    }
    buf_free(&effect);
    return sum;
}

static bool digest_section(const struct engine_value *v, struct value_section *p)
{
    const struct vset *s = vset_of(v);
    struct buf effect = {.tag = MEM_EXEC};
    value_section_add_number(p, s->names.count);
    for (; p->at[0] < s->names.count && !value_section_is_full(p); effect.len = 0) {
        add_element(&effect, s, vset_by_rank(s, p->at[0]++));
        value_section_add(p, buf_bytes(&effect));
    }
    buf_free(&effect);
    return p->at[0] < s->names.count;
}

/* ---- Applying effects. */

static bool take_copy(struct bytes *in, void *out, size_t len)
{
    struct bytes taken;
    if (!bytes_take(in, len, &taken)) return false;
    memcpy(out, taken.data, len);
    return true;
}

static bool take_text(struct bytes *in, struct bytes *out)
{
    uint32_t len;
    return take_copy(in, &len, sizeof len) && bytes_take(in, len, out);
}

static bool take_vector(struct bytes *in, const struct vset_shape *shape, struct embedding *out)
{
    struct bytes data;
    if (!take_copy(in, &out->norm, sizeof out->norm) ||
        !take_copy(in, &out->range, sizeof out->range) ||
        !bytes_take(in, embedding_bytes(shape), &data))
        return false;
    out->data = data.data;
    return embedding_is_valid(shape, out);
}

static bool take_shape(struct bytes *in, struct vset_shape *out)
{
    return take_copy(in, out, sizeof *out) && out->dim != 0 && out->dim <= VSET_DIM_MAX &&
           out->input_dim <= VSET_DIM_MAX && out->quant <= QUANT_BIN && out->m >= VSET_M_MIN &&
           out->m <= VSET_M_MAX;
}

static enum rc apply_shape(struct vset *s, struct bytes *in)
{
    struct vset_shape shape;
    if (!take_shape(in, &shape)) return RC_CORRUPT;
    if (s->shape.dim == 0) s->shape = shape;
    return memcmp(&s->shape, &shape, sizeof shape) == 0 ? RC_OK : RC_CORRUPT;
}

static enum rc apply_to_element(struct vset *s, uint8_t kind, struct bytes *in)
{
    struct bytes name, attributes;
    struct embedding vector = {.data = NULL};
    if (s->shape.dim == 0 || !take_text(in, &name)) return RC_CORRUPT;
    struct vset_element *e = vset_find(s, name);
    if (e != NULL) save_before_change(s, e);
    switch (kind) {
    case EFFECT_PUT:
        if (!take_text(in, &attributes) || !take_vector(in, &s->shape, &vector)) return RC_CORRUPT;
        return vset_try_put(s, e, name, &vector, attributes) ? RC_OK : RC_NOMEM;
    case EFFECT_ATTRIBUTES:
        if (!take_text(in, &attributes)) return RC_CORRUPT;
        if (e == NULL && bytes_equal(name, VSET_LINKS_NAME)) vset_links_take(s, attributes);
        return e == NULL || vset_try_set_attributes(s, e, attributes) ? RC_OK : RC_NOMEM;
    case EFFECT_REMOVE:
        if (e != NULL) vset_remove(s, e);
        return RC_OK;
    default:
        return RC_CORRUPT;
    }
}

static enum rc apply(struct engine_value *v, struct bytes effect)
{
    struct vset *s = vset_of(v);
    enum rc rc = RC_OK;
    uint8_t kind;
    while (rc == RC_OK && take_copy(&effect, &kind, 1))
        rc = kind == EFFECT_SHAPE ? apply_shape(s, &effect) : apply_to_element(s, kind, &effect);
    return rc;
}

/* ---- Effects as CDC events. */

static bool add_json_vector(struct buf *out, const struct vset_shape *shape, struct bytes *in)
{
    struct embedding vector;
    struct buf aligned = {.tag = MEM_EXEC};
    if (shape->dim == 0 || !take_vector(in, shape, &vector)) return false;
    buf_add(&aligned, vector.data, embedding_bytes(shape));
    vector.data = aligned.data;
    JSON_PUT(out, ",\"vector\":[");
    for (uint32_t i = 0; i < shape->dim; i++, buf_add_byte(out, ','))
        cdc_json_double(out, embedding_at(shape, &vector, i));
    cdc_json_close(out, ']');
    buf_free(&aligned);
    return true;
}

static bool as_json(struct bytes effect, struct buf *out)
{
    static const char *const verbs[] = {
        [EFFECT_PUT] = "add", [EFFECT_ATTRIBUTES] = "attributes", [EFFECT_REMOVE] = "remove"};
    struct vset_shape shape = {.dim = 0};
    struct bytes text;
    for (uint8_t kind; take_copy(&effect, &kind, 1);) {
        if (kind == EFFECT_SHAPE && take_shape(&effect, &shape)) continue;
        if (kind < EFFECT_PUT || kind > EFFECT_REMOVE || !take_text(&effect, &text)) return false;
        if (kind == EFFECT_ATTRIBUTES && bytes_equal(text, VSET_LINKS_NAME)) {
            if (!take_text(&effect, &text)) return false;
            continue;
        }
        buf_addf(out, "{\"op\":\"%s\",\"element\":", verbs[kind]);
        cdc_json_bytes(out, text);
        if (kind != EFFECT_REMOVE) {
            if (!take_text(&effect, &text)) return false;
            JSON_PUT(out, ",\"attributes\":");
            cdc_json_bytes(out, text);
        }
        if (kind == EFFECT_PUT && !add_json_vector(out, &shape, &effect)) return false;
        JSON_PUT(out, "},");
    }
    return true;
}

/* ---- The hooks of the value type. */

static uint64_t count_elements(const struct engine_value *v)
{
    return vset_of(v)->names.count;
}

const struct engine_type vset_type = {
    .name = "vectorset",
    .dump_name = "moon-vset",
    .id = 6,
    .create = vset_create,
    .free_slice = vset_free_slice,
    .apply = apply,
    .as_json = as_json,
    .save = save,
    .freeze = freeze,
    .committed = vset_committed,
    .work = vset_work,
    .compact = vset_compact,
    .compacts_while_active = true, /* Under steady writes, its index always has work. */
    .forms = &vset_form,
    .forms_count = 1,
    .len = count_elements,
    .bytes = vset_bytes,
    .saved_bytes = saved_bytes,
    .digest = digest,
    .digest_section = digest_section,
    .check = vset_check,
};

/* ---- Partial copies, for transactions. */

bool is_vset(const struct record *r)
{
    return record_type(r) == vset_type.id;
}

static bool copy_as(struct engine_value *to, const struct vset *from, const struct vset_element *e,
                    struct bytes name)
{
    struct buf effect = {.tag = MEM_EXEC};
    vset_effect_shape(&effect, &from->shape);
    vset_effect_put(&effect, &from->shape, name, &e->vector, vset_attributes(e));
    enum rc rc = engine_value_apply(to, buf_bytes(&effect));
    buf_free(&effect);
    return rc == RC_OK;
}

bool vset_try_begin_copy(struct engine_value *to, const struct engine_value *from,
                         struct bytes name)
{
    return copy_as(to, vset_of(from), vset_by_rank(vset_of(from), 0), name);
}

int vset_copy_element(struct engine_value *to, const struct engine_value *from, struct bytes name)
{
    const struct vset_element *e = vset_find(vset_of(from), name);
    if (e == NULL) return 0;
    return copy_as(to, vset_of(from), e, name) ? 1 : -1;
}
