/* engines/graph/procedures/schema.c: lists the names, indexes and constraints of a graph. */
#include "engines/graph/procedures/derived_priv.h"
#include "engines/search/vector/saved.h"

#define TEXT(literal) gv_string(BYTES_LIT(literal))

/* Lists the names in the order of their ids, by which clients decode compact replies. */
static bool list_names(struct gctx *c, struct gprocedure_call *call, enum graph_names kind)
{
    for (uint32_t id = 0, count = graph_name_count(c->txn, kind); id < count; id++) {
        struct gvalue name = gv_string(graph_name(c->txn, kind, id));
        if (!gctx_work(c, 1) || !call->yield(call, &name)) return false;
    }
    return true;
}

bool gproc__labels(struct gctx *c, struct gprocedure_call *call)
{
    return list_names(c, call, GRAPH_LABELS);
}

bool gproc__types(struct gctx *c, struct gprocedure_call *call)
{
    return list_names(c, call, GRAPH_TYPES);
}

bool gproc__keys(struct gctx *c, struct gprocedure_call *call)
{
    return list_names(c, call, GRAPH_KEYS);
}

static bool counts_by_name(struct gctx *c, enum graph_names kind, struct gvalue *out)
{
    uint32_t count = graph_name_count(c->txn, kind);
    struct gv_entry *entries = garray_zeroed(c, NULL, count, sizeof *entries);
    if (entries == NULL) return false;
    for (uint32_t id = 0; id < count && gctx_work(c, 2); id++) {
        uint64_t uses = (kind == GRAPH_LABELS ? graph_node_count : graph_edge_count)(c->txn, id);
        entries[id] = (struct gv_entry){graph_name(c->txn, kind, id), gv_int((int64_t)uses)};
    }
    *out = gv_map(entries, count);
    return !c->failed;
}

bool gproc__stats(struct gctx *c, struct gprocedure_call *call)
{
    struct gvalue labels, types;
    if (!counts_by_name(c, GRAPH_LABELS, &labels) || !counts_by_name(c, GRAPH_TYPES, &types))
        return false;
    struct gvalue row[] = {labels,
                           types,
                           gv_int((int64_t)graph_edge_count(c->txn, GRAPH_ANY)),
                           gv_int((int64_t)graph_node_count(c->txn, GRAPH_ANY)),
                           gv_int(labels.len),
                           gv_int(types.len),
                           gv_int(graph_name_count(c->txn, GRAPH_KEYS))};
    return call->yield(call, row);
}

static struct gvalue kind_of(const struct graph_index *index)
{
    static const char *const names[] = {"RANGE", "FULLTEXT", "VECTOR", "UNIQUE", "MANDATORY"};
    return gv_string(bytes_of(names[index->kind]));
}

static struct gvalue label_of(struct gctx *c, const struct graph_index *index)
{
    return gv_string(graph_name(c->txn, index->edges ? GRAPH_TYPES : GRAPH_LABELS, index->label));
}

static struct gvalue entity_of(const struct graph_index *index)
{
    return index->edges ? TEXT("RELATIONSHIP") : TEXT("NODE");
}

bool gproc__constraints(struct gctx *c, struct gprocedure_call *call)
{
    struct graph_index one;
    for (uint32_t cursor = 0; graph_next_index(c, &cursor, &one);) {
        if (one.kind < GRAPH_UNIQUE) continue;
        struct gvalue keys[GRAPH_CONSTRAINT_KEYS_MAX];
        for (uint32_t i = 0; i < one.key_count; i++)
            keys[i] = gv_string(graph_name(c->txn, GRAPH_KEYS, one.keys[i]));
        struct gvalue row[] = {kind_of(&one), label_of(c, &one), gv_list(keys, one.key_count),
                               entity_of(&one), TEXT("OPERATIONAL")};
        if (!gctx_work(c, 10) || !call->yield(call, row)) return false;
    }
    return !c->failed;
}

/* The indexes of one label, newest first. */
struct listed {
    struct graph_index index;
    const struct listed *older;
    uint32_t count;
};

