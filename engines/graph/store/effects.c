/* Encodes and applies a graph's changes (engines/graph/FORMAT.md). They are applied by the
 * same functions that made them. */
#include "engines/cdc/json.h"
#include "engines/graph/store/derived.h"
#include "engines/graph/store/store_priv.h"
#include "shard/resp/to_json.h"
#include "shard/types/engine_value.h"

#define SAVED_INDEXES 3 /* The position of the indexes in graph_save()'s list of tables. */

enum effect {
    EFFECT_NAME = 1,
    EFFECT_CREATE,
    EFFECT_PROPERTY,
    EFFECT_LABEL,
    EFFECT_DELETE,
    EFFECT_INDEX
};

/* ---- Writing effects. */

static void put_head(struct buf *out, enum effect effect, uint32_t variant, uint32_t id)
{
    buf_add_byte(out, (uint8_t)effect);
    gcodec_put_number(out, variant);
    gcodec_put_number(out, id);
}

static void put_name(struct buf *out, const struct graph_txn *t, enum graph_names kind, uint32_t id)
{
    put_head(out, EFFECT_NAME, kind, id);
    gcodec_put_bytes(out, graph_name(t, kind, id));
}

static void put_entity(struct buf *out, const struct graph_txn *t, struct gvalue entity)
{
    struct grecord_view v = grecord_view(graph__record(t, entity));
    put_head(out, EFFECT_CREATE, entity.type == GV_EDGE, entity.id);
    gcodec_put_number(out, v.field_count);
    for (uint32_t i = 0; i < v.field_count; i++) {
        gcodec_put_number(out, v.fields[i].key);
        buf_add_bytes(out, grecord_value_at(&v, i));
    }
    if (entity.type == GV_EDGE) {
        struct graph_edge e = graph_edge(t, entity.id);
        gcodec_put_number(out, e.source);
        gcodec_put_number(out, e.target);
        gcodec_put_number(out, e.type);
        return;
    }
    gcodec_put_number(out, v.label_count);
    for (uint32_t i = 0; i < v.label_count; i++)
        gcodec_put_number(out, v.labels[i]);
}

static void put_index_head(struct buf *out, const struct gdefinition *d)
{
    put_head(out, EFFECT_INDEX, d->index.edges, d->index.label);
    gcodec_put_number(out, d->index.kind);
    gcodec_put_number(out, d->index.key_count);
    for (uint32_t i = 0; i < d->index.key_count; i++)
        gcodec_put_number(out, d->index.keys[i]);
}

static void put_index(struct buf *out, const struct gdefinition *d, bool present)
{
    put_index_head(out, d);
    buf_add(out, d->options, d->options_len);
    gcodec_put_number(out, present);
}

void graph__log_name(struct graph_txn *t, enum graph_names kind, uint32_t id)
{
    if (!t->replays) put_name(&t->effect, t, kind, id);
}

void graph__log_create(struct graph_txn *t, struct gvalue entity)
{
    if (!t->replays) put_entity(&t->effect, t, entity);
}

void graph__log_property(struct graph_txn *t, struct gvalue entity, uint32_t key)
{
    if (t->replays) return;
    struct bytes value = grecord_find(graph__record(t, entity), key);
    put_head(&t->effect, EFFECT_PROPERTY, entity.type == GV_EDGE, entity.id);
    gcodec_put_number(&t->effect, key);
    buf_add_bytes(&t->effect, value);
    if (value.len == 0) buf_add_byte(&t->effect, GV_NULL);
}

void graph__log_label(struct graph_txn *t, uint32_t node, uint32_t label, bool present)
{
    if (t->replays) return;
    put_head(&t->effect, EFFECT_LABEL, present, node);
    gcodec_put_number(&t->effect, label);
}

void graph__log_delete(struct graph_txn *t, struct gvalue entity)
{
    if (!t->replays) put_head(&t->effect, EFFECT_DELETE, entity.type == GV_EDGE, entity.id);
}

void graph__log_index(struct graph_txn *t, const struct gdefinition *d, bool present)
{
    if (!t->replays) put_index(&t->effect, d, present);
}

/* Indexes are saved before entities, so that a load fills them incrementally. The cursor holds a
 * table's position and an id. */
