/* engines/graph/plan/write.c: operators that change the graph. */
#include "engines/graph/plan/rows.h"

#define WRITE_WORK 16

static bool add_name(struct run *r, const struct name *name, uint32_t *id_out)
{
    *id_out = r->plan->name_ids[name->index];
    return *id_out != GRAPH_NONE || graph_name_add(r->c, name->kind, name->symbol->text, id_out);
}

/* Evaluates the properties of a new element, leaving out nulls. For MERGE a null is an error, and
 * `merging` names the kind of element for it; for CREATE it is NULL. Returns NULL after an
 * error. */
static struct graph_property *eval_properties(struct run *r, const struct expr *e,
                                              const char *merging, uint32_t *count_out)
{
    struct gvalue map = gv_null();
    if (e != NULL && !eval_typed(r, e, GV_MAP, &map)) return NULL;
    struct graph_property *properties = gctx_alloc(r->c, map.len * sizeof *properties);
    *count_out = 0;
    for (uint32_t i = 0; properties != NULL && i < map.len; i++) {
        const struct gv_entry *entry = &map.entries[i];
        if (entry->value.type == GV_NULL) {
            if (merging == NULL) continue;
            gctx_fail(r->c,
                      "SemanticError: Cannot merge %s using null property value for '%.*s': set it "
                      "with ON CREATE SET",
                      merging, QUOTED(entry->key));
            return NULL;
        }
        struct graph_property *p = &properties[(*count_out)++];
        p->value = entry->value;
        if (!(e->kind == EXPR_MAP ? add_name(r, e->keys.at[i], &p->key)
                                  : graph_name_add(r->c, GRAPH_KEYS, entry->key, &p->key)))
            return NULL;
    }
    return properties;
}

static bool is_live_node(struct run *r, struct gvalue v)
{
    if (v.type != GV_NODE && v.type != GV_NULL) return run_mismatch(r, "Node", v);
    return (v.type == GV_NODE && !run_deleted(r, v)) ||
           gctx_fail(r->c, "EntityNotFound: Failed to create relationship; endpoint was not found. "
                           "One of its ends is null or deleted");
}

static bool create_element(struct run *r, const struct path *path, uint32_t index, bool merging)
{
    const struct element *e = path->elements.at[index];
    struct gvalue *v = &r->row[e->variable->slot];
    if (!e->declares) return is_live_node(r, *v);
    uint32_t count, *labels = gctx_alloc(r->c, e->labels.count * sizeof *labels);
    const char *kind = index % 2 == 0 ? "node" : "relationship";
    const struct graph_property *properties =
        eval_properties(r, e->properties, merging ? kind : NULL, &count);
    if (labels == NULL || properties == NULL || !gctx_work(r->c, WRITE_WORK)) return false;
    for (uint32_t i = 0; i < e->labels.count; i++)
        if (!add_name(r, e->labels.at[i], &labels[i])) return false;
    *v = index % 2 == 0 ? gv_node(0) : gv_edge(0);
    if (v->type == GV_NODE)
        return graph_create_node(r->c, labels, e->labels.count, properties, count, &v->id);
    uint32_t left = r->row[path->elements.at[index - 1]->variable->slot].id;
    uint32_t right = r->row[path->elements.at[index + 1]->variable->slot].id;
    bool incoming = e->direction == DIRECTION_IN;
    struct graph_edge edge = {
        .source = incoming ? right : left, .target = incoming ? left : right, .type = labels[0]};
    return graph_create_edge(r->c, edge, properties, count, &v->id);
}

static bool create_paths(struct run *r, const struct clause *c)
{
    for (uint32_t i = 0; i < c->paths.count; i++) {
        const struct path *path = c->paths.at[i];
        struct run_mark mark = run_mark(r);
        /* Nodes are created first, and then relationships. */
        for (uint32_t first = 0; first < 2; first++)
            for (uint32_t j = first; j < path->elements.count; j += 2)
                if (!create_element(r, path, j, c->kind == CLAUSE_MERGE)) return false;
        run_discard(r, mark);
        if (!run_bind_path(r, path)) return false;
    }
    return true;
}

/* One operator runs all consecutive CREATE clauses, because import scripts have thousands of
 * them. */
static bool create(struct run *r, const struct op *op)
{
    for (const struct clause *c = op->clause; c != NULL && c->kind == CLAUSE_CREATE; c = c->next)
        if (!create_paths(r, c)) return false;
    return run_next(r, op);
}
const struct op_type op_create = {"Create", .run = create};

/* Sets or removes a property. `key` is GRAPH_NONE if the id of `name` is not known yet. Removing a
 * property never adds its name to the graph. */
static bool set_property(struct run *r, struct gvalue entity, uint32_t key, struct bytes name,
                         struct gvalue v)
{
    if (key == GRAPH_NONE) key = graph_name_find(r->c->txn, GRAPH_KEYS, name);
    if (key == GRAPH_NONE && v.type == GV_NULL) return true;
    if (key == GRAPH_NONE && !graph_name_add(r->c, GRAPH_KEYS, name, &key)) return false;
    return gctx_work(r->c, WRITE_WORK) && graph_set_property(r->c, entity, key, v);
}

static bool remove_others(struct run *r, struct gvalue entity, struct gvalue map)
{
    uint32_t count = 0;
    while (graph_key_at(r->c->txn, entity, count) != GRAPH_NONE)
        count++;
    while (count-- > 0) {
        uint32_t key = graph_key_at(r->c->txn, entity, count);
        struct bytes name = graph_name(r->c->txn, GRAPH_KEYS, key);
        struct gvalue v;
        if (!gv_property(r->c, map, name, &v) ||
            (v.type == GV_NULL && !set_property(r, entity, key, name, v)))
            return false;
    }
    return true;
}

