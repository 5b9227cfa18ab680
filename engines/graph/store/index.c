/* Indexes and constraints. A range index is a B+ tree whose keys are order-preserving prefixes of
 * the values. Ties between keys are broken by reading the entities' values, so no value is stored
 * twice. A unique constraint is a tree of the hashes of its values. */
#include <math.h>

#include "engines/graph/store/derived.h"
#include "engines/graph/store/store_priv.h"

/* An index key is the value's type, followed by this many bits of its prefix. */
#define PREFIX_BITS 43
#define PREFIX_MASK ((UINT64_C(1) << PREFIX_BITS) - 1)
#define NAME_ARGS(name) (int)(name).len, (const char *)(name).data

static uint32_t next_id(const struct graph_txn *t, uint32_t from)
{
    return gslots_next_used(&t->now.indexes, from);
}

static const struct graph_index *index_at(const struct graph_txn *t, uint32_t id)
{
    return &graph__slot(&t->now.indexes, id)->index.definition->index;
}

static const struct gtree *entries_at(const struct graph_txn *t, uint32_t id)
{
    return graph__slot(&t->now.indexes, id)->index.entries;
}

/* ---- keys */

static uint64_t abbreviate(struct gvalue v)
{
    uint64_t bits = 0;
    if (v.type == GV_INT) v = gv_float((double)v.i);
    if (v.type == GV_FLOAT) {
        if (v.f != 0) memcpy(&bits, &v.f, sizeof bits);
        bits = isnan(v.f) ? UINT64_MAX : v.f < 0 ? ~bits : bits | UINT64_C(1) << 63;
    }
    for (uint32_t i = 0; v.type == GV_STRING && i < v.len && i < sizeof bits; i++)
        bits |= (uint64_t)v.text[i] << (56 - 8 * i);
    return (uint64_t)v.type << PREFIX_BITS | bits >> (64 - PREFIX_BITS);
}

struct probe {
    struct gtree_probe tree; /* Must be the first field. */
    const struct graph_txn *txn;
    const struct graph_index *index;
    struct gctx *scratch; /* A context without a memory cap, because a comparison must not fail. */
    struct gvalue value;
};

static struct gvalue value_of(const struct probe *p, uint32_t id, uint32_t nth_key)
{
    const struct grecord *record = graph__record(p->txn, graph__entity(p->index->edges, id));
    struct gcodec_reader r = gcodec_reader(grecord_find(record, p->index->keys[nth_key]));
    struct gvalue v = r.at != NULL ? gcodec_value(p->scratch, &r) : gv_null();
    if (p->scratch->failed) mem_die(grecord_bytes(record));
    return v;
}

static int compare_values(const struct gtree_probe *tree, uint32_t id)
{
    const struct probe *p = (const struct probe *)tree;
    struct gpool mark = p->scratch->scratch;
    int order = gv_order(NULL, p->value, value_of(p, id, 0));
    gpool_rewind(p->scratch, &p->scratch->scratch, mark);
    return order;
}

static void aim_at_value(struct probe *p, struct gvalue value, uint32_t id)
{
    p->value = value;
    p->tree = (struct gtree_probe){.key = abbreviate(value), .id = id, .tie = compare_values};
}

static void aim_at_entity(struct probe *p, uint32_t id)
{
    if (p->index->kind == GRAPH_INDEX_RANGE) {
        aim_at_value(p, value_of(p, id, 0), id);
        return;
    }
    uint64_t hash = 0;
    for (uint32_t i = 0; i < p->index->key_count; i++)
        hash = hash * 31 + gv_hash(NULL, value_of(p, id, i));
    p->tree = (struct gtree_probe){.key = hash & GTREE_KEY_MAX, .id = id};
}

/* ---- Updating indexes after writes. */

struct unchecked {
    uint32_t index, entity;
};

static bool covers(const struct graph_txn *t, const struct graph_index *index, uint32_t id)
{
    return index->edges ? graph_edge(t, id).type == index->label
                        : graph_has_label(t, id, index->label);
}

static bool has_key(const struct graph_index *index, uint32_t key)
{
    for (uint32_t i = 0; i < index->key_count; i++)
        if (index->keys[i] == key) return true;
    return false;
}

static uint32_t missing_key(const struct graph_txn *t, const struct graph_index *index, uint32_t id)
{
    const struct grecord *record = graph__record(t, graph__entity(index->edges, id));
    for (uint32_t i = 0; i < index->key_count; i++)
        if (grecord_find(record, index->keys[i]).len == 0) return index->keys[i];
    return GRAPH_NONE;
}

