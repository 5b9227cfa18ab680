#include "engines/graph/reply.h"

#define FIRST_BYTES 1024u
/* A compact reply encodes a time of day as that time on 1900-01-01. */
#define SECONDS_1900_TO_1970 INT64_C(2208988800)

/* FalkorDB's numbers for the types. Times with a zone have none, and are sent as strings. */
static const uint8_t compact_types[GV_TYPE_COUNT] = {[GV_NULL] = 1,
                                                     [GV_STRING] = 2,
                                                     [GV_INT] = 3,
                                                     [GV_BOOL] = 4,
                                                     [GV_FLOAT] = 5,
                                                     [GV_LIST] = 6,
                                                     [GV_EDGE] = 7,
                                                     [GV_NODE] = 8,
                                                     [GV_PATH] = 9,
                                                     [GV_MAP] = 10,
                                                     [GV_POINT] = 11,
                                                     [GV_VECTOR] = 12,
                                                     [GV_LOCAL_DATETIME] = 13,
                                                     [GV_DATE] = 14,
                                                     [GV_LOCAL_TIME] = 15,
                                                     [GV_DURATION] = 16};

void greply_init(struct greply *out, struct gctx *c, uint8_t proto, bool compact)
{
    *out = (struct greply){.r = {.out = &out->wire, .proto = proto}, .c = c, .compact = compact};
    buf_init(&out->wire, MEM_REPLY);
    (void)buf_room(&out->wire, FIRST_BYTES);
}

static bool charge(struct greply *out)
{
    struct gctx *c = out->c;
    size_t added = out->wire.len - out->charged;
    out->charged += added;
    c->bytes += added;
    if (!gctx_fits(c, 0, "return fewer rows with LIMIT")) return false;
    return gctx_work(c, 2 + added / 32);
}

static bool is_typed(const struct greply *out)
{
    return out->r.proto == 3 && !out->compact;
}

static void put_float(struct greply *out, double f)
{
    char text[NUM_DOUBLE_TEXT_MAX];
    if (is_typed(out))
        reply_double(&out->r, f);
    else
        reply_bulk(&out->r, bytes_view(text, num_format_double(text, f)));
}

/* Fields are a map in RESP3, [name, value] pairs in RESP2, and bare values in compact replies. */
static void begin_fields(struct greply *out, uint32_t count)
{
    (is_typed(out) ? reply_map : reply_array)(&out->r, count);
}

static void begin_field(struct greply *out, struct bytes name)
{
    if (out->compact) return;
    if (out->r.proto == 2) reply_array(&out->r, 2);
    reply_bulk(&out->r, name);
}

static void put_name(struct greply *out, enum graph_names kind, uint32_t id)
{
    if (out->compact)
        reply_i64(&out->r, id);
    else
        reply_bulk(&out->r, graph_name(out->c->txn, kind, id));
}

static void put_labels(struct greply *out, uint32_t node)
{
    uint32_t count = 0;
    while (graph_label_at(out->c->txn, node, count) != GRAPH_NONE)
        count++;
    reply_array(&out->r, count);
    for (uint32_t i = 0; i < count; i++)
        put_name(out, GRAPH_LABELS, graph_label_at(out->c->txn, node, i));
}

static bool put_value(struct greply *out, struct gvalue v);

static bool put_properties(struct greply *out, struct gvalue entity, bool as_map)
{
    struct gctx *c = out->c;
    struct gpool mark = c->scratch;
    uint32_t count = 0;
    while (graph_key_at(c->txn, entity, count) != GRAPH_NONE)
        count++;
    (as_map ? reply_map : reply_array)(&out->r, count);
    for (uint32_t i = 0; i < count; i++) {
        uint32_t key = graph_key_at(c->txn, entity, i);
        struct gvalue v;
        if (!as_map) reply_array(&out->r, out->compact ? 3 : 2);
        put_name(out, GRAPH_KEYS, key);
        if (!graph_property(c, entity, key, &v) || !put_value(out, v)) return false;
    }
    gpool_rewind(c, &c->scratch, mark);
    return true;
}

static bool put_entity(struct greply *out, struct gvalue v)
{
    begin_fields(out, v.type == GV_NODE ? 3 : 5);
    begin_field(out, BYTES_LIT("id"));
    reply_i64(&out->r, v.id);
    if (v.type == GV_NODE) {
        begin_field(out, BYTES_LIT("labels"));
        put_labels(out, v.id);
    } else {
        struct graph_edge e = graph_edge(out->c->txn, v.id);
        begin_field(out, BYTES_LIT("type"));
        put_name(out, GRAPH_TYPES, e.type);
        begin_field(out, BYTES_LIT("src_node"));
        reply_i64(&out->r, e.source);
        begin_field(out, BYTES_LIT("dest_node"));
        reply_i64(&out->r, e.target);
    }
    begin_field(out, BYTES_LIT("properties"));
    return put_properties(out, v, is_typed(out));
}

