/* engines/graph/procedures/procedures.c: the table of procedures. Names, arguments and columns are FalkorDB's. */
#include "engines/graph/procedures/procedures_priv.h"
#include "engines/graph/udf/udf.h"

#include <inttypes.h>
#include <stdio.h>

#include "shard/resp/fields.h"

static gproc_run list_procedures, list_functions;

// clang-format off
static const struct gprocedure procedures[] = {
    {"db.labels", 0, 0, false, {"label"}, gproc__labels},
    {"db.relationshipTypes", 0, 0, false, {"relationshipType"}, gproc__types},
    {"db.propertyKeys", 0, 0, false, {"propertyKey"}, gproc__keys},
    {"db.indexes", 0, 0, false,
     {"label", "properties", "types", "options", "language", "stopwords", "entitytype", "status", "info"},
     gproc__indexes},
    {"db.constraints", 0, 0, false, {"type", "label", "properties", "entitytype", "status"}, gproc__constraints},
    {"db.meta.stats", 0, 0, false,
     {"labels", "relTypes", "relCount", "nodeCount", "labelCount", "relTypeCount", "propertyKeyCount"},
     gproc__stats},
    {"dbms.procedures", 0, 0, false, {"name", "mode"}, list_procedures},
    {"dbms.functions", 0, 0, false,
     {"name", "return_type", "arguments", "internal", "reducible", "aggregation", "variable_len", "udf"},
     list_functions},
    {"db.idx.fulltext.createNodeIndex", 2, 255, true, {NULL}, gproc__fulltext_create},
    {"db.idx.fulltext.drop", 1, 1, true, {NULL}, gproc__fulltext_drop},
    {"db.idx.fulltext.queryNodes", 2, 2, false, {"node", "score"}, gproc__fulltext_nodes},
    {"db.idx.fulltext.queryRelationships", 2, 2, false, {"relationship", "score"}, gproc__fulltext_edges},
    {"db.idx.vector.queryNodes", 4, 4, false, {"node", "score"}, gproc__nearest_nodes},
    {"db.idx.vector.queryRelationships", 4, 4, false, {"relationship", "score"}, gproc__nearest_edges},
    {"algo.BFS", 1, 3, false, {"nodes", "edges"}, gproc__bfs},
    {"algo.SPpaths", 1, 1, false, {"path", "pathWeight", "pathCost"}, gproc__pair_paths},
    {"algo.SSpaths", 1, 1, false, {"path", "pathWeight", "pathCost"}, gproc__source_paths},
    {"algo.pageRank", 0, 2, false, {"node", "score"}, gproc__pagerank},
    {"algo.WCC", 0, 1, false, {"node", "componentId"}, gproc__components},
    {"algo.MSF", 0, 1, false, {"edges", "nodes"}, gproc__forest},
    {"algo.betweenness", 0, 1, false, {"node", "score"}, gproc__betweenness},
    {"algo.labelPropagation", 0, 1, false, {"node", "communityId"}, gproc__label_propagation},
};
// clang-format on

const struct gprocedure *gprocedure_find(struct bytes name)
{
    for (size_t i = 0; i < COUNT_OF(procedures); i++)
        if (bytes_is(name, procedures[i].name)) return &procedures[i];
    return NULL;
}

static bool list_procedures(struct gctx *c, struct gprocedure_call *call)
{
    for (size_t i = 0; i < COUNT_OF(procedures); i++) {
        struct gvalue row[] = {gv_string(bytes_of(procedures[i].name)),
                               gv_string(bytes_of(procedures[i].writes ? "WRITE" : "READ"))};
        if (!gctx_work(c, 1) || !call->yield(call, row)) return false;
    }
    return true;
}

static bool yield_function(struct gctx *c, struct gprocedure_call *call, const struct gfunction *f,
                           bool aggregates)
{
    char names[1 + COUNT_OF(f->takes)][GV_TYPE_NAMES_BYTES];
    struct gvalue types[COUNT_OF(names)];
    uint32_t shown = f->args_max < COUNT_OF(f->takes) ? f->args_max : COUNT_OF(f->takes);
    for (uint32_t i = 0; i <= shown; i++) {
        uint32_t set = i == 0 ? f->returns : f->takes[i - 1];
        types[i] =
            gv_string(bytes_of(gv_type_names(set != 0 ? set | GV_BIT(GV_NULL) : GV_ANY, names[i])));
    }
    struct gvalue about = gv_list(types, 1 + shown);
    if (!gctx_work(c, 20) || !gv_copy(c, &c->scratch, &about)) return false;
    return call->yield(call,
                       (struct gvalue[]){gv_string(bytes_of(f->name)), about.items[0],
                                         gv_list(about.items + 1, shown), gv_bool(false),
                                         gv_bool(!aggregates && !f->random), gv_bool(aggregates),
                                         gv_bool(f->args_max == UINT8_MAX), gv_bool(false)});
}