size_t graph_net_bytes(const struct graph_txn *t)
{
    return t->heap.fresh_bytes - t->heap.retired_bytes;
}

static uint64_t size_of(const struct graph_txn *t, uint32_t id)
{
    const union gslot *slot = gslots_find(&t->now.index_sizes, id);
    return slot != NULL ? slot->in_use : 0;
}

static void set_size(struct graph_txn *t, uint32_t id, uint64_t size)
{
    if (size > 0)
        gslots_open(&t->heap, &t->now.index_sizes, id)->in_use = size;
    else if (size_of(t, id) > 0)
        gslots_remove(&t->heap, &t->now.index_sizes, id);
}

static void update(struct graph_txn *t, uint32_t index_id, uint32_t id, bool add)
{
    const struct graph_index *index = index_at(t, index_id);
    if (!covers(t, index, id)) return;
    if (add && index->kind >= GRAPH_UNIQUE && !t->replays)
        buf_add(&t->unchecked, &(struct unchecked){index_id, id}, sizeof(struct unchecked));
    if (index->kind == GRAPH_MANDATORY || missing_key(t, index, id) != GRAPH_NONE) return;
    if (index->derived != NULL) {
        t->outgrows_indexes |= !graph__derived_changed(t->graph, index->derived, id);
        if (t->replays && gderived_suspend_if_outgrown(index->derived)) graph_request_upkeep(t);
        return;
    }
    struct gctx scratch = {.is_unlimited = true};
    struct probe p = {.txn = t, .index = index, .scratch = &scratch};
    size_t before = graph_net_bytes(t);
    aim_at_entity(&p, id);
    (add ? gtree_insert : gtree_remove)(
        &t->heap, &gslots_open(&t->heap, &t->now.indexes, index_id)->index.entries, &p.tree);
    set_size(t, index_id, add ? size_of(t, index_id) + 1 : size_of(t, index_id) - 1);
    t->now.index_bytes += graph_net_bytes(t) - before;
    gctx_free(&scratch);
}

void graph__reindex(struct graph_txn *t, struct gvalue entity, uint32_t label, uint32_t key,
                    bool add)
{
    for (uint32_t i = next_id(t, 0); i != GSLOTS_END; i = next_id(t, i + 1)) {
        const struct graph_index *index = index_at(t, i);
        if (index->edges == (entity.type == GV_EDGE) &&
            (label == GRAPH_ANY || label == index->label) &&
            (key == GRAPH_ANY || has_key(index, key)))
            update(t, i, entity.id, add);
    }
}

/* ---- constraints */

static bool has_duplicate(const struct graph_txn *t, uint32_t index_id, uint32_t id)
{
    struct gctx scratch = {.is_unlimited = true};
    struct probe p = {.txn = t, .index = index_at(t, index_id), .scratch = &scratch};
    struct gtree_cursor at;
    bool same = false;
    aim_at_entity(&p, id);
    p.tree.id = 0;
    gtree_seek(entries_at(t, index_id), &p.tree, &at);
    for (const struct gtree_entry *e; !same && (e = gtree_next(&at, p.tree.key)) != NULL;) {
        same = e->id != id;
        for (uint32_t i = 0; same && i < p.index->key_count; i++)
            same = gv_order(NULL, value_of(&p, id, i), value_of(&p, e->id, i)) == 0;
    }
    gctx_free(&scratch);
    return same;
}

static bool check_constraint(struct gctx *c, struct unchecked u)
{
    const struct graph_txn *t = c->txn;
    const struct graph_index *index = index_at(t, u.index);
    if (!graph_exists(t, graph__entity(index->edges, u.entity)) || !covers(t, index, u.entity))
        return true;
    struct bytes label = graph_name(t, index->edges ? GRAPH_TYPES : GRAPH_LABELS, index->label);
    uint32_t missing = missing_key(t, index, u.entity);
    if (index->kind == GRAPH_MANDATORY && missing != GRAPH_NONE)
        return gctx_fail(c, "mandatory constraint violation: %s %.*s missing property %.*s",
                         index->edges ? "edge with relationship-type" : "node with label",
                         NAME_ARGS(label), NAME_ARGS(graph_name(t, GRAPH_KEYS, missing)));
    if (index->kind == GRAPH_UNIQUE && missing == GRAPH_NONE && has_duplicate(t, u.index, u.entity))
        return gctx_fail(c, "unique constraint violation%s %.*s",
                         index->edges ? ", on edge of relationship-type" : " on node of type",
                         NAME_ARGS(label));
    return true;
}