bool graph_save(const struct graph_txn *t, uint64_t *cursor, struct buf *out)
{
    const struct gversion *v = &t->now;
    const struct gslots *tables[] = {&v->names[0], &v->names[1],    &v->names[2],
                                     &v->indexes,  &v->entities[0], &v->entities[1]};
    for (uint64_t i = *cursor >> 32; i < COUNT_OF(tables); *cursor = ++i << 32) {
        uint32_t id = gslots_next_used(tables[i], (uint32_t)*cursor);
        if (id == GSLOTS_END) continue;
        if (i < COUNT_OF(v->names))
            put_name(out, t, (enum graph_names)i, id);
        else if (tables[i] == &v->indexes)
            put_index(out, graph__slot(tables[i], id)->index.definition, true);
        else
            put_entity(out, t, graph__entity(tables[i] == &v->entities[1], id));
        *cursor = i << 32 | (id + 1);
        return true;
    }
    return false;
}

/* Writes a piece of a vector index's links. It is encoded as a drop of the index, with the piece as
 * its options, followed by the index's creation. An older version that knows no links performs
 * both, which is cheap because there are no entities yet. */
static bool put_links(const struct graph_txn *t, uint32_t index, uint64_t *cursor, struct buf *out)
{
    const struct gdefinition *d = graph__slot(&t->now.indexes, index)->index.definition;
    uint64_t entities = graph_node_count(t, GRAPH_ANY) + graph_edge_count(t, GRAPH_ANY);
    struct buf piece = {.tag = MEM_EXEC};
    if (d->index.kind != GRAPH_INDEX_VECTOR ||
        !gderived_save_links(d->index.derived, entities, cursor, &piece))
        return false;
    put_index_head(out, d);
    buf_add_byte(out, GV_STRING);
    gcodec_put_bytes(out, buf_bytes(&piece));
    gcodec_put_number(out, false);
    put_index(out, d, true);
    buf_free(&piece);
    return true;
}

bool graph_save_with_links(const struct graph_txn *t, uint64_t cursor[static 3], struct buf *out)
{
    if (cursor[0] >> 32 == SAVED_INDEXES && put_links(t, (uint32_t)cursor[0] - 1, &cursor[1], out))
        return true;
    cursor[1] = 0;
    return graph_save(t, &cursor[0], out);
}

/* ---- Applying effects. */

static uint32_t take_name(const struct gctx *c, struct gcodec_reader *r, enum graph_names kind)
{
    return gcodec_below(r, graph_name_count(c->txn, kind));
}

static bool apply_name(struct gctx *c, struct gcodec_reader *r, enum graph_names kind, uint32_t id)
{
    struct bytes name = gcodec_bytes(r);
    uint32_t given;
    return !r->bad && graph_name_add(c, kind, name, &given) && given == id;
}

/* True if the record being built already has this label or property. Both kinds of item begin with
 * their 16-bit name id. */
static bool is_drafted(const struct buf *items, size_t stride, uint32_t name)
{
    uint16_t narrow = (uint16_t)name;
    for (size_t at = 0; at < items->len; at += stride)
        if (memcmp(items->data + at, &narrow, sizeof narrow) == 0) return true;
    return false;
}

static bool apply_create(struct gctx *c, struct gcodec_reader *r, struct gvalue entity)
{
    struct grecord_draft *d = &c->txn->draft;
    if (graph_exists(c->txn, entity)) return false;
    for (uint32_t n = gcodec_below(r, GRECORD_FIELDS_MAX + 1); n > 0; n--) {
        uint32_t key = take_name(c, r, GRAPH_KEYS);
        if (is_drafted(&d->fields, sizeof(struct gfield), key) ||
            !graph__draft_property(c, key, gcodec_value(c, r)))
            return false;
    }
    if (entity.type == GV_EDGE) {
        struct graph_edge e;
        e.source = gcodec_below(r, GRAPH_ANY);
        e.target = gcodec_below(r, GRAPH_ANY);
        e.type = take_name(c, r, GRAPH_TYPES);
        return !r->bad && graph__put_edge(c, entity.id, e);
    }
    for (uint32_t n = gcodec_below(r, GRECORD_LABELS_MAX + 1); n > 0; n--) {
        uint32_t label = take_name(c, r, GRAPH_LABELS);
        if (is_drafted(&d->labels, sizeof(uint16_t), label)) return false;
        grecord_add_label(d, label);
    }
    return !r->bad && graph__put_node(c, entity.id);
}

static bool apply_property(struct gctx *c, struct gcodec_reader *r, struct gvalue entity)
{
    uint32_t key = take_name(c, r, GRAPH_KEYS);
    struct gvalue value = gcodec_value(c, r);
    return !r->bad && graph_set_property(c, entity, key, value);
}

static bool apply_label(struct gctx *c, struct gcodec_reader *r, uint32_t node, bool present)
{
    uint32_t label = take_name(c, r, GRAPH_LABELS);
    return !r->bad && graph_set_label(c, node, label, present);
}

