/* engines/graph/value/json.c: toJSON(), which writes any value as JSON text. It runs on the query's
 * stack. After a failure nothing more is written, so c->failed is checked only at the end. */
#include "engines/graph/value/value_priv.h"

#include <math.h>
#include <stdio.h>

#include "engines/graph/store/store.h"

static void put_value(struct gtext *t, struct gvalue v);

static void put(struct gtext *t, const char *text)
{
    gtext_add(t, bytes_of(text));
}

static void put_string(struct gtext *t, struct bytes s)
{
    size_t from = 0;
    put(t, "\"");
    for (size_t i = 0; i < s.len && (i % 32 != 0 || gctx_work(t->c, 1)); i++) {
        uint8_t byte = s.data[i];
        if (byte >= ' ' && byte != '"' && byte != '\\') continue;
        char escape[8];
        (void)snprintf(escape, sizeof escape, byte < ' ' ? "\\u%04x" : "\\%c", byte);
        gtext_add(t, bytes_view(s.data + from, i - from));
        put(t, escape);
        from = i + 1;
    }
    if (from < s.len) gtext_add(t, bytes_view(s.data + from, s.len - from));
    put(t, "\"");
}

/* Writes the result of calling the named Cypher function on v. */
static void put_call(struct gtext *t, const char *before, const char *function, struct gvalue v)
{
    put(t, before);
    if (!t->c->failed && gfunction_call(t->c, gfunction_find(bytes_of(function)), &v, 1, &v))
        put_value(t, v);
}

static void put_node(struct gtext *t, const char *opening, uint32_t id)
{
    put_call(t, opening, "id", gv_node(id));
    put_call(t, ", \"labels\": ", "labels", gv_node(id));
    put_call(t, ", \"properties\": ", "properties", gv_node(id));
    put(t, "}");
}

static void put_edge(struct gtext *t, struct gvalue v)
{
    put_call(t, "{\"type\": \"relationship\", \"id\": ", "id", v);
    put_call(t, ", \"relationship\": ", "type", v);
    put_call(t, ", \"properties\": ", "properties", v);
    put_node(t, ", \"start\": {\"id\": ", graph_edge(t->c->txn, v.id).source);
    put_node(t, ", \"end\": {\"id\": ", graph_edge(t->c->txn, v.id).target);
    put(t, "}");
}

static struct gvalue member(struct gvalue v, uint32_t i)
{
    if (v.type == GV_PATH) return i % 2 == 0 ? gv_node(v.ids[i]) : gv_edge(v.ids[i]);
    if (v.type == GV_VECTOR) return gv_float((double)v.floats[i]);
    return v.type == GV_MAP ? v.entries[i].value : v.items[i];
}

static void put_members(struct gtext *t, struct gvalue v)
{
    put(t, v.type == GV_MAP ? "{" : "[");
    for (uint32_t i = 0; i < v.len && !t->c->failed; i++) {
        if (i > 0) put(t, ", ");
        if (v.type == GV_MAP) {
            put_string(t, v.entries[i].key);
            put(t, ": ");
        }
        put_value(t, member(v, i));
    }
    put(t, v.type == GV_MAP ? "}" : "]");
}

static void put_value(struct gtext *t, struct gvalue v)
{
    struct gvalue text;
    if (v.type == GV_NULL || (v.type == GV_FLOAT && !isfinite(v.f))) {
        put(t, "null");
    } else if (type_in(v.type, T_LIST | T_MAP | T_PATH | T_VECTOR)) {
        put_members(t, v);
    } else if (v.type == GV_NODE) {
        put_node(t, "{\"type\": \"node\", \"id\": ", v.id);
    } else if (v.type == GV_EDGE) {
        put_edge(t, v);
    } else if (v.type == GV_POINT) {
        put(t, "{\"crs\":\"wgs-84\",\"latitude\":");
        put_value(t, gv_float(gv__point(v).latitude));
        put(t, ",\"longitude\":");
        put_value(t, gv_float(gv__point(v).longitude));
        put(t, ",\"height\":null}");
    } else if (gv_to_string(t->c, v, &text)) {
        if (type_in(v.type, T_BOOL | GV_NUMBER))
            gtext_add(t, gv_bytes(text));
        else
            put_string(t, gv_bytes(text));
    }
}

GFUNCTION(fn_to_json)
{
    struct gtext t = {.c = c};
    put_value(&t, args[0]);
    return !c->failed && result(out, gv_string(bytes_view(t.data, t.len)));
}

const struct gfunction gv__json_functions[] = {
    {"toJSON", 1, 1, {0}, T_STRING, .run = fn_to_json},
    {0},
};