bool graph_check_constraints(struct gctx *c)
{
    const struct unchecked *all = (const void *)c->txn->unchecked.data;
    for (size_t i = 0; i < c->txn->unchecked.len / sizeof *all; i++)
        if (!check_constraint(c, all[i]) || !gctx_work(c, 20)) return false;
    return true;
}

/* ---- definitions */

uint32_t graph__find_index(const struct graph_txn *t, const struct graph_index *like)
{
    for (uint32_t i = next_id(t, 0); i != GSLOTS_END; i = next_id(t, i + 1)) {
        const struct graph_index *index = index_at(t, i);
        bool same =
            index->kind == like->kind && index->edges == like->edges && index->label == like->label;
        for (uint32_t k = 0; same && k < like->key_count; k++)
            same = has_key(index, like->keys[k]);
        for (uint32_t k = 0; same && k < index->key_count; k++)
            same = has_key(like, index->keys[k]);
        if (same) return i;
    }
    return GRAPH_NONE;
}

bool graph_next_index(struct gctx *c, uint32_t *cursor, struct graph_index *out)
{
    uint32_t id = next_id(c->txn, *cursor);
    if (id == GSLOTS_END) return false;
    const struct gdefinition *d = graph__slot(&c->txn->now.indexes, id)->index.definition;
    struct gcodec_reader r = gcodec_reader(bytes_view(d->options, d->options_len));
    gheap_lend(&c->txn->heap, &d->head);
    *cursor = id + 1;
    *out = d->index;
    out->options = gcodec_value(c, &r);
    return !r.bad;
}

static bool next_candidate(const struct graph_txn *t, const struct graph_index *index,
                           uint64_t *cursor, uint32_t *id_out)
{
    return (index->edges ? graph_scan_edges(t, cursor, id_out, 1)
                         : graph_scan_nodes(t, index->label, cursor, id_out, 1)) == 1;
}

bool graph__add_index(struct gctx *c, const struct graph_index *index)
{
    struct graph_txn *t = c->txn;
    struct buf *options = &t->draft.values;
    uint32_t id = gslots_next_free(&t->now.indexes, 0), entity;
    if (id >= GRAPH_INDEXES_MAX)
        return gctx_fail(c, "ArgumentError: a graph has at most %u indexes and constraints",
                         GRAPH_INDEXES_MAX);
    if (index->options.type != GV_NULL && index->options.type != GV_MAP)
        return gctx_fail(c, "TypeError: the options of an index are a map");
    if (!gcodec_put_value(c, options, index->options, true)) return false;
    struct gdefinition *d = gheap_alloc(&t->heap, sizeof *d + options->len);
    d->index = *index;
    d->index.options = gv_null();
    d->options_len = options->len;
    memcpy(d->options, options->data, options->len);
    options->len = 0;
    if (index->kind == GRAPH_INDEX_FULLTEXT || index->kind == GRAPH_INDEX_VECTOR) {
        d->index.derived = gderived_new(c, index);
        if (d->index.derived == NULL) return false;
        graph__adopt_derived(t->graph, d->index.derived, id);
    }
    gslots_open(&t->heap, &t->now.indexes, id)->index.definition = d;
    graph__schema_changed(&t->now);
    graph__log_index(t, d, true);
    for (uint64_t cursor = 0; next_candidate(t, index, &cursor, &entity);) {
        update(t, id, entity, true);
        if (!graph__charge(c)) return false;
    }
    return true;
}

void graph__remove_index(struct graph_txn *t, uint32_t id)
{
    const union gslot *slot = graph__slot(&t->now.indexes, id);
    struct gdefinition *d = slot->index.definition;
    size_t before = graph_net_bytes(t);
    graph__log_index(t, d, false);
    gtree_retire(&t->heap, slot->index.entries);
    set_size(t, id, 0);
    t->now.index_bytes += graph_net_bytes(t) - before;
    gheap_retire(&t->heap, &d->head, sizeof *d + d->options_len);
    gslots_remove(&t->heap, &t->now.indexes, id);
    graph__schema_changed(&t->now);
}

bool graph_create_index(struct gctx *c, const struct graph_index_spec *spec)
{
    struct graph_index index = {
        .kind = spec->kind, .edges = spec->edges, .key_count = 1, .options = spec->options};
    if (!graph_name_add(c, spec->edges ? GRAPH_TYPES : GRAPH_LABELS, spec->label, &index.label) ||
        !graph_name_add(c, GRAPH_KEYS, spec->key, &index.keys[0]))
        return false;
    if (graph__find_index(c->txn, &index) != GRAPH_NONE)
        return spec->lenient ||
               gctx_fail(c, "Attribute '%.*s' is already indexed", NAME_ARGS(spec->key));
    c->txn->counters[GRAPH_INDEXES_CREATED]++;
    return graph__add_index(c, &index);
}

