/* engines/graph/named.c: names of nodes, and properties from JSON. See named.h. */
#include "engines/graph/named.h"

#include "engines/graph/args.h"
#include "engines/json/text.h"

#define NAME_KEY BYTES_LIT("_name")
/* The limit for JSON properties, since parsing them cannot pause. */
#define PROPERTIES_BYTES_MAX (1u << 20)

/* ---- names */

struct search {
    struct bytes name;
    uint32_t key, found;
};

static void consider(struct gctx *c, struct search *s, const uint32_t *nodes, uint32_t count)
{
    for (uint32_t i = 0; i < count && gctx_work(c, 6); i++) {
        struct gvalue v;
        if (!graph_property(c, gv_node(nodes[i]), s->key, &v)) return;
        if (v.type != GV_STRING || !bytes_equal(gv_bytes(v), s->name)) continue;
        if (s->found != GRAPH_NONE && s->found != nodes[i])
            gctx_fail(c, "ERR several nodes have the name '%.*s': use the id of one",
                      GARGS_SHOWN(s->name));
        s->found = nodes[i];
    }
}

static void search_indexes(struct gctx *c, struct search *s)
{
    struct graph_index index;
    struct gvalue name = gv_string(s->name);
    for (uint32_t cursor = 0, count = 0;
         !c->failed && gctx_work(c, 4) && graph_next_index(c, &cursor, &index);) {
        const uint32_t *nodes = NULL;
        if (index.kind == GRAPH_INDEX_RANGE && !index.edges && index.keys[0] == s->key &&
            graph_index_seek(c, (struct graph_index_key){false, index.label, s->key}, name, name,
                             &nodes, &count))
            consider(c, s, nodes, count);
    }
}

bool gnamed_in_use(const struct gctx *c)
{
    return graph_name_find(c->txn, GRAPH_KEYS, NAME_KEY) != GRAPH_NONE;
}

bool gnamed_find(struct gctx *c, struct bytes name, bool scans, uint32_t *node_out)
{
    struct search s = {name, graph_name_find(c->txn, GRAPH_KEYS, NAME_KEY), GRAPH_NONE};
    if (s.key == GRAPH_NONE) return false;
    search_indexes(c, &s);
    uint32_t nodes[64], got = scans && s.found == GRAPH_NONE ? COUNT_OF(nodes) : 0;
    for (uint64_t cursor = 0; got == COUNT_OF(nodes) && !c->failed;) {
        got = graph_scan_nodes(c->txn, GRAPH_ANY, &cursor, nodes, COUNT_OF(nodes));
        consider(c, &s, nodes, got);
    }
    *node_out = s.found;
    return s.found != GRAPH_NONE && !c->failed;
}

bool gnamed_assign(struct gctx *c, uint32_t node, struct bytes label, struct bytes name)
{
    const struct graph_index_spec index = {
        .kind = GRAPH_INDEX_RANGE, .lenient = true, .label = label, .key = NAME_KEY};
    uint32_t other;
    if (name.len == 0) return gctx_fail(c, "ERR the name of a node cannot be empty");
    if (!graph_create_index(c, &index)) return false;
    if (gnamed_find(c, name, false, &other) && other != node)
        return gctx_fail(c, "ERR node %u already has the name '%.*s': GRAPH.SETPROP changes it",
                         other, GARGS_SHOWN(name));
    return !c->failed &&
           graph_set_property(c, gv_node(node), graph_name_find(c->txn, GRAPH_KEYS, NAME_KEY),
                              gv_string(name));
}

/* ---- JSON */

static bool value_of(struct gctx *c, json_ref json, struct bytes property, struct gvalue *out);

static bool list_of(struct gctx *c, json_ref array, struct bytes property, struct gvalue *out)
{
    uint32_t count = json_count(array);
    struct gvalue *items = gctx_alloc(c, (count + 1) * sizeof *items);
    if (items == NULL) return false;
    JSON_EACH (it, array) {
        if (!value_of(c, it.value, property, &items[it.index])) return false;
    }
    *out = gv_list(items, count);
    return gv_nest(c, out);
}

/* Strings in the result point into the parsed text. */
static bool value_of(struct gctx *c, json_ref json, struct bytes property, struct gvalue *out)
{
    int64_t integer;
    enum json_kind kind = json_kind(json);
    if (kind == KIND_ARRAY) return list_of(c, json, property, out);
    if (kind == KIND_OBJECT)
        return gctx_fail(c,
                         "ERR the property '%.*s' holds a JSON object, which a graph cannot "
                         "store: flatten it, or send it as a string",
                         GARGS_SHOWN(property));
    if (kind == KIND_NULL)
        *out = gv_null();
    else if (kind == KIND_BOOLEAN)
        *out = gv_bool(*json == TAG_TRUE);
    else if (kind == KIND_STRING)
        *out = gv_string(json_string_of(json));
    else
        *out = json_integer_of(json, &integer) ? gv_int(integer) : gv_float(json_number(json));
    return gctx_work(c, 2);
}

static bool set_members(struct gctx *c, struct gvalue entity, json_ref object)
{
    JSON_EACH (it, object) {
        struct gvalue value;
        uint32_t key;
        if (it.name.len == 0) return gctx_fail(c, "ERR a property name cannot be empty");
        if (!value_of(c, it.value, it.name, &value) ||
            !graph_name_add(c, GRAPH_KEYS, it.name, &key) ||
            !graph_set_property(c, entity, key, value))
            return false;
    }
    return true;
}

static bool refuse_json(struct gctx *c, struct bytes json, const struct json_parsed *parsed)
{
    struct buf why;
    buf_init(&why, MEM_NODE);
    json_say_error(&why, json, parsed);
    gctx_fail(c, "ERR the properties are not valid JSON: %.*s", (int)why.len,
              (const char *)why.data);
    buf_free(&why);
    return false;
}

bool gnamed_set_json(struct gctx *c, struct gvalue entity, struct bytes json)
{
    if (json.len > PROPERTIES_BYTES_MAX)
        return gctx_fail(c, "ERR properties as JSON take at most 1 MiB: send large values as "
                            "`property value` pairs");
    struct arena arena;
    arena_init(&arena);
    struct json_parsed parsed = json_parse(json, &arena);
    bool ok =
        parsed.value != NULL ? set_members(c, entity, parsed.value) : refuse_json(c, json, &parsed);
    arena_free(&arena);
    return ok;
}