static bool set_properties(struct run *r, const struct update *u, struct gvalue entity,
                           struct gvalue source)
{
    struct gvalue map;
    if (source.type == GV_NULL && u->kind == UPDATE_REPLACE)
        return gctx_fail(
            r->c, "TypeError: Type mismatch: expected Map but was Null. " CYPHER_SET_NEEDS_MAP);
    if (!gv_properties(r->c, source, &map) ||
        (u->kind == UPDATE_REPLACE && !remove_others(r, entity, map)))
        return false;
    for (uint32_t i = 0; i < map.len; i++)
        if (!set_property(r, entity, GRAPH_NONE, map.entries[i].key, map.entries[i].value))
            return false;
    return true;
}

static bool set_labels(struct run *r, const struct update *u, struct gvalue node)
{
    if (node.type != GV_NODE) return gctx_fail(r->c, "TypeError: " CYPHER_EDGE_HAS_NO_LABELS);
    bool present = u->kind == UPDATE_ADD_LABELS;
    for (uint32_t i = 0; i < u->labels.count; i++) {
        uint32_t label = run_name(r, u->labels.at[i]);
        if (!gctx_work(r->c, WRITE_WORK) || (present && !add_name(r, u->labels.at[i], &label)))
            return false;
        if (label != GRAPH_NONE && !graph_set_label(r->c, node.id, label, present)) return false;
    }
    return true;
}

static bool apply_update(struct run *r, const struct update *u)
{
    struct gvalue entity, v = gv_null(), key;
    if (!eval(r, u->entity, &entity)) return false;
    if (entity.type != GV_NODE && entity.type != GV_EDGE)
        return entity.type == GV_NULL || run_mismatch(r, "Node or Edge", entity);
    if (run_deleted(r, entity)) return true;
    if (u->labels.count > 0) return set_labels(r, u, entity);
    if (u->value != NULL && !eval(r, u->value, &v)) return false;
    if (u->kind != UPDATE_PROPERTY) return set_properties(r, u, entity, v);
    if (u->key != NULL)
        return set_property(r, entity, run_name(r, u->key), u->key->symbol->text, v);
    if (!eval(r, u->computed_key, &key)) return false;
    return key.type == GV_STRING ? set_property(r, entity, GRAPH_NONE, gv_bytes(key), v)
                                 : run_mismatch(r, "String", key);
}

static bool apply_updates(struct run *r, struct updates updates)
{
    struct run_mark mark = run_mark(r);
    for (uint32_t i = 0; i < updates.count; i++)
        if (!apply_update(r, &updates.at[i])) return false;
    run_discard(r, mark);
    return true;
}

static bool update(struct run *r, const struct op *op)
{
    return apply_updates(r, op->clause->updates) && run_next(r, op);
}
const struct op_type op_update = {"Update", .run = update};

/* MERGE collects all matches before it changes the first one. */
static bool merge(struct run *r, const struct op *op)
{
    const struct clause *c = op->clause;
    struct row_list found = {.slots = op->slots};
    struct run_mark mark = run_mark(r);
    bool ok = run_input(r, op, 0, &found);
    run_rewind(r, mark);
    r->kept = mark.kept;
    if (ok && found.count == 0)
        ok = create_paths(r, c) && apply_updates(r, c->on_create) && run_next(r, op);
    for (size_t i = 0; ok && i < found.count; i++) {
        row_list_restore(r, &found, i);
        ok = apply_updates(r, c->updates) && run_emit(r, op);
    }
    pool_release(r->c, &found.pool);
    return ok;
}
const struct op_type op_merge = {"Merge", .run = merge, .take = row_list_take};

static bool delete_value(struct run *r, struct gvalue v)
{
    if (!gctx_work(r->c, WRITE_WORK)) return false;
    if (v.type == GV_NODE || v.type == GV_EDGE) return run_deleted(r, v) || graph_delete(r->c, v);
    if (v.type != GV_PATH && v.type != GV_LIST)
        return v.type == GV_NULL ||
               gctx_fail(r->c,
                         "TypeError: Delete type mismatch: expected Node, Edge or Path but was %s",
                         gv_type_name(v.type));
    for (uint32_t i = 0; i < v.len; i += v.type == GV_PATH ? 2 : 1)
        if (!delete_value(r, v.type == GV_PATH ? gv_node(v.ids[i]) : v.items[i])) return false;
    return true;
}

static bool delete_all(struct run *r, const struct op *op)
{
    const struct gvalue *values = eval_all(r, op->clause->exprs);
    return values != NULL && delete_value(r, gv_list(values, op->clause->exprs.count)) &&
           run_next(r, op);
}
const struct op_type op_delete = {"Delete", .run = delete_all};

static bool change_indexes(struct run *r, const struct op *op)
{
    const struct clause *c = op->clause;
    for (uint32_t i = 0; i < c->indexes.count; i++) {
        struct graph_index_spec spec = c->indexes.at[i];
        if (c->exprs.count > 0 && !eval_typed(r, c->exprs.at[0], GV_MAP, &spec.options))
            return false;
        if (!(c->kind == CLAUSE_CREATE_INDEX ? graph_create_index : graph_drop_index)(r->c, &spec))
            return false;
    }
    return run_next(r, op);
}
const struct op_type op_create_index = {"Create Index", .run = change_indexes};
const struct op_type op_drop_index = {"Drop Index", .run = change_indexes};