bool graph_drop_index(struct gctx *c, const struct graph_index_spec *spec)
{
    struct graph_txn *t = c->txn;
    struct graph_index index = {
        .kind = spec->kind,
        .edges = spec->edges,
        .key_count = 1,
        .label = graph_name_find(t, spec->edges ? GRAPH_TYPES : GRAPH_LABELS, spec->label),
        .keys = {graph_name_find(t, GRAPH_KEYS, spec->key)}};
    uint32_t id = graph__find_index(t, &index);
    if (id == GRAPH_NONE && spec->or_edges) {
        index.edges = true;
        index.label = graph_name_find(t, GRAPH_TYPES, spec->label);
        id = graph__find_index(t, &index);
    }
    if (id == GRAPH_NONE)
        return spec->lenient ||
               gctx_fail(c, "ERR Unable to drop index on :%.*s(%.*s): no such index.",
                         NAME_ARGS(spec->label), NAME_ARGS(spec->key));
    t->counters[GRAPH_INDEXES_DELETED]++;
    graph__remove_index(t, id);
    return true;
}

bool graph_create_constraint(struct gctx *c, const struct graph_index *constraint)
{
    if (graph__find_index(c->txn, constraint) != GRAPH_NONE)
        return gctx_fail(c, "Constraint already exists");
    return graph__add_index(c, constraint);
}

bool graph_drop_constraint(struct gctx *c, const struct graph_index *constraint)
{
    uint32_t id = graph__find_index(c->txn, constraint);
    if (id == GRAPH_NONE) return gctx_fail(c, "Unable to drop constraint, no such constraint.");
    graph__remove_index(c->txn, id);
    return true;
}

/* ---- Looking up index entries. */

static uint32_t find_by_key(const struct graph_txn *t, enum graph_index_kind kind,
                            struct graph_index_key k)
{
    return graph__find_index(
        t, &(struct graph_index){
               .kind = kind, .edges = k.edges, .label = k.label, .key_count = 1, .keys = {k.key}});
}

bool graph_has_index(const struct graph_txn *t, struct graph_index_key index)
{
    return find_by_key(t, GRAPH_INDEX_RANGE, index) != GRAPH_NONE;
}

bool graph_has_unique(const struct graph_txn *t, struct graph_index_key index)
{
    return find_by_key(t, GRAPH_UNIQUE, index) != GRAPH_NONE;
}

/* A range of index entries, between two search keys. */
struct span {
    const struct gtree *entries;
    uint32_t id;
    struct gctx scratch;
    struct probe first, last;
};

static bool span_open(struct gctx *c, struct graph_index_key index, struct gvalue low,
                      struct gvalue high, struct span *s)
{
    uint32_t id = find_by_key(c->txn, GRAPH_INDEX_RANGE, index);
    if (id == GRAPH_NONE) id = find_by_key(c->txn, GRAPH_UNIQUE, index);
    s->scratch = (struct gctx){.is_unlimited = true};
    if (id == GRAPH_NONE)
        return gctx_fail(c, "SemanticError: the statement dropped an index that it reads");
    s->id = id;
    s->entries = entries_at(c->txn, id);
    s->first = s->last =
        (struct probe){.txn = c->txn, .index = index_at(c->txn, id), .scratch = &s->scratch};
    aim_at_value(&s->first, low, 0);
    aim_at_value(&s->last, high, UINT32_MAX);
    /* An open end extends only over the values with the same type as the other bound. */
    if (low.type == GV_NULL)
        s->first.tree = (struct gtree_probe){.key = s->last.tree.key & ~PREFIX_MASK};
    if (high.type == GV_NULL)
        s->last.tree = (struct gtree_probe){
            .key = low.type == GV_NULL ? GTREE_KEY_MAX : s->first.tree.key | PREFIX_MASK,
            .id = UINT32_MAX};
    if (s->first.index->kind == GRAPH_UNIQUE) {
        s->first.tree = (struct gtree_probe){.key = gv_hash(NULL, low) & GTREE_KEY_MAX};
        s->last.tree = (struct gtree_probe){.key = s->first.tree.key, .id = UINT32_MAX};
    }
    return gctx_work(c, 20);
}

