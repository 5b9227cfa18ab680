/* Changes of names, nodes and edges. A change that fails may be left half done, so its transaction
 * must be rolled back. */
#include "engines/graph/store/store_priv.h"
#include "shard/base/hash.h"
#include "shard/base/memory/account.h"
#include "shard/base/memory/headroom.h"
#include "shard/base/xxh3.h"

bool graph_name_add(struct gctx *c, enum graph_names kind, struct bytes name, uint32_t *id_out)
{
    struct graph_txn *t = c->txn;
    *id_out = graph_name_find(t, kind, name);
    if (*id_out != GRAPH_NONE) return true;
    uint32_t id = graph_name_count(t, kind);
    if (id == (kind == GRAPH_TYPES ? GRAPH_TYPES_MAX : GRAPH_NAMES_MAX) ||
        name.len > GRAPH_NAMES_MAX)
        return gctx_fail(c, "ArgumentError: a graph has at most 65535 labels, 32767 relationship "
                            "types and 65535 property keys, of at most 65535 bytes each");
    struct gname *text = gheap_alloc(&t->heap, sizeof *text + name.len);
    text->len = name.len;
    if (name.len > 0) memcpy(text->text, name.data, name.len);
    gslots_open(&t->heap, &t->now.names[kind], id)->name.text = text;
    gtree_insert(&t->heap, &t->now.names_by_hash[kind],
                 &(struct gtree_probe){.key = hash_bytes(name) & GTREE_KEY_MAX, .id = id});
    /* The version is a sum, so that it is the same after a load, which adds the names in another
     * order. */
    t->now.names_version += (uint32_t)xxh3(name) * (8 * id + 2 * kind + 1);
    graph__schema_changed(&t->now);
    graph__log_name(t, kind, id);
    *id_out = id;
    return graph__charge(c);
}

static void change_tree(struct graph_txn *t, struct gtree **root, uint64_t key, uint32_t id,
                        bool add)
{
    (add ? gtree_insert : gtree_remove)(&t->heap, root,
                                        &(struct gtree_probe){.key = key, .id = id});
}

static void count_use(struct graph_txn *t, enum graph_names kind, uint32_t id, bool add)
{
    gslots_open(&t->heap, &t->now.names[kind], id)->name.uses += add ? 1 : UINT64_MAX;
}

static void link_label(struct graph_txn *t, uint32_t node, uint32_t label, bool add)
{
    change_tree(t, &t->now.labelled, label, node, add);
    count_use(t, GRAPH_LABELS, label, add);
}

static void link_edge(struct graph_txn *t, uint32_t id, struct graph_edge e, bool add)
{
    union gslot *source = gslots_open(&t->heap, &t->now.entities[0], e.source);
    union gslot *target = gslots_open(&t->heap, &t->now.entities[0], e.target);
    change_tree(t, &source->node.hops, graph__hop_key(false, e.type, id), e.target, add);
    change_tree(t, &target->node.hops, graph__hop_key(true, e.type, id), e.source, add);
    count_use(t, GRAPH_TYPES, e.type, add);
}

static void retire_record(struct graph_txn *t, struct grecord *r)
{
    if (r != NULL) gheap_retire(&t->heap, &r->head, grecord_bytes(r));
}

/* An entity is saved in one piece. One that is too large already may still shrink. */
static bool fits_one_piece(struct gctx *c, bool edge, uint32_t id)
{
    const struct graph_txn *t = c->txn;
    size_t bytes = t->draft.values.len;
    if (likely(bytes <= ELEMENT_MAX_LEAST) || bytes <= headroom_element_max() ||
        account_quota(t->tenant) == 0)
        return true;
    const union gslot *slot = gslots_find(&t->now.entities[edge], id);
    const struct grecord *old = slot != NULL ? graph__slot_record(slot, edge) : NULL;
    return (old != NULL && bytes + t->draft.fields.len < grecord_bytes(old)) ||
           gctx_fail(c, ERR_ELEMENT, bytes, headroom_element_max());
}

/* Replaces the entity's record by the one being built (the draft). */
static bool replace_record(struct gctx *c, struct gvalue entity)
{
    struct graph_txn *t = c->txn;
    bool edge = entity.type == GV_EDGE;
    struct grecord *r = NULL;
    if (!edge || t->draft.fields.len > 0) {
        r = fits_one_piece(c, edge, entity.id) ? grecord_build(c, &t->heap, &t->draft) : NULL;
        if (r == NULL) return false;
    }
    union gslot *slot = gslots_open(&t->heap, &t->now.entities[edge], entity.id);
    retire_record(t, graph__slot_record(slot, edge));
    if (edge)
        slot->edge.record = (uintptr_t)r & (UINT64_MAX >> 16);
    else
        slot->node.record = r;
    return true;
}