/* Skips the index creation that follows a piece of links. */
static void skip_index(struct gctx *c, struct gcodec_reader *r)
{
    r->bad |= gcodec_below(r, EFFECT_INDEX + 1) != EFFECT_INDEX;
    for (int i = 0; i < 5; i++) /* Skip its variant, label, kind, number of keys, and single key. */
        (void)gcodec_below(r, GRAPH_ANY);
    (void)gcodec_value(c, r);
    r->bad |= gcodec_below(r, 2) != 1;
}

static bool apply_index(struct gctx *c, struct gcodec_reader *r, bool edges, uint32_t label)
{
    struct graph_index index = {.edges = edges, .label = label};
    index.kind = gcodec_below(r, GRAPH_MANDATORY + 1);
    index.key_count =
        gcodec_below(r, 1 + (index.kind >= GRAPH_UNIQUE ? GRAPH_CONSTRAINT_KEYS_MAX : 1));
    for (uint32_t i = 0; i < index.key_count; i++)
        index.keys[i] = take_name(c, r, GRAPH_KEYS);
    index.options = gcodec_value(c, r);
    bool present = gcodec_below(r, 2);
    if (r->bad || index.key_count == 0 ||
        label >= graph_name_count(c->txn, edges ? GRAPH_TYPES : GRAPH_LABELS))
        return false;
    uint32_t id = graph__find_index(c->txn, &index);
    if (present) return id == GRAPH_NONE && graph__add_index(c, &index);
    if (id == GRAPH_NONE) return false;
    if (index.kind != GRAPH_INDEX_VECTOR || index.options.type != GV_STRING) {
        graph__remove_index(c->txn, id);
        return true;
    }
    gderived_take_links(graph__slot(&c->txn->now.indexes, id)->index.definition->index.derived,
                        gv_bytes(index.options));
    skip_index(c, r);
    return !r->bad;
}

static bool apply_one(struct gctx *c, struct gcodec_reader *r)
{
    enum effect effect = gcodec_below(r, EFFECT_INDEX + 1);
    uint32_t variant = gcodec_below(r, effect == EFFECT_NAME ? 3 : 2),
             id = gcodec_below(r, GRAPH_ANY);
    struct gvalue entity = graph__entity(variant, id);
    if (r->bad) return false;
    switch (effect) {
    case EFFECT_NAME:
        return apply_name(c, r, variant, id);
    case EFFECT_CREATE:
        return apply_create(c, r, entity);
    case EFFECT_PROPERTY:
        return apply_property(c, r, entity);
    case EFFECT_LABEL:
        return apply_label(c, r, id, variant);
    case EFFECT_DELETE:
        return graph_exists(c->txn, entity) && graph_delete(c, entity);
    case EFFECT_INDEX:
        return apply_index(c, r, variant, id);
    }
    return false;
}

enum rc graph_apply(struct graph *g, struct bytes effect)
{
    struct gctx c = {.txn = graph_begin(g, true)};
    struct gcodec_reader r = gcodec_reader(effect);
    bool ok = true;
    c.txn->replays = true;
    while (ok && r.at != r.end) {
        ok = apply_one(&c, &r) && ((int64_t)c.txn->heap.fresh_bytes <= engine_effect_bytes_max ||
                                   gctx_fail(&c, ERR_BUDGET));
        gpool_free(&c, &c.scratch);
    }
    if (ok) graph_commit(c.txn);
    graph_end(c.txn);
    /* Free old versions now, because no background cleanup runs while a node loads. */
    graph_collect(g);
    gctx_free(&c);
    return ok ? RC_OK : strncmp(c.error, "OOM", 3) == 0 ? RC_NOMEM : RC_CORRUPT;
}

/* ---- Effects as JSON, for change data capture. Labels, types and keys stay numeric ids, as in
 * compact replies. */

static void add_json_value(struct gctx *c, struct buf *out, struct gvalue v)
{
    struct gvalue text;
    if (v.type == GV_LIST || v.type == GV_MAP || v.type == GV_VECTOR) {
        buf_add_byte(out, v.type == GV_MAP ? '{' : '[');
        for (uint32_t i = 0; i < v.len; i++, buf_add_byte(out, ',')) {
            if (v.type == GV_MAP) to_json_text(out, v.entries[i].key);
            if (v.type == GV_MAP) buf_add_byte(out, ':');
            add_json_value(c, out,
                           v.type == GV_MAP    ? v.entries[i].value
                           : v.type == GV_LIST ? v.items[i]
                                               : gv_float(v.floats[i]));
        }
        cdc_json_close(out, v.type == GV_MAP ? '}' : ']');
    } else if (v.type == GV_FLOAT) {
        cdc_json_double(out, v.f);
    } else if (v.type == GV_NULL || !gv_to_string(c, v, &text)) {
        JSON_PUT(out, "null");
    } else {
        (v.type == GV_BOOL || v.type == GV_INT ? buf_add_bytes : cdc_json_bytes)(out,
                                                                                 gv_bytes(text));
    }
}