static bool put_path(struct greply *out, struct gvalue v)
{
    begin_fields(out, 2);
    for (uint32_t edges = 0; edges < 2; edges++) {
        begin_field(out, bytes_of(edges ? "edges" : "nodes"));
        if (out->compact) {
            reply_array(&out->r, 2);
            reply_i64(&out->r, compact_types[GV_LIST]);
        }
        reply_array(&out->r, (v.len + 1 - edges) / 2);
        for (uint32_t i = edges; i < v.len; i += 2)
            if (!greply_cell(out, edges ? gv_edge(v.ids[i]) : gv_node(v.ids[i]))) return false;
    }
    return true;
}

static bool put_list(struct greply *out, struct gvalue v)
{
    reply_array(&out->r, v.len);
    for (uint32_t i = 0; i < v.len; i++) {
        if (v.type == GV_VECTOR) put_float(out, (double)v.floats[i]);
        if (!(v.type == GV_VECTOR ? charge(out) : greply_cell(out, v.items[i]))) return false;
    }
    return true;
}

static bool put_map(struct greply *out, struct gvalue v)
{
    begin_fields(out, out->compact ? 2 * v.len : v.len);
    for (uint32_t i = 0; i < v.len; i++) {
        if (out->compact) reply_bulk(&out->r, v.entries[i].key);
        begin_field(out, v.entries[i].key);
        if (!greply_cell(out, v.entries[i].value)) return false;
    }
    return true;
}

static void put_point(struct greply *out, const struct gv_point *p)
{
    begin_fields(out, 2);
    begin_field(out, BYTES_LIT("latitude"));
    put_float(out, p->latitude);
    begin_field(out, BYTES_LIT("longitude"));
    put_float(out, p->longitude);
}

/* Compact replies have only whole seconds, so other values are sent as text. */
static bool put_temporal(struct greply *out, struct gvalue v)
{
    int64_t seconds;
    struct gvalue text;
    if (!out->compact || out->iso_times || compact_types[v.type] == 0 ||
        !gv_whole_seconds(v, &seconds))
        return gv_to_string(out->c, v, &text) && put_value(out, text);
    reply_i64(&out->r, compact_types[v.type]);
    reply_i64(&out->r, v.type == GV_LOCAL_TIME ? seconds - SECONDS_1900_TO_1970 : seconds);
    return true;
}

/* Writes a value. In a compact reply that is two elements: type and value. */
static bool put_value(struct greply *out, struct gvalue v)
{
    if (!charge(out)) return false;
    if (v.type >= GV_DATE) return put_temporal(out, v);
    if (out->compact) reply_i64(&out->r, compact_types[v.type]);
    switch (v.type) {
    case GV_NODE:
    case GV_EDGE:
        return put_entity(out, v);
    case GV_PATH:
        return put_path(out, v);
    case GV_LIST:
    case GV_VECTOR:
        return put_list(out, v);
    case GV_MAP:
        return put_map(out, v);
    case GV_POINT:
        put_point(out, v.blob);
        break;
    case GV_STRING:
        reply_bulk(&out->r, gv_bytes(v));
        break;
    case GV_INT:
        reply_i64(&out->r, v.i);
        break;
    case GV_FLOAT:
        put_float(out, v.f);
        break;
    case GV_BOOL:
        if (is_typed(out))
            reply_bool(&out->r, v.b);
        else
            reply_bulk_text(&out->r, v.b ? "true" : "false");
        break;
    default:
        reply_null(&out->r);
    }
    return true;
}

bool greply_cell(struct greply *out, struct gvalue v)
{
    if (out->compact) reply_array(&out->r, 2);
    return put_value(out, v);
}

bool greply_line(struct greply *out, struct bytes text)
{
    reply_bulk(&out->r, text);
    return charge(out);
}

static bool put_native_edge(struct greply *out, struct gvalue edge)
{
    struct gctx *c = out->c;
    struct graph_edge e = graph_edge(c->txn, edge.id);
    struct gvalue weight = gv_null();
    if (graph_key_at(c->txn, edge, 0) != GRAPH_NONE &&
        !gv_property(c, edge, BYTES_LIT("weight"), &weight))
        return false;
    reply_bulk(&out->r, BYTES_LIT("type"));
    put_name(out, GRAPH_TYPES, e.type);
    reply_bulk(&out->r, BYTES_LIT("src"));
    reply_i64(&out->r, e.source);
    reply_bulk(&out->r, BYTES_LIT("dst"));
    reply_i64(&out->r, e.target);
    reply_bulk(&out->r, BYTES_LIT("weight"));
    reply_double(&out->r, weight.type == GV_FLOAT ? weight.f
                          : weight.type == GV_INT ? (double)weight.i
                                                  : 1);
    return true;
}

bool greply_native(struct greply *out, struct gvalue entity)
{
    reply_map(&out->r, entity.type == GV_NODE ? 3 : 6);
    reply_bulk(&out->r, BYTES_LIT("id"));
    reply_i64(&out->r, entity.id);
    if (entity.type == GV_NODE) {
        reply_bulk(&out->r, BYTES_LIT("labels"));
        put_labels(out, entity.id);
    } else if (!put_native_edge(out, entity)) {
        return false;
    }
    reply_bulk(&out->r, BYTES_LIT("properties"));
    return put_properties(out, entity, true) && charge(out);
}
