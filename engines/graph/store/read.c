/* Names, nodes and edges as a transaction sees them. */
#include "engines/graph/store/store_priv.h"
#include "shard/base/hash.h"

uint32_t graph_name_find(const struct graph_txn *t, enum graph_names kind, struct bytes name)
{
    struct gtree_probe probe = {.key = hash_bytes(name) & GTREE_KEY_MAX};
    struct gtree_cursor at;
    gtree_seek(t->now.names_by_hash[kind], &probe, &at);
    for (const struct gtree_entry *e; (e = gtree_next(&at, probe.key)) != NULL;)
        if (bytes_equal(graph_name(t, kind, e->id), name)) return e->id;
    return GRAPH_NONE;
}

struct bytes graph_name(const struct graph_txn *t, enum graph_names kind, uint32_t id)
{
    const struct gname *name = graph__slot(&t->now.names[kind], id)->name.text;
    return bytes_view(name->text, name->len);
}

uint32_t graph_name_count(const struct graph_txn *t, enum graph_names kind)
{
    return t->now.names[kind].count;
}

uint64_t graph_schema_stamp(const struct graph_txn *t)
{
    return t->now.schema_stamp;
}

bool graph_exists(const struct graph_txn *t, struct gvalue entity)
{
    return gslots_find(&t->now.entities[entity.type == GV_EDGE], entity.id) != NULL;
}

/* Returns an entity's slot. An entity that this statement has deleted reads as it was just
 * before. */
static const union gslot *last_seen(const struct graph_txn *t, bool edge, uint32_t id)
{
    const union gslot *slot = gslots_find(&t->now.entities[edge], id);
    if (likely(slot != NULL)) return slot;
    slot = gslots_find(&t->deleted[edge], id);
    return slot != NULL ? slot : gslots_find(&t->base.entities[edge], id);
}

const struct grecord *graph__record(const struct graph_txn *t, struct gvalue entity)
{
    const union gslot *slot = last_seen(t, entity.type == GV_EDGE, entity.id);
    return slot != NULL ? graph__slot_record(slot, entity.type == GV_EDGE) : NULL;
}

void graph_prefetch(const struct graph_txn *t, const struct graph_hop *hops, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++) {
        const union gslot *slot = gslots_find(&t->now.entities[0], hops[i].node);
        if (slot != NULL) __builtin_prefetch(graph__slot_record(slot, false));
    }
}

struct graph_edge graph_edge(const struct graph_txn *t, uint32_t edge)
{
    const union gslot *slot = last_seen(t, true, edge);
    assert(slot != NULL);
    union gslot first = {.in_use = gslot_word(slot, 0)};
    return (struct graph_edge){slot->edge.source, slot->edge.target, first.edge.type};
}

bool graph_has_label(const struct graph_txn *t, uint32_t node, uint32_t label)
{
    return label == GRAPH_ANY || grecord_has_label(graph__record(t, gv_node(node)), label);
}

uint32_t graph_label_at(const struct graph_txn *t, uint32_t node, uint32_t index)
{
    struct grecord_view v = grecord_view(graph__record(t, gv_node(node)));
    return index < v.label_count ? v.labels[index] : GRAPH_NONE;
}

uint32_t graph_key_at(const struct graph_txn *t, struct gvalue entity, uint32_t index)
{
    struct grecord_view v = grecord_view(graph__record(t, entity));
    return index < v.field_count ? v.fields[index].key : GRAPH_NONE;
}

bool graph_property(struct gctx *c, struct gvalue entity, uint32_t key, struct gvalue *out)
{
    const struct grecord *record = graph__record(c->txn, entity);
    struct gcodec_reader r = gcodec_reader(grecord_find(record, key));
    *out = r.at != NULL ? gcodec_value(c, &r) : gv_null();
    if (out->type == GV_STRING || out->type == GV_LIST) gheap_lend(&c->txn->heap, &record->head);
    if (out->type == GV_LIST || out->type == GV_VECTOR) c->fuel -= out->len / 4;
    return !r.bad || gctx_fail(c, "ArgumentError: a stored value cannot be read on this node");
}

uint32_t graph_id_bound(const struct graph_txn *t, bool edges)
{
    return gslots_bound(&t->now.entities[edges]);
}

static uint64_t uses_of(const struct graph_txn *t, enum graph_names kind, uint32_t id)
{
    const union gslot *slot = gslots_find(&t->now.names[kind], id);
    return slot != NULL ? slot->name.uses : 0;
}

uint64_t graph_node_count(const struct graph_txn *t, uint32_t label)
{
    return label == GRAPH_ANY ? t->now.entities[0].count : uses_of(t, GRAPH_LABELS, label);
}

uint64_t graph_edge_count(const struct graph_txn *t, uint32_t type)
{
    return type == GRAPH_ANY ? t->now.entities[1].count : uses_of(t, GRAPH_TYPES, type);
}

static uint32_t scan_slots(const struct gslots *s, uint64_t *cursor, uint32_t *ids, uint32_t room)
{
    uint32_t count = 0;
    for (uint32_t id; count < room && (id = gslots_next_used(s, (uint32_t)*cursor)) != GSLOTS_END;
         *cursor = id + 1)
        ids[count++] = id;
    return count;
}

uint32_t graph_scan_edges(const struct graph_txn *t, uint64_t *cursor, uint32_t *edges,
                          uint32_t room)
{
    return scan_slots(&t->now.entities[1], cursor, edges, room);
}

uint32_t graph_scan_nodes(const struct graph_txn *t, uint32_t label, uint64_t *cursor,
                          uint32_t *nodes, uint32_t room)
{
    if (label == GRAPH_ANY) return scan_slots(&t->now.entities[0], cursor, nodes, room);
    struct gtree_cursor at;
    uint32_t count = 0;
    gtree_seek(t->now.labelled, &(struct gtree_probe){.key = label, .id = (uint32_t)*cursor}, &at);
    for (const struct gtree_entry *e; count < room && (e = gtree_next(&at, label)) != NULL;
         *cursor = e->id + 1)
        nodes[count++] = e->id;
    return count;
}

uint32_t graph_scan_hops(const struct graph_txn *t, uint32_t node, bool incoming, uint32_t type,
                         uint64_t *cursor, struct graph_hop *hops, uint32_t room)
{
    const union gslot *slot = gslots_find(&t->now.entities[0], node);
    if (slot == NULL || type == GRAPH_NONE) return 0;
    uint64_t first = graph__hop_key(incoming, type == GRAPH_ANY ? 0 : type, 0);
    uint64_t last =
        graph__hop_key(incoming, type == GRAPH_ANY ? GRAPH_TYPES_MAX : type, UINT32_MAX);
    struct gtree_cursor at;
    uint32_t count = 0;
    const struct gtree *root = (const void *)(uintptr_t)gslot_word(slot, 1);
    gtree_seek(root, &(struct gtree_probe){.key = *cursor != 0 ? *cursor : first}, &at);
    for (const struct gtree_entry *e; count < room && (e = gtree_next(&at, last)) != NULL;
         *cursor = (uint64_t)e->key + 1)
        hops[count++] = (struct graph_hop){.node = e->id, .edge = (uint32_t)e->key};
    return count;
}