/* Collects the ids from the cursor `at` up to the search key `last`. */
static bool gather(struct gctx *c, struct gtree_cursor *at, const struct gtree_probe *last,
                   const uint32_t **ids_out, uint32_t *count_out)
{
    uint32_t *ids = NULL, count = 0;
    size_t room = 0;
    for (const struct gtree_entry *e; (e = gtree_next(at, last->key)) != NULL;) {
        bool tied = e->key == last->key && last->tie != NULL;
        if (tied && last->tie(last, e->id) < 0) break;
        if (count == room) {
            room = 2 * room + 4;
            uint32_t *grown = gctx_alloc(c, room * sizeof *ids);
            if (grown == NULL) return false;
            ids = count > 0 ? memcpy(grown, ids, count * sizeof *ids) : grown;
        }
        ids[count++] = e->id;
        if (!gctx_work(c, tied ? 5 : 1)) return false;
    }
    *ids_out = ids;
    *count_out = count;
    return true;
}

bool graph_index_seek(struct gctx *c, struct graph_index_key index, struct gvalue low,
                      struct gvalue high, const uint32_t **ids_out, uint32_t *count_out)
{
    struct span s;
    struct gtree_cursor at;
    if (!span_open(c, index, low, high, &s)) return false;
    gtree_seek(s.entries, &s.first.tree, &at);
    bool ok = gather(c, &at, &s.last.tree, ids_out, count_out);
    gctx_free(&s.scratch);
    return ok;
}

static bool walk_span(struct gctx *c, const struct span *s, struct graph_walk *w)
{
    const struct gtree_probe *end = w->descending ? &s->first.tree : &s->last.tree;
    struct gtree_cursor at;
    gtree_seek(s->entries, w->descending ? &s->last.tree : &s->first.tree, &at);
    for (const struct gtree_entry *e;
         (e = (w->descending ? gtree_previous : gtree_next)(&at, end->key)) != NULL;) {
        int order = e->key == end->key && end->tie != NULL ? end->tie(end, e->id) : 0;
        if (w->descending ? order > 0 : order < 0) break;
        if (!gctx_work(c, 4) || !w->visit(w, e->id)) return false;
    }
    return true;
}

bool graph_index_walk(struct gctx *c, struct graph_walk *w)
{
    /* The tree orders types by their numbers, whereas gv_order() has them in this order. Integers
     * count as floats. */
    static const uint8_t types[] = {
        GV_MAP,  GV_LIST,       GV_VECTOR,   GV_POINT,  GV_DATETIME, GV_LOCAL_DATETIME, GV_DATE,
        GV_TIME, GV_LOCAL_TIME, GV_DURATION, GV_STRING, GV_BOOL,     GV_FLOAT};
    bool all = w->low.type == GV_NULL && w->high.type == GV_NULL;
    struct span s;
    bool ok = span_open(c, w->index, w->low, w->high, &s) && (all || walk_span(c, &s, w));
    for (size_t i = 0; ok && all && i < COUNT_OF(types); i++) {
        s.first.tree.key = (uint64_t)types[w->descending ? COUNT_OF(types) - 1 - i : i]
                           << PREFIX_BITS;
        s.last.tree.key = s.first.tree.key | PREFIX_MASK;
        ok = walk_span(c, &s, w);
    }
    gctx_free(&s.scratch);
    return ok;
}

uint64_t graph_index_count(struct gctx *c, struct graph_index_key index)
{
    struct span s;
    return span_open(c, index, gv_null(), gv_null(), &s) ? size_of(c->txn, s.id) : 0;
}

bool graph__check_index(const struct graph_txn *t, uint32_t id)
{
    struct gctx scratch = {.is_unlimited = true};
    struct probe p = {.txn = t, .index = index_at(t, id), .scratch = &scratch};
    struct gtree_cursor at;
    uint32_t entity, expected = 0, found = 0;
    if (p.index->kind != GRAPH_INDEX_RANGE && p.index->kind != GRAPH_UNIQUE)
        return entries_at(t, id) == NULL;
    for (uint64_t cursor = 0; next_candidate(t, p.index, &cursor, &entity);) {
        if (!covers(t, p.index, entity) || missing_key(t, p.index, entity) != GRAPH_NONE) continue;
        aim_at_entity(&p, entity);
        gtree_seek(entries_at(t, id), &p.tree, &at);
        gctx_free(&scratch);
        const struct gtree_entry *e = gtree_next(&at, p.tree.key);
        if (e == NULL || e->id != entity) return false;
        expected++;
    }
    for (gtree_seek(entries_at(t, id), NULL, &at); gtree_next(&at, GTREE_KEY_MAX) != NULL;)
        found++;
    return found == expected && found == size_of(t, id);
}