static bool require(struct gctx *c, struct gvalue entity)
{
    return graph_exists(c->txn, entity) ||
           gctx_fail(c, "EntityNotFound: DeletedEntityAccess: %s %u was deleted",
                     gv_type_name(entity.type), entity.id);
}

/* ---- Creating nodes and edges. */

bool graph__draft_property(struct gctx *c, uint32_t key, struct gvalue value)
{
    if (!gcodec_put_value(c, &c->txn->draft.values, value, false)) return false;
    grecord_end_field(&c->txn->draft, key);
    return true;
}

static bool created(struct gctx *c, struct gvalue entity)
{
    graph__reindex(c->txn, entity, GRAPH_ANY, GRAPH_ANY, true);
    graph__log_create(c->txn, entity);
    return graph__charge(c);
}

bool graph__put_node(struct gctx *c, uint32_t id)
{
    if (!replace_record(c, gv_node(id))) return false;
    struct grecord_view v = grecord_view(graph__record(c->txn, gv_node(id)));
    for (uint32_t i = 0; i < v.label_count; i++)
        link_label(c->txn, id, v.labels[i], true);
    return created(c, gv_node(id));
}

bool graph__put_edge(struct gctx *c, uint32_t id, struct graph_edge edge)
{
    struct graph_txn *t = c->txn;
    if (!require(c, gv_node(edge.source)) || !require(c, gv_node(edge.target))) return false;
    *gslots_open(&t->heap, &t->now.entities[1], id) =
        (union gslot){.edge = {.type = edge.type & GRAPH_TYPES_MAX,
                               .exists = 1,
                               .source = edge.source,
                               .target = edge.target}};
    link_edge(t, id, edge, true);
    return replace_record(c, gv_edge(id)) && created(c, gv_edge(id));
}

/* Prepares a new entity: adds its properties to the record being built, and chooses its id. */
static bool prepare(struct gctx *c, bool edge, const struct graph_property *properties,
                    uint32_t count, uint32_t *id_out)
{
    struct graph_txn *t = c->txn;
    for (uint32_t i = 0; i < count; i++)
        if (!graph__draft_property(c, properties[i].key, properties[i].value)) return false;
    *id_out = graph__new_id(t, edge);
    if (*id_out >= GRAPH_ANY)
        return gctx_fail(c,
                         "ArgumentError: a graph holds at most %u nodes and as many relationships",
                         GRAPH_ANY);
    t->next_id[edge] = *id_out + 1;
    t->counters[edge ? GRAPH_EDGES_CREATED : GRAPH_NODES_CREATED]++;
    t->counters[GRAPH_PROPERTIES_SET] += count;
    return true;
}

bool graph_create_node(struct gctx *c, const uint32_t *labels, uint32_t label_count,
                       const struct graph_property *properties, uint32_t count, uint32_t *id_out)
{
    struct graph_txn *t = c->txn;
    for (uint32_t i = 0; i < label_count; i++) {
        grecord_add_label(&t->draft, labels[i]);
        /* As in FalkorDB, CREATE counts only labels that are new to the graph. */
        t->counters[GRAPH_LABELS_ADDED] +=
            labels[i] >= t->base.names[GRAPH_LABELS].count && graph_node_count(t, labels[i]) == 0;
    }
    return prepare(c, false, properties, count, id_out) && graph__put_node(c, *id_out);
}

bool graph_create_edge(struct gctx *c, struct graph_edge edge,
                       const struct graph_property *properties, uint32_t count, uint32_t *id_out)
{
    return prepare(c, true, properties, count, id_out) && graph__put_edge(c, *id_out, edge);
}

/* ---- Changing properties and labels. */

static void draft_labels(struct grecord_draft *d, const struct grecord_view *v, uint32_t except)
{
    for (uint32_t i = 0; i < v->label_count; i++)
        if (v->labels[i] != except) grecord_add_label(d, v->labels[i]);
}

static void draft_fields(struct grecord_draft *d, const struct grecord_view *v, uint32_t from,
                         uint32_t until)
{
    for (uint32_t i = from; i < until; i++) {
        buf_add_bytes(&d->values, grecord_value_at(v, i));
        grecord_end_field(d, v->fields[i].key);
    }
}