static uint32_t take_number(struct gcodec_reader *r)
{
    return gcodec_below(r, GRAPH_ANY);
}

static void add_json_numbers(struct buf *out, const char *name, struct gcodec_reader *r)
{
    buf_addf(out, ",\"%s\":[", name);
    for (uint32_t n = take_number(r); n > 0 && !r->bad; n--)
        buf_addf(out, "%u,", take_number(r));
    cdc_json_close(out, ']');
}

static void add_json_created(struct gctx *c, struct buf *out, struct gcodec_reader *r, bool is_edge)
{
    JSON_PUT(out, ",\"properties\":{");
    for (uint32_t n = take_number(r); n > 0 && !r->bad; n--, buf_add_byte(out, ',')) {
        buf_addf(out, "\"%u\":", take_number(r));
        add_json_value(c, out, gcodec_value(c, r));
    }
    cdc_json_close(out, '}');
    if (!is_edge) {
        add_json_numbers(out, "labels", r);
        return;
    }
    cdc_json_field(out, "source", take_number(r));
    cdc_json_field(out, "target", take_number(r));
    cdc_json_field(out, "type", take_number(r));
}

/* Returns false for a piece of saved vector links, which is not a change. */
static bool add_json_index(struct gctx *c, struct buf *out, struct gcodec_reader *r)
{
    static const char *const kinds[] = {"range", "fulltext", "vector", "unique", "mandatory"};
    buf_addf(out, ",\"kind\":\"%s\"", kinds[gcodec_below(r, COUNT_OF(kinds))]);
    add_json_numbers(out, "keys", r);
    JSON_PUT(out, ",\"options\":");
    struct gvalue options = gcodec_value(c, r);
    bool present = gcodec_below(r, 2);
    if (!present && options.type == GV_STRING) {
        skip_index(c, r);
        return false;
    }
    add_json_value(c, out, options);
    buf_addf(out, ",\"present\":%s", present ? "true" : "false");
    return true;
}

static void add_json(struct gctx *c, struct buf *out, struct gcodec_reader *r)
{
    /* For each effect and variant: the operation's name, and the kind of thing that its id refers
     * to. */
    static const char *const heads[][3][2] = {
        [EFFECT_NAME] = {{"name", "label"}, {"name", "type"}, {"name", "key"}},
        [EFFECT_CREATE] = {{"create", "node"}, {"create", "edge"}},
        [EFFECT_PROPERTY] = {{"set", "node"}, {"set", "edge"}},
        [EFFECT_LABEL] = {{"remove-label", "node"}, {"add-label", "node"}},
        [EFFECT_DELETE] = {{"delete", "node"}, {"delete", "edge"}},
        [EFFECT_INDEX] = {{"index", "label"}, {"index", "type"}},
    };
    uint32_t effect = gcodec_below(r, COUNT_OF(heads)),
             variant = gcodec_below(r, COUNT_OF(heads[0]));
    r->bad |= heads[effect][variant][0] == NULL;
    if (r->bad) return;
    size_t start = out->len;
    buf_addf(out, "{\"op\":\"%s\"", heads[effect][variant][0]);
    cdc_json_field(out, heads[effect][variant][1], take_number(r));
    if (effect == EFFECT_CREATE) add_json_created(c, out, r, variant);
    if (effect == EFFECT_INDEX && !add_json_index(c, out, r)) {
        out->len = start;
        return;
    }
    if (effect == EFFECT_LABEL || effect == EFFECT_PROPERTY)
        cdc_json_field(out, effect == EFFECT_LABEL ? "label" : "key", take_number(r));
    if (effect == EFFECT_NAME || effect == EFFECT_PROPERTY) {
        JSON_PUT(out, ",\"value\":");
        add_json_value(c, out,
                       effect == EFFECT_NAME ? gv_string(gcodec_bytes(r)) : gcodec_value(c, r));
    }
    JSON_PUT(out, "},");
}

bool graph_effect_as_json(struct bytes effect, struct buf *out)
{
    struct gctx c = {.is_unlimited = true};
    struct gcodec_reader r = gcodec_reader(effect);
    for (; !r.bad && r.at != r.end; gpool_free(&c, &c.scratch))
        add_json(&c, out, &r);
    gctx_free(&c);
    return !r.bad;
}