/* Adds an index's kind to the list, in FalkorDB's order: RANGE, VECTOR, FULLTEXT. */
static bool add_kind(struct gctx *c, struct gvalue *list, const struct graph_index *index)
{
    struct gvalue *kinds = gctx_alloc(c, (list->len + 1) * sizeof *kinds);
    if (kinds == NULL) return false;
    uint32_t place = list->len;
    if (index->kind == GRAPH_INDEX_RANGE) place = 0;
    if (place > 0 && bytes_is(gv_bytes(list->items[place - 1]), "FULLTEXT")) place--;
    for (uint32_t i = 0; i < list->len; i++)
        kinds[i + (i >= place)] = list->items[i];
    kinds[place] = kind_of(index);
    *list = gv_list(kinds, list->len + 1);
    return true;
}

static bool yield_indexes(struct gctx *c, struct gprocedure_call *call, const struct listed *all)
{
    const struct graph_index **in_order = garray_zeroed(c, NULL, all->count, sizeof(void *));
    struct gvalue *names = garray_zeroed(c, NULL, all->count, sizeof *names),
                  language = TEXT("english"), stopwords = gv_list(NULL, 0);
    struct gv_entry *types = garray_zeroed(c, NULL, all->count, sizeof *types),
                    *options = garray_zeroed(c, NULL, all->count, sizeof *options);
    if (in_order == NULL || names == NULL || types == NULL || options == NULL) return false;
    for (const struct listed *one = all; one != NULL; one = one->older)
        in_order[one->count - 1] = &one->index;
    struct gidset keys = {0};
    struct gv_entry restored = {BYTES_LIT("restoredVectors"), gv_null()};
    for (uint32_t i = 0; i < all->count; i++) {
        const struct graph_index *index = in_order[i];
        const struct gid *key = gidset_add(c, &keys, index->keys[0]);
        if (key == NULL) return false;
        ptrdiff_t at = key - keys.items;
        if (names[at].type == GV_NULL) {
            names[at] = gv_string(graph_name(c->txn, GRAPH_KEYS, key->id));
            types[at] = (struct gv_entry){gv_bytes(names[at]), gv_list(NULL, 0)};
            options[at] = (struct gv_entry){gv_bytes(names[at]), gv_map(NULL, 0)};
        }
        if (!add_kind(c, &types[at].value, index)) return false;
        if (index->kind == GRAPH_INDEX_VECTOR) {
            options[at].value = index->options;
            const struct gderived *d = index->derived;
            uint64_t count = d->content == CONTENT_USABLE ? vectors_restored(d->vectors) : 0;
            restored.value = gv_int(restored.value.i + (int64_t)count);
        }
        const struct gvalue *given = gv_map_find(index->options, BYTES_LIT("language"));
        if (given != NULL) language = *given;
        given = gv_map_find(index->options, BYTES_LIT("stopwords"));
        if (given != NULL) stopwords = *given;
    }
    struct gvalue row[] = {label_of(c, &all->index),
                           gv_list(names, keys.count),
                           gv_map(types, keys.count),
                           gv_map(options, keys.count),
                           language,
                           stopwords,
                           entity_of(&all->index),
                           TEXT("OPERATIONAL"),
                           gv_map(&restored, restored.value.type != GV_NULL)};
    return gv_nest(c, &row[2]) && gv_nest(c, &row[3]) && call->yield(call, row);
}

bool gproc__indexes(struct gctx *c, struct gprocedure_call *call)
{
    struct gidset labels = {0};
    struct graph_index index;
    for (uint32_t cursor = 0; graph_next_index(c, &cursor, &index);) {
        if (index.kind >= GRAPH_UNIQUE) continue;
        struct gid *label = gidset_add(c, &labels, index.label * 2 + index.edges);
        struct listed *one = gctx_alloc(c, sizeof *one);
        if (label == NULL || one == NULL) return false;
        const struct listed *older = label->item;
        *one = (struct listed){index, older, older != NULL ? older->count + 1 : 1};
        label->item = one;
    }
    for (uint32_t i = 0; i < labels.count && !c->failed; i++)
        if (!yield_indexes(c, call, labels.items[i].item)) return false;
    return !c->failed;
}