static bool list_user_functions(struct gctx *c, struct gprocedure_call *call)
{
    char names[GV_TYPE_NAMES_BYTES];
    struct gvalue libraries = gv_null(), any = gv_string(bytes_of(gv_type_names(GV_ANY, names)));
    if (!gv_copy(c, &c->scratch, &any) || (c->memory.tenant == 0 && !gudf_libraries(c, &libraries)))
        return false;
    for (uint32_t i = 0; i < libraries.len; i++) {
        const struct gvalue *library = libraries.items[i].items;
        for (struct bytes rest = gv_bytes(library[3]); rest.len > 0;) {
            struct gtext name = {.c = c};
            gtext_add(&name, gv_bytes(library[1]));
            gtext_add(&name, BYTES_LIT("."));
            gtext_add(&name, fields_cut(&rest, ','));
            struct gvalue row[] = {gv_string(bytes_view(name.data, name.len)),
                                   any,
                                   gv_list(NULL, 0),
                                   gv_bool(false),
                                   gv_bool(false),
                                   gv_bool(false),
                                   gv_bool(true),
                                   gv_bool(true)};
            if (c->failed || !call->yield(call, row)) return false;
        }
    }
    return true;
}

static bool list_functions(struct gctx *c, struct gprocedure_call *call)
{
    static const struct gfunction aggregates[] = {
        {"count", 1, 1, .returns = GV_BIT(GV_INT)},
        {"sum",
         1,
         1,
         {GV_NUMBER | GV_BIT(GV_DURATION)},
         .returns = GV_NUMBER | GV_BIT(GV_DURATION)},
        {"avg",
         1,
         1,
         {GV_NUMBER | GV_BIT(GV_DURATION)},
         .returns = GV_BIT(GV_FLOAT) | GV_BIT(GV_DURATION)},
        {"min", 1, 1, .returns = 0},
        {"max", 1, 1, .returns = 0},
        {"collect", 1, 1, .returns = GV_BIT(GV_LIST)},
        {"stDev", 1, 1, {GV_NUMBER}, .returns = GV_BIT(GV_FLOAT)},
        {"stDevP", 1, 1, {GV_NUMBER}, .returns = GV_BIT(GV_FLOAT)},
        {"percentileCont", 2, 2, {GV_NUMBER, GV_NUMBER}, .returns = GV_BIT(GV_FLOAT)},
        {"percentileDisc", 2, 2, {GV_NUMBER, GV_NUMBER}, .returns = GV_NUMBER}};
    for (size_t i = 0; i < COUNT_OF(aggregates); i++)
        if (!yield_function(c, call, &aggregates[i], true)) return false;
    for (uint32_t i = 0; gfunction_at(i) != NULL; i++)
        if (!yield_function(c, call, gfunction_at(i), false)) return false;
    static const struct gfunction prev = {"prev", 1, 1, .returns = 0}; /* The parser knows it. */
    return yield_function(c, call, &prev, false) && list_user_functions(c, call);
}

bool gproc__expect(struct gctx *c, const char *what, struct gvalue v, enum gv_type type)
{
    return v.type == type || (type == GV_FLOAT && v.type == GV_INT) ||
           gctx_fail(c, "TypeError: Type mismatch: expected %s for %s but was %s",
                     gv_type_name(type), what, gv_type_name(v.type));
}

bool gproc__expect_range(struct gctx *c, const char *what, struct gvalue v, int64_t min,
                         int64_t max)
{
    if (!gproc__expect(c, what, v, GV_INT)) return false;
    return (v.i >= min && v.i <= max) ||
           gctx_fail(c, "ArgumentError: %s must be at %s %" PRId64, what,
                     v.i < min ? "least" : "most", v.i < min ? min : max);
}

static bool unknown_option(struct gctx *c, struct bytes key, const struct goption *options)
{
    char names[GRAPH_ERROR_BYTES] = "";
    for (size_t len = 0; options->name != NULL; options++)
        len += (size_t)snprintf(names + len, sizeof names - len, "%s%s", len > 0 ? ", " : "",
                                options->name);
    return gctx_fail(c, "ArgumentError: unknown option '%.*s': there are %s", (int)key.len,
                     (const char *)key.data, names);
}

bool gproc__options(struct gctx *c, struct gvalue map, const struct goption *options)
{
    if (map.type == GV_NULL) return true;
    if (!gproc__expect(c, "the options", map, GV_MAP)) return false;
    for (uint32_t i = 0; i < map.len; i++) {
        const struct gv_entry *entry = &map.entries[i];
        const struct goption *o = options;
        while (o->name != NULL && !bytes_is(entry->key, o->name))
            o++;
        if (o->name == NULL) return unknown_option(c, entry->key, options);
        if (entry->value.type == GV_NULL) continue;
        if (!gproc__expect(c, o->name, entry->value, o->type)) return false;
        *o->value = entry->value;
    }
    return true;
}