bool graph_set_property(struct gctx *c, struct gvalue entity, uint32_t key, struct gvalue value)
{
    struct graph_txn *t = c->txn;
    struct grecord_draft *d = &t->draft;
    if (!require(c, entity)) return false;
    struct grecord_view v = grecord_view(graph__record(t, entity));
    uint32_t at = 0;
    while (at < v.field_count && v.fields[at].key != key)
        at++;
    bool had = at < v.field_count, has = value.type != GV_NULL;
    if (!had && !has) return true;
    draft_fields(d, &v, 0, at);
    size_t start = d->values.len;
    if (has && !graph__draft_property(c, key, value)) return false;
    if (had && has &&
        bytes_equal(grecord_value_at(&v, at),
                    bytes_view(d->values.data + start, d->values.len - start))) {
        size_t work = 1 + d->values.len / 64;
        d->fields.len = d->values.len = 0;
        return gctx_work(c, work);
    }
    draft_fields(d, &v, at + 1, v.field_count);
    draft_labels(d, &v, GRAPH_NONE);
    graph__reindex(t, entity, GRAPH_ANY, key, false);
    if (!replace_record(c, entity)) return false;
    graph__reindex(t, entity, GRAPH_ANY, key, true);
    graph__log_property(t, entity, key);
    t->counters[GRAPH_PROPERTIES_SET] += has;
    t->counters[GRAPH_PROPERTIES_REMOVED] += had;
    return graph__charge(c);
}

bool graph_set_label(struct gctx *c, uint32_t node, uint32_t label, bool present)
{
    struct graph_txn *t = c->txn;
    if (!require(c, gv_node(node))) return false;
    if (graph_has_label(t, node, label) == present) return true;
    struct grecord_view v = grecord_view(graph__record(t, gv_node(node)));
    draft_labels(&t->draft, &v, label);
    draft_fields(&t->draft, &v, 0, v.field_count);
    if (present) grecord_add_label(&t->draft, label);
    graph__reindex(t, gv_node(node), label, GRAPH_ANY, false);
    if (!replace_record(c, gv_node(node))) return false;
    graph__reindex(t, gv_node(node), label, GRAPH_ANY, true);
    link_label(t, node, label, present);
    graph__log_label(t, node, label, present);
    t->counters[present ? GRAPH_LABELS_ADDED : GRAPH_LABELS_REMOVED]++;
    return graph__charge(c);
}

/* ---- Deleting nodes and edges. */

/* Saves an entity that is being deleted, so that the statement can still read it. That is needed
 * only if the statement has created or changed it; otherwise `base` has it. */
static void keep_readable(struct graph_txn *t, bool edge, uint32_t id)
{
    const union gslot *slot = graph__slot(&t->now.entities[edge], id);
    const union gslot *first = gslots_find(&t->base.entities[edge], id);
    struct grecord *r = graph__slot_record(slot, edge);
    if (t->replays || (first != NULL && graph__slot_record(first, edge) == r)) return;
    if (r != NULL) gheap_lend(&t->heap, &r->head);
    *gslots_open(&t->deleted_pages, &t->deleted[edge], id) = *slot;
}

/* Removes an edge, or a node without edges. */
static bool remove_entity(struct gctx *c, struct gvalue entity)
{
    struct graph_txn *t = c->txn;
    bool edge = entity.type == GV_EDGE;
    struct grecord *r = graph__slot_record(graph__slot(&t->now.entities[edge], entity.id), edge);
    struct grecord_view v = grecord_view(r);
    graph__reindex(t, entity, GRAPH_ANY, GRAPH_ANY, false);
    if (edge) link_edge(t, entity.id, graph_edge(t, entity.id), false);
    for (uint32_t i = 0; i < v.label_count; i++)
        link_label(t, entity.id, v.labels[i], false);
    keep_readable(t, edge, entity.id);
    retire_record(t, r);
    gslots_remove(&t->heap, &t->now.entities[edge], entity.id);
    t->counters[edge ? GRAPH_EDGES_DELETED : GRAPH_NODES_DELETED]++;
    return graph__charge(c);
}

bool graph_delete(struct gctx *c, struct gvalue entity)
{
    if (!graph_exists(c->txn, entity)) return true;
    for (int incoming = 0; entity.type == GV_NODE && incoming < 2; incoming++) {
        struct graph_hop hop;
        for (uint64_t cursor = 0;
             graph_scan_hops(c->txn, entity.id, incoming, GRAPH_ANY, &cursor, &hop, 1) == 1;)
            if (!remove_entity(c, gv_edge(hop.edge))) return false;
    }
    graph__log_delete(c->txn, entity);
    return remove_entity(c, entity);
}
